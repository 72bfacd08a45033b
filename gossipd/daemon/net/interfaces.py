"""Asks the kernel for this machine's network interfaces and their IP addresses.

IPv4 addresses and interface flags come from the ioctls in netdevice(7), and IPv6 addresses and routes from /proc.
Unlike netlink, these also work in a sandbox that allows only the address families for IP.

The ioctls know an IPv4 address by its label, and assume that this is the interface's name or an alias such as "eth0:1".
For any other label, `_interface_with` and `_routed_prefix_length` find the interface and the network.
"""

from __future__ import annotations

import fcntl
import socket
import struct
import sys
from array import array
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, ip_address, ip_network
from itertools import islice
from typing import NamedTuple

from gossipd.core.addresses import WILDCARDS, Address
from gossipd.errors import GossipdError

PRIVATE_NETWORKS = (
    ip_network("10.0.0.0/8"),  # RFC 1918
    ip_network("172.16.0.0/12"),  # RFC 1918
    ip_network("192.168.0.0/16"),  # RFC 1918
    ip_network("100.64.0.0/10"),  # RFC 6598
    ip_network("fc00::/7"),  # RFC 4193
)
"""The networks that are preferred for advertising, and trusted without a key. The `is_private` of `ipaddress` would
not do: it omits RFC 6598, and includes the ranges that are reserved for documentation."""
LINK_LOCAL_PREFIXES = ("169.254.", "fe8", "fe9", "fea", "feb")
"""A link-local address, as the kernel formats it, starts with one of these."""
_LOOPBACK_PREFIXES = ("127.", "::1")
IPV4_ADDRESSES_MAX = 1024
"""The number of entries in the buffer that the kernel fills. Any further addresses are ignored."""
ROUTES_MAX = 64
"""The number of routes that are searched for the default route. A router may have a million."""
NETWORK_ROUTES_MAX = 1024
"""The number of routes that are searched for the network of an address."""

# These are the interface flags and the ioctl requests from netdevice(7).
IFF_UP = 0x1
IFF_LOOPBACK = 0x8
IFF_RUNNING = 0x40
IFF_MULTICAST = 0x1000
_SIOCGIFCONF = 0x8912
_SIOCGIFFLAGS = 0x8913
_SIOCGIFADDR = 0x8915
_SIOCGIFNETMASK = 0x891B

# These requests and their sizes come from linux/sockios.h, linux/ethtool.h and linux/if_bridge.h.
_SIOCETHTOOL = 0x8946
_ETHTOOL_GDRVINFO = 3
_DRVINFO_BYTES = 196
_DRVINFO_DRIVER = slice(4, 36)
_SIOCDEVPRIVATE = 0x89F0
_BRCTL_GET_PORT_LIST = 7
_BRIDGE_PORTS_MAX = 1024

# A struct ifreq holds the interface's name, followed by a union of the flags, a struct sockaddr_in and other values.
_IFREQ_BYTES = 40 if sys.maxsize > 1 << 32 else 32
_IFREQ_NAME = slice(0, 16)
_IFREQ_IPV4_ADDRESS = slice(20, 24)

# These are the flags of IPv6 addresses from linux/if_addr.h.
_IFA_F_TEMPORARY = 0x01
_IFA_F_DADFAILED = 0x08
_IFA_F_DEPRECATED = 0x20
_IFA_F_TENTATIVE = 0x40

_PROC_IF_INET6 = "/proc/self/net/if_inet6"  # The service has no /proc/net, because its unit sets ProcSubset=pid.
_PROC_DEV = "/proc/self/net/dev"
_PROC_ROUTE = "/proc/self/net/route"
# These addresses are reserved for documentation, so normally only a default route matches them.
_ROUTE_PROBES = ("192.0.2.1", "2001:db8::1")
_DISCARD_PORT = 9
_ALL_HOSTS_GROUP = "224.0.0.1"  # Every interface is in this multicast group, so joining it sends nothing.

InterfaceAddress = tuple[str, str]
"""The name of an interface, and one of its addresses in numeric form."""


