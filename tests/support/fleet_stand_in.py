"""One process that plays the members of a fleet on loopback. See fleet.py.

Unlike the stand-in of the benchmarks, each member has sockets of its own, so that it can fail as a machine does: a
crashed member's ports are refused, and a silent member's kernel drops everything. The members do not gossip. They pass
the tests of `gossipctl status` as Serf's agents do, and answer queries as gossipd does.
"""

from __future__ import annotations

import base64
import ctypes
import math
import os
import socket
import struct
import zlib
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from multiprocessing.connection import Connection
from random import Random
from typing import Any

import trio

from gossipd.core.addresses import Address, pack_ip, unpack_ip
from gossipd.core.commands import ScriptResult
from gossipd.core.serf import messages as serf
from gossipd.core.serf.coordinates import DIMENSIONS, ORIGIN, Coordinate, distance_ns, encode_coordinate
from gossipd.core.serf.members.forget import FORGOTTEN
from gossipd.core.serf.queries.answers import spread_s
from gossipd.core.serf.queries.filters import Filters
from gossipd.core.serf.queries.repeats import reminded_id
from gossipd.core.serf.tags import encode_tags
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import ALIVE, address_of
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import USER, Ack, Alive, IndirectPing, Nack, Ping, PushPull, PushPullEntry, Suspect
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.secure import Keyring
from gossipd.core.wire.stream import StreamDecoder, encode_push_pull, seal_stream
from gossipd.daemon.gossip.exchange import read_message
from gossipd.daemon.system.process_limits import raise_file_limit
from gossipd.errors import WireError
from tests.support.crowd import serf_state
from tests.support.processes import GOSSIP_PORT, die_with_parent

SO_ATTACH_FILTER = 26  # Python has no name for this option of Linux.
PACKETS_PER_BATCH = 20
BATCH_PAUSE_S = 0.005
PROBE_INTERVAL_S = 1.0
ZONES = 3


class Condition(Enum):
    UP = auto()
    CRASHED = auto()  # Its ports are refused.
    SILENT = auto()  # Nothing comes back from its address.


@dataclass(frozen=True)
class Machine:
    """One member of a fleet. The third byte of its address is the number of its rack."""

    name: str
    host: str
    tags: dict[str, str]
    condition: Condition = Condition.UP
    incarnation: int = 1

    @property
    def address(self) -> Address:
        return self.host, GOSSIP_PORT

    def alive(self) -> Alive:
        meta = encode_tags(self.tags, 4)
        return Alive(self.incarnation, self.name, pack_ip(self.host), GOSSIP_PORT, meta, VERSIONS)

    def entry(self) -> PushPullEntry:
        alive = self.alive()
        return PushPullEntry(self.name, alive.addr, alive.port, alive.meta, self.incarnation, ALIVE, VERSIONS)


def coordinate_of(host: str) -> Coordinate:
    """Return the network coordinate of a machine. Racks lie close together, and zones about a millisecond apart."""
    *_, rack, slot = pack_ip(host)
    zone = rack % ZONES
    rng = Random(rack * 256 + slot)
    radius_s = 0.0002 + 0.0008 * zone + 0.00002 * (rack % 40) + rng.uniform(0.0, 0.0002)
    angle = 2.1 * zone + 0.03 * rack + rng.uniform(0.0, 0.1)
    plane = (radius_s * math.cos(angle), radius_s * math.sin(angle))
    return Coordinate(plane + (0.0,) * (DIMENSIONS - 2), error=0.2)


def uptime_of(name: str) -> str:
    """Return a line as `uptime` prints it, which differs between machines."""
    rng = Random(zlib.crc32(name.encode()))
    loads = ", ".join(f"{rng.uniform(0.0, 3.0):.2f}" for _ in range(3))
    since = f"{rng.randint(2, 210)} days, {rng.randint(1, 23):2}:{rng.randint(0, 59):02}"
    return f" 14:02:11 up {since},  0 users,  load average: {loads}"


