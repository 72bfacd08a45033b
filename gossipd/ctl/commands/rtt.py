"""`gossipctl rtt`: estimates the round-trip time between two members from their network coordinates."""

from __future__ import annotations

from gossipd.ctl.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.output import CommandFailed, Exit, printable, show


def run(arguments: Arguments) -> int:
    """Show the estimate and return the exit status. With a single name, the other member is this node."""
    names = list(arguments.words)
    coordinates = []
    with connect(arguments) as client:
        if len(names) == 1:
            names.append(client.stats()["agent"]["name"])
        for name in names:
            coordinate = client.coordinate(name)
            if coordinate is None:
                raise CommandFailed(Exit.NO_MATCH, f"no coordinate for {name!r}: unknown member, or not measured yet")
            coordinates.append(coordinate)
    rtt_ms = coordinates[0].rtt_s(coordinates[1]) * 1000
    show(
        arguments,
        {"nodes": names, "rtt_ms": round(rtt_ms, 6)},
        f"{printable(names[0])} <-> {printable(names[1])}: {rtt_ms:.3f} ms\n",
    )
    return Exit.OK