class _Ipv6Entry(NamedTuple):
    """One IPv6 address in the kernel's table."""

    interface: str
    host: str
    prefix_length: int
    flags: int


class _Route(NamedTuple):
    """One IPv4 route in the kernel's table."""

    interface: str
    network: IPv4Network
    is_direct: bool  # The route has no gateway.


def _all_addresses() -> list[InterfaceAddress]:
    """Return this machine's usable addresses, IPv4 before IPv6."""
    return [*ipv4_addresses(), *ipv6_addresses()]


def is_loopback_or_link_local(host: str) -> bool:
    """Return True if the numeric address `host` is valid only on this machine or on one link."""
    return host.startswith(_LOOPBACK_PREFIXES + LINK_LOCAL_PREFIXES)


def is_local_ip(host: str) -> bool:
    """Return True if this machine currently has the address `host`, and it is neither loopback nor link-local."""
    return not is_loopback_or_link_local(host) and any(host == own_host for _, own_host in _all_addresses())


def own_hosts() -> set[str]:
    """Return all addresses that this machine currently has, including loopback, link-local and temporary ones."""
    return {host for _, host in ipv4_addresses()} | {entry.host for entry in _read_ipv6_table()}


def has_ipv6() -> bool:
    """Return True if both the kernel and this process's sandbox allow IPv6 sockets."""
    try:
        socket.socket(socket.AF_INET6, socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True


def address_on_interface(interface: str, bind: Address) -> Address | None:
    """Return the address to bind on `interface`, which is either a name or a network such as 10.0.0.0/8.

    If `bind` is a wildcard, the result is the interface's first address that is not link-local, IPv4 before IPv6, or
    None if it has none at the moment. Any other `bind` is returned unchanged. Raises GossipdError with Serf's error
    text if the interface does not exist or does not have that address.
    """
    hosts = _hosts_of(interface)
    host, port = bind
    if host in WILDCARDS:
        return next(((own, port) for own in hosts if not own.startswith(LINK_LOCAL_PREFIXES)), None)
    if host.partition("%")[0] not in hosts:
        raise GossipdError(f"Interface '{interface}' has no '{host}' address")
    return bind


def _hosts_of(interface: str) -> list[str]:
    """Return this machine's addresses on a named interface or in a network. Raises GossipdError for an unknown name."""
    addresses = _all_addresses()
    if "/" in interface:
        network = ip_network(interface, strict=False)
        return [host for _, host in addresses if ip_address(host) in network]
    try:
        socket.if_nametoindex(interface)
    except (OSError, ValueError):
        raise GossipdError(f"Invalid network interface '{interface}': no such network interface") from None
    if ":" in interface:
        return [host for label, host in addresses if label == interface]
    name = primary_name(interface)
    return [host for label, host in addresses if _strip_alias(label) == name]


def primary_name(interface: str) -> str:
    """Return the name under which the kernel lists an interface that may be given by an alternative name or an alias.

    An unknown name is returned unchanged.
    """
    try:
        return socket.if_indextoname(socket.if_nametoindex(interface))
    except (OSError, ValueError):
        return interface


def _strip_alias(label: str) -> str:
    """Return the interface name in the label of an IPv4 address: "eth0" for both "eth0" and "eth0:1"."""
    return label.partition(":")[0]


def interface_flags(interface: str) -> int:
    """Return the IFF_* flags of the named interface, or 0 if they cannot be read, as when it has been removed."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            return _read_flags(sock, interface)
    except OSError:
        return 0


def _read_flags(sock: socket.socket, interface: str) -> int:
    """Return the IFF_* flags of the named interface, or 0 if it has been removed."""
    try:
        result = fcntl.ioctl(sock, _SIOCGIFFLAGS, struct.pack("16s24x", interface.encode()))
    except OSError:
        return 0
    return int(struct.unpack_from("16xH", result)[0])


def bridge_ports(interface: str) -> list[str] | None:
    """Return the names of a bridge's ports, or None if `interface` is not a bridge or cannot be examined.

    /sys has the same information, but it may show another network namespace than that of this process.
    """
    driver_info = array("B", struct.pack("I", _ETHTOOL_GDRVINFO).ljust(_DRVINFO_BYTES, b"\0"))
    indexes = array("i", [0] * _BRIDGE_PORTS_MAX)
    request = array("L", [_BRCTL_GET_PORT_LIST, indexes.buffer_info()[0], len(indexes), 0])
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            fcntl.ioctl(sock, _SIOCETHTOOL, _ifreq_pointing_to(interface, driver_info))
            if driver_info[_DRVINFO_DRIVER].tobytes().rstrip(b"\0") != b"bridge":
                return None
            fcntl.ioctl(sock, _SIOCDEVPRIVATE, _ifreq_pointing_to(interface, request))
        return [socket.if_indextoname(index) for index in indexes if index]
    except OSError:
        return None


def _ifreq_pointing_to(interface: str, data: array[int]) -> bytes:
    """Return a struct ifreq for `interface` whose data pointer is the address of `data`."""
    return struct.pack("16sP", interface.encode(), data.buffer_info()[0]).ljust(_IFREQ_BYTES, b"\0")


def ipv4_addresses() -> list[InterfaceAddress]:
    """Return the IPv4 addresses of the interfaces that are up, in the kernel's order.

    The name of an interface may include an alias, as in "eth0:1".
    """
    table = array("B", bytes(IPV4_ADDRESSES_MAX * _IFREQ_BYTES))
    pointer, size = table.buffer_info()
    addresses = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        ifconf = fcntl.ioctl(sock, _SIOCGIFCONF, struct.pack("iP", size, pointer))
        used_bytes = struct.unpack("iP", ifconf)[0]
        for offset in range(0, used_bytes, _IFREQ_BYTES):
            ifreq = table[offset : offset + _IFREQ_BYTES].tobytes()
            label = ifreq[_IFREQ_NAME].partition(b"\0")[0].decode(errors="replace")
            host = socket.inet_ntoa(ifreq[_IFREQ_IPV4_ADDRESS])
            name = label if _has_label(sock, label, host) else _interface_with(host)
            if _read_flags(sock, name) & IFF_UP:
                addresses.append((name, host))
    return addresses


def ipv4_addresses_with_networks() -> Iterator[tuple[str, IPv4Interface]]:
    """Yield the interface name, and the address with its netmask, for each IPv4 address of an interface that is up."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for name, host in ipv4_addresses():
            netmask = _read_address(sock, _SIOCGIFNETMASK, name, host)
            if netmask and _has_label(sock, name, host):
                yield _strip_alias(name), IPv4Interface(f"{host}/{netmask}")
            elif _interface_with(host) == name:  # Otherwise the address has just been removed.
                yield name, IPv4Interface((host, _routed_prefix_length(name, host)))


def _has_label(sock: socket.socket, label: str, host: str) -> bool:
    """Return True if the ioctls find the address `host` under `label`."""
    return _read_address(sock, _SIOCGIFADDR, label, host) == host


def _read_address(sock: socket.socket, request: int, label: str, host: str) -> str:
    """Return the result of an ioctl about the address `host`, or "" if it fails.

    If `host` does not have this `label`, the kernel answers for the first address that does.
    """
    ifreq = struct.pack("16sH2x4s16x", label.encode(), socket.AF_INET, socket.inet_aton(host))
    try:
        return socket.inet_ntoa(fcntl.ioctl(sock, request, ifreq)[_IFREQ_IPV4_ADDRESS])
    except OSError:
        return ""


def _interface_with(host: str) -> str:
    """Return the name of the interface that has the IPv4 address `host`, or "" if there is none.

    A socket can join a multicast group on "the interface with this address", and can leave it only on that interface.
    """
    group = socket.inet_aton(_ALL_HOSTS_GROUP)
    with (
        suppress(OSError),
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock,
        open(_PROC_DEV, errors="replace") as lines,
    ):
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group + socket.inet_aton(host))
        for name in (line.partition(":")[0].strip() for line in lines if ":" in line):
            with suppress(OSError):
                ip_mreqn = struct.pack("4s4xi", group, socket.if_nametoindex(name))
                sock.setsockopt(socket.IPPROTO_IP, socket.IP_DROP_MEMBERSHIP, ip_mreqn)
                return name
    return ""


