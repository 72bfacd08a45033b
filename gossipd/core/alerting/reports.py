"""Describes sightings as groups of troubles, and collects what the text of one run needs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from gossipd.core.alerting.ledger import Alert, Reported
from gossipd.core.alerting.recovery import Ending
from gossipd.core.alerting.sightings import Sighting
from gossipd.core.alerting.survey import LOST_MAX, Survey
from gossipd.core.diagnosis.rules.troubles import explain
from gossipd.core.serf.tags import decode_tags, service_names
from gossipd.core.swim.causes import Cause
from gossipd.model.advice import Advice, advice_text, advise, command
from gossipd.model.trouble_groups import TroubleGroup, group_troubles
from gossipd.model.troubles import Trouble, TroubleCause, details_advice, first_few, traits_of

_RECURS = "; this keeps happening"
_OBSERVER = re.compile(r"\bthis (node|machine)\b")


class State(StrEnum):
    """The values of `state` in an ALERT of docs/json.md."""

    BEGUN = "begun"
    REMINDER = "reminder"
    OVER = "over"


class Described(NamedTuple):
    """A group, with further lines such as advice."""

    group: Reported
    details: list[str]


@dataclass(frozen=True, slots=True)
class Report:
    """What one run of the script says."""

    state: State
    alert: Alert
    groups: list[Described]
    endings: Sequence[Ending] = ()  # The troubles of the alert that are over by now.
    is_over: bool = False  # All of them are.
    others: Sequence[Reported] = ()  # What is wrong besides.
    available: Mapping[str, list[str]] = field(default_factory=dict)  # Where the members' services are still up.
    quiet_s: float = 0.0  # For a recurring trouble, how long the all-clear will wait.
    unchecked: Sequence[str] = ()  # The services whose traffic goes to members whose daemons are stopped.


@dataclass
class _Member:
    name: str
    status: str
    since: float
    meta: bytes

    @cached_property
    def tags(self) -> Mapping[str, str]:
        return decode_tags(self.meta)


def describe(survey: Survey, sightings: Sequence[Sighting]) -> list[Described]:
    """Group the troubles of these sightings as `gossipctl status` does, without the members that they do not name."""
    if not sightings:
        return []
    by_trouble: dict[object, list[Sighting]] = {}
    for seen in sightings:
        one = seen.trouble
        identity = one.cause, one.members[0], one.services, one.reason  # Hashing all members would take long.
        by_trouble.setdefault(identity, []).append(seen)
    troubles = [_narrowed(survey, same) for same in by_trouble.values()]
    members = [_Member(one.name, one.status, one.since, one.meta) for one in survey.node.members()]
    return [_described(survey, group) for group in group_troubles(troubles, members, survey.now)]


def services_of(survey: Survey, names: Iterable[str]) -> list[str]:
    members = filter(None, map(survey.member, names))
    return sorted({service for member in members for service in service_names(member.meta)})


def with_observer(text: str, name: str) -> str:
    """Return a reason or advice with `name` in place of "this node" and "this machine"."""
    return _OBSERVER.sub(lambda _: name, text)


def _narrowed(survey: Survey, sightings: Sequence[Sighting]) -> Trouble:
    """Return the part of one trouble that these sightings stand for."""
    trouble = sightings[0].trouble
    names = {seen.topic.member for seen in sightings}
    if "" not in names and names != set(trouble.members):
        trouble = replace(trouble, members=tuple(sorted(names)))
        if trouble.cause is TroubleCause.SPLIT and len(names) == 1 and (member := survey.member(trouble.members[0])):
            trouble = explain(member, Cause.NO_RESPONSE, member.since)
        elif trouble.advice_member and trouble.advice_member not in names:
            trouble = replace(trouble, advice_parts=details_advice(min(names)), advice_member=min(names))
    if trouble.cause is TroubleCause.ISOLATED and survey.node.name not in names:
        trouble = _lost_contact(survey, trouble)
    suffix = _RECURS if any(seen.is_recurring for seen in sightings) else ""
    plural = trouble.plural_reason or trouble.reason
    since = min(trouble.since, *(seen.since for seen in sightings))
    return replace(trouble, since=since, reason=trouble.reason + suffix, plural_reason=plural + suffix)


def _lost_contact(survey: Survey, trouble: Trouble) -> Trouble:
    own = survey.node.name
    lost = survey.lost if len(survey.lost) > LOST_MAX else trouble.members
    names = " and ".join(lost) if len(lost) == 2 else first_few(lost)
    they = f"{names} is" if len(lost) == 1 else "they are"
    reason = f"{own} has lost contact with {names}; either {they} down or {own} is cut off"
    advice = advise(f"check the power and the network of {names}; on {own}, run:", command("gossipctl status"))
    services = tuple(name for name in services_of(survey, lost) if not survey.serving(name))
    return Trouble(trouble.cause, trouble.members, trouble.since, reason, advice, services=services)


def _described(survey: Survey, group: TroubleGroup[Trouble]) -> Described:
    own = survey.node.name
    # A member words its own faults. Clocks are compared by the observer.
    is_members_text = traits_of(group.cause).is_local_fault and group.cause != TroubleCause.CLOCK
    reason = with_observer(group.reason, first_few(group.members) if is_members_text else own)
    services = sorted({name for trouble in (*group.troubles, *group.outages) for name in trouble.services})
    lines = [tag.describe(len(group.members)) for tag in group.shared_tags]
    lines += [with_observer(line, own) for line in group.own_reasons()]
    lines += [group.describe_outages(), *(_advice_line(advice, own) for advice in group.advice)]
    reported = Reported(group.cause, group.members, services, int(survey.wall_time_of(group.since)), reason)
    return Described(reported, [*filter(None, lines)])


def _advice_line(advice: Advice, own: str) -> str:
    if advice[0].text == "run:":
        advice = advise(f"on {own}, run:", *advice[1:])
    return advice_text(
        part if part.is_command else part._replace(text=with_observer(part.text, own)) for part in advice
    )
