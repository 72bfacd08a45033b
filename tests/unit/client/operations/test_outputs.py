"""Fetching the outputs that do not fit a packet, and why some stay incomplete."""

from __future__ import annotations

import os
import signal
import threading
from collections import defaultdict
from pathlib import Path
from time import monotonic, sleep

import pytest

from gossipd.client.blocking import Client
from gossipd.client.calls import UNKNOWN_TO_SERF
from gossipd.client.operations import outputs, query_sender, reconnection
from gossipd.client.operations.arrivals import Omission
from gossipd.client.operations.plan import Plan
from tests.support.processes import wait_until
from tests.unit.client.operations.queries import Caller
from tests.unit.ctl.cluster import MIB, WAIT_S, FakeCluster, long_text


class WatchedCaller(Caller):
    """Sets the event in `received` when a member's output has arrived."""

    def __init__(self, connect):
        super().__init__(connect)
        self.received = defaultdict(threading.Event)

    def receive(self, arrival):
        super().receive(arrival)
        self.received[arrival.answer.node].set()

    def reasons(self, plan=None):
        """Run a query, and return for each member the error of its fetch, or else its omission, or else None."""
        assert self.run(plan).interruption is None and self.sender.fetching == set()
        for arrival in self.arrivals.values():
            assert bool(arrival.answer.left_out) == bool(arrival.omission)
        return {
            name: arrival.fetch_error if arrival.omission == Omission.FETCH_FAILED else arrival.omission or None
            for name, arrival in self.arrivals.items()
        }


@pytest.fixture
def cluster(tmp_path):
    fake = FakeCluster(tmp_path / "cluster.sock")
    yield fake
    fake.stop()


@pytest.fixture
def caller(cluster):
    return WatchedCaller(lambda: Client(cluster.path))


@pytest.mark.parametrize(
    ("size", "kept_max", "arrives", "omission"),
    [
        (MIB, MIB, MIB, None),
        (MIB + 1, MIB, MIB, Omission.TOO_LONG),
        (20_000, 8192, 8192, Omission.CUT_BY_MEMBER),
        (20_000, 0, 799, Omission.CUT_BY_MEMBER),
    ],
)
@pytest.mark.parametrize("status", [0, 3])
def test_what_is_left_out_is_counted_and_explained(caller, cluster, size, kept_max, arrives, omission, status):
    output = long_text("a", size)
    cluster.add("a", output, kept_max, Status=status)
    assert caller.reasons() == {"a": omission}
    answer = caller.arrivals["a"].answer
    assert (answer.payload, answer.left_out, answer.status) == (output[-arrives:], size - arrives, status)


def test_a_daemon_that_cannot_fetch_is_named_as_the_cause(caller, cluster):
    cluster.add("a", long_text("a"))
    cluster.outputs_error = "Unsupported command"
    assert UNKNOWN_TO_SERF["outputs"] in caller.reasons()["a"]


def test_many_outputs_are_fetched_in_small_calls(caller, cluster):
    texts = {f"n{number}": long_text(number, 5000 if number % 3 else 50) for number in range(150)}
    for name, text in texts.items():
        cluster.add(name, text)
    caller.run()
    assert {name: arrival.answer.payload for name, arrival in caller.arrivals.items()} == texts
    assert len(cluster.fetched) == 100 and max(map(len, cluster.calls)) <= 8


@pytest.mark.parametrize("holds_outputs", [False, True])
@pytest.mark.parametrize("plan", [None, Plan(7)])
def test_equal_outputs_are_fetched_once(caller, cluster, monkeypatch, plan, holds_outputs):
    monkeypatch.setattr(outputs, "SLOW_S", WAIT_S)
    caller.holds_outputs = holds_outputs
    for number in range(20):
        cluster.add(f"n{number}", long_text(number % 2))
    assert set(caller.reasons(plan).values()) == {None} and cluster.fetched == ["n0", "n1"]


