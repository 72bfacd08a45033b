"""What the ledger consists of. All times are in Unix seconds, and 0 stands for none.

An *incident* has an ID and the picture that was last told under it. A *draft* is an incident of which nothing has been
sent. It holds news until a run succeeds.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from gossipd.core.alerting.topics import Topic
from gossipd.core.wire.codec import NAME_MAX
from gossipd.model.health.troubles import TroubleCause, traits_of

NAMES_MAX = 8
REASON_MAX = NAME_MAX
"""A recorded group has this many members and services, and this many characters. Its facts have the other names."""
CLAIMS_MAX = 16


class Reported(NamedTuple):
    """What a message says about one group of troubles. It has no advice, which is never taken from a peer."""

    cause: str
    members: tuple[str, ...]
    services: tuple[str, ...]
    since: int
    reason: str
    unnamed: int = 0  # The number of further members.
    job_state: str = ""  # That of the trouble.
    ids: tuple[str, ...] = ()  # Those of the troubles. They are not recorded.
    may_be_older: bool = False  # The troubles may have begun before `since`.

    @property
    def services_down(self) -> tuple[str, ...]:
        """The services that have no instance left because of these troubles."""
        return () if traits_of(self.cause).is_local_fault or self.cause == TroubleCause.SERVICE else self.services

    def without_outage(self) -> Reported:
        """Return the group of an outage as one about its instances alone."""
        return self._replace(cause=TroubleCause.SERVICE, reason=self.reason.replace("; no instance is up", ""))

    def shortened(self) -> Reported:
        return self._replace(
            members=self.members[:NAMES_MAX],
            services=self.services[:NAMES_MAX],
            reason=self.reason[:REASON_MAX],
            unnamed=self.unnamed + len(self.members[NAMES_MAX:]),
            ids=(),
        )


class Resolution(IntEnum):
    """How a topic has ended. The numbers are part of the protocol."""

    NONE = 0
    RECOVERED = 1
    REMOVED = 2
    REPLACED = 3  # The instance is out of use, and another one has ended its outage.


class Fact(NamedTuple):
    """One topic in an incident."""

    topic: Topic
    group: Reported  # The words for it when it became due.
    witness: str  # Members may see different troubles, so this one finds the end, as long as it can.
    ended: int = 0
    outcome: Resolution = Resolution.NONE
    is_cleared: bool = False  # An update has told its end.

    @property
    def is_guess(self) -> bool:
        """True if the witness reached no member, and could not tell whose fault that was."""
        return self.group.cause == TroubleCause.ISOLATED


class Claim(NamedTuple):
    """Runs on several members may overlap, so each has a claim of its own."""

    member: str
    changes: int  # How often it has been taken or released.

    @property
    def is_held(self) -> bool:
        return self.changes % 2 == 1


def merged_claims(*sources: Iterable[Claim]) -> tuple[Claim, ...]:
    """Return the latest claim of each member. If there are too many, released ones are dropped first."""
    latest = {claim.member: claim for claim in sorted(chain(*sources))}
    return tuple(sorted(latest.values(), key=lambda claim: not claim.is_held)[:CLAIMS_MAX])


@dataclass(frozen=True)
class Incident:
    id: str
    began: int
    reported_at: int  # When the last message was sent or, for a draft, when it became due.
    revision: int = 0  # This is 0 for a draft and 1 after the alert. Each update with bad news raises it.
    version: int = 0  # A Lamport time, which every change raises.
    facts: tuple[Fact, ...] = ()  # Without any, it is closed.
    # For a draft, the members that may have been across a split from its witness, or None if any may have been.
    other_side: tuple[str, ...] | None = None
    claims: tuple[Claim, ...] = ()

    @property
    def claimants(self) -> list[str]:
        """The members that have begun to send the ends and have recorded no result. The reader may have got them."""
        return [claim.member for claim in self.claims if claim.is_held]

    def with_claims(self, members: Iterable[str], *, is_held: bool) -> Incident:
        """Return a copy in which these members have taken or released their claims."""
        known = {claim.member: claim for claim in self.claims}
        claims = (known.get(name, Claim(name, 0)) for name in members)
        changed = (Claim(one.member, one.changes + 1) for one in claims if one.is_held != is_held)
        return replace(self, claims=merged_claims(self.claims, changed))

    @cached_property
    def lasting(self) -> list[Fact]:
        return [fact for fact in self.facts if not fact.outcome]

    @cached_property
    def uncleared(self) -> list[Fact]:
        """The facts that last as far as the reader knows."""
        return [fact for fact in self.facts if not fact.is_cleared]

    @cached_property
    def members(self) -> set[str]:
        return {fact.topic.member for fact in self.uncleared} - {""}
