"""An exception in one of the daemon's tasks is reported, and does not end the other tasks."""

from __future__ import annotations

import trio

from gossipd.core.guard import Guard
from gossipd.daemon.tasks import RESTART_PAUSE_S, open_tasks
from tests.support.virtual import in_virtual_time


async def fail(error):
    raise error


@in_virtual_time
async def test_an_exception_ends_only_its_own_task():
    reported, error = [], ValueError()
    async with open_tasks(Guard(reported.append)) as tasks:
        tasks.start(fail, error)
        tasks.start(trio.sleep, 5)
    assert reported == [error] and trio.current_time() == 5


@in_virtual_time
async def test_a_failing_loop_is_restarted_after_a_pause_until_it_returns():
    reported, starts = [], []

    async def loop():
        starts.append(trio.current_time())
        if len(starts) < 3:
            raise KeyError

    async with open_tasks(Guard(reported.append)) as tasks:
        tasks.start_loop(loop)
    assert len(reported) == 2 and starts == [0, RESTART_PAUSE_S, 2 * RESTART_PAUSE_S]


@in_virtual_time
async def test_an_exception_raised_during_cancellation_is_reported_and_the_cancellation_propagates():
    reported, error = [], OSError()

    async def cleans_up_badly():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            try:
                await trio.sleep_forever()
            finally:
                raise error

    with trio.move_on_after(1) as scope:
        async with open_tasks(Guard(reported.append)) as tasks:
            tasks.start_loop(cleans_up_badly)
    assert reported == [error] and scope.cancelled_caught


@in_virtual_time
async def test_each_exception_of_a_nested_group_is_reported():
    reported, errors = [], [KeyError(), OSError(), ValueError()]
    async with open_tasks(Guard(reported.append)) as tasks:
        tasks.start(fail, ExceptionGroup("outer", [errors[0], ExceptionGroup("inner", errors[1:])]))
    assert reported == errors