@pytest.mark.parametrize(("holds_outputs", "fetched"), [(False, "abdf"), (True, "abd")])
def test_the_cache_is_limited_unless_the_outputs_are_held_anyway(caller, cluster, monkeypatch, holds_outputs, fetched):
    monkeypatch.setattr(outputs, "CACHED_BYTES_MAX", 10_000)
    caller.holds_outputs = holds_outputs
    for name, label in zip("abcdef", "121312", strict=True):
        cluster.add(name, long_text(label))
    caller.run(Plan(1))
    assert cluster.fetched == list(fetched)


def test_nothing_is_fetched_for_a_receiver_that_wants_no_outputs(caller, cluster):
    caller.wants_outputs = lambda: False
    cluster.add("a", long_text("a"))
    caller.run()
    assert (cluster.fetched, caller.arrivals["a"].omission) == ([], "")


def test_an_output_arrives_while_the_query_and_the_fetch_from_another_member_go_on(caller, cluster):
    shown, asked = caller.received["near"], threading.Event()

    def fetch(name):
        asked.set()
        return None if name == "near" else f"near was shown: {shown.wait(WAIT_S)}"

    cluster.on_fetch = fetch
    cluster.add("far", long_text("far"))
    cluster.steps.append(lambda: asked.wait(WAIT_S))
    cluster.add("near", long_text("near"))
    cluster.steps.append(lambda: shown.wait(WAIT_S))
    assert caller.reasons() == {"near": None, "far": "near was shown: True"}


@pytest.mark.parametrize("size", [5000, MIB])
@pytest.mark.parametrize("equal", [False, True])
def test_unreachable_members_time_out_together(caller, cluster, monkeypatch, equal, size):
    monkeypatch.setattr(outputs, "SLOW_S", 0.01)
    monkeypatch.setattr(outputs, "RECENT_S", 0.01)
    together = threading.Barrier(outputs.CALLS_MAX, timeout=WAIT_S)
    cluster.on_fetch = lambda name: together.wait() >= 0 and "timed out"
    for number in range(outputs.CALLS_MAX):
        cluster.add(f"n{number}", long_text(equal or number, size))
    assert set(caller.reasons().values()) == {"timed out"}


def test_few_bytes_are_fetched_at_once_while_calls_end_quickly(caller, cluster, monkeypatch):
    monkeypatch.setattr(outputs, "RECENT_S", WAIT_S)
    announced, calls_before_the_first_ends = caller.received["marker"], []
    cluster.on_fetch = lambda name: announced.wait(WAIT_S) and calls_before_the_first_ends.append(len(cluster.calls))
    for name in "abcdef":
        cluster.add(name, long_text(name, MIB))
    cluster.add("marker", b"short")
    assert set(caller.reasons().values()) == {None}
    assert calls_before_the_first_ends[0] <= outputs.RECENT_BYTES_HIGH // MIB


@pytest.mark.parametrize("hangs", [False, True])
def test_a_member_that_cannot_be_reached_gets_the_equal_output_of_another(caller, cluster, monkeypatch, hangs):
    monkeypatch.setattr(outputs, "SLOW_S", 0.01 if hangs else WAIT_S)
    announced, over = caller.received["marker"], threading.Event()
    cluster.on_fetch = lambda name: name == "far" and (over if hangs else announced).wait(WAIT_S) and "timed out"
    for name in ("far", "near"):
        cluster.add(name, long_text("same", MIB))
    cluster.add("marker", b"short")
    started = monotonic()
    assert caller.reasons() == {"far": None, "near": None, "marker": None}
    assert monotonic() - started < WAIT_S
    over.set()


@pytest.fixture
def clock(monkeypatch):
    """Replace the fetcher's clock with a list of the seconds that have passed, to which sleeping appends."""
    passed = []
    monkeypatch.setattr(outputs, "monotonic", lambda: sum(passed))
    monkeypatch.setattr(outputs, "sleep", passed.append)
    return passed


@pytest.fixture
def no_threads(monkeypatch):
    """Deny the fetcher its threads. It then plans with all arrivals at hand, and makes its calls in a fixed order."""

    class Refused(threading.Thread):
        def start(self):
            raise RuntimeError("can't start new thread")

    monkeypatch.setattr(outputs, "Thread", Refused)


