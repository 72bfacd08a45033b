"""Decides which subjects of an alert are over, and how they have ended.

The absence of a trouble proves nothing. An instance that was down is no longer a trouble when its machine dies, and a
node that is cut off sees no outage. A subject is therefore over only if the member list shows a good outcome too.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum, auto
from typing import NamedTuple

from gossipd.core.alerting.ledger import Alert, Reported
from gossipd.core.alerting.sightings import QUIET_S, Sighting
from gossipd.core.alerting.subjects import (
    FAILURE,
    INSTANCE,
    REACHABILITY,
    Subject,
    Topic,
    member_topics,
    outage_topics,
    subject,
)
from gossipd.core.alerting.survey import SETTLE_S, Survey
from gossipd.core.serf.tags import decode_services
from gossipd.core.swim.table import ALIVE
from gossipd.model.services.tags import ServiceState
from gossipd.model.stops import StopKind
from gossipd.model.troubles import TroubleCause, traits_of

REBOOT_S = 600.0  # For this long, a member that has left may be rebooting without having said so.


class Outcome(Enum):
    RECOVERED = auto()
    REMOVED = auto()  # The member has left or was forgotten, or the service is no longer announced.


class Ending(NamedTuple):
    """The part of a group that is over."""

    group: Reported
    members: dict[str, Outcome]
    services: dict[str, Outcome]  # Those that had no instance.


class Recovery:
    """Compares alerts with the survey. Call `review` after each observation."""

    def __init__(self, survey: Survey) -> None:
        self._survey = survey
        self._node = survey.node
        self._left: set[str] = set()  # The members in open alerts that had left when they were last listed.
        self._unsettled: set[str] = set()  # The members with a trouble that may soon get an alert.

    def review(self, alerts: list[Alert]) -> None:
        survey = self._survey
        named = {name for alert in alerts for group in alert.groups for name in group.members}
        members = {name: member for name in named if (member := survey.member(name))}
        self._left &= named - members.keys()
        self._left.update(name for name, one in members.items() if one.status == "left" and one.stop != StopKind.REBOOT)
        self._unsettled = {
            seen.topic.member
            for seen in survey.sightings.unreported(survey.now)
            if seen.is_present(survey.now)
            and not survey.is_silenced(seen.topic, seen.trouble)
            and (not seen.is_held or survey.is_starting(seen.topic.member, seen.topic.service))
        }

    def ended_subjects(self, alert: Alert) -> set[Subject]:
        """Return the subjects of an alert that are over, or for which its text no longer holds."""
        survey = self._survey
        if survey.now < survey.started_at + SETTLE_S:
            return set()
        ended = {key for key in alert.subjects if survey.sightings.is_over(key, survey.now)}
        ended -= self._expected_again(alert, ended)
        if survey.now < survey.sees_cluster_since + SETTLE_S:
            ended &= {topic.subject for group in alert.groups for topic in self._local_topics(group)}
        for group in alert.groups if ended else ():
            for service in group.services_down:
                if not self._service_outcome(service, group):
                    ended -= {topic.subject for topic in outage_topics(service)}
            # An outage is over with the first instance, and does not wait for those that were drained or have failed.
            if group.cause != TroubleCause.OUTAGE or not all(map(survey.serving, group.services)):
                for name in group.members:
                    if not self._member_outcome(name, group):
                        ended -= {topic.subject for topic in member_topics(name, group.cause, group.services)}
        if ended == alert.subjects:
            return ended if self.endings(alert) else set()
        outdated = ended | alert.subjects.intersection(self._not_restarted(alert))
        return ended if outdated == alert.subjects else outdated

    def _expected_again(self, alert: Alert, ended: set[Subject]) -> set[Subject]:
        """Return those of the `ended` subjects that a recurring trouble of the alert will bring back."""
        sightings = self._survey.sightings
        lasting = sightings.of(alert.subjects - ended) if ended else ()
        topics = [seen.topic for seen in lasting if seen.is_recurring or seen.trouble.cause is TroubleCause.FLAPPING]
        services = {topic.service for topic in topics if topic.service}
        members = {topic.member for topic in topics if topic.aspect in REACHABILITY}
        related = (
            seen for seen in sightings.of(ended) if seen.topic.service in services or members.issuperset(seen.members)
        )
        return {seen.topic.subject for seen in related}

    def _local_topics(self, group: Reported) -> Iterator[Topic]:
        """Yield the topics whose end this node can see without the others."""
        name = self._node.name
        yield from (one for one in member_topics(name, group.cause, group.services) if one.aspect not in REACHABILITY)
        for service in group.services_down:
            if name in self._survey.serving(service):
                yield from outage_topics(service)

    def _not_restarted(self, alert: Alert) -> Iterator[Subject]:
        """Yield the instances that have not come back with their failed machines, and so need an alert of their own."""
        failed = {name for group in alert.groups if traits_of(group.cause).may_be_gone for name in group.members}
        for seen in self._survey.sightings.of(alert.subjects) if failed else ():
            name, aspect, service = seen.topic
            is_down = aspect == INSTANCE and seen.ended is None and not seen.is_held and not seen.is_recurring
            if is_down and name in failed and self._responds(name) and not self._survey.is_starting(name, service):
                yield seen.topic.subject

    def endings(self, alert: Alert) -> list[Ending]:
        """Return what an all-clear may name. A trouble that another alert has reported may still last."""
        endings = []
        for group in alert.groups:
            members = {name: how for name in group.members if (how := self._member_outcome(name, group))}
            services = {name: how for name in group.services_down if (how := self._service_outcome(name, group))}
            names = [*members] or sorted({name for service in services for name in self._survey.serving(service)})
            if names and (members or group.cause == TroubleCause.OUTAGE):
                part = group._replace(members=names, services=[*services] if group.services_down else group.services)
                if services or group.cause != TroubleCause.OUTAGE:
                    endings.append(Ending(part, members, services))
        return endings

    def is_paused(self, seen: Sighting) -> bool:
        """Return True for a recurring trouble whose member or service is known to be up at the moment."""
        name, _, service = seen.topic
        working = self._survey.serving(service) if service else [name]
        is_up = any(self._responds(one) for one in working if name in ("", one))
        return seen.is_recurring and seen.ended is not None and is_up

    def _member_outcome(self, name: str, group: Reported) -> Outcome | None:
        """Return how the trouble of one member in a group has ended, or None if it may not have."""
        now = self._survey.now
        member = self._survey.member(name)
        traits = traits_of(group.cause)
        topics = member_topics(name, group.cause, group.services)
        if any(seen.ended is None for seen in self._survey.sightings.of(topic.subject for topic in topics)):
            return None
        if member is None:
            # A member that this node has never met, or has reaped after its failure, may well be down.
            was_removed = name in self._left or name in self._node.serf.roster.pruned
            may_be_stranger = traits.prevents_joining and group.cause != TroubleCause.ISOLATED
            return Outcome.REMOVED if was_removed or may_be_stranger else None
        if member.status == "left":
            return None if member.stop == StopKind.REBOOT or now < member.since + REBOOT_S else Outcome.REMOVED
        is_steady = now >= member.since + (SETTLE_S if traits.is_local_fault else QUIET_S)
        if not self._responds(name) or not is_steady or name in self._unsettled:
            return None
        if traits.concerns_service and not traits.is_local_fault:
            states = {one.state for one in decode_services(member.meta) if one.service in group.services}
            if states != {ServiceState.UP}:
                return None if states else Outcome.REMOVED
        return Outcome.RECOVERED

    def _service_outcome(self, service: str, group: Reported) -> Outcome | None:
        if service in self._survey.catalog():
            return Outcome.RECOVERED if any(map(self._responds, self._survey.serving(service))) else None
        return Outcome.REMOVED if all(self._member_outcome(name, group) for name in group.members) else None

    def _responds(self, name: str) -> bool:
        member = self._node.member(name)
        if member is None or member.status != "alive" or member.state != ALIVE or member.announced_stop:
            return False
        return all(seen.ended is not None for seen in self._survey.sightings.of([subject(name, FAILURE)]))
