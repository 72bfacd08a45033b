"""Finds the troubles of `gossipctl status` that concern services: instances that are down or drained, and outages."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from gossipd.core.diagnosis.rules.advice import ASK_MEMBER, shell_word
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import Member
from gossipd.model.services.catalog import Catalog, Instance
from gossipd.model.services.tags import DRAIN_ALL, YES, ServiceState, describe_reason
from gossipd.model.troubles import Trouble, TroubleCause, first_few

TROUBLES_MAX = 32
"""At most this many troubles concern services, because members can announce any number of services and reasons."""

_BY_IMPORTANCE = (TroubleCause.OUTAGE, TroubleCause.SERVICE, TroubleCause.DRAINED)


class Explanation(NamedTuple):
    """What this machine knows about one of its own services that is down, beyond the reason in its tag."""

    text: str
    advice: str


class _Group(NamedTuple):
    """The instances of one service that have the same state and reason."""

    cause: TroubleCause
    instances: list[Instance[Member]]


def service_troubles(
    catalog: Catalog[Member],
    own_name: str,
    explanations: Mapping[str, Explanation],
    since: Callable[[Instance[Member]], float],
    *,
    sees_cluster: bool,
) -> list[Trouble]:
    """Return a trouble for each service and reason, the most important first.

    `explanations` are those of this machine, by service, and `since` returns when an instance entered its state. Unless
    this node `sees_cluster`, it cannot know that no instance is up, and reports no outage.
    """
    groups = [
        group
        for name in catalog.names_not_all_up()
        for group in _groups(catalog.instances(name), own_name if name in explanations else None, sees_cluster)
    ]
    groups.sort(key=lambda group: _BY_IMPORTANCE.index(group.cause))
    shown = groups if len(groups) <= TROUBLES_MAX else groups[: TROUBLES_MAX - 1]
    troubles = [_trouble(group, own_name, explanations, min(map(since, group.instances))) for group in shown]
    if rest := [instance for group in groups[len(shown) :] for instance in group.instances]:
        members = tuple(sorted({instance.member.name for instance in rest}))
        reason = f"further instances are not up: {first_few(sorted({instance.service for instance in rest}))}"
        cause = groups[len(shown)].cause
        troubles.append(Trouble(cause, members, min(map(since, rest)), reason, "run: gossipctl services"))
    return troubles


def _groups(instances: list[Instance[Member]], separate_name: str | None, sees_cluster: bool) -> Iterator[_Group]:
    """Yield the groups of one service that are worth a trouble. `separate_name` is not grouped if it is down.

    A failed member is a trouble already. Its instance is mentioned only if nothing else would show the outage.
    """
    states = {instance.state for instance in instances}
    is_outage = sees_cluster and ServiceState.UP not in states
    causes = {
        ServiceState.DOWN: TroubleCause.OUTAGE if is_outage else TroubleCause.SERVICE,
        ServiceState.DRAINED: TroubleCause.DRAINED,
    }
    if is_outage and ServiceState.DOWN not in states:
        causes[ServiceState.FAILED] = TroubleCause.OUTAGE
    groups: dict[tuple[ServiceState, str, bool], _Group] = {}
    for instance in instances:
        is_drained_and_gone = instance.state is ServiceState.DRAINED and instance.member.status == "failed"
        if instance.state in causes and not is_drained_and_gone:
            is_separate = instance.state is ServiceState.DOWN and instance.member.name == separate_name
            key = instance.state, instance.reason, is_separate
            groups.setdefault(key, _Group(causes[instance.state], [])).instances.append(instance)
    yield from groups.values()


def _trouble(group: _Group, own_name: str, explanations: Mapping[str, Explanation], since: float) -> Trouble:
    """Put a group into words."""
    first = group.instances[0]
    service = first.service
    members = tuple(instance.member.name for instance in group.instances)
    there = shell_word(first.member.name)
    if first.state is ServiceState.DRAINED:
        place = "" if members == (own_name,) else f"on {there}, "
        which = "" if decode_tags(first.member.meta).get(DRAIN_ALL) == YES else f" {service}"
        advice = f"{place}run: gossipctl undrain{which}"
        return Trouble(group.cause, members, since, f"{service} is drained", advice)
    if first.state is ServiceState.FAILED:
        text, advice = "its member has failed", f"run: gossipctl services {service}"
    elif members == (own_name,) and service in explanations:
        text, advice = explanations[service]
    elif members == (own_name,):
        text, advice = describe_reason(first.reason), f"run: gossipctl services {service}; gossipctl tags list"
    else:
        text, advice = describe_reason(first.reason), ASK_MEMBER.format(name=there)
    reason = f"{service} is down: {text}" if text else f"{service} is down"
    if group.cause is TroubleCause.OUTAGE:
        reason += "; no instance is up"
    return Trouble(group.cause, members, since, reason, advice)
