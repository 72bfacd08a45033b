"""Gossip sockets: UDP without blocking, TCP streams. Tests replace `UdpPort`, `TcpListener` and `Connect`."""

from __future__ import annotations

import errno
import socket
import struct
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from gossipd.core.addresses import Address, format_address
from gossipd.daemon.net.interfaces import LINK_LOCAL
from gossipd.daemon.system.systemd import SocketStore
from gossipd.errors import GossipdError

DATAGRAM_BYTES_MAX = 65536  # what memberlist reads
BATCH_MAX = 64  # datagrams taken before other tasks get a turn
REFUSALS_MAX = 64  # entries of the error queue taken at a time
RECEIVE_BUFFER_BYTES = 4 << 20  # asked for; the kernel gives at most net.core.rmem_max
BACKLOG = 1024  # connections that may wait for accept
SEGMENT_BYTES = 1220
"""Of gossip streams, in both directions. With its headers it fits into 1280 bytes, which every IPv6 link carries: where
a path silently drops longer packets, a stream would stand still."""
PORT_TRIES_MAX = 20  # when any port will do

# linux/in.h, linux/in6.h, linux/errqueue.h: Python has no names for them.
_IP_RECVERR, _IPV6_RECVERR = 11, 25
_SOCK_EXTENDED_ERR = struct.Struct("=IBBBBII")  # errno, origin, type, code, pad, info, data
_ORIGIN_ICMP, _ORIGIN_ICMP6 = 2, 3
_MAPPED = "::ffff:"

_SOFT = frozenset(
    {
        errno.ECONNREFUSED,
        errno.EHOSTUNREACH,
        errno.ENETUNREACH,
        errno.EHOSTDOWN,
        errno.ENETDOWN,
        errno.EACCES,
        errno.EPERM,
        errno.EMSGSIZE,
        errno.ENOPROTOOPT,
        errno.EPROTO,
        errno.ENOBUFS,
        errno.ENOMEM,
        errno.ETIMEDOUT,
        errno.EAFNOSUPPORT,
        errno.EOPNOTSUPP,
        errno.ENONET,
        errno.EADDRNOTAVAIL,
        errno.EINVAL,
    }
)
"""Errors that concern one datagram only. Any other error means that the socket itself is broken."""


Connect = Callable[[Address], Awaitable[trio.abc.Stream]]
"""Dial by TCP. Raises OSError."""