def _routed_prefix_length(interface: str, host: str) -> int:
    """Return the prefix length of the largest network with `host` that `interface` reaches directly, or else 32."""
    address = ip_address(host)
    networks = (
        route.network for route in _read_routes(NETWORK_ROUTES_MAX) if route.interface == interface and route.is_direct
    )
    return min((network.prefixlen for network in networks if network.prefixlen and address in network), default=32)


def ipv6_addresses() -> list[InterfaceAddress]:
    """Return the stable, usable IPv6 addresses. Deprecated ones, which the network is about to withdraw, come last.

    This omits temporary addresses, which change daily, and those that have not passed duplicate address detection.
    """
    excluded = _IFA_F_TEMPORARY | _IFA_F_DADFAILED | _IFA_F_TENTATIVE
    usable = [entry for entry in _read_ipv6_table() if not entry.flags & excluded]
    usable.sort(key=lambda entry: entry.flags & _IFA_F_DEPRECATED)
    return [(entry.interface, entry.host) for entry in usable]


def ipv6_addresses_with_networks() -> list[tuple[str, IPv6Interface]]:
    """Return the interface name, and the address with its prefix length, for each usable IPv6 address.

    Unlike `ipv6_addresses`, this includes temporary addresses and keeps the kernel's order.
    """
    return [
        (entry.interface, IPv6Interface(f"{entry.host}/{entry.prefix_length}"))
        for entry in _read_ipv6_table()
        if not entry.flags & (_IFA_F_DADFAILED | _IFA_F_TENTATIVE)
    ]