class FleetStandIn:
    """Plays machines for the daemon at `daemon`, as `control` directs.

    Each request on `control` has new or changed machines, encoded messages, and their recipients. It is acknowledged
    when the machines are in their new condition and the messages have been sent.
    """

    def __init__(self, key: bytes, daemon: Address, control: Connection) -> None:
        self._key = base64.b64encode(key).decode()
        self._envelope = Envelope(Keyring([key]), b"", False, os.urandom)
        self._daemon = daemon
        self._control = control
        self._rng = Random(1)
        self._machines: dict[str, Machine] = {}
        self._udp: dict[str, socket.socket] = {}  # Only the machines that are up have an entry.
        self._sockets: dict[str, list[socket.socket]] = {}
        self._real_members: dict[str, PushPullEntry] = {}
        self._relays: dict[int, tuple[int, Address]] = {}  # The sequence number and the sender of indirect pings.
        self._broadcasts: set[tuple[int, int]] = set()
        self._answers: dict[tuple[int, int, str], list[bytes]] = {}  # By query and member.

    def serve(self) -> None:
        """Serve until the process is killed."""
        die_with_parent()
        os.setsid()  # Ctrl-C is meant for the parent.
        raise_file_limit()
        trio.run(self._run)

    async def _run(self) -> None:
        async with trio.open_nursery() as self._nursery:
            self._nursery.start_soon(self._probe_daemon)
            while True:
                await trio.lowlevel.wait_readable(self._control.fileno())
                machines, messages, recipients = self._control.recv()
                for machine in machines:
                    self._update(machine)
                for count, message in enumerate(messages, 1):
                    for recipient in recipients:
                        self._send(next(iter(self._udp)), message, recipient)
                    if count % PACKETS_PER_BATCH == 0:
                        await trio.sleep(BATCH_PAUSE_S)
                self._control.send(None)

    def _update(self, machine: Machine) -> None:
        """Give a machine the sockets that its condition calls for."""
        name = machine.name
        self._machines[name] = machine
        self._udp.pop(name, None)
        for sock in self._sockets.pop(name, []):
            trio.lowlevel.notify_closing(sock)
            sock.close()
        if machine.condition is Condition.CRASHED:
            return
        udp, tcp = self._sockets[name] = [_bind(machine, kind) for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)]
        tcp.listen()
        if machine.condition is Condition.UP:
            self._udp[name] = udp
            self._nursery.start_soon(self._serve_packets, name, udp)
            self._nursery.start_soon(self._serve_streams, tcp)

    def _up(self) -> list[Machine]:
        return [self._machines[name] for name in self._udp]

    def _send(self, sender: str, message: bytes, to: Address) -> None:
        if udp := self._udp.get(sender):
            udp.sendto(self._envelope.seal(message, False), to)

    async def _probe_daemon(self) -> None:
        """Ping the daemon as often as the members of a real cluster do."""
        while True:
            await trio.sleep(PROBE_INTERVAL_S)
            if self._udp:
                self._ping(self._rng.choice(self._up()), "", self._daemon)

    def _ping(self, sender: Machine, target: str, to: Address) -> int:
        seq = self._rng.getrandbits(31)
        self._send(sender.name, encode(Ping(seq, target, pack_ip(sender.host), GOSSIP_PORT, sender.name)), to)
        return seq

    # Packets

    async def _serve_packets(self, name: str, udp: socket.socket) -> None:
        with suppress(trio.ClosedResourceError):
            while udp.fileno() >= 0:
                await trio.lowlevel.wait_readable(udp)
                with suppress(OSError, WireError):
                    packet, source = udp.recvfrom(65536)
                    for part in self._envelope.open(packet)[0]:
                        message = serf.decode(part[1:]) if part[0] == USER else decode(part)
                        self._receive(self._machines[name], message, source)

    def _receive(self, machine: Machine, message: object, source: Address) -> None:
        match message:
            case Ping():
                self._nursery.start_soon(self._acknowledge, machine, message.seq, source)
            case IndirectPing():
                self._ping_for_peer(machine, message, source)
            case Ack() if message.seq in self._relays:
                seq, requester = self._relays.pop(message.seq)
                self._send(machine.name, encode(Ack(seq)), requester)
            case Suspect() if message.node in self._udp:
                suspect = self._machines[message.node]
                incarnation = max(suspect.incarnation, message.incarnation + 1)
                suspect = self._machines[suspect.name] = replace(suspect, incarnation=incarnation)
                self._send(suspect.name, encode(suspect.alive()), source)
            case serf.QueryMessage():
                self._receive_query(machine, message)

    async def _acknowledge(self, machine: Machine, seq: int, to: Address) -> None:
        coordinate = coordinate_of(machine.host)
        await trio.sleep(distance_ns(coordinate, ORIGIN) / 1e9)
        self._send(machine.name, encode(Ack(seq, encode_coordinate(coordinate))), to)

    def _ping_for_peer(self, helper: Machine, request: IndirectPing, source: Address) -> None:
        target = self._machines.get(request.node)
        if target is None or target.condition is Condition.UP:
            seq = self._ping(helper, request.node, address_of(request.target, request.port))
            self._relays[seq] = request.seq, source
        elif request.nack:
            self._send(helper.name, encode(Nack(request.seq, refused=target.condition is Condition.CRASHED)), source)

    # Queries

    def _receive_query(self, receiver: Machine, query: serf.QueryMessage) -> None:
        """Handle a query that has arrived at `receiver`. If it is gossip, it reaches all members."""
        reminded = reminded_id(query)
        id = query.id if reminded is None else reminded
        if query.flags & serf.NO_BROADCAST_FLAG:
            self._send_answers(receiver.name, query, id)
            reached = [receiver] if reminded is None else []
        else:
            reached = [] if (query.ltime, id) in self._broadcasts else self._up()
            self._broadcasts.add((query.ltime, id))
        filters = Filters(query.filters, work_max=10**7)
        recipients = [machine.name for machine in reached if filters.match(machine.name, machine.tags)]
        for name in recipients:
            if (query.ltime, id, name) not in self._answers:
                self._answers[query.ltime, id, name] = []
                self._nursery.start_soon(self._answer, name, query, spread_s(query, len(recipients)))

    async def _answer(self, name: str, query: serf.QueryMessage, within_s: float) -> None:
        await trio.sleep(self._rng.uniform(0.0, within_s))
        self._answers[query.ltime, query.id, name] = [
            bytes([USER]) + serf.encode_response(serf.QueryResponse(query.ltime, query.id, name, **fields))
            for fields in _answer_fields(name, query, self._key)
        ]
        self._send_answers(name, query, query.id)

    def _send_answers(self, name: str, query: serf.QueryMessage, id: int) -> None:
        for message in self._answers.get((query.ltime, id, name), []):
            self._send(name, message, (unpack_ip(query.addr), query.port))

    # Streams

    async def _serve_streams(self, tcp: socket.socket) -> None:
        with suppress(trio.ClosedResourceError):
            while tcp.fileno() >= 0:
                await trio.lowlevel.wait_readable(tcp)
                with suppress(OSError):
                    stream = trio.SocketStream(trio.socket.from_stdlib_socket(tcp.accept()[0]))
                    self._nursery.start_soon(self._serve_stream, stream)

    async def _serve_stream(self, stream: trio.SocketStream) -> None:
        """Reply to a ping or a push/pull."""
        async with stream:
            with suppress(trio.BrokenResourceError, WireError):
                request = await read_message(stream, StreamDecoder(self._envelope, dialled=False))
                if isinstance(request, Ping):
                    await stream.send_all(seal_stream(self._envelope, encode(Ack(request.seq)), dialled=False))
                elif isinstance(request, PushPull):
                    await stream.send_all(seal_stream(self._envelope, self._push_pull(request), dialled=False))

    def _push_pull(self, request: PushPull) -> bytes:
        """Note the real members in a peer's list, and return a list of them and of the machines that are up."""
        self._real_members = {entry.name: entry for entry in request.entries if entry.name not in self._machines}
        entries = [machine.entry() for machine in self._up()]
        real = [entry for entry in self._real_members.values() if entry.state == ALIVE]
        return encode_push_pull(False, entries + real, serf_state(entries))


