"""The instances of services, which exist only as tags of members.

The clients import this module on first use, because the rules in `model.services` need `typing` and `enum`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from gossipd.client.records import Member, ServiceInstance
from gossipd.model.services.catalog import Catalog
from gossipd.model.services.tags import Announcement, announcements


def list_instances(members: Collection[Member], names: Iterable[str] = ()) -> list[ServiceInstance]:
    """Return the instances of the named services, or else of all, by service and member. `members` is the cluster."""
    catalog = Catalog(members, lambda member: announcements(member.tags))
    wanted = sorted(set(names)) or catalog.names()
    return [ServiceInstance(instance) for name in wanted for instance in catalog.instances(name)]


def services_in(tags: Mapping[str, str]) -> dict[str, Announcement]:
    """Return what one member's tags announce, sorted by the name of the service."""
    return {announced.service: announced for announced in sorted(announcements(tags))}
