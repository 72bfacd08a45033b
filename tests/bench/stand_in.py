"""One process that stands in for a large encrypted cluster on loopback.

It replies to push/pulls with the whole list, compressed as Serf's agents do, and acknowledges queries and pings, by UDP
and by TCP, for all members. They also ping on request, so `gossipctl status` finds all paths in order.
It gossips only what a benchmark asks for.
"""

from __future__ import annotations

import multiprocessing
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count

from gossipd.core.addresses import Address, format_address, unpack_ip
from gossipd.core.serf import messages as serf
from gossipd.core.serf.tags import TAGS_SINCE, decode_tags, encode_tags
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import (
    ACK,
    INDIRECT_PING,
    PING,
    USER,
    Ack,
    Alive,
    IndirectPing,
    Message,
    Ping,
    PushPull,
    PushPullEntry,
)
from gossipd.core.wire.packet import Envelope, wrap_compressed
from gossipd.core.wire.secure import Keyring
from gossipd.core.wire.stream import StreamDecoder, encode_push_pull, seal_stream
from gossipd.errors import WireError
from tests.support.crowd import address, crowd, serf_state
from tests.support.processes import WAIT_S, die_with_parent, reserve_port

IP_PKTINFO = 8  # Python 3.11 has no name for this option of Linux.
ACKS_PER_BATCH = 20
BATCH_PAUSE_S = 0.002  # The acks of a query are spread as those of gossipd's members are: 0.1 ms for each member.
RELAYED_SEQ_MIN = 1 << 31  # A subclass may use the lower numbers for its own pings.

Ancillary = list[tuple[int, int, bytes]]


