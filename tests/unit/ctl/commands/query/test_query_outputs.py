"""How `gossipctl query` fetches long outputs, and what it says about those that stay incomplete."""

from __future__ import annotations

import json
import os
import signal
import threading
from time import monotonic

import pytest

from gossipd.client.calls import UNKNOWN_TO_SERF
from gossipd.client.operations import outputs as fetcher
from gossipd.client.operations.query_sender import QuerySender
from gossipd.ctl.commands.query import views
from tests.support.jsondocs import schema_problems
from tests.unit.ctl.cluster import MIB, WAIT_S, long_text

TOO_LONG = "a member keeps only the last 1 MiB of an output"
CUT_BY_MEMBER = (
    "the member kept only the end, because it held too many other outputs or still runs an earlier gossipd-handlers"
)
CUT_BY_EARLIER_VERSION = "an earlier version of gossipd, on the member or on this machine, passes on only the end"
GAVE_UP = "it was not fetched, because 30 s had been spent on fetches that failed"
INTERRUPTED = "the command was interrupted before it was fetched"
TOO_MUCH = "this format holds at most 0 MiB of output in all; use --output-dir or -o jsonl"


def query_json(ctl, *words):
    """Run a query, check that its records agree with its lists and warnings, and return the records by member."""
    code, out, err = ctl("query", "x", "-o", "json", *words)
    document = json.loads(out)
    assert schema_problems(document, "QUERY") == []
    assert [record["node"] for record in document["answers"]] == document["answered"]
    assert sorted(record["node"] for record in document["results"]) == sorted(document["done"] + document["failed"])
    records = {record["node"]: record for record in document["answers"] + document["results"]}
    for record in records.values():
        assert bool(record["left_out"]) == bool(record["left_out_why"])
        assert not record["left_out"] or f" is incomplete: {record['left_out_why']}\n" in err
    return code, records, err


def reasons(records):
    return {name: record["left_out_why"] for name, record in records.items()}


def signal_when_shown(monkeypatch, name):
    """Return an event that is set when the output of the member `name` has been passed to the view."""
    shown, show = threading.Event(), QuerySender._deliver

    def show_and_signal(self, arrival):
        show(self, arrival)
        if arrival.answer.node == name:
            shown.set()

    monkeypatch.setattr(QuerySender, "_deliver", show_and_signal)
    return shown


def test_a_long_output_is_an_answer_like_a_short_one(ctl, cluster):
    cluster.add("a", b"x" * 2000 + b"\nend\n")
    assert ctl("query", "x", "--no-ack") == (
        0,
        f"answer  a  {'x' * 2000}\n           end\n\nanswered    1  a\nno reply    0\n",
        "",
    )


@pytest.mark.parametrize(
    ("size", "kept_max", "arrives", "reason"),
    [
        (MIB, MIB, MIB, None),
        (MIB + 1, MIB, MIB, TOO_LONG),
        (20_000, 8192, 8192, CUT_BY_MEMBER),
        (20_000, 0, 799, CUT_BY_EARLIER_VERSION),
    ],
)
@pytest.mark.parametrize("status", [0, 3])
def test_what_is_left_out_is_counted_and_explained(ctl, cluster, size, kept_max, arrives, reason, status):
    output = long_text("a", size)
    cluster.add("a", output, kept_max, Status=status)
    code, records, err = query_json(ctl)
    assert code == (4 if status else 0)
    assert records["a"]["type"] == "result"
    assert (records["a"]["payload"].encode(), records["a"]["left_out"]) == (output[-arrives:], size - arrives)
    assert err == (f"gossipctl: output of a is incomplete: {reason}\n" if reason else "")


def test_a_failed_fetch_leaves_the_end_of_the_output_and_the_exit_status(ctl, cluster):
    for name in ("web1", "web2", "web3"):
        cluster.add(name, long_text(name))
    cluster.on_fetch = {"web1": "refused\x1b", "web2": "refused\x1b"}.get
    code, out, err = ctl("query", "x", "--no-ack")
    assert (code, err) == (0, "gossipctl: output of web1, web2 is incomplete: cannot fetch it: refused\\x1b\n")
    assert "done    web1  [4204 bytes left out]\n" in out
    assert out.endswith("answered    1  web3\ndone        2  web1, web2\nno reply    0\n")


def test_a_daemon_that_cannot_fetch_is_named_as_the_cause(ctl, cluster):
    cluster.add("a", long_text("a"))
    cluster.outputs_error = "Unsupported command"
    assert UNKNOWN_TO_SERF["outputs"] in query_json(ctl)[1]["a"]["left_out_why"]


def test_many_outputs_are_fetched_in_small_calls_and_listed_in_order_of_arrival(ctl, cluster):
    outputs = {f"n{number}": long_text(number, 5000 if number % 3 else 50) for number in range(300)}
    for name, output in outputs.items():
        cluster.add(name, output)
    code, records, err = query_json(ctl)
    assert (code, err) == (0, "")
    short_first = sorted(outputs.items(), key=lambda item: len(item[1]) > 1000)  # The answers precede the results.
    assert [(name, record["payload"].encode()) for name, record in records.items()] == short_first
    assert len(cluster.fetched) == 200 and max(map(len, cluster.calls)) <= fetcher.CALL_OUTPUTS_MAX


