"""Reports the runs for user events and member events that have not succeeded, because nothing repeats them.

A failure belongs to a handler and an event's name or kind, so that a good run for `ping` does not hide a failed
`deploy`. It lasts until a later run makes up for it (core/jobs/failed_runs.py), it is dismissed, or the handler is
removed. One for members also expires, because an administrator cannot send its event again. Each failure is a fault of
its own. For handlers with `once`, only lost runs count here; see handlers/jobs/.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import takewhile

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import ANY, USER
from gossipd.core.events import UserEvent
from gossipd.core.jobs.failed_runs import Occasion, label_of, longest_after_s
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.faults import FAILURE_KEPT_S, HandlerFaults
from gossipd.daemon.handlers.dispatch.handler_notes import Failure, Note
from gossipd.daemon.handlers.jobs.runs import OUTPUT_ADVICE
from gossipd.model.health.advice import advise, command, shell_word

NAMES_MAX = 32  # A handler's failures are kept apart for this many event names, which any member can choose.
OTHER_NAMES = "*"  # The failures for further names share this label, so no success ends them.

log = logging.getLogger("gossipd.handlers")


class EventFailures:
    """Keeps the failures in the notes of the configured handlers, and their faults in step with them."""

    def __init__(self, engine: Engine, faults: HandlerFaults, on_change: Callable[[], None]) -> None:
        self._engine = engine
        self._faults = faults
        self._on_change = on_change
        self._notes: Mapping[Handler, Note] = {}
        self._edited: dict[Handler, Handler] = {}  # The present form of each handler that a reload has edited.
        engine.faults.add_poll(self._expire)

    def replace(
        self,
        notes: Mapping[Handler, Note],
        edited: Mapping[Handler, Handler],
        inherited: Iterable[tuple[Handler, str, Failure]],
    ) -> None:
        """Follow these handlers, whose notes are blank, and give them the failures of their predecessors by label."""
        for handler, note in self._notes.items():
            for label in note.failures:
                self._engine.faults.clear((self, handler, label))
        self._notes = notes
        forms = {old: edited.get(new, new) for old, new in self._edited.items()} | {**edited}
        self._edited = {old: new for old, new in forms.items() if new in notes and old not in notes}
        for handler, label, failure in inherited:
            self._add(handler, label, failure)

    def note_end(self, handler: Handler, label: str, run: Occasion, outcome: str, order: int = 0) -> None:
        """Record how a run has failed, in words that follow "its last run", or its success if `outcome` is "".

        `order` grows with each user event.
        """
        handler = self._edited.get(handler, handler)
        if handler not in self._notes:
            return
        if not outcome:
            self._note_success(handler, label, run, order)
        elif not handler.once:
            self._add(handler, label, Failure(outcome, int(self._engine.wall_time()), order=order), run)

    def note_loss(self, handler: Handler, label: str, run: Occasion, outcome: str, ltime: int, order: int) -> None:
        """Record a run that will not take place. The events up to `ltime` are earlier, even if they run later."""
        self._add(handler, label, Failure(outcome, int(self._engine.wall_time()), ltime + 1, order), run)

    def precedes_loss(self, handler: Handler, event: UserEvent) -> bool:
        """Return True if an event from before the restart is earlier than a lost run with the same name."""
        failure = self._notes[handler].failures.get(label_of(event.name))
        return bool(failure and event.is_replay and event.ltime < failure.ltime)

    def _note_success(self, handler: Handler, label: str, run: Occasion, order: int) -> None:
        failures = self._notes[handler].failures
        if not (failure := failures.get(label)) or failure.order > order:
            return
        if runs := failure.runs.after_success(run, failure.at, self._engine.node.members()):
            is_retry = runs != failure.runs._replace(is_last=False)  # The outcome may be that of the retried run.
            failures[label] = failure._replace(runs=runs, outcome="has failed" if is_retry else failure.outcome)
        else:
            del failures[label]
        self._update(handler, label)

    def _expire(self) -> None:
        for handler, note in self._notes.items():
            for label, failure in [*note.failures.items()]:
                excess_s = self._engine.wall_time() - failure.at - FAILURE_KEPT_S
                if failure.runs.members and excess_s >= 0 and excess_s >= longest_after_s(self._engine.node.members()):
                    del note.failures[label]
                    self._update(handler, label)

    def dismiss(self, name: str) -> list[str]:
        """End the failures for the event with this name, or for all if it is "". Return their names."""
        dismissed = set()
        for handler, note in self._notes.items():
            for label in [label for label in note.failures if name in ("", label)]:
                del note.failures[label]
                dismissed.add(label)
                self._update(handler, label)
        if dismissed:
            log.info("failed runs dismissed names=%r", sorted(dismissed))
        return sorted(dismissed)

    def _add(self, handler: Handler, label: str, failure: Failure, run: Occasion | None = None) -> None:
        failures = self._notes[handler].failures
        label = label_among(failures, label)
        earlier = failures.pop(label, failure)
        runs = earlier.runs.after_failure(run) if run else earlier.runs
        failures[label] = (failure if earlier.order <= failure.order else earlier)._replace(
            runs=runs, first_at=earlier.first_at or earlier.at
        )
        self._update(handler, label)

    def _update(self, handler: Handler, label: str) -> None:
        self._on_change()
        failure = self._notes[handler].failures.get(label)
        if not failure:
            self._engine.faults.clear((self, handler, label))
            return
        runs = failure.runs
        run = f"{'its last' if runs.is_last else 'an earlier'} run for the event {label}"
        if label == OTHER_NAMES:
            run = "a run for one of many events"
        words = f"has not succeeded: {run} {failure.outcome}{runs.for_members()}"
        advice = advise(
            *OUTPUT_ADVICE,
            "to dismiss this, run:" if runs.members else "send the event again, or to dismiss this, run:",
            command(f"gossipctl reset-failed {shell_word(label)}"),
        )
        # The failure outlasts an edit of the handler's other events, and so must its subject.
        rank = 1 + sum(_may_run_for(one, label) for one in takewhile(lambda one: one != handler, self._notes))
        fault = self._faults.of(handler).fault("failed", words, advice)
        fault = replace(fault, subject=f"{label}#{rank}", payloads=runs.payloads)
        age_s = max(self._engine.wall_time() - (failure.first_at or failure.at), 0.0)
        self._engine.faults.report((self, handler, label), fault, age_s=age_s)


def _may_run_for(handler: Handler, label: str) -> bool:
    return label == OTHER_NAMES or any(
        label == label_of(name) if name else kind in (label, USER, ANY) for kind, name in handler.filters
    )


def label_among(labels: Mapping[str, object], label: str) -> str:
    """Return `label`, or OTHER_NAMES if there is no room for it among these."""
    return label if label in labels or len(labels.keys() - {OTHER_NAMES}) < NAMES_MAX else OTHER_NAMES
