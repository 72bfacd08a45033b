"""Runs the path tests, for `gossipctl status` and `gossipctl reachability`, and unasked (background.py).

A *round* tests a few members at the same time, so that each is a control for the others. It ends as soon as no test is
open, and otherwise after `ROUND_TIMEOUTS` probe timeouts. One round runs at a time, and commands share it if they can.

The test for loss needs hundreds of pings in that time. A member gets them only while its acks show that it keeps up.
Any other member gets one ping every `SLOW_GAP_TIMEOUTS`, and only until it has acknowledged a few.

A round that no command has asked for sends far fewer pings, so evidence of loss builds up over several of them. It
gives way to a command.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf

from gossipd.core.addresses import Address
from gossipd.core.commands import PathResult, PathTest
from gossipd.core.diagnosis.paths.judge import CONTROL_ACKS, LOSSY_EVIDENCE, Judge, describe
from gossipd.core.diagnosis.paths.path import TESTS, Grade, Path, Result, Test
from gossipd.core.diagnosis.paths.tester import Tester, until_first_failure
from gossipd.core.diagnosis.rules import wording
from gossipd.core.effects import Effect, OpenExchange, Reply
from gossipd.core.swim.config import SwimConfig
from gossipd.errors import CommandError
from gossipd.model.health.troubles import TroubleCause

ROUND_TIMEOUTS = 3.6
"""The longest duration of a round, in probe timeouts. That is 1.8 s with the default settings."""
TIMEOUT_MAX_S = 1.5
"""A longer probe timeout does not lengthen a round further, so that clients need not wait for more than 6 s."""
STEP_S = 0.02
"""The time between two steps of a round, unless all acks arrive sooner."""
PINGS_PER_STEP = 6
UNANSWERED_MAX = 36
"""A member that has left this many pings in a row unanswered counts as not keeping up."""
QUICK_ACK_S = 0.05
"""A member keeps up if its last ack took no longer than this, or no longer than its quickest one plus this."""
SLOW_GAP_TIMEOUTS = 0.3
"""The time between two trials of one kind, in probe timeouts."""
CONNECTION_GAP_TIMEOUTS = 0.7
CONNECTION_TIMEOUTS = 2.0
"""A connection is opened only if it has this many probe timeouts left."""
ACKS_NEEDED = 32
"""A path passes the test for loss after this many acks, or equivalent evidence."""
SPARED_ACKS_NEEDED = 2
"""The same number for a member that does not keep up."""
UNASKED_PINGS_MAX = 15
"""In an unasked round, a member gets at most this many pings, apart from those that accompany other trials."""
CONNECTION_PACKETS = 10
"""The packets of a TCP ping, from both sides."""
HELPERS = 3
"""The number of members that are asked to ping one that does not respond."""
PAUSE_S = 0.25
"""The shortest time from the start of one round to the start of the next."""
WAITING_MAX = 256
"""The most commands that may wait for a round."""

Targets = list[tuple[str, Address]]
ChooseTargets = Callable[[Sequence[str], float], Targets]
"""Called with (names of a command, now). It returns the nodes to test, including those that were named."""


@dataclass(slots=True)
class _Round:
    """A round in progress."""

    names: tuple[str, ...]  # The members that get all tests.
    commands: list[int]
    paths: list[Path]
    started: float
    ends: float
    may_repeat: bool  # True unless this round already repeats one during which this process stalled.
    results: dict[str, list[Result]] = field(default_factory=dict)  # By member name.
    has_seen_loss: bool = False
    tests: tuple[Test, ...] = TESTS
    is_routine: bool = False

    def may_ping(self, path: Path) -> bool:
        return bool(self.commands) or sum(ping.sent >= self.started for ping in path.pings.all) < UNASKED_PINGS_MAX


class Rounds:
    """The state machine that carries out one round at a time."""

    def __init__(self, config: SwimConfig, tester: Tester, choose_targets: ChooseTargets) -> None:
        self._config = config
        self._tester = tester
        self._choose_targets = choose_targets
        self._waiting: dict[int, tuple[str, ...]] = {}  # The names of each waiting command, by its id.
        self._round: _Round | None = None
        self._next_round = -inf
        self.next_step = inf
        self.follow_up_packets = 0  # What this node has sent in the latest unasked round that was not routine.

    @property
    def is_running(self) -> bool:
        return self._round is not None or bool(self._waiting)

    def request(self, names: tuple[str, ...], id: int, now: float) -> None:
        """Add a command to the current round if that tests the same members, or else to a later one."""
        if self._round and not self._round.commands:
            self._round = None
        current = self._round
        if len(self._waiting) + (len(current.commands) if current else 0) >= WAITING_MAX:
            raise CommandError(f"more than {WAITING_MAX} path tests are waiting")
        if current is not None and current.names == names:
            current.commands.append(id)
            return
        self._waiting[id] = names
        if current is None:
            self.next_step = max(now, self._next_round)

    def start_unasked(self, targets: Targets, tests: tuple[Test, ...], now: float, *, is_routine: bool) -> None:
        """Start a round with only these tests. No other may be running."""
        paths = [self._tester.path(name, address, now) for name, address in targets]
        ends = now + ROUND_TIMEOUTS * self._timeout_s()
        self._round = _Round((), [], paths, now, ends, may_repeat=True, tests=tests, is_routine=is_routine)
        self.next_step = now
        if not is_routine:
            self.follow_up_packets = 0

    def on_response(self, now: float) -> None:
        """Bring the next step forward if all small pings of the round have been acknowledged."""
        current = self._round
        if current is not None and all(path.pings.all_passed_since(current.started) for path in current.paths):
            self.next_step = min(self.next_step, now)

    def advance(self, now: float, out: list[Effect]) -> None:
        """Start a round, take its next step, or end it."""
        if now < self.next_step:
            return
        late_s = now - self.next_step
        self.next_step = now + STEP_S
        current = self._round
        if current is None:
            names = next(iter(self._waiting.values()))
            commands = [id for id, wanted in self._waiting.items() if wanted == names]
            current = self._start(names, commands, now, may_repeat=True)
            self._waiting = {id: wanted for id, wanted in self._waiting.items() if wanted != names}
        elif late_s > self._config.probe_timeout_s / 2 and current.may_repeat:
            # The responses may be waiting to be read, so the members must not be blamed for them.
            for path in current.paths:
                self._tester.paths.pop(path.name, None)
            current.paths = []
            if current.commands:
                current = self._start(current.names, current.commands, now, may_repeat=False)
        sent_before = len(out)
        if not self._step(current, now, out):
            self._end(current, now, out)
        elif not current.commands and not current.is_routine:
            for effect in out[sent_before:]:
                self.follow_up_packets += CONNECTION_PACKETS // 2 if isinstance(effect, OpenExchange) else 1

    def _timeout_s(self) -> float:
        return min(self._config.probe_timeout_s, TIMEOUT_MAX_S)

    def _start(self, names: tuple[str, ...], commands: list[int], now: float, may_repeat: bool) -> _Round:
        paths = [self._tester.path(name, address, now) for name, address in self._choose_targets(names, now)]
        self._round = _Round(names, commands, paths, now, now + ROUND_TIMEOUTS * self._timeout_s(), may_repeat)
        self._next_round = now + PAUSE_S
        return self._round

    def _step(self, current: _Round, now: float, out: list[Effect]) -> bool:
        """Judge all paths, and send the trials that their open tests need. Return False if the round is over."""
        is_open = False
        for path in current.paths:
            keeps_up = self._keeps_up(path, current.started)
            acks_needed = CONTROL_ACKS if current.has_seen_loss else ACKS_NEEDED
            acks_needed = acks_needed if keeps_up and current.commands else SPARED_ACKS_NEEDED
            judge = self._tester.judge(path, current.started, now, acks_needed, self._timeout_s())
            if path.name in current.names:
                results = [judge.result(test) for test in TESTS]
            else:
                results = until_first_failure(judge, current.tests)
            current.results[path.name] = results
            if judge.losses.evidence >= LOSSY_EVIDENCE and not current.has_seen_loss:
                current.has_seen_loss = True  # The paths that have passed already are now needed as controls.
                is_open = True
            open_tests = self._open_tests(results)
            if open_tests and now < current.ends:
                is_open = True
                self._send_trials(current, judge, open_tests, keeps_up, out)
        return is_open and now < current.ends

    def _open_tests(self, results: list[Result]) -> list[Test]:
        """Return the tests that need more trials. Without an ack, only TCP can be tested besides the ping."""
        tests = [result.test for result in results if result.outcome is Grade.OPEN]
        if results[0].outcome is Grade.PASSED:
            return tests
        return [Test.PING] if Test.PING in tests else []

    def _keeps_up(self, path: Path, since: float) -> bool:
        """Return True if the member's responses in this round show that many pings will not overload it."""
        report = path.report_since(since)
        if (report and report.is_behind) or len(path.pings.unanswered()) >= UNANSWERED_MAX:
            return False
        rtts = [trial.rtt_s for trial in path.round_trips if trial.sent >= since]
        if not rtts:
            others = (path.connections.last_pass(), path.relayed.last_pass())
            limit_s = self._config.probe_timeout_s / 2
            return any(trial and trial.sent >= since and trial.rtt_s < limit_s for trial in others)
        if rtts[-1] <= QUICK_ACK_S:
            return True
        # The member is far away or slow. If it is slow, it says so in its report.
        return path.could_report_since(since) and rtts[-1] <= min(min(rtts) + QUICK_ACK_S, self._config.probe_timeout_s)

    def _send_trials(self, current: _Round, judge: Judge, tests: list[Test], keeps_up: bool, out: list[Effect]) -> None:
        """Send those trials for the open `tests` that are due."""
        tester = self._tester
        path = judge.path
        now = judge.now
        timeout_s = self._timeout_s()
        due = max(now - SLOW_GAP_TIMEOUTS * timeout_s, current.started - STEP_S)
        # A member that is short of CPU would get further behind with each repeated trial.
        repeat_due = max(now - timeout_s, current.started - STEP_S) if judge.is_member_short_of_cpu else due
        effects_before = len(out)

        # An unasked round connects to a silent member only once, after the first pings have gone unanswered.
        is_first_try = path.connections.last_sent < current.started <= now - 2 * SLOW_GAP_TIMEOUTS * timeout_s
        wants_connection = not {Test.TCP, Test.LISTED, Test.INCOMING_TCP}.isdisjoint(tests) or (
            Test.PING in tests and bool(current.commands or Test.TCP in current.tests or is_first_try)
        )
        connection_due = max(now - CONNECTION_GAP_TIMEOUTS * timeout_s, current.started - STEP_S)
        if not current.commands and path.finding and path.finding.test is Test.TCP:
            connection_due = current.started - STEP_S  # One more failure confirms the finding.
        has_time = current.ends - now >= CONNECTION_TIMEOUTS * timeout_s
        if self._config.tcp_pings and wants_connection and has_time and path.connections.last_sent <= connection_due:
            call_back = Test.INCOMING_TCP in current.tests
            tester.connect(
                path, current.ends - 2 * STEP_S, now, out, call_back=call_back, padded=not current.is_routine
            )
        if not {Test.SIZE, Test.LISTED, Test.CLOCK}.isdisjoint(tests) and path.padded.last_sent <= repeat_due:
            tester.ping_padded(path, now, out)
        if Test.INCOMING_UDP in tests and path.incoming_udp.last_sent <= repeat_due:
            tester.request_ping(path, now, out)
        is_silent = Test.PING in tests and now >= current.started + timeout_s
        if is_silent and path.relayed.last_sent <= connection_due:
            tester.ping_through_helpers(path, HELPERS if current.commands else 1, now, out)

        # Every other trial is followed by a small ping, which shows that the member was responding at the time.
        needs_pings = Test.PING in tests or Test.LOSS in tests
        has_time_to_see_loss = now + judge.wait_s < current.ends
        if needs_pings and keeps_up and has_time_to_see_loss and current.may_ping(path):
            for _ in range(PINGS_PER_STEP if current.commands else 1):
                tester.ping(path, now, out)
        elif len(out) > effects_before or (
            (needs_pings or Test.DELAY in tests) and path.pings.last_sent <= due and current.may_ping(path)
        ):
            tester.ping(path, now, out)

    def _end(self, current: _Round, now: float, out: list[Effect]) -> None:
        """Record the findings of a round, and reply to its commands."""
        self._round = None
        self.next_step = max(now, self._next_round) if self._waiting else inf
        for path in current.paths:
            results = current.results[path.name]
            is_unexplained = not path.pings.passed_since(current.started) and results[0].outcome is Grade.OPEN
            if is_unexplained and current.commands and not path.finding:
                # Nothing shows why, but the member has not proved to be well either.
                observed = wording.UNEXPLAINED.format(duration_s=now - current.started)
                judge = self._tester.judge(path, current.started, now, ACKS_NEEDED)
                results[0] = judge.allow_for_load(
                    Result(Test.PING, Grade.FAILED, observed, TroubleCause.UNKNOWN, current.started)
                )
            self._tester.conclude(path, results, now)
        for path in current.paths:
            if path.confirmed_at == now and path.finding is not None:
                self._tester.confirm(path, now)  # Its controls may have been concluded after it.
        if not current.commands:
            return
        needs_clock = self._tester.read_clock(now).is_needed
        summaries = [
            _summarize(path, current.results[path.name], current.started, needs_clock) for path in current.paths
        ]
        out += [Reply(id, summaries) for id in current.commands]


