"""Runs a `members` handler, whose script receives the whole member list and updates, for example, a file from it.

Theory of operation
-------------------

Other handlers run once for each event. A `members` handler is level-triggered instead: a change only sets a flag, and
the next run covers all changes so far. A `Reconciler` repeats these steps:

1. Wait for the flag, which is set at the start, by every member event and by a reload. After a failed run, wait at most
   for the retry pause. That pause starts at the handler's `interval` and doubles with each failure, up to RETRY_MAX_S.
   A run in which the check of `gossipctl render` has rejected a member is retried in the same way. A run that has
   kept doubtful members (daemon/member_list_readiness.py) is repeated when the doubt ends.
2. Wait until `ViewReadiness` considers the member list complete. If that took any time, wait SETTLE_S more and
   check again. Also wait while a peer's list with new members is half merged, but for at most MERGE_WAIT_MAX_S.
3. Clear the flag, and only then read the list, so that a change during the run causes another run.
4. Run the script, after any earlier runs of the same script or queue.
5. Wait until `interval` has passed since step 3. A burst of changes thus causes one run at once and one afterwards.

With `once`, only the first candidate (core/once.py) goes on after step 2; the others return to step 1, and the member
event that makes one of them the first sets its flag. Such a script usually sends an alert, which a node that is alone
must do too. So step 2 is no fault for it, does not wait while the node is isolated, and ends after ONCE_WAIT_MAX_S.

No further run is queued once the daemon has begun to leave or stop. It accepts no RPC clients by then, so a script
that runs `gossipctl render` could only fail. The first run after the next start catches up.

The script's file is out of date from a change until the end of the next successful run. That is a fault if a run fails
(faults.py reports this), if step 2 or step 4 takes too long, or if the panic threshold keeps failed members in it.
Between runs, file_watcher.py looks for changes by other programs.
"""

from __future__ import annotations

import logging
import re
from copy import copy
from itertools import chain
from math import inf

import trio

from gossipd.config.handlers import Handler
from gossipd.core.events import MEMBERS, MemberEvent
from gossipd.core.swim.table import Member
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.executor import Executor
from gossipd.daemon.handlers.dispatch.faults import WAIT_MAX_S
from gossipd.daemon.handlers.dispatch.file_watcher import FileWatcher
from gossipd.daemon.handlers.dispatch.once_standby import Standby
from gossipd.daemon.handlers.launch.environment import has_safe_name
from gossipd.daemon.handlers.launch.log_text import abbreviate
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.member_list_readiness import NO_DOUBTS, ViewReadiness
from gossipd.daemon.slices import map_in_slices
from gossipd.daemon.tasks import open_tasks
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.rendering.left_out import LeftOut, read_left_out
from gossipd.model.rendering.panic_threshold import KEEPS_FAILED_MEMBERS, Failure, serving_members, without_lost

POLL_INTERVAL_S = 0.5  # A deferred run checks this often whether the member list is ready.
SETTLE_S = 2.0  # A deferred run waits this much longer, because more members are usually found right afterwards.
MERGE_POLL_S = 0.05  # A run checks this often whether a merge has ended.
# One merge takes a few seconds at most. Only an unbroken series of lists with new members can last this long.
MERGE_WAIT_MAX_S = 30.0
RETRY_MAX_S = 600.0  # The pause before a failed script is retried doubles up to this limit.
DEFERRED_MAX_S = 10.0  # A run that is deferred for longer than this is a fault.
CHANGE_WAIT_MAX_S = 60.0  # So is a change that waits for this long, beyond the interval, for the previous run to end.
ONCE_WAIT_MAX_S = 60.0  # After its start, a handler with `once` waits at most this long for the member list.

_DEFERRED_ADVICE = advise("it waits because the member list may be incomplete; run:", command("gossipctl members"))
_RENDERS = re.compile(r"gossipctl\b.*\brender\b")

log = logging.getLogger("gossipd.handlers")


