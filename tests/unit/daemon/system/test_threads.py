"""Running blocking work in threads."""

from __future__ import annotations

import threading

import pytest
import trio

from gossipd.daemon.net.resolver import resolve
from gossipd.daemon.system.threads import in_thread
from tests.support.virtual import in_real_time, in_virtual_time


@in_real_time
async def test_work_runs_even_if_all_of_trios_shared_threads_are_busy():
    threads = trio.to_thread.current_default_thread_limiter()
    for _ in range(int(threads.total_tokens)):
        threads.acquire_on_behalf_of_nowait(object())
    assert await in_thread(sum, [3, 4]) == 7


@pytest.fixture
def no_more_threads(monkeypatch):
    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    monkeypatch.setattr(trio._core._thread_cache.THREAD_CACHE, "_idle_workers", {})


@in_virtual_time
async def test_failing_to_start_a_thread_raises_os_error(no_more_threads):
    with pytest.raises(OSError) as caught:
        await in_thread(sum, [3, 4])
    assert caught.value.strerror == "cannot start a thread: Resource temporarily unavailable"


@in_real_time
async def test_a_runtime_error_of_the_work_itself_propagates():
    def work() -> None:
        raise RuntimeError("its own")

    with pytest.raises(RuntimeError, match="its own"):
        await in_thread(work)


@in_virtual_time
async def test_a_lookup_that_cannot_start_a_thread_returns_a_failure(no_more_threads):
    failure = await resolve("name.invalid", 1)
    assert failure.serf_text == "Failed to resolve name.invalid: lookup name.invalid: can't start new thread"