@pytest.mark.parametrize(
    ("limits", "count", "sizes"),
    [
        ({}, 12, [2, 2, 2, 2, 1, 1, 1, 1]),
        ({"CALLS_MAX": 2}, 20, [8, 8, 2, 2]),
        ({"CALLS_MAX": 1, "CALL_BYTES_MAX": 10_000}, 5, [2, 2, 1]),
        ({"CALLS_MAX": 1, "CALL_BYTES_MAX": 4999}, 2, [1, 1]),
        ({"CALLS_MAX": 2, "RECENT_BYTES_HIGH": 20_001}, 8, [4, 4]),
        ({"CALLS_MAX": 2, "RECENT_BYTES_HIGH": 20_000}, 8, [4, 2, 2]),
        ({"CALLS_MAX": 2, "RECENT_BYTES_HIGH": 20_000, "RECENT_S": 0}, 8, [4, 4]),
    ],
)
def test_members_are_spread_over_the_calls_that_may_start(
    caller, cluster, clock, no_threads, monkeypatch, limits, count, sizes
):
    for name, value in limits.items():
        monkeypatch.setattr(outputs, name, value)
    for number in range(count):
        cluster.add(f"n{number}", long_text(number))
    assert set(caller.reasons().values()) == {None}
    assert [len(call) for call in cluster.calls] == sizes


@pytest.mark.parametrize(("slow_s", "calls"), [(2, [["a", "c"]]), (0, [["a", "b", "c"]])])
def test_an_output_that_two_members_supply_counts_once(caller, cluster, clock, no_threads, monkeypatch, slow_s, calls):
    monkeypatch.setattr(outputs, "CALLS_MAX", 1)
    monkeypatch.setattr(outputs, "SLOW_S", slow_s)
    monkeypatch.setattr(outputs, "HELD_BYTES_MAX", 10_000)
    caller.holds_outputs = caller.folds_outputs = True
    for name, label in zip("abc", "112", strict=True):
        cluster.add(name, long_text(label))
    assert (caller.reasons(), cluster.calls) == (dict.fromkeys("abc"), calls)


def test_a_call_that_brings_any_output_does_not_count_as_a_failure(caller, cluster, clock, no_threads, monkeypatch):
    monkeypatch.setattr(outputs, "CALLS_MAX", 1)
    monkeypatch.setattr(outputs, "CALL_OUTPUTS_MAX", 2)
    cluster.on_fetch = lambda name: clock.append(30.0) or (name == "a" and "timed out")
    for name in "abc":
        cluster.add(name, long_text(name))
    assert caller.reasons() == {"a": "timed out", "b": None, "c": None}


@pytest.mark.parametrize(("reachable", "reasons"), [("b", [None, None]), ("", ["a is away", "b is away"])])
def test_an_output_is_given_up_only_when_all_of_its_fetches_have_failed(
    caller, cluster, clock, no_threads, monkeypatch, reachable, reasons
):
    monkeypatch.setattr(outputs, "SLOW_S", 0)
    cluster.on_fetch = lambda name: name != reachable and f"{name} is away"
    for name in "ab":
        cluster.add(name, long_text("same"))
    assert (caller.reasons(), cluster.calls) == (dict(zip("ab", reasons, strict=True)), [["a"], ["b"]])


def test_a_large_output_displaces_as_many_cached_ones_as_it_has_to(caller, cluster, no_threads, monkeypatch):
    monkeypatch.setattr(outputs, "CACHED_BYTES_MAX", 10_000)
    for name, label, size in zip("abcd", "1232", (5000, 5000, 9000, 5000), strict=True):
        cluster.add(name, long_text(label, size))
    caller.run(Plan(1))
    assert cluster.fetched == list("abcd")


def test_the_time_in_which_several_calls_fail_counts_once(caller, cluster, clock):
    together = threading.Barrier(2, action=lambda: clock.append(20.0), timeout=WAIT_S)
    cluster.on_fetch = lambda name: name != "c" and together.wait() >= 0 and "timed out"
    for name in "abc":
        cluster.add(name, long_text(name))
    assert caller.reasons(Plan(2)) == {"a": "timed out", "b": "timed out", "c": None}


