"""The subjects of alerts: what stays the same while a trouble changes.

A trouble changes its cause, wording and members as the diagnosis learns more, and looks different from each member.
Alerts therefore follow the contact with a member, its failure, one kind of fault in its daemon, its instance of a
service, and the outage of a service. A trouble that gets worse gains a subject.
"""

from __future__ import annotations

import zlib
from collections.abc import Container, Iterator, Sequence
from typing import NamedTuple

from gossipd.base.text import to_bytes
from gossipd.model.troubles import Trouble, TroubleCause, traits_of

Subject = int
"""A checksum of a member's name and an aspect. Members compare them, so the aspects are part of the protocol."""

# These aspects exist in addition to the causes of local faults and of the troubles of services.
CONTACT = "contact"
FAILURE = "failure"
LOST = "lost"  # Either the member is down, or the observer is cut off.
UNPLANNED = "unplanned"  # An outage that is not only due to drains and leaves.
INSTANCE = TroubleCause.SERVICE
REACHABILITY = (CONTACT, FAILURE, LOST)


class Topic(NamedTuple):
    """What a subject stands for. Without a member, it concerns a service as a whole."""

    member: str
    aspect: str = CONTACT
    service: str = ""

    @property
    def subject(self) -> Subject:
        return subject(self.member, f"{self.aspect} {self.service}" if self.service else self.aspect)


def subject(member: str, aspect: str = CONTACT) -> Subject:
    return zlib.crc32(to_bytes(f"{aspect}\n{member}"))


def topics_of(trouble: Trouble, failed: Container[str]) -> Iterator[Topic]:
    """Yield the topics of a trouble that names its members. `failed` has the members that are listed as failed."""
    traits = traits_of(trouble.cause)
    if traits.is_local_fault:
        yield from (Topic(name, trouble.cause) for name in trouble.members)
    elif traits.concerns_service:
        is_summary = len(trouble.services) != 1
        if is_summary or trouble.cause is TroubleCause.OUTAGE:
            yield from (Topic("", trouble.cause, service) for service in trouble.services)
        if trouble.cause is TroubleCause.OUTAGE and not trouble.is_planned:
            yield from (Topic("", UNPLANNED, service) for service in trouble.services)
        if not is_summary:
            yield from (Topic(name, INSTANCE, trouble.services[0]) for name in trouble.members)
    elif trouble.cause is TroubleCause.ISOLATED:
        yield from (Topic(name, aspect) for name in trouble.members for aspect in (CONTACT, LOST))
    else:
        yield from map(Topic, trouble.members)
        yield from (Topic(name, FAILURE) for name in trouble.members if traits.may_be_gone or name in failed)


def member_topics(member: str, cause: str, services: Sequence[str]) -> list[Topic]:
    """Return the topics that a member can have in a group of troubles. A ledger has only their checksums."""
    traits = traits_of(cause)
    if traits.is_local_fault:
        return [Topic(member, cause)]
    if traits.concerns_service:
        return [Topic(member, INSTANCE, service) for service in services] if len(services) == 1 else []
    return [Topic(member, aspect) for aspect in REACHABILITY]


def outage_topics(service: str) -> list[Topic]:
    return [Topic("", aspect, service) for aspect in (TroubleCause.OUTAGE, UNPLANNED)]
