"""Sockets for gossip and DNS: a non-blocking UDP socket, a TCP listener on the same port, and outgoing connections.

Tests substitute in-memory versions of `UdpPort`, `TcpListener` and `Connect`.
"""

from __future__ import annotations

import errno
import fcntl
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

import trio

from gossipd.core.addresses import ANY_IP6, Address, format_address, pack_ip
from gossipd.daemon.net.interfaces import LINK_LOCAL_PREFIXES
from gossipd.daemon.system.systemd import SocketStore
from gossipd.errors import GossipdError

DATAGRAM_BYTES_MAX = 65536  # This is the size of memberlist's receive buffer.
BATCH_MAX = 64  # After this many datagrams, other tasks get to run.
REFUSALS_MAX = 64  # At most this many entries of the error queue are read in one call.
RECEIVE_BUFFER_BYTES = 4 << 20  # We request this size, and the kernel caps it at net.core.rmem_max.
CLIENT_BUFFER_BYTES = 64 * 1024  # The kernel would let each buffer of a client's connection grow to megabytes.
BACKLOG = 1024  # This many connections may wait to be accepted.
FIRST_BYTE_WAIT_S = 3
"""The kernel holds a connection back until its first data arrives, at most for so long. When hundreds of members
connect at once, those that are about to send their requests would otherwise displace each other
(see stream_admission.py)."""
SEGMENT_BYTES = 1220
"""The maximum TCP segment size of gossip streams, in both directions. With its headers, a segment fits into the 1280
bytes that every IPv6 link carries. Larger segments would stall a stream on a path that silently drops them."""
PORT_TRIES_MAX = 20  # For port 0, this limits the attempts to find a port that is free for both UDP and TCP.

# These values come from linux/in.h, linux/in6.h, linux/errqueue.h and linux/sockios.h. Python has no names for them.
_IP_RECVERR = 11
_IPV6_RECVERR = 25
_SIOCGSTAMP = 0x8906
_TIMEVAL = struct.Struct("ll")  # The fields are seconds and microseconds.
_ORIGIN_ICMP = 2
_ORIGIN_ICMP6 = 3
_SOCK_EXTENDED_ERR = struct.Struct("=IBBBBII")  # The fields are errno, origin, type, code, pad, info and data.

# These are the origin, type and code of "port unreachable" in ICMP and in ICMPv6.
_PORT_UNREACHABLE = ((_ORIGIN_ICMP, 3, 3), (_ORIGIN_ICMP6, 1, 4))
# These are the level and type of the ancillary data that holds a struct sock_extended_err.
_ERROR_MESSAGE_TYPES = ((socket.IPPROTO_IP, _IP_RECVERR), (socket.IPPROTO_IPV6, _IPV6_RECVERR))
_ANCILLARY_BYTES_MAX = 512
_IPV4_MAPPED_PREFIX = "::ffff:"

