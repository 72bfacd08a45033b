"""The services of a cluster, derived from its member list, and the rule for which instances get traffic.

The instances that are *used* go into DNS answers and generated files. The rules are:

* A drained instance is never used, and neither is one whose member leaves.
* The instance of a failed member is dropped, unless the panic threshold keeps that member (`serving_members`). The
  threshold counts the members that have the service and have not drained it.
* Of the rest, those that announced themselves as up are used. If no live member does, all are used: a wrong check or a
  dependency that all instances share is then more likely than their failure, and must not empty the list.
* A member whose daemon alone has stopped is the last resort. While no live member is up, its instance is used if it
  would be after a crash of that daemon. Otherwise the instance is not even listed.

The functions accept the daemon's member records as well as those of the clients.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Hashable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Generic, NamedTuple

from gossipd.model.panic_threshold import GONE, Failure, ListedMember, M, serving_members, without_left_or_displaced
from gossipd.model.services.tags import Announcement, ServiceState, announcements
from gossipd.model.stops import StopKind

_LISTED = ("alive", "failed")  # Only members with these statuses have instances.
_AS_IF_CRASHED = {"leaving": "alive", "left": "failed"}


def service_status(member: ListedMember) -> str:
    """Return the status that counts for a member's services, to which a stop of the daemon is the same as its crash."""
    status = member.status
    return _AS_IF_CRASHED[status] if status in _AS_IF_CRASHED and member.stop == StopKind.DAEMON else status


class _Provider(NamedTuple):
    """A member with its `service_status`."""

    name: str
    address: Hashable
    status: str
    since: float | None
    incarnation: int | None
    stop: None = None


def _with_service_status(member: ListedMember) -> ListedMember:
    """Return the member or, if its `service_status` differs, a record with that status for the panic threshold."""
    status = service_status(member)
    if status == member.status:
        return member
    return _Provider(member.name, member.address, status, member.since, member.incarnation)


def possibly_running(members: Sequence[M], everyone: Iterable[M]) -> list[M]:
    """Do the same as `without_left_or_displaced`, but treat a member whose daemon alone has stopped as failed."""
    names = {member.name for member in without_left_or_displaced(map(_with_service_status, members), everyone)}
    return [member for member in members if member.name in names]


def serving_providers(
    members: Sequence[M], everyone: Sequence[M], before: Mapping[str, Failure], now: float, in_file: Container[str]
) -> tuple[list[M], dict[str, Failure]]:
    """Do the same as `serving_members` for the members with one service."""
    serving, after = serving_members(members, everyone, before, now, in_file)
    stopped = {member.name for member in members if member.status == "left" and member.stop == StopKind.DAEMON}
    if not stopped:
        return serving, after
    # This is a separate pass, because a stop is no sign of a fault in the network, and must keep no failed member.
    kept, failures = serving_members([*map(_with_service_status, members)], everyone, before, now, in_file)
    names = {member.name for member in serving} | stopped.intersection(member.name for member in kept)
    after |= {name: failure for name, failure in failures.items() if name in stopped}
    return [member for member in members if member.name in names], after


class Instance(Generic[M]):
    """One service on one member. `reason` is "" unless the state is DOWN."""

    __slots__ = ("member", "port", "reason", "service", "state", "used")

    def __init__(self, member: M, announcement: Announcement, used: bool) -> None:
        self.member = member
        self.used = used
        self.service, self.port, self.state, self.reason = announcement
        has_left = member.status == "left" or service_status(member) == "leaving"
        if has_left or (member.status == "failed" and self.state is not ServiceState.DRAINED):
            self.state = ServiceState.FAILED
            self.reason = ""


History = dict[str, dict[str, Failure]]
"""The state of the panic threshold for each service that has failed members, as a generated file keeps it."""


def undrained(providers: Iterable[tuple[M, Announcement]]) -> list[M]:
    """Return the members that count for the panic threshold. A drained one cannot stand in for those that failed."""
    return [member for member, said in providers if said.state is not ServiceState.DRAINED]


