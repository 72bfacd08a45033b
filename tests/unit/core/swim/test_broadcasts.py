"""The broadcast queue: which eager copies are sent, which of them count, and when a broadcast is finished."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.swim.broadcasts import SENDERS_MAX, WAITING_SHARE, BroadcastQueue
from gossipd.core.swim.table import DEAD
from gossipd.core.wire.messages import User
from tests.support.operations import lines_run
from tests.support.swim import Bench

ANN, BEA, CAL, DAN = [(f"192.0.2.{number}", 7946) for number in range(1, 5)]
DELAYS_S = (0.0, 1.0, 3.0)


def test_copies_to_dead_members_do_not_count_toward_the_limit() -> None:
    queue = BroadcastQueue(lambda: 2, DELAYS_S)
    queue.add(b"x", 0.0)
    due = queue.take_eager(0.0, 100)
    assert queue.eager_copies(due, ANN, is_up=False) == [b"x"]
    assert queue.eager_copies(due, ANN, is_up=False) == [], "a dead member gets only one copy too"
    assert [queue.eager_copies(due, to, is_up=True) for to in (BEA, CAL, DAN)] == [[b"x"], [b"x"], []]


def test_the_first_burst_reaches_all_live_members_of_a_small_cluster_in_which_half_have_failed() -> None:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=0)
    members = bench.add(*"abcdefgh")
    for member in members[4:]:
        member.set_state(DEAD, 9.0, "")
    for number in range(20):
        bench.out.clear()
        bench.memberlist.queue_user(bench.users, b"%d" % number, 10.0 + number)
        bench.run(10.0 + number)
        reached = {to for to, message in bench.packets() if message == User(b"%d" % number)}
        assert reached >= {member.address for member in members[:4]}


def test_the_source_and_other_senders_get_no_eager_copy() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(b"x", 0.0, reached=[ANN])
    for sender in [ANN] * SENDERS_MAX + [BEA]:
        queue.note_duplicate(b"x", sender)
    due = queue.take_eager(0.0, 100)
    assert [queue.eager_copies(due, to) for to in (ANN, BEA, CAL)] == [[], [], [b"x"]]


def test_a_broadcast_is_due_after_each_eager_delay_and_then_waits_for_rounds() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(b"x", 5.0, not_before=10.0)
    for now in (10.0, 11.0, 13.0):
        assert (queue.eager_deadline(), queue.waiting_since) == (now, inf)
        queue.requeue(queue.take_eager(now, 100), now)
    assert (queue.eager_deadline(), queue.waiting_since) == (inf, 13.0)


def test_a_broadcast_that_has_had_its_allowed_bursts_skips_the_others() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(b"x", 10.0)
    queue.requeue(queue.take_eager(10.0, 100), 10.0, bursts_max=2)
    assert queue.eager_deadline() == 11.0
    queue.requeue(queue.take_eager(11.0, 100), 11.0, bursts_max=2)
    assert (queue.eager_deadline(), queue.waiting_since) == (inf, 11.0)


def test_in_a_backlog_an_older_broadcast_gets_all_its_bursts_before_a_newer_one() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(b"old", 0.0)
    queue.add(b"new", 0.5)
    order = []
    for _ in range(6):
        (entry,) = queue.take_eager(5.0, 1)
        order.append(entry.message)
        queue.requeue([entry], 5.0)
    assert order == [b"old"] * 3 + [b"new"] * 3


def test_a_packet_is_filled_by_due_messages_and_a_share_of_the_waiting_ones() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(bytes(round(10 / WAITING_SHARE)), 0.0, eager=False)
    queue.add(b"a" * 10, 1.0)
    queue.add(b"b" * 10, 1.0, not_before=2.0)
    assert [queue.fills_at(room) for room in (10, 20, 30, 31)] == [-inf, 1.0, 2.0, inf]
    queue.prune(2, 3.0)
    assert [queue.fills_at(room) for room in (10, 20, 21)] == [1.0, 2.0, inf]
    queue.prune(0, 3.0)
    assert queue.fills_at(1) == inf


def test_a_burst_takes_broadcasts_until_its_budget_is_spent() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    for message in (b"aa", b"bb", b"cc"):
        queue.add(message, 0.0)
    assert [entry.message for entry in queue.take_eager(0.0, 4)] == [b"aa", b"bb"]


def test_an_eager_broadcast_is_finished_once_when_it_is_replaced_or_reaches_the_limit() -> None:
    finished: list[tuple[str, float]] = []
    queue = BroadcastQueue(lambda: 1, DELAYS_S)
    queue.add(b"old", 1.0, "bea", on_done=lambda now: finished.append(("old", now)))
    queue.add(b"new", 2.0, "bea", on_done=lambda now: finished.append(("new", now)))
    due = queue.take_eager(3.0, 100)
    assert queue.eager_copies(due, ANN) == [b"new"]
    queue.requeue(due, 3.0)
    assert finished == [("old", 2.0), ("new", 3.0)] and len(queue) == 0
    queue.add(b"newer", 4.0, "bea")
    assert len(finished) == 2


def test_a_single_message_fills_a_packet_of_its_own_size() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(bytes(10), 1.0)
    assert queue.fills_at(10) == 1.0


def test_a_later_broadcast_does_not_postpone_the_round_for_those_that_wait() -> None:
    queue = BroadcastQueue(lambda: 4)
    queue.add(b"old", 1.0)
    queue.add(b"new", 2.0)
    assert queue.waiting_since == 1.0


def test_an_urgent_broadcast_overtakes_only_those_that_are_overdue() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    queue.add(b"other", 1.0)
    queue.add(b"delayed", 1.0, not_before=5.0, urgent=True)
    queue.add(b"own", 2.0, urgent=True)
    assert [[entry.message for entry in queue.take_eager(2.0, 1)] for _ in range(3)] == [[b"own"], [b"other"], []]


def test_pruning_drops_waiting_broadcasts_first_and_then_the_eager_ones_that_are_due_first() -> None:
    queue, dropped = BroadcastQueue(lambda: 4, DELAYS_S), []
    for now, message in enumerate((b"sent once", b"eager 1", b"eager 2", b"old", b"new", b"longer")):
        queue.add(message, now, eager=b"eager" in message, on_done=lambda _, message=message: dropped.append(message))
        if not now:
            queue.select(0, 100, now)
    assert [queue.prune(keep, 9.0) for keep in (7, 1)] == [0, 5]
    assert dropped == [b"sent once", b"old", b"new", b"longer", b"eager 1"]


def test_the_overhead_of_each_broadcast_counts_towards_the_budget_of_a_burst() -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    for message in (b"aa", b"bb", b"cc"):
        queue.add(message, 0.0)
    assert [entry.message for entry in queue.take_eager(0.0, 11, overhead=2)] == [b"aa", b"bb"]


def test_an_expired_broadcast_gets_no_eager_copies():
    queue = BroadcastQueue(lambda: 4, (0.0,))
    for message, expires_at in (b"old", 1.0), (b"new", 2.0):
        queue.add(message, 0.0)
        queue.set_expiry(message, expires_at)
    assert [entry.message for entry in queue.take_eager(2.0, 100)] == [b"new"] and not len(queue)


@pytest.mark.parametrize("urgent", [False, True])
@pytest.mark.parametrize("bursts", range(len(DELAYS_S) + 1))
def test_a_replacement_removes_only_its_predecessor_in_every_phase(bursts: int, urgent: bool) -> None:
    queue = BroadcastQueue(lambda: 4, DELAYS_S)
    done: list[float] = []
    queue.add(b"a", 0.0)
    queue.add(b"b", 1.0, "name", on_done=done.append, urgent=urgent)
    queue.add(b"c", 1.0)
    for _ in range(bursts):
        queue.requeue(queue.take_eager(9.0, 100), 9.0)
    queue.select(0, 100, 9.0)
    queue.add(b"d", 10.0, "name")
    queue.requeue(queue.take_eager(10.0, 100), 10.0, bursts_max=1)
    assert queue.select(0, 100, 10.0) == [b"a", b"c", b"d"]
    queue.prune(0, 11.0)
    assert done == [10.0]


OPERATIONS = {
    "add": lambda queue: queue.add(b"new", 0.0),
    "replace an eager one": lambda queue: queue.add(b"0101", 0.0),
    "replace a waiting one": lambda queue: queue.add(b"0100", 0.0),
    "duplicate": lambda queue: queue.note_duplicate(b"0100", ANN),
    "pace": lambda queue: queue.fills_at(40),
    "burst": lambda queue: queue.requeue(queue.take_eager(0.0, 40), 0.0),
    "round": lambda queue: queue.select(2, 40, 0.0, to=ANN),
    "prune": lambda queue: queue.prune(len(queue) - 1, 0.0),
}


@pytest.mark.parametrize("operation", OPERATIONS)
def test_an_operation_runs_as_many_lines_in_a_deep_queue_as_in_a_shallow_one(operation: str) -> None:
    def count_lines(depth: int) -> int:
        queue = BroadcastQueue(lambda: 4, DELAYS_S, lambda: 3)
        for number in range(depth):
            queue.add(b"%04d" % number, 0.0, eager=number % 2 == 1)
        return lines_run(OPERATIONS[operation], queue)

    assert count_lines(5000) == count_lines(500) > 0
