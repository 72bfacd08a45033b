"""Classifies and formats the daemon's troubles, for `gossipctl status`, `reachability` and `web`.

Names and reasons may come from other members, so all text that this module returns is printable.
"""

from __future__ import annotations

from gossipd.client.blocking import Trouble
from gossipd.ctl.text.names import NAMES_WIDTH_MAX, list_names
from gossipd.ctl.text.output import rfc3339
from gossipd.text import format_duration, printable

HARMLESS_CAUSES = ("restart", "stranger", "drained")  # these are shown, but the cluster still counts as healthy
OUTAGE = "outage"  # the cause if no instance of a service is up
SAME_CAUSE_MAX = 10  # further troubles with the same cause are summarized in one line


def real_troubles(troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles that are not harmless."""
    return [trouble for trouble in troubles if trouble.cause not in HARMLESS_CAUSES]


def by_importance(troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles with outages first and the harmless ones last, as lists may be shortened at the end."""
    return sorted(troubles, key=lambda trouble: (trouble.cause != OUTAGE, trouble.cause in HARMLESS_CAUSES))


def trouble_json(trouble: Trouble) -> dict[str, object]:
    """Return the TROUBLE object of docs/json.md."""
    return {
        "cause": trouble.cause,
        "members": trouble.members,
        "since": rfc3339(trouble.since),
        "reason": trouble.reason,
        "advice": trouble.advice,
    }


def troubles_text(troubles: list[Trouble], now: float) -> str:
    """Format each trouble with its duration and advice, after an empty line. `now` is in Unix seconds."""
    by_cause: dict[str, list[Trouble]] = {}
    paragraphs = []
    for trouble in by_importance(troubles):
        similar = by_cause.setdefault(trouble.cause, [])
        similar.append(trouble)
        if len(similar) <= SAME_CAUSE_MAX:
            advice = f"    {printable(trouble.advice)}\n" if trouble.advice.strip() else ""
            duration = describe_duration(trouble.cause, now - trouble.since)
            title = f"{describe_trouble(trouble)} {duration}" if duration else describe_trouble(trouble)
            paragraphs.append(f"\n{title}\n{advice}")
    for cause, similar in by_cause.items():
        if omitted := similar[SAME_CAUSE_MAX:]:
            names = dict.fromkeys(name for trouble in omitted for name in trouble.members or ["this machine"])
            paragraphs.append(
                f'\n{len(omitted)} more with the cause "{printable(cause)}": {list_names(list(names))}\n'
                "    to see them all, run: gossipctl status -o json\n"
            )
    return "".join(paragraphs)


def describe_trouble(trouble: Trouble, names_width: int = NAMES_WIDTH_MAX) -> str:
    """Return the line "MEMBERS: REASON" for a trouble. `names_width` is as for `list_names`."""
    return f"{list_names(trouble.members, names_width) or 'this machine'}: {printable(trouble.reason)}"


def describe_duration(cause: str, age_s: float) -> str:
    """Return how long a trouble has lasted, as in "(for 25s)", or "" if it was detected only just now."""
    if cause == "own overload":  # the overload is over, and its reason already says how long it lasted
        return f"({format_duration(age_s)} ago)"
    return f"(for {format_duration(age_s)})" if age_s >= 1 else ""