def instances_of(providers: Sequence[tuple[M, Announcement]], serving: Iterable[M]) -> list[Instance[M]]:
    """Return the instances of one service, sorted by member.

    `providers` has each member with the service, whatever its status, and `serving` is from `serving_providers`.
    """
    listed = sorted((pair for pair in providers if service_status(pair[0]) in _LISTED), key=lambda pair: pair[0].name)
    is_any_up = any(service_status(member) == "alive" and said.state is ServiceState.UP for member, said in listed)
    names = {member.name for member in serving if member.status != "left" or not is_any_up}
    usable = (ServiceState.UP,) if is_any_up else (ServiceState.UP, ServiceState.DOWN)
    instances = (Instance(member, said, member.name in names and said.state in usable) for member, said in listed)
    return [instance for instance in instances if instance.used or instance.member.status in _LISTED]


class Catalog(Generic[M]):
    """The services in one version of the member list. The instances of a service are computed on first use."""

    def __init__(
        self,
        members: Collection[M],
        services_of: Callable[[M], Iterable[Announcement]],
        history: History | None = None,
        now: float = 0.0,
    ) -> None:
        """`members` is the whole cluster, and `services_of` returns what a member announces.

        The catalog updates `history`, which successive catalogs share, and which needs `now` on the clock of the
        members' `since`. Without it, failed members are treated as for a new file.
        """
        # Each service has two parallel lists, because a tuple for each instance would take five times as long.
        self._providers: dict[str, tuple[list[M], list[Announcement]]] = {}
        for member in members:
            for announcement in services_of(member):
                lists = self._providers.get(announcement.service)
                if lists is None:
                    lists = self._providers[announcement.service] = [], []
                lists[0].append(member)
                lists[1].append(announcement)
        self._members = members if self._providers else ()
        self._instances: dict[str, list[Instance[M]]] = {}
        self._now = now
        self._history = {} if history is None else history
        for service in [service for service in self._history if service not in self._providers]:
            del self._history[service]

    @classmethod
    def from_tags(cls, members: Collection[M], tags_of: Callable[[M], Mapping[str, str]]) -> Catalog[M]:
        """Return the catalog of members whose tags `tags_of` returns."""
        return cls(members, lambda member: announcements(tags_of(member)))

    @property
    def is_empty(self) -> bool:
        """True if no member has the tag of a service, not even one that has left."""
        return not self._providers

    def __contains__(self, service: str) -> bool:
        """Return True if any member announces this service, even one that has left. This computes no instances."""
        return service in self._providers

    def names(self) -> list[str]:
        """Return the names of the services that have instances, sorted."""
        return sorted(filter(self.instances, self._providers))

    def names_not_all_up(self) -> list[str]:
        """Return the services that some member announces but does not serve, sorted. This computes no instances."""
        return sorted(
            name
            for name, (members, announced) in self._providers.items()
            if any(member.status != "alive" for member in members)
            or any(said.state is not ServiceState.UP for said in announced)
        )

    def providers(self, service: str) -> list[M]:
        """Return the members that announce a service, whatever their status."""
        return self._providers[service][0] if service in self._providers else []

    def last_instances(self, service: str) -> list[Instance[M]]:
        """Return the `instances` of an announced service or, if all its members have left, theirs as FAILED."""
        if instances := self.instances(service):
            return instances
        former = (Instance(member, said, used=False) for member, said in zip(*self._providers[service], strict=True))
        return sorted(former, key=lambda instance: instance.member.name)

    def instances(self, service: str) -> list[Instance[M]]:
        """Return the instances of a service, sorted by member, or [] if there is no such service.

        Each call returns the same list, which the caller must not change.
        """
        if service not in self._providers:
            return []
        if service not in self._instances:
            providers = list(zip(*self._providers[service], strict=True))
            self._instances[service] = instances_of(providers, self._serving(service, undrained(providers)))
        return self._instances[service]

    @cached_property
    def _live_by_address(self) -> dict[Hashable, M]:
        return {member.address: member for member in self._members if member.status not in GONE}

    def _serving(self, service: str, members: list[M]) -> list[M]:
        """Return those of a service's `members` that the panic threshold keeps.

        Members that failed while the daemon was down count as listed, which keeps them while no other one is alive.
        """
        failed = [member for member in members if service_status(member) == "failed"]
        before = self._history.pop(service, {})
        if not failed:
            return members
        successors = [self._live_by_address[one.address] for one in failed if one.address in self._live_by_address]
        from_snapshot = {member.name for member in failed if member.incarnation == 0}
        serving, self._history[service] = serving_providers(members, successors, before, self._now, from_snapshot)
        return serving
