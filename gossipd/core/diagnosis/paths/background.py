"""Decides when a round of tests runs unasked, to keep the log, the metrics and alerts roughly up to date.

The members that are up form a ring, in the order of the hashes of their names. Each node *watches* its next `WATCHED`
members, so each member has that many watchers at any cluster size, and any cut between two groups crosses the ring.

* A *routine* round gives the successor a ping, a padded ping and a TCP ping, every `ROUTINE_INTERVALS`.
* A *follow-up* round takes all watched members, as controls for each other, through the tests that are in doubt: after
  a lost ping, after a push/pull has broken off, and while one of them has a finding.

The tests must not harm failure detection. A late or missing ack therefore starts no round, since its member may be
overloaded. A node whose own timers are late sends no trials, and asks in a hint to get none. The pause after a
follow-up grows with its packets, which keeps the cost for any node below three packets a second.
"""

from __future__ import annotations

import zlib
from heapq import nsmallest
from math import inf
from random import Random

from gossipd.base.text import to_bytes
from gossipd.core.diagnosis.evidence.hints import Hints
from gossipd.core.diagnosis.paths.path import TESTS, Test
from gossipd.core.diagnosis.paths.rounds import Rounds
from gossipd.core.diagnosis.paths.tester import Tester
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import ALIVE, Member
from gossipd.model.health.troubles import TroubleCause

WATCHED = 3
ROUTINE_INTERVALS = 105
"""The time between two routine rounds, in probe intervals."""
PAUSE_INTERVALS_MIN = 30
PAUSE_INTERVALS_MAX = 85
INTERVALS_PER_PACKET = 2.5
"""The pause after a follow-up, in probe intervals. The longest one ends before a finding expires."""
LOST_PROBES = 3
"""A member that is not watched joins a follow-up after this many lost pings in a row, unless others are testing it."""

_ROUTINE = (Test.PING, Test.DELAY, Test.SIZE, Test.TCP, Test.LISTED, Test.CLOCK)
_MAY_BE_OVERLOADED = (TroubleCause.SLOW, TroubleCause.OVERLOAD)  # Probes and routine rounds show when these end.


class BackgroundTests:
    """Collects the reasons for a follow-up, and starts the rounds that are due."""

    def __init__(self, memberlist: Memberlist, tester: Tester, rounds: Rounds, hints: Hints, rng: Random) -> None:
        self._memberlist = memberlist
        self._tester = tester
        self._rounds = rounds
        self._hints = hints
        self._rng = rng
        self._doubted: set[Test] = set()
        self._guest: Member | None = None  # A member that the next follow-up tests although it is not watched.
        self._followed_up_at = -inf
        self._next_routine: float | None = None  # The first time is random, because nodes may start together.

    def watched(self) -> list[Member]:
        """Return the next members on the ring. This takes a scan of all members."""
        local = self._memberlist.local
        own = _ring_position(local)
        others = (member for member in self._memberlist.members.up if member is not local)
        return nsmallest(WATCHED, others, key=lambda member: (_ring_position(member) - own) % 2**32)

    def doubt(self, *tests: Test) -> None:
        """Request a follow-up with these tests."""
        self._doubted.update(tests)

    def on_lost_ping(self, member: Member, lost_probes: int) -> None:
        """Follow up a probe that `member` acknowledged only by another route, or whose ping could not be sent."""
        if member in self.watched():
            self.doubt(Test.LOSS)
        elif lost_probes >= LOST_PROBES and not self._hints.suggests_testing(member.name):
            self._guest = member
            self.doubt(Test.PING)

    def advance(self, now: float) -> None:
        """Start a round if one is due. No other may be running."""
        interval_s = self._memberlist.config.probe_interval_s
        if self._next_routine is None:
            self._next_routine = now + ROUTINE_INTERVALS * interval_s * self._rng.random()
        pause = INTERVALS_PER_PACKET * self._rounds.follow_up_packets
        may_follow_up = (
            now >= self._followed_up_at + min(max(pause, PAUSE_INTERVALS_MIN), PAUSE_INTERVALS_MAX) * interval_s
        )
        if may_follow_up and (doubted := self._doubted | self._failing_tests()):
            members = [*self.watched(), self._guest] if self._guest else self.watched()
            self._followed_up_at = now
            self._doubted = set()
            self._guest = None
            self._start(members, tuple(test for test in TESTS if test is Test.PING or test in doubted), now)
        elif now >= self._next_routine:
            self._next_routine = now + ROUTINE_INTERVALS * interval_s
            if not self._failing_tests():
                self._start(self.watched()[:1], _ROUTINE, now)

    def _failing_tests(self) -> set[Test]:
        """Return the tests that watched members fail, or came close to failing in the last follow-up."""
        paths = self._tester.paths
        failing = {name: Test.LOSS for name, path in paths.items() if path.lossy_at > self._followed_up_at}
        for name, path in paths.items():
            if path.finding and path.finding.cause not in _MAY_BE_OVERLOADED:
                failing[name] = path.finding.test
        return {failing[member.name] for member in self.watched() if member.name in failing} if failing else set()

    def _start(self, members: list[Member], tests: tuple[Test, ...], now: float) -> None:
        targets = {
            member.name: member.address
            for member in members
            if member.state == ALIVE and now >= member.back_by and not self._hints.is_behind(member.name)
        }
        self._rounds.start_unasked([*targets.items()], tests, now, is_routine=tests is _ROUTINE)


def _ring_position(member: Member) -> int:
    return zlib.crc32(to_bytes(member.name))
