"""Interprets the observations of a path: whether each test has passed or failed, and what was observed.

A test fails only after so many trials in a row have failed that chance is excluded. A cause is named only if the
observations exclude the others. In particular, a member counts as running only if it showed a sign of life between two
failed trials, because a single sign may come from a process that has just crashed or just started.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property

from gossipd.base.text import format_duration
from gossipd.core.addresses import Address, format_address
from gossipd.core.diagnosis.evidence.signs import SIGN_KEPT_S, Sign
from gossipd.core.diagnosis.paths import loss
from gossipd.core.diagnosis.paths.messages import ClockReading
from gossipd.core.diagnosis.paths.path import Grade, Path, Result, Symptom, Test, Trial, Trials
from gossipd.core.diagnosis.rules import wording
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.probe import FIREWALL_ERROR
from gossipd.core.swim.probe_history import BEHIND_S
from gossipd.core.wire.reasons import KEY_REASONS, OTHER_CLUSTER, RESET, WRONG_LABEL
from gossipd.model.health.troubles import Reason, TroubleCause, traits_of

SILENT_PINGS = 5
"""A member does not respond if this many pings in a row are lost, and TCP fails too."""
BLOCKED_PINGS = 14
"""If a member responds in another way, UDP counts as blocked after this many lost pings in a row. The number is doubled
on a lossy path."""
LOST_PACKETS = 6
"""A test with padded or requested pings fails after this many were lost in a row."""
FAILED_CONNECTIONS = 3
"""A test by TCP fails after this many connections in a row have failed."""
LATE_ACKS = 3
"""The delay is too long after this many late acks in a row."""
UNLISTED_REPORTS = 3
"""A member does not list this node after it has said so this many times in a row."""
PADDED_BELOW_BYTES = 50
"""Padded pings are this much smaller than the packet size. Fuller packets are too rare for their loss to do harm."""
LOSSY_EVIDENCE = 5.0
"""With this much evidence (loss.py), a path may be lossy."""
CONTROL_ACKS = 64
"""A path is a control for loss after this many acks, or equivalent evidence."""
CLOCK_DIFFERENCE_MAX_S = 150
"""A signature may have only this long left when it is sent, so a member whose clock is further ahead may refuse it."""
NO_ROUTE_ERROR = "ENETUNREACH"

_CONNECT_FAILURES = (FailureKind.REFUSED, FailureKind.CONNECT_TIMEOUT, FailureKind.CONNECT_ERROR)
_WRONG_REPLIES = (FailureKind.BAD_REPLY, FailureKind.REMOTE_ERROR)


@dataclass(frozen=True)
class Judge:
    """Judges the tests of one path at the time `now`. Each result rests on at least one trial sent since `since`."""

    path: Path
    config: SwimConfig
    own_address: Address
    since: float
    now: float
    acks_needed: int  # The path passes the test for loss after this many acks, or equivalent evidence.
    is_new_member: bool  # This node has just joined, so the member need not list it yet.
    timeout_s: float  # The shortest wait for an ack.
    clock: ClockReading = ClockReading()  # This machine's clock at `now`.
    is_short_of_cpu: bool = False
    is_member_short_of_cpu: bool = False

    def result(self, test: Test) -> Result:
        """Return the result of one test."""
        judges: dict[Test, Callable[[], Result]] = {
            Test.PING: self._ping,
            Test.LOSS: self._loss,
            Test.DELAY: self._delay,
            Test.SIZE: self._size,
            Test.TCP: self._tcp,
            Test.LISTED: self._listed,
            Test.INCOMING_UDP: self._incoming_udp,
            Test.INCOMING_TCP: self._incoming_tcp,
            Test.CLOCK: self._clock,
        }
        return self.allow_for_load(judges[test]())

    def allow_for_load(self, result: Result) -> Result:
        """Return `result`, unless it blames the network for timeouts while either end is short of CPU."""
        path = self.path
        if result.outcome is not Grade.FAILED or not traits_of(result.cause).may_be_load:
            return result
        failures = {trial.failure.kind for trial in path.connections.unanswered() if trial.failure}
        if max(path.refused_at, path.send_error_at) >= self.since or FailureKind.REFUSED in failures:
            return result
        if self.is_short_of_cpu:
            return Result(result.test, Grade.OPEN, wording.UNDECIDED, TroubleCause.OWN_OVERLOAD)
        # The member's kernel accepts connections, however slow its daemon is.
        if not failures.isdisjoint(_CONNECT_FAILURES):
            return result
        if self.is_member_short_of_cpu or self._is_exhausted_by_tests(result.cause):
            test = Test.PING if result.test is Test.PING else Test.DELAY
            observed = wording.SHORT_OF_CPU if self.is_member_short_of_cpu else wording.OVERLOADED
            return Result(test, Grade.FAILED, observed, TroubleCause.OVERLOAD, result.since)
        return result

    def _is_exhausted_by_tests(self, cause: TroubleCause) -> bool:
        """Return True if the tests themselves seem to exhaust the member's CPU time, which it has yet to notice."""
        path = self.path
        acked = [trial for trial in path.pings.all if trial.passed]
        if cause is TroubleCause.SLOW:  # A long path delays all acks about equally.
            rtts = [trial.rtt_s for trial in acked if trial.sent >= self.since]
            is_behind = path.report is not None and path.report.is_behind and path.report_at >= self.since
            return is_behind or (bool(rtts) and max(rtts) > min(rtts) + self.timeout_s / 2)
        rtts = [trial.rtt_s for trial in acked]
        return cause is TroubleCause.TCP and bool(rtts) and _median(rtts[-LATE_ACKS:]) > min(rtts) + BEHIND_S

    @property
    def _own(self) -> str:
        return format_address(self.own_address)

    @cached_property
    def wait_s(self) -> float:
        """The time after which a ping without an ack counts as lost."""
        latest = list(self.path.round_trips)[-LATE_ACKS:]
        return max([self.timeout_s, *(2 * trial.rtt_s for trial in latest)])

    @cached_property
    def losses(self) -> loss.Loss:
        """The summary of the path's small pings."""
        return loss.summarize(self.path.pings.all, self.since, self.now - self.wait_s)

    # Does the member respond?

    def _ping(self) -> Result:
        path = self.path
        lost = path.pings.failures(self.now - self.wait_s)
        if len(lost) < SILENT_PINGS and path.pings.passed_since(self.since):
            return Result(Test.PING, Grade.PASSED, wording.ACKNOWLEDGED)
        if len(lost) >= SILENT_PINGS and lost[-1].sent >= self.since and (finding := self._explain_silence(lost)):
            return finding._replace(since=lost[0].sent)
        return Result(Test.PING, Grade.OPEN, wording.NO_ACK_YET)

    def _explain_silence(self, lost: list[Trial]) -> Result | None:
        """Return why the pings `lost` got no ack, and what was observed, or None if more trials are needed."""
        path = self.path
        silent_from = max(self.since, lost[1].sent)
        if path.send_error == FIREWALL_ERROR and path.send_error_at >= silent_from:
            return failed_ping(TroubleCause.OWN_FIREWALL, wording.LOCAL_FIREWALL)
        if path.send_error == NO_ROUTE_ERROR and path.send_error_at >= silent_from:
            return failed_ping(TroubleCause.UNREACHABLE, wording.NO_ROUTE, Symptom.NO_ROUTE)
        connection = path.best_connection(silent_from)
        if self.config.tcp_pings and connection is None:
            return None
        failure = connection.failure if connection else None
        sign = lost[-1].sign
        has_sign = sign.at > max(lost[1].sent, self.now - SIGN_KEPT_S)
        if failure and failure.reason in (*KEY_REASONS, OTHER_CLUSTER):
            # A reply with another label cannot be decrypted either.
            has_other_label = sign.rejection == WRONG_LABEL and sign.at > self.now - SIGN_KEPT_S
            return explain_rejection(WRONG_LABEL if has_other_label else failure.reason)
        if has_sign and sign.rejection:
            return explain_rejection(sign.rejection)

        udp = self._udp_failure(silent_from)
        seen = (wording.SEEN_BY_BOTH if failure else wording.SEEN_BY_UDP).format(udp=udp, tcp=describe(failure))
        where = format_address(path.address)
        if (connection and connection.passed) or path.relayed.passed_since(silent_from):
            needed = 2 * BLOCKED_PINGS if self.losses.evidence >= LOSSY_EVIDENCE else BLOCKED_PINGS
            if len(lost) < needed:
                return None
            if connection and connection.passed:
                explained = self._explain_lost_udp(silent_from) if lost[-1].sent >= connection.ended else None
                if explained and not explained.symptom and path.relayed.passed_since(silent_from):
                    return explained._replace(symptom=Symptom.ONLY_THIS_PATH)
                return explained
            observed = wording.RESPONDS_TO_OTHERS.format(where=where) + seen
            return failed_ping(TroubleCause.UNREACHABLE, observed, Symptom.ONLY_THIS_PATH)
        if not any(silent_from <= trial.sent <= self.now - self.wait_s for trial in path.relayed.all):
            return None
        kind = failure.kind if failure else None
        if kind is FailureKind.READ_TIMEOUT:
            return failed_ping(TroubleCause.OVERLOAD, wording.OVERLOADED)
        if has_sign:
            running = explain_running(path.address, sign, failure)
            return running._replace(observed=running.observed + seen)
        if kind in _WRONG_REPLIES:
            symptom = Symptom.OTHER_LISTENER if _shows_other_listener(failure) else None
            return failed_ping(TroubleCause.UNREACHABLE, wording.OTHER_LISTENER.format(where=where) + seen, symptom)
        if kind is FailureKind.REFUSED or path.refused_at >= silent_from:
            return failed_ping(TroubleCause.CRASH, wording.NOT_RUNNING)
        return failed_ping(TroubleCause.DOWN, wording.SILENT.format(where=where) + seen)

    def _udp_failure(self, since: float) -> str:
        """Describe how the pings since `since` have failed."""
        if self.path.send_error_at >= since:
            return f"cannot be sent, {self.path.send_error}"
        return "refused" if self.path.refused_at >= since else "no response"

    def _explain_lost_udp(self, since: float) -> Result | None:
        """Return the direction in which traffic is lost, for a member that replies by TCP, or None if that is open."""
        path = self.path
        seen = wording.SEEN_BY_BOTH.format(udp=self._udp_failure(since), tcp="works")
        if path.report is not None and path.report_at - path.report.pinged_ago_s >= since:
            incoming = path.incoming_tcp
            if not path.report.listed_at:
                observed = wording.CANNOT_REACH_BACK.format(own=self._own) + seen
                return failed_ping(TroubleCause.UNREACHABLE, observed, Symptom.NO_WAY_BACK)
            if incoming.last_sent < self.since or incoming.passed_since(self.since):
                return failed_ping(TroubleCause.UDP_HERE, wording.ACKS_LOST + seen)
            if len(incoming.failures(self.now - 2 * self.wait_s)) < FAILED_CONNECTIONS - 1:
                return None
            return failed_ping(TroubleCause.UNREACHABLE, wording.NO_WAY_BACK.format(own=self._own), Symptom.NO_WAY_BACK)
        if path.report is not None or path.refused_at >= since or path.incoming_udp.passed_since(since):
            return failed_ping(TroubleCause.UDP_THERE, wording.PINGS_LOST + seen)
        return failed_ping(TroubleCause.UDP_HERE, wording.TCP_ONLY + seen)

    # How good is the path?

    def _loss(self) -> Result:
        losses = self.losses
        if losses.has_failed and losses.fresh_lost and self.path.pings.passed_since(self.since):
            observed = wording.LOSS.format(share=losses.lost / losses.sent, lost=losses.lost, sent=losses.sent)
            return Result(Test.LOSS, Grade.FAILED, observed, TroubleCause.LOSS, losses.since)
        observed = wording.SOME_LOST.format(lost=losses.fresh_lost, sent=losses.fresh_sent)
        if losses.has_failed or losses.fresh_evidence > loss.evidence_of_acks(self.acks_needed):
            cause = TroubleCause.LOSS if losses.evidence >= LOSSY_EVIDENCE else TroubleCause.UNKNOWN
            return Result(Test.LOSS, Grade.OPEN, observed, cause)
        is_control = losses.fresh_evidence <= loss.evidence_of_acks(CONTROL_ACKS)
        return Result(Test.LOSS, Grade.PASSED, observed, is_control=is_control)

    def _delay(self) -> Result:
        path = self.path
        timeout_s = self.config.probe_timeout_s
        trips = list(path.round_trips)
        if not trips or trips[-1].ended < self.since:
            return Result(Test.DELAY, Grade.OPEN, wording.NO_ACK_YET)
        report = path.report_since(self.since)
        if report and report.is_stalling:
            return Result(Test.DELAY, Grade.FAILED, wording.STALLING, TroubleCause.OVERLOAD, path.report_at)
        late: list[Trial] = []
        while trips and trips[-1].rtt_s > timeout_s:
            late.insert(0, trips.pop())
        rtt = _milliseconds(_median([trial.rtt_s for trial in late or trips]))
        observed = wording.ROUND_TRIP.format(rtt=rtt)
        if not late:
            return Result(Test.DELAY, Grade.PASSED, observed)
        if len(late) < LATE_ACKS or _may_be_one_stall(late, timeout_s):
            return Result(Test.DELAY, Grade.OPEN, observed)
        observed = wording.SLOW.format(rtt=rtt, timeout=_milliseconds(timeout_s))
        return Result(Test.DELAY, Grade.FAILED, observed, TroubleCause.SLOW, late[0].sent)

    def _size(self) -> Result:
        size = self.config.packet_bytes - PADDED_BELOW_BYTES
        if self.path.padded.passed_since(self.since):
            # Only a member that sends reports pads its acks, and thus tests both directions.
            observed = wording.LARGE_PACKETS_ARRIVE.format(size=size)
            return Result(Test.SIZE, Grade.PASSED, observed, is_control=self.path.report is not None)
        lost = self._confirmed_failures(self.path.padded, LOST_PACKETS, self.wait_s)
        if not lost:
            return Result(Test.SIZE, Grade.OPEN, wording.NO_LARGE_ACK_YET)
        observed = wording.LARGE_PACKETS_LOST.format(size=size)
        return Result(Test.SIZE, Grade.FAILED, observed, TroubleCause.PACKET_SIZE, lost[0].sent)

    def _tcp(self) -> Result:
        connections = self.path.connections
        if not self.config.tcp_pings:
            return Result(Test.TCP, Grade.SKIPPED, wording.SKIPPED_NO_TCP_PINGS)
        if connections.passed_since(self.since):
            return Result(Test.TCP, Grade.PASSED, wording.ACKNOWLEDGED)
        failed = self._confirmed_failures(connections, FAILED_CONNECTIONS, wait_s=float("inf"))
        if not failed:
            failure = next((trial.failure for trial in reversed(connections.unanswered()) if trial.failure), None)
            return Result(Test.TCP, Grade.OPEN, Reason(describe(failure)) if failure else wording.NO_REPLY_YET)
        failure = failed[-1].failure
        if failure is not None and failure.kind not in _CONNECT_FAILURES:
            observed = wording.TCP_UNSERVED.format(failure=describe(failure))
            return Result(Test.TCP, Grade.FAILED, observed, TroubleCause.TCP, failed[0].sent, Symptom.UNSERVED)
        observed = wording.TCP_BLOCKED.format(failure=describe(failure))
        return Result(Test.TCP, Grade.FAILED, observed, TroubleCause.TCP, failed[0].sent)

    def _confirmed_failures(self, trials: Trials, needed: int, wait_s: float) -> list[Trial]:
        """Return the latest failures in a row if there are enough, and the member was acknowledging pings meanwhile."""
        trips = self.path.round_trips
        if trips and trips[-1].rtt_s > self.timeout_s:
            return []  # The trials may merely have had too little time.
        failed = trials.failures(self.now - wait_s)
        if len(failed) < needed or failed[-1].sent < self.since or self.path.refused_at >= failed[-needed].sent:
            return []
        # An ack is needed at both ends, because the member may have crashed or started in between.
        pings = self.path.pings
        was_running = any(ping.passed and failed[-needed].sent <= ping.sent < failed[-2].sent for ping in pings.all)
        return failed if was_running and pings.passed_since(max(self.since, failed[-2].sent)) else []

    # Does the member know and reach this node?

    def _listed(self) -> Result:
        path = self.path
        if path.report is None:
            if path.could_report_since(self.since):
                return Result(Test.LISTED, Grade.SKIPPED, wording.SKIPPED_NO_REPORTS)
            return Result(Test.LISTED, Grade.OPEN, wording.NO_REPORT_YET)
        if path.listings.passed_since(self.since):
            return Result(Test.LISTED, Grade.PASSED, wording.LISTED.format(own=self._own))
        listed_at = path.report.listed_at
        template = wording.LISTED_ELSEWHERE if listed_at else wording.NOT_LISTED
        observed = template.format(listed=listed_at, own=self._own)
        reports = path.listings.unanswered()
        if len(reports) < UNLISTED_REPORTS or reports[-1].sent < self.since or self.is_new_member:
            return Result(Test.LISTED, Grade.OPEN, observed)
        return self._failure_of_own_address(Test.LISTED, TroubleCause.UNLISTED, observed, reports[0].sent)

    def _lists_elsewhere(self) -> bool:
        """Return True if the member has another address for this node, so its pings prove nothing about this one."""
        report = self.path.report
        return report is not None and report.listed_at not in ("", self._own)

    def _incoming_udp(self) -> Result:
        if self._lists_elsewhere():
            return Result(Test.INCOMING_UDP, Grade.SKIPPED, wording.SKIPPED_OTHER_ADDRESS)
        if self.path.incoming_udp.passed_since(self.since):
            return Result(Test.INCOMING_UDP, Grade.PASSED, wording.PINGS_ARRIVE.format(own=self._own))
        lost = self._confirmed_failures(self.path.incoming_udp, LOST_PACKETS, self.wait_s)
        if not lost or self.is_new_member:
            return Result(Test.INCOMING_UDP, Grade.OPEN, wording.NO_PING_YET)
        observed = wording.NO_INCOMING_UDP.format(own=self._own)
        return self._failure_of_own_address(Test.INCOMING_UDP, TroubleCause.UNREACHABLE, observed, lost[0].sent)

    def _incoming_tcp(self) -> Result:
        path = self.path
        if self._lists_elsewhere():
            return Result(Test.INCOMING_TCP, Grade.SKIPPED, wording.SKIPPED_OTHER_ADDRESS)
        if path.incoming_tcp.passed_since(self.since):
            return Result(Test.INCOMING_TCP, Grade.PASSED, wording.CONNECTIONS_ARRIVE.format(own=self._own))
        reply = path.connections.last_pass()
        is_declined = reply is not None and reply.sent >= self.since and path.incoming_tcp.last_sent < self.since
        if is_declined or not self.config.tcp_pings:
            why = wording.SKIPPED_DECLINED if path.report else wording.SKIPPED_NO_REPORTS
            return Result(Test.INCOMING_TCP, Grade.SKIPPED, why if is_declined else wording.SKIPPED_NO_TCP_PINGS)
        failed = self._confirmed_failures(path.incoming_tcp, FAILED_CONNECTIONS, 2 * self.wait_s)
        if not failed:
            return Result(Test.INCOMING_TCP, Grade.OPEN, wording.NO_CONNECTION_YET)
        observed = wording.NO_INCOMING_TCP.format(own=self._own)
        return Result(Test.INCOMING_TCP, Grade.FAILED, observed, TroubleCause.TCP, failed[0].sent)

    def _clock(self) -> Result:
        path = self.path
        if path.report is not None and path.report.clock.wall_time and path.report_at < self.since:
            return Result(Test.CLOCK, Grade.OPEN, wording.NO_REPORT_YET)
        if path.report is None or not (path.report.clock.wall_time and self.clock.wall_time):
            return Result(Test.CLOCK, Grade.SKIPPED, wording.SKIPPED_NO_REPORTS)
        ahead_s = path.report.clock.wall_time + (self.now - path.report_at) - self.clock.wall_time
        values = {"difference": format_duration(abs(ahead_s)), "direction": "ahead of" if ahead_s > 0 else "behind"}
        if abs(ahead_s) <= CLOCK_DIFFERENCE_MAX_S:
            return Result(Test.CLOCK, Grade.PASSED, wording.CLOCKS_AGREE.format(**values))
        outcome = Grade.FAILED if self.clock.is_needed or path.report.clock.is_needed else Grade.SKIPPED
        return Result(Test.CLOCK, outcome, wording.CLOCK_DIFFERS.format(**values), TroubleCause.CLOCK, path.report_at)

    def _failure_of_own_address(self, test: Test, cause: TroubleCause, observed: Reason, since: float) -> Result:
        """Return a finding. Its cause is `ADVERTISE` if the member sees this node at another address."""
        seen_from = self.path.report.seen_from if self.path.report else ""
        if seen_from and seen_from != self.own_address[0]:
            cause = TroubleCause.ADVERTISE
            observed += wording.SEEN_FROM.format(host=seen_from)
        return Result(test, Grade.FAILED, observed, cause, since)