def _summarize(path: Path, results: list[Result], since: float, needs_clock: bool) -> PathResult:
    """Convert the results of a path's tests to the record that a command returns."""
    by_test = {result.test: result for result in results}
    responds = by_test[Test.PING].outcome is Grade.PASSED
    tests = []
    for test in TESTS:
        result = by_test.get(test)
        if test is Test.CLOCK and not (needs_clock or (path.report and path.report.clock.is_needed)):
            continue
        if test is Test.TCP and not responds and (connection := path.best_connection(since)):
            tests.append(PathTest(test.value, connection.passed, describe(connection.failure)))
        elif result is None or (result.outcome is Grade.OPEN and not responds and test is not Test.PING):
            tests.append(PathTest(test.value, None, wording.SKIPPED_AFTER_FAILURE))
        else:
            passed = {Grade.PASSED: True, Grade.FAILED: False}.get(result.outcome)
            tests.append(PathTest(test.value, passed, result.observed.singular, result.outcome is Grade.OPEN))
    is_listed = path.report is None or path.listings.passed_since(since)
    is_reached = path.incoming_udp.passed_since(since) or path.incoming_tcp.passed_since(since)
    seen_from = path.report.seen_from if path.report and path.report_at >= since else ""
    return PathResult(path.name, path.address, tuple(tests), is_listed and is_reached, seen_from)
