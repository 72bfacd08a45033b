"""The gossip sockets on loopback. Fake sockets provide the errors that the kernel cannot be made to produce."""

from __future__ import annotations

import errno
import socket
import struct
import time
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.core.addresses import Address
from gossipd.daemon.net import sockets as net
from gossipd.daemon.net.interfaces import ipv6_addresses
from gossipd.daemon.net.sockets import (
    BATCH_MAX,
    PORT_TRIES_MAX,
    RECEIVE_BUFFER_BYTES,
    REFUSALS_MAX,
    SEGMENT_BYTES,
    UdpPort,
    bind_gossip,
    connect_tcp,
    from_sockaddr,
)
from gossipd.daemon.system import systemd
from gossipd.errors import GossipdError
from tests.support.processes import reserve_port
from tests.support.require import need
from tests.support.virtual import in_real_time, in_virtual_time, until

LOOPBACK = ("127.0.0.1", 0)


def has_ipv6() -> bool:
    return ("lo", "::1") in ipv6_addresses()


def bound(host: str = "127.0.0.1") -> tuple[UdpPort, net.TcpListener]:
    if ":" in host:
        need(has_ipv6(), "IPv6 sockets: no IPv6 here")
    return bind_gossip((host, 0))


def received(port: UdpPort) -> list[tuple[bytes, Address]]:
    got: list[tuple[bytes, Address]] = []
    port.drain(lambda data, source: got.append((data, source)))
    return got


async def refusals_at(port: UdpPort, to: Address) -> list[Address]:
    """Send one datagram to `to`, and return the refusals that the kernel reports."""
    port.send(b"anybody there?", to)
    await port.wait()
    assert received(port) == [] and port.has_errors
    return port.refusals()


@in_real_time
async def test_a_batch_is_limited_and_the_rest_comes_next():
    port, _ = bound()
    other, _ = bound()
    for number in range(BATCH_MAX + 6):
        other.send(b"%d" % number, port.address)
    await port.wait()
    assert len(received(port)) == BATCH_MAX
    await port.wait()
    assert [data for data, _ in received(port)] == [b"%d" % number for number in range(BATCH_MAX, BATCH_MAX + 6)]


def test_a_link_local_address_without_its_interface_is_refused_with_the_reason():
    with pytest.raises(GossipdError, match="a link-local address needs its interface, as in fe80::1%eth0"):
        bound("fe80::1")