_PER_DATAGRAM_ERRNOS = frozenset(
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
"""The errors that concern only one datagram. Any other error means that the socket itself is broken."""


Connect = Callable[[Address], Awaitable[trio.abc.Stream]]
"""A function that opens a TCP connection to an address. It raises OSError if that fails."""


class UdpPort:
    """A bound UDP socket. It also reports the ICMP errors that its datagrams cause.

    Only `wait` is asynchronous. Plain non-blocking calls after one wait cost 10 µs per datagram, whereas awaiting each
    datagram costs 35 µs.
    """

    def __init__(self, sock: socket.socket) -> None:
        self.counters: Counter[str] = Counter()
        self._adopt(sock)

    def _adopt(self, sock: socket.socket) -> None:
        """Configure `sock` with a large receive buffer and an error queue, and make it the current socket."""
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._v6 = sock.family == socket.AF_INET6
        sock.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        if self._v6:
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
        self._sock = sock
        # Caching the bound methods saves a lookup for each packet.
        self._recvfrom = sock.recvfrom
        self._sendto = sock.sendto
        self.address: Address = from_sockaddr(sock.getsockname())
        self.has_errors = False  # This is True if the error queue may have entries for `refusals` to read.
        self._emptied_at = -inf  # No datagram was waiting at this monotonic time.
        self.last_age_s()  # The kernel records arrival times only after the first request for one.

    def move(self, address: Address, store: SocketStore | None = None) -> None:
        """Replace the socket with one bound to `address`. On failure, keep the old one and raise GossipdError."""
        old_socket = self._sock
        self._adopt(_get_bound_socket(socket.SOCK_DGRAM, address, store))
        trio.lowlevel.notify_closing(old_socket)
        old_socket.close()

    async def wait(self) -> None:
        """Wait until a datagram or an error is queued, or until `move` replaces the socket."""
        with suppress(trio.ClosedResourceError):
            await trio.lowlevel.wait_readable(self._sock)

    def drain(self, receive: Callable[[bytes, Address], None], should_pause: Callable[[], bool] | None = None) -> int:
        """Call `receive(data, source)` for each waiting datagram, up to BATCH_MAX. Return the number of reads made.

        The batch also ends if `should_pause` returns True after a datagram.
        """
        recvfrom = self._recvfrom
        v6 = self._v6
        started_at = time.monotonic()
        for count in range(BATCH_MAX):
            try:
                data, source = recvfrom(DATAGRAM_BYTES_MAX)
            except BlockingIOError:
                if count == 0:
                    self.has_errors = True  # The socket was readable without a datagram, so an error is queued.
                self._emptied_at = started_at
                return count
            except OSError as error:
                self._note_error(error)
                continue
            receive(data, from_sockaddr(source) if v6 else source)
            if should_pause and should_pause():
                return count + 1
        return BATCH_MAX

    def last_age_s(self) -> float:
        """Return how long ago the datagram that was read last arrived, or 0 if that is unknown.

        The kernel records wall time, which may jump. The time since the socket was last empty limits that error.
        """
        try:
            seconds, microseconds = _TIMEVAL.unpack(fcntl.ioctl(self._sock, _SIOCGSTAMP, bytes(_TIMEVAL.size)))
        except OSError:
            return 0.0
        return min(time.time() - float(seconds + microseconds / 1e6), time.monotonic() - self._emptied_at)

    def send(self, data: bytes, to: Address) -> str:
        """Send a datagram without blocking. Return "" on success. Otherwise count the failure and return its name.

        Raises OSError only if the socket itself is broken.
        """
        if self._v6 and ":" not in to[0]:
            to = (_IPV4_MAPPED_PREFIX + to[0], to[1])
        try:
            self._sendto(data, to)
        except BlockingIOError:
            self.counters["send buffer full"] += 1
            return "send buffer full"
        except OSError as error:
            self._note_error(error)
            return self._send_again(data, to)
        return ""

    def _send_again(self, data: bytes, to: Address) -> str:
        """Retry a failed send once, and return the result as `send` does.

        The first error may have belonged to an earlier datagram, because IP_RECVERR reports errors late (see ip(7)).
        """
        try:
            self._sendto(data, to)
        except OSError as error:
            if error.errno not in _PER_DATAGRAM_ERRNOS and not isinstance(error, (BlockingIOError, socket.gaierror)):
                raise
            name = errno.errorcode.get(error.errno or 0, "address family")
            self.counters["send " + name] += 1
            return name
        return ""

    def _note_error(self, error: OSError) -> None:
        """Note that the error queue needs reading. Re-raise `error` if it means that the socket itself is broken."""
        if error.errno not in _PER_DATAGRAM_ERRNOS and not isinstance(error, socket.gaierror):
            raise error
        self.has_errors = True

    def refusals(self) -> list[Address]:
        """Read the error queue, and return the addresses that responded to a datagram with ICMP "port unreachable".

        If entries may remain after REFUSALS_MAX of them, `has_errors` stays True.
        """
        refused: list[Address] = []
        for _ in range(REFUSALS_MAX):
            try:
                _, ancillary, _, destination = self._sock.recvmsg(0, _ANCILLARY_BYTES_MAX, socket.MSG_ERRQUEUE)
            except OSError:
                self.has_errors = False
                return refused
            for level, kind, data in ancillary:
                if (level, kind) in _ERROR_MESSAGE_TYPES and destination and is_port_unreachable(data, destination[0]):
                    refused.append(from_sockaddr(destination))
        self.has_errors = True
        return refused

    def close(self) -> None:
        self._sock.close()


def is_port_unreachable(extended_error: bytes, destination: str) -> bool:
    """Return True if a struct sock_extended_err reports "port unreachable" from the host `destination` itself.

    The structure is followed by the address of the ICMP message's sender. A firewall that rejects a packet on behalf of
    a host gives its own address there, and that is no evidence about the host.
    """
    offender = extended_error[_SOCK_EXTENDED_ERR.size :]
    if len(offender) < 8:  # This is too short for the family, port and address of a struct sockaddr_in.
        return False
    error_number, origin, icmp_type, icmp_code, *_ = _SOCK_EXTENDED_ERR.unpack_from(extended_error)
    if error_number != errno.ECONNREFUSED or (origin, icmp_type, icmp_code) not in _PORT_UNREACHABLE:
        return False
    family = int.from_bytes(offender[:2], sys.byteorder)
    offender_ip = offender[4:8] if family == socket.AF_INET else offender[8:24]
    return offender_ip == pack_ip(destination)


def from_sockaddr(sockaddr: Any) -> Address:
    """Convert an address tuple of the socket module to (host, port).

    An IPv4-mapped address becomes plain IPv4, and the scope ID of a link-local address is appended to the host as `%N`.
    """
    if len(sockaddr) == 2:
        return sockaddr[0], sockaddr[1]
    host, port, _, scope = sockaddr
    if host.startswith(_IPV4_MAPPED_PREFIX) and "." in host:
        return host[len(_IPV4_MAPPED_PREFIX) :], port
    if scope and "%" not in host:
        return f"{host}%{scope}", port
    return host, port


def _to_sockaddr(address: Address) -> tuple[Any, ...]:
    """Convert `address` to a tuple for `bind`. A scope `%N` moves to its own field, since Python ignores the suffix."""
    host, _, scope = address[0].partition("%")
    return (host, address[1], 0, int(scope)) if scope.isdecimal() else address


class TcpListener:
    """A listening TCP socket that can move to another address while a task waits in `accept`."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        with suppress(OSError):  # Some emulations of Linux lack this option, and the daemon works without it.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, FIRST_BYTE_WAIT_S)
        sock.listen(BACKLOG)
        self.address: Address = from_sockaddr(sock.getsockname())
        self._sock = trio.socket.from_stdlib_socket(sock)

    def move(self, address: Address, store: SocketStore | None = None) -> None:
        """Replace the socket with one listening on `address`. On failure, keep the old one and raise GossipdError."""
        old_socket = self._sock
        replacement = bind_tcp(address, store)
        self._sock = replacement._sock
        self.address = replacement.address
        old_socket.close()

    async def accept(self) -> tuple[trio.abc.Stream, Address]:
        """Wait for the next connection, and return it with the peer's address. Raises OSError, such as EMFILE."""
        listening = self._sock
        try:
            sock, peer = await listening.accept()
        except trio.ClosedResourceError:
            if listening is self._sock:
                raise
            return await self.accept()  # `move` has replaced the socket.
        return trio.SocketStream(sock), from_sockaddr(peer)

    def close(self) -> None:
        self._sock.close()


def limit_buffers(stream: trio.abc.Stream) -> None:
    """Limit the kernel's memory for the connection of a client."""
    if isinstance(stream, trio.SocketStream):
        for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
            stream.setsockopt(socket.SOL_SOCKET, option, CLIENT_BUFFER_BYTES)


async def connect_tcp(to: Address) -> trio.abc.Stream:
    """Open a TCP connection to a numeric address, with segments of at most SEGMENT_BYTES. Raises OSError."""
    family = socket.AF_INET6 if ":" in to[0] else socket.AF_INET
    sock = trio.socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        # This lets a server bind the source port, which the kernel may have chosen while that server was stopped.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        await sock.connect(to)
    except BaseException:
        sock.close()
        raise
    return trio.SocketStream(sock)


def connector(bound: Address) -> Connect:
    """Return the function that opens TCP connections for a node whose sockets are bound to `bound`.

    The protocol carries addresses without scopes. So a node at a link-local IPv6 address assumes that link-local peers
    are on its own link, and adds its scope to their addresses. For UDP, the kernel does this itself.
    """
    scope = bound[0].partition("%")[2]

    async def connect_on_own_link(to: Address) -> trio.abc.Stream:
        """Connect to `to`, adding this node's scope if it is a link-local IPv6 address without one."""
        host, port = to
        needs_scope = host.startswith(LINK_LOCAL_PREFIXES) and ":" in host and "%" not in host
        return await connect_tcp((f"{host}%{scope}", port) if needs_scope else to)

    return connect_on_own_link if scope else connect_tcp


class BindError(GossipdError):
    """A socket could not be bound. `number` is the errno, if there is one."""

    def __init__(self, message: str, number: int | None) -> None:
        super().__init__(message)
        self.number = number


def bind_tcp(address: Address, store: SocketStore | None = None) -> TcpListener:
    """Return a TCP listener on `address`, reusing a matching socket from `store`. Raises GossipdError."""
    return TcpListener(_get_bound_socket(socket.SOCK_STREAM, address, store))


def bind_gossip(address: Address, store: SocketStore | None = None) -> tuple[UdpPort, TcpListener]:
    """Bind a UDP socket and a TCP listener to the same port, reusing matching sockets from `store`.

    Port 0 selects any port that is free for both. Raises GossipdError.
    """
    attempts = 1 if address[1] else PORT_TRIES_MAX
    for _ in range(attempts):
        udp = _get_bound_socket(socket.SOCK_DGRAM, address, store)
        try:
            listener = bind_tcp((address[0], udp.getsockname()[1]), store)
        except GossipdError:
            udp.close()
            if address[1]:
                raise
            continue
        return UdpPort(udp), listener
    raise GossipdError(f"cannot bind {format_address(address)}: no port is free for both UDP and TCP")


def is_address_missing(host: str) -> bool:
    """Return True if the kernel refuses to bind a socket to `host` because the machine does not have that address."""
    try:
        create_and_bind(socket.SOCK_DGRAM, (host, 0)).close()
    except OSError as error:
        return error.errno in (errno.EADDRNOTAVAIL, errno.ENODEV)
    return False


def is_bound(sock: socket.socket, address: Address) -> bool:
    """Return True if `sock` is bound to `address`. Port 0 matches any port."""
    host, port = from_sockaddr(sock.getsockname())
    return host == address[0] and address[1] in (0, port)


def _get_bound_socket(kind: int, address: Address, store: SocketStore | None) -> socket.socket:
    """Return a socket of the type `kind` that is bound to `address`: the one in `store` if it matches, or a new one.

    Raises GossipdError.
    """
    transport = "TCP" if kind == socket.SOCK_STREAM else "UDP"
    try:
        return (store or SocketStore()).get(
            transport.lower(), partial(is_bound, address=address), partial(create_and_bind, kind, address)
        )
    except OSError as error:
        reason = error.strerror or str(error)
        if error.errno == errno.EINVAL and address[0].startswith("fe80:") and "%" not in address[0]:
            reason = f"a link-local address needs its interface, as in {address[0]}%eth0"
        raise BindError(f"cannot bind {format_address(address)} ({transport}): {reason}", error.errno) from None


def create_and_bind(kind: int, address: Address) -> socket.socket:
    """Create a socket of the type `kind` and bind it. The IPv6 wildcard also accepts IPv4. Raises OSError."""
    v6 = ":" in address[0]
    sock = socket.socket(socket.AF_INET6 if v6 else socket.AF_INET, kind)
    try:
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if v6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address[0] != ANY_IP6)
        sock.bind(_to_sockaddr(address))
    except BaseException:
        sock.close()
        raise
    return sock
