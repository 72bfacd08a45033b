"""A stand-in cluster whose members have a handler for every query, fetch its body, and keep a long output.

The members follow gossipd's protocol and its deadlines, but run no script. They count what a real member would suffer:
fetches that have to be repeated, suspicions, and late acks of the daemon.
"""

from __future__ import annotations

import ctypes
import multiprocessing
import random
import socket
import threading
import time
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import trio

from gossipd.core.addresses import Address, unpack_ip
from gossipd.core.commands import ScriptResult
from gossipd.core.serf import messages as serf
from gossipd.core.serf.blobs import bodies
from gossipd.core.serf.blobs.blobs import FETCH, is_fetch
from gossipd.core.serf.blobs.references import reference_to, referenced_bytes
from gossipd.core.serf.queries.answers import spread_s
from gossipd.core.serf.queries.filters import Filters
from gossipd.core.serf.queries.repeats import reminded_id
from gossipd.core.serf.queries.results import RUNNING_INTERVAL_S
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import SUSPECT, USER, Ack, Ping, PushPullEntry, User
from gossipd.core.wire.stream import StreamDecoder, encode_user, seal_stream
from gossipd.daemon.gossip.exchange import read_message
from gossipd.daemon.system.process_limits import raise_file_limit
from gossipd.errors import WireError
from gossipd.model.commands.live_output import Piece, decode_piece_request
from tests.bench.stand_in import IP_PKTINFO, RELAYED_SEQ_MIN, StandIn
from tests.support.processes import die_with_parent

TAIL_BYTES = 700  # The end of a long output that travels in the result's packet.
PING_INTERVAL_S = 0.1
SLOW_BUFFER_BYTES = 32768  # The socket buffer of a slow reader. A large one would hide its pace from the sender.
TCP_TIMEOUT_S = SwimConfig("", bytes(4)).tcp_timeout_s
LINE = b"ii  libexample1:amd64   2.14.1-3+deb12u1   amd64   a shared library, as dpkg -l lists it\n"


