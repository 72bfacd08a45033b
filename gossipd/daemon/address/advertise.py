"""Chooses this node's name, the address that it binds, and the address that it advertises to other members."""

from __future__ import annotations

import logging
import socket
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import islice

from gossipd.config.schema import Config
from gossipd.config.value_types import is_port_only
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
from gossipd.daemon.address.candidates import Candidate, Drawback, is_private, lasting_candidate, ranked_candidates
from gossipd.daemon.net.interfaces import address_on_interface, has_ipv6, route_source
from gossipd.daemon.net.sockets import from_sockaddr
from gossipd.errors import ConfigError, GossipdError

LOOPBACK = "127.0.0.1"
ROUTED_MEMBERS_MAX = 16  # The routes to this many members decide whether a former address is still the right one.
DRAWBACK_TEXT = {
    Drawback.DEPRECATED: "it is deprecated",
    Drawback.FLOATING: "it may be a floating address",
    Drawback.NO_CARRIER: "that interface has no carrier",
    Drawback.GUESTS_ONLY: "it leads only to containers or VMs",
}
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"

log = logging.getLogger("gossipd.address")


@dataclass(frozen=True, slots=True)
class Advertised:
    """The address that this node advertises, and where it came from."""

    address: Address
    origin: str  # This is a phrase for people, such as "private address of eth0".
    is_makeshift: bool = False  # The address has a drawback, and was picked because the machine has no better one.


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
    if not names_advertised_host(config):
        return config
    advertise_host, advertise_port = parse_address(advertise, bind_port)
    if is_loopback(advertise_host):
        return config
    advertise_ip = resolve(advertise, DEFAULT_PORT)[0]
    if not is_loopback(advertise_ip):
        return config
    mistake = f"network.advertise: {advertise} resolves to {advertise_ip}, which other machines cannot reach"
    if advertise_port != bind_port:
        raise GossipdError(f"{mistake}: use this machine's IP address instead of its name")
    log.warning("%s: ignoring this setting", mistake)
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


def names_advertised_host(config: Config) -> bool:
    """Return True if `network.advertise` has a host, and is neither empty nor only a port."""
    return bool(config.network.advertise) and not is_port_only(config.network.advertise)


def _advertised_port(config: Config, bound: Address) -> int:
    """Return the port to advertise, given that `network.advertise` has no host."""
    return int(config.network.advertise.removeprefix(":") or 0) or bound[1]


def is_autodetected(config: Config) -> bool:
    """Return True if the settings name no address to advertise, so that the daemon picks one of the machine's."""
    return not names_advertised_host(config) and parse_address(config.network.bind, 0)[0] in WILDCARDS


def may_choose_address(config: Config) -> bool:
    """Return True if the settings name neither an address nor an interface, so that any address may be advertised."""
    return is_autodetected(config) and not config.network.interface


def advertised_address(config: Config, bound: Address) -> Advertised | None:
    """Return the address at which other members should contact this node, or None if the machine has none yet.

    `bound` is the actual address of the gossip sockets. The first of these applies: the setting `network.advertise`,
    the address of the configured interface, the bound address unless it is a wildcard, and the machine's best address.
    Raises GossipdError.
    """
    interface = config.network.interface
    if names_advertised_host(config):
        configured = resolve(config.network.advertise, bound[1])
        if configured[0] in WILDCARDS:
            raise ConfigError(f"network.advertise: {format_address(configured)} is a wildcard address")
        return Advertised(configured, "set by network.advertise")
    host = bound[0]
    port = _advertised_port(config, bound)
    if interface and is_autodetected(config):
        address = address_on_interface(interface, (ANY_IP6, port))
        return Advertised(address, f"address of {interface}, set by network.interface") if address else None
    if host not in WILDCARDS:
        return Advertised((host, port), "set by network.bind")
    best = next(iter(ranked_candidates(ipv4_only=host == ANY_IP4)), None)
    return Advertised((best.host, port), _describe(best), is_makeshift=bool(best.drawback)) if best else None


def _describe(candidate: Candidate) -> str:
    """Return the reason why `candidate` is the machine's best address."""
    text = f"{'private' if is_private(candidate.host) else 'public'} address of {candidate.interface}"
    if candidate.drawback:
        return f"{text}, for lack of a better one: {DRAWBACK_TEXT[candidate.drawback]}"
    if candidate.has_default_route or candidate.is_default_source:
        return f"{text}, which has the default route"
    return text


def resumed_address(config: Config, bound: Address, former_host: str, members: Iterable[Address]) -> Advertised | None:
    """Return a former address of this node if the machine has it and sends from it to one of `members`, else None.

    `bound` is the address of the gossip sockets. The result is also None if the settings determine the address.
    """
    if not may_choose_address(config):
        return None
    if not any(route_source(host) == former_host for host, _ in islice(members, ROUTED_MEMBERS_MAX)):
        return None
    candidate = lasting_candidate(former_host, ipv4_only=bound[0] == ANY_IP4)
    if candidate is None or candidate.host != former_host:
        return None
    address = former_host, _advertised_port(config, bound)
    return Advertised(address, f"address of {candidate.interface}, at which the members know this node")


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
