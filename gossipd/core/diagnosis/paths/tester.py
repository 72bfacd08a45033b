"""Sends the trials of path tests, records their results in the paths, and keeps each path's finding up to date.

The pings of tests name no source address, so members acknowledge them to the packet's source. That separates a fault
of the path from a wrong advertised address, which is tested by asking the member to ping this node. Results never
change a member's state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from random import Random

from gossipd.core.addresses import Address, format_address
from gossipd.core.diagnosis.evidence.hints import Hints
from gossipd.core.diagnosis.evidence.signs import Signs
from gossipd.core.diagnosis.paths.judge import PADDED_BELOW_BYTES, Judge
from gossipd.core.diagnosis.paths.messages import (
    TCP_PADDING_BYTES_MAX,
    ClockReading,
    PathReport,
    Request,
    decode_report,
    encode_request,
)
from gossipd.core.diagnosis.paths.path import TESTS, Grade, Path, Result, Test, Trial
from gossipd.core.effects import Effect
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.prober import SEQ_BITS
from gossipd.core.swim.table import ALIVE
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ack, Err, IndirectPing, Message, Ping
from gossipd.core.wire.reasons import OTHER_CLUSTER
from gossipd.errors import WireError
from gossipd.model.health.troubles import TroubleCause

PATHS_MAX = 64
"""The most paths that are kept. One more replaces the path that was tested least recently."""
AWAITED_MAX = 2048
"""The most pings whose acks are still recognized. Even a late ack shows that its ping was not lost."""
NEW_MEMBER_S = 3.0
"""For this long after this node has met its first member, the others may not have heard of it."""
BEHIND_FRESH_S = 20.0
"""A member counts as short of CPU for this long after it has said so."""
PADDING_HEADER_BYTES = 4
"""The bytes by which the lengths of a padding and of its `Check` grow when the padding is added."""


class Tester:
    """The paths of one node, and the trials that are in progress on them."""

    __test__ = False  # pytest would take the class for a group of tests.

    def __init__(self, memberlist: Memberlist, signs: Signs, hints: Hints, rng: Random) -> None:
        self._memberlist = memberlist
        self._config = memberlist.config
        self._signs = signs
        self._hints = hints
        self._rng = rng
        self._awaited: dict[int, tuple[Path, Trial, bool]] = {}  # By sequence number. The flag marks a direct ping.
        self.paths: dict[str, Path] = {}
        self._timely_acks: dict[str, float] = {}  # The last two members that acknowledged a probe in time.
        self.first_contact = inf  # The time at which another member was first up.
        self.undecided_at = -inf  # The last time that a test had no result because this process was short of CPU.
        self.read_clock: Callable[[float], ClockReading] = lambda now: ClockReading()

    def path(self, name: str, address: Address, now: float) -> Path:
        """Return the path to the node `name`. It starts without observations if the address has changed."""
        path = self.paths.get(name)
        if path is None or path.address != address:
            path = self.paths[name] = Path(name, address, now)
            if len(self.paths) > PATHS_MAX:
                del self.paths[min(self.paths.values(), key=lambda path: path.touched).name]
        return path

    def drop_path(self, name: str) -> None:
        """Drop a path that is no longer tested. Awaited pings would keep it, and those that were replaced earlier."""
        del self.paths[name]
        current = set(self.paths.values())
        self._awaited = {seq: awaited for seq, awaited in self._awaited.items() if awaited[0] in current}

    # Trials

    def ping(self, path: Path, now: float, out: list[Effect]) -> None:
        """Send a small ping."""
        trial = path.pings.add(Trial(now, sign=self._signs.latest(path.name, path.address)))
        self._send(self._new_ping(path, self._await(path, trial, now, is_direct=True)), path.address, out)

    def ping_padded(self, path: Path, now: float, out: list[Effect]) -> None:
        """Send a ping that nearly fills a packet, and asks for a report. The padding is random, against compression."""
        ping = self._new_ping(path, self._await(path, path.padded.add(Trial(now)), now))
        ping.check = encode_request(Request())
        room = self._memberlist.outbox.packet_room - PADDED_BELOW_BYTES - len(encode(ping)) - PADDING_HEADER_BYTES
        ping.check = encode_request(Request(padding=self._rng.randbytes(max(0, room))))
        self._send(ping, path.address, out)

    def ping_through_helpers(self, path: Path, count: int, now: float, out: list[Effect]) -> None:
        """Ask up to `count` random live members to ping the path's member. Without any, the trial simply fails."""
        members = self._memberlist.members
        local = self._memberlist.local
        target = members.get(path.name)
        seq = self._await(path, path.relayed.add(Trial(now)), now)
        if target is None:
            return
        for helper in members.pick(count, lambda member: member.state == ALIVE and member not in (local, target)):
            self._send(IndirectPing(seq, target.addr, target.port, target.name), helper.address, out)

    def request_ping(self, path: Path, now: float, out: list[Effect]) -> None:
        """Ask the member to ping this node at its advertised address. All versions of Serf and gossipd do that."""
        local = self._memberlist.local
        path.incoming_udp.add(Trial(now))
        request = IndirectPing(self._new_seq(), local.addr, local.port, local.name, source_node=local.name)
        self._send(request, path.address, out)

    def connect(
        self, path: Path, deadline: float, now: float, out: list[Effect], *, call_back: bool, padded: bool = True
    ) -> None:
        """Send a ping by TCP that asks for a report and, with `call_back`, for a TCP ping in return.

        If `padded`, all of these are as long as a push/pull, because a firewall may cut only long connections.
        """
        path.touched = now
        trial = path.connections.add(Trial(now))
        ping = self._new_ping(path, self._new_seq())
        size = min(self._memberlist.push_pulls.state_bytes, TCP_PADDING_BYTES_MAX) if padded else 0
        ping.check = encode_request(Request(call_back, bytes(size)))
        request = self._memberlist.outbox.stream_bytes(encode(ping))
        self._memberlist.exchanges.open(
            path.address, request, deadline, "ping", partial(self._on_reply, path, trial), out
        )

    def _new_ping(self, path: Path, seq: int) -> Ping:
        return Ping(seq, path.name, source_node=self._config.name)

    def _new_seq(self) -> int:
        return self._rng.getrandbits(SEQ_BITS)

    def _await(self, path: Path, trial: Trial, now: float, is_direct: bool = False) -> int:
        """Return a new sequence number, whose ack makes `trial` pass."""
        path.touched = now
        seq = self._new_seq()
        self._awaited[seq] = path, trial, is_direct
        if len(self._awaited) > AWAITED_MAX:
            del self._awaited[next(iter(self._awaited))]
        return seq

    def _send(self, message: Ping | IndirectPing, to: Address, out: list[Effect]) -> None:
        self._memberlist.outbox.send_alone([encode(message)], to, None, out)

    # Results

    def on_ack(self, ack: Ack, now: float) -> bool:
        """Record an ack, and return False if it belongs to no trial. Raises WireError if its report is invalid."""
        awaited = self._awaited.pop(ack.seq, None)
        if awaited is None:
            return False
        path, trial, is_direct = awaited
        trial.ended = now
        if is_direct:
            path.round_trips.append(trial)
        if ack.check:
            self._record_report(path, decode_report(ack.check), trial, now)
        return True

    def _on_reply(
        self,
        path: Path,
        trial: Trial,
        message: Message | None,
        failure: ExchangeFailure | None,
        now: float,
        out: list[Effect],
    ) -> None:
        """Record the end of a TCP ping."""
        trial.ended = now
        if isinstance(message, Err):
            trial.failure = ExchangeFailure.remote_error(message.error)
        elif not isinstance(message, Ack):
            trial.failure = failure or ExchangeFailure(FailureKind.BAD_REPLY, reason="unexpected reply")
        elif refusal := self._memberlist.admission.refusal(message.cluster, message.mdns_names):
            trial.failure = ExchangeFailure.bad_reply(WireError(OTHER_CLUSTER, refusal))
        elif not message.check:
            path.report = None  # The member may have been replaced by a Serf agent.
        else:
            try:
                self._record_report(path, decode_report(message.check), trial, now)
            except WireError as error:
                trial.failure = ExchangeFailure.bad_reply(error)

    def _record_report(self, path: Path, report: PathReport, request: Trial, now: float) -> None:
        """Record the report with which the member responded to `request`. It replaces the hints about the member."""
        path.report = report
        path.report_at = now
        is_listed = report.listed_at == format_address(self._memberlist.local.address)
        path.listings.add(Trial(request.sent, now if is_listed else inf))
        if report.calls_back and not path.incoming_tcp.passed_since(request.sent):
            path.incoming_tcp.add(Trial(request.sent))
        if report.listed_at:
            self._hints.replace_troubles(path.name, report.troubles, now)

    def recent_reports(self, age_max_s: float, now: float) -> list[PathReport]:
        return [path.report for path in self.paths.values() if path.report and now < path.report_at + age_max_s]

    def on_echo(self, ping: Ping, now: float) -> None:
        """Record that the ping of a trial has arrived at this node itself, perhaps from another of its addresses."""
        if ping.seq in self._awaited:
            path, _, _ = self._awaited[ping.seq]
            self._signs.note_echo(path.address, now)

    def paths_at(self, address: Address) -> list[Path]:
        """Return the paths that lead to `address`."""
        return [path for path in self.paths.values() if path.address == address]

    # Findings

    def judge(self, path: Path, since: float, now: float, acks_needed: int, timeout_s: float = inf) -> Judge:
        """Return the judge for tests that began at `since`. `timeout_s` may shorten the wait for an ack."""
        is_new_member = now < self.first_contact + NEW_MEMBER_S
        timeout_s = min(timeout_s, self._config.probe_timeout_s)
        return Judge(
            path,
            self._config,
            self._memberlist.local.address,
            since,
            now,
            acks_needed,
            is_new_member,
            timeout_s,
            clock=self.read_clock(now),
            is_short_of_cpu=self._memberlist.states.probe_history.is_short_of_cpu(now),
            is_member_short_of_cpu=self._hints.behind_at(path.name) > now - BEHIND_FRESH_S,
        )

    def conclude(self, path: Path, results: Iterable[Result], now: float) -> None:
        """Make the first failed test the path's finding. An earlier finding stays while its own test is open."""
        previous = path.finding
        for result in results:
            is_repeated = previous is not None and previous.test is result.test
            if result.outcome is Grade.FAILED:
                if path.finding is None or TESTS.index(result.test) <= TESTS.index(path.finding.test):
                    since = min(result.since, previous.since) if previous and is_repeated else result.since
                    path.finding = result._replace(since=since)
                    self.confirm(path, now)
                for test in TESTS[TESTS.index(result.test) :]:
                    path.passed_at.pop(test, None)
                return
            if result.outcome is Grade.PASSED and result.is_control:
                path.passed_at[result.test] = now
            if result.test is Test.LOSS and result.outcome is Grade.OPEN and result.cause is TroubleCause.LOSS:
                path.lossy_at = now
            if result.cause is TroubleCause.OWN_OVERLOAD:
                self.undecided_at = now
            if is_repeated and result.outcome is not Grade.OPEN:
                path.finding = None

    def confirm(self, path: Path, now: float) -> None:
        """Record that the path's finding has just been observed."""
        assert path.finding is not None
        path.confirmed_at = now
        path.has_control = self.has_control(path.name, path.finding)

    def note_timely_ack(self, name: str, now: float) -> None:
        """Record that a member acknowledged a probe directly and in time, which makes it a control."""
        self._timely_acks.pop(name, None)
        self._timely_acks[name] = now
        if len(self._timely_acks) > 2:
            del self._timely_acks[next(iter(self._timely_acks))]

    def has_control(self, name: str, finding: Result) -> bool:
        """Return True if a member other than `name` has passed the test of `finding` since that began."""
        if finding.test in (Test.PING, Test.DELAY):
            for other, at in self._timely_acks.items():
                path = self.paths.get(other)
                has_failed_since = path is not None and path.finding is not None and path.finding.since > at
                if other != name and at > finding.since and not has_failed_since:
                    return True
        paths = self.paths.values()
        return any(path.name != name and path.passed_at.get(finding.test, -inf) >= finding.since for path in paths)


def until_first_failure(judge: Judge, tests: Iterable[Test] = TESTS) -> list[Result]:
    """Return the results of `tests`, up to and including the first that has failed."""
    results = []
    for test in tests:
        results.append(judge.result(test))
        if results[-1].outcome is Grade.FAILED:
            break
    return results