class StandIn:
    """A cluster of `members` nodes, which all use one port and the encryption key `key`."""

    def __init__(self, members: int, key: bytes, shared_tags: dict[str, str] | None = None) -> None:
        self._port = reserve_port()
        entries = self._name(crowd(members, port=self._port, shared_tags=shared_tags))
        self.entries = entries
        self.seed = format_address(address(entries[0]))
        self._names = {address(entry)[0]: entry.name for entry in entries}
        self._envelope = Envelope(Keyring([key]), b"", False, os.urandom)
        self._relays: dict[int, tuple[int, Address]] = {}  # The request and its sender, for each ping on request.
        self._relayed_seqs = count(RELAYED_SEQ_MIN)
        push_pull = wrap_compressed(encode_push_pull(False, entries, self._serf_state()))
        self._push_pull = seal_stream(self._envelope, push_pull, dialled=False)

    def _name(self, entries: list[PushPullEntry]) -> list[PushPullEntry]:
        """Return the entries with their final names."""
        return entries

    def _serf_state(self) -> bytes:
        """Return Serf's part of the push/pulls."""
        return serf_state(self.entries)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Serve in a child process for the duration of the block."""
        with self._bind(socket.SOCK_DGRAM) as udp, self._bind(socket.SOCK_STREAM) as tcp:
            udp.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
            tcp.listen(socket.SOMAXCONN)
            process = multiprocessing.get_context("fork").Process(target=self._serve, args=(udp, tcp))
            process.start()
        try:
            yield
        finally:
            process.kill()
            process.join()

    def dial(self, to: Address) -> None:
        """Start a push/pull with the node at `to`, and read its reply."""
        with socket.create_connection(to, WAIT_S) as connection:
            connection.sendall(self._push_pull)
            _read_frame(connection)

    def change_tags(self, to: Address, index: int, tags: dict[str, str]) -> None:
        """Announce to the node at `to` that a member has set these tags. Push/pulls keep the older incarnation."""
        entry = self.entries[index]
        entry.incarnation += 1
        entry.meta = encode_tags({**decode_tags(entry.meta), **tags}, TAGS_SINCE)
        alive = Alive(entry.incarnation, entry.name, entry.addr, entry.port, entry.meta, entry.vsn)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.bind((address(entry)[0], 0))
            udp.sendto(self._envelope.seal(encode(alive), False), to)

    def _bind(self, kind: int) -> socket.socket:
        """Return a socket for the cluster's port on all addresses of the loopback interface, and on no others."""
        sock = socket.socket(socket.AF_INET, kind)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        sock.bind(("", self._port))
        return sock

    def _serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Respond to packets and streams until the process is killed."""
        die_with_parent()
        threading.Thread(target=self._serve_streams, args=(tcp,), daemon=True).start()
        seen: set[int] = set()
        while True:
            packet, ancillary, _, source = udp.recvmsg(65536, 64)
            for part in self._envelope.open(packet)[0]:
                if part[0] in (PING, INDIRECT_PING, ACK):
                    self._take_part_in_probe(udp, decode(part), ancillary, source)
                elif part[0] == USER and isinstance(query := serf.decode(part[1:]), serf.QueryMessage):
                    if query.flags & serf.NO_BROADCAST_FLAG:
                        self._acknowledge(udp, query, [self._receiver(ancillary)])
                    elif query.flags & serf.ACK_FLAG and query.id not in seen:
                        seen.add(query.id)
                        threading.Thread(target=self._acknowledge, args=(udp, query, [*self._names.values()])).start()

    def _receiver(self, ancillary: Ancillary) -> str:
        """Return the name of the member at which a packet has arrived."""
        return self._names[unpack_ip(ancillary[0][2][-4:])]

    def _take_part_in_probe(self, udp: socket.socket, message: Message, ancillary: Ancillary, source: Address) -> None:
        """Acknowledge a ping, send one on request, or pass on the ack of that."""

        def send(reply: Ack | Ping, to: Address) -> None:
            # The ancillary data makes the packet come from the address at which `message` has arrived.
            udp.sendmsg([self._envelope.seal(encode(reply), False)], ancillary, 0, to)

        match message:
            case Ping():
                send(Ack(message.seq), source)
            case IndirectPing():
                seq = next(self._relayed_seqs)
                self._relays[seq] = message.seq, source
                ping = Ping(seq, message.node, source_node=self._receiver(ancillary))
                send(ping, (unpack_ip(message.target), message.port))
            case Ack() if message.seq in self._relays:
                seq, requester = self._relays.pop(message.seq)
                send(Ack(seq), requester)

    def _acknowledge(self, udp: socket.socket, query: serf.QueryMessage, names: list[str]) -> None:
        """Send an ack of `query` from each of these members, which also says that no response will follow."""
        for number, name in enumerate(names, 1):
            ack = serf.encode_response(serf.QueryResponse(query.ltime, query.id, name, serf.ACK_FLAG, no_answer=True))
            udp.sendto(self._envelope.seal(bytes([USER]) + ack, False), (unpack_ip(query.addr), query.port))
            if number % ACKS_PER_BATCH == 0:
                time.sleep(BATCH_PAUSE_S)

    def _serve_streams(self, tcp: socket.socket) -> None:
        while True:
            with tcp.accept()[0] as connection, suppress(OSError, WireError):
                decoder = StreamDecoder(self._envelope, dialled=False)
                decoder.feed(_read_frame(connection))
                while decoder.advance():
                    pass
                connection.sendall(self._reply(decoder.message))

    def _reply(self, request: Message | None) -> bytes:
        """Return the reply on a stream: an ack for a ping, the list for a push/pull, and otherwise nothing."""
        if isinstance(request, Ping):
            return seal_stream(self._envelope, encode(Ack(request.seq)), dialled=False)
        return self._push_pull if isinstance(request, PushPull) else b""


def _read_frame(connection: socket.socket) -> bytes:
    """Read one encrypted message, which states its length. Raises OSError if it is incomplete."""
    with connection.makefile("rb") as stream:
        header = stream.read(5)
        length = int.from_bytes(header[1:], "big")
        if not length or len(box := stream.read(length)) < length:
            raise ConnectionError("the stream ended early")
    return header + box