class Reconciler:
    """Runs the script of one `members` handler at the start and after changes, one run at a time."""

    def __init__(
        self,
        engine: Engine,
        handler: Handler,
        executor: Executor,
        readiness: ViewReadiness,
        standby: Standby,
        watchers: list[FileWatcher],
    ) -> None:
        self._engine = engine
        self._handler = handler
        self._executor = executor
        self._readiness = readiness
        self._standby = standby
        self._first = ""  # With `once`, this is the member that was last found to run the script.
        self._wait_ends_at = engine.clock() + ONCE_WAIT_MAX_S
        self._record = executor.faults.of(handler)
        self._files = FileWatcher(watchers, self._record)
        self._changed = trio.Event()
        self._failures: dict[str, Failure] = {}  # `serving_members` carries this from one run to the next.
        self._scope = trio.CancelScope()
        self._script_is_running = False
        self._has_unfinished_run = False  # This is also True while the run waits in a queue.
        self._stopped = False

    def request_run(self) -> None:
        """Run the script as soon as its interval allows, even if the member list has not changed."""
        self._changed.set()
        if self._has_unfinished_run:
            self._report_delay("change", self._handler.interval_s + CHANGE_WAIT_MAX_S)

    def stop(self) -> None:
        """Start no further run. A script that is running may finish."""
        self._stopped = True
        self._record.clear("deferred", "run", "change", "panic", "left out")
        if not self._script_is_running:
            self._scope.cancel()

    async def run(self) -> None:
        """Run the script whenever it is due, until `stop` is called or the daemon begins to stop."""
        with self._scope:
            async with open_tasks(self._engine.guard) as tasks:
                tasks.start_loop(self._files.run)
                tasks.start_loop(self._reconcile)

    async def _reconcile(self) -> None:
        """Repeat the steps in the module's docstring until the daemon begins to stop."""
        self.request_run()
        retry_s = 0.0  # Zero means that no retry is pending.
        doubts = NO_DOUBTS
        while True:
            with trio.move_on_after(retry_s or inf):
                await self._wait_for_change(doubts)
            await (self._wait_for_cluster() if self._handler.once else self._wait_until_ready())
            if self._stopped or self._engine.life.end_requested.is_set():
                self._scope.cancel()
                return
            self._changed = trio.Event()
            doubts = NO_DOUBTS if self._handler.once else self._readiness.doubts()
            if self._handler.once and not self._is_first():
                self._record.clear("panic", "left out", "stale")  # A failed run here no longer matters.
                self._files.watch(b"")
                retry_s = 0.0
                continue
            started_at = trio.current_time()
            event = await self._members_event()
            result = await self._run_script(event)
            is_done = False
            if result is not None and result.succeeded and not self._stopped:
                self._files.watch(result.output)
                self._report_panic_threshold(event, result)
                left_out = read_left_out(result.output)
                self._report_left_out(left_out)
                is_done = not (left_out and left_out.may_pass_later)
            del event  # It has a copy of every member, which would otherwise stay until after the next one is made.
            if is_done:
                retry_s = 0.0
            else:
                retry_s = min(2 * retry_s if retry_s else self._handler.interval_s, RETRY_MAX_S)
            await trio.sleep_until(started_at + self._handler.interval_s)

    async def _wait_for_change(self, doubts: tuple[bool, int]) -> None:
        """Wait for the flag, or for the end of one of the `doubts` with which the last run began."""
        while True:
            with trio.move_on_after(inf if doubts == NO_DOUBTS else POLL_INTERVAL_S):
                await self._changed.wait()
            if self._changed.is_set() or self._readiness.doubts() != doubts:
                return

    def _is_first(self) -> bool:
        """Return True if this member runs the script of a handler with `once`, and log whenever another one does."""
        first = self._standby.first(self._handler.once)
        is_first = first == self._engine.node.name
        if first != self._first and (self._first or not is_first):
            log.info(
                "members handler runs on %s once=%s member=%r script=%r",
                "this member" if is_first else "another member",
                self._handler.once,
                first,
                abbreviate(self._handler.script),
            )
        self._first = first
        return is_first

    async def _members_event(self) -> MemberEvent:
        """Return an event with copies of the members that the script should see now."""
        members = self._engine.node.members()
        if not self._handler.once:
            members = list(self._readiness.with_doubtful(members))
        serving, self._failures = serving_members(members, members, self._failures, self._engine.clock())
        allowed = await map_in_slices(self._allowed_copies, without_lost(serving))
        return MemberEvent(MEMBERS, list(chain.from_iterable(allowed)))

    def _allowed_copies(self, members: list[Member]) -> list[Member]:
        """Return copies of those members whose names the script may receive."""
        return [copy(member) for member in members if self._handler.unsafe_names or has_safe_name(member)]

    async def _run_script(self, event: MemberEvent) -> ProcessResult | None:
        """Run the script through the executor. If `stop` is called while it runs, stop as soon as it has finished."""

        def on_start() -> None:
            self._script_is_running = True
            self._files.pause()

        ticket = self._executor.enqueue(self._handler, members=[])
        self._has_unfinished_run = True
        self._report_delay("run", WAIT_MAX_S)
        try:
            return await self._executor.run(self._handler, event, ticket, on_start)
        finally:
            self._record.clear("run", "change")
            self._has_unfinished_run = False
            self._script_is_running = False
            if self._stopped:
                self._scope.cancel()

    async def _wait_until_ready(self) -> None:
        """Wait until the member list is ready and has settled, and log why it is not. The last step is a check."""
        await self._wait_for_merges()
        while reason := self._readiness.not_ready_reason():
            log.info("members handler deferred until %s script=%r", reason, abbreviate(self._handler.script))
            while reason := self._readiness.not_ready_reason():
                failure = f"does not update its file until {reason}"
                self._record.report("deferred", failure, _DEFERRED_ADVICE, after_s=DEFERRED_MAX_S)
                await trio.sleep(POLL_INTERVAL_S)
            self._record.clear("deferred")
            await trio.sleep(SETTLE_S)
            await self._wait_for_merges()

    async def _wait_for_cluster(self) -> None:
        """Do for a handler with `once` what `_wait_until_ready` does for others, but only for a limited time."""

        def must_wait() -> bool:
            may_wait = self._engine.clock() < self._wait_ends_at and self._engine.node.isolated_since is None
            return may_wait and bool(self._readiness.uncertain_reason())

        if must_wait():
            reason = self._readiness.uncertain_reason()
            log.info("members handler deferred until %s script=%r", reason, abbreviate(self._handler.script))
            while must_wait():
                await trio.sleep(POLL_INTERVAL_S)
            await trio.sleep(SETTLE_S)
        await self._wait_for_merges()

    async def _wait_for_merges(self) -> None:
        """Wait until no peer's list is half merged, or for MERGE_WAIT_MAX_S."""
        with trio.move_on_after(MERGE_WAIT_MAX_S):
            while self._engine.node.is_adding_members:
                await trio.sleep(MERGE_POLL_S)

    # Faults

    def _report_panic_threshold(self, event: MemberEvent, result: ProcessResult) -> None:
        """Report a fault if the successful run has kept failed members in its file, and otherwise end that fault.

        `gossipctl render` ignores the script's input, and applies the threshold to the members that it selects. A
        script with `once` is not assumed to make a file from its input either.
        """
        in_input = not self._handler.once and any(member.status == "failed" for member in event.members)
        if KEEPS_FAILED_MEMBERS.encode() in result.output or (in_input and not _RENDERS.search(self._handler.script)):
            failure = "keeps failed members in its file, because they outnumber the live ones"
            self._record.report(
                "panic", failure, advise("bring them back, or remove them with:", command("gossipctl forget NAME"))
            )
        else:
            self._record.clear("panic")

    def _report_left_out(self, left_out: LeftOut | None) -> None:
        """Report the members that `gossipctl render` has left out, or end that trouble if there are none."""
        if left_out:
            advice = advise(f"the first reason is: {left_out.reason}")
            failure = f"has left {left_out.names} out of its file"
            fault = self._record.fault("left out", failure, advice, TroubleCause.LEFT_OUT)
            self._engine.faults.report((self._record, "left out"), fault)
        else:
            self._record.clear("left out")

    def _report_delay(self, kind: str, at_least_s: float) -> None:
        """Report that the file is out of date if the current run has not ended after `at_least_s`."""
        failure = "has left its file out of date: its run does not finish"
        advice = advise("if this script or one ahead of it in its queue is stuck, kill it or lower its timeout")
        self._record.report(kind, failure, advice, after_s=self._record.patience_s(at_least_s))
