"""Finds the links on which mDNS discovery can run, and opens their sockets.

A link is one address family on one interface. It has two sockets: the group socket on port 5353, which receives
multicast packets and sends queries and responses, and the query socket on a private port, which sends legacy queries.
A third one is open only for a moment after a query: see `open_unicast_socket`.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Interface, IPv6Interface

from gossipd.core.mdns.links import MDNS_PORT, Link
from gossipd.daemon.address.candidates import ranked_candidates
from gossipd.daemon.net.interfaces import (
    IFF_LOOPBACK,
    IFF_MULTICAST,
    IFF_RUNNING,
    IFF_UP,
    interface_flags,
    ipv4_addresses_with_networks,
    ipv6_addresses_with_networks,
    primary_name,
)

# These are the multicast groups of mDNS.
GROUP_V4 = "224.0.0.251"
GROUP_V6 = "ff02::fb"
LINKS_MAX = 32  # This bounds the number of open files, since each link needs up to three sockets.
HOP_LIMIT = 255  # RFC 6762 §11 asks for this TTL.

_IP_MULTICAST_ALL = 49  # This is the value from linux/in.h. Python has no name for it.


@dataclass(frozen=True, slots=True)
class BoundLink:
    """A link, together with the details that are needed to open sockets on it."""

    link: Link
    index: int  # This is the kernel's index of the interface.
    host: str  # This is our address on the link. For IPv6 it is the link-local address, if there is one.


def find_links(names: Sequence[str], v4: bool, v6: bool, loopback: bool, own_host: str = "") -> list[BoundLink]:
    """Return the usable links of the enabled families (`v4`, `v6`), at most LINKS_MAX.

    If `names` is not empty, it selects the interfaces. Otherwise they are the loopback interfaces if `loopback` is
    True, and all other interfaces that support multicast if it is False. `own_host` is the advertised address.
    """
    names = [primary_name(name) for name in names]
    addresses: list[tuple[str, IPv4Interface | IPv6Interface]] = []
    if v4:
        addresses += ipv4_addresses_with_networks()
    if v6:
        addresses += ipv6_addresses_with_networks()
    addresses_by_link: dict[tuple[str, bool], list[IPv4Interface | IPv6Interface]] = {}
    for interface, address in addresses:
        addresses_by_link.setdefault((interface, address.version == 6), []).append(address)

    bound_links = []
    for (interface, is_v6), own_addresses in addresses_by_link.items():
        if not _is_selected(interface, names, loopback):
            continue
        try:
            index = socket.if_nametoindex(interface)
        except OSError:
            continue  # The interface has just been removed.
        source = next((address for address in own_addresses if is_v6 and address.is_link_local), own_addresses[0])
        link = Link(interface, is_v6, tuple(address.network for address in own_addresses))
        bound_links.append(BoundLink(link, index, str(source.ip)))
    if len(bound_links) > LINKS_MAX:
        _sort_by_importance(bound_links, own_host)
    return bound_links[:LINKS_MAX]


def _sort_by_importance(bound_links: list[BoundLink], own_host: str) -> None:
    """Sort links as the addresses of their interfaces rank for advertising, with that of `own_host` first."""
    ranks: dict[str, int] = {}
    for candidate in sorted(ranked_candidates(ipv4_only=False), key=lambda candidate: candidate.host != own_host):
        ranks.setdefault(candidate.interface, len(ranks))
    bound_links.sort(key=lambda bound: (ranks.get(bound.link.interface, len(ranks)), bound.index))


def _is_selected(interface: str, names: Sequence[str], loopback: bool) -> bool:
    """Return True if `interface` is running, can carry mDNS, and is selected as `find_links` describes."""
    flags = interface_flags(interface)
    if not flags & IFF_UP or not flags & IFF_RUNNING:
        return False
    is_loopback = bool(flags & IFF_LOOPBACK)
    if not is_loopback and not flags & IFF_MULTICAST:
        return False
    if names:
        return interface in names
    return is_loopback == loopback


def open_group_socket(bound: BoundLink) -> socket.socket:
    """Open the socket that receives the link's multicast mDNS packets and sends from port 5353. Raises OSError.

    It is bound to the group's address instead of the wildcard, so that unicast packets for this host's port 5353 still
    reach avahi or systemd-resolved. SO_REUSEADDR is enough to share the port. With SO_REUSEPORT, Linux 6.6 and later
    would deliver a multicast packet to an arbitrary one of the sockets, regardless of its link.
    """
    with _new_socket(bound) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _set_multicast_interface(sock, bound)
        if bound.link.v6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, HOP_LIMIT)
            sock.bind((GROUP_V6, MDNS_PORT, 0, bound.index))
            ipv6_mreq = socket.inet_pton(socket.AF_INET6, GROUP_V6) + struct.pack("@I", bound.index)
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, ipv6_mreq)
        else:
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, HOP_LIMIT)
            sock.setsockopt(socket.IPPROTO_IP, _IP_MULTICAST_ALL, 0)  # Receive only on the interface joined below.
            sock.bind((GROUP_V4, MDNS_PORT))
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, _pack_ip_mreqn(GROUP_V4, bound))
    return sock


def open_query_socket(bound: BoundLink) -> socket.socket:
    """Open the socket that multicasts queries on the link and receives the unicast responses. Raises OSError."""
    with _new_socket(bound) as sock:
        _set_multicast_interface(sock, bound)
        sock.bind(_own_address(bound, 0))
    return sock


def open_unicast_socket(bound: BoundLink) -> socket.socket:
    """Open a socket for unicast responses to port 5353. Raises OSError, also if another program receives those.

    SO_REUSEADDR is set only after binding, so the socket takes no packets from a running avahi, and does not prevent
    one from starting. It would take the packets of the latter, and must therefore be closed soon.
    """
    with _new_socket(bound) as sock:
        sock.bind(_own_address(bound, MDNS_PORT))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return sock


def _own_address(bound: BoundLink, port: int) -> tuple[str, int] | tuple[str, int, int, int]:
    """Return this machine's address on the link, in the form that `bind` expects."""
    return (bound.host, port, 0, bound.index) if bound.link.v6 else (bound.host, port)


def group_address(bound: BoundLink) -> tuple[str, int] | tuple[str, int, int, int]:
    """Return the address of the mDNS multicast group on this link, in the form that `sendto` expects."""
    return (GROUP_V6, MDNS_PORT, 0, bound.index) if bound.link.v6 else (GROUP_V4, MDNS_PORT)


@contextmanager
def _new_socket(bound: BoundLink) -> Iterator[socket.socket]:
    """Yield a non-blocking UDP socket of the link's family. It stays open, unless the block raises an exception."""
    sock = socket.socket(socket.AF_INET6 if bound.link.v6 else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        sock.setblocking(False)
        yield sock
    except BaseException:
        sock.close()
        raise


def _set_multicast_interface(sock: socket.socket, bound: BoundLink) -> None:
    """Make `sock` send its multicast packets on this link, with the hop limit of mDNS."""
    if bound.link.v6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, bound.index)
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, HOP_LIMIT)
    else:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, _pack_ip_mreqn("0.0.0.0", bound))
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, HOP_LIMIT)


def _pack_ip_mreqn(group: str, bound: BoundLink) -> bytes:
    """Return the struct ip_mreqn (see ip(7)) that names an IPv4 multicast `group` on this link."""
    return socket.inet_aton(group) + socket.inet_aton(bound.host) + struct.pack("@i", bound.index)
