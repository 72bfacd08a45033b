"""Takes the services of the daemon's own node out of use and waits for clients to follow, or puts them back.

Both operations change a tag by the rules of `client/drains.py`, and then verify what they can: that the node announces
the new state, and that it still reaches another member. They cannot see whether a balancer has followed. The daemon may
restart while they wait, so they take a function that connects to it instead of a client.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from enum import Enum, auto
from random import sample
from time import monotonic, sleep
from typing import NamedTuple

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Member, ServiceInstance
from gossipd.client.calls import PING_QUERY
from gossipd.client.daemon_state import DaemonState
from gossipd.client.drains import (
    drains_in,
    obsolete_drains,
    tags_to_delete,
    tags_to_set,
    verify_drained,
    verify_undrained,
)
from gossipd.client.operations.reconnection import reconnect
from gossipd.client.serf_errors import are_tags_full, is_broadcast_timeout
from gossipd.client.services import list_instances, services_in
from gossipd.errors import GossipdError
from gossipd.model.services.tags import DRAIN_ALL, DRAIN_PREFIX, JOBS_TAG, ONCE_PREFIX, YES, ServiceState

POLL_INTERVAL_S = 0.2  # how often `undrain` asks whether the services are up
RESTART_WAIT_S = 10.0  # how long to wait for a daemon that restarts during the operation
PINGED_MAX = 3  # so many members are pinged to show that this node's packets arrive; their names must fit into a query


class DrainObserver:
    """Is called at each stage of `drain` or `undrain`. A subclass overrides what it wants to show."""

    def on_changing_tags(self) -> None:
        """The names are valid, and the change is being sent. From now on, it may be in effect."""

    def on_drained(self, fallbacks: dict[str, list[str]], daemon: DaemonState) -> None:
        """The drain is in effect, and clients get time to follow.

        For each drained service that is up nowhere else, `fallbacks` has the members whose broken instances they use.
        """

    def on_services_down(self, down: list[str]) -> None:
        """The drain has ended, but these services are still down."""

    def on_verifying(self) -> None:
        """The change is in effect, and the node makes sure that it reaches other members."""


class DoubtCause(Enum):
    """A sign that other members may not have received the node's tags."""

    ISOLATED = auto()
    CLUSTER_NOT_FOUND = auto()
    NONE_ALIVE = auto()
    BROADCAST_TIMED_OUT = auto()
    DAEMON_STOPPED = auto()
    PING_REJECTED = auto()
    PING_UNANSWERED = auto()


class Doubt(NamedTuple):
    """Why other members may not know of the change."""

    cause: DoubtCause
    pinged: Sequence[str] = ()  # for PING_UNANSWERED
    error: str = ""  # the daemon's error, for PING_REJECTED


class DrainResult(NamedTuple):
    """The state of the node at the end of `drain` or `undrain`."""

    node: str
    instances: list[ServiceInstance]  # the node's instances of the named services, or else of all
    doubt: Doubt | None
    is_alone: bool  # there are no other members, except those that have left
    obsolete: list[str]  # the names that are no services of the node, and whose drains were removed
    not_up: Sequence[str] = ()  # the services for which `undrain` has waited in vain
    remaining: Sequence[str] = ()  # the drains of services that an `undrain` without names has left
    unsaved: str = ""  # why the daemon has not been able to save the change
    shared: Sequence[ServiceInstance] = ()  # those that are also in use through another member


class TagsFull(GossipdError):
    """Nothing was changed, because the node's tags have no room for the drain. The text is the daemon's."""


class DaemonStopped(GossipdError):
    """The tags were changed, but the daemon has stopped since, so the result cannot be verified."""


def drain(connect: Callable[[], Client], names: Collection[str], wait_s: float, observer: DrainObserver) -> DrainResult:
    """Drain the named services, or else the whole machine, and give clients `wait_s` seconds to follow.

    Raises UnknownServices, TagsFull, NotDrained, DaemonStopped or ClientError.
    """
    with connect() as client:
        daemon = DaemonState(client.stats())
        is_for_jobs = not names and not services_in(daemon.tags) and _has_jobs(client, daemon)
        changes = {DRAIN_ALL: YES} if is_for_jobs else tags_to_set(daemon.tags, names)
        observer.on_changing_tags()
        is_sent = _change_tags(client, changes, [])
        fallbacks = _fallbacks(names or services_in(daemon.tags), daemon.name, client.members())
    observer.on_drained(fallbacks, daemon)
    sleep(wait_s)
    observer.on_verifying()
    client, daemon = _connect_again(connect)
    with client:
        if not (is_for_jobs and daemon.tags.get(DRAIN_ALL) == YES):
            verify_drained(daemon.tags, names)
        return _read_result(client, daemon, names, is_sent, obsolete=[])


