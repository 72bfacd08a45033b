"""Reports the runs for user events that have not succeeded, because nothing else tells the sender of an event.

A failure belongs to a handler and an event name, so that a good run for `ping` does not hide a failed `deploy`. It
lasts until a later run for that name succeeds, it is dismissed, or the handler is removed. Each handler has one fault,
which describes its latest failure. For handlers with `once`, only lost runs count here; see handlers/jobs/.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping

from gossipd.base.text import printable
from gossipd.config.handlers import Handler
from gossipd.core.events import UserEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.edits import digest_of
from gossipd.daemon.handlers.dispatch.faults import HandlerFaults
from gossipd.daemon.handlers.dispatch.handler_notes import Failure, Note
from gossipd.daemon.handlers.jobs.runs import OUTPUT_ADVICE
from gossipd.model.health.advice import advise, command, shell_word

NAMES_MAX = 32  # A handler's failures are kept apart for this many event names, which any member can choose.
OTHER_NAMES = "*"  # The failures for further names share this label, so no success ends them.
LABEL_MAX = 48  # A longer name is abbreviated to this many characters.

log = logging.getLogger("gossipd.handlers")


class EventFailures:
    """Keeps the failures in the notes of the configured handlers, and their faults in step with them."""

    def __init__(self, engine: Engine, faults: HandlerFaults, on_change: Callable[[], None]) -> None:
        self._engine = engine
        self._faults = faults
        self._on_change = on_change
        self._notes: Mapping[Handler, Note] = {}

    def replace(self, notes: Mapping[Handler, Note], inherited: Iterable[tuple[Handler, str, Failure]]) -> None:
        """Follow these handlers, whose notes are blank, and give them the failures of their predecessors by label."""
        for handler in self._notes:
            self._engine.faults.clear((self, handler))
        self._notes = notes
        for handler, label, failure in inherited:
            self._add(handler, label, failure)

    def note_failure(self, handler: Handler, event_name: str, outcome: str, order: int) -> None:
        """Record a failed run. `outcome` follows the words "its last run", and `order` grows with each event."""
        if not handler.once:
            self._add(handler, label_of(event_name), Failure(outcome, int(self._wall_time()), order=order))

    def note_loss(self, handler: Handler, label: str, outcome: str, ltime: int, order: int) -> None:
        """Record a run that will not take place. The events up to `ltime` are earlier, even if they run later."""
        self._add(handler, label, Failure(outcome, int(self._wall_time()), ltime + 1, order))

    def precedes_loss(self, handler: Handler, event: UserEvent) -> bool:
        """Return True if an event from before the restart is earlier than a lost run with the same name."""
        failure = self._notes[handler].failures.get(label_of(event.name))
        return bool(failure and event.is_replay and event.ltime < failure.ltime)

    def note_success(self, handler: Handler, event_name: str, order: int) -> None:
        failures = self._notes[handler].failures
        label = label_of(event_name)
        if label in failures and failures[label].order < order:
            del failures[label]
            self._update(handler)

    def dismiss(self, name: str) -> list[str]:
        """End the failures for the event with this name, or for all if it is "". Return their names."""
        dismissed = set()
        for handler, note in self._notes.items():
            for label in [label for label in note.failures if name in ("", label)]:
                del note.failures[label]
                dismissed.add(label)
                self._update(handler)
        if dismissed:
            log.info("failed runs for user events dismissed names=%r", sorted(dismissed))
        return sorted(dismissed)

    def _add(self, handler: Handler, label: str, failure: Failure) -> None:
        failures = self._notes[handler].failures
        label = label_among(failures, label)
        if label not in failures or failures[label].order <= failure.order:
            failures.pop(label, None)
            failures[label] = failure
            self._update(handler)

    def _update(self, handler: Handler) -> None:
        self._on_change()
        failures = self._notes[handler].failures
        if not failures:
            self._engine.faults.clear((self, handler))
            return
        *others, label = failures
        run = "a run for one of many events" if label == OTHER_NAMES else f"its last run for the event {label}"
        words = f"has not succeeded: {run} {failures[label].outcome}"
        if others:
            words += f"; other events without a success: {len(others)}"
        advice = advise(
            *OUTPUT_ADVICE,
            "send the event again, or to dismiss this, run:",
            command(f"gossipctl reset-failed {shell_word(label)}"),
        )
        age_s = max(self._wall_time() - min(failure.at for failure in failures.values()), 0.0)
        self._engine.faults.report((self, handler), self._faults.fault(handler, words, advice), age_s=age_s)

    def _wall_time(self) -> float:
        return self._engine.wall(self._engine.clock())


def label_among(labels: Mapping[str, object], label: str) -> str:
    """Return `label`, or OTHER_NAMES if there is no room for it among these."""
    return label if label in labels or len(labels.keys() - {OTHER_NAMES}) < NAMES_MAX else OTHER_NAMES


def label_of(event_name: str) -> str:
    """Return the name, or a substitute that can be shown and typed if it cannot."""
    if event_name.isprintable() and 0 < len(event_name) <= LABEL_MAX and event_name != OTHER_NAMES:
        return event_name
    suffix = f"...{digest_of(event_name)}"
    return printable(event_name)[: LABEL_MAX - len(suffix)] + suffix
