"""The order of scripts, when any of the runs may be cancelled."""

from __future__ import annotations

from random import Random

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.ordering import RunOrder
from tests.support.virtual import in_virtual_time


@pytest.mark.parametrize("seed", range(20))
@in_virtual_time
async def test_runs_with_something_in_common_never_overlap_and_keep_their_order(seed):
    rng, turns = Random(seed), RunOrder()
    ran = {}  # number -> what it has in common with others, start, end

    async def run(number, shared, turn, patience_s):
        with trio.move_on_after(patience_s) as waiting:
            async with turn:
                waiting.shield = True
                start = trio.current_time()
                await trio.sleep(1)
                ran[number] = shared, start, trio.current_time()

    async with trio.open_nursery() as nursery:
        for number in range(30):
            script, queue, members = rng.choice("abcdef"), rng.choice(("", "", "q", "r")), rng.choices("xyz", k=2)
            turn = turns.enqueue(Handler((), script, queue=queue), members)
            nursery.start_soon(run, number, {script, *(queue or members)}, turn, rng.choice((0.5, 2.5, 100, 100)))
    assert 5 < len(ran) < 30
    for first, (shared, _, end) in ran.items():
        assert all(start >= end for later, (others, start, _) in ran.items() if later > first and shared & others)
