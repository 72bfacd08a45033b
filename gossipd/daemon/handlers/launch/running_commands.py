"""Keeps track of the signed commands that are running, for `gossipctl running`, for `--follow` and for cancel.py."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.cancel import CancellableRun, Cancels
from gossipd.daemon.handlers.launch.launcher import Finish
from gossipd.daemon.handlers.launch.process import ProcessResult, ScriptProcess, not_run
from gossipd.model.commands.command_list import RunningCommand, encode_list
from gossipd.model.commands.live_output import Piece, PieceRequest


class RunningCommands:
    """The commands of one launcher. A command has several runs if several handlers accept it."""

    def __init__(self) -> None:
        self._runs: dict[str, list[CancellableRun]] = {}
        self._cancels = Cancels()

    def start(self, command: RunningCommand, handler: Handler, spawn: Callable[[], ScriptProcess]) -> Finish:
        """Start a command with `spawn`, unless it has been cancelled. Raises HandlerError."""
        run_id = command.run_id
        if self._cancels.forbid_start(run_id, handler):
            return _never_started
        run = CancellableRun(command, handler, spawn())
        self._runs.setdefault(run_id, []).append(run)
        return partial(self._finish, run_id, run)

    async def _finish(
        self, run_id: str, run: CancellableRun, timeout_s: float, on_near_timeout: Callable[[], None]
    ) -> ProcessResult:
        try:
            return await run.finish(timeout_s, on_near_timeout)
        finally:
            if all(other.ended.is_set() for other in self._runs[run_id]):
                del self._runs[run_id]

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

    async def cancel(self, run_id: str, handlers: list[Handler], signer: bytes) -> ProcessResult:
        """End a command for a signer of all `handlers`, and return the response."""
        return await self._cancels.carry_out(run_id, self._runs.get(run_id, []), handlers, signer)


async def _never_started(timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
    return not_run("not run: the command was cancelled before it started")
