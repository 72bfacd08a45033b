"""The network links on which mDNS runs."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Network, ip_address

MDNS_PORT = 5353


@dataclass(frozen=True, slots=True)
class Link:
    """One address family on one network interface. `networks` has the subnets of this machine's addresses there."""

    interface: str
    v6: bool
    networks: tuple[IPv4Network | IPv6Network, ...]

    @property
    def loopback(self) -> bool:
        """True if this is a loopback interface."""
        return any(network.is_loopback for network in self.networks)

    def has(self, host: str) -> bool:
        """Return True if the IP address `host` is on this link: in one of its subnets, or link-local."""
        address = ip_address(host)
        return address.is_link_local or any(address in network for network in self.networks)

    def may_have(self, host: str) -> bool:
        """Return True if a member that is announced on this link could gossip at the IP address `host`.

        It must be a unicast address. A loopback address is plausible only on a loopback interface.
        """
        address = ip_address(host)
        if address.is_multicast or address.is_unspecified or (address.is_loopback and not self.loopback):
            return False
        if isinstance(address, IPv4Address):
            broadcasts = [network.broadcast_address for network in self.networks if network.num_addresses > 2]
            return 0 < address.packed[0] < 224 and address not in broadcasts
        return not address.is_link_local  # gossip addresses have no scope ID, which a link-local address needs
