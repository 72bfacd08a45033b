"""Builds the JSON document of `gossipctl status`, as in docs/json.md. Keys may be added, but never removed."""

from __future__ import annotations

from collections.abc import Iterable

from gossipd.base.text import printable, rfc3339
from gossipd.client.blocking import Trouble
from gossipd.client.operations.health import HealthReport
from gossipd.ctl.silences import silence_json
from gossipd.model.health.identity import ids_of
from gossipd.model.health.trouble_groups import TroubleGroup, by_importance, group_troubles


def status_json(report: HealthReport, now: float) -> dict[str, object]:
    """Return the STATUS object. `now` is in Unix seconds."""
    health = report.health
    troubles = by_importance(health.troubles)
    positions = {trouble: position for position, trouble in enumerate(troubles)}
    return {
        "cluster": health.cluster,
        "node": health.node,
        "members": health.members,
        "failed": len(health.failed),
        "members_needed": report.members_needed,
        "ok": not report.has_trouble,
        "troubles": [trouble_json(trouble, health.node) for trouble in troubles],
        "groups": [_group_json(group, positions) for group in group_troubles(health.troubles, report.members, now)],
        "left": [{"name": name, "since": rfc3339(since)} for name, since in sorted(health.left.items())],
        "silences": [silence_json(silence) for silence in health.silences],
    }


def trouble_json(trouble: Trouble, node: str) -> dict[str, object]:
    """Return the TROUBLE object for a trouble that `node` has reported."""
    return {
        "ids": ids_of([trouble], node),
        "cause": trouble.cause,
        "members": trouble.members,
        "services": trouble.services,
        "since": rfc3339(trouble.since),
        "may_be_older": trouble.may_be_older,
        "starts": {name: rfc3339(trouble.starts.get(name, trouble.since)) for name in trouble.members},
        "reason": trouble.reason,
        "advice": trouble.advice,
        "planned": trouble.planned,
        "unchecked": trouble.unchecked,
        "job": trouble.job,
        "check": trouble.check,
        "check_state": trouble.check_state,
    }


def advice_json(parts: Iterable[tuple[str, bool]]) -> list[dict[str, object]]:
    """Return the ADVICE objects. Their text is printable, because it may be pasted into a terminal."""
    return [{"text": printable(text), "command": is_command} for text, is_command in parts]


def _group_json(group: TroubleGroup[Trouble], positions: dict[Trouble, int]) -> dict[str, object]:
    """Return the GROUP object. `positions` has the index of each trouble in the enclosing STATUS."""
    return {
        "cause": group.cause,
        "members": group.members,
        "since": rfc3339(group.since),
        "may_be_older": any(one.may_be_older for one in group.troubles),
        "latest": rfc3339(group.latest),
        "reason": group.reason,
        "harmless": group.is_harmless,
        "shared_tags": [
            {
                "tag": f"{tag.key}={tag.value}",
                "key": tag.key,
                "value": tag.value,
                "affected": tag.affected,
                "others": tag.others,
                "text": tag.describe(len(group.members)),
            }
            for tag in group.shared_tags
        ],
        "advice": advice_json(part for sentence in group.advice for part in sentence),
        "troubles": [positions[trouble] for trouble in (*group.troubles, *group.outages)],
        "services_down": group.services_down,
    }