@pytest.mark.parametrize(
    ("at", "host"), [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1"), ("::", "::1")]
)
@in_real_time
async def test_a_closed_port_is_reported_by_its_host_in_the_form_of_its_family(at, host):
    port, _ = bound(at)
    closed = (host, reserve_port())
    assert await refusals_at(port, closed) == [closed]
    assert not port.has_errors


@in_real_time
async def test_a_pending_error_does_not_drop_the_next_datagram():
    port, _ = bound()
    other, _ = bound()
    port.send(b"lost", ("127.0.0.1", reserve_port()))
    await port.wait()  # the error is pending now: the next call on the socket gets it
    port.send(b"hello", other.address)
    await other.wait()
    assert received(other) == [(b"hello", port.address)]
    assert port.has_errors and len(port.refusals()) == 1 and port.counters == {}
    assert not other.has_errors


@in_real_time
async def test_a_pending_error_does_not_end_a_batch():
    port, _ = bound()
    other, _ = bound()
    port.send(b"lost", ("127.0.0.1", reserve_port()))
    await port.wait()
    for data in (b"1", b"2"):
        other.send(data, port.address)
    got: list[bytes] = []
    assert port.drain(lambda data, source: got.append(data), should_pause=lambda: len(got) == 2) == 3
    assert got == [b"1", b"2"] and port.has_errors


@in_real_time
async def test_the_ipv6_wildcard_sends_and_receives_in_both_families():
    port, listener = bound("::")
    four, _ = bound("127.0.0.1")
    six, _ = bound("::1")
    for other, host in ((four, "127.0.0.1"), (six, "::1")):
        other.send(b"hello", (host, port.address[1]))
        await port.wait()
        assert received(port) == [(b"hello", other.address)]
        port.send(b"back", other.address)
        await other.wait()
        assert received(other) == [(b"back", (host, port.address[1]))]
        stream = await connect_tcp((host, listener.address[1]))
        await stream.send_all(b"request")
        _, source = await listener.accept()
        assert source[0] == host
        await stream.aclose()


def test_a_datagram_that_cannot_be_sent_is_counted_and_raises_nothing():
    port, _ = bound()
    port.send(b"x" * 70000, port.address)
    port.send(b"x", ("127.0.0.1", 0))
    port.send(b"x", ("::1", 9))
    assert port.counters == {"send EMSGSIZE": 1, "send EINVAL": 1, "send address family": 1}


class SendSocket:
    """A socket whose sends fail with the given error numbers, and then succeed."""

    family = socket.AF_INET

    def __init__(self, *errors: int) -> None:
        self.errors = list(errors)
        self.sent: list[bytes] = []

    def sendto(self, data: bytes, to: Address) -> int:
        if self.errors:
            number = self.errors.pop(0)
            raise OSError(number, "")
        self.sent.append(data)
        return len(data)

    def recvfrom(self, size: int) -> Any:
        raise BlockingIOError

    recvmsg = sendto

    def fileno(self) -> int:
        return 1 << 30  # No such descriptor is open.

    def setblocking(self, flag: bool) -> None:
        assert not flag

    def setsockopt(self, *args: Any) -> None:
        pass

    def getsockname(self) -> Address:
        return "127.0.0.1", 7946


@pytest.mark.parametrize(
    "name",
    ["ENOBUFS", "EPERM", "ENETUNREACH", "EHOSTUNREACH", "ENOMEM", "EACCES", "ECONNREFUSED", "EHOSTDOWN", "ENETDOWN"]
    + ["ENOPROTOOPT", "EPROTO", "ETIMEDOUT", "EAFNOSUPPORT", "ENOTSUP", "ENONET", "EADDRNOTAVAIL"],
)
def test_a_lasting_error_of_the_network_is_counted_by_its_name(name):
    sock = SendSocket(*[errno.ECONNREFUSED, getattr(errno, name)] * 2)
    port = UdpPort(sock)  # type: ignore[arg-type]
    assert [port.send(b"x", ("127.0.0.2", 7946)) for _ in range(2)] == [name, name]
    assert port.counters == {f"send {name}": 2} and sock.sent == []


def test_a_full_send_buffer_drops_the_datagram_and_counts_it():
    port = UdpPort(SendSocket(errno.EAGAIN, errno.EAGAIN))  # type: ignore[arg-type]
    assert [port.send(b"x", ("127.0.0.2", 7946)) for _ in range(3)] == ["send buffer full", "send buffer full", ""]
    assert port.counters == {"send buffer full": 2}


def test_a_wake_up_without_a_datagram_makes_us_read_the_error_queue():
    """Otherwise an unread error would keep the socket readable, and the loop would spin."""
    port = UdpPort(SendSocket())  # type: ignore[arg-type]
    assert not port.has_errors
    assert port.drain(lambda data, source: None) == 0 and port.has_errors


def test_a_broken_socket_is_a_bug_and_ends_the_daemon():
    port = UdpPort(SendSocket(errno.EBADF))  # type: ignore[arg-type]
    with pytest.raises(OSError):
        port.send(b"x", ("127.0.0.2", 7946))


def test_the_receive_buffer_is_as_large_as_the_kernel_allows():
    port, _ = bound()
    with open("/proc/sys/net/core/rmem_max") as file:
        allowed = min(int(file.read()), RECEIVE_BUFFER_BYTES)
    assert port._sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) == 2 * allowed


