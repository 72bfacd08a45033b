"""Resolves the host names that services have as their `address`, and reports those that fail.

Only this member resolves them, so the others see ordinary instances. A failed lookup changes no address and no state,
because the server probably still works, which its check decides.
"""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

import trio

from gossipd.config.schema import Config
from gossipd.core.addresses import is_loopback
from gossipd.core.services.name_addresses import NameAddresses
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.net.resolver import SILENT_NAME_SERVICE, describe_lookup_error
from gossipd.daemon.services.named_instances import instances_of, with_addresses
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause, first_few
from gossipd.model.services.tags import STARTING, instance_host

LOOKUP_INTERVAL_S = 5.0
FAULT_AFTER_S = 8.0  # While a name has addresses, one failed or slow lookup is no fault.
FIRST_FAULT_AFTER_S = 1.0  # A name without addresses has this much time.
QUERIES_MAX = 12  # A lookup asks this often before it concludes that an announced address is gone.
QUERIES_TIME_MAX_S = 1.0  # It asks no more after this time.

log = logging.getLogger("gossipd.services")


@dataclass(slots=True)
class _Name:
    state: NameAddresses
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    error: str = ""  # That of the last lookup.


class HostNames:
    """Has a task and at most one thread for each name. Calls `apply` when the addresses of one have changed."""

    def __init__(self, engine: Engine, tasks: Tasks, apply: Callable[[], object]) -> None:
        self._engine = engine
        self._local_node = engine.node.host.local_node
        self._tasks = tasks
        self._apply = apply
        self._config = Config()
        self._names: dict[str, _Name] = {}
        self._without_room: list[str] = []  # The services that have addresses, of which none is announced.

    def resolved(self, config: Config) -> Config:
        """Follow the host names in `config` from now on, and return it with their current addresses."""
        self._config = config
        for name in self._names.keys() - config.host_names:
            self._names.pop(name).scope.cancel()
            self._engine.faults.clear((self, name))
        published = self._local_node.published_tags
        taken = {host for one in self._names.values() if one.state.answer for host in one.state.addresses}
        for name in config.host_names:
            if name not in self._names:
                self._names[name] = _Name(NameAddresses(one.host for one in instances_of(name, config, published)))
                self._names[name].state.disown(taken)
                self._tasks.start(self._follow, name, self._names[name])
        addresses = {name: one.state.addresses for name, one in self._names.items()}
        result = with_addresses(config, addresses, self._local_node.tags, published)
        self._report_room(config, result)
        return result

    async def _follow(self, name: str, followed: _Name) -> None:
        with followed.scope:
            await self._engine.has_address.wait()
            while True:
                with self._engine.guard:
                    await self._refresh(name, followed)
                await trio.sleep(LOOKUP_INTERVAL_S)

    async def _refresh(self, name: str, followed: _Name) -> None:
        state = followed.state
        self._report_failure(name, followed)  # This shows only if the lookup hangs or fails.
        try:
            answer = await in_thread(look_up, name, self._engine.node.address[0], state.addresses)
        except OSError as error:
            await trio.lowlevel.checkpoint_if_cancelled()
            if followed.error != describe_lookup_error(error):
                followed.error = describe_lookup_error(error)
                log.warning("cannot resolve name=%s error=%r", name, followed.error)
            self._report_failure(name, followed)
            return
        await trio.lowlevel.checkpoint_if_cancelled()
        self._engine.faults.clear((self, name))
        before = state.addresses
        is_first = not state.answer
        instances = instances_of(name, self._config, self._local_node.managed_tags)
        state.record(answer, {one.host for one in instances if one.reason not in ("", STARTING)}, self._engine.clock())
        for other in self._names.values():
            other.state.disown(answer)
        if state.addresses != before or followed.error:
            log.info("resolved name=%s addresses=%s", name, ",".join(state.addresses))
        followed.error = ""
        if state.addresses != before or is_first or self._without_room:
            self._apply()

    def _report_failure(self, name: str, followed: _Name) -> None:
        services = tuple(dict.fromkeys(one.name for one in self._config.services if one.address == name))
        is_known = bool(followed.state.addresses)
        outcome = "the last addresses stay in use for" if is_known else "there is no address for"
        reason = f"cannot resolve {name}, so {outcome} {first_few(services)}: {followed.error or SILENT_NAME_SERVICE}"
        fault = Fault(TroubleCause.CHECK, reason, advise("run:", command(f"getent ahosts {name}")), services)
        self._engine.faults.report((self, name), fault, after_s=FAULT_AFTER_S if is_known else FIRST_FAULT_AFTER_S)

    def _report_room(self, config: Config, result: Config) -> None:
        announced = {one.key for one in result.services}
        named = [one for one in config.services if one.is_named and self._names[one.address].state.addresses]
        left_out = (
            one for one in named if announced.isdisjoint(map(one.key_at, self._names[one.address].state.addresses))
        )
        self._without_room = [*dict.fromkeys(one.name for one in left_out)]
        if not self._without_room:
            self._engine.faults.clear(self)
            return
        reason = f"cannot announce {first_few(self._without_room)}: this node's tags have no room for the address"
        advice = advise("shorten names, or remove services or tags; see:", command("man gossipd-limits"))
        self._engine.faults.report(self, Fault(TroubleCause.CHECK, reason, advice, tuple(self._without_room)))


def look_up(name: str, own_host: str, expected: Collection[str]) -> set[str]:
    """Return the addresses of a name, in the family of `own_host` if it has any. This blocks, and raises OSError.

    A name server may give a part of the addresses at a time, so it is asked again while an `expected` one is absent.
    """
    deadline = time.monotonic() + QUERIES_TIME_MAX_S
    found: set[str] = set()
    for _ in range(QUERIES_MAX):
        try:
            # With a str, getaddrinfo would import the IDNA tables.
            answers = socket.getaddrinfo(name.encode(), None, type=socket.SOCK_STREAM)
        except OSError:
            if not found:
                raise
            break
        found.update(filter(None, (instance_host(str(answer[4][0])) for answer in answers)))
        if found.issuperset(expected) or time.monotonic() >= deadline:
            break
    if name.rstrip(".") != "localhost" and not is_loopback(own_host):  # Debian gives a machine's own name 127.0.1.1.
        found = {host for host in found if not is_loopback(host)}
    if not found:
        raise OSError(0, "it has no address that other machines could use")
    family = _family(own_host)
    preferred = {host for host in found if _family(host) == family}
    if not preferred and family in map(_family, expected):
        _require_answer(name, family)
    return preferred or found


def _family(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def _require_answer(name: str, family: socket.AddressFamily) -> None:
    """Raise OSError if the query for one family fails, which a lookup hides if that for the other succeeds."""
    try:
        socket.getaddrinfo(name.encode(), None, family, type=socket.SOCK_STREAM)
    except OSError as error:
        if error.errno == socket.EAI_AGAIN:
            raise
