"""Words an alert and its all-clear, as text for people and as the ALERT object of docs/json.md."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gossipd.core.alerts.ledger import Alert, Reported
from gossipd.core.events import TroubleEvent
from gossipd.core.serf.tags import decode_tags
from gossipd.daemon.engine import Engine
from gossipd.model.advice import advice_text
from gossipd.model.trouble_groups import TroubleGroup, group_troubles
from gossipd.model.troubles import NAMES_SHOWN, Trouble, details_advice, first_few
from gossipd.text import format_duration, printable, rfc3339

BEGUN, OVER = "begun", "over"
SUMMARY_MAX = 200  # The characters of a summary, which must fit the subject of a mail.
TEXT_MAX = 30_000  # The characters of a text. The kernel rejects a variable of more than 128 KiB.
NAMES_WIDTH = 100  # A long list of names is broken into lines of this length.
_INDENT = "    "


class _Member(NamedTuple):
    name: str
    status: str
    since: float
    tags: Mapping[str, str]


def without_secrets(trouble: Trouble, node: str) -> Trouble:
    """Return a trouble in the form in which it may leave this machine, whose name is `node`."""
    if not trouble.public_reason:
        return trouble
    advice = details_advice(node)
    return replace(trouble, reason=trouble.public_reason, plural_reason="", advice_parts=advice, advice_member=node)


def describe_troubles(engine: Engine, troubles: Sequence[Trouble]) -> tuple[tuple[Reported, ...], list[list[str]]]:
    """Group troubles as `gossipctl status` does. Return the groups, and the further lines for each of them."""
    members = [_Member(one.name, one.status, one.since, decode_tags(one.meta)) for one in engine.node.members()]
    complete = [replace(one, plural_reason=one.plural_reason or one.reason) for one in troubles]
    groups = group_troubles(complete, members, engine.clock())
    reported = []
    for group in groups:
        services = sorted({name for trouble in (*group.troubles, *group.outages) for name in trouble.services})
        reported.append(Reported(group.cause, group.members, services, int(engine.wall(group.since)), group.reason))
    return tuple(reported), [_details(group) for group in groups]


def _details(group: TroubleGroup[Trouble]) -> list[str]:
    lines = [tag.describe(len(group.members)) for tag in group.shared_tags]
    lines += [*group.own_reasons(), group.describe_outages(), *map(advice_text, group.advice)]
    return [printable(line) for line in lines if line]


def trouble_event(engine: Engine, alert: Alert, details: list[list[str]] | None) -> TroubleEvent:
    """Return the event for an alert with the `details` of its groups or, if they are None, for its all-clear."""
    state = OVER if details is None else BEGUN
    described = list(zip(alert.groups, details or [[]] * len(alert.groups), strict=True))
    cluster = engine.node.config.swim.cluster
    summary = f"[{cluster}] " if cluster else ""
    summary += f"{'All clear' if state == OVER else 'Trouble'}: {_title(alert.groups[0])}"
    if len(alert.groups) > 1:
        summary += f" (and {len(alert.groups) - 1} more)"
    summary = _cut(printable(summary), SUMMARY_MAX, "...")

    lines = ["These troubles are over:", ""] if state == OVER else []
    for group, more in described:
        lines.append(f"{_title(group)} (began {format_duration(engine.wall(engine.clock()) - group.since)} ago)")
        if len(group.members) > NAMES_SHOWN:
            names = printable(", ".join(group.members))
            more = [*textwrap.wrap(names, NAMES_WIDTH, break_long_words=False, break_on_hyphens=False), *more]
        lines += [*(_INDENT + line for line in more), ""]
    lines.append(f"As seen from {alert.sender}. For the present state, run: gossipctl status")
    text = _cut("\n".join(map(printable, lines)), TEXT_MAX, "...\nTo see everything, run: gossipctl status --all")

    groups = [
        {
            "cause": group.cause,
            "members": group.members,
            "services": group.services,
            "since": rfc3339(group.since),
            "reason": group.reason,
            "details": more,
        }
        for group, more in described
    ]
    document = {
        "id": alert.id,
        "state": state,
        "cluster": cluster,
        "node": alert.sender,
        "summary": summary,
        "text": text,
        "groups": groups,
    }
    return TroubleEvent(state, summary, text, json.dumps(document).encode())


def _title(group: Reported) -> str:
    return f"{first_few(group.members)}: {group.reason}"


def _cut(text: str, length_max: int, mark: str) -> str:
    return text if len(text) <= length_max else text[: length_max - len(mark)] + mark
