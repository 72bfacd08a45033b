"""Moves the node to another address when the machine loses the one that was detected at the start."""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from gossipd.config.schema import Config
from gossipd.core.addresses import WILDCARDS, Address, format_address
from gossipd.daemon.engine import Engine
from gossipd.daemon.net.advertise import advertised_address, advertised_bytes, is_autodetected
from gossipd.daemon.net.interfaces import default_route_sources, is_local_ip
from gossipd.errors import GossipdError

POLL_INTERVAL_S = 1.0  # Listing the machine's addresses takes only 0.1 ms.

log = logging.getLogger("gossipd.address")


class AddressMonitor:
    """Checks that the machine still has the node's address, and finds another one if it does not."""

    def __init__(self, engine: Engine, config: Config, rebind: Callable[[Address], None]) -> None:
        """`rebind` moves the gossip sockets to an address, if they are bound to one interface."""
        self._engine = engine
        self._config = config
        self._rebind = rebind
        self.waiting_for = ""  # While there is no usable address, this completes the phrase "waiting for".

    async def run(self) -> None:
        """Poll the machine's addresses until cancelled. Return immediately if the address is configured."""
        if not is_autodetected(self._config):
            return
        previous = self._engine.node.address if self._engine.has_address.is_set() else None
        # This is True after a move to an address that other machines may not reach, such as a container bridge's.
        on_fallback = False
        while True:
            waiting_for = ""
            try:
                address = self._choose_address(on_fallback)
                if address is None:
                    waiting_for = "a network address"
                elif address != previous:
                    self._move_to(address)
            except GossipdError as error:
                address = None
                waiting_for = f"a network address: {error}"
            except OSError:  # The process has no free file descriptor, so the next poll tries again.
                address = previous
            if address != previous:
                on_fallback = previous is not None and address is not None and address[0] not in default_route_sources()
            if waiting_for and waiting_for != self.waiting_for:
                log.warning("this machine has no address that other members could use: waiting for %s", waiting_for)
            self.waiting_for = waiting_for
            previous = address
            await trio.sleep(POLL_INTERVAL_S)

    def _choose_address(self, on_fallback: bool) -> Address | None:
        """Return the node's current address if the machine still has it, otherwise another one, or None.

        If `on_fallback` is True, an address that has a route to other machines replaces the current one.
        """
        engine = self._engine
        current = engine.node.address
        has_current = engine.has_address.is_set() and is_local_ip(current[0])
        if has_current and not on_fallback:
            return current
        candidate = advertised_address(self._config, engine.port.address)
        if has_current and not (candidate and candidate.address[0] in default_route_sources()):
            return current
        return candidate.address if candidate else None

    def _move_to(self, address: Address) -> None:
        """Move the sockets and the node to `address`. Raises GossipdError if the sockets cannot be bound there."""
        engine = self._engine
        is_bound_to_wildcard = engine.port.address[0] in WILDCARDS
        if not is_bound_to_wildcard and address != engine.port.address:
            self._rebind(address)
        previous = format_address(engine.node.address) if engine.has_address.is_set() else "none"
        log.info("this node's address changed to %s (was %s)", format_address(address), previous)
        engine.on_address_changed(advertised_bytes(address, is_bound_to_wildcard), address[1])
