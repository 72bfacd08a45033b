"""Measures the costs that must not grow with the cluster: `python -m tests.bench.scale [--write]`.

One real daemon serves DNS among stand-ins (stand_in.py). All have the same five services, which is the costliest case.
"""

from __future__ import annotations

import argparse
import base64
import os
import sys
import time
from collections.abc import Iterator
from statistics import median

from tests.bench.costs import check_cpu_s, cpu_s, disk_bytes, queue_cpu_s
from tests.bench.large import RecordedGossipd
from tests.bench.page import conditions, figure, markdown_table, write_results
from tests.bench.stand_in import StandIn
from tests.support.crowd import address
from tests.support.name_server import ask
from tests.support.processes import GOSSIP_PORT, Gossipd, Lab, free_host, wait_until

SERVICES = ("web", "api", "db", "cache", "metrics")
UP = {f"service:{name}": "80" for name in SERVICES}
DOWN = "80:down:refused"
PAIRS_UP = dict.fromkeys(UP, "80:::80,81")
PAIR_DOWN = "80:down:refused:80/refused,81/refused"
ROUNDS = 5
CHANGES = 200
CHANGE_INTERVAL_S = 0.05  # The members of a cluster share a budget of 20 updates a second.
PHASE_S = 6.0  # The daemon looks for troubles at least once in this time.
ALERT_S = 120.0
TROUBLE_HANDLER = """[[handler]]
on = ["trouble"]
once = "mail"
after = "5s"
updates = true
run = "printenv GOSSIPD_REASON >>{path}"
"""
# With a handler, each of these phases lasts until a subject has the words.
SUBJECTS = {
    "one service is down on all members": "db is unavailable",
    "all five are down on all members": "more are unavailable",
    "all five recover": "are available",
}


def addresses(daemon: Gossipd) -> set[str]:
    return {str(rrset[0]) for rrset in ask(daemon.host).answer}


def change_cpu_s(members: int, changes: int = CHANGES) -> float:
    """Return the daemon's CPU time for one changed instance and the answer that shows it, with all side effects."""
    key = os.urandom(32)
    cluster = StandIn(members, key, PAIRS_UP)
    with cluster.running(), Lab() as lab:
        host = free_host()
        settings = {"dns": {"bind": host}, "snapshot": {"path": str(lab.directory / "snapshot")}}
        daemon = lab.gossipd("server", host, key=base64.b64encode(key).decode(), settings=settings)
        daemon.start()
        daemon.join(cluster.seed)
        wait_until(lambda: len(daemon.members()) > members, "the whole list")
        time.sleep(changes * CHANGE_INTERVAL_S / 2)  # The events and writes that follow the join are not counted.
        changing = min(addresses(daemon))
        index = [address(entry)[0] for entry in cluster.entries].index(changing)
        before_s = cpu_s(daemon.pid)
        for number in range(changes):
            is_up = number % 2 == 1
            cluster.change_tags((host, GOSSIP_PORT), index, PAIRS_UP if is_up else {"service:web": PAIR_DOWN})
            time.sleep(CHANGE_INTERVAL_S)
            wait_until(lambda is_up=is_up: (changing in addresses(daemon)) == is_up, "the change in DNS")
        return (cpu_s(daemon.pid) - before_s) / changes


def longest_pauses(members: int, phase_s: float = PHASE_S, sends_alerts: bool = False) -> dict[str, float]:
    """Return the most CPU time that an iteration of the event loop takes in each phase."""
    key = os.urandom(32)
    cluster = StandIn(members, key, UP)
    pauses = {}
    with cluster.running(), Lab() as lab:
        daemon = RecordedGossipd(lab, "server", key, serves_dns=True)
        alerts = lab.directory / "alerts"
        if sends_alerts:
            daemon.config.write_text(daemon.config.read_text() + TROUBLE_HANDLER.format(path=alerts))
        daemon.start()
        started = time.monotonic()
        for phase in _phases(daemon, cluster):
            for number in range(round(phase_s / CHANGE_INTERVAL_S)):
                index = number // 2 % members
                cluster.change_tags((daemon.host, GOSSIP_PORT), index, {"service:api": "80" if number % 2 else DOWN})
                kind = ("A", "AAAA", "SRV")[number % 3]
                ask(daemon.host, f"{SERVICES[number % len(SERVICES)]}.service.internal", kind, tcp=number % 20 == 0)
                time.sleep(CHANGE_INTERVAL_S)
            assert addresses(daemon), f"the daemon has no instances after: {phase}"
            daemon.ctl("status")
            if sends_alerts and (words := SUBJECTS.get(phase)):
                wait_until(lambda words=words: alerts.exists() and words in alerts.read_text(), words, ALERT_S)
            pauses[phase] = daemon.longest_pause(started)[0]
            started = time.monotonic()
    return pauses


