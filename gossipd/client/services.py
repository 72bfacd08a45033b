"""Services for both clients: their instances, and the steps of a drain. Both exist only as tags of members.

The clients import this module on first use, because the rules in `core.services` need `typing` and `enum`.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Mapping
from typing import Any, Protocol

from gossipd.client.records import Member
from gossipd.errors import CommandError
from gossipd.model.services.catalog import Catalog, Instance
from gossipd.model.services.tags import (
    DRAIN_ALL,
    DRAIN_PREFIX,
    SERVICE_PREFIX,
    YES,
    Announcement,
    ServiceState,
    announcements,
)

Steps = Generator[Any, Any, list[str]]
"""Yields what each call of a client returns, and receives the call's result. The trio client awaits it in between.

The clients pass a CommandError from the steps on as ClientError.
"""


class _Client(Protocol):
    """The calls of either client that the steps make."""

    def stats(self) -> object: ...
    def change_tags(self, changes: dict[str, str] | None = None, delete: list[str] | None = None) -> object: ...


class ServiceInstance:
    """One service on one member, as `Client.services` lists it.

    Attributes:
        name: The name of the service.
        member: The name of the member.
        host: The member's IP address.
        port: The port of the service.
        state: "up", "down", "drained", or "failed" if the member has failed.
        reason: The member's short code for why the service is down, such as "refused" or "http-503", or None.
        used: True if DNS answers and generated files send clients to this instance.
    """

    name: str
    member: str
    host: str
    port: int
    state: str
    reason: str | None
    used: bool

    def __init__(self, instance: Instance[Member]) -> None:
        self.name = instance.service
        self.member = instance.member.name
        self.host = instance.member.host
        self.port = instance.port
        self.state = instance.state.value
        self.reason = instance.reason or None
        self.used = instance.used

    @property
    def address(self) -> str:
        """The address of the service as HOST:PORT, or [HOST]:PORT for IPv6."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __repr__(self) -> str:
        return f"ServiceInstance({self.name!r}, {self.member!r}, {self.address!r}, {self.state!r})"


def list_instances(members: Collection[Member], names: Iterable[str] = ()) -> list[ServiceInstance]:
    """Return the instances of the named services, or else of all, by service and member. `members` is the cluster."""
    catalog = Catalog.from_tags(members, lambda member: member.tags)
    wanted = sorted(set(names)) or catalog.names()
    return [ServiceInstance(instance) for name in wanted for instance in catalog.instances(name)]


def services_in(tags: Mapping[str, str]) -> dict[str, Announcement]:
    """Return what one member's tags announce, sorted by the name of the service."""
    return {announced.service: announced for announced in sorted(announcements(tags))}


def drains_in(tags: Mapping[str, str]) -> list[str]:
    """Return the names that have a drain tag of their own, whether or not there is such a service."""
    keys = [key for key, value in tags.items() if key.startswith(DRAIN_PREFIX) and value == YES]
    return sorted(key.removeprefix(DRAIN_PREFIX) for key in keys)


def drain_steps(client: _Client, names: Collection[str]) -> Steps:
    """Carry out `Calls.drain`."""
    own = services_in(_tags((yield client.stats())))
    _require_known(names, own)
    yield client.change_tags(dict.fromkeys([DRAIN_PREFIX + name for name in names] or [DRAIN_ALL], YES))
    after = services_in(_tags((yield client.stats())))
    drained = sorted(set(names) or after)
    if others := [name for name in drained if name not in after or after[name].state is not ServiceState.DRAINED]:
        raise CommandError(f"this node does not announce {', '.join(others)} as drained: its tags have changed again")
    return drained


def undrain_steps(client: _Client, names: Collection[str]) -> Steps:
    """Carry out `Calls.undrain`."""
    tags = _tags((yield client.stats()))
    own = services_in(tags)
    drains = drains_in(tags)
    is_all_drained = tags.get(DRAIN_ALL) == YES
    if names or not is_all_drained:
        _require_known(names, [*own, *drains])
    if is_all_drained and own.keys() & names:
        raise CommandError(
            "the whole machine is drained, so one service cannot be undrained; nothing was changed. "
            "To undrain all services, run: gossipctl undrain"
        )
    deleted = [DRAIN_PREFIX + name for name in drains if name in names or not names]
    if is_all_drained and not names:
        deleted.append(DRAIN_ALL)
    yield client.change_tags(delete=deleted)
    tags = _tags((yield client.stats()))
    undrained = [announced for name, announced in services_in(tags).items() if name in names or not names]
    if stuck := [announced for announced in undrained if announced.state is ServiceState.DRAINED]:
        raise CommandError(_explain_still_drained(stuck, tags))
    return [announced.service for announced in undrained]


def _tags(stats: Mapping[str, Mapping[str, str]]) -> Mapping[str, str]:
    """Return the tags that the daemon's own node announces."""
    return stats.get("tags") or {}


def _require_known(names: Collection[str], known: Collection[str]) -> None:
    """Raise CommandError if one of the `names` is not `known`, or if nothing is."""
    if unknown := [name for name in names if name not in known]:
        raise CommandError(f"this node has no service named {', '.join(map(repr, unknown))}")
    if not known:
        raise CommandError("this node has no services")


def _explain_still_drained(stuck: list[Announcement], tags: Mapping[str, str]) -> str:
    """Return the error for services that are announced as drained although their drain tags have been deleted."""
    names = [announced.service for announced in stuck]
    if tags.get(DRAIN_ALL) == YES or set(names) & set(drains_in(tags)):
        return f"still drained: {', '.join(names)}, because another client has drained again"
    assignments = " ".join(f"{SERVICE_PREFIX}{announced.service}={announced.port}" for announced in stuck)
    return (
        f"still drained: {', '.join(names)}, because the service's tag was set to PORT:drained by hand; "
        f"to change it, run: gossipctl tags set {assignments}"
    )