@pytest.mark.parametrize("words", [[], ["-o", "fold"], ["-o", "json"], ["-o", "jsonl", "--batch", "7"]])
def test_equal_outputs_are_fetched_once(ctl, cluster, monkeypatch, words):
    monkeypatch.setattr(fetcher, "SLOW_S", WAIT_S)
    for number in range(20):
        cluster.add(f"n{number}", long_text(number % 2))
    assert ctl("query", "x", *words)[::2] == (0, "")
    assert cluster.fetched == ["n0", "n1"]


def test_the_cache_of_a_format_without_a_total_is_limited(ctl, cluster, monkeypatch):
    monkeypatch.setattr(fetcher, "CACHED_BYTES_MAX", 10_000)
    for name, label in zip("abcdef", "121312", strict=True):
        cluster.add(name, long_text(label))
    ctl("query", "x", "--batch", "1")
    assert cluster.fetched == ["a", "b", "d", "f"]


def test_an_output_is_shown_while_the_query_and_the_fetch_from_another_member_go_on(ctl, cluster, monkeypatch):
    shown, asked = signal_when_shown(monkeypatch, "near"), threading.Event()

    def fetch(name):
        asked.set()
        return None if name == "near" else f"near was shown: {shown.wait(WAIT_S)}"

    cluster.on_fetch = fetch
    cluster.add("far", long_text("far"))
    cluster.steps.append(lambda: asked.wait(WAIT_S))
    cluster.add("near", long_text("near"))
    cluster.steps.append(lambda: shown.wait(WAIT_S))
    assert reasons(query_json(ctl)[1]) == {"near": None, "far": "cannot fetch it: near was shown: True"}


@pytest.mark.parametrize("size", [5000, MIB])
@pytest.mark.parametrize("equal", [False, True])
def test_unreachable_members_time_out_together(ctl, cluster, monkeypatch, equal, size):
    monkeypatch.setattr(fetcher, "SLOW_S", 0.01)
    monkeypatch.setattr(fetcher, "RECENT_S", 0.01)
    together = threading.Barrier(fetcher.CALLS_MAX, timeout=WAIT_S)
    cluster.on_fetch = lambda name: together.wait() >= 0 and "timed out"
    for number in range(fetcher.CALLS_MAX):
        cluster.add(f"n{number}", long_text(equal or number, size))
    assert set(reasons(query_json(ctl)[1]).values()) == {"cannot fetch it: timed out"}


def test_few_bytes_are_fetched_at_once_while_calls_end_quickly(ctl, cluster, monkeypatch):
    monkeypatch.setattr(fetcher, "RECENT_S", WAIT_S)
    announced, calls_before_the_first_ends = signal_when_shown(monkeypatch, "marker"), []
    cluster.on_fetch = lambda name: announced.wait(WAIT_S) and calls_before_the_first_ends.append(len(cluster.calls))
    for name in "abcdef":
        cluster.add(name, long_text(name, MIB))
    cluster.add("marker", b"short")
    assert set(reasons(query_json(ctl)[1]).values()) == {None}
    assert calls_before_the_first_ends[0] <= fetcher.RECENT_BYTES_HIGH // MIB


@pytest.mark.parametrize("hangs", [False, True])
def test_a_member_that_cannot_be_reached_gets_the_equal_output_of_another(ctl, cluster, monkeypatch, hangs):
    monkeypatch.setattr(fetcher, "SLOW_S", 0.01 if hangs else WAIT_S)
    announced, over = signal_when_shown(monkeypatch, "marker"), threading.Event()
    cluster.on_fetch = lambda name: name == "far" and (over if hangs else announced).wait(WAIT_S) and "timed out"
    for name in ("far", "near"):
        cluster.add(name, long_text("same", MIB))
    cluster.add("marker", b"short")
    started = monotonic()
    assert reasons(query_json(ctl)[1]) == {"far": None, "near": None, "marker": None}
    assert monotonic() - started < WAIT_S
    over.set()


@pytest.fixture
def clock(monkeypatch):
    """Replace the fetcher's clock with a list of the seconds that have passed, to which sleeping appends."""
    passed = []
    monkeypatch.setattr(fetcher, "monotonic", lambda: sum(passed))
    monkeypatch.setattr(fetcher, "sleep", passed.append)
    return passed


def test_no_more_is_fetched_after_thirty_seconds_of_failures(ctl, cluster, clock):
    cluster.on_fetch = lambda name: clock.append(10.0) or (name not in "bc" and "timed out")
    for name in "abcdefg":
        cluster.add(name, long_text(name))
    code, records, _ = query_json(ctl, "--batch", "1")
    assert code == 0 and cluster.fetched == list("abcde")
    assert reasons(records) == {
        **dict.fromkeys("bc"),
        **dict.fromkeys("ade", "cannot fetch it: timed out"),
        **dict.fromkeys("fg", GAVE_UP),
    }


