"""Ranks this machine's addresses by how likely other machines are to reach it there, now and later.

Among ordinary addresses the order is Serf's: private ones on the interface of the default route, then other private
ones with the largest network first. Public addresses follow. Four kinds of address are used only if there is no
ordinary one, although Serf may prefer them: see `Drawback`.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from ipaddress import IPv4Interface, IPv6Interface, ip_address

from gossipd.daemon.net import interfaces

GUEST_NETWORK_PREFIXES = ("docker", "podman", "virbr", "lxcbr", "lxdbr", "cni", "flannel", "cilium_", "kube-")
"""Container and VM managers give their own networks interface names that start with one of these."""
GUEST_PORT_PREFIXES = ("veth", "vnet", "tap", "vif", "fwpr")
"""A bridge port that leads to a container or a VM has a name that starts with one of these."""

IpInterface = IPv4Interface | IPv6Interface


class Drawback(IntEnum):
    """What speaks against advertising an address. Higher values weigh more."""

    NONE = 0
    DEPRECATED = 1
    """The network is about to withdraw this IPv6 address."""
    FLOATING = 2
    """The address was added to the machine's own, as keepalived does, and may move to another machine."""
    NO_CARRIER = 3
    """Its interface is not connected."""
    GUESTS_ONLY = 4
    """Its network leads only to containers or VMs on this machine."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """An address that this node could advertise."""

    interface: str
    address: IpInterface
    drawback: Drawback
    has_default_route: bool  # The main default route leads through its interface.
    is_default_source: bool  # Packets to the internet have this source address.

    @property
    def host(self) -> str:
        """The address in numeric form."""
        return str(self.address.ip)


def ranked_candidates(ipv4_only: bool) -> list[Candidate]:
    """Return the addresses that this node could advertise, the best one first.

    Loopback, link-local and temporary addresses are omitted, and so are networks for guests while no guest runs.
    """
    found: list[tuple[str, IpInterface]] = [*interfaces.ipv4_addresses_with_networks()]
    if not ipv4_only:
        stable = {ip_address(host) for _, host in interfaces.ipv6_addresses()}
        found += [entry for entry in interfaces.ipv6_addresses_with_networks() if entry[1].ip in stable]
    found = [entry for entry in found if not interfaces.is_loopback_or_link_local(str(entry[1].ip))]
    default_interface = interfaces.default_route_interface()
    default_sources = interfaces.default_route_sources()
    deprecated = interfaces.deprecated_hosts()
    floating = _floating(found, default_interface)

    candidates = []
    for interface, address in found:
        has_default_route = interface == default_interface
        is_default_source = str(address.ip) in default_sources
        has_carrier = interfaces.interface_flags(interface) & interfaces.IFF_RUNNING
        ports = interfaces.bridge_ports(interface)
        if not has_default_route and not is_default_source and _leads_to_guests(interface, ports):
            if not has_carrier or ports == []:
                continue
            drawback = Drawback.GUESTS_ONLY
        elif not has_carrier:
            drawback = Drawback.NO_CARRIER
        elif address in floating:
            drawback = Drawback.FLOATING
        elif str(address.ip) in deprecated:
            drawback = Drawback.DEPRECATED
        else:
            drawback = Drawback.NONE
        candidates.append(Candidate(interface, address, drawback, has_default_route, is_default_source))
    return sorted(candidates, key=_rank)


def _rank(candidate: Candidate) -> tuple[int, ...]:
    """Return the sort key of a candidate. Equal candidates stay in the kernel's order."""
    return (
        candidate.drawback,
        not is_private(candidate.host),
        candidate.address.version,
        not candidate.has_default_route,
        not candidate.is_default_source,
        candidate.address.network.prefixlen,
    )


def _leads_to_guests(interface: str, ports: list[str] | None) -> bool:
    """Return True if only containers or VMs are behind `interface`. `ports` is None unless it is a bridge."""
    if interface.startswith(GUEST_NETWORK_PREFIXES):
        return True
    return ports is not None and all(port.startswith(GUEST_PORT_PREFIXES) for port in ports)


def _floating(found: list[tuple[str, IpInterface]], default_interface: str) -> set[IpInterface]:
    """Return the IPv4 addresses that were added to the machine's own. `found` must be in the kernel's order.

    These are the secondary addresses of a network, and each /32 that shares an interface with one of the machine's
    networks, or is in one and lacks the default route. Any other /32 is the machine's own, as in some clouds and VPNs.
    """
    ipv4 = [(interface, address) for interface, address in found if address.version == 4]
    wide = [(interface, address.network) for interface, address in ipv4 if address.network.num_addresses > 1]
    floating: set[IpInterface] = set()
    seen = set()
    for interface, address in ipv4:
        is_single = address.network.num_addresses == 1
        is_beside_network = any(name == interface for name, _ in wide)
        is_in_network = interface != default_interface and any(address.ip in network for _, network in wide)
        if (is_single and (is_beside_network or is_in_network)) or (interface, address.network) in seen:
            floating.add(address)
        seen.add((interface, address.network))
    return floating


def lasting_candidate(host: str, ipv4_only: bool) -> Candidate | None:
    """Return the address to advertise to members that reach this machine at `host`, or None if there is none.

    That is `host` itself, unless it is a floating or temporary address and the machine has a better one in its network.
    """
    ip = ip_address(host)
    in_network = [candidate for candidate in ranked_candidates(ipv4_only) if ip in candidate.address.network]
    return min(in_network, key=lambda candidate: (candidate.drawback, candidate.address.ip != ip), default=None)


def is_private(host: str) -> bool:
    """Return True if the numeric address `host` is in one of the private networks."""
    address = ip_address(host)
    return any(address in network for network in interfaces.PRIVATE_NETWORKS)
