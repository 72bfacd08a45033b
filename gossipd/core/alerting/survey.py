"""Turns the troubles of `gossipctl status` into sightings, and decides which of them planned work or a silence holds.

A node to which no member responds cannot tell whose fault that is. Its trouble is about the members that it has lost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from math import inf

from gossipd.core.alerting.sightings import Sightings
from gossipd.core.alerting.subjects import FAILURE, REACHABILITY, Topic, subject, topics_of
from gossipd.core.node import Node
from gossipd.core.serf.tags import decode_services, decode_tags
from gossipd.core.services.troubles import has_left, service_troubles
from gossipd.core.swim.isolation import RETURN_S
from gossipd.core.swim.table import SUSPECT, Member
from gossipd.model.services.catalog import Catalog, SimilarInstances
from gossipd.model.services.tags import DRAIN_ALL, YES, ServiceState, has_drain
from gossipd.model.silences import Silence
from gossipd.model.troubles import Trouble, TroubleCause, details_advice, traits_of

SETTLE_S = 20.0  # After a start, a stall or a loss of contact, it takes this long to learn of all troubles.
STARTUP_S = 180.0  # After its member has joined, an instance has this long to come up for the first time.
FIRST_CHECK_S = 3.0  # Until then, a member that has joined may announce the state from before its stop.
LOST_MAX = 100  # A node that has lost all members follows this many of them.


class Survey:
    """One node's view of the cluster, for one handler."""

    def __init__(self, node: Node, now: float) -> None:
        self.node = node
        self.sightings = Sightings()
        self.own_causes: list[TroubleCause] = []  # Those of the troubles with this machine, other than `lost`.
        self.lost: list[str] = []  # The other members, if none of them responds.
        self.last_lost_at = -inf
        self._doubtful: list[str] = []  # The failed members that may be alive, unless this node is isolated.
        self.started_at = now
        self.sees_cluster_since = inf
        self.now = now  # The time of the last observation, on both clocks.
        self.wall_time = 0.0
        self._silences: Sequence[Silence] = ()
        self._members_version = -1
        self._catalog: Catalog[Member] | None = None
        # By new member and time of its join: the services that have come up, and the metadata that was last examined.
        self._came_up: dict[tuple[str, float], tuple[tuple[str, ...], bytes | None]] = {}

    def observe(self, troubles: Sequence[Trouble], wall_time: float, now: float) -> None:
        """Take `troubles` as all that `gossipctl status` would show now."""
        node = self.node
        was_stalled = now > self.now + SETTLE_S
        self.now = now
        self.wall_time = wall_time
        self._silences = node.silences.active(now)
        self._follow_members()
        troubles = [one for one in troubles if not traits_of(one.cause).is_harmless]
        if not node.diagnosis.is_short_of_cpu(now):  # `status` shows a stall for a minute after its end.
            troubles = [one for one in troubles if one.cause is not TroubleCause.OWN_OVERLOAD]
        is_hidden = was_stalled or any(not one.members and traits_of(one.cause).hides_cluster for one in troubles)
        self.sees_cluster_since = inf if is_hidden else min(self.sees_cluster_since, now)
        troubles = self._with_lost_members(troubles)
        own = [one for one in troubles if not one.members]
        self.own_causes = [one.cause for one in own]
        self._doubtful = [one.name for one in node.doubtful_failures(now)] if node.isolated_since is None else []
        # After a restart, `status` shows no outage until half of the members are back.
        has_no_outage = all(one.cause is not TroubleCause.OUTAGE for one in troubles)
        may_await = bool(troubles) and has_no_outage and not node.has_found_half()
        if node.isolated_since is not None or is_hidden or self._doubtful or may_await:
            troubles += self._withheld_outages()
        public = (_public_form(one, node.name) for one in troubles)
        topics = {topic: one for one in public for topic in topics_of(one, node.departures.failed)}
        self.sightings.observe(topics, self._is_held, now)
        for trouble in own:
            # In a crash loop, no process may live for as long as `after`.
            if trouble.cause is TroubleCause.FLAPPING and now < self.started_at + SETTLE_S:
                self.sightings.backdate(subject(node.name), trouble.since)

    def wall_time_of(self, monotonic_time: float) -> float:
        return self.wall_time - self.now + monotonic_time

    def is_changing(self) -> bool:
        return bool(self._came_up) or self.sightings.is_changing(self.now)

    def has_doubts(self) -> bool:
        """Return True if it will soon be clearer which members have failed."""
        return not self.lost and bool(self._doubtful or any(one.state == SUSPECT for one in self.node.members()))

    # Members and services

    def member(self, name: str) -> Member | None:
        """Return a member, even if it is missing or has not been listed since a restart."""
        if member := self.node.member(name):
            return member
        departure = self.node.departures.get(name)
        return departure.to_member() if departure else None

    def catalog(self) -> Catalog[Member]:
        """Return the services as the member list has them, without the doubts that keep instances in DNS."""
        if self._catalog is None:
            members = [*self.node.members(), *self.node.unlisted()]
            self._catalog = Catalog(members, lambda member: decode_services(member.meta))
        return self._catalog

    def serving(self, service: str) -> list[str]:
        """Return the members on which a service is known to be up."""
        names = sorted(self.catalog().up(service))
        return [name for name in names if name == self.node.name] if self.lost else names

    def unchecked(self) -> list[str]:
        """Return the services that may work, although the daemons of their instances are stopped."""
        troubled = self.catalog().troubled(self.node.name)
        return [name for name, instances in troubled.items() if any(has_left(one) and one.used for one in instances)]

    def _follow_members(self) -> None:
        """Note which services of the members that have just joined have come up."""
        node = self.node
        if node.members_version != self._members_version:
            self._members_version = node.members_version
            self._catalog = None
            members = node.members()
        else:
            members = [member for name, _ in self._came_up if (member := node.member(name))]
        previous = self._came_up
        self._came_up = {}
        for member in members:
            age_s = self.now - member.since
            if age_s >= STARTUP_S or member.status != "alive":
                continue
            key = member.name, member.since
            names, meta = entry = previous.get(key, ((), None))
            if meta is member.meta:
                self._came_up[key] = entry
            elif services := decode_services(member.meta):
                if age_s >= FIRST_CHECK_S:
                    new = [one.service for one in services if one.state is ServiceState.UP and one.service not in names]
                    entry = (*names, *new), member.meta
                self._came_up[key] = entry

    def _with_lost_members(self, troubles: list[Trouble]) -> list[Trouble]:
        """Replace the troubles of a node that reaches none of its members with one about those members."""
        node = self.node
        self.lost = []

        def is_alone(trouble: Trouble) -> bool:
            is_searching = traits_of(trouble.cause).is_searching and not node.live_addresses()
            return not trouble.members and (is_searching or trouble.cause is TroubleCause.ISOLATED)

        alone = next(filter(is_alone, troubles), None)
        if alone is None:
            return troubles
        listed = (one.name for one in (*node.members(), *node.unlisted()) if one.status in ("alive", "failed"))
        self.lost = sorted({*listed, *node.departures.missing} - {node.name})
        rest = [one for one in troubles if not is_alone(one)]
        if self.lost:
            self.last_lost_at = self.now
            return [*rest, replace(alone, cause=TroubleCause.ISOLATED, members=tuple(self.lost[:LOST_MAX]))]
        return rest if any(one.status == "left" for one in node.departures) else troubles

    def _maybe_alive(self) -> list[Member]:
        """Return the members whose services may be up. A failure that is old enough for an alert counts as real."""
        failures = self.sightings.of(subject(name, FAILURE) for name in self._doubtful)
        old = {seen.topic.member for seen in failures if seen.ended is None and self.now >= seen.began + RETURN_S}
        names = [*self.lost, *(name for name in self._doubtful if name not in old)]
        unlisted = (one for one in self.node.unlisted() if one.status != "left")
        return [*filter(None, map(self.member, names)), *unlisted]

    def _withheld_outages(self) -> list[Trouble]:
        """Return the outages that `status` leaves out while in doubt, if they hold however the doubt ends."""
        if any(traits_of(cause).hides_cluster for cause in self.own_causes):
            return []

        def since(similar: SimilarInstances[Member]) -> float:
            return self.now if similar.member.status == "alive" else min(one.since for one in similar.members)

        troubles = service_troubles(self.catalog(), self.node.name, {}, since, sees_cluster=True)
        announced = (one for member in self._maybe_alive() for one in decode_services(member.meta))
        maybe_up = {one.service for one in announced if one.state is ServiceState.UP}
        return [one for one in troubles if one.cause is TroubleCause.OUTAGE and maybe_up.isdisjoint(one.services)]

    # What holds an alert back

    def _is_held(self, topic: Topic, trouble: Trouble) -> bool:
        if self.is_silenced(topic, trouble):
            return True
        if trouble.cause is TroubleCause.REBOOT:  # A drain often precedes a reboot, and does not extend its timeout.
            return False
        if topic.aspect == TroubleCause.OUTAGE:  # Only one that has ended can be dismissed as planned work.
            is_planned = trouble.is_planned or all(self.is_starting(name, topic.service) for name in trouble.members)
            return is_planned and bool(self.serving(topic.service))
        names = [topic.member] if topic.member else trouble.members
        return all(self._is_planned(topic._replace(member=name)) for name in names)

    def _is_planned(self, topic: Topic) -> bool:
        """Return True for a member that is drained, and for an instance that is drained, has left or is starting."""
        member = self.member(topic.member)
        if member is None:
            return False
        if topic.service:
            is_out = member.status in ("leaving", "left") or has_drain(_drain_tags(member), topic.service)
            was_down = any(not seen.is_held for seen in self.sightings.of([topic.subject]))
            return is_out or (self.is_starting(topic.member, topic.service) and not was_down)
        return topic.aspect in REACHABILITY and self.is_drained(topic.member)

    def is_drained(self, name: str) -> bool:
        member = self.member(name)
        return member is not None and _drain_tags(member).get(DRAIN_ALL) == YES

    def is_starting(self, name: str, service: str) -> bool:
        member = self.node.member(name)
        came_up = self._came_up.get((name, member.since)) if member else None
        return bool(service) and came_up is not None and service not in came_up[0]

    def is_silenced(self, topic: Topic, trouble: Trouble) -> bool:
        """Return True if silences cover a topic. For an outage, they must cover all members with the service."""
        if not self._silences:
            return False
        names: Sequence[str] = [topic.member]
        if not topic.member:
            began = min(silence.since for silence in self._silences)
            providers = self.catalog().providers(topic.service)
            names = [one.name for one in providers if one.status != "left" or one.since >= began] or trouble.members
        services = [topic.service] if topic.service else trouble.services or [""]
        scopes = {(silence.member, silence.service) for silence in self._silences}
        if trouble.cause is TroubleCause.ISOLATED and (self.node.name, "") in scopes:
            return True
        return all(
            not scopes.isdisjoint([("", ""), (name, ""), ("", service), (name, service)])
            for name in names
            for service in services
        )


def _drain_tags(member: Member) -> Mapping[str, str]:
    """Return a member's tags if they may contain a drain. This avoids decoding those of every member in an outage."""
    return decode_tags(member.meta) if DRAIN_ALL.encode() in member.meta else {}


def _public_form(trouble: Trouble, node: str) -> Trouble:
    """Return a trouble as it may leave the machine `node`: with the names of its members, and without secrets."""
    if not trouble.members:
        trouble = replace(trouble, members=(node,))
    return trouble.without_secrets(details_advice(node), node)
