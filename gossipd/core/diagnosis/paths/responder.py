"""Responds to the path tests of other nodes: with a report, a padded ack, and a TCP ping in return."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from gossipd.core.addresses import Address, format_address
from gossipd.core.diagnosis.evidence.signs import Signs
from gossipd.core.diagnosis.paths.messages import PathReport, Request, decode_request, encode_report, encode_request
from gossipd.core.diagnosis.paths.tester import PADDING_HEADER_BYTES
from gossipd.core.effects import Effect
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.prober import SEQ_BITS
from gossipd.core.swim.table import Member
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ack, Message, Ping

CALL_BACKS_PER_S = 2.0
CALL_BACKS_AT_ONCE = 20
"""The rate limit for TCP pings that members request. Beyond it, this node also asks them to send few pings."""
CALL_BACK_TIMEOUT_S = 2.0
STALLS_REPORTED_S = 30.0
"""Members are told of repeated stalls for this long after the last one."""

AddTroubles = Callable[[PathReport, str, float], None]
"""Called with (report, name of the asker, now) to fill in what only a member may learn."""


class PathResponder:
    """Builds the responses to pings that have a `Check`."""

    def __init__(self, memberlist: Memberlist, signs: Signs, rng: Random, add_troubles: AddTroubles) -> None:
        self._memberlist = memberlist
        self._signs = signs
        self._rng = rng
        self._add_troubles = add_troubles
        self._call_backs = TokenBucket(CALL_BACKS_PER_S, CALL_BACKS_AT_ONCE)
        self._crowded_until = float("-inf")

    def on_padded_ping(self, ping: Ping, source: Address, now: float, out: list[Effect]) -> None:
        """Acknowledge a ping with a packet of the same size. A larger one could be used to amplify forged traffic."""
        size = min(len(encode(ping)), self._memberlist.outbox.packet_room)
        report = self._report(ping.source_node, source, now)
        ack = Ack(ping.seq, check=encode_report(report))
        room = size - len(encode(ack)) - PADDING_HEADER_BYTES
        ack.check = encode_report(report, self._rng.randbytes(room)) if room >= 0 else b""
        self._memberlist.outbox.send_alone([encode(ack)], source, None, out)

    def on_tcp_ping(self, ping: Ping, source: Address, now: float, out: list[Effect]) -> bytes:
        """Return the `Check` for the ack of a TCP ping, and ping its sender if requested. Raises WireError.

        Only a member at its known address is pinged, so that a request cannot direct connections at third parties.
        """
        member = self._memberlist.members.get(ping.source_node)
        calls_back = False
        request = decode_request(ping.check)
        if request.call_back and member is not None and member.is_up:
            calls_back = self._memberlist.config.tcp_pings and self._call_back(member, request.padding, now, out)
        report = self._report(ping.source_node, source, now)
        report.calls_back = calls_back
        return encode_report(report, request.padding)

    def _call_back(self, member: Member, padding: bytes, now: float, out: list[Effect]) -> bool:
        """Ping `member` by TCP, and return False if the rate limit does not allow that."""
        memberlist = self._memberlist
        if memberlist.states.probe_history.is_behind:
            return False
        if not self._call_backs.take(now):
            self._crowded_until = now + 1 / CALL_BACKS_PER_S
            return False
        ping = Ping(self._rng.getrandbits(SEQ_BITS), member.name, source_node=memberlist.config.name)
        ping.check = encode_request(Request(padding=padding)) if padding else b""
        request = memberlist.outbox.stream_bytes(encode(ping))
        memberlist.exchanges.open(member.address, request, now + CALL_BACK_TIMEOUT_S, "ping", _ignore_reply, out)
        return True

    def _report(self, asker: str, source: Address, now: float) -> PathReport:
        """Return the report for the node `asker`. Only a member learns of troubles."""
        history = self._memberlist.states.probe_history
        member = self._memberlist.members.get(asker)
        report = PathReport(
            seen_from=source[0],
            pinged_ago_s=now - self._signs.pinged_at(asker),
            is_behind=history.is_behind or now < self._crowded_until,
            is_stalling=history.is_stalling(now) and now < history.stall_ends[-1] + STALLS_REPORTED_S,
        )
        if member is not None and member.is_up:
            report.listed_at = format_address(member.address)
            self._add_troubles(report, asker, now)
        return report


def _ignore_reply(message: Message | None, failure: ExchangeFailure | None, now: float, out: list[Effect]) -> None:
    """Ignore the end of a requested TCP ping. The member that requested it sees whether it arrives."""