def test_after_a_resumption_only_the_failed_fetches_are_repeated(caller, cluster, clock, no_threads, monkeypatch):
    def restart_once():
        if cluster.queries == 1:
            raise ConnectionError

    monkeypatch.setattr(outputs, "CALLS_MAX", 1)
    monkeypatch.setattr(query_sender, "monotonic", outputs.monotonic)
    monkeypatch.setattr(reconnection, "sleep", lambda seconds: None)
    cluster.on_fetch = lambda name: name == "b" and sum(clock) < 1 and "that member is not alive"
    cluster.add("a", long_text("a"))
    cluster.steps.append(restart_once)
    cluster.add("b", long_text("b"))
    assert caller.reasons() == {"a": None, "b": None}
    assert (cluster.calls, clock) == ([["a", "b"], ["b"], ["b"]], [0.5, 0.5])


def test_a_member_is_listed_as_being_fetched_until_its_output_is_delivered(caller, cluster, no_threads):
    cluster.on_fetch = lambda name: " ".join(sorted(caller.sender.fetching))
    cluster.add("long", long_text("a"))
    cluster.add("other", long_text("b"))
    cluster.add("short", b"x")
    cluster.steps.append({"Type": "ack", "From": "long"})
    caller.run()
    assert (caller.arrivals["long"].fetch_error, caller.sender.fetching) == ("long other", set())


def test_no_more_is_fetched_after_thirty_seconds_of_failures(caller, cluster, clock):
    cluster.on_fetch = lambda name: clock.append(10.0) or (name not in "bc" and "timed out")
    for name in "abcdefg":
        cluster.add(name, long_text(name))
    reasons = caller.reasons(Plan(1))
    assert cluster.fetched == list("abcde")
    assert reasons == {
        **dict.fromkeys("bc"),
        **dict.fromkeys("ade", "timed out"),
        **dict.fromkeys("fg", Omission.GAVE_UP),
    }


def test_a_fetch_outlasts_a_restart_of_the_daemon_and_its_search_for_the_members(caller, cluster, clock):
    def fetch(name):
        if sum(clock) < 1:
            raise ConnectionError
        return "that member is not alive" if sum(clock) < outputs.REJOIN_S else None

    cluster.on_fetch = fetch
    cluster.add("a", long_text("a"))
    assert caller.reasons() == {"a": None}


@pytest.mark.parametrize(("restarts", "pauses"), [(False, []), (True, [0.1] + [0.5] * 10)])
def test_a_failed_fetch_is_repeated_only_for_five_seconds_after_a_restart(caller, cluster, clock, restarts, pauses):
    def fetch(name):
        if restarts and not clock:
            raise ConnectionError
        return "that member is not alive"

    cluster.on_fetch = fetch
    cluster.add("a", long_text("a"))
    assert (caller.reasons(), clock) == ({"a": "that member is not alive"}, pauses)


def test_a_thread_of_the_fetcher_leaves_the_signals_to_the_main_thread(caller, cluster):
    masks = []
    caller.receive = lambda arrival: masks.append(signal.pthread_sigmask(signal.SIG_BLOCK, ()))
    cluster.add("a", long_text("a"))
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    caller.run()
    assert masks[-1] == before | {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM}
    assert signal.pthread_sigmask(signal.SIG_BLOCK, ()) == before


def test_a_daemon_that_does_not_come_back_ends_the_fetch(caller, cluster, clock):
    def fetch(name):
        os.unlink(cluster.path)
        raise ConnectionError

    cluster.on_fetch = fetch
    cluster.add("a", long_text("a"))
    assert caller.reasons() == {"a": f"{cluster.path}: No such file or directory"}
    assert sum(clock) == pytest.approx(outputs.RESTART_TIMEOUT_S, abs=1)


def main_thread_is_blocked():
    """Python misses a signal that arrives just before a blocking call, which is when other threads get their turn."""
    status = Path(f"/proc/self/task/{threading.main_thread().native_id}/status")
    before = status.read_text()
    sleep(0.02)
    return "(sleeping)" in before and status.read_text() == before  # The text counts the thread's context switches.


