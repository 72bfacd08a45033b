"""Ends everything that a script has started, after a cancel (cancel.py) or at its time limit.

All processes receive SIGTERM, and SIGKILL after a grace period. A package transaction is left out at first. When it has
finished or has used up its own time, the same steps apply to whatever remains.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from subprocess import DEVNULL

import trio

from gossipd.daemon.handlers.launch.process_tree import Process, descendants, package_transaction, pipes_out_of
from gossipd.daemon.handlers.launch.subreaper import Subreaper
from gossipd.daemon.system.threads import in_thread

# A process that outlasts SIGKILL by this long is abandoned. It is stuck in the kernel or belongs to another user.
KILL_GRACE_S = 1.0
# SIGKILL is sent this many times within that period, because a process may fork just before it is killed.
KILL_ROUNDS = 10
TRANSACTION_GRACE_S = 600.0  # A package transaction has this long to finish.
TRANSACTION_POLL_S = 0.5
NAMED_SURVIVORS_MAX = 20
# Starting the reader for the output of background jobs may delay a result by this long.
READER_START_S = 5.0

REPAIR_ADVICE = "a package manager was killed, so packages may need repair; with dpkg, run: dpkg --configure -a"


class Termination:
    """Ends the descendants of a subreaper. Afterwards, `failure` and `has_killed_transaction` describe the result."""

    def __init__(self, subreaper: Subreaper, wait: Callable[[float], Awaitable[None]]) -> None:
        """`wait(timeout_s)` reads the script's output and the subreaper's reports until the subreaper has exited."""
        self._subreaper = subreaper
        self._wait = wait
        self._processes: list[Process] = []
        self._transaction: set[int] = set()
        self.has_begun = False
        self.spares_transaction = True  # Clearing this ends the wait for a package transaction.
        self.has_killed_transaction = False
        self.failure = ""

    @property
    def awaits_transaction(self) -> bool:
        return self.spares_transaction and bool(self._transaction)

    async def run(self, grace_s: float) -> None:
        """End all processes. If this task is cancelled, it kills them at once, but leaves a transaction running."""
        self.has_begun = True
        deadline = trio.current_time() + TRANSACTION_GRACE_S
        await self._terminate(grace_s)
        if self.awaits_transaction:
            while self.awaits_transaction and trio.current_time() < deadline:
                await self._wait(TRANSACTION_POLL_S)
                await self._scan()
            self.spares_transaction = False
            await self._terminate(grace_s)
        if not self._subreaper.has_exited:
            pids = " ".join(str(process.pid) for process in self._processes[:NAMED_SURVIVORS_MAX]) or "unknown"
            self.failure = f"still running as another user, or stuck in the kernel: pid {pids}"

    async def _terminate(self, grace_s: float) -> None:
        try:
            await self._signal(signal.SIGTERM, signal.SIGCONT)  # A stopped process could not handle SIGTERM.
            await self._wait(grace_s)
        finally:
            with trio.CancelScope(shield=True):
                for _ in range(KILL_ROUNDS):
                    await self._signal(signal.SIGKILL)
                    await self._wait(KILL_GRACE_S / KILL_ROUNDS)

    async def _signal(self, *numbers: signal.Signals) -> None:
        """Send each signal once to each process that is not spared, parents first, so that no script continues."""
        await self._scan()
        if self.awaits_transaction:
            if signal.SIGTERM in numbers:
                await self._replace_readers()
            pids = [process.pid for process in self._processes if process.pid not in self._transaction]
        else:
            self.has_killed_transaction |= bool(self._transaction)
            pids = [process.pid for process in self._processes if process.group != self._subreaper.script_pid]
            if len(pids) < len(self._processes) or not self._processes:
                for number in numbers:  # This also reaches the processes that the scan has missed.
                    self._subreaper.signal_group(number)
        for number in numbers:
            for pid in pids:
                with suppress(OSError):
                    os.kill(pid, number)

    async def _replace_readers(self) -> None:
        """Keep the transaction from dying of SIGPIPE when its reader ends, as in `dpkg | tee` or `log=$(dpkg)`."""
        with suppress(OSError):
            for path in await in_thread(pipes_out_of, self._transaction, self._processes):
                descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
                try:
                    if os.readlink(f"/proc/self/fd/{descriptor}").startswith("pipe:"):  # It may have been replaced.
                        os.set_blocking(descriptor, True)
                        await discard_output(descriptor)
                finally:
                    os.close(descriptor)

    async def _scan(self) -> None:
        processes: list[Process] = []
        if self._subreaper.has_exited:
            self._transaction = set()
        else:
            with suppress(OSError):
                processes, self._transaction = await in_thread(_find_processes, self._subreaper.pid)
        self._processes = processes


async def discard_output(descriptor: int) -> None:
    """Leave a pipe to a reader that outlives this process and ends with the last writer, which is spared SIGPIPE."""
    argv = ["/bin/sh", "-c", "exec 3<&0; cat <&3 &"]
    with trio.CancelScope(deadline=trio.current_time() + READER_START_S, shield=True), suppress(OSError):
        await trio.run_process(
            argv, stdin=descriptor, stdout=DEVNULL, stderr=DEVNULL, check=False, start_new_session=True
        )


def _find_processes(ancestor: int) -> tuple[list[Process], set[int]]:
    processes = descendants(ancestor)
    return processes, package_transaction(processes)
