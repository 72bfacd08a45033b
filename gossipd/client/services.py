"""The instances of services, which exist only as tags of members.

The clients import this module on first use, because the rules in `model.services` need `typing` and `enum`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from gossipd.client.records import Member
from gossipd.model.services.catalog import Catalog, Instance
from gossipd.model.services.tags import Announcement, announcements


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
