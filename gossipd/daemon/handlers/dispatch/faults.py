"""Decides when a handler is a fault: it cannot run, keeps failing, holds up a queue, or has left a file out of date.

These are normal, and are not faults:

* One failure of a handler for events, and failures after which it has not run for FAILURE_KEPT_S.
* An exit status of a handler for queries, which is the answer to the query.
* A query that is refused for its signature, which any member can cause.
* Any outcome of a command that was sent with `gossipctl exec`.
* A script that takes long, unless work piles up behind it. A script that has succeeded may take twice as long again.

A single failure of a `members` handler is a fault, because its file no longer matches the members. reconciler.py knows
the other reasons for which such a file can be out of date.

Other members see the reasons, so these name a handler by its number and its events. Only the advice has the script.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from gossipd.config.handlers import Handler
from gossipd.core.events import MEMBERS, HandlerEvent, MemberEvent, QueryEvent, TroubleEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.needs import unmet_needs
from gossipd.daemon.handlers.launch.launcher import Launcher, ServiceUnreachable
from gossipd.daemon.handlers.launch.log_text import abbreviate
from gossipd.daemon.handlers.launch.ordering import LONG_WAIT_S, Backlog
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.daemon.handlers.signatures.claim import REVOKED_SUFFIX, CannotVerify
from gossipd.daemon.health.faults import Fault, shortage_fault
from gossipd.model.advice import Advice, advise, command
from gossipd.model.troubles import TroubleCause

FAILURES_MIN = 2  # A handler for events or queries is a fault after this many failures in a row.
FAILURE_KEPT_S = 3600.0  # It stops being one if it does not run again for this long.
PILE_MIN = 3  # A queue with this many waiting runs is a fault if it has not moved for LONG_WAIT_S.
WAIT_MAX_S = 300.0  # Any queue is a fault if a run has waited in it for this long.
RECHECK_S = 5.0  # A handler that cannot run is checked again at most this often, because that looks up its user.
NEEDS_RECHECK_S = 30.0  # The `needs` of a handler are checked this often while they are met.
SIGNERS_REVIEW_S = 30.0  # After its signers have changed, it is checked for this long, while the service reads them.
HIDDEN_SIGNERS_S = 600.0  # A file of signers that the daemon may not look at is checked this often.
SERVICE_GRACE_S = 3.0  # The handler service may be unavailable for this long, as it is during an upgrade.
EVENTS_TEXT_MAX = 40  # A reason has at most this many characters of a handler's events.
NOT_EXECUTED = (126, 127)  # A shell exits with these statuses if it cannot execute or find a command.

OUTPUT_ADVICE = advise("for its output, run:", command("journalctl -eu gossipd"))


@dataclass(slots=True, eq=False)
class _Record:
    """The history of one handler since it was configured."""

    number: int  # This is the handler's position in the settings, starting at 1.
    failures: int = 0
    failures_in_a_row: int = 0
    last_failed_for_query: bool = False
    longest_success_s: float = 0.0
    cannot_run: bool = False
    signers_stamp: object = None  # This changes when the file of signers may have changed.
    verified_until: float = 0.0  # The handler is checked again until this time, even if it could run.
    next_needs_check: float = 0.0


class HandlerFaults:
    """Follows the runs of the configured handlers, and reports their faults."""

    def __init__(self, engine: Engine, launcher: Launcher, backlogs: Callable[[], list[Backlog]]) -> None:
        self._engine = engine
        self._faults = engine.faults
        self._launcher = launcher
        self._backlogs = backlogs
        self._records: dict[Handler, _Record] = {}
        self._stuck_queues: set[tuple[str, str]] = set()  # These are the keys of the faults of queues.
        self._next_recheck = 0.0
        engine.faults.add_poll(self._poll_faults)

    def replace(self, handlers: Sequence[Handler]) -> None:
        """Follow these handlers from now on. The faults of any others end."""
        previous = self._records
        self._records = {}
        for number, handler in enumerate(handlers, 1):
            if handler not in self._records:
                record = previous.pop(handler, _Record(number))
                record.number = number
                record.next_needs_check = 0.0
                record.signers_stamp = _signers_stamp(handler, self._engine.clock())
                self._records[handler] = record
        for record in previous.values():
            for kind in ("cannot run", "needs", "fails", "stale", "drops"):
                self._faults.clear((record, kind))

    def failure_counts(self) -> dict[str, str]:
        """Return how often each handler has failed or timed out. A key is its number, a space and its events."""
        return {
            f"{record.number} {_events(handler)}": str(record.failures) for handler, record in self._records.items()
        }

    def fault(self, handler: Handler, failure: str, advice: Advice) -> Fault:
        """Return a fault of `handler`. The words in `failure` follow its name, and `advice` follows its script."""
        record = self._records.get(handler)
        events = _events(handler)
        if len(events) > EVENTS_TEXT_MAX:
            events = events[:EVENTS_TEXT_MAX] + "..."
        name = f"handler {record.number}" if record else "a removed handler"
        return Fault(
            TroubleCause.HANDLER,
            f"{name} ({events}) {failure}",
            advise(f"the script is {abbreviate(handler.script)!r}", *advice),
        )

    def patience_s(self, handler: Handler, at_least_s: float) -> float:
        """Return how long work may wait for a run of `handler`, which is longer if its script is known to be slow."""
        record = self._records.get(handler)
        return max(at_least_s, 2 * record.longest_success_s) if record else at_least_s

    # What the executor and the dispatcher observe

    def verify_can_run(self, handler: Handler) -> str:
        """Return why the launcher cannot run `handler`, or "" if it can. The former is a fault while it lasts."""
        record = self._records[handler]
        try:
            self._launcher.validate(handler)
        except HandlerError as error:
            record.cannot_run = True
            self._faults.report((record, "cannot run"), self.fault(handler, "cannot be started", advise(str(error))))
            return str(error)
        record.cannot_run = False
        self._faults.clear((record, "cannot run"))
        return ""

    def note_result(self, handler: Handler, event: HandlerEvent, result: ProcessResult) -> None:
        """Record how a script has ended."""
        record = self._records.get(handler)
        if record is None:
            return
        if handler.signers and record.cannot_run:
            self.verify_can_run(handler)
        if result.succeeded:
            record.longest_success_s = max(record.longest_success_s, result.duration_s)
            self._end_failures(record, event)
            return
        record.failures += 1
        if handler.is_signed_exec:
            self._end_failures(record, event)
        elif result.timed_out:
            advice = advise("if it needs more time, raise its timeout", *OUTPUT_ADVICE)
            self._note_failure(handler, event, f"timed out after {handler.timeout_s:g} s", advice)
        elif result.status < 0:
            self._note_failure(handler, event, f"was killed by signal {-result.status}", OUTPUT_ADVICE)
        elif not isinstance(event, QueryEvent) or result.status in NOT_EXECUTED:
            self._note_failure(handler, event, f"exited with status {result.status}", OUTPUT_ADVICE)
        elif record.last_failed_for_query:  # The script has answered, so it no longer fails for queries.
            self._end_failures(record, event)

    def note_error(self, handler: Handler, event: HandlerEvent, error: HandlerError) -> None:
        """Record a run that has no exit status."""
        record = self._records.get(handler)
        if record is None:
            return
        record.failures += 1
        if error.__cause__ and (shortage := shortage_fault(error.__cause__)):
            self._faults.recur(shortage, shortage, times=1)
        # The other two cases are faults already, and those end as soon as their cause does.
        if _updates_files(event) or not (record.cannot_run or isinstance(error, ServiceUnreachable)):
            self._note_failure(handler, event, "could not be carried out", advise(str(error)))

    def note_cannot_verify(self, handler: Handler, event: HandlerEvent, refusal: CannotVerify) -> None:
        """Record that a query was refused because of a fault on this machine."""
        if handler in self._records:
            self.verify_can_run(handler)
            self.note_error(handler, event, refusal)

    def note_standby(self, handler: Handler) -> None:
        """Record that another member runs this `members` handler now, so that a failed run here no longer matters."""
        if record := self._records.get(handler):
            self._faults.clear((record, "stale"))

    def note_dropped_event(self, handler: Handler) -> None:
        """Record that an event was dropped because too many wait for the handler's script."""
        fault = self.fault(
            handler, "does not keep up, so events are dropped", advise("make it faster, or send fewer events")
        )
        self._faults.recur((self._records[handler], "drops"), fault, times=1)

    def _note_failure(self, handler: Handler, event: HandlerEvent, outcome: str, advice: Advice) -> None:
        """Report a failed run if that makes the handler a fault. `outcome` follows the words "its last run"."""
        record = self._records[handler]
        if isinstance(event, TroubleEvent):
            return  # alerter.py knows for how long the failure matters.
        if _updates_files(event):
            failure = f"has left its file out of date: its last run {outcome}"
            advice = advise(*advice, "to run it again, run:", command("gossipctl reload"))
            self._faults.report((record, "stale"), self.fault(handler, failure, advice))
            return
        record.failures_in_a_row += 1
        record.last_failed_for_query = isinstance(event, QueryEvent)
        if record.failures_in_a_row >= FAILURES_MIN:
            fault = self.fault(handler, f"keeps failing: its last run {outcome}", advice)
            self._faults.report((record, "fails"), fault, for_s=FAILURE_KEPT_S)

    def _end_failures(self, record: _Record, event: HandlerEvent) -> None:
        """End the fault that a good run for `event` disproves."""
        if _updates_files(event):
            self._faults.clear((record, "stale"))
        else:
            record.failures_in_a_row = 0
            self._faults.clear((record, "fails"))

    # What is examined whenever the faults are read

    def _poll_faults(self) -> None:
        """Update the faults of the handler service, of handlers that cannot run, and of the queues."""
        if self._records and (advice := self._launcher.unavailable_reason()):
            fault = Fault(
                TroubleCause.HANDLER, "no handler can run, because the handler service is unreachable", advice
            )
            self._faults.report(self, fault, after_s=SERVICE_GRACE_S)
        else:
            self._faults.clear(self)
        now = self._engine.clock()
        for handler, record in self._records.items():
            if (stamp := _signers_stamp(handler, now)) != record.signers_stamp:
                record.signers_stamp = stamp
                record.verified_until = now + SIGNERS_REVIEW_S
                self._launcher.review_signers()
                self._next_recheck = now
        if now >= self._next_recheck:
            self._next_recheck = now + RECHECK_S
            for handler, record in self._records.items():
                if record.cannot_run or now < record.verified_until:
                    self.verify_can_run(handler)
        self._poll_needs(now)
        self._poll_queues(now)

    def _poll_needs(self, now: float) -> None:
        """Report each handler that lacks a program or a file. That does not keep its script from being run."""
        for handler, record in self._records.items():
            if now < record.next_needs_check:
                continue
            record.next_needs_check = now + NEEDS_RECHECK_S
            if unmet := unmet_needs(handler):
                record.next_needs_check = now + RECHECK_S
                fault = self.fault(handler, "lacks a program or file that it needs", advise(*unmet))
                self._faults.report((record, "needs"), fault)
            else:
                self._faults.clear((record, "needs"))

    def _poll_queues(self, now: float) -> None:
        """Report each handler behind whose running script the runs of configured handlers wait for too long."""
        stuck = set()
        for backlog in self._backlogs():
            waiting = [queued_at for handler, queued_at in backlog.waiting if handler in self._records]
            if not waiting:
                continue
            waited_s = now - min(waiting)
            unmoved_s = min(waited_s, now - backlog.started_at)
            handler = backlog.running
            if len(waiting) >= PILE_MIN and unmoved_s >= self.patience_s(handler, LONG_WAIT_S):
                failure = "does not finish, so the queue behind it does not move"
            elif waited_s >= self.patience_s(handler, WAIT_MAX_S):
                failure = "is so slow that runs wait for minutes in the queue behind it"
            else:
                continue
            key = ("queue", handler.script)
            stuck.add(key)
            advice = advise(f"waiting runs: {len(waiting)}; if the script is stuck, kill it or lower its timeout")
            self._faults.report(key, self.fault(handler, failure, advice))
        for key in self._stuck_queues - stuck:
            self._faults.clear(key)
        self._stuck_queues = stuck


def _signers_stamp(handler: Handler, now: float) -> list[object]:
    """Return a value that changes with the handler's file of signers and its revocation list."""
    stamp: list[object] = []
    for path in (handler.signers, handler.signers + REVOKED_SUFFIX) if handler.signers else ():
        try:
            status = os.stat(path)
            stamp.append((status.st_ino, status.st_ctime_ns))
        except OSError as error:
            stamp.append(now // HIDDEN_SIGNERS_S if isinstance(error, PermissionError) else None)
    return stamp


def _events(handler: Handler) -> str:
    """Return the handler's filters in Serf's notation, such as `member-join,user:deploy`."""
    return ",".join(f"{kind}:{name}" if name else kind for kind, name in handler.filters)


def _updates_files(event: HandlerEvent) -> bool:
    """Return True if `event` is that of a `members` handler."""
    return isinstance(event, MemberEvent) and event.kind == MEMBERS