class ErrorSocket(SendSocket):
    """A socket whose error queue never runs out of refusals."""

    def recvmsg(self, *args: Any) -> Any:
        error = an_error(REFUSED, 2, 3, 3, sockaddr_in("192.0.2.1"))
        return b"", [(socket.IPPROTO_IP, 11, error)], 0, ("192.0.2.1", 7946)


def test_refusals_are_read_a_limited_number_at_a_time():
    port = UdpPort(ErrorSocket())  # type: ignore[arg-type]
    assert port.refusals() == [("192.0.2.1", 7946)] * REFUSALS_MAX
    assert port.has_errors


# --- evidence --------------------------------------------------------------------------------------------------------


def an_error(number: int, origin: int, kind: int, code: int, offender: bytes) -> bytes:
    return struct.pack("=IBBBBII", number, origin, kind, code, 0, 0, 0) + offender


def sockaddr_in(host: str) -> bytes:
    return struct.pack("=HH4s8x", socket.AF_INET, 0, socket.inet_aton(host))


def sockaddr_in6(host: str) -> bytes:
    return struct.pack("=HHI16sI", socket.AF_INET6, 0, 0, socket.inet_pton(socket.AF_INET6, host), 0)


REFUSED = errno.ECONNREFUSED


@pytest.mark.parametrize(
    "error, to, expected",
    [
        (an_error(REFUSED, 2, 3, 3, sockaddr_in("192.0.2.1")), "192.0.2.1", True),
        (an_error(REFUSED, 3, 1, 4, sockaddr_in6("2001:db8::1")), "2001:db8::1", True),
        (an_error(REFUSED, 2, 3, 3, sockaddr_in6("::ffff:192.0.2.1")), "::ffff:192.0.2.1", True),
        (an_error(REFUSED, 2, 3, 3, sockaddr_in("192.0.2.254")), "192.0.2.1", False),
        (an_error(REFUSED, 3, 1, 4, sockaddr_in6("2001:db8::ffff")), "2001:db8::1", False),
        (an_error(errno.EHOSTUNREACH, 2, 3, 1, sockaddr_in("192.0.2.1")), "192.0.2.1", False),
        (an_error(REFUSED, 2, 3, 2, sockaddr_in("192.0.2.1")), "192.0.2.1", False),
        (an_error(errno.EMSGSIZE, 1, 0, 0, sockaddr_in("192.0.2.1")), "192.0.2.1", False),
        (an_error(REFUSED, 2, 3, 3, b""), "192.0.2.1", False),
        (b"", "192.0.2.1", False),
        (an_error(errno.EACCES, 2, 3, 3, sockaddr_in("192.0.2.1")), "192.0.2.1", False),
    ],
    ids=[
        "IPv4",
        "IPv6",
        "mapped",
        "a firewall between",
        "a firewall between, IPv6",
        "host unreachable",
        "protocol unreachable",
        "too large, said our own kernel",
        "cut short",
        "empty",
        "another error number",
    ],
)
def test_only_the_host_itself_can_say_that_its_port_is_closed(error, to, expected):
    assert net.is_port_unreachable(error, to) is expected


@pytest.mark.parametrize(
    "name, address",
    [
        (("192.0.2.1", 7946), ("192.0.2.1", 7946)),
        (("::ffff:192.0.2.1", 7946, 0, 0), ("192.0.2.1", 7946)),
        (("2001:db8::1", 7946, 0, 0), ("2001:db8::1", 7946)),
        (("fe80::1", 7946, 0, 3), ("fe80::1%3", 7946)),
        (("fe80::1%eth0", 7946, 0, 3), ("fe80::1%eth0", 7946)),
        (("::ffff:0:1:2", 7946, 0, 0), ("::ffff:0:1:2", 7946)),
        (("::192.0.2.1", 7946, 0, 0), ("::192.0.2.1", 7946)),
    ],
)
def test_socket_names_become_addresses(name, address):
    assert from_sockaddr(name) == address