def _answer_fields(name: str, query: serf.QueryMessage, key: str) -> list[dict[str, Any]]:
    """Return the fields of each packet with which the member `name` answers. Its only handler is for `uptime`."""
    ack: dict[str, Any] = {"flags": serf.ACK_FLAG}
    if query.name == "uptime":
        result = ScriptResult(0, 0.01) if query.results else None
        response = {"payload": f"{uptime_of(name)}\n".encode(), "result": result, "no_answer": query.results}
        return [ack | {"running": query.results}, response]
    if query.name == serf.PING and (query.payload or query.forget):
        return [{"payload": FORGOTTEN}]
    if query.name == "_serf_list-keys":
        return [{"payload": serf.encode_key_response(serf.KeyResponse(True, keys=[key], primary=key))}]
    return [ack | {"no_answer": True}]


def _bind(machine: Machine, kind: int) -> socket.socket:
    """Return a socket at the machine's address. If the machine is silent, the kernel drops all that arrives there."""
    sock = socket.socket(socket.AF_INET, kind)
    sock.setblocking(False)
    if kind == socket.SOCK_STREAM:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if machine.condition is Condition.SILENT:
        accept_nothing = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # This is BPF's `ret #0`.
        sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(accept_nothing)))
    sock.bind(machine.address)
    return sock
