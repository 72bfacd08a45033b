"""Long outputs and large payloads between real daemons: over IPv6, across restarts, and where TCP is blocked."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.netns import Network
from tests.support.processes import (
    COMMAND_S,
    GOSSIP_PORT,
    GOSSIPCTL,
    ROOT,
    Gossipd,
    Lab,
    wait_until,
    wait_until_all_alive,
)
from tests.support.require import need_iptables

pytestmark = pytest.mark.slow

KEY = "AAECAwQFBgcICQoLDA0ODw=="
LONG = "".join(f"{number}\n" for number in range(1, 5001))
HANDLERS = ("--event-handler=query:echo=cat", "--event-handler=query:long=seq 5000")
GONE = "that member no longer has it (its daemon has restarted, or has dropped it)"
TCP = ("-p", "tcp", "--dport", str(GOSSIP_PORT))
REFUSE = ("-j", "REJECT", "--reject-with", "tcp-reset")


def start_machines(lab: Lab, *names: str, ipv6: bool = False) -> tuple[Network, list[Gossipd]]:
    """Start a cluster in which each daemon has a network namespace."""
    net = lab.keep(Network(names, ipv6))
    settings = {"swim": {"tcp_timeout": "2s"}}
    daemons = [
        lab.gossipd(
            name,
            f"[{net[name].host}]" if ipv6 else net[name].host,
            net[name].inside,
            key=KEY,
            settings=settings,
            options=HANDLERS,
        )
        for name in names
    ]
    lab.start_cluster(*daemons)
    return net, daemons


@contextmanager
def gossipctl(daemon: Gossipd, *words: str) -> Iterator[subprocess.Popen[str]]:
    """Run gossipctl in the background until the end of the block."""
    environment = {**os.environ, "GOSSIPCTL_RPC": daemon.client_address}
    pipe = subprocess.PIPE
    with subprocess.Popen([*GOSSIPCTL, *words], env=environment, cwd=ROOT, stdout=pipe, stderr=pipe, text=True) as ctl:
        try:
            yield ctl
        finally:
            ctl.kill()


def failures(out: str) -> dict[str, str]:
    """Return the reason that gossipctl has printed for each member that ran no script."""
    return dict(re.findall(r"^failed +(\S+) +status 127 after \S+ s: (.*)", out, re.MULTILINE))


def restart(daemon: Gossipd, peer: Gossipd) -> None:
    with daemon.quick_restart([peer.gossip]):
        daemon.signal(signal.SIGTERM)
        daemon.wait_for_exit()
    wait_until_all_alive(daemon, peer)


def test_a_large_payload_and_a_long_output_travel_over_ipv6(lab: Lab) -> None:
    _, (ann, _) = start_machines(lab, "ann", "bea", ipv6=True)
    status, _, error = ann.ctl("query", "--node", "bea", "--output-dir", str(lab.directory), "echo", "-", payload=LONG)
    assert status == 0, error
    assert (lab.directory / "bea.out").read_text() == LONG


@pytest.mark.parametrize("restarted", ["ann", "bea"])
def test_a_restart_between_the_result_and_the_fetch(lab: Lab, restarted: str) -> None:
    gate = lab.directory / "gate"
    os.mkfifo(gate)
    ann = lab.gossipd("ann", key=KEY)
    bea = lab.gossipd("bea", key=KEY, options=[f"--event-handler=query:long=cat {gate}; seq 5000"])
    lab.start_cluster(ann, bea)
    with gossipctl(ann, "query", "--node", "bea", "--output-dir", str(lab.directory / "out"), "long") as ctl:
        ann.wait_for_log("query: sent")
        ctl.send_signal(signal.SIGSTOP)
        gate.write_text("")
        ann.wait_for_log("query: ended")
        restart(*((ann, bea) if restarted == "ann" else (bea, ann)))
        ctl.send_signal(signal.SIGCONT)
        _, error = ctl.communicate(timeout=COMMAND_S)
    output = (lab.directory / "out/bea.out").read_text()
    assert ctl.returncode == (0 if restarted == "ann" else 4)
    if restarted == "ann":
        assert (output, error) == (LONG, "")
    else:
        assert LONG.endswith(output) and 0 < len(output) < 1024
        assert error == f"gossipctl: output of bea is incomplete: cannot fetch it: {GONE}\n"


@pytest.mark.parametrize(
    ("restarted", "reason"),
    [
        ("ann", f"cannot fetch the query from ann: {GONE}"),
        ("bea", "the daemon stopped before it had fetched the query"),
    ],
    ids=["ann", "bea"],
)
def test_a_restart_before_the_payload_is_fetched(lab: Lab, restarted: str, reason: str) -> None:
    need_iptables("a fetch that has to wait")
    net, (ann, bea) = start_machines(lab, "ann", "bea")
    net["ann"].run("iptables", "-A", "INPUT", *TCP, *REFUSE)
    with gossipctl(ann, "query", "--node", "bea", "echo", LONG) as ctl:
        wait_until(lambda: "-c 0 0" not in net["ann"].run("iptables", "-vS", "INPUT", "1"), "bea has tried to fetch")
        daemon, peer = (ann, bea) if restarted == "ann" else (bea, ann)
        with daemon.quick_restart([peer.gossip]):
            daemon.signal(signal.SIGTERM)
            daemon.wait_for_exit()
            net["ann"].run("iptables", "-F", "INPUT")
        out, _ = ctl.communicate(timeout=COMMAND_S)
    assert (ctl.returncode, failures(out)) == (4, {"bea": reason})


def test_blocked_tcp_is_named_in_both_directions(lab: Lab) -> None:
    need_iptables("fetches through a firewall")
    net, (ann, _, _) = start_machines(lab, "ann", "bea", "cid")
    for name, action in {"bea": ("-j", "DROP"), "cid": REFUSE}.items():
        net[name].run("iptables", "-A", "INPUT", *TCP, *action)
        net["ann"].run("iptables", "-A", "INPUT", "-s", net[name].host, *TCP, *action)
    with gossipctl(ann, "query", "--node", "bea", "--node", "cid", "echo", LONG) as ctl:
        status, _, error = ann.ctl("query", "--node", "bea", "--node", "cid", "long")
        out, _ = ctl.communicate(timeout=COMMAND_S)
    reasons = {
        "bea": "connecting to its TCP port 7946 timed out (probably a firewall)",
        "cid": "its TCP port 7946 refuses connections (a firewall, or the daemon is not running)",
    }
    assert status == 0
    assert sorted(error.splitlines()) == [
        f"gossipctl: output of {name} is incomplete: cannot fetch it: {reason}" for name, reason in reasons.items()
    ]
    assert ctl.returncode == 4
    assert failures(out) == {name: f"cannot fetch the query from ann: {reason}" for name, reason in reasons.items()}
