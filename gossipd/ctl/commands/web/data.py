"""The data of the page of `gossipctl web`, from the daemon and the journal."""

from __future__ import annotations

from time import time
from typing import Any

from gossipd.client.blocking import ClientError
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.members import member_json
from gossipd.ctl.commands.status import headline, status_json
from gossipd.ctl.connection import connect, is_local_daemon
from gossipd.ctl.health_watch import Report
from gossipd.ctl.journal import NO_ACCESS, change_json, daemon_match, lacks_journal_access, read_events, since_option
from gossipd.ctl.output import rfc3339, warn

CHANGES_MAX = 5000  # how many of the newest journal events the page gets


def fetch_data(arguments: Arguments) -> dict[str, Any]:
    """Return the page's data from the daemon, in the formats of docs/json.md. It lacks the journal's "changes"."""
    with connect(arguments) as client:
        report = Report(client.health())
        members = client.members()
    return {
        "live": True,
        "now": rfc3339(time()),
        "since": arguments.text("since") or None,
        "headline": headline(report),
        "status": status_json(report),
        "members": [member_json(member) for member in members],
    }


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
    try:
        # Without --reverse, systemd 252 would return the oldest lines instead of the newest.
        options = ("--quiet", "--reverse", f"--lines={CHANGES_MAX}", since_option(since or "1h"))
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
