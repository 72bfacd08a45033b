"""The slow path tests that run unasked, and keep the log, the metrics and systemd's status line roughly up to date.

The members that are up form a ring, in the order of the hashes of their names. Each node *watches* its next `WATCHED`
members, so each member has that many watchers at any cluster size, and any cut between two groups crosses the ring.
A *run* takes one member through some of the tests.

* A node gives its successor a *routine* run every `ROUTINE_INTERVALS`: a ping, a padded ping and a TCP ping.
* A watched member gets all tests after a probe that it acknowledged only by another route. The run is repeated while
  it has a finding, with a pause that doubles as long as the finding stays the same.
* A member that is not watched gets only the ping test, after `LOST_PROBES` such probes in a row, unless a hint shows
  that other nodes are testing it.
* After a new finding, other watched members are tested as controls.

The tests must not harm failure detection. A late or missing ack therefore starts no run, since its member may be
overloaded. A node whose own timers are late sends no trials, and asks in a hint to get none. Two limits keep the cost
for any node below three packets a second. They are `PACKETS_PER_S` for all tests of one node, and
`MEMBER_PACKETS_PER_S` for its tests of one member. Both count the responses too, so each side sends half.
"""

from __future__ import annotations

import zlib
from dataclasses import dataclass
from heapq import nsmallest
from math import inf
from random import Random

from gossipd.core.diagnosis.evidence.hints import Hints
from gossipd.core.diagnosis.paths.path import TESTS, Outcome, Path, Result, Test
from gossipd.core.diagnosis.paths.tester import Tester, until_first_failure
from gossipd.core.diagnosis.rules.results import CONTROL_ACKS, Judge
from gossipd.core.effects import Effect
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import ALIVE, Member
from gossipd.core.timers import TokenBucket
from gossipd.model.troubles import TroubleCause
from gossipd.text import to_bytes

WATCHED = 4
CONTROLS = 2
"""The number of members that are tested as controls."""
ROUTINE_INTERVALS = 90
"""The time between two routine runs, in probe intervals. One run takes an idle node 7 ms of CPU time."""
REPEAT_INTERVALS_MIN = 8
REPEAT_INTERVALS_MAX = 32
"""The shortest and the longest pause before a finding is tested again, in probe intervals."""
LOST_PROBES = 3
TRIALS_MAX = 120
"""A run that is still open after this many trials ends without a result. Its observations are kept."""
RUNS_MAX = 8
"""The most runs in progress."""
ACKS_NEEDED = 3
"""A path passes the test for loss after this many acks, unless it is tested as a control."""
PACKETS_PER_S = 2.0
PACKETS_AT_ONCE = 24
MEMBER_PACKETS_PER_S = 0.7
"""The budget for all tests together, its burst size, and the budget for the tests of one member."""
PING_PACKETS = 2
RELAY_PACKETS = 4
CONNECTION_PACKETS = 10
"""The cost of a ping, an indirect ping and a TCP ping."""
LOST_BEFORE_OTHER_ROUTES = 3
OTHER_ROUTES_EVERY = 12
"""After a few lost pings in a row, and then at long intervals, the member is also pinged by TCP and by a helper."""
CONNECTION_TIMEOUTS = 4
"""The time that a connection gets, in probe timeouts."""

_ROUTINE = (Test.PING, Test.DELAY, Test.SIZE, Test.TCP, Test.LISTED, Test.CLOCK)
_MAY_BE_OVERLOADED = (TroubleCause.SLOW, TroubleCause.OVERLOAD)  # Probes and routine runs show when these end.


@dataclass(slots=True)
class _Run:
    """A run in progress."""

    path: Path
    tests: tuple[Test, ...]
    started: float
    acks_needed: int
    trials: int = 0


@dataclass(slots=True)
class _Repeat:
    """The schedule of a member's next run."""

    due: float
    pause_s: float