def undrain(
    connect: Callable[[], Client], names: Collection[str], wait_s: float, observer: DrainObserver
) -> DrainResult:
    """End the drains that `tags_to_delete` chooses, and wait up to `wait_s` seconds until those services are up.

    If there was no drain, all services count, so that repeating an `undrain` that has failed does not turn it into a
    success. Raises UnknownServices, StillDrained, DaemonStopped or ClientError.
    """
    with connect() as client:
        tags = DaemonState(client.stats()).tags
        deleted = tags_to_delete(tags, names)
        observer.on_changing_tags()
        is_sent = _change_tags(client, {}, deleted)
        undrained = verify_undrained(DaemonState(client.stats()).tags, names)
    drained = [name for name, service in services_in(tags).items() if service.state is ServiceState.DRAINED]
    awaited = [name for name in undrained if names or not deleted or name in drained]
    deadline = monotonic() + wait_s
    while (time_left_s := deadline - monotonic()) > 0 and (down := _services_down(connect, awaited)):
        observer.on_services_down(down)
        sleep(min(POLL_INTERVAL_S, time_left_s))
    observer.on_verifying()
    obsolete = [name for name in obsolete_drains(tags) if DRAIN_PREFIX + name in deleted]
    client, daemon = _connect_again(connect)
    with client:
        result = _read_result(client, daemon, names, is_sent, obsolete)
    not_up = [one.id for one in result.instances if one.name in awaited and one.state != ServiceState.UP]
    return result._replace(not_up=not_up, remaining=[] if names else drains_in(daemon.tags))


def _has_jobs(client: Client, daemon: DaemonState) -> bool:
    if JOBS_TAG in daemon.tags:
        return True
    return daemon.is_gossipd and any(ONCE_PREFIX + job.name in daemon.tags for job in client.jobs())


def _change_tags(client: Client, changes: dict[str, str], deleted: list[str]) -> bool:
    """Change the node's tags. Return False if they have changed, but their broadcast timed out."""
    try:
        client.change_tags(changes, deleted)
    except ClientError as error:
        if is_broadcast_timeout(error):
            return False
        if are_tags_full(error):
            raise TagsFull(str(error)) from None
        raise
    return True


def _fallbacks(names: Collection[str], node: str, members: list[Member]) -> dict[str, list[str]]:
    """Return the `fallbacks` of `DrainObserver.on_drained` for the named services of `node`."""
    others = [instance for instance in list_instances(members, names) if instance.member != node]
    up = {instance.name for instance in others if instance.state == ServiceState.UP}
    return {
        name: sorted({instance.member for instance in others if instance.name == name and instance.used})
        for name in names
        if name not in up
    }


def _services_down(connect: Callable[[], Client], names: Collection[str]) -> list[str]:
    """Return the IDs of the node's instances of the named services that are down."""
    client, daemon = _connect_again(connect)
    client.close()
    services = [service for name, service in services_in(daemon.tags).items() if name in names]
    return [one.id for service in services for one in service.instances_in(ServiceState.DOWN)]


def _connect_again(connect: Callable[[], Client]) -> tuple[Client, DaemonState]:
    """Return a new client and the state of the daemon, which may be restarting. Raises DaemonStopped."""
    connection = reconnect(connect, RESTART_WAIT_S, lambda client: DaemonState(client.stats()))
    if connection is None:
        raise DaemonStopped
    return connection


def _read_result(
    client: Client, daemon: DaemonState, names: Collection[str], is_sent: bool, obsolete: list[str]
) -> DrainResult:
    members = client.members()
    instances = list_instances(members, names)
    own = [one for one in instances if one.member == daemon.name]
    duplicates = {(one.name, one.address) for one in own if one.duplicate}
    others = [member for member in members if member.name != daemon.name and member.status != "left"]
    return DrainResult(
        node=daemon.name,
        instances=own,
        shared=[one for one in instances if one.used and (one.name, one.address) in duplicates],
        doubt=_doubt_about_delivery(client, daemon, others, is_sent),
        is_alone=not others,
        obsolete=obsolete,
        unsaved=daemon.tags_unsaved,
    )


def _doubt_about_delivery(client: Client, daemon: DaemonState, others: list[Member], is_sent: bool) -> Doubt | None:
    """Return why the `others`, which have not left, may not have received the node's tags, if anything shows it.

    A broadcast counts as sent even if all its packets are lost, and isolation is noticed only after a while. Therefore
    a member has to respond now.
    """
    alive = [member for member in others if member.status == "alive"]
    if daemon.isolated_s is not None:
        return Doubt(DoubtCause.ISOLATED)
    if not alive and daemon.files_wait_until:
        return Doubt(DoubtCause.CLUSTER_NOT_FOUND)
    if not alive:
        return Doubt(DoubtCause.NONE_ALIVE) if others else None
    if not is_sent:
        return Doubt(DoubtCause.BROADCAST_TIMED_OUT)
    candidates = [member.name for member in alive if member.state != "suspect"] or [member.name for member in alive]
    pinged = sample(candidates, min(len(candidates), PINGED_MAX))
    try:
        if any(answer.node in pinged for answer in client.query(PING_QUERY, nodes=pinged)):
            return None
    except ConnectionLost:
        return Doubt(DoubtCause.DAEMON_STOPPED)
    except ClientError as error:
        return Doubt(DoubtCause.PING_REJECTED, error=str(error))
    return Doubt(DoubtCause.PING_UNANSWERED, pinged=sorted(pinged))
