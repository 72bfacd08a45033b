"""Decides when departed members are reaped, that is, removed from the member list. The roster removes them.

Failed members are reaped after `reconnect_timeout_s`, and left members after `tombstone_timeout_s`. If the list is
full, those that departed first are reaped earlier. A member that had failed is then missing (see departures.py).

The last member with a service is not reaped after a leave, because the service's outage would then seem to be over.
For the same reason, a member that has left for a reboot stays for as long as a failed one would be reported.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from gossipd.base.text import to_bytes
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.members.departures import MISSING_KEPT_S, Departure, Departures
from gossipd.core.serf.messages import MEMBERS_MAX, NAMES_BYTES_MAX
from gossipd.core.serf.tags import service_names
from gossipd.core.swim.table import Member, Status
from gossipd.core.wire.codec import NAME_MAX

STATUS_TIME_BYTES = 16
"""An upper bound for the size of a member's status time in a push/pull, including the header of its name."""


def is_due(entry: Departure, config: SerfConfig, now: float) -> bool:
    """Return True if a member departed so long ago that it is due to be reaped."""
    if entry.is_rebooting:
        return now - entry.since > longest_kept_s(config)
    listed_s = config.tombstone_timeout_s if entry.status is Status.LEFT else config.reconnect_timeout_s
    return now - entry.since > listed_s


def longest_kept_s(config: SerfConfig) -> float:
    """Return how long a node may list a departed member or report it as missing. Prunes are remembered that long."""
    return max(config.reconnect_timeout_s + MISSING_KEPT_S, config.tombstone_timeout_s)


def due_names(departures: Departures, table: Mapping[str, Member], config: SerfConfig, now: float) -> list[str]:
    """Return the names of the members to reap now, with the failed ones first."""
    failed = [name for name, entry in departures.failed.items() if is_due(entry, config, now)]
    left = [name for name, entry in departures.left.items() if is_due(entry, config, now)]
    if not any(service_names(table[name].meta) for name in left):
        return failed + left
    providers = Counter(service for member in table.values() for service in service_names(member.meta))
    providers.subtract(service for name in failed for service in service_names(table[name].meta))
    dispensable = []
    for name in left:
        services = service_names(table[name].meta)
        if all(providers[service] > 1 for service in services):
            providers.subtract(services)
            dispensable.append(name)
    return failed + dispensable


def displaced_name(departures: Departures, members: int, members_bytes: int) -> str | None:
    """Return the member to reap early if one more would not fit a push/pull. None if there is room, or no candidate."""
    if members < MEMBERS_MAX and members_bytes <= NAMES_BYTES_MAX - NAME_MAX:
        return None
    oldest = [next(iter(entries.values())) for entries in (departures.failed, departures.left) if entries]
    return min(oldest, key=lambda entry: entry.since).name if oldest else None


def push_pull_bytes(member: Member) -> int:
    """Return an upper bound for the size of a member's name and status time in a push/pull."""
    return len(to_bytes(member.name)) + STATUS_TIME_BYTES
