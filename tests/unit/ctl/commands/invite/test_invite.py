"""gossipctl invite."""

from __future__ import annotations

import json

import pytest

from tests.support.screens import assert_screen

LINE = "10.0.0.5/kvejx0hza0cmhdcg6gzrx0teen"


def test_options_are_passed_to_the_invitation(ctl, daemon):
    assert ctl("invite")[0] == 0
    assert ctl("invite", "--uses", "20", "--ttl", "1h", "--address", "example.org:7947")[0] == 0
    assert daemon.backend.invitations.asked == [(1, 600, ""), (20, 3600, "example.org:7947")]


def test_the_limits_of_the_options_are_allowed(ctl, daemon):
    assert ctl("invite", "--uses=1", "--ttl=1s")[0] == ctl("invite", "--uses=1000", "--ttl=1d")[0] == 0
    assert daemon.backend.invitations.asked == [(1, 1, ""), (1000, 86400, "")]


def test_screen_of_each_warning_in_a_pipe(transcript, daemon):
    usual = daemon.backend.invitations.made
    text = ""
    changes = [{}, {"NewKey": True}, {"Encrypted": False}, {"Label": True}, {"Loopback": True, "Line": "127.0.0.1/x"}]
    for change in changes:
        daemon.backend.invitations.made = usual | change
        text += transcript("invite")
    assert_screen("invite/warnings", text)


def test_screen_of_the_instructions_on_a_terminal(transcript):
    options = ["", " --uses=20 --ttl=1h", " --ttl=90s", " --ttl=60s", " --ttl=24h"]
    assert_screen("invite/instructions-80", transcript(*(f"invite{words}" for words in options), columns=80))


def test_the_command_is_one_line_on_any_terminal_and_quotes_what_zsh_would_take_for_a_glob(ctl, daemon, terminal):
    line = daemon.backend.invitations.made["Line"] = f"[fd00::5]:7947,{LINE}"
    terminal(20, 24)
    assert ctl("invite")[:2] == (0, f"gossipctl accept '{line}'\n")


def test_screen_of_listing_and_revoking(transcript, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.invite.command.time", lambda: 1_700_000_000.0)
    invitations = daemon.backend.invitations
    invitations.open.append(invitations.made | {"Id": 4, "Used": 0, "Name": "", "Host": ""})
    text = transcript("invite list", "invite revoke 3", "invite revoke all", "invite revoke 7")
    invitations.open = []
    assert_screen("invite/list-and-revoke", text + transcript("invite list", "invite revoke all"))


def test_the_json_of_invite_has_the_values_of_the_invitation(ctl):
    common = {"number": 3, "expires": "2023-11-14T23:05:30.000Z"}
    made = {"command": f"gossipctl accept {LINE}", "line": LINE, "uses": 5, "encrypted": True, "new_key": False}
    assert json.loads(ctl("invite", "--uses=5", "--json")[1]) == common | made
    listed = {"uses": 20, "used": 1, "last_used_by": "web2", "last_used_from": "10.0.0.6"}
    assert json.loads(ctl("invite", "list", "--json")[1]) == {"invitations": [common | listed]}
    assert json.loads(ctl("invite", "revoke", "3", "--json")[1]) == {"revoked": 1}


@pytest.mark.parametrize(
    "words",
    [
        "revoke 3 4",
        "drop 3",
        "revoke 0",
        f"revoke {2**32 + 1}",
        "revoke",
        "lst",
        "--uses=0",
        "--uses=1001",
        "--ttl=0.5",
        "--ttl=86401s",
    ],
)
def test_invalid_arguments_neither_create_nor_revoke_an_invitation(ctl, daemon, words):
    assert ctl("invite", *words.split())[:2] == (2, "") and daemon.backend.invitations.asked == []


def test_the_json_of_an_unused_invitation_names_no_user(ctl, daemon):
    daemon.backend.invitations.made |= {"Used": 0, "Name": "", "Host": ""}
    (listed,) = json.loads(ctl("invite", "list", "--json")[1])["invitations"]
    assert (listed["last_used_by"], listed["last_used_from"]) == (None, None)


@pytest.mark.parametrize("number", [1, 2**32])
def test_any_number_that_an_invitation_can_have_reaches_the_daemon(ctl, number):
    assert ctl("invite", "revoke", str(number)) == (3, "", f"gossipctl: no open invitation has the number {number}\n")