class UdpPort:
    """A bound UDP socket.

    Plain non-blocking calls after one `wait_readable` cost 10 µs a datagram where an await for each costs 35.
    """

    def __init__(self, sock: socket.socket) -> None:
        self.counters: Counter[str] = Counter()
        self._use(sock)

    def _use(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._v6 = sock.family == socket.AF_INET6
        sock.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        if self._v6:
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
        self._sock, self._recvfrom, self._sendto = sock, sock.recvfrom, sock.sendto
        self.address: Address = plain_source(sock.getsockname())
        self.has_errors = False  # the error queue is worth reading

    def move(self, address: Address, store: SocketStore | None = None) -> None:
        """Use another socket from now on. Raises GossipdError."""
        before, sock = self._sock, _bound(socket.SOCK_DGRAM, address, store)
        self._use(sock)
        trio.lowlevel.notify_closing(before)
        before.close()

    async def wait(self) -> None:
        """Until `drain` or `refusals` has something."""
        with suppress(trio.ClosedResourceError):  # it has moved
            await trio.lowlevel.wait_readable(self._sock)

    def drain(self, receive: Callable[[bytes, Address], None]) -> int:
        """Pass waiting datagrams to `receive`, at most BATCH_MAX. Returns how many."""
        recvfrom, v6 = self._recvfrom, self._v6
        for count in range(BATCH_MAX):
            try:
                data, source = recvfrom(DATAGRAM_BYTES_MAX)
            except BlockingIOError:
                if count == 0:
                    self.has_errors = True  # readable without a datagram: an error is queued
                return count
            except OSError as error:
                self._pending(error)
                continue
            receive(data, plain_source(source) if v6 else source)
        return BATCH_MAX

    def send(self, data: bytes, to: Address) -> str:
        """Send without waiting. Returns why the datagram could not be sent, or ""; failures are counted."""
        if self._v6 and ":" not in to[0]:
            to = (_MAPPED + to[0], to[1])
        try:
            self._sendto(data, to)
        except BlockingIOError:
            self.counters["send buffer full"] += 1
            return "send buffer full"
        except OSError as error:
            self._pending(error)
            return self._send_again(data, to)
        return ""

    def _send_again(self, data: bytes, to: Address) -> str:
        """The first error may have been an older datagram's, reported late (ip(7), IP_RECVERR)."""
        try:
            self._sendto(data, to)
        except OSError as error:
            if error.errno not in _SOFT and not isinstance(error, (BlockingIOError, socket.gaierror)):
                raise
            name = errno.errorcode.get(error.errno or 0, "address family")
            self.counters["send " + name] += 1
            return name
        return ""

    def _pending(self, error: OSError) -> None:
        if error.errno not in _SOFT and not isinstance(error, socket.gaierror):
            raise error
        self.has_errors = True

    def refusals(self) -> list[Address]:
        """Addresses that answered one of our datagrams with "port unreachable"."""
        self.has_errors = False
        return list(self._read_errors())

    def _read_errors(self) -> Iterator[Address]:
        for _ in range(REFUSALS_MAX):
            try:
                _, ancillary, _, to = self._sock.recvmsg(0, 512, socket.MSG_ERRQUEUE)
            except OSError:
                return
            for level, kind, data in ancillary:
                if (level, kind) in ((socket.IPPROTO_IP, _IP_RECVERR), (socket.IPPROTO_IPV6, _IPV6_RECVERR)):
                    if to and port_unreachable(data, to[0]):
                        yield plain_source(to)
        self.has_errors = True

    def close(self) -> None:
        self._sock.close()


def port_unreachable(data: bytes, to: str) -> bool:
    """Does this sock_extended_err say "port unreachable", and does the host `to` say so itself?

    A firewall between us that rejects on behalf of a host names itself as the offender: no evidence of anything.
    """
    if len(data) < _SOCK_EXTENDED_ERR.size + 8:
        return False
    number, origin, kind, code, *_ = _SOCK_EXTENDED_ERR.unpack_from(data)
    if number != errno.ECONNREFUSED or (origin, kind, code) not in ((_ORIGIN_ICMP, 3, 3), (_ORIGIN_ICMP6, 1, 4)):
        return False
    offender = data[_SOCK_EXTENDED_ERR.size :]
    family = int.from_bytes(offender[:2], sys.byteorder)
    raw = offender[4:8] if family == socket.AF_INET else offender[8:24]
    return raw == _pack(to)


def plain_source(name: Any) -> Address:
    """Our form of a socket name: IPv4-mapped as IPv4, the scope of a link-local address as `%N` behind the host."""
    if len(name) == 2:
        return name[0], name[1]
    host, port, _, scope = name
    if host.startswith(_MAPPED) and "." in host:
        return host[len(_MAPPED) :], port
    return (f"{host}%{scope}" if scope and "%" not in host else host), port


def with_scope(address: Address) -> tuple[Any, ...]:
    """The socket name for `address`: Python ignores a scope behind the host."""
    host, _, scope = address[0].partition("%")
    return (host, address[1], 0, int(scope)) if scope.isdecimal() else address


def _pack(host: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host.partition("%")[0])


class TcpListener:
    """A listening socket."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        sock.listen(BACKLOG)
        self.address: Address = plain_source(sock.getsockname())
        self._sock = trio.socket.from_stdlib_socket(sock)

    def move(self, address: Address, store: SocketStore | None = None) -> None:
        """As `UdpPort.move`."""
        before, after = self._sock, bind_tcp(address, store)
        self._sock, self.address = after._sock, after.address
        before.close()

    async def accept(self) -> tuple[trio.abc.Stream, Address]:
        """The next connection. Raises OSError, EMFILE for one."""
        listening = self._sock
        try:
            sock, name = await listening.accept()
        except trio.ClosedResourceError:
            if listening is self._sock:
                raise
            return await self.accept()  # it has moved
        return trio.SocketStream(sock), plain_source(name)

    def close(self) -> None:
        self._sock.close()


async def connect_tcp(to: Address) -> trio.abc.Stream:
    family = socket.AF_INET6 if ":" in to[0] else socket.AF_INET
    sock = trio.socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        await sock.connect(to)
    except BaseException:
        sock.close()
        raise
    return trio.SocketStream(sock)


def connector(bound: Address) -> Connect:
    """`connect_tcp` for a node that is bound there. At a link-local address, it reaches others on the same link: the
    protocol has no scopes. For UDP the kernel knows that by itself."""
    scope = bound[0].partition("%")[2]

    async def connect(to: Address) -> trio.abc.Stream:
        near = to[0].startswith(LINK_LOCAL) and ":" in to[0] and "%" not in to[0]
        return await connect_tcp((f"{to[0]}%{scope}", to[1]) if near else to)

    return connect if scope else connect_tcp


def bind_tcp(address: Address, store: SocketStore | None = None) -> TcpListener:
    """Raises GossipdError with a sentence."""
    return TcpListener(_bound(socket.SOCK_STREAM, address, store))


def bind_gossip(address: Address, store: SocketStore | None = None) -> tuple[UdpPort, TcpListener]:
    """One port number for datagrams and streams. Port 0 takes any that is free for both. Raises GossipdError."""
    for _ in range(1 if address[1] else PORT_TRIES_MAX):
        udp = _bound(socket.SOCK_DGRAM, address, store)
        try:
            listener = bind_tcp((address[0], udp.getsockname()[1]), store)
        except GossipdError:
            udp.close()
            if address[1]:
                raise
            continue
        return UdpPort(udp), listener
    raise GossipdError(f"cannot bind {format_address(address)}: no port is free for both UDP and TCP")


def is_bound(sock: socket.socket, address: Address) -> bool:
    """Port 0 is any port."""
    host, port = plain_source(sock.getsockname())
    return host == address[0] and address[1] in (0, port)


def _bound(kind: int, address: Address, store: SocketStore | None) -> socket.socket:
    """Raises GossipdError."""
    transport = "TCP" if kind == socket.SOCK_STREAM else "UDP"
    try:
        return (store or SocketStore()).get(
            transport.lower(), partial(is_bound, address=address), partial(_bind, kind, address)
        )
    except OSError as error:
        reason = error.strerror or str(error)
        if error.errno == errno.EINVAL and address[0].startswith("fe80:") and "%" not in address[0]:
            reason = f"a link-local address needs its interface, as in {address[0]}%eth0"
        raise GossipdError(f"cannot bind {format_address(address)} ({transport}): {reason}") from None


def _bind(kind: int, address: Address) -> socket.socket:
    v6 = ":" in address[0]
    sock = socket.socket(socket.AF_INET6 if v6 else socket.AF_INET, kind)
    try:
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if v6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address[0] != "::")
        sock.bind(with_scope(address))
    except BaseException:
        sock.close()
        raise
    return sock
