"""gossipctl discover."""

from __future__ import annotations

import json

import pytest

WALL = 1_700_000_000.0
BEA = {
    "Name": "bea",
    "Addr": bytes((192, 0, 2, 12)),
    "Port": 7946,
    "Interfaces": ["eth0", "wlan0"],
    "Source": "192.0.2.12",
    "Heard": WALL,
    "Expires": WALL + 120.5,
    "Status": "member",
    "Failures": 0,
}
EVE = {**BEA, "Name": "\x1b[2Jeve", "Addr": bytes(15) + b"\x01", "Status": "failed", "Failures": 3}
LINKS = [{"Interface": "eth0", "Family": "ipv4", "Trouble": ""}, {"Interface": "eth0", "Family": "ipv6", "Trouble": ""}]


@pytest.fixture
def found(daemon, monkeypatch):
    """Give the daemon discovered nodes, and replace gossipctl's sleep and clock."""
    monkeypatch.setattr("gossipd.ctl.commands.discover.sleep", lambda seconds: found.update(waited=seconds))
    monkeypatch.setattr("gossipd.ctl.commands.discover.time", lambda: WALL + 5)
    found = daemon.backend.sightings = {"Cluster": "app", "Links": LINKS, "Seen": [BEA]}
    return found


@pytest.mark.parametrize(
    ("options", "waited", "asks"),
    [((), 1.0, True), (("--wait", "2.5"), 2.5, True), (("--wait=3s",), 3.0, True), (("--wait", "0"), None, False)],
)
def test_discover_sends_a_query_and_waits_unless_options_disable_it(ctl, daemon, found, options, waited, asks):
    asked = []
    daemon.backend.discovered_body = lambda ask: asked.append(ask) or {**found, "Seen": [BEA]}
    assert ctl("discover", *options)[0] == 0
    assert found.get("waited") == waited and asked == ([True, False] if asks else [False])


def test_discovered_nodes_are_listed_in_a_table_and_link_errors_are_reported(ctl, found):
    found.update(Seen=[BEA, EVE], Links=[{"Interface": "eth0", "Family": "ipv6", "Trouble": "Network is down"}])
    assert ctl("discover") == (
        0,
        (
            "NAME        ADDRESS          STATUS      INTERFACE   HEARD\n"
            "bea         192.0.2.12:7946  member      eth0,wlan0  5s ago\n"
            "\\x1b[2Jeve  [::1]:7946       failed (3)  eth0,wlan0  5s ago\n"
        ),
        "gossipctl: eth0, ipv6: Network is down\n",
    )


def test_json_has_every_key(ctl, found):
    assert json.loads(ctl("discover", "-o", "json")[1]) == {
        "cluster": "app",
        "links": [{"interface": "eth0", "family": family, "trouble": None} for family in ("ipv4", "ipv6")],
        "seen": [
            {
                "name": "bea",
                "host": "192.0.2.12",
                "port": 7946,
                "address": "192.0.2.12:7946",
                "interfaces": ["eth0", "wlan0"],
                "source": "192.0.2.12",
                "heard": "2023-11-14T22:13:20.000Z",
                "expires": "2023-11-14T22:15:20.500Z",
                "status": "member",
                "failures": 0,
            }
        ],
    }


@pytest.mark.parametrize(
    ("about", "why"),
    [
        ({}, "no node of cluster 'app' found on eth0"),
        ({"Links": []}, "no network interface is usable for discovery"),
        (
            {"Links": [], "Cluster": ""},
            "discovery is off: set discovery.cluster, or start gossipd with --discover NAME",
        ),
    ],
)
def test_no_result_exits_with_3_and_the_reason_at_once_if_discovery_is_off(ctl, found, about, why):
    found.update(about, Seen=[])
    assert ctl("discover") == (3, "", f"gossipctl: {why}\n")
    assert ("waited" in found) == bool(found["Cluster"])


def test_on_a_terminal_each_node_takes_one_line(ctl, found, terminal):
    found.update(Seen=[{**BEA, "Name": f"ip-10-0-0-{host}.eu-central-1.compute.internal"} for host in (1, 2)])
    terminal(50, 24)
    assert ctl("discover")[1].splitlines() == [
        "NAME          ADDRESS          STATUS  HEARD",
        "ip-10-0-0-1…  192.0.2.12:7946  member  5s ago",
        "ip-10-0-0-2…  192.0.2.12:7946  member  5s ago",
        "NAME is cut; INTERFACE is hidden; to see all, run:",
        "  gossipctl discover | cat",
    ]
