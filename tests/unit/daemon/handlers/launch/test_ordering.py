"""The order in which runs of scripts start."""

from __future__ import annotations

from random import Random

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.ordering import HOLD_POLL_S, MEMBER_HOLD_S, Backlog, RunOrder
from tests.support.virtual import in_virtual_time


@pytest.mark.parametrize("seed", range(20))
@in_virtual_time
async def test_runs_that_share_a_key_keep_their_order_even_if_some_are_cancelled(seed):
    rng = Random(seed)
    order = RunOrder(lambda waiting, running: None)
    ran = {}  # This maps the number of each run to its keys, its start and its end.

    async def run(number, shared, ticket, wait_limit_s):
        with trio.move_on_after(wait_limit_s) as waiting:
            async with ticket:
                waiting.shield = True
                start = trio.current_time()
                await trio.sleep(1)
                ran[number] = shared, start, trio.current_time()

    async with trio.open_nursery() as nursery:
        for number in range(30):
            script, queue, members = rng.choice("abcdef"), rng.choice(("", "", "q", "r")), rng.choices("xyz", k=2)
            ticket = order.enqueue(Handler((), script, queue=queue), members)
            nursery.start_soon(run, number, {script, *(queue or members)}, ticket, rng.choice((0.5, 2.5, 100, 100)))
    assert 5 < len(ran) < 30
    for first, (shared, _, end) in ran.items():
        assert all(start >= end for later, (others, start, _) in ran.items() if later > first and shared & others)


class Timeline:
    """Executes runs through a `RunOrder`, and records when each starts and which long waits are reported."""

    def __init__(self, nursery):
        self._nursery = nursery
        self._order = RunOrder(lambda *scripts: self.long_waits.append((trio.current_time(), *scripts)))
        self.starts = {}
        self.long_waits = []

    def add(self, label, script, members=(), queue="", duration_s=10):
        ticket = self._order.enqueue(Handler((), script, queue=queue), members)
        self._nursery.start_soon(self._run, label, ticket, duration_s)

    async def _run(self, label, ticket, duration_s):
        async with ticket:
            self.starts[label] = trio.current_time()
            await trio.sleep(duration_s)


@pytest.mark.parametrize(
    "runs",
    [
        [("a", (), "")] * 4,
        [(script, (), "q") for script in "abcd"],
        [(script, ("ann",), "") for script in "abcd"],
    ],
    ids=["script", "queue", "member"],
)
@in_virtual_time
async def test_a_run_that_arrives_after_the_first_has_finished_waits_for_the_second(runs):
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add(1, *runs[0])
        timeline.add(2, *runs[1])
        await trio.sleep(15)
        timeline.add(3, *runs[2])
        await trio.sleep(20)
        timeline.add(4, *runs[3])
    assert timeline.starts == {1: 0, 2: 10, 3: 20, 4: 35}
    assert not timeline._order._queues


@pytest.mark.parametrize(
    ("first", "second", "waits"),
    [
        (("a", ["ann"], ""), ("b", ["bea"], ""), False),
        (("a", ["ann"], "q"), ("b", ["ann"], "r"), False),
        (("a", [], "q"), ("b", None, "q"), False),
        (("a", [], "q"), ("a", None, "q"), True),
        (("a", ["b"], ""), ("b", [], "a"), False),
        (("a", ["ann", "ann"], ""), ("b", ["bea", "ann"], ""), True),
    ],
)
@in_virtual_time
async def test_a_run_waits_only_for_runs_with_which_it_shares_a_key(first, second, waits):
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add(1, *first)
        timeline.add(2, *second)
    assert timeline.starts == {1: 0, 2: 10 if waits else 0}


@in_virtual_time
async def test_a_run_waits_for_the_last_of_several_predecessors():
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add(1, "a", ["ann"], duration_s=5)
        timeline.add(2, "b", ["bea"], duration_s=20)
        timeline.add(3, "c", ["ann", "bea"])
    assert timeline.starts[3] == 20 and not timeline.long_waits


@in_virtual_time
async def test_a_long_wait_is_reported_once_with_the_script_that_is_running():
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add(1, "stuck", ["ann"], duration_s=50)
        timeline.add(2, "direct", ["ann", "bea"])
        timeline.add(3, "indirect", ["bea"])
    assert sorted(timeline.long_waits) == [(30, "direct", "stuck"), (30, "indirect", "stuck")]
    assert timeline.starts == {1: 0, 2: 50, 3: 60}


@in_virtual_time
async def test_a_backlog_has_the_start_of_the_running_script_and_each_waiting_run_once():
    order = RunOrder(lambda waiting, running: None)
    first, second, third = (Handler((), script, queue="q") for script in "abc")
    assert not order.would_wait(first, [])
    async with order.enqueue(first, []):
        assert order.would_wait(second, []) and not order.would_wait(second, None)
        ticket = order.enqueue(second, [])
        await trio.sleep(2)
        order.enqueue(third, [])
        await trio.sleep(3)
        assert order.backlogs() == [Backlog(first, 0, [(second, 0), (third, 2)])]
    async with ticket:
        assert order.backlogs() == [Backlog(second, 5, [(third, 2)])]


@pytest.mark.parametrize(("queue", "failed_at", "start"), [("", 10, MEMBER_HOLD_S), ("", 500, 500), ("q", 10, 1000)])
@in_virtual_time
async def test_a_script_that_hangs_holds_up_others_only_for_a_while_unless_they_share_a_queue(queue, failed_at, start):
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add("hung", "join", ["ann"], queue, duration_s=1000)
        await trio.sleep(failed_at)
        timeline.add("failed", "remove", ["ann"], queue)
        timeline.add("updated", "update", ["ann"], queue)
    assert timeline.starts == {"hung": 0, "failed": start, "updated": start + 10}


@in_virtual_time
async def test_the_runs_behind_a_script_that_hangs_keep_their_order_and_hold_up_no_other_script():
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        timeline.add(1, "join", ["ann"], duration_s=1000)
        timeline.add(2, "join", ["bea"])
        timeline.add(3, "remove", ["bea"])
        await trio.sleep(200)
        timeline.add(4, "join", ["cat"])
        timeline.add(5, "remove", ["cat"])
    assert timeline.starts == {1: 0, 2: 1000, 3: MEMBER_HOLD_S, 4: 1010, 5: 200}


@in_virtual_time
async def test_a_long_queue_that_moves_is_not_overtaken():
    async with trio.open_nursery() as nursery:
        timeline = Timeline(nursery)
        for name in "abcd":
            timeline.add(name, "join", [name], duration_s=MEMBER_HOLD_S - HOLD_POLL_S)
        timeline.add("failed", "remove", ["d"])
    assert timeline.starts["failed"] == 4 * (MEMBER_HOLD_S - HOLD_POLL_S)