# --- binding ---------------------------------------------------------------------------------------------------------


def test_datagrams_and_streams_share_a_port_number():
    port, listener = bound()
    assert port.address == listener.address and port.address[1] > 0


def test_a_taken_tcp_port_is_refused_and_the_udp_port_given_back():
    with socket.socket() as taken:
        taken.bind(LOOPBACK)
        taken.listen()
        address = ("127.0.0.1", taken.getsockname()[1])
        with pytest.raises(GossipdError, match=r"\(TCP\): Address already in use"):
            bind_gossip(address)
    bind_gossip(address)


def test_the_search_for_a_port_free_for_both_is_limited(monkeypatch):
    tried = []

    def bind_tcp(address: Address, store: object) -> Any:
        tried.append(address)
        raise GossipdError("taken")

    monkeypatch.setattr(net, "bind_tcp", bind_tcp)
    with pytest.raises(GossipdError, match="no port is free for both"):
        bind_gossip(LOOPBACK)
    assert len(tried) == PORT_TRIES_MAX


@in_real_time
async def test_a_connection_is_accepted_when_its_request_begins():
    _, listener = bound()
    async with await connect_tcp(listener.address) as early, await connect_tcp(listener.address) as late:
        for ours in (late, early):
            await ours.send_all(b"request")
            theirs, source = await listener.accept()
            await theirs.aclose()
            assert source == ours.socket.getsockname()


@in_real_time
async def test_segments_of_a_stream_fit_any_link():
    _, listener = bound()
    ours = await connect_tcp(listener.address)
    await ours.send_all(b"request")
    theirs, _ = await listener.accept()
    for stream in (ours, theirs):
        assert SEGMENT_BYTES - 40 <= stream.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= SEGMENT_BYTES
        await trio.aclose_forcefully(stream)


@pytest.mark.parametrize(
    ("host", "dialled"),
    [
        ("fe80::2", "fe80::2%3"),
        ("fe80::2%5", "fe80::2%5"),
        ("feb0::2", "feb0::2%3"),
        ("fd00::2", "fd00::2"),
        ("169.254.0.2", "169.254.0.2"),
    ],
)
@in_virtual_time
async def test_a_link_local_node_adds_its_scope_to_link_local_ipv6_peers(monkeypatch, host, dialled):
    async def return_address(to: Address) -> Address:
        return to

    monkeypatch.setattr(net, "connect_tcp", return_address)
    assert await net.connector(("fe80::1%3", 7946))((host, 80)) == (dialled, 80)


@in_real_time
async def test_tasks_that_wait_on_the_sockets_continue_after_a_move():
    port, listener = bound()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.wait)
        nursery.start_soon(listener.accept)
        await trio.testing.wait_all_tasks_blocked()
        port.move(("127.0.0.2", 0))
        listener.move(("127.0.0.2", 0))
        stream = await connect_tcp(listener.address)
        await stream.send_all(b"request")
    assert port.address[0] == listener.address[0] == "127.0.0.2"
    await stream.aclose()


@in_real_time
async def test_the_age_of_a_datagram_counts_from_its_arrival():
    udp, tcp = bind_gossip(LOOPBACK)

    def counts_from_arrival() -> bool:
        """The kernel begins to record the times a moment after the port is opened."""
        before = time.time()
        udp.send(b"x", udp.address)
        sent_at = time.time()
        assert udp.drain(lambda data, source: None, should_pause=lambda: True) == 1
        return time.time() - sent_at <= udp.last_age_s() <= time.time() - before

    await until(counts_from_arrival)
    before = time.monotonic()
    udp.drain(lambda data, source: None)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time", lambda: 1e10)  # The wall clock jumps.
        assert udp.last_age_s() <= time.monotonic() - before
    udp.close()
    tcp.close()


