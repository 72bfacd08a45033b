"""How a member cancels a running command: who may do so, what happens to its processes, and what is reported.

1. `gossipctl cancel ID` (ctl/commands/cancel.py) sends a signed `exec` query, whose payload names the run
   (`cancel_payload` in model/commands/exec_payload.py).
2. That query is a *control request*. It waits for no queue and for no script's slot, either in the daemon
   (dispatch/executor.py) or in the handler service (service/server.py), because hung commands may hold them all.
3. local_launcher.py has its signature verified like that of any command. It then starts no script, but has
   running_commands.py pass the runs with that ID to this module.
4. A signer may cancel the runs that it could have started (`_may_cancel`). The cancel is also remembered, so a command
   that it has overtaken never starts.
5. termination.py ends everything that the script has started, as at a time limit: SIGTERM, and SIGKILL after
   CANCEL_GRACE_S. It lets a package transaction finish first. The cancel reports that after TRANSACTION_WAIT_S, and a
   further cancel then kills the transaction too.
6. The cancel responds "cancelled" once all processes have ended. The command itself fails, with "[cancelled by SIGNER]"
   at the end of its output.
"""

from __future__ import annotations

import signal
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace

import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.process import ProcessResult, ScriptProcess
from gossipd.daemon.handlers.launch.termination import REPAIR_ADVICE, TRANSACTION_GRACE_S
from gossipd.model.commands.command_list import RunningCommand

CANCEL_GRACE_S = 10.0  # Processes have this long to exit. That is generous, because no other run waits for a command.
CANCELS_KEPT_MAX = 256  # So many cancels are remembered, because one may overtake its command.
TRANSACTION_WAIT_S = 30.0  # After this long, a cancel reports that a package transaction is still running.


@dataclass(slots=True)
class CancellableRun:
    """The run of a signed command in one handler."""

    command: RunningCommand
    handler: Handler
    process: ScriptProcess
    cancelled_by: bytes = b""
    has_reported_transaction: bool = False  # From then on, a further cancel does not spare it.
    ended: trio.Event = field(default_factory=trio.Event)

    def is_running(self) -> bool:
        return not self.ended.is_set() and not self.process.has_ended_by_itself()

    async def finish(self, timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
        """Wait for the command's own result, which is a failure if it was cancelled."""
        try:
            result = await self.process.finish(timeout_s, on_near_timeout)
        finally:
            self.ended.set()
        if not self.cancelled_by:
            return result
        result = result.with_note(b"cancelled by " + self.cancelled_by)
        # A script may catch the signal and exit with status 0, after which a rolling run would go on.
        return replace(result, status=result.status or -signal.SIGTERM, timed_out=False)

    def cancel(self, signer: bytes) -> None:
        self.cancelled_by = signer
        if self.has_reported_transaction:
            self.process.termination.spares_transaction = False
        self.process.cancel(CANCEL_GRACE_S)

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


class Cancels:
    """Carries out cancels, and remembers the latest ones."""

    def __init__(self) -> None:
        self._recent: deque[tuple[str, Handler]] = deque(maxlen=CANCELS_KEPT_MAX)

    def forbid_start(self, run_id: str, handler: Handler) -> bool:
        """Return True if a cancel has overtaken the command that `handler` is about to run."""
        return any(run_id == cancelled and _may_cancel(other, handler) for cancelled, other in self._recent)

    async def carry_out(
        self, run_id: str, runs: list[CancellableRun], handlers: list[Handler], signer: bytes
    ) -> ProcessResult:
        """End a command for a signer of `handlers`. If it was not running, the result is a success without output."""
        started_at = trio.current_time()
        self._recent.extend((run_id, handler) for handler in handlers)
        running = [run for run in runs if run.is_running()]
        allowed = [run for run in running if any(_may_cancel(handler, run.handler) for handler in handlers)]
        for run in allowed:
            run.cancel(signer)
        failures = [failure for run in allowed if (failure := await run.wait_for_end())]
        if len(allowed) < len(running):
            failures.append("not cancelled: the command runs in a handler that has other signers")
        lines = ["cancelled"] if allowed and not failures else [*failures]
        if any(run.process.termination.has_killed_transaction for run in allowed):
            lines.append(REPAIR_ADVICE)
        output = "".join(f"{line}\n" for line in lines).encode()
        return ProcessResult(1 if failures else 0, output, trio.current_time() - started_at, timed_out=False)


def _may_cancel(own: Handler, other: Handler) -> bool:
    """Return True if the signers of the handler `own` could also have started the script of `other`."""
    return own.signers == other.signers or (own.script, own.user) == (other.script, other.user)
