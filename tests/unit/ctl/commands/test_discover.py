"""gossipctl discover."""

from __future__ import annotations

import json

import pytest

from tests.support.screens import assert_screen

WALL = 1_700_000_000.0
BEA = {
    "Name": "bea",
    "Addr": bytes((192, 0, 2, 12)),
    "Port": 7946,
    "Interfaces": ["eth0", "wlan0"],
    "Source": "192.0.2.99",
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
    [((), 1.0, True), (("--wait", "0.5"), 0.5, True), (("--wait=3s",), 3.0, True), (("--wait", "0"), None, False)],
)
def test_discover_sends_a_query_and_waits_unless_options_disable_it(ctl, daemon, found, options, waited, asks):
    asked = []
    daemon.backend.discovered_body = lambda ask: asked.append(ask) or {**found, "Seen": [] if ask else [BEA]}
    assert ctl("discover", *options)[0] == 0
    assert found.get("waited") == waited and asked == ([True, False] if asks else [False])


def test_screen_of_nodes_and_a_broken_link(transcript, found):
    found.update(Seen=[BEA, EVE], Links=[*LINKS, {"Interface": "eth1", "Family": "ipv6", "Trouble": "Network is down"}])
    assert_screen("discover/found", transcript("discover"))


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
                "source": "192.0.2.99",
                "heard": "2023-11-14T22:13:20.000Z",
                "expires": "2023-11-14T22:15:20.500Z",
                "status": "member",
                "failures": 0,
            }
        ],
    }


def test_json_has_the_troubles_of_links_and_nodes(ctl, found):
    found.update(Seen=[EVE], Links=[{**LINKS[0], "Trouble": "Network is down"}])
    record = json.loads(ctl("discover", "--json")[1])
    assert (record["links"][0]["trouble"], record["seen"][0]["failures"]) == ("Network is down", 3)


@pytest.mark.parametrize("cluster", ["app", ""])
def test_no_result_exits_with_3_and_at_once_if_discovery_is_off(ctl, found, cluster):
    found.update(Cluster=cluster, Seen=[])
    code, out, _ = ctl("discover", "--json")
    assert (code, json.loads(out)["cluster"], "waited" in found) == (3, cluster or None, bool(cluster))


def test_screen_of_each_reason_for_no_result(transcript, found):
    text = ""
    for change in ({"Seen": []}, {"Links": []}, {"Cluster": ""}):
        found.update(change)
        text += transcript("discover")
    assert_screen("discover/nothing", text)


def test_screen_with_one_line_for_each_node_on_a_narrow_terminal(transcript, found):
    found.update(Seen=[{**BEA, "Name": f"ip-10-0-0-{host}.eu-central-1.compute.internal"} for host in (1, 2)])
    assert_screen("discover/long-names-50", transcript("discover", columns=50))


def test_no_result_names_each_interface_once(ctl, found):
    found.update(Seen=[], Links=[{**LINKS[0], "Interface": "wlan0"}, *LINKS])
    assert (
        ctl("discover")[2]
        == "gossipctl: no node of cluster 'app' found on eth0, wlan0; firewalls must admit UDP port 5353\n"
    )
