"""IP addresses of this machine's network interfaces."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
import sys
from array import array

from gossipd.core.addresses import WILDCARDS, Address
from gossipd.errors import GossipdError

LINK_LOCAL = ("169.254.", "fe8", "fe9", "fea", "feb")
LOCAL = ("127.", "::1", *LINK_LOCAL)
"""Loopback and link-local addresses begin like this."""
INTERFACES_MAX = 1024  # IPv4 addresses that are looked at

_SIOCGIFCONF, _SIOCGIFFLAGS = 0x8912, 0x8913  # netdevice(7)
_IFF_UP = 1
_IFREQ_BYTES = 40 if sys.maxsize > 1 << 32 else 32
_PROC_IF_INET6 = "/proc/self/net/if_inet6"  # the service has no /proc/net (ProcSubset=pid)
_BRIDGE = "/sys/class/net/{}/bridge"
_TEMPORARY, _DUPLICATE, _DEPRECATED, _TENTATIVE = 0x01, 0x08, 0x20, 0x40  # linux/if_addr.h
_ROUTE_PROBES = {socket.AF_INET: ("192.0.2.1", 9), socket.AF_INET6: ("2001:db8::1", 9)}


InterfaceAddress = tuple[str, str]
"""Interface, numeric host."""


def interface_addresses() -> list[InterfaceAddress]:
    """The source addresses of the default routes first, then the others in the kernel's order, IPv4 before IPv6.

    Without those of bridges that no default route uses: they lead to containers on this machine. Deprecated ones are
    there only if other machines can use no other.
    """
    routed = routed_hosts()
    found = [
        (name, host)
        for name, host in (*ipv4_addresses(), *ipv6_addresses())
        if host in routed or not os.path.exists(_BRIDGE.format(name))
    ]
    deprecated = [host for _, host, _, flags in ipv6_table() if flags & _DEPRECATED]
    lasting = [one for one in found if one[1] not in deprecated]
    if any(not host.startswith(LOCAL) for _, host in lasting):
        found = lasting
    return sorted(found, key=lambda one: one[1] not in routed)


def is_local_ip(host: str) -> bool:
    """Whether this machine has the address `host`, and other machines could use it."""
    return not host.startswith(LOCAL) and any(host == one for _, one in (*ipv4_addresses(), *ipv6_addresses()))


def has_ipv6() -> bool:
    """Whether the kernel, and the sandbox of this process, allow IPv6 sockets."""
    try:
        socket.socket(socket.AF_INET6, socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True


def on_interface(interface: str, bind: Address) -> Address | None:
    """`bind`, if it is an address of the interface; `interface` may be a network such as 10.0.0.0/8, too. For a
    wildcard the first address that is not link-local, in the kernel's order, IPv4 first; None if there is none at the
    moment. Raises GossipdError, in Serf's words."""
    found = [*ipv4_addresses(), *ipv6_addresses()]
    if "/" in interface:
        from ipaddress import ip_address, ip_network

        network = ip_network(interface, strict=False)
        own = [host for _, host in found if ip_address(host) in network]
    else:
        try:
            socket.if_nametoindex(interface)
        except (OSError, ValueError):
            raise GossipdError(f"Invalid network interface '{interface}': no such network interface") from None
        own = [host for name, host in found if name.partition(":")[0] == interface]
    host, port = bind
    if host in WILDCARDS:
        return next(((one, port) for one in own if not one.startswith(LINK_LOCAL)), None)
    if host.partition("%")[0] not in own:
        raise GossipdError(f"Interface '{interface}' has no '{host}' address")
    return bind


def ipv4_addresses() -> list[InterfaceAddress]:
    """Of interfaces that are up, in the kernel's order."""
    table = array("B", bytes(INTERFACES_MAX * _IFREQ_BYTES))
    address, size = table.buffer_info()
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        answer = fcntl.ioctl(sock, _SIOCGIFCONF, struct.pack("iP", size, address))
        used = struct.unpack("iP", answer)[0]
        for at in range(0, used, _IFREQ_BYTES):
            request = table[at : at + _IFREQ_BYTES].tobytes()
            try:
                flags = struct.unpack_from("16xH", fcntl.ioctl(sock, _SIOCGIFFLAGS, request))[0]
            except OSError:
                continue  # the interface is gone again
            if flags & _IFF_UP:
                name = request[:16].partition(b"\0")[0].decode(errors="replace")
                found.append((name, socket.inet_ntoa(request[20:24])))
    return found


def ipv6_addresses() -> list[InterfaceAddress]:
    """Without those that change every day, and those that are not usable yet. Deprecated ones, which the network is
    about to withdraw, are the last."""
    usable = [row for row in ipv6_table() if not row[3] & (_TEMPORARY | _DUPLICATE | _TENTATIVE)]
    return [(interface, host) for interface, host, _, _ in sorted(usable, key=lambda row: row[3] & _DEPRECATED)]


def ipv6_table() -> list[tuple[str, str, int, int]]:
    """(interface, host, prefix length, flags) of each IPv6 address."""
    try:
        with open(_PROC_IF_INET6) as lines:
            rows = [line.split() for line in lines]
    except OSError:
        return []  # no IPv6 here
    return [
        (interface, socket.inet_ntop(socket.AF_INET6, bytes.fromhex(raw)), int(prefix, 16), int(flags, 16))
        for raw, _, prefix, _, flags, interface in rows
    ]


def routed_hosts() -> list[str]:
    """Source addresses of the default routes, IPv4 and IPv6. Nothing is sent."""
    hosts = []
    for family, target in _ROUTE_PROBES.items():
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as sock:
                sock.connect(target)
                hosts.append(str(sock.getsockname()[0]))
        except OSError:
            pass  # no route, or no such family
    return hosts
