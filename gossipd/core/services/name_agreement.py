"""Keeps the members that resolve the same host name from sending clients to different servers.

Clients get the addresses of all these members, so one that misses a failover keeps the former primary in use.

* A member without an answer takes the addresses of the others, but never older ones. It takes them at once if they have
  changed since its own last answer. Otherwise it waits for FOLLOW_AFTER_S. By then, a member that has been without an
  answer for longer says so in its tags (name_tags.py), and no longer counts.
* If both have answers, nothing shows which is right. That is a trouble once it outlasts the usual caches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from heapq import nsmallest
from math import inf

from gossipd.core.services.name_tags import has_name_tag, resolved_names
from gossipd.core.swim.table import Member
from gossipd.model.services.tags import ServiceState

OVERDUE_S = 8.0  # One failed or slow lookup does not make the last answer outdated.
FOLLOW_AFTER_S = 15.0
DISAGREEMENT_S = 330.0  # A common TTL is five minutes.
OTHERS_MAX = 16  # A member compares its answer with those of so many others.

Answers = Mapping[str, frozenset[str]]
"""The addresses that members have for one name, in the order of the members' names."""


def answers_of(members: Iterable[Member], name: str, services: Collection[str]) -> Answers:
    """Return what live members announce from a current answer for the host name of these services."""
    candidates = (one for one in members if has_name_tag(one.meta, name) and one.status == "alive")
    answers = {}
    for member in nsmallest(OTHERS_MAX, candidates, key=lambda one: one.name):
        names = (named for service in services for named in resolved_names(member.meta, service))
        instances = (one for named in names if named.name == name and named.is_current for one in named.instances)
        if hosts := frozenset(one.host for one in instances if one.state is not ServiceState.DRAINED):
            answers[member.name] = hosts
    return answers


class NameAgreement:
    """How current this member's answer for one name is, and how it relates to those of the `others`."""

    def __init__(self) -> None:
        self.unanswered_since = inf  # The first lookup since the last answer began at this time.
        self.followed = ""  # The member from which the addresses are, if they are not from an answer.
        self.dispute: tuple[str, frozenset[str]] | None = None  # A member with other addresses, and those.
        self.disputed_since = inf
        self._answer: frozenset[str] = frozenset()
        self._has_failed = False
        self._others_at_answer: Answers = {}
        self._outdated: frozenset[str] = (
            frozenset()
        )  # This member's answers have dropped these, unlike those of others.

    def note_lookup(self, now: float) -> None:
        self.unanswered_since = min(self.unanswered_since, now)

    def note_failure(self) -> None:
        self._has_failed = True

    def note_answer(self, answer: Collection[str], others: Answers) -> None:
        if self._answer != frozenset(answer):
            self.dispute = None  # Answers that keep changing come from a pool.
        dropped = (self._outdated | self._answer).difference(answer)
        self._outdated = dropped & {host for hosts in others.values() for host in hosts}
        self._answer = frozenset(answer)
        self._others_at_answer = others
        self._has_failed = False
        self.unanswered_since = inf
        self.followed = ""

    def is_current(self, now: float) -> bool:
        """Return True if the addresses come from a recent answer to this member."""
        return bool(self._answer) and not self.followed and now < self.unanswered_since + OVERDUE_S

    def follow(self, others: Answers, now: float) -> frozenset[str]:
        """Return the addresses to take in place of an answer, if any. The majority decides, and then the first name."""
        if not self._has_failed and now < self.unanswered_since + OVERDUE_S:
            return frozenset()
        has_waited = now >= self.unanswered_since + FOLLOW_AFTER_S
        others = {
            name: hosts
            for name, hosts in others.items()
            if hosts != self._others_at_answer.get(name) or (has_waited and not hosts <= self._outdated)
        }
        if not others:
            return frozenset()
        votes = Counter(others.values())
        self.followed = max(others, key=lambda name: votes[others[name]])
        return others[self.followed]

    def compare(self, others: Answers, announced: Collection[str], now: float) -> None:
        """Update `dispute`. Members may announce different parts of the same answer."""
        known = self._answer.union(announced)
        disputes = [(name, hosts) for name, hosts in others.items() if not hosts <= known]
        if not (disputes and announced and self.is_current(now)):
            self.dispute = None
        elif self.dispute not in disputes:
            self.dispute = disputes[0]
            self.disputed_since = now
