"""Says for which payloads and members a handler has not succeeded, and which success makes up for that.

A success for the same payload or member does so at once. One for another may be the repair, such as the next version
of a deploy, or only the next of several tasks. It counts if its event has arrived so long after the failure that every
alert about that was due. For this purpose, each member announces the longest `after` of its handlers.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from shlex import quote
from typing import Any, NamedTuple

from gossipd.base.text import printable, to_bytes, to_text
from gossipd.core.events import MemberEvent, UserEvent
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import Member
from gossipd.model.health.advice import Advice, advise
from gossipd.model.health.troubles import NAMES_SHOWN
from gossipd.model.json_values import read_text
from gossipd.model.services.tags import AFTER_S, AFTER_TAG

LABEL_MAX = 48  # A longer name or payload is abbreviated to this many characters.
LABELS_MAX = 300  # A list of labels has a line for each, and this many characters, so that a job's row fits a query.
MORE = "..."  # This stands for the labels that have no room. No retry can make up for those.
SPREAD_S = 30.0  # Another member may need this long to learn of a failure, and to have its turn at the alert.


class FailedRuns(NamedTuple):
    """The runs of one handler that lack a success. If both lists of labels are empty, any success ends the failure."""

    payloads: str = ""
    members: str = ""
    is_last: bool = True  # No run has succeeded since.

    @staticmethod
    def read(values: Any) -> FailedRuns:
        """Return the stored runs. Raises one of JSON_ERRORS."""
        payloads, members, is_last, *_ = values
        return FailedRuns(read_text(payloads, 2 * LABELS_MAX), read_text(members, 2 * LABELS_MAX), bool(is_last))

    def after_failure(self, event: MemberEvent | UserEvent) -> FailedRuns:
        if isinstance(event, UserEvent):
            return FailedRuns(with_labels(self.payloads, labels_of(event)), self.members)
        return FailedRuns(self.payloads, with_labels(self.members, labels_of(event)))

    def after_success(
        self, event: MemberEvent | UserEvent, later_s: float, members: Iterable[Member]
    ) -> FailedRuns | None:
        """Return what remains, if anything, after a success for an event that arrived `later_s` after the failure."""
        labels = labels_of(event)
        rest = FailedRuns(without_labels(self.payloads, labels), without_labels(self.members, labels), is_last=False)
        if not (rest.payloads or rest.members):
            return None
        if isinstance(event, UserEvent) and event.is_replay:  # It may be much older than its arrival.
            return rest
        return None if later_s >= longest_after_s(members) + SPREAD_S else rest

    def for_members(self) -> str:
        """Return the names of the members as the end of a reason, or "" if there are none."""
        names = [label.partition(" ")[2] or MORE for label in self.members.splitlines()]
        shown = names if len(names) <= NAMES_SHOWN else [*names[:NAMES_SHOWN], MORE]
        return f" (for {', '.join(shown)})" if names else ""


def payloads_advice(labels: str) -> Advice:
    """Return the part of the advice that lists these events, if one has a payload. That may be a secret."""
    return advise(f"without a success: {', '.join(labels.splitlines())}") if " " in labels else ()


def longest_after_s(members: Iterable[Member]) -> float:
    """Return the longest time for which a trouble must last before one of these members reports it."""
    values = (decode_tags(member.meta).get(AFTER_TAG, "") for member in members if member.status != "left")
    return max([AFTER_S, *(float(value) for value in values if value.isdecimal())])


def labels_of(event: MemberEvent | UserEvent) -> list[str]:
    """Return the kind and name of each member, or the event's name and payload as they are typed in a shell."""
    if isinstance(event, MemberEvent):
        return [f"{event.kind} {label_of(member.name)}" for member in event.members]
    words = [event.name, to_text(event.payload)] if event.payload else [event.name]
    return [" ".join(quote(label_of(word)) for word in words)]


def label_of(text: str) -> str:
    """Return the text, or a substitute that can be shown and typed if it cannot. No label is "*"."""
    if text.isprintable() and 0 < len(text) <= LABEL_MAX and text != "*":
        return text
    suffix = f"...{blake2b(to_bytes(text), digest_size=8).hexdigest()}"
    return printable(text)[: LABEL_MAX - len(suffix)] + suffix


def with_labels(labels: str, added: Iterable[str]) -> str:
    text = "\n".join(dict.fromkeys([*labels.splitlines(), *added]))
    if len(text) <= LABELS_MAX:
        return text
    return "\n".join(dict.fromkeys([*text[:LABELS_MAX].splitlines()[:-1], MORE]))


def without_labels(labels: str, removed: Iterable[str]) -> str:
    unwanted = set(removed)
    return "\n".join(label for label in labels.splitlines() if label not in unwanted)
