"""The data of the page of `gossipctl web`, from the daemon and the journal."""

from __future__ import annotations

import re
from datetime import datetime
from functools import lru_cache
from shlex import quote
from time import time
from typing import Any

from gossipd.client.blocking import Client, ClientError, Health, Member
from gossipd.client.services import list_instances
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.members.command import member_json
from gossipd.ctl.commands.status.command import ISOLATING_CAUSES, headline, outages_suffix, status_json
from gossipd.ctl.commands.status.health_watch import Report
from gossipd.ctl.connection import connect, is_local_daemon
from gossipd.ctl.journal import (
    NO_ACCESS,
    change_json,
    daemon_match,
    lacks_journal_access,
    read_events,
    since_option,
    with_date,
)
from gossipd.ctl.text.output import rfc3339, warn
from gossipd.ctl.text.short_names import ELLIPSIS, shorten_names
from gossipd.ctl.text.wrapping import split_commands
from gossipd.text import pluralize, printable

CHANGES_MAX = 5000  # how many of the newest journal events the page gets
NAME_WIDTH = 24  # longer names lose the parts that they share
DEFAULT_SINCE = "1h"
# If this machine has one of these troubles, its member list says nothing about the present state of the cluster.
BLINDING_CAUSES = (*ISOLATING_CAUSES, "starting", "seeds", "own firewall")

# The units of an age, as in systemd.time(7), and their lengths in seconds.
_UNITS_S = {
    "s|sec|seconds?": 1,
    "m|min|minutes?": 60,
    "h|hr|hours?": 3600,
    "d|days?": 86400,
    "w|weeks?": 7 * 86400,
    "months?": 2_629_800,
    "y|years?": 31_557_600,
}


def fetch_data(arguments: Arguments) -> dict[str, Any]:
    """Return the page's data from the daemon. It lacks the journal's "changes".

    The status and the members are as in docs/json.md, with a few more keys.
    """
    with connect(arguments) as client:
        health = client.health()
        members = client.members()
        doubt = _doubt(health, client)
    now = time()
    since = arguments.text("since")
    report = Report(health, members=members)
    status: dict[str, Any] = status_json(report)
    for trouble in status["troubles"]:
        parts = split_commands(printable(_advice_for_each(trouble["advice"], trouble["members"])))
        trouble["advice_parts"] = [{"text": part.text, "command": part.is_command} for part in parts]
    start = period_start(since or DEFAULT_SINCE, now)
    return {
        "live": True,
        "now": rfc3339(now),
        "since": since or None,
        "period_start": None if start is None else rfc3339(start),
        "changes_max": CHANGES_MAX,
        "headline": f"State unknown: {printable(doubt['reason'])}" if doubt else _headline(report, members),
        "doubt": doubt,
        "status": status,
        "members": _members_json(members),
    }


def _advice_for_each(advice: str, names: list[str]) -> str:
    """Return a trouble's advice for the details of any of its members. The daemon names the first as an example."""
    if len(names) < 2 or "gossipctl reachability" in advice:  # a path is tested from the member that has reported it
        return advice
    return re.sub(f"^on (-- )?{re.escape(quote(names[0]))}, ", "on this member, ", advice)


def _headline(report: Report, members: list[Member]) -> str:
    """Return the headline of `gossipctl status`, but claim less than that command, which also tests the paths."""
    suspects = sum(member.status == "alive" and member.state == "suspect" for member in members)
    if report.has_problem or report.health.failed:
        return headline(report) + outages_suffix(report) + (f", {suspects} suspect" if suspects else "")
    if not suspects:
        return f"{headline(report)} as far as this node knows"
    cluster = f"{printable(report.health.cluster)} cluster: " if report.health.cluster else ""
    return f"{cluster}{pluralize(report.health.members, 'member')}, {suspects} suspect"


def _doubt(health: Health, client: Client) -> dict[str, str] | None:
    """Return why and since when the daemon does not know the state of the cluster, or None if it does."""
    own = [trouble for trouble in health.troubles if trouble.cause in BLINDING_CAUSES and not trouble.members]
    lost = [trouble for trouble in health.troubles if trouble.cause == "address" and not trouble.members]
    # The lost address may be one that only the name server or the RPC port needs.
    if lost and "advertise" not in client.stats().get("gossipd", {}):
        own += lost
    if not own:
        return None
    first = min(own, key=lambda trouble: trouble.since)
    return {"reason": first.reason, "since": rfc3339(first.since)}


def _members_json(members: list[Member]) -> list[dict[str, object]]:
    """Return the JSON record of each member, with its short name and its services."""
    short_names = _short_names(frozenset(printable(member.name) for member in members))
    services: dict[str, list[dict[str, object]]] = {}
    for one in list_instances(members):
        record = {"name": one.name, "port": one.port, "state": one.state, "reason": one.reason}
        services.setdefault(one.member, []).append(record)
    return [
        member_json(member)
        | {"short_name": short_names[printable(member.name)], "services": services.get(member.name, [])}
        for member in members
    ]


@lru_cache(maxsize=1)  # the names rarely change between two polls
def _short_names(names: frozenset[str]) -> dict[str, str]:
    return shorten_names(names, NAME_WIDTH, ELLIPSIS)


def period_start(since: str, now: float) -> float | None:
    """Return the Unix time that a value of --since stands for, or None if only journalctl understands it.

    The timeline needs the time itself, and must also work on a machine without journalctl.
    """
    text = with_date(since.strip().removeprefix("-").removesuffix(" ago"), now)
    try:
        if re.fullmatch(r"([0-9]+ *[a-z]+ *)+", text):
            return max(now - sum(int(n) * _unit_s(unit) for n, unit in re.findall(r"([0-9]+) *([a-z]+)", text)), 0.0)
        return max(datetime.fromisoformat(text.upper()).timestamp(), 0.0)
    except (ValueError, OverflowError):
        return None


def _unit_s(unit: str) -> int:
    """Return the length of a unit of time in seconds. Raises ValueError."""
    for pattern, seconds in _UNITS_S.items():
        if re.fullmatch(pattern, unit):
            return seconds
    raise ValueError(unit)


def read_changes(arguments: Arguments, silent: bool = False) -> list[dict[str, object]]:
    """Return the JSON records of the journal's events since --since, oldest first, or none if it is unavailable.

    Unless `silent` is set, problems are reported on standard error, and an invalid --since raises ClientError.
    """
    if not is_local_daemon(arguments):
        return []
    if lacks_journal_access(arguments):
        if not silent:
            warn(f"the page shows no past events, because {NO_ACCESS}")
        return []
    since = arguments.text("since")
    # When daylight saving time ends, journalctl and the timeline could read a local time as two different moments.
    start = period_start(since, time()) if re.match(r"[0-9]{4}-", since) else None
    since_text = (since or DEFAULT_SINCE) if start is None else f"@{start:.6f}"
    try:
        # Without --reverse, systemd 252 would return the oldest lines instead of the newest.
        options = ("--quiet", "--reverse", f"--lines={CHANGES_MAX}", since_option(since_text))
        newest_first = [
            change_json(*change) for change in read_events(*options, daemon_match(arguments), silent=silent)
        ]
        return newest_first[::-1]
    except ValueError:
        if since and not silent:
            raise ClientError(f"option --since: journalctl does not accept {since!r}") from None
    except FileNotFoundError:
        pass
    return []
