"""Chooses this node's name, the address that it binds, and the address that it advertises to other members."""

from __future__ import annotations

import logging
import socket
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network

from gossipd.config.schema import Config
from gossipd.core.addresses import (
    ANY_IP4,
    ANY_IP6,
    WILDCARDS,
    Address,
    format_address,
    is_loopback,
    pack_ip,
    parse_address,
)
from gossipd.core.swim.config import DEFAULT_PORT
from gossipd.daemon.net.interfaces import address_on_interface, has_ipv6, interface_addresses, is_loopback_or_link_local
from gossipd.daemon.net.sockets import from_sockaddr
from gossipd.errors import ConfigError, GossipdError

LOOPBACK = "127.0.0.1"
PRIVATE_NETWORKS = (
    ip_network("10.0.0.0/8"),  # RFC 1918
    ip_network("172.16.0.0/12"),  # RFC 1918
    ip_network("192.168.0.0/16"),  # RFC 1918
    ip_network("100.64.0.0/10"),  # RFC 6598
    ip_network("fc00::/7"),  # RFC 4193
)
"""The networks whose addresses are preferred for advertising. The `is_private` of `ipaddress` would not do: it omits
RFC 6598, and includes the ranges that are reserved for documentation."""
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"

log = logging.getLogger("gossipd.address")


@dataclass(frozen=True, slots=True)
class Advertised:
    """The address that this node advertises, and where it came from."""

    address: Address
    origin: str  # This is a phrase for the log, such as "private address of eth0".


def node_name(config: Config) -> str:
    """Return the configured name of this node, or else the host name."""
    return config.node.name or socket.gethostname()


def drop_loopback_advertise(config: Config) -> Config:
    """Return `config` without `network.advertise` if that is a host name that resolves to a loopback address.

    Debian's /etc/hosts maps the machine's own name to 127.0.1.1, and advertising that would make other members contact
    themselves. Without the setting, the address is detected instead. This function also warns about such a name in
    `network.bind`. It accepts an explicit loopback address in either setting.

    Raises GossipdError if a name cannot be resolved, or if dropping the setting would lose a different port.
    """
    bind_host, bind_port = parse_address(config.network.bind, DEFAULT_PORT)
    if is_loopback(bind_host):
        return config
    if bind_host not in WILDCARDS:
        bind_ip = resolve(config.network.bind, DEFAULT_PORT)[0]
        if is_loopback(bind_ip):
            log.warning("network.bind: %s resolves to %s, so other machines cannot reach this node", bind_host, bind_ip)

    advertise = config.network.advertise
    if not advertise:
        return config
    advertise_host, advertise_port = parse_address(advertise, bind_port)
    if is_loopback(advertise_host):
        return config
    advertise_ip = resolve(advertise, DEFAULT_PORT)[0]
    if not is_loopback(advertise_ip):
        return config
    problem = f"network.advertise: {advertise} resolves to {advertise_ip}, which other machines cannot reach"
    if advertise_port != bind_port:
        raise GossipdError(f"{problem}: use this machine's IP address instead of its name")
    log.warning("%s: ignoring this setting", problem)
    return replace(config, network=replace(config.network, advertise=""))


def bind_address(config: Config) -> Address:
    """Return the numeric address for the gossip sockets. Raises GossipdError.

    While the configured interface has no address, the result is the loopback address. On a machine without IPv6, the
    IPv4 wildcard replaces the IPv6 one.
    """
    address = resolve(config.network.bind, DEFAULT_PORT)
    host, port = address
    if config.network.interface:
        return address_on_interface(config.network.interface, address) or (LOOPBACK, port)
    if host == ANY_IP6 and not has_ipv6():
        return ANY_IP4, port
    return address


def is_autodetected(config: Config) -> bool:
    """Return True if the settings name no address to advertise, so that the daemon picks one of the machine's."""
    return not config.network.advertise and parse_address(config.network.bind, 0)[0] in WILDCARDS


def advertised_address(config: Config, bound: Address) -> Advertised | None:
    """Return the address at which other members should contact this node, or None if the machine has none yet.

    `bound` is the actual address of the gossip sockets. The first of these applies: the setting `network.advertise`,
    the address of the configured interface, the bound address unless it is a wildcard, and the machine's best address.
    Raises GossipdError.
    """
    host, port = bound
    interface = config.network.interface
    if config.network.advertise:
        configured = resolve(config.network.advertise, port)
        if configured[0] in WILDCARDS:
            raise ConfigError(f"network.advertise: {format_address(configured)} is a wildcard address")
        return Advertised(configured, "configured")
    if interface and is_autodetected(config):
        address = address_on_interface(interface, (ANY_IP6, port))
        return Advertised(address, f"address of {interface}") if address else None
    if host not in WILDCARDS:
        return Advertised(bound, "the bind address")
    return _best_machine_address(port, ipv4_only=host == ANY_IP4)


def _best_machine_address(port: int, ipv4_only: bool) -> Advertised | None:
    """Pick an address of this machine, preferring private to public and then IPv4 to IPv6.

    Loopback and link-local addresses are never picked. Returns None if there are no others.
    """
    candidates = [
        (interface, host)
        for interface, host in interface_addresses()
        if not is_loopback_or_link_local(host) and not (ipv4_only and ":" in host)
    ]
    if not candidates:
        return None
    interface, host = min(candidates, key=lambda candidate: (not is_private(candidate[1]), ":" in candidate[1]))
    kind = "private" if is_private(host) else "public"
    return Advertised((host, port), f"{kind} address of {interface}")


def is_private(host: str) -> bool:
    """Return True if the numeric address `host` is in one of the PRIVATE_NETWORKS."""
    address = ip_address(host)
    return any(address in network for network in PRIVATE_NETWORKS)


def advertised_bytes(address: Address, is_detected: bool) -> bytes:
    """Return the IP address as it is sent in alive messages.

    An IPv4 address that was detected for a wildcard is sent in its 16-byte IPv4-mapped form, as Serf does. Otherwise a
    node that takes over from a Serf agent of the same name would appear to have a new address.
    """
    packed = pack_ip(address[0])
    return _IPV4_MAPPED_PREFIX + packed if is_detected and len(packed) == 4 else packed


def resolve(text: str, default_port: int) -> Address:
    """Resolve HOST[:PORT] to one numeric address, preferring non-loopback addresses and then IPv4.

    This blocks while a name is looked up. Raises GossipdError.
    """
    try:
        host, port = parse_address(text, default_port)
        results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise GossipdError(f"address {text!r}: {error.strerror}") from None
    except (ValueError, UnicodeError) as error:
        raise GossipdError(f"address {text!r}: {error}") from None
    candidates = [(family, sockaddr) for family, _, _, _, sockaddr in results]
    _, best = min(candidates, key=lambda candidate: (is_loopback(str(candidate[1][0])), candidate[0] != socket.AF_INET))
    return from_sockaddr(best)