def _may_be_one_stall(late: list[Trial], timeout_s: float) -> bool:
    """Return True if the late acks may come from a single stall, after which all waiting pings are answered at once."""
    sent_within_s = late[-1].sent - late[0].sent
    acked_within_s = late[-1].ended - late[0].ended
    if late[-1].sent >= late[0].ended:
        return False
    return sent_within_s < timeout_s / 2 or acked_within_s < sent_within_s / 2


def _shows_other_listener(failure: ExchangeFailure | None) -> bool:
    """Return True if a program has turned down a TCP ping. A firewall can cause a reset, and the member a key error."""
    return failure is not None and failure.kind in _WRONG_REPLIES and failure.reason not in (RESET, *KEY_REASONS)


def failed_ping(cause: TroubleCause, observed: Reason, symptom: Symptom | None = None) -> Result:
    """Return the finding that a member acknowledges no ping. The caller sets its `since`."""
    return Result(Test.PING, Grade.FAILED, observed, cause, symptom=symptom)


def explain_running(address: Address, sign: Sign, failure: ExchangeFailure | None = None) -> Result:
    """Return the finding for a member that shows `sign`, but does not respond at `address`.

    `failure` is that of the latest TCP ping.
    """
    where = format_address(address)
    if sign.rejection:
        return explain_rejection(sign.rejection)
    if sign.host != address[0]:
        return failed_ping(TroubleCause.ADVERTISE, wording.SENDS_FROM_ELSEWHERE.format(host=sign.host, where=where))
    if _shows_other_listener(failure):  # The sign may come from that listener too.
        return failed_ping(TroubleCause.UNREACHABLE, wording.OTHER_LISTENER.format(where=where), Symptom.OTHER_LISTENER)
    return failed_ping(TroubleCause.UNREACHABLE, wording.SENDS_ONLY.format(where=where))


def explain_rejection(reason: str) -> Result:
    """Return the finding for a member whose messages are rejected for `reason`."""
    if reason in KEY_REASONS:
        return failed_ping(TroubleCause.KEY, wording.KEY_MISMATCH)
    return failed_ping(TroubleCause.REJECTED, wording.REJECTED.format(why=reason))


def describe(failure: ExchangeFailure | None) -> str:
    """Return a few words about the way in which a connection ended."""
    if failure is None:
        return "acknowledged"
    if failure.kind is FailureKind.READ_TIMEOUT:
        return "connected, but no reply"
    return failure.detail if failure.kind is FailureKind.CONNECT_ERROR else str(failure)


def _median(values: list[float]) -> float:
    """Return the median. The module `statistics` would add half a megabyte to every daemon."""
    ordered = sorted(values)
    return (ordered[(len(ordered) - 1) // 2] + ordered[len(ordered) // 2]) / 2


def _milliseconds(duration_s: float) -> str:
    return f"{duration_s * 1000:.1f} ms" if duration_s < 0.01 else f"{duration_s * 1000:.0f} ms"
