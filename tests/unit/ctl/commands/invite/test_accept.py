"""gossipctl accept."""

from __future__ import annotations

import json

import pytest

from gossipd.daemon.rpc.commands import COMMANDS
from tests.support.screens import assert_screen
from tests.unit.ctl.stdin import stdin

LINE = "10.0.0.5/kvejx0hza0cmhdcg6gzrx0teen"


@pytest.mark.parametrize(
    "words", [(LINE,), ("gossipctl", "accept", LINE), (f"gossipctl accept {LINE}",), (f"gossipctl accept '{LINE}'\n",)]
)
def test_accept_takes_the_line_or_the_whole_command(ctl, daemon, words):
    assert ctl("accept", *words)[0] == 0
    assert daemon.backend.invitations.asked == [(LINE,)]


@pytest.mark.parametrize(("text", "status", "asked"), [(f"gossipctl accept '{LINE}'\n", 0, [(LINE,)]), ("", 1, [])])
@pytest.mark.parametrize("words", [["-"], ["gossipctl", "accept", "-"]])
def test_accept_reads_the_line_from_standard_input(ctl, daemon, monkeypatch, words, text, status, asked):
    stdin(monkeypatch, text.encode())
    assert (ctl("accept", *words)[0], daemon.backend.invitations.asked) == (status, asked)


@pytest.mark.parametrize(("flag", "cluster"), [("Encrypted", "shop"), ("Already", ""), ("Udp", ""), ("Kept", "")])
def test_the_json_of_accept_has_each_flag_under_its_own_key(ctl, daemon, flag, cluster):
    flags = {name: name == flag for name in ("Encrypted", "Already", "Udp", "Kept")}
    daemon.backend.invitations.accepted |= flags | {"Cluster": cluster}
    expected = {"cluster": cluster or None, "members": 3} | {name.lower(): value for name, value in flags.items()}
    assert json.loads(ctl("accept", LINE, "--json")[1]) == expected | {"replaced": None}


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("joined", [{}, {"Encrypted": False}, {"Already": True}, {"Cluster": ""}, {"Cluster": "", "Already": True}]),
        ("warnings", [{"UnusedKey": "encryption.key in a.toml, line 12,"}, {"Kept": False}, {"Udp": False}]),
    ],
    ids=["joined", "warnings"],
)
def test_screen_of_each_result(transcript, daemon, name, changes):
    usual = daemon.backend.invitations.accepted
    text = ""
    for change in changes:
        daemon.backend.invitations.accepted = usual | change
        text += transcript(f"accept {LINE}", columns=80)
    assert_screen(f"accept/{name}-80", text)


def test_the_port_to_open_is_that_of_the_peer_also_with_ipv6(ctl, daemon):
    daemon.backend.invitations.accepted |= {"Udp": False, "Peer": "[fd00::5]:7947"}
    assert "open UDP port 7947 on" in ctl("accept", LINE)[2]


def test_screen_of_text_without_an_invitation_and_of_a_serf_agent(transcript, monkeypatch):
    monkeypatch.delitem(COMMANDS, "accept")
    assert_screen("accept/errors", transcript("accept 10.0.0.5", f"accept {LINE}"))
