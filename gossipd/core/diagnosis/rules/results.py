"""Interprets the observations of a path: whether each test has passed or failed, and what was observed.

A test fails only after so many trials in a row have failed that chance is excluded. A cause is named only if the
observations exclude the others. In particular, a member counts as running only if it showed a sign of life between two
failed trials, because a single sign may come from a process that has just crashed or just started.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from gossipd.core.addresses import Address, format_address
from gossipd.core.diagnosis.evidence.signs import SIGN_KEPT_S, Sign
from gossipd.core.diagnosis.paths import loss
from gossipd.core.diagnosis.paths.path import Outcome, Path, Test, Trial, Trials, Verdict
from gossipd.core.diagnosis.rules import advice
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.probe import FIREWALL_ERROR
from gossipd.core.wire.reasons import KEY_REASONS, OTHER_CLUSTER, WRONG_LABEL
from gossipd.model.troubles import TroubleCause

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
"""With this much evidence (loss.py), a path is suspected of loss."""
CONTROL_ACKS = 64
"""A path is a control for loss after this many acks, or equivalent evidence."""
NO_ROUTE_ERROR = "ENETUNREACH"

KEY_MISMATCH = "encryption key is missing or does not match this node's"
LOCAL_FIREWALL = "the local firewall drops gossipd's outgoing packets"
NOT_RUNNING = "gossipd is not running"
OVERLOADED = "gossipd responds late or not at all, although its machine is reachable"
_CONNECT_FAILURES = (FailureKind.REFUSED, FailureKind.CONNECT_TIMEOUT, FailureKind.CONNECT_ERROR)
_NO_REPORTS = "Serf and earlier versions of gossipd do not support this test"
_NO_TCP_PINGS = "TCP pings are turned off"
_LISTED_ELSEWHERE = "it lists this node at another address"


class Explained(NamedTuple):
    """The reason why a member acknowledges no ping."""

    cause: TroubleCause
    observed: str
    advice: str = ""  # A template of advice.py, if the cause's usual advice does not fit.


@dataclass(frozen=True)
class Judge:
    """Gives the verdicts on one path at the time `now`. Each verdict rests on at least one trial sent since `since`."""

    path: Path
    config: SwimConfig
    own_address: Address
    since: float
    now: float
    acks_needed: int  # The path passes the test for loss after this many acks, or equivalent evidence.
    is_new_member: bool  # This node has just joined, so the member need not list it yet.
    timeout_s: float  # The shortest wait for an ack.

    def verdict(self, test: Test) -> Verdict:
        """Return the verdict of one test."""
        judges: dict[Test, Callable[[], Verdict]] = {
            Test.PING: self._ping,
            Test.LOSS: self._loss,
            Test.DELAY: self._delay,
            Test.SIZE: self._size,
            Test.TCP: self._tcp,
            Test.LISTED: self._listed,
            Test.INCOMING_UDP: self._incoming_udp,
            Test.INCOMING_TCP: self._incoming_tcp,
        }
        return judges[test]()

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

    def _ping(self) -> Verdict:
        path = self.path
        lost = path.pings.failures(self.now - self.wait_s)
        if len(lost) < SILENT_PINGS and path.pings.passed_since(self.since):
            return Verdict(Test.PING, Outcome.PASSED, "acknowledged")
        explanation = None
        if len(lost) >= SILENT_PINGS and lost[-1].sent >= self.since:
            explanation = self._explain_silence(lost)
        if explanation is None:
            return Verdict(Test.PING, Outcome.OPEN, "no ack yet")
        cause, observed, template = explanation
        lacks_route = template == advice.NO_ROUTE
        return Verdict(Test.PING, Outcome.FAILED, observed, cause, lost[0].sent, template, lacks_route)

    def _explain_silence(self, lost: list[Trial]) -> Explained | None:
        """Return why the pings `lost` got no ack, and what was observed, or None if more trials are needed."""
        path = self.path
        silent_from = max(self.since, lost[1].sent)
        if path.send_error == FIREWALL_ERROR and path.send_error_at >= silent_from:
            return Explained(TroubleCause.OWN_FIREWALL, LOCAL_FIREWALL)
        if path.send_error == NO_ROUTE_ERROR and path.send_error_at >= silent_from:
            return Explained(TroubleCause.UNREACHABLE, "this machine has no route to it", advice.NO_ROUTE)
        ended = [trial for trial in path.connections.all if trial.sent >= silent_from and trial.ended <= self.now]
        if self.config.tcp_pings and not ended:
            return None
        connection = next((trial for trial in ended if trial.passed), ended[-1] if ended else None)
        failure = connection.failure if connection else None
        sign = lost[-1].sign
        has_sign = sign.at > max(lost[1].sent, self.now - SIGN_KEPT_S)
        if failure and failure.reason in (*KEY_REASONS, OTHER_CLUSTER):
            # A reply with another label cannot be decrypted either.
            has_other_label = sign.rejection == WRONG_LABEL and sign.at > self.now - SIGN_KEPT_S
            return explain_rejection(WRONG_LABEL if has_other_label else failure.reason)
        if has_sign and sign.rejection:
            return explain_rejection(sign.rejection)

        seen = f"UDP: {self._udp_failure(silent_from)}" + (f"; TCP: {describe(failure)}" if failure else "")
        where = format_address(path.address)
        if (connection and connection.passed) or path.relayed.passed_since(silent_from):
            needed = 2 * BLOCKED_PINGS if self.losses.evidence >= LOSSY_EVIDENCE else BLOCKED_PINGS
            if len(lost) < needed:
                return None
            if connection and connection.passed:
                return self._explain_lost_udp(silent_from) if lost[-1].sent >= connection.ended else None
            return Explained(
                TroubleCause.UNREACHABLE, f"responds to other members, but not to this node at {where} ({seen})"
            )
        if not any(silent_from <= trial.sent <= self.now - self.wait_s for trial in path.relayed.all):
            return None
        kind = failure.kind if failure else None
        if kind is FailureKind.READ_TIMEOUT:
            return Explained(TroubleCause.OVERLOAD, OVERLOADED)
        if has_sign:
            running = explain_running(path.address, sign)
            return running._replace(observed=f"{running.observed} ({seen})")
        if kind in (FailureKind.BAD_REPLY, FailureKind.REMOTE_ERROR):
            return Explained(
                TroubleCause.UNREACHABLE, f"something listens at {where}, but does not respond as this member ({seen})"
            )
        if kind is FailureKind.REFUSED or path.refused_at >= silent_from:
            return Explained(TroubleCause.CRASH, NOT_RUNNING)
        return Explained(TroubleCause.DOWN, f"does not respond at {where} ({seen})")

    def _udp_failure(self, since: float) -> str:
        """Describe how the pings since `since` have failed."""
        if self.path.send_error_at >= since:
            return f"cannot be sent, {self.path.send_error}"
        return "refused" if self.path.refused_at >= since else "no response"

    def _explain_lost_udp(self, since: float) -> Explained | None:
        """Return the direction in which traffic is lost, for a member that replies by TCP, or None if that is open."""
        path = self.path
        seen = f"(UDP: {self._udp_failure(since)}; TCP: works)"
        if path.report is not None and path.report_at - path.report.pinged_ago_s >= since:
            incoming = path.incoming_tcp
            own = format_address(self.own_address)
            if not path.report.listed_at:
                return Explained(
                    TroubleCause.UNREACHABLE,
                    f"receives this node's pings, but cannot reach it at {own} {seen}",
                    advice.INCOMING_BLOCKED,
                )
            if incoming.last_sent < self.since or incoming.passed_since(self.since):
                return Explained(
                    TroubleCause.UDP_HERE, f"receives this node's pings, but its UDP packets do not arrive {seen}"
                )
            if len(incoming.failures(self.now - 2 * self.wait_s)) < FAILED_CONNECTIONS - 1:
                return None
            return Explained(
                TroubleCause.UNREACHABLE,
                f"receives this node's pings, but cannot reach it at {own} by UDP or TCP",
                advice.INCOMING_BLOCKED,
            )
        if path.report is not None or path.refused_at >= since or path.incoming_udp.passed_since(since):
            return Explained(TroubleCause.UDP_THERE, f"does not receive this node's UDP packets {seen}")
        return Explained(TroubleCause.UDP_HERE, f"responds by TCP, but not by UDP {seen}")

    # How good is the path?

    def _loss(self) -> Verdict:
        losses = self.losses
        if losses.has_failed and losses.fresh_lost and self.path.pings.passed_since(self.since):
            observed = f"{losses.lost / losses.sent:.0%} loss: {losses.lost} of {losses.sent} pings got no ack"
            return Verdict(Test.LOSS, Outcome.FAILED, observed, TroubleCause.LOSS, losses.since)
        observed = f"{losses.fresh_lost} of {losses.fresh_sent} pings lost"
        if losses.has_failed or losses.fresh_evidence > loss.evidence_of_acks(self.acks_needed):
            cause = TroubleCause.LOSS if losses.evidence >= LOSSY_EVIDENCE else TroubleCause.UNKNOWN
            return Verdict(Test.LOSS, Outcome.OPEN, observed, cause)
        is_control = losses.fresh_evidence <= loss.evidence_of_acks(CONTROL_ACKS)
        return Verdict(Test.LOSS, Outcome.PASSED, observed, is_control=is_control)

    def _delay(self) -> Verdict:
        path = self.path
        timeout_s = self.config.probe_timeout_s
        trips = list(path.round_trips)
        if not trips or trips[-1].ended < self.since:
            return Verdict(Test.DELAY, Outcome.OPEN, "no ack yet")
        report = path.report if path.report_at >= self.since else None
        if report and report.is_stalling:
            observed = "gossipd reports that it has stalled repeatedly"
            return Verdict(Test.DELAY, Outcome.FAILED, observed, TroubleCause.OVERLOAD, path.report_at)
        late: list[Trial] = []
        while trips and trips[-1].rtt_s > timeout_s:
            late.insert(0, trips.pop())
        observed = f"round trip {_milliseconds(_median([trial.rtt_s for trial in late or trips]))}"
        if not late:
            return Verdict(Test.DELAY, Outcome.PASSED, observed)
        if len(late) < LATE_ACKS or _may_be_one_stall(late, timeout_s):
            return Verdict(Test.DELAY, Outcome.OPEN, observed)
        observed += f", more than the probe timeout of {_milliseconds(timeout_s)}"
        return Verdict(Test.DELAY, Outcome.FAILED, observed, TroubleCause.SLOW, late[0].sent)

    def _size(self) -> Verdict:
        size = self.config.packet_bytes - PADDED_BELOW_BYTES
        if self.path.padded.passed_since(self.since):
            # Only a member that sends reports pads its acks, and thus tests both directions.
            observed = f"packets of {size} bytes arrive"
            return Verdict(Test.SIZE, Outcome.PASSED, observed, is_control=self.path.report is not None)
        lost = self._confirmed_failures(self.path.padded, LOST_PACKETS, self.wait_s)
        if not lost:
            return Verdict(Test.SIZE, Outcome.OPEN, "no ack for a large packet yet")
        observed = f"small packets arrive, but large ones ({size} bytes) do not"
        return Verdict(Test.SIZE, Outcome.FAILED, observed, TroubleCause.PACKET_SIZE, lost[0].sent)

    def _tcp(self) -> Verdict:
        connections = self.path.connections
        if not self.config.tcp_pings:
            return Verdict(Test.TCP, Outcome.SKIPPED, _NO_TCP_PINGS)
        if connections.passed_since(self.since):
            return Verdict(Test.TCP, Outcome.PASSED, "acknowledged")
        failed = self._confirmed_failures(connections, FAILED_CONNECTIONS, wait_s=float("inf"))
        if not failed:
            failure = next((trial.failure for trial in reversed(connections.unanswered()) if trial.failure), None)
            return Verdict(Test.TCP, Outcome.OPEN, describe(failure) if failure else "no reply yet")
        failure = failed[-1].failure
        if failure is not None and failure.kind not in _CONNECT_FAILURES:
            observed = f"UDP works and TCP connects, but the request fails ({describe(failure)})"
            return Verdict(Test.TCP, Outcome.FAILED, observed, TroubleCause.TCP, failed[0].sent, advice=advice.UNSERVED)
        observed = f"UDP works, but TCP does not ({describe(failure)}), so joins and state exchanges fail"
        return Verdict(Test.TCP, Outcome.FAILED, observed, TroubleCause.TCP, failed[0].sent)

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

    def _listed(self) -> Verdict:
        path = self.path
        own = format_address(self.own_address)
        if path.report is None:
            has_been_asked = path.padded.passed_since(self.since) or path.connections.passed_since(self.since)
            if has_been_asked:
                return Verdict(Test.LISTED, Outcome.SKIPPED, _NO_REPORTS)
            return Verdict(Test.LISTED, Outcome.OPEN, "no report yet")
        if path.listings.passed_since(self.since):
            return Verdict(Test.LISTED, Outcome.PASSED, f"lists this node at {own}")
        listed_at = path.report.listed_at
        observed = f"lists this node at {listed_at}, not at {own}" if listed_at else f"does not list this node ({own})"
        reports = path.listings.unanswered()
        if len(reports) < UNLISTED_REPORTS or reports[-1].sent < self.since or self.is_new_member:
            return Verdict(Test.LISTED, Outcome.OPEN, observed)
        return self._failure_of_own_address(Test.LISTED, TroubleCause.UNLISTED, observed, reports[0].sent)

    def _lists_elsewhere(self) -> bool:
        """Return True if the member has another address for this node, so its pings prove nothing about this one."""
        report = self.path.report
        return report is not None and report.listed_at not in ("", format_address(self.own_address))

    def _incoming_udp(self) -> Verdict:
        own = format_address(self.own_address)
        if self._lists_elsewhere():
            return Verdict(Test.INCOMING_UDP, Outcome.SKIPPED, _LISTED_ELSEWHERE)
        if self.path.incoming_udp.passed_since(self.since):
            return Verdict(Test.INCOMING_UDP, Outcome.PASSED, f"its pings arrive at {own}")
        lost = self._confirmed_failures(self.path.incoming_udp, LOST_PACKETS, self.wait_s)
        if not lost or self.is_new_member:
            return Verdict(Test.INCOMING_UDP, Outcome.OPEN, "no ping from it yet")
        observed = f"responds, but its own pings do not reach this node at {own}"
        return self._failure_of_own_address(Test.INCOMING_UDP, TroubleCause.UNREACHABLE, observed, lost[0].sent)

    def _incoming_tcp(self) -> Verdict:
        path = self.path
        own = format_address(self.own_address)
        if self._lists_elsewhere():
            return Verdict(Test.INCOMING_TCP, Outcome.SKIPPED, _LISTED_ELSEWHERE)
        if path.incoming_tcp.passed_since(self.since):
            return Verdict(Test.INCOMING_TCP, Outcome.PASSED, f"its connections arrive at {own}")
        reply = path.connections.last_pass()
        is_declined = reply is not None and reply.sent >= self.since and path.incoming_tcp.last_sent < self.since
        if is_declined or not self.config.tcp_pings:
            why = "it is busy, or does not list this node" if path.report else _NO_REPORTS
            return Verdict(Test.INCOMING_TCP, Outcome.SKIPPED, why if is_declined else _NO_TCP_PINGS)
        failed = self._confirmed_failures(path.incoming_tcp, FAILED_CONNECTIONS, 2 * self.wait_s)
        if not failed:
            return Verdict(Test.INCOMING_TCP, Outcome.OPEN, "no connection from it yet")
        observed = f"cannot connect to this node at {own} by TCP"
        return Verdict(Test.INCOMING_TCP, Outcome.FAILED, observed, TroubleCause.TCP, failed[0].sent)

    def _failure_of_own_address(self, test: Test, cause: TroubleCause, observed: str, since: float) -> Verdict:
        """Return a finding. Its cause is `ADVERTISE` if the member sees this node at another address."""
        seen_from = self.path.report.seen_from if self.path.report else ""
        if seen_from and seen_from != self.own_address[0]:
            cause = TroubleCause.ADVERTISE
            observed += f", and receives this node's packets from {seen_from}"
        return Verdict(test, Outcome.FAILED, observed, cause, since)


def _may_be_one_stall(late: list[Trial], timeout_s: float) -> bool:
    """Return True if the late acks may come from a single stall, after which all waiting pings are answered at once."""
    sent_within_s = late[-1].sent - late[0].sent
    acked_within_s = late[-1].ended - late[0].ended
    if late[-1].sent >= late[0].ended:
        return False
    return sent_within_s < timeout_s / 2 or acked_within_s < sent_within_s / 2


def explain_running(address: Address, sign: Sign) -> Explained:
    """Return the cause and the description for a member that shows `sign`, but does not respond at `address`."""
    where = format_address(address)
    if sign.rejection:
        return explain_rejection(sign.rejection)
    if sign.host != address[0]:
        return Explained(
            TroubleCause.ADVERTISE, f"runs and sends from {sign.host}, but does not respond at its address {where}"
        )
    return Explained(TroubleCause.UNREACHABLE, f"runs and sends packets, but does not respond at {where}")


def explain_rejection(reason: str) -> Explained:
    """Return the cause and the description for a member whose messages are rejected for `reason`."""
    if reason in KEY_REASONS:
        return Explained(TroubleCause.KEY, KEY_MISMATCH)
    return Explained(TroubleCause.REJECTED, f"sends messages that this node rejects ({reason})")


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
