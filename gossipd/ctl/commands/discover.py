"""`gossipctl discover`: lists the nodes that the daemon has found by mDNS."""

from __future__ import annotations

from time import sleep, time

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.client.blocking import Discovered
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.text.columns import KEEP, MINOR, NAMES, WHOLE
from gossipd.ctl.text.output import Exit, show, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.tables import table

WAIT_S = 1.0  # the default of --wait


def run(arguments: Arguments) -> int:
    """Have the daemon send an mDNS query, wait for responses, list the nodes, and return the exit status."""
    wait_s = arguments.seconds("wait", WAIT_S, minimum=0.0)
    with connect(arguments) as client:
        discovered = client.discovered(ask=wait_s > 0)
        if wait_s and discovered.cluster:
            with Progress(lambda: "waiting for mDNS responses"):
                sleep(wait_s)
            discovered = client.discovered()
    now = time()
    rows = [
        [
            printable(node.name),
            node.address,
            f"{node.status} ({node.failures})" if node.status == "failed" else node.status,
            printable(",".join(node.interfaces)),
            f"{format_duration(now - node.heard)} ago",
        ]
        for node in discovered.seen
    ]
    heading = ["NAME", "ADDRESS", "STATUS", "INTERFACE", "HEARD"]
    text = table(heading, rows, roles=[NAMES, WHOLE, KEEP, MINOR, MINOR], arguments=arguments) if rows else ""
    show(arguments, _discovered_json(discovered), text)
    for interface, family, trouble in discovered.links:
        if trouble:
            warn(f"{printable(interface)}, {family}: {trouble}")
    if not discovered.seen:
        warn(_explain_empty_result(discovered))
    return Exit.OK if discovered.seen else Exit.NO_MATCH


def _explain_empty_result(discovered: Discovered) -> str:
    """Return the message that explains why no node was found."""
    if not discovered.cluster:
        return "discovery is off: set discovery.cluster, or start gossipd with --discover NAME"
    interfaces = sorted({interface for interface, _, _ in discovered.links})
    if not interfaces:
        return "no network interface is usable for discovery"
    where = ", ".join(interfaces)
    return f"no node of cluster {discovered.cluster!r} found on {where}; firewalls must admit UDP port 5353"


def _discovered_json(discovered: Discovered) -> dict[str, object]:
    """Return the JSON document that docs/json.md describes. Keys may be added, but never removed."""
    return {
        "cluster": discovered.cluster or None,
        "links": [
            {"interface": interface, "family": family, "trouble": trouble or None}
            for interface, family, trouble in discovered.links
        ],
        "seen": [
            {
                "name": node.name,
                "host": node.host,
                "port": node.port,
                "address": node.address,
                "interfaces": list(node.interfaces),
                "source": node.source,
                "heard": rfc3339(node.heard),
                "expires": rfc3339(node.expires),
                "status": node.status,
                "failures": node.failures,
            }
            for node in discovered.seen
        ],
    }
