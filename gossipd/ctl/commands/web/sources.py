"""Reads what the page of `gossipctl web` shows: the present from the daemon, and the past from the journal."""

from __future__ import annotations

from time import time
from typing import Any, NamedTuple

from gossipd.client.blocking import ClientError, Health, Member
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect, is_local_daemon
from gossipd.ctl.history import as_history, read_journal
from gossipd.ctl.journal import (
    NO_ACCESS,
    UnreadableJournal,
    lacks_journal_access,
    member_names,
)
from gossipd.ctl.public_health import public_health
from gossipd.ctl.since import period_options, read_since
from gossipd.ctl.text.output import warn
from gossipd.model.health.troubles import TroubleCause

CHANGES_MAX = 5000  # how many of the newest journal events are read
DEFAULT_SINCE = "1h"


class Reading(NamedTuple):
    """The daemon's view of the cluster at the Unix time `now`."""

    now: float
    health: Health
    members: list[Member]
    has_address: bool = True  # False if the node has lost the address at which other members reach it


class Change(NamedTuple):
    """An entry of the history (ctl/history.py). `time` is in Unix seconds."""

    time: float
    fields: dict[str, Any]

    def about_members(self) -> tuple[float, str, list[str], str | None]:
        """Return its time, kind, members and reason."""
        return self.time, self.fields["event"], member_names(self.fields), self.fields.get("reason")


def read_daemon(arguments: Arguments) -> Reading:
    """Ask the daemon for its health and its members. Raises ClientError."""
    with connect(arguments) as client:
        health = client.health()
        members = client.members()
        # A lost address may be one that only the name server or the RPC port needs.
        has_lost_one = any(one.cause == TroubleCause.ADDRESS and not one.members for one in health.troubles)
        has_address = not has_lost_one or bool(DaemonState(client.stats()).address)
    if arguments.texts("write"):  # A snapshot is made to be passed on.
        health = public_health(health)
    return Reading(time(), health, members, has_address)


def read_changes(arguments: Arguments, silent: bool = False) -> list[Change]:
    """Return the journal's events since --since, oldest first, or none if the journal is unavailable.

    Unless `silent` is set, errors are reported on standard error, and with --since they raise ClientError.
    """
    if not is_local_daemon(arguments):
        return []
    if lacks_journal_access(arguments):
        if not silent:
            warn(f"the page shows no past events, because {NO_ACCESS}")
        return []
    since = arguments.text("since")
    try:
        # Without --reverse, systemd 252 would return the oldest lines instead of the newest.
        period = period_options(read_since(since or DEFAULT_SINCE, time()), None)
        options = ("--quiet", "--reverse", f"--lines={2 * CHANGES_MAX}", *period)
        newest_first = list(read_journal(arguments, *options, silent=silent))
        entries = as_history(reversed(newest_first), hides_arguments=bool(arguments.texts("write")))
        return [Change(*entry) for entry in entries][-CHANGES_MAX:]  # A command has two lines.
    except UnreadableJournal:
        if since and not silent:
            raise
    except ValueError:
        if since and not silent:
            raise ClientError(f"option --since: journalctl cannot read the events since {since!r}") from None
    except FileNotFoundError:
        pass
    return []


def period_start(since: str, now: float) -> float:
    """Return the Unix time that a value of --since stands for, which may be empty."""
    return read_since(since or DEFAULT_SINCE, now)
