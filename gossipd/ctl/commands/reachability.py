"""`gossipctl reachability`: pings all live members with a query, and shows their response times."""

from __future__ import annotations

from time import monotonic

from gossipd.client.blocking import Query
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, elapsed_ms, printable, show, table, warn
from gossipd.ctl.progress import Progress

PING_QUERY = "_serf_ping"  # Serf's internal query that members only acknowledge


def run(arguments: Arguments) -> int:
    """Send the ping query, show which members acknowledged it and when, and return the exit status."""
    query: Query | None = None
    with connect(arguments) as client, Progress(lambda: f"{len(query.acked)} reached" if query else "sending query"):
        client.stats()  # completes the handshake, so that it is not included in the measured times
        started = monotonic()
        query = client.query(PING_QUERY, timeout_s=arguments.seconds("timeout", 0.0))
        reached = [(answer.node, elapsed_ms(started)) for answer in query]
        silent = query.silent
        members = client.members()
    if silent is None:  # Serf's agent does not report which members stayed silent
        silent = [member.name for member in members if member.status == "alive" and member.name not in query.acked]
    rows = [[printable(name), f"{after_ms:.1f}ms"] for name, after_ms in reached]
    show(
        arguments,
        {
            "reached": [{"node": name, "after_ms": after_ms} for name, after_ms in reached],
            "silent": silent,
            "duration_ms": elapsed_ms(started),
        },
        table(["NODE", "AFTER"], rows + [[printable(name), "no reply"] for name in silent]),
    )
    if failed := [member.name for member in members if member.status == "failed"]:
        warn(f"failed members were not pinged: {', '.join(failed)}; for the reason, run: gossipctl status")
    if silent:
        warn(f"{len(silent)} of {len(silent) + len(reached)} live members did not respond")
        return Exit.PARTIAL
    return Exit.OK
