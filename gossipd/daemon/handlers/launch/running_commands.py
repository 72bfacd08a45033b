"""Keeps track of the signed commands that are running, so that they can be followed and cancelled by their IDs."""

from __future__ import annotations

import signal
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.launcher import Finish
from gossipd.daemon.handlers.launch.process import ProcessResult, ScriptProcess, not_run
from gossipd.model.live_output import Piece, PieceRequest

CANCELS_KEPT_MAX = 256  # So many cancels are remembered, because one may overtake its command.


@dataclass(slots=True)
class _Run:
    handler: Handler
    process: ScriptProcess
    cancelled_by: bytes = b""
    ended: trio.Event = field(default_factory=trio.Event)


class RunningCommands:
    """The commands of one launcher. A command has several runs if several handlers accept it."""

    def __init__(self) -> None:
        self._runs: dict[str, list[_Run]] = {}
        self._cancels: deque[tuple[str, Handler]] = deque(maxlen=CANCELS_KEPT_MAX)

    def start(self, run_id: str, handler: Handler, spawn: Callable[[], ScriptProcess]) -> Finish:
        """Start a command with `spawn`, unless it has been cancelled. Raises HandlerError."""
        if any(run_id == cancelled and _may_cancel(other, handler) for cancelled, other in self._cancels):
            return _never_started
        run = _Run(handler, spawn())
        self._runs.setdefault(run_id, []).append(run)
        return partial(self._finish, run_id, run)

    async def _finish(
        self, run_id: str, run: _Run, timeout_s: float, on_near_timeout: Callable[[], None]
    ) -> ProcessResult:
        try:
            result = await run.process.finish(timeout_s, on_near_timeout)
        finally:
            run.ended.set()
            if all(other.ended.is_set() for other in self._runs[run_id]):
                del self._runs[run_id]
        if not run.cancelled_by:
            return result
        line_end = b"" if result.output[-1:] in (b"", b"\n") else b"\n"
        output = b"%b%b[cancelled by %b]\n" % (result.output, line_end, run.cancelled_by)
        # A script may catch the signal and exit with status 0, after which a rolling run would go on.
        return replace(result, status=result.status or -signal.SIGTERM, timed_out=False, output=output)

    def read(self, request: PieceRequest) -> Piece:
        """Return a piece of the output of a command's first run. It is empty unless that is running."""
        runs = self._runs.get(request.run_id)
        if not runs or runs[0].ended.is_set():
            return Piece(request.offset, b"")
        return runs[0].process.read(request.offset, request.size)

    async def cancel(self, run_id: str, handler: Handler, signer: bytes) -> ProcessResult:
        """End a command for a signer of `handler`. If it was not running, the result is a success without output."""
        started_at = trio.current_time()
        self._cancels.append((run_id, handler))
        running = [run for run in self._runs.get(run_id, ()) if run.process.is_running()]
        allowed = [run for run in running if _may_cancel(handler, run.handler)]
        for run in allowed:
            run.cancelled_by = signer
            run.process.cancel()
        for run in allowed:
            await run.ended.wait()
        failure = b""
        if running and not allowed:
            failure = b"not cancelled: the command runs in a handler that has other signers\n"
        elif pids := b" ".join(b"%d" % pid for run in allowed for pid in run.process.survivors):
            failure = b"still running, having left the process group or resisted SIGKILL: pid %b\n" % pids
        output = failure or (b"cancelled\n" if allowed else b"")
        return ProcessResult(1 if failure else 0, output, trio.current_time() - started_at, timed_out=False)


async def _never_started(timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
    return not_run("not run: the command was cancelled before it started")


def _may_cancel(own: Handler, other: Handler) -> bool:
    """Return True if the signers of the handler `own` could also have started the script of `other`."""
    return own.signers == other.signers or (own.script, own.user) == (other.script, other.user)
