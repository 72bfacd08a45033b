"""Runs async tests under trio, either in virtual time or, where they need real sockets or threads, in real time."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable
from typing import Any

import trio
import trio.testing

# These deadlines only end a test that hangs. They are long, so that a busy machine does not reach them.
UNTIL_S = 60.0
REAL_TIME_TEST_S = 120.0


async def until(condition: Callable[[], object]) -> None:
    """Poll `condition` until it is true. Raises trio.TooSlowError after UNTIL_S."""
    with trio.fail_after(UNTIL_S):
        while not condition():
            await trio.sleep(0.002)


async def call_without_thread(work: Callable[..., Any], *arguments: Any) -> Any:
    """Call `work` directly. Use this to replace `in_thread`, because virtual time would jump while a thread works."""
    return work(*arguments)


def in_virtual_time(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Turn an async function into a pytest test whose clock jumps ahead whenever all tasks are waiting.

    The test must not use real sockets, because the clock would jump while a packet is in flight.
    """

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        clock = trio.testing.MockClock(autojump_threshold=0)
        trio.run(functools.partial(test, *args, **kwargs), clock=clock, strict_exception_groups=True)

    return run


def in_real_time(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Turn an async function into a pytest test on the real clock, which fails if it takes more than REAL_TIME_TEST_S.

    Use this for real sockets on one machine. The test should wait for conditions, and never for time to pass.
    """

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        async def bounded() -> None:
            with trio.fail_after(REAL_TIME_TEST_S):
                await test(*args, **kwargs)

        trio.run(bounded, strict_exception_groups=True)

    return run
