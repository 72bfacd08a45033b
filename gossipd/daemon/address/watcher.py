"""Follows the machine's addresses: moves a node that chose its address, and reports a configured one that is lost."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress

import trio

from gossipd.config.schema import Config
from gossipd.core.addresses import WILDCARDS, Address, format_address, is_loopback
from gossipd.daemon.address.advertise import (
    Advertised,
    advertised_address,
    advertised_bytes,
    is_autodetected,
    names_advertised_host,
    resumed_address,
)
from gossipd.daemon.engine import Engine
from gossipd.daemon.net.interfaces import default_route_sources, is_local_ip, own_hosts
from gossipd.errors import GossipdError
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import Trouble, TroubleCause

POLL_INTERVAL_S = 1.0  # Listing the machine's addresses takes only 0.1 ms.

_SHOW_ADDRESSES = advise("run:", command("ip addr"))

log = logging.getLogger("gossipd.address")


class AddressWatcher:
    """Watches the node's address, and finds another one if the machine loses it."""

    def __init__(
        self,
        engine: Engine,
        config: Config,
        rebind: Callable[[Address], None],
        advertised: Advertised | None = None,
        former_host: str = "",
    ) -> None:
        """`rebind` moves the gossip sockets to an address, if they are bound to one interface.

        `advertised` is the choice that was made at the start, and `former_host` is the node's address in its snapshot.
        """
        self._engine = engine
        self._config = config
        self._rebind = rebind
        self.waiting_for = ""  # While there is no usable address, this completes the phrase "waiting for".
        self.origin = advertised.origin if advertised else ""  # This says why the current address was chosen.
        self._is_makeshift = bool(advertised and advertised.is_makeshift)
        # This is True after a move to an address that other machines may not reach, such as a container bridge's.
        self._on_fallback = False
        # Members know the node at this address. The node returns to it if its interface comes up late or comes back.
        self._home_host = former_host
        self._has_been_home = False
        self._announced: Address | None = None  # This is None while the machine has no usable address.
        self._held_hosts: set[str] = set()  # These are the configured addresses that the machine has had.

    def troubles(self, now: float) -> list[Trouble]:
        """Return a trouble if the machine has no usable address, or has lost one that the settings name."""
        if self.waiting_for:
            return [Trouble(TroubleCause.ADDRESS, (), now, f"waiting for {self.waiting_for}", _SHOW_ADDRESSES)]
        return [
            Trouble(
                TroubleCause.ADDRESS,
                (),
                now,
                f"no longer has the address {host}, which {setting} names",
                advise(*_SHOW_ADDRESSES, f"then restore the address, or change {setting} and restart gossipd"),
            )
            for host, setting in self._lost_hosts().items()
        ]

    def _lost_hosts(self) -> dict[str, str]:
        """Return the configured addresses that the machine has had and now lacks, each with the name of its setting.

        An address that the machine never had may be a router's, which forwards the port.
        """
        if is_autodetected(self._config):
            return {}
        settings = {}
        if names_advertised_host(self._config):
            settings[self._engine.node.address[0]] = "network.advertise"
        bound_host = self._engine.port.address[0].partition("%")[0]
        if bound_host not in WILDCARDS:
            settings[bound_host] = "network.interface" if self._config.network.interface else "network.bind"
        settings = {host: setting for host, setting in settings.items() if not is_loopback(host)}
        if not settings:
            return {}
        with suppress(OSError):  # The process may have no free file descriptor.
            present = own_hosts()
            self._held_hosts |= present & settings.keys()
            return {host: setting for host, setting in settings.items() if host in self._held_hosts - present}
        return {}

    async def run(self, on_poll: Callable[[], None] | None = None) -> None:
        """Poll the machine's addresses until cancelled. Return immediately if the address is configured.

        `on_poll` is called after each poll, which saves other periodic work a timer of its own.
        """
        if not is_autodetected(self._config):
            self._lost_hosts()  # This notes the addresses that the machine has at the start.
            return
        self._announced = self._engine.node.address if self._engine.has_address.is_set() else None
        while True:
            waiting_for = ""
            try:
                self._follow_machine()
                if self._announced is None:
                    waiting_for = "a network address"
            except GossipdError as error:
                self._announced = None
                waiting_for = f"a network address: {error}"
            except OSError:
                pass  # The process has no free file descriptor, so the next poll tries again.
            if waiting_for and waiting_for != self.waiting_for:
                log.warning("this machine has no address that other members could use: waiting for %s", waiting_for)
            self.waiting_for = waiting_for
            if on_poll is not None:
                with self._engine.guard:
                    on_poll()
            await trio.sleep(POLL_INTERVAL_S)

    def settle_at(self, advertised: Advertised) -> None:
        """Move the node to an address that members are known to use, and stay there while the machine has it."""
        self._move_to(advertised)
        self._home_host = advertised.address[0]
        self._has_been_home = True

    def _follow_machine(self) -> None:
        """Move the node if the machine has lost its address, or has gained one that is known to be better."""
        engine = self._engine
        if home := self._regained_home():
            self._move_to(home)
            return
        had_address = self._announced is not None
        has_current = had_address and is_local_ip(engine.node.address[0])
        may_improve = self._is_makeshift and not engine.node.live_addresses()
        if has_current and not self._on_fallback and not may_improve:
            return
        best = advertised_address(self._config, engine.port.address)
        if best is None:
            if not has_current:
                self._announced = None
            return
        is_routed = best.address[0] in default_route_sources()
        is_better = (self._on_fallback and is_routed) or (may_improve and not best.is_makeshift)
        if best.address != self._announced and (is_better or not has_current):
            self._move_to(best)
            self._on_fallback = had_address and not has_current and not is_routed
        elif is_better:
            self.origin = best.origin
            self._is_makeshift = best.is_makeshift
            self._on_fallback = False

    def _regained_home(self) -> Advertised | None:
        """Return the address at which members knew this node, if it is elsewhere now and can go back."""
        node = self._engine.node
        home = self._home_host
        if not home:
            return None
        if self._announced and self._announced[0] == home:
            self._has_been_home = True
            return None
        if node.is_confirmed and not self._has_been_home:
            self._home_host = ""  # The members reach the node at its new address, so the snapshot's is obsolete.
            return None
        if not is_local_ip(home):
            return None
        members = [member.address for member in node.members() if member.name != node.name]
        members += [known.address for known in node.departures.searched.values()]
        resumed = resumed_address(self._config, self._engine.port.address, home, members)
        if resumed is None:
            self._home_host = ""  # The address is there, but no longer leads to the members.
        return resumed

    def _move_to(self, advertised: Advertised) -> None:
        """Move the sockets and the node to an address. Raises GossipdError if the sockets cannot be bound there."""
        engine = self._engine
        address = advertised.address
        bound_host, bound_port = engine.port.address
        is_bound_to_wildcard = bound_host in WILDCARDS
        if not is_bound_to_wildcard and address[0] != bound_host:
            self._rebind((address[0], bound_port))
        previous = format_address(engine.node.address) if engine.has_address.is_set() else "none"
        log.info("this node's address changed to %s (was %s): %s", format_address(address), previous, advertised.origin)
        self.origin = advertised.origin
        self._is_makeshift = advertised.is_makeshift
        self._on_fallback = False
        self._announced = address
        engine.on_address_changed(advertised_bytes(address, is_bound_to_wildcard), address[1])
