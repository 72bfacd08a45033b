"""The record of the incidents of one handler, which is stored in a file and shared between members.

Of two copies of an incident, the one with the later bad news wins, then a closed one, and then the one that was changed
last. Closed incidents are kept so that an old copy cannot reopen one.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from gossipd.core.alerting.incidents import Fact, Incident, merged_claims
from gossipd.core.alerting.ledger_format import decode_ledger, encode_ledger
from gossipd.core.alerting.topics import TOPICS_MAX

OPEN_MAX = 128
"""With this many open incidents, a new one takes over what lasts of the oldest, which gets no all-clear of its own."""
INCIDENTS_MAX = 3 * OPEN_MAX
FACTS_MAX = 3 * TOPICS_MAX
"""Beyond these limits, closed incidents are dropped, and then the facts that have not changed for the longest time."""


class Ledger:
    """The incidents by their IDs. Each change replaces `incidents` with another dictionary."""

    def __init__(self) -> None:
        self.incidents: dict[str, Incident] = {}
        self.told: list[Incident] = []  # These two have the open ones, the oldest first.
        self.drafts: list[Incident] = []
        self._encoded = b""

    @property
    def open(self) -> list[Incident]:
        return self.told + self.drafts

    def put(self, *incidents: Incident) -> None:
        """Record changes that this node has made."""
        version = 1 + max((known.version for known in self.incidents.values()), default=0)
        self._add(replace(incident, version=version) for incident in incidents)

    def put_told(self, incident: Incident) -> None:
        """Record an incident whose alert has been sent, and make room for it."""
        oldest = self.told[: 1 - OPEN_MAX]
        facts = merged_facts(incident.facts, (fact for one in oldest for fact in one.lasting))
        self.put(*(replace(one, facts=()) for one in oldest), replace(incident, facts=facts))

    def merge(self, encoded: bytes) -> None:
        """Add what another ledger knows. Raises WireError, and then changes nothing."""
        if not encoded or encoded != self._encoded:
            self._add(decode_ledger(encoded, INCIDENTS_MAX, FACTS_MAX))

    def encode(self) -> bytes:
        self._encoded = self._encoded or encode_ledger(self.incidents.values())
        return self._encoded

    def _add(self, others: Iterable[Incident]) -> None:
        merged = dict(self.incidents)
        for other in others:
            merged[other.id] = _merge_copies(merged[other.id], other) if other.id in merged else other
        if merged == self.incidents:
            return
        self.incidents = {}
        self._encoded = b""
        room = FACTS_MAX
        for one in sorted(merged.values(), key=lambda one: (not one.facts, -one.version, one.id))[:INCIDENTS_MAX]:
            self.incidents[one.id] = one if len(one.facts) <= room else replace(one, facts=(*one.uncleared[:room],))
            room -= len(self.incidents[one.id].facts)
        still_open = [one for one in self.incidents.values() if one.facts]
        self.told = sorted((one for one in still_open if one.revision), key=lambda one: (one.began, one.id))
        self.drafts = sorted((one for one in still_open if not one.revision), key=lambda one: (one.reported_at, one.id))


def merged_facts(*sources: Iterable[Fact]) -> tuple[Fact, ...]:
    """Return the first fact about each topic, in the order of the topics."""
    by_topic = {fact.topic: fact for facts in reversed(sources) for fact in facts}
    return tuple(by_topic[topic] for topic in sorted(by_topic))


def _precedence(copy: Incident) -> tuple[object, ...]:
    """Return a sort key. All members must use the same one, or their ledgers would not converge."""
    return copy.revision, not copy.facts, copy.version, len(copy.facts), copy.facts


def _merge_copies(own: Incident, other: Incident) -> Incident:
    if own == other:
        return own
    loser, winner = sorted((other, own), key=_precedence)
    winner = replace(winner, claims=merged_claims(own.claims, other.claims))
    if not (winner.facts and loser.revision):
        return winner
    # Each side of a split may have sent an update.
    facts = merged_facts(winner.facts, loser.facts) if loser.revision > 1 else winner.facts
    reported_at = max(own.reported_at, other.reported_at)
    return replace(winner, facts=facts, reported_at=reported_at, version=max(own.version, other.version))
