"""gossipctl discover, reachability, rtt: what this node finds on the network."""

from __future__ import annotations

from time import monotonic, sleep, time

from gossipd.client.blocking import Discovered, Query
from gossipd.ctl.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.output import Exit, Failed, age, printable, rfc3339, show, since_ms, table, warn
from gossipd.ctl.progress import Progress

WAIT_S = 1.0
PING = "_serf_ping"  # members only acknowledge it


def run(arguments: Arguments) -> int:
    return {"discover": _discover, "reachability": _reachability, "rtt": _rtt}[arguments.name](arguments)


# discover


def _discover(arguments: Arguments) -> int:
    wait_s = arguments.seconds("wait", WAIT_S, least=0.0)
    with connect(arguments) as client:
        found = client.discovered(ask=wait_s > 0)
        if wait_s and found.cluster:
            with Progress(lambda: "waiting for mDNS responses"):
                sleep(wait_s)
            found = client.discovered()
    now = time()
    show(
        arguments,
        _json(found),
        table(
            ["NAME", "ADDRESS", "STATUS", "INTERFACE", "HEARD"],
            [
                [
                    printable(one.name),
                    one.address,
                    f"{one.status} ({one.failures})" if one.status == "failed" else one.status,
                    printable(",".join(one.interfaces)),
                    f"{age(now - one.heard)} ago",
                ]
                for one in found.seen
            ],
        )
        if found.seen
        else "",
    )
    for interface, family, trouble in found.links:
        if trouble:
            warn(f"{printable(interface)}, {family}: {trouble}")
    if not found.seen:
        warn(_why_empty(found))
    return Exit.OK if found.seen else Exit.NOTHING


def _why_empty(found: Discovered) -> str:
    if not found.cluster:
        return "discovery is off: set discovery.cluster, or start gossipd with --discover NAME"
    places = sorted({interface for interface, _, _ in found.links})
    if not places:
        return "no network interface is usable for discovery"
    return f"no node of cluster {found.cluster!r} found on {', '.join(places)}"


def _json(found: Discovered) -> dict[str, object]:
    """As documented in docs/json.md; keys are only ever added."""
    return {
        "cluster": found.cluster or None,
        "links": [
            {"interface": interface, "family": family, "trouble": trouble or None}
            for interface, family, trouble in found.links
        ],
        "seen": [
            {
                "name": one.name,
                "host": one.host,
                "port": one.port,
                "address": one.address,
                "interfaces": list(one.interfaces),
                "source": one.source,
                "heard": rfc3339(one.heard),
                "expires": rfc3339(one.expires),
                "status": one.status,
                "failures": one.failures,
            }
            for one in found.seen
        ],
    }


# reachability


def _reachability(arguments: Arguments) -> int:
    query: Query | None = None
    with connect(arguments) as client, Progress(lambda: f"{len(query.acked)} reached" if query else "sending query"):
        client.stats()  # connects before the time is measured
        begun = monotonic()
        query = client.query(PING, timeout_s=arguments.seconds("timeout", 0.0))
        reached = [(answer.node, since_ms(begun)) for answer in query]
        silent, members = query.silent, client.members()
    if silent is None:  # Serf's agent
        silent = [one.name for one in members if one.status == "alive" and one.name not in query.acked]
    rows = [[printable(name), f"{after_ms:.1f}ms"] for name, after_ms in reached]
    show(
        arguments,
        {
            "reached": [{"node": name, "after_ms": after_ms} for name, after_ms in reached],
            "silent": silent,
            "duration_ms": since_ms(begun),
        },
        table(["NODE", "AFTER"], rows + [[printable(name), "no reply"] for name in silent]),
    )
    if failed := [one.name for one in members if one.status == "failed"]:
        warn(f"not asked, as they have failed: {', '.join(failed)}; why: gossipctl status")
    if silent:
        warn(f"{len(silent)} of {len(silent) + len(reached)} live members did not respond")
        return Exit.PARTLY
    return Exit.OK


# rtt


def _rtt(arguments: Arguments) -> int:
    names = list(arguments.words)
    coordinates = []
    with connect(arguments) as client:
        if len(names) == 1:
            names.append(client.stats()["agent"]["name"])
        for name in names:
            coordinate = client.coordinate(name)
            if coordinate is None:
                raise Failed(Exit.NOTHING, f"no coordinate for {name!r}: unknown member, or not measured yet")
            coordinates.append(coordinate)
    rtt_ms = coordinates[0].rtt_s(coordinates[1]) * 1000
    show(
        arguments,
        {"nodes": names, "rtt_ms": round(rtt_ms, 6)},
        f"{printable(names[0])} <-> {printable(names[1])}: {rtt_ms:.3f} ms\n",
    )
    return Exit.OK
