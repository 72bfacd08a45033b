"""The tag that says from which host names a member has the addresses of a service.

    service:db=0:::5432@10.0.0.1,5432@10.0.0.2,5432@10.0.0.9
    resolved:db=db.example/0/1,?replica.example/2

The numbers are positions in the service's list. With "?", the member has no current answer of its own for the name.
The tag is optional: clients do not need it, and a member leaves it out for lack of room. Any member may set it.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Sequence
from typing import NamedTuple

from gossipd.core.serf.tags import decode_services, decode_tags
from gossipd.model.services.tags import RESOLVED_PREFIX, RUN_BY_PREFIX, Announcement

_ITEM = re.compile(r"(\??)([\w.-]+)((?:/\d+)+)", re.ASCII)


class ResolvedName(NamedTuple):
    name: str
    is_current: bool
    instances: list[Announcement]


def name_tag(names: Sequence[str], unanswered: Container[str]) -> str:
    """Return the tag's value for a service whose instances have these `names`, with "" for those that have none."""
    items = {name: f"?{name}" if name in unanswered else name for name in names if name}
    for position, name in enumerate(names):
        if name:
            items[name] += f"/{position}"
    return ",".join(items.values())


def has_name_tag(meta: bytes, name: str) -> bool:
    """Return False if a member's metadata cannot have this host name. This costs only a search."""
    return f"{name}/".encode() in meta


def resolved_names(meta: bytes, service: str) -> Iterator[ResolvedName]:
    """Yield the host names of a service in a member's metadata, and skip what is malformed."""
    value = decode_tags(meta).get(RESOLVED_PREFIX + service, "")
    listed = next((said.listed for said in decode_services(meta) if said.service == service), ())
    for match in filter(None, map(_ITEM.fullmatch, value.split(","))):
        positions = match[3].split("/")
        instances = [one for position, one in enumerate(listed) if one.host and str(position) in positions]
        if instances:
            yield ResolvedName(match[2], not match[1], instances)


def host_name_of(meta: bytes, instance_id: str) -> str:
    """Return the host name from which a member has an instance, or ""."""
    names = resolved_names(meta, instance_id.partition("@")[0])
    return next((named.name for named in names if any(one.id == instance_id for one in named.instances)), "")


def instance_label(meta: bytes, instance_id: str) -> str:
    """Return how a trouble calls a member's instance: by its ID and, if that is known, its host name or its unit."""
    name = host_name_of(meta, instance_id) or decode_tags(meta).get(RUN_BY_PREFIX + instance_id)
    return f"{instance_id} ({name})" if name else instance_id


def server_label(host: str, host_name: str) -> str:
    return f"{host_name} ({host})" if host_name else host