def test_a_fetch_outlasts_a_restart_of_the_daemon_and_its_search_for_the_members(ctl, cluster, clock):
    def fetch(name):
        if sum(clock) < 1:
            raise ConnectionError
        return "that member is not alive" if sum(clock) < fetcher.REJOIN_S else None

    cluster.on_fetch = fetch
    cluster.add("a", long_text("a"))
    assert reasons(query_json(ctl)[1]) == {"a": None}


def test_a_daemon_that_does_not_come_back_ends_the_fetch(ctl, cluster, clock):
    def fetch(name):
        os.unlink(cluster.path)
        raise ConnectionError

    cluster.on_fetch = fetch
    cluster.add("a", long_text("a"))
    assert reasons(query_json(ctl)[1]) == {"a": f"cannot fetch it: {cluster.path}: No such file or directory"}
    assert sum(clock) == pytest.approx(fetcher.RESTART_TIMEOUT_S, abs=1)


@pytest.mark.parametrize("query_goes_on", [False, True])
def test_ctrl_c_prints_what_has_arrived(ctl, cluster, monkeypatch, request, query_goes_on):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    monkeypatch.setattr(fetcher, "GRACE_S", 0.01)
    shown, over, waits = signal_when_shown(monkeypatch, "a"), threading.Event(), threading.Event()
    finish = fetcher.Fetcher.finish
    monkeypatch.setattr(fetcher.Fetcher, "finish", lambda *arguments: waits.set() or finish(*arguments))

    def fetch(name):
        if name == "b" and (query_goes_on or waits.wait(WAIT_S)):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            over.wait(WAIT_S)

    cluster.on_fetch = fetch
    cluster.add("a", b"x" * 2000)
    cluster.steps.append(lambda: shown.wait(WAIT_S))
    cluster.add("b", b"y" * 2000)
    cluster.steps.append(lambda: query_goes_on and over.wait(WAIT_S))
    found = ctl("query", "x", "-o", "fold")
    over.set()
    assert found == (
        130,
        f"a (1)\n  {'x' * 2000}\nb (1)\n  [1201 bytes left out]\n  {'y' * 799}\n\nok             2  a,b\n",
        f"gossipctl: output of b is incomplete: {INTERRUPTED}\n",
    )


@pytest.mark.parametrize(
    ("output_format", "labels", "cut"),
    [
        ("json", "1234", "d"),
        ("json", "1111", "d"),
        ("fold", "12341", "d"),
        ("fold", "11111", ""),
        ("jsonl", "1234", ""),
    ],
)
def test_formats_that_hold_the_outputs_have_a_total(ctl, cluster, monkeypatch, output_format, labels, cut):
    monkeypatch.setattr(fetcher, "HELD_BYTES_MAX", 15_000)
    for name, label in zip("abcde", labels, strict=False):
        cluster.add(name, long_text(label))
    code, _, err = ctl("query", "x", "-o", output_format)
    assert (code, err) == (0, cut and f"gossipctl: output of {cut} is incomplete: {TOO_MUCH}\n")
    assert not cut or cut not in cluster.fetched


def test_a_failed_fetch_takes_up_none_of_the_total(ctl, cluster, monkeypatch):
    monkeypatch.setattr(fetcher, "HELD_BYTES_MAX", 5000)
    cluster.on_fetch = {"a": "refused"}.get
    for name in "ab":
        cluster.add(name, long_text(name))
    assert reasons(query_json(ctl)[1]) == {"a": "cannot fetch it: refused", "b": None}


def test_outputs_are_fetched_even_if_no_thread_can_be_started(ctl, cluster, monkeypatch):
    class Refused(threading.Thread):
        def start(self):
            raise RuntimeError("can't start new thread")

    monkeypatch.setattr(fetcher, "Thread", Refused)
    for name in "ab":
        cluster.add(name, long_text(name))
    assert reasons(query_json(ctl)[1]) == {"a": None, "b": None}


def test_a_bug_in_the_dispatcher_is_reported_instead_of_hanging(ctl, cluster, monkeypatch):
    monkeypatch.setattr(views.TextView, "add", lambda self, arrival: 1 / 0)
    cluster.add("a", long_text("a"))
    assert ctl("query", "x") == (1, "", "gossipctl: internal error: ZeroDivisionError: division by zero\n")


def test_ctrl_c_during_the_start_of_the_dispatcher_does_not_make_a_second_one(ctl, cluster, monkeypatch, request):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    dispatchers = []

    class InterruptedThread(threading.Thread):
        def start(self):
            super().start()
            if threading.current_thread() is threading.main_thread():
                signal.raise_signal(signal.SIGINT)

    def dispatch(self, original=fetcher.Fetcher._dispatch):
        dispatchers.append(threading.current_thread())
        assert threading.current_thread() is not threading.main_thread()
        original(self)

    monkeypatch.setattr(fetcher, "Thread", InterruptedThread)
    monkeypatch.setattr(fetcher.Fetcher, "_dispatch", dispatch)
    cluster.add("a", long_text("a"))
    code, records, _ = query_json(ctl)
    assert (code, list(records), len(dispatchers)) == (130, ["a"], 1)