class BackgroundTests:
    """Decides which members are tested when, and sends their trials within the budget."""

    def __init__(self, memberlist: Memberlist, tester: Tester, hints: Hints, rng: Random) -> None:
        self._hints = hints
        self._rng = rng
        self._memberlist = memberlist
        self._config = memberlist.config
        self._tester = tester
        self._budget = TokenBucket(PACKETS_PER_S, PACKETS_AT_ONCE)
        self._runs: dict[str, _Run] = {}
        self._repeats: dict[str, _Repeat] = {}
        self._next_routine: float | None = None  # The first time is random, because nodes may start together.
        self._watched: list[Member] = []
        self._watched_version = -1
        self._watched_until = -inf

    @property
    def is_busy(self) -> bool:
        """True while any run is in progress."""
        return bool(self._runs)

    def awaits_control(self, name: str) -> bool:
        """Return True while a member other than `name` is being tested as a control."""
        return any(run.acks_needed == CONTROL_ACKS and other != name for other, run in self._runs.items())

    def silent_members(self) -> list[str]:
        """Return the members that are being tested and have left several pings in a row unanswered."""
        return [
            name for name, run in self._runs.items() if len(run.path.pings.unanswered()) >= LOST_BEFORE_OTHER_ROUTES
        ]

    def watched(self, now: float) -> list[Member]:
        """Return the next members on the ring. The result may be a few seconds old, since finding them takes a scan."""
        states = self._memberlist.states
        is_outdated = now >= self._watched_until or len(self._watched) < WATCHED
        if states.version != self._watched_version and is_outdated:
            own = _ring_position(states.local)
            others = (member for member in states.members.up if member is not states.local)
            self._watched = nsmallest(WATCHED, others, key=lambda member: (_ring_position(member) - own) % 2**32)
            self._watched_version = states.version
            self._watched_until = now + REPEAT_INTERVALS_MIN * self._config.probe_interval_s
        return [member for member in self._watched if member.state == ALIVE]

    # Reasons for a run

    def on_lost_ping(self, member: Member, lost_probes: int, now: float) -> None:
        """Follow up a probe that `member` acknowledged only by another route, or whose ping could not be sent."""
        path = self._tester.paths.get(member.name)
        if path is not None and path.finding is not None:
            return  # The run is repeated anyway.
        if member in self.watched(now):
            self._start(member, TESTS, now)
        elif lost_probes >= LOST_PROBES and not self._hints.suggests_testing(member.name):
            self._start(member, (Test.PING,), now)

    def test_this_node(self, now: float) -> None:
        """Give the successor all tests, which include whether it lists and reaches this node."""
        for member in self.watched(now)[:1]:
            self._start(member, TESTS, now)

    def request_ping(self, now: float, out: list[Effect]) -> None:
        """Ask a random watched member to ping this node, if the budget allows it."""
        watched = self.watched(now)
        if watched and self._budget.take(now, RELAY_PACKETS):
            member = self._rng.choice(watched)
            self._tester.request_ping(self._tester.path(member.name, member.address, now), now, out)

    def _start(self, member: Member, tests: tuple[Test, ...], now: float, acks_needed: int = ACKS_NEEDED) -> None:
        """Start a run, or widen the one that is in progress."""
        run = self._runs.get(member.name)
        if run is not None:
            run.tests = tuple(test for test in TESTS if test in tests or test in run.tests)
            run.acks_needed = max(run.acks_needed, acks_needed)
        elif len(self._runs) < RUNS_MAX:
            path = self._tester.path(member.name, member.address, now)
            self._runs[member.name] = _Run(path, tuple(dict.fromkeys(tests)), now, acks_needed)

    def _start_due_runs(self, now: float) -> None:
        """Start the routine run, and the runs of watched members with a finding, if they are due."""
        interval_s = self._config.probe_interval_s
        paths = self._tester.paths
        if self._next_routine is None:
            self._next_routine = now + ROUTINE_INTERVALS * interval_s * self._rng.random()
        if now < self._next_routine and not any(path.finding for path in paths.values()):
            return
        watched = self.watched(now)
        if now >= self._next_routine and watched:
            self._next_routine = now + ROUTINE_INTERVALS * interval_s
            self._start(watched[0], _ROUTINE, now)
        repeats = {}
        for member in watched:
            path = paths.get(member.name)
            if path is None or path.finding is None or path.finding.cause in _MAY_BE_OVERLOADED:
                continue
            pause_s = REPEAT_INTERVALS_MIN * interval_s
            repeat = repeats[member.name] = self._repeats.get(member.name) or _Repeat(now + pause_s, pause_s)
            if now >= repeat.due and member.name not in self._runs:
                repeat.pause_s = min(2 * repeat.pause_s, REPEAT_INTERVALS_MAX * interval_s)
                repeat.due = now + repeat.pause_s
                self._start(member, (Test.PING, path.finding.test), now)
        self._repeats = repeats

    # Runs in progress

    def advance(self, now: float, out: list[Effect]) -> None:
        """Start the runs that are due, end those that have a result, and send the next trials."""
        self._start_due_runs(now)
        has_budget = True
        # The run that has waited longest comes first. If it cannot be afforded yet, cheaper ones must wait too.
        for run in sorted(self._runs.values(), key=lambda run: run.path.rests_until):
            path = run.path
            member = self._memberlist.members.get(path.name)
            is_current = self._tester.paths.get(path.name) is path
            is_spared = self._hints.is_behind(path.name)
            if not is_current or is_spared or member is None or member.state != ALIVE or now < member.back_by:
                del self._runs[path.name]
                continue
            judge = self._tester.judge(path, run.started, now, run.acks_needed)
            results = until_first_failure(judge, run.tests)
            test = next((result.test for result in results if result.outcome is Outcome.OPEN), None)
            if test is None or run.trials >= TRIALS_MAX:
                self._end(run, results, now)
            elif has_budget and now >= path.rests_until and not _is_waiting(judge):
                has_budget = self._send_trial(run, test, judge, out)

    def _send_trial(self, run: _Run, test: Test, judge: Judge, out: list[Effect]) -> bool:
        """Send one trial for `test`, followed by a small ping. Return False if the budget does not allow that yet."""
        tester = self._tester
        path = run.path
        now = judge.now
        lost = len(path.pings.unanswered())
        has_tried = path.relayed.last_sent >= run.started or path.connections.last_sent >= run.started
        is_due = not has_tried or lost % OTHER_ROUTES_EVERY == LOST_BEFORE_OTHER_ROUTES
        tries_routes = test is Test.PING and lost >= LOST_BEFORE_OTHER_ROUTES and is_due
        call_back = test is Test.INCOMING_TCP
        connects = self._config.tcp_pings and (tries_routes or call_back or test is Test.TCP)
        pads = test in (Test.SIZE, Test.LISTED, Test.CLOCK) or (run.trials == 0 and Test.SIZE in run.tests)
        cost = PING_PACKETS + (PING_PACKETS if pads else 0)
        cost += CONNECTION_PACKETS * (2 if call_back else 1) if connects else 0
        cost += RELAY_PACKETS if tries_routes or test is Test.INCOMING_UDP else 0
        if not self._budget.take(now, cost):
            return False
        if connects:
            deadline = now + CONNECTION_TIMEOUTS * self._config.probe_timeout_s
            tester.connect(path, deadline, now, out, call_back=call_back, padded=run.tests != _ROUTINE)
        if pads:
            tester.ping_padded(path, now, out)
        if tries_routes:
            tester.ping_through_helpers(path, 1, now, out)
        if test is Test.INCOMING_UDP:
            tester.request_ping(path, now, out)
        tester.ping(path, now, out)
        run.trials += 1
        path.rests_until = now + cost / MEMBER_PACKETS_PER_S
        return True

    def _end(self, run: _Run, results: list[Result], now: float) -> None:
        """Record the result of a run. After a new finding, test other members as controls."""
        path = run.path
        del self._runs[path.name]
        previous = path.finding
        self._tester.conclude(path, results, now)
        finding = path.finding
        if finding is None or (previous is not None and previous.test is finding.test):
            return
        self._repeats.pop(path.name, None)
        if run.acks_needed == CONTROL_ACKS:
            return
        tests = (Test.PING, finding.test)
        for member in [member for member in self.watched(now) if member.name != path.name][:CONTROLS]:
            self._start(member, tests, now, CONTROL_ACKS)


def _is_waiting(judge: Judge) -> bool:
    """Return True while the member's last ping or connection may still be answered."""
    path = judge.path
    is_connecting = bool(path.connections.all) and path.connections.all[-1].ended == inf
    return is_connecting or any(trial.sent > judge.now - judge.wait_s for trial in path.pings.unanswered())


def _ring_position(member: Member) -> int:
    return zlib.crc32(to_bytes(member.name))
