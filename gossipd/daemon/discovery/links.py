"""Interfaces that can multicast, with our addresses there, and their mDNS sockets on port 5353."""

from __future__ import annotations

import fcntl
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Interface, IPv6Interface

from gossipd.core.mdns.links import MDNS_PORT, Link
from gossipd.daemon.net.interfaces import ipv4_addresses, ipv6_table

GROUP_V4, GROUP_V6 = "224.0.0.251", "ff02::fb"
LINKS_MAX = 32  # each takes two sockets
HOPS = 255  # RFC 6762 §11

_SIOCGIFFLAGS, _SIOCGIFNETMASK = 0x8913, 0x891B  # netdevice(7)
_IFF_UP, _IFF_LOOPBACK, _IFF_RUNNING, _IFF_MULTICAST = 1, 8, 0x40, 0x1000
_UNUSABLE = 0x48  # linux/if_addr.h: tentative, duplicate
_IP_MULTICAST_ALL = 49  # linux/in.h


@dataclass(frozen=True, slots=True)
class BoundLink:
    """A link as the system knows it. `host` is our address there; in IPv6 the link-local one, if there is one."""

    link: Link
    index: int
    host: str


def find_links(names: Sequence[str], v4: bool, v6: bool, loopback: bool) -> list[BoundLink]:
    """Those of `names`, or all that can multicast; loopback interfaces only by name or if `loopback` wants only them.

    Where there are too many, those with IPv4 addresses come first.
    """
    addresses = [*(_ipv4_addresses() if v4 else ()), *(_ipv6_addresses() if v6 else ())]
    by_link: dict[tuple[str, bool], list[IPv4Interface | IPv6Interface]] = {}
    for interface, address in addresses:
        by_link.setdefault((interface, address.version == 6), []).append(address)
    places = []
    for (interface, is_v6), own in by_link.items():
        if not _is_wanted(interface, names, loopback):
            continue
        try:
            index = socket.if_nametoindex(interface)
        except OSError:
            continue  # gone meanwhile
        chosen = next((one for one in own if is_v6 and one.is_link_local), own[0])
        places.append(BoundLink(Link(interface, is_v6, tuple(one.network for one in own)), index, str(chosen.ip)))
    return places[:LINKS_MAX]


def _is_wanted(interface: str, names: Sequence[str], loopback: bool) -> bool:
    flags = _flags(interface)
    if not flags & _IFF_UP or not flags & _IFF_RUNNING or (names and interface not in names):
        return False
    if flags & _IFF_LOOPBACK:
        return loopback or bool(names)
    return bool(flags & _IFF_MULTICAST) and (not loopback or bool(names))


def _flags(interface: str) -> int:
    """0 if it is gone."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, struct.pack("16s24x", interface.encode()))
    except OSError:
        return 0
    return int(struct.unpack_from("16xH", answer)[0])


def _ipv4_addresses() -> Iterator[tuple[str, IPv4Interface]]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for label, host in ipv4_addresses():
            request = struct.pack("16sH2x4s16x", label.encode(), socket.AF_INET, socket.inet_aton(host))
            try:
                mask = socket.inet_ntoa(fcntl.ioctl(sock, _SIOCGIFNETMASK, request)[20:24])
            except OSError:
                continue  # gone meanwhile
            yield label.partition(":")[0], IPv4Interface(f"{host}/{mask}")


def _ipv6_addresses() -> list[tuple[str, IPv6Interface]]:
    return [
        (interface, IPv6Interface(f"{host}/{prefix}"))
        for interface, host, prefix, flags in ipv6_table()
        if not flags & _UNUSABLE
    ]


def open_group(place: BoundLink) -> socket.socket:
    """A socket that receives what is sent to the group on this link, and sends from port 5353. Raises OSError.

    It is bound to the group's address, not to any: so packets for this host's port 5353 stay with the programs that
    wait for them (avahi, systemd-resolved). SO_REUSEADDR is all that it takes to share the port. With SO_REUSEPORT,
    Linux since 6.6 gives a packet for the group to any one of the sockets, of whatever link.
    """
    sock = socket.socket(_family(place), socket.SOCK_DGRAM)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _send_on(sock, place)
        if place.link.v6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, HOPS)
            sock.bind((GROUP_V6, MDNS_PORT, 0, place.index))
            group = socket.inet_pton(socket.AF_INET6, GROUP_V6) + struct.pack("@I", place.index)
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, group)
        else:
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, HOPS)
            sock.setsockopt(socket.IPPROTO_IP, _IP_MULTICAST_ALL, 0)  # only of the interface joined below
            sock.bind((GROUP_V4, MDNS_PORT))
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, _mreqn(GROUP_V4, place))
    except BaseException:
        sock.close()
        raise
    return sock


def open_asker(place: BoundLink) -> socket.socket:
    """A socket that sends queries to the group on this link and receives unicast responses. Raises OSError."""
    sock = socket.socket(_family(place), socket.SOCK_DGRAM)
    try:
        sock.setblocking(False)
        _send_on(sock, place)
        sock.bind((place.host, 0, 0, place.index) if place.link.v6 else (place.host, 0))
    except BaseException:
        sock.close()
        raise
    return sock


def group_of(place: BoundLink) -> tuple[str, int] | tuple[str, int, int, int]:
    """The address of the mDNS group, for sockets of this link."""
    return (GROUP_V6, MDNS_PORT, 0, place.index) if place.link.v6 else (GROUP_V4, MDNS_PORT)


def _family(place: BoundLink) -> int:
    return socket.AF_INET6 if place.link.v6 else socket.AF_INET


def _send_on(sock: socket.socket, place: BoundLink) -> None:
    if place.link.v6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, place.index)
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, HOPS)
    else:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, _mreqn("0.0.0.0", place))
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, HOPS)


def _mreqn(group: str, place: BoundLink) -> bytes:
    """struct ip_mreqn, ip(7)."""
    return socket.inet_aton(group) + socket.inet_aton(place.host) + struct.pack("@i", place.index)