def test_a_send_that_meets_an_earlier_error_has_the_result_of_its_second_attempt():
    def send(*errors: int) -> str:
        return UdpPort(SendSocket(errno.ECONNREFUSED, *errors)).send(b"x", ("127.0.0.2", 7946))  # type: ignore[arg-type]

    assert (send(), send(errno.EAGAIN)) == ("", "EAGAIN")
    with pytest.raises(OSError, match=f"Errno {errno.EBADF}"):
        send(errno.EBADF)


@in_real_time
async def test_the_largest_datagram_arrives_whole():
    port, _ = bound()
    assert port.send(bytes(65507), port.address) == ""
    await port.wait()
    assert received(port) == [(bytes(65507), port.address)]


@in_real_time
async def test_a_move_to_a_taken_address_keeps_the_sockets_and_any_other_frees_their_port():
    (port, listener), (taken, other_listener) = bound(), bound("127.0.0.2")
    first = port.address
    for each, transport in ((port, "UDP"), (listener, "TCP")):
        with pytest.raises(net.BindError, match=rf"127.0.0.2:{taken.address[1]} \({transport}\)") as caught:
            each.move(taken.address)
        assert (caught.value.number, each.address) == (errno.EADDRINUSE, first)
        each.move(("127.0.0.3", 0))
    for each in (*bind_gossip(first), port, listener, taken, other_listener):
        each.close()


@in_real_time
async def test_a_task_that_waits_for_a_connection_learns_that_the_listener_was_closed():
    async def close_soon() -> None:
        await trio.testing.wait_all_tasks_blocked()
        listener.close()

    _, listener = bound()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(close_soon)
        with pytest.raises(trio.ClosedResourceError):
            await listener.accept()


def test_the_sockets_that_systemd_has_kept_are_reused(monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:
        tcp.bind(("127.0.0.9", 0))
        address = tcp.getsockname()
        udp.bind(address)
        monkeypatch.setattr(systemd, "_take_inherited_sockets", lambda: {"udp": udp, "tcp": tcp})
        port, listener = bind_gossip(address, systemd.SocketStore(systemd.Notifier()))
        assert port.address == listener.address == address


def test_a_socket_matches_only_its_own_host_and_either_its_own_port_or_port_0():
    with socket.socket() as sock:
        sock.bind(LOOPBACK)
        host, port = sock.getsockname()
        addresses = (host, port), (host, 0), (host, port - 1), ("127.0.0.2", port), ("127.0.0.2", 0)
        assert [net.is_bound(sock, address) for address in addresses] == [True, True, False, False, False]


@pytest.mark.parametrize(
    ("number", "is_missing"), [(0, False), (errno.EADDRNOTAVAIL, True), (errno.ENODEV, True), (errno.EACCES, False)]
)
def test_an_address_is_missing_only_if_the_kernel_says_that_the_machine_lacks_it(monkeypatch, number, is_missing):
    def bind(sock: socket.socket, address: Address) -> None:
        if number:
            raise OSError(number, "")

    monkeypatch.setattr(socket.socket, "bind", bind)
    assert net.is_address_missing("127.0.0.2") is is_missing


def test_the_scope_of_a_link_local_address_reaches_the_kernel_in_its_own_field(monkeypatch):
    def bind(sock: socket.socket, address: tuple) -> None:
        if address != ("fe80::1", 0, 0, 3):
            raise OSError(errno.ENODEV, "")

    need(has_ipv6(), "IPv6 sockets: no IPv6 here")
    monkeypatch.setattr(socket.socket, "bind", bind)
    assert [net.is_address_missing(f"fe80::1%{scope}") for scope in (3, 4)] == [False, True]


def test_a_listener_works_on_a_system_that_cannot_defer_connections(monkeypatch):
    monkeypatch.setattr(socket, "TCP_DEFER_ACCEPT", 9999)  # The kernel knows no such option.
    assert net.bind_tcp(LOOPBACK).address[0] == "127.0.0.1"
