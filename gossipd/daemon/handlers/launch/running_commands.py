"""Keeps track of the signed commands that are running, so that they can be listed, followed and cancelled."""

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
from gossipd.daemon.handlers.launch.termination import REPAIR_ADVICE, TRANSACTION_GRACE_S
from gossipd.model.command_list import RunningCommand, encode_list
from gossipd.model.live_output import Piece, PieceRequest

CANCELS_KEPT_MAX = 256  # So many cancels are remembered, because one may overtake its command.
TRANSACTION_WAIT_S = 30.0  # After this long, a cancel reports that a package transaction is still running.


@dataclass(slots=True)
class _Run:
    command: RunningCommand
    handler: Handler
    process: ScriptProcess
    cancelled_by: bytes = b""
    has_reported_transaction: bool = False  # From then on, a further cancel does not spare it.
    ended: trio.Event = field(default_factory=trio.Event)

    def is_running(self) -> bool:
        return not self.ended.is_set() and not self.process.has_ended_by_itself()

    def cancel(self, signer: bytes) -> None:
        self.cancelled_by = signer
        if self.has_reported_transaction:
            self.process.termination.spares_transaction = False
        self.process.cancel()

    async def wait_for_end(self) -> str:
        """Return "" once all processes of a cancelled run have ended, or else why some are left."""
        while not self.ended.is_set():
            with trio.move_on_after(TRANSACTION_WAIT_S):
                await self.ended.wait()
            if self.process.termination.awaits_transaction:
                self.has_reported_transaction = True
                return (
                    f"not cancelled yet: a package manager has up to {TRANSACTION_GRACE_S / 60:g} minutes to finish; "
                    "cancel again to kill it, after which packages may need repair"
                )
        return self.process.termination.failure


class RunningCommands:
    """The commands of one launcher. A command has several runs if several handlers accept it."""

    def __init__(self) -> None:
        self._runs: dict[str, list[_Run]] = {}
        self._cancels: deque[tuple[str, Handler]] = deque(maxlen=CANCELS_KEPT_MAX)

    def start(self, command: RunningCommand, handler: Handler, spawn: Callable[[], ScriptProcess]) -> Finish:
        """Start a command with `spawn`, unless it has been cancelled. Raises HandlerError."""
        run_id = command.run_id
        if any(run_id == cancelled and _may_cancel(other, handler) for cancelled, other in self._cancels):
            return _never_started
        run = _Run(command, handler, spawn())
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
        result = result.with_note(b"cancelled by " + run.cancelled_by)
        # A script may catch the signal and exit with status 0, after which a rolling run would go on.
        return replace(result, status=result.status or -signal.SIGTERM, timed_out=False)

    def read(self, request: PieceRequest) -> Piece:
        """Return a piece of the output of a command's first run. It is empty unless that is running."""
        runs = self._runs.get(request.run_id)
        if not runs or runs[0].ended.is_set():
            return Piece(request.offset, b"")
        return runs[0].process.read(request.offset, request.size)

    async def describe(self) -> ProcessResult:
        """Return the response that lists the running commands of all handlers, oldest first."""
        commands = [runs[0].command for runs in self._runs.values() if any(run.is_running() for run in runs)]
        return ProcessResult(0, encode_list(commands), 0.0, timed_out=False)

    async def cancel(self, run_id: str, handler: Handler, signer: bytes) -> ProcessResult:
        """End a command for a signer of `handler`. If it was not running, the result is a success without output."""
        started_at = trio.current_time()
        self._cancels.append((run_id, handler))
        running = [run for run in self._runs.get(run_id, ()) if run.is_running()]
        allowed = [run for run in running if _may_cancel(handler, run.handler)]
        for run in allowed:
            run.cancel(signer)
        failures = [failure for run in allowed if (failure := await run.wait_for_end())]
        if running and not allowed:
            failures.append("not cancelled: the command runs in a handler that has other signers")
        lines = ["cancelled"] if allowed and not failures else [*failures]
        if any(run.process.termination.has_killed_transaction for run in allowed):
            lines.append(REPAIR_ADVICE)
        output = "".join(f"{line}\n" for line in lines).encode()
        return ProcessResult(1 if failures else 0, output, trio.current_time() - started_at, timed_out=False)


async def _never_started(timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
    return not_run("not run: the command was cancelled before it started")


def _may_cancel(own: Handler, other: Handler) -> bool:
    """Return True if the signers of the handler `own` could also have started the script of `other`."""
    return own.signers == other.signers or (own.script, own.user) == (other.script, other.user)
