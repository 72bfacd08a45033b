"""Name of this node, the address it binds and the one it advertises."""

from __future__ import annotations

import logging
import re
import socket
from dataclasses import dataclass, replace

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
from gossipd.daemon.net.interfaces import LOCAL, has_ipv6, interface_addresses, on_interface
from gossipd.daemon.net.sockets import plain_source
from gossipd.errors import ConfigError, GossipdError

LOOPBACK = "127.0.0.1"
PRIVATE = re.compile(r"10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7])\.|f[cd]\w\w:")
"""RFC 1918, 6598 and 4193, as systems write addresses. Importing `ipaddress` takes 3 ms."""

log = logging.getLogger("gossipd.address")


@dataclass(frozen=True, slots=True)
class Advertised:
    address: Address
    why: str  # for the log


def node_name(config: Config) -> str:
    return config.node.name or socket.gethostname()


def without_own_name(config: Config) -> Config:
    """Without a `network.advertise` that leads other machines to themselves: Debian's /etc/hosts has 127.0.1.1 for the
    machine's own name. Its address is found instead. Raises GossipdError."""
    bind, text = parse_address(config.network.bind, DEFAULT_PORT), config.network.advertise
    if is_loopback(bind[0]):
        return config
    if bind[0] not in WILDCARDS and is_loopback(found := resolve(config.network.bind, DEFAULT_PORT)[0]):
        log.warning("network.bind: %s is %s here: other machines cannot reach this node", bind[0], found)
    if not text or is_loopback(parse_address(text, 0)[0]) or not is_loopback(found := resolve(text, DEFAULT_PORT)[0]):
        return config
    if parse_address(text, bind[1])[1] != bind[1]:
        raise GossipdError(
            f"network.advertise: {text} is {found} here, where other machines do not reach this node: "
            "set its address instead of the name"
        )
    log.warning(
        "network.advertise: %s is %s here, where other machines do not reach this node: using its own address",
        text,
        found,
    )
    return replace(config, network=replace(config.network, advertise=""))


def bind_address(config: Config) -> Address:
    """Numeric. The loopback address while the configured interface has none. Raises GossipdError."""
    found = resolve(config.network.bind, DEFAULT_PORT)
    if config.network.interface:
        return on_interface(config.network.interface, found) or (LOOPBACK, found[1])
    return (ANY_IP4, found[1]) if found[0] == ANY_IP6 and not has_ipv6() else found


def is_autodetected(config: Config) -> bool:
    """Whether the advertised address is not configured, but found among those of this machine."""
    return not config.network.advertise and parse_address(config.network.bind, 0)[0] in WILDCARDS


def advertised_address(config: Config, bound: Address) -> Advertised | None:
    """The address for other members. `bound` with its real port.

    For a wildcard it is a private address of this machine or, without one, a public address, IPv4 first; None while
    there is neither. Loopback and link-local addresses are never chosen automatically. Raises GossipdError.
    """
    interface, (host, port) = config.network.interface, bound
    if config.network.advertise:
        chosen = resolve(config.network.advertise, port)
        if chosen[0] in WILDCARDS:
            raise ConfigError(f"network.advertise: {format_address(chosen)} is a wildcard address")
        return Advertised(chosen, "configured")
    if interface and is_autodetected(config):
        at = on_interface(interface, (ANY_IP6, port))
        return Advertised(at, f"address of {interface}") if at else None
    if host not in WILDCARDS:
        return Advertised(bound, "the bind address")
    usable = [
        (not PRIVATE.match(one), ":" in one, name, one)
        for name, one in interface_addresses()
        if not one.startswith(LOCAL) and not (host == ANY_IP4 and ":" in one)
    ]
    if not usable:
        return None
    is_public, _, name, best = min(usable, key=lambda one: one[:2])
    return Advertised((best, port), f"{'public' if is_public else 'private'} address of {name}")


def advertised_bytes(address: Address, found: bool) -> bytes:
    """The address in alive messages. An IPv4 address that was `found` for a wildcard is sent in IPv6 form, as Serf
    does: else a node that takes over a Serf agent's name would seem to have a new address."""
    raw = pack_ip(address[0])
    return bytes(10) + b"\xff\xff" + raw if found and len(raw) == 4 else raw


def resolve(text: str, default_port: int) -> Address:
    """The first address of `text`, one for other machines before loopback, IPv4 before IPv6. Raises GossipdError."""
    try:
        host, port = parse_address(text, default_port)
        answers = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise GossipdError(f"address {text!r}: {error.strerror}") from None
    except (ValueError, UnicodeError) as error:
        raise GossipdError(f"address {text!r}: {error}") from None
    return plain_source(min(answers, key=lambda one: (is_loopback(str(one[4][0])), one[0] != socket.AF_INET))[4])