@pytest.mark.parametrize("query_goes_on", [False, True])
def test_ctrl_c_delivers_what_has_arrived(caller, cluster, monkeypatch, request, query_goes_on):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    monkeypatch.setattr(outputs, "GRACE_S", 0.01)
    shown, over, waits = caller.received["a"], threading.Event(), threading.Event()
    finish = outputs.Fetcher.finish
    monkeypatch.setattr(outputs.Fetcher, "finish", lambda *arguments: waits.set() or finish(*arguments))

    def fetch(name):
        if name == "b" and (query_goes_on or waits.wait(WAIT_S)):
            wait_until(main_thread_is_blocked, "the caller waits")
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            over.wait(WAIT_S)

    cluster.on_fetch = fetch
    cluster.add("a", b"x" * 2000)
    cluster.steps.append(lambda: shown.wait(WAIT_S))
    cluster.add("b", b"y" * 2000)
    cluster.steps.append(lambda: query_goes_on and over.wait(WAIT_S))
    summary = caller.run()
    over.set()
    assert (summary.done, type(summary.interruption)) == (["a", "b"], KeyboardInterrupt)
    found = [(arrival.answer.payload, arrival.omission) for arrival in caller.arrivals.values()]
    assert found == [(b"x" * 2000, ""), (b"y" * 799, Omission.INTERRUPTED)]


@pytest.mark.parametrize(
    ("holds", "folds", "labels", "cut"),
    [
        (True, False, "1234", "d"),
        (True, False, "1111", "d"),
        (True, True, "12341", "d"),
        (True, True, "11111", ""),
        (False, False, "1234", ""),
    ],
)
def test_a_receiver_that_holds_the_outputs_has_a_total(caller, cluster, monkeypatch, holds, folds, labels, cut):
    monkeypatch.setattr(outputs, "HELD_BYTES_MAX", 15_000)
    caller.holds_outputs = holds
    caller.folds_outputs = folds
    for name, label in zip("abcde", labels, strict=False):
        cluster.add(name, long_text(label))
    assert {name: why for name, why in caller.reasons().items() if why} == dict.fromkeys(cut, Omission.NO_ROOM)
    assert cut not in cluster.fetched


def test_a_failed_fetch_takes_up_none_of_the_total(caller, cluster, monkeypatch):
    monkeypatch.setattr(outputs, "HELD_BYTES_MAX", 5000)
    caller.holds_outputs = True
    cluster.on_fetch = {"a": "refused"}.get
    for name in "ab":
        cluster.add(name, long_text(name))
    assert caller.reasons() == {"a": "refused", "b": None}


def test_outputs_are_fetched_even_if_no_thread_can_be_started(caller, cluster, no_threads):
    for name in "ab":
        cluster.add(name, long_text(name))
    assert caller.reasons() == {"a": None, "b": None}


def test_ctrl_c_during_the_start_of_the_dispatcher_does_not_make_a_second_one(caller, cluster, monkeypatch, request):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    dispatchers = []

    class InterruptedThread(threading.Thread):
        def start(self):
            super().start()
            if threading.current_thread() is threading.main_thread():
                signal.raise_signal(signal.SIGINT)

    def dispatch(self, original=outputs.Fetcher._dispatch):
        dispatchers.append(threading.current_thread())
        assert threading.current_thread() is not threading.main_thread()
        original(self)

    monkeypatch.setattr(outputs, "Thread", InterruptedThread)
    monkeypatch.setattr(outputs.Fetcher, "_dispatch", dispatch)
    cluster.add("a", long_text("a"))
    assert isinstance(caller.run().interruption, KeyboardInterrupt)
    assert (list(caller.arrivals), len(dispatchers)) == (["a"], 1)


def test_an_exception_in_the_receiver_is_raised_instead_of_hanging(caller, cluster):
    caller.receive = lambda arrival: 1 / 0
    cluster.add("a", long_text("a"))
    with pytest.raises(ZeroDivisionError):
        caller.run()


def test_ctrl_c_during_the_start_of_the_fetcher_still_delivers_the_end_of_the_output(caller, cluster, monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr("gossipd.client.operations.query_sender.Fetcher", interrupt)
    cluster.add("a", long_text("a"))
    assert isinstance(caller.run().interruption, KeyboardInterrupt)
    assert caller.arrivals["a"].omission == Omission.INTERRUPTED