@dataclass(frozen=True)
class Behavior:
    """What the members print, and how they fetch the body of a query."""

    output_bytes: int = 0
    same_output: bool = False
    one_source: bool = False  # They all connect from one address, as from behind NAT.
    at_once: bool = False  # They ignore the query's spread.
    read_bytes_per_s: int = 0  # 0 means no limit.
    run_s: float = 0.0  # The output appears evenly over this time.

    def output(self, name: str) -> bytes:
        """Return the output of a member. Unless all are the same, it begins and ends with the member's name."""
        label = b"" if self.same_output else name.encode() + b"\n"
        text = LINE * (self.output_bytes // len(LINE) + 1)
        return label + text[: self.output_bytes - 2 * len(label) - 1] + b"\n" + label if self.output_bytes else b""


class Counts(ctypes.Structure):
    """What the members have observed. It is in memory that the stand-in shares with its parent."""

    _fields_ = (
        ("runs", ctypes.c_int),
        ("members_run", ctypes.c_int),
        ("outputs_served", ctypes.c_int),
        ("pieces_served", ctypes.c_int),
        ("bodies", ctypes.c_int),
        ("retries", ctypes.c_int),
        ("suspicions", ctypes.c_int),
        ("spread_s", ctypes.c_double),
        ("last_body_s", ctypes.c_double),  # The time from the first query to the arrival of the last body.
        ("slowest_ack_s", ctypes.c_double),
    )


class ScriptStandIn(StandIn):
    """A cluster of `members` nodes with names of 45 characters, which answer queries according to `behavior`."""

    def __init__(self, members: int, key: bytes, behavior: Behavior) -> None:
        super().__init__(members, key)
        self.names = list(self._names.values())
        self.counts: Any = multiprocessing.RawValue(Counts)
        self._behavior = behavior
        self._hosts = {name: host for host, name in self._names.items()}
        self._references = {name: reference_to(behavior.output(name)) for name in self.names}
        self._broadcasts: set[tuple[int, int]] = set()
        self._answers: dict[tuple[int, int, str], bytes] = {}  # The latest packet, by query and member.
        self._started_at: dict[str, float] = {}
        self._first_query_at = 0.0
        self._pings: dict[int, float] = {}  # When each unacknowledged ping was sent.

    def _name(self, entries: list[PushPullEntry]) -> list[PushPullEntry]:
        return [
            replace(entry, name=f"member-{number:05}.rack-{number // 40:03}.europe.prod.example.com")
            for number, entry in enumerate(entries)
        ]

    def _serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        die_with_parent()
        raise_file_limit()
        self._udp = udp
        trio.run(self._run, tcp)

    async def _run(self, tcp: socket.socket) -> None:
        async with trio.open_nursery() as self._nursery:
            # Pings are answered in a thread, so that the work of a thousand members does not make each of them late.
            threading.Thread(target=self._serve_packets, args=(trio.lowlevel.current_trio_token(),)).start()
            await trio.serve_listeners(self._serve_stream, [trio.SocketListener(trio.socket.from_stdlib_socket(tcp))])

    # Packets

    def _serve_packets(self, token: trio.lowlevel.TrioToken) -> None:
        while True:
            packet, ancillary, _, source = self._udp.recvmsg(65536, 64)
            for part in self._envelope.open(packet)[0]:
                if part[0] == SUSPECT:
                    self.counts.suspicions += 1
                elif part[0] == USER:
                    if isinstance(query := serf.decode(part[1:]), serf.QueryMessage):
                        token.run_sync_soon(self._receive, query, self._receiver(ancillary))
                elif isinstance(message := decode(part), Ack) and message.seq in self._pings:
                    del self._pings[message.seq]
                else:
                    self._take_part_in_probe(self._udp, message, ancillary, source)

    def _ping(self, to: Address) -> None:
        """Ping the daemon until the process ends, and record the longest wait for an ack. A lost one keeps counting."""
        source = bytes(4) + socket.inet_aton(self._hosts[self.names[0]]) + bytes(4)  # This is a struct in_pktinfo.
        for seq in range(1, RELAYED_SEQ_MIN):
            sent_at = self._pings[seq] = time.monotonic()
            ping = self._envelope.seal(encode(Ping(seq, "")), False)
            self._udp.sendmsg([ping], [(socket.IPPROTO_IP, IP_PKTINFO, source)], 0, to)
            while seq in self._pings:
                time.sleep(0.002)
                self.counts.slowest_ack_s = max(self.counts.slowest_ack_s, time.monotonic() - sent_at)
            time.sleep(PING_INTERVAL_S)

    def _receive(self, query: serf.QueryMessage, receiver: str) -> None:
        """Handle a query that has arrived at `receiver`. If it is gossip, it reaches all members."""
        if not self._first_query_at:
            self._first_query_at = time.monotonic()
            threading.Thread(target=self._ping, args=(_origin(query),)).start()
        reminded = reminded_id(query)
        id = query.id if reminded is None else reminded
        if query.flags & serf.NO_BROADCAST_FLAG:
            if packet := self._answers.get((query.ltime, id, receiver)):
                self._udp.sendto(packet, _origin(query))
                return
            reached = [receiver]
        else:
            reached = [] if (query.ltime, id) in self._broadcasts else self.names
            self._broadcasts.add((query.ltime, id))
        filters = Filters(query.filters)
        names = [name for name in reached if filters.match(name, {}) and (query.ltime, id, name) not in self._answers]
        for name in names:
            self._answers[query.ltime, id, name] = b""
            self._nursery.start_soon(self._handle, query, name, random.uniform(0.0, spread_s(query, len(names))))

    async def _handle(self, query: serf.QueryMessage, name: str, delay_s: float) -> None:
        """Do what the member `name` does with a new query, beginning after its part of the spread of answers."""
        answer = partial(self._answer, query, name)
        await trio.sleep(delay_s)
        if not query.results:  # It is the search for rolling runs.
            answer()
            return
        answer(flags=serf.ACK_FLAG, running=True)
        failure = ""
        if query.body:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report_running, query, name)
                failure = await self._fetch_body(query, name)
                nursery.cancel_scope.cancel()
        if failure:
            answer(payload=failure.encode(), result=ScriptResult(bodies.NOT_RUN, 0.0), no_answer=True)
            return
        self._started_at[name] = time.monotonic()
        self.counts.runs += 1
        self.counts.members_run = len(self._started_at)
        if self._behavior.run_s:
            answer(flags=serf.ACK_FLAG, running=True)
            with trio.move_on_after(self._behavior.run_s):
                await self._report_running(query, name)
        tail = self._behavior.output(name)[-TAIL_BYTES:]
        left_out = self._behavior.output_bytes - len(tail)
        result = ScriptResult(0, 0.01, left_out=left_out, reference=self._references[name] if left_out else b"")
        answer(payload=tail or None, result=result, no_answer=True)

    async def _report_running(self, query: serf.QueryMessage, name: str) -> None:
        while True:
            await trio.sleep(RUNNING_INTERVAL_S * random.uniform(0.5, 1.0))
            self._answer(query, name, flags=serf.ACK_FLAG, running=True)

    def _answer(self, query: serf.QueryMessage, name: str, **fields: Any) -> None:
        response = serf.encode_response(serf.QueryResponse(query.ltime, query.id, name, **fields))
        packet = self._answers[query.ltime, query.id, name] = self._envelope.seal(bytes([USER]) + response, False)
        self._udp.sendto(packet, _origin(query))

    # Streams

    async def _serve_stream(self, stream: trio.SocketStream) -> None:
        """Reply to a fetch with the output of the member that was called, and to anything else as `StandIn` does."""
        try:
            request = await read_message(stream, StreamDecoder(self._envelope, dialled=False))
            reply = self._reply(request)
            if is_fetch(request):
                output = self._fetched(self._names[stream.socket.getsockname()[0]], request.payload.removeprefix(FETCH))
                reply = seal_stream(self._envelope, encode_user(output), dialled=False)
            await stream.send_all(reply)
        except (trio.BrokenResourceError, WireError):
            pass

    def _fetched(self, name: str, reference: bytes) -> bytes:
        """Return a member's whole output, or the requested piece of what it has written so far."""
        output = self._behavior.output(name)
        if wanted := decode_piece_request(reference):
            self.counts.pieces_served += 1
            now = time.monotonic()
            written = int(len(output) * (now - self._started_at.get(name, now)) / self._behavior.run_s)
            return Piece(wanted.offset, output[wanted.offset : written][: wanted.size]).encode()
        self.counts.outputs_served += 1
        return output

    async def _fetch_body(self, query: serf.QueryMessage, name: str) -> str:
        """Fetch a body with the deadlines and retries of bodies.py. Return "", or the reason for giving up."""
        self.counts.spread_s = body_spread_s = query.body_spread_ms / 1000
        await trio.sleep(0.0 if self._behavior.at_once else random.uniform(0.0, body_spread_s))
        retries_until = time.monotonic() + bodies.RETRIES_S
        while True:
            try:
                with trio.fail_after(TCP_TIMEOUT_S + bodies.SLOW_SENDER_SPREADS * body_spread_s):
                    await self._fetch_once(query, name)
            except (OSError, WireError, trio.BrokenResourceError, trio.TooSlowError) as error:
                if time.monotonic() >= retries_until:
                    return repr(error)
                self.counts.retries += 1
                await trio.sleep(random.uniform(*bodies.RETRY_PAUSE_S))
            else:
                self.counts.bodies += 1
                self.counts.last_body_s = time.monotonic() - self._first_query_at
                return ""

    async def _fetch_once(self, query: serf.QueryMessage, name: str) -> None:
        """Fetch a body and verify it. Raise OSError, WireError or trio.BrokenResourceError if that fails."""
        rate = self._behavior.read_bytes_per_s
        decoder = StreamDecoder(self._envelope, dialled=True, user_bytes=referenced_bytes(query.body))
        with trio.socket.socket() as sock:
            if rate:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_BUFFER_BYTES)
            await sock.bind((self._hosts[self.names[0] if self._behavior.one_source else name], 0))
            await sock.connect(_origin(query))
            stream = trio.SocketStream(sock)
            await stream.send_all(seal_stream(self._envelope, encode_user(FETCH + query.body), dialled=True))
            reply = await read_message(_SlowReader(stream, rate) if rate else stream, decoder)
        if not isinstance(reply, User) or reference_to(reply.payload) != query.body:
            raise ConnectionError("the body has not arrived")


class _SlowReader(trio.abc.ReceiveStream):
    """Reads from `stream` at `bytes_per_s`."""

    def __init__(self, stream: trio.abc.ReceiveStream, bytes_per_s: int) -> None:
        self._stream = stream
        self._bytes_per_s = bytes_per_s

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._stream.receive_some(max_bytes)
        await trio.sleep(len(data) / self._bytes_per_s)
        return data

    async def aclose(self) -> None:
        await self._stream.aclose()


def _origin(query: serf.QueryMessage) -> Address:
    return unpack_ip(query.addr), query.port
