"""Logs the output of jobs as it is written, and keeps its end for `gossipctl jobs output`.

A job's file has a line with the order of the run's start and the number of bytes that are left out, and then the
output. It is written during the run, because a shutdown may not leave time for that afterwards.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from gossipd.core.guard import Guard
from gossipd.core.jobs.failed_runs import digest_of
from gossipd.daemon.handlers.launch.launcher import Finish
from gossipd.daemon.handlers.launch.process import FLOOD_PAUSE_S, ProcessResult, ScriptProcess
from gossipd.daemon.log.fields import journal_fields
from gossipd.daemon.log.output import MESSAGE_BYTES_MAX
from gossipd.daemon.state.files import FILE_MODE, read_small_file, replace_file
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import open_tasks
from gossipd.model.commands.live_output import JOB_OUTPUT_BYTES_MAX, Piece, PieceRequest

SAVE_INTERVAL_S = 1.0  # While a job writes, its file is replaced this often.
SAVE_WAIT_S = 2.0  # A disk that hangs holds up a job's result for this long.
LINES_AT_ONCE = 50  # A pause follows, so that a script that writes endlessly leaves time for other work.
FLUSH_S = 10.0  # The last lines have this long to be logged after the script's end.

log = logging.getLogger("gossipd.handlers")


class _Output:
    def __init__(self, job: str, start: bytes) -> None:
        self._job = job
        self._start = start
        self._tail = b""
        self._size = 0
        self._lines = [b""]  # These have yet to be logged. The last one is unfinished.
        self.is_saved = False

    def encode(self) -> bytes:
        return b"%b %d\n%b" % (self._start, self._size - len(self._tail), self._tail)

    async def add(self, data: bytes) -> None:
        """Take a piece of the output, or b"" at its end. The script waits while its lines are logged."""
        self._size += len(data)
        self._tail = (self._tail + data)[-JOB_OUTPUT_BYTES_MAX:]
        self.is_saved = self.is_saved and not data
        lines = self._lines
        lines += (lines.pop() + data).split(b"\n")
        if len(lines[-1]) > (MESSAGE_BYTES_MAX if data else 0):
            lines.append(b"")
        fields = journal_fields((), GOSSIPD_JOB=self._job)
        while count := min(len(lines) - 1, LINES_AT_ONCE):
            for line in lines[:count]:
                log.info("%s | %s", self._job, line.decode(errors="backslashreplace").expandtabs(), extra=fields)
            del lines[:count]
            await trio.sleep(FLOOD_PAUSE_S)


class JobOutputs:
    def __init__(self, path: str) -> None:
        """The files have this path with a suffix. If it is "", outputs last only as long as this process."""
        self._path = path
        self._guard = Guard(lambda error: log.error("internal error", exc_info=error))
        self._unsaved: dict[str, _Output] = {}  # This has those in progress too.

    def start(
        self, job: str, start: bytes, spawn: Callable[[Callable[[bytes], Awaitable[None]]], ScriptProcess]
    ) -> Finish:
        """Call `spawn` with the receiver of the output. `start` is the order of the run in the job table."""
        output = _Output(job, start)
        process = spawn(output.add)
        self._unsaved[digest_of(job)] = output
        return partial(self._finish, digest_of(job), output, process)

    async def _finish(
        self, id: str, output: _Output, process: ScriptProcess, timeout_s: float, on_near_timeout: Callable[[], None]
    ) -> ProcessResult:
        turn = trio.Lock()

        async def save() -> None:
            with trio.CancelScope(deadline=trio.current_time() + SAVE_WAIT_S, shield=True):
                async with turn:
                    await self._save(id, output)

        async def keep_saved() -> None:
            while True:
                await save()
                await trio.sleep(SAVE_INTERVAL_S)

        try:
            async with open_tasks(self._guard) as tasks:
                tasks.start(keep_saved)
                result = await process.finish(timeout_s, on_near_timeout)
                tasks.cancel_scope.cancel()
        finally:
            await save()
            with trio.move_on_after(FLUSH_S) as scope:
                scope.shield = True
                await output.add(b"")
        if output.is_saved and self._unsaved.get(id) is output:
            del self._unsaved[id]
        return result

    async def _save(self, id: str, output: _Output) -> None:
        if self._path and not output.is_saved and self._unsaved.get(id) is output:
            encoded = output.encode()
            with suppress(OSError):  # `read` then tells that an older file is not this run's.
                await in_thread(_write, f"{self._path}.{id}", encoded)
                output.is_saved = output.encode() == encoded

    async def read(self, request: PieceRequest) -> Piece | None:
        """Return the end of a run's output, or None if that is not kept."""
        with suppress(OSError, ValueError):
            if output := self._unsaved.get(request.run_id):
                encoded: bytes | None = output.encode()
            else:
                encoded = await in_thread(read_small_file, f"{self._path}.{request.run_id}") if self._path else None
            heading, _, tail = (encoded or b"").partition(b"\n")
            start, left_out = map(int, heading.split())
            if start == request.offset:
                return Piece(left_out, tail)
        return None


def _write(path: str, encoded: bytes) -> None:
    os.makedirs(os.path.dirname(path) or ".", 0o700, exist_ok=True)
    replace_file(path, encoded, FILE_MODE)
