"""Says for which payloads and members a handler has not succeeded, and which success makes up for that.

A success for the same payload or member does so at once. One for another may be the repair, such as the next version
of a deploy, or only the next of several tasks. It counts if its event has arrived so long after the failure that every
alert about that was due. For this purpose, each member announces the longest `after` of its handlers.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from math import inf
from shlex import quote
from typing import Any, NamedTuple

from gossipd.base.text import printable, to_bytes, to_text
from gossipd.core.events import MemberEvent, UserEvent
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import Member
from gossipd.model.health.troubles import NAMES_SHOWN
from gossipd.model.json_values import read_text
from gossipd.model.services.tags import AFTER_S, AFTER_TAG

LABEL_MAX = 48  # A longer name or payload is abbreviated to this many characters.
LABELS_MAX = 300  # A list of labels has a line for each, and this many characters, so that a job's row fits a query.
MORE = "..."  # This stands for labels that have no room or are unknown. No retry makes up for those.
SPREAD_S = 30.0  # Another member may need this long to learn of a failure, and to have its turn at the alert.


class Occasion(NamedTuple):
    """The event of one run. The default stands for one that is unknown."""

    payloads: str = ""  # The event's name and payload, as they are typed in a shell.
    members: str = ""  # A line with the kind and the name for each member.
    arrived_at: float = inf  # In Unix seconds. It is 0 for an event that may be much older than its arrival.

    @staticmethod
    def of(event: MemberEvent | UserEvent, wall_time: float) -> Occasion:
        if isinstance(event, MemberEvent):
            return Occasion("", "\n".join(f"{event.kind} {label_of(one.name)}" for one in event.members), wall_time)
        words = [event.name, to_text(event.payload)] if event.payload else [event.name]
        return Occasion(" ".join(quote(label_of(word)) for word in words), "", 0 if event.is_replay else wall_time)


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

    def after_failure(self, run: Occasion) -> FailedRuns:
        return FailedRuns(with_labels(self.payloads, run.payloads), with_labels(self.members, run.members))

    def after_success(self, run: Occasion, failed_at: float, members: Iterable[Member]) -> FailedRuns | None:
        """Return what remains, if anything. `failed_at` is the Unix time of the last failure."""
        rest = FailedRuns(without_labels(self.payloads, run.payloads), without_labels(self.members, run.members), False)
        is_left = (rest.payloads or rest.members) and run.arrived_at < failed_at + longest_after_s(members) + SPREAD_S
        return rest if is_left else None

    def for_members(self) -> str:
        """Return the names of the members as the end of a reason, or "" if there are none."""
        names = [label.partition(" ")[2] or MORE for label in self.members.splitlines()]
        shown = names if len(names) <= NAMES_SHOWN else [*names[:NAMES_SHOWN], MORE]
        return f"; members: {', '.join(shown)}" if names else ""


def longest_after_s(members: Iterable[Member]) -> float:
    """Return the longest time for which a trouble must last before one of these members reports it."""
    values = (decode_tags(member.meta).get(AFTER_TAG, "") for member in members if member.status != "left")
    return max([AFTER_S, *(float(value) for value in values if value.isdecimal())])


def label_of(text: str) -> str:
    """Return the text, or a substitute that can be shown and typed if it cannot. No label is "*"."""
    if text.isprintable() and 0 < len(text) <= LABEL_MAX and text != "*":
        return text
    suffix = f"...{digest_of(text)}"
    return printable(text)[: LABEL_MAX - len(suffix)] + suffix


def digest_of(text: str) -> str:
    return blake2b(to_bytes(text), digest_size=8).hexdigest()


def with_labels(labels: str, added: str) -> str:
    text = "\n".join(dict.fromkeys([*labels.splitlines(), *added.splitlines()]))
    if len(text) <= LABELS_MAX:
        return text
    return "\n".join(dict.fromkeys([*text[:LABELS_MAX].splitlines()[:-1], MORE]))


def without_labels(labels: str, removed: str) -> str:
    unwanted = set(removed.splitlines())
    return "\n".join(label for label in labels.splitlines() if label not in unwanted)