def deprecated_hosts() -> list[str]:
    """Return the IPv6 addresses that the network is about to withdraw."""
    return [entry.host for entry in _read_ipv6_table() if entry.flags & _IFA_F_DEPRECATED]


def _read_ipv6_table() -> list[_Ipv6Entry]:
    """Return all IPv6 addresses that the kernel lists, or an empty list on a machine without IPv6."""
    try:
        with open(_PROC_IF_INET6) as lines:
            rows = [line.split() for line in lines]
    except OSError:
        return []
    return [
        _Ipv6Entry(interface, socket.inet_ntop(socket.AF_INET6, bytes.fromhex(digits)), int(prefix, 16), int(flags, 16))
        for digits, _index, prefix, _scope, flags, interface in rows
    ]


def default_route_interface() -> str:
    """Return the interface of the IPv4 default route with the lowest metric in the main table, or "" without one.

    Packets may take another way, because a VPN can override that route without removing it.
    """
    # The kernel lists the routes by destination and then by metric, so 0.0.0.0 is among the first.
    return next((route.interface for route in _read_routes(ROUTES_MAX) if not route.network.prefixlen), "")


def _read_routes(count_max: int) -> Iterator[_Route]:
    """Yield the first IPv4 routes of the main table, or none if it cannot be read."""
    with suppress(OSError), open(_PROC_ROUTE, errors="replace") as lines:
        for line in islice(lines, 1, 1 + count_max):
            interface, destination, gateway, _flags, _references, _uses, _metric, mask, *_ = line.split()
            network = IPv4Network((socket.ntohl(int(destination, 16)), int(mask, 16).bit_count()))
            yield _Route(interface, network, is_direct=not int(gateway, 16))


def default_route_sources() -> list[str]:
    """Return the source addresses of the IPv4 and IPv6 default routes, if there are such routes."""
    return [source for target in _ROUTE_PROBES if (source := route_source(target))]


def route_source(host: str) -> str:
    """Return the source address of this machine's packets to the numeric address `host`, or "" without a route."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect((host, _DISCARD_PORT))  # Connecting a UDP socket selects a route, but sends nothing.
            return str(sock.getsockname()[0])
    except OSError:
        return ""
