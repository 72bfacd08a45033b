"""Moves the node to another address when the machine loses the one that was detected at the start."""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from gossipd.config.schema import Config
from gossipd.core.addresses import WILDCARDS, Address, format_address
from gossipd.daemon.engine import Engine
from gossipd.daemon.net.advertise import advertised_address, advertised_bytes, is_autodetected
from gossipd.daemon.net.interfaces import is_local_ip, routed_hosts
from gossipd.errors import GossipdError

POLL_INTERVAL_S = 1.0  # Listing the machine's addresses takes 0.1 ms.

log = logging.getLogger("gossipd.address")


async def follow_address(engine: Engine, config: Config, bind: Callable[[Address], None]) -> None:
    """If the address of this node was found, look every POLL_INTERVAL_S whether the machine still has it. If not, move to
    another one, or wait for one. `bind` moves the sockets of a node that uses one interface only."""
    if not is_autodetected(config):
        return
    known = engine.node.address if engine.has_address.is_set() else None
    displaced = False  # to an address that other machines may not reach, such as that of a container bridge
    while True:
        waiting_for = ""
        try:
            address = find_address(engine, config, displaced)
            if address is None:
                waiting_for = "a network address"
            elif address != known:
                move(engine, address, bind)
        except GossipdError as error:
            address, waiting_for = None, f"a network address: {error}"
        except OSError:
            address = known  # no free file descriptor: look again later
        if address != known:
            displaced = known is not None and address is not None and address[0] not in routed_hosts()
        if waiting_for != engine.waiting_for:
            engine.waiting_for = waiting_for
            if waiting_for:
                log.warning("this machine has no address that other members could use: waiting for %s", waiting_for)
        known = address
        await trio.sleep(POLL_INTERVAL_S)


def move(engine: Engine, address: Address, bind: Callable[[Address], None]) -> None:
    """Raises GossipdError if the sockets cannot be bound there."""
    everywhere = engine.port.address[0] in WILDCARDS
    if not everywhere and address != engine.port.address:
        bind(address)
    log.info(
        "this node has the address %s now, before: %s",
        format_address(address),
        format_address(engine.node.address) if engine.has_address.is_set() else "none",
    )
    engine.moved(advertised_bytes(address, everywhere), address[1])


def find_address(engine: Engine, config: Config, displaced: bool) -> Address | None:
    """The present address of this node if the machine still has it, else another one. With `displaced`, one that leads
    to other machines is preferred."""
    own = engine.node.address
    if engine.has_address.is_set() and is_local_ip(own[0]):
        better = advertised_address(config, engine.port.address) if displaced else None
        return better.address if better and better.address[0] in routed_hosts() else own
    found = advertised_address(config, engine.port.address)
    return found.address if found else None
