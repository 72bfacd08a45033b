"""Adds to an alert what the members of each group have in common. That takes the tags of all, so it works in slices."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

import trio

from gossipd.core.alerting.descriptions import ListedMember
from gossipd.core.alerting.incidents import Reported
from gossipd.core.alerting.reports import AlertReport
from gossipd.core.alerting.topics import TOPICS_MAX
from gossipd.core.serf.tags import decode_tags
from gossipd.core.swim.table import Member
from gossipd.daemon.slices import map_in_slices
from gossipd.model.health.shared_tags import MemberIndex
from gossipd.model.health.trouble_groups import shared_tags_of


async def with_shared_tags(report: AlertReport, members: list[Member]) -> AlertReport:
    """Add to the details of each group which tags set its members apart."""
    if not any(_is_compared(one.group) for one in report.groups):
        return report
    index = MemberIndex(chain.from_iterable(await map_in_slices(_listed, members)))
    groups = []
    for described in report.groups:
        await trio.lowlevel.checkpoint()
        group = described.group
        tags = shared_tags_of(group.cause, group.members, index) if _is_compared(group) else []
        lines = [tag.describe(len(group.members)) for tag in tags]
        groups.append(described._replace(details=lines + described.details))
    return replace(report, groups=groups)


def _is_compared(group: Reported) -> bool:
    return 1 < len(group.members) <= TOPICS_MAX and not group.unnamed


def _listed(members: list[Member]) -> list[ListedMember]:
    return [ListedMember(one.name, one.status, one.since, decode_tags(one.meta)) for one in members]