def _phases(daemon: RecordedGossipd, cluster: StandIn) -> Iterator[str]:
    """Begin each phase, and yield its description."""
    daemon.join(cluster.seed)
    yield "the daemon joins"
    cluster.dial((daemon.host, GOSSIP_PORT))
    yield "instances change"
    daemon.kill()
    daemon.start()
    yield "the daemon restarts"
    for phase, tags in zip(SUBJECTS, ({"service:db": DOWN}, dict.fromkeys(UP, DOWN), UP), strict=True):
        for index in range(len(cluster.entries)):
            cluster.change_tags((daemon.host, GOSSIP_PORT), index, tags)
            time.sleep(0.001)
        yield phase


def cost_rows() -> Iterator[list[str]]:
    """Yield a label, the figures of the small and the large case, their ratio and the target."""
    pairs = [(queue_cpu_s(500), queue_cpu_s(5000)) for _ in range(ROUNDS)]
    yield _ratio_row("a broadcast queue of 500 and of 5,000 entries", pairs, "under 20")
    pairs = [(change_cpu_s(500), change_cpu_s(5000))]
    yield _ratio_row("a changed instance and the next DNS answer, among 500 and 5,000 members", pairs, "at most 3")
    for drop_ins, place in ((False, "its file"), (True, "other files")):
        pairs = [(check_cpu_s(), check_cpu_s(60, drop_ins)) for _ in range(ROUNDS)]
        yield _ratio_row(f"a `run` check, alone and beside 60 handlers in {place}", pairs, "1")


def _ratio_row(label: str, pairs: list[tuple[float, float]], target: str) -> list[str]:
    small_s, large_s = map(median, zip(*pairs, strict=True))
    return [
        label,
        f"{figure(small_s * 1000)} ms",
        f"{figure(large_s * 1000)} ms",
        f"**{large_s / small_s:.1f}**",
        target,
    ]


def pause_rows() -> Iterator[list[str]]:
    columns = [longest_pauses(members) for members in (1000, 5000)]
    with_alerts = longest_pauses(5000, sends_alerts=True)
    for phase in columns[0]:
        yield [
            phase,
            *(f"{pauses[phase] * 1000:.0f} ms" for pauses in columns),
            "50 ms",
            f"{with_alerts[phase] * 1000:.0f} ms",
            "100 ms",
        ]


def disk_rows() -> Iterator[list[str]]:
    for label, services, script in (("no services", 0, ""), ("five services each, and a handler", 5, "member-update")):
        busy, idle, file = disk_bytes(services=services, script=script)
        yield [label, f"{file / 1e6:.2f} MB", f"{idle} bytes", f"{busy / 1e6:.2f} MB", "0.5 MB"]


TABLES = {
    "cpu": (["CPU time", "small", "large", "ratio", "target"], cost_rows),
    "pauses": (
        ["longest pause of the event loop", "1,000 members", "5,000 members", "target", "5,000 with alerts", "target"],
        pause_rows,
    ),
    "disk": (
        ["written in 30 s among 1,000 members", "snapshot", "idle", "4 tag changes a second", "target"],
        disk_rows,
    ),
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.scale", description="costs in large clusters")
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--write", action="store_true", help="update docs/performance.md")
    selection.add_argument("--rows", nargs="+", choices=TABLES, default=TABLES, help="measure only these tables")
    arguments = parser.parse_args()
    if "cpu" in arguments.rows and os.geteuid():
        parser.error("the table cpu needs root, because the handler service trusts only root's files")
    parts = [conditions() + "\n"]
    for name in arguments.rows:
        print(f"measuring {name}, which takes a few minutes", file=sys.stderr)
        header, rows = TABLES[name]
        parts.append(markdown_table(header, rows()))
        print(parts[-1], flush=True)
    if arguments.write:
        write_results("scale", "\n".join(parts))


if __name__ == "__main__":
    main()
