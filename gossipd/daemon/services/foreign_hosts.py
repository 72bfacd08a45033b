"""Finds the HTTP checks whose URL suggests another machine than the one to which they connect."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address

from gossipd.config.schema import Config
from gossipd.core.addresses import is_loopback, parse_address
from gossipd.daemon.net.interfaces import own_hosts
from gossipd.model.services.tags import instance_host


def foreign_host_warnings(config: Config) -> Iterator[str]:
    """Yield a warning for each HTTP check whose URL has an IP address that is not the instance's."""
    for service in config.services:
        host = service.url.host if service.url else ""
        if not service.address and _is_foreign_ip(host, config.network.advertise):
            yield (
                f"service {service.name}: http names {host}, which is not an address of this machine, but the "
                "check connects to this machine; write only the path, or set address for an instance on another machine"
            )
        elif service.address and instance_host(host) not in ("", service.address) and not is_loopback(host):
            yield f"service {service.name}: http names {host}, but the check connects to {service.address}"


def _is_foreign_ip(host: str, advertise: str) -> bool:
    try:
        address = ip_address(host)
        own = set(map(ip_address, own_hosts()))
    except (OSError, ValueError):
        return False
    with suppress(ValueError):
        own.add(ip_address(parse_address(advertise, 0)[0]))  # Behind NAT, no interface has this address.
    return not (address.is_loopback or address.is_unspecified or address in own)
