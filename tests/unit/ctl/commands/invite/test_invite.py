"""The output and exit statuses of `gossipctl invite` and `gossipctl accept`."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest

from gossipd.client.blocking import Client
from gossipd.ctl.commands.invite.autostart import _systemctl
from gossipd.ctl.commands.invite.pasted_text import extract_invitation
from gossipd.daemon.rpc.session import COMMANDS
from tests.unit.ctl.conftest import Ctl
from tests.unit.ctl.stdin import stdin

LINE = "10.0.0.5/kvejx0hza0cmhdcg6gzrx0teen"
SYSTEMCTL = """#!/bin/sh
echo "$@" >> {log}
echo 'Created symlink'
{then}
"""


COMMAND, JOINED = f"gossipctl accept {LINE}\n", "joined shop: 3 members, encrypted\n"


@pytest.mark.parametrize(
    "about, line, code, out, err",
    [
        ({}, "invite", 0, COMMAND, ""),
        ({"NewKey": True}, "invite", 0, COMMAND, "gossipctl: generated an encryption key for this cluster\n"),
        ({"Encrypted": False}, "invite", 0, COMMAND, "gossipctl: this cluster is not encrypted\n"),
        (
            {"Label": True},
            "invite",
            0,
            COMMAND,
            "gossipctl: first set encryption.label on the new machine to the same value as here\n",
        ),
        (
            {"Loopback": True, "Line": "127.0.0.1/x"},
            "invite",
            0,
            "gossipctl accept 127.0.0.1/x\n",
            (
                "gossipctl: 127.0.0.1 is reachable only from this machine: set network.bind or "
                "network.advertise, or use "
                "--address\n"
            ),
        ),
        # zsh would take it for a glob
        ({"Line": "[fd00::5]:7947/x"}, "invite", 0, "gossipctl accept '[fd00::5]:7947/x'\n", ""),
        ({}, f"accept {LINE}", 0, JOINED, ""),
        ({"Encrypted": False}, f"accept {LINE}", 0, "joined shop: 3 members, NOT encrypted\n", ""),
        ({"Already": True}, f"accept {LINE}", 0, "already a member of shop: 3 members, encrypted\n", ""),
        ({"Cluster": ""}, f"accept {LINE}", 0, "joined: 3 members, encrypted\n", ""),
        ({"Cluster": "", "Already": True}, f"accept {LINE}", 0, "already a member: 3 members, encrypted\n", ""),
        (
            {"UnusedKey": "encryption.key in a.toml, line 12,"},
            f"accept {LINE}",
            0,
            JOINED,
            "gossipctl: encryption.key in a.toml, line 12, is no longer used: remove it from the settings\n",
        ),
        (
            {"Kept": False},
            f"accept {LINE}",
            0,
            JOINED,
            ("gossipctl: gossipd has no state directory, so it will not rejoin the cluster after a restart\n"),
        ),
        (
            {"Udp": False},
            f"accept {LINE}",
            4,
            JOINED,
            (
                "gossipctl: no UDP packets arrive from 10.0.0.5:7946: open UDP port 7946 on both "
                "machines, or this one will "
                "be declared failed. Then run: gossipctl status\n"
            ),
        ),
    ],
)
def test_output_and_exit_status_of_invite_and_accept(ctl, daemon, about, line, code, out, err):
    daemon.backend.invitations.made |= about
    daemon.backend.invitations.accepted |= about
    assert ctl(*line.split()) == (code, out, err)


# invite


def test_options_are_passed_to_the_invitation(ctl, daemon):
    assert ctl("invite")[0] == 0
    assert ctl("invite", "--uses", "20", "--ttl", "1h", "--address", "example.org:7947")[0] == 0
    assert daemon.backend.invitations.asked == [(1, 600, ""), (20, 3600, "example.org:7947")]


@pytest.mark.parametrize(
    "words, note",
    [
        ((), "it works once, for 10 minutes"),
        (("--uses=20", "--ttl=1h"), "it works 20 times, for 1 hour"),
        (("--ttl=90s",), "it works once, for 90 seconds"),
        (("--ttl=60s",), "it works once, for 1 minute"),
        (("--ttl=24h",), "it works once, for 24 hours"),
    ],
)
def test_invite_prints_instructions_on_a_terminal(ctl, monkeypatch, words, note):
    monkeypatch.setattr("gossipd.ctl.commands.invite.command.sys.stderr.isatty", lambda: True, raising=False)
    where = "each" if "--uses=20" in words else "the"
    assert ctl("invite", *words)[2] == f"gossipctl: run this on {where} new machine, as root; {note}\n"


def test_open_invitations_are_listed_in_a_table(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.invite.command.time", lambda: 1_700_000_000.0)
    assert ctl("invite", "list") == (
        0,
        ("NUMBER  USED  ENDS IN  LAST USED BY\n3       1/20  52m10s   web2 (10.0.0.6)\n"),
        "",
    )
    daemon.backend.invitations.made |= {"Used": 0, "Name": "", "Host": ""}
    assert ctl("invite", "list")[1].splitlines()[1] == "3       0/20  52m10s"
    daemon.backend.invitations.open = []
    assert ctl("invite", "list") == (3, "", "gossipctl: there is no open invitation\n")


def test_invitations_are_revoked_by_number_or_all(ctl, daemon):
    assert ctl("invite", "revoke", "3") == (0, "revoked\n", "")
    assert ctl("invite", "revoke", "all") == (0, "revoked 1\n", "")
    assert ctl("invite", "revoke", "7") == (3, "", "gossipctl: no open invitation has the number 7\n")
    daemon.backend.invitations.open = []
    assert ctl("invite", "revoke", "all") == (3, "", "gossipctl: there is no open invitation\n")


# accept


@pytest.mark.parametrize(
    "words", [(LINE,), ("gossipctl", "accept", LINE), (f"gossipctl accept {LINE}",), (f"gossipctl accept '{LINE}'\n",)]
)
def test_accept_takes_the_line_or_the_whole_command(ctl, daemon, words):
    assert ctl("accept", *words) == (0, "joined shop: 3 members, encrypted\n", "")
    assert daemon.backend.invitations.asked == [(LINE,)]


def test_accept_reads_the_line_from_standard_input(ctl, daemon, monkeypatch, tmp_path):
    (tmp_path / "line").write_text(f"gossipctl accept '{LINE}'\n")
    with (tmp_path / "line").open() as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        assert ctl("accept", "-")[0] == 0
    assert daemon.backend.invitations.asked == [(LINE,)]


# starting the daemon


@pytest.fixture
def stopped(ctl: Ctl, monkeypatch: Any, tmp_path: Path) -> Path:
    """Simulate a machine without a running daemon, and return the file in which a fake systemctl records its calls."""
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setattr("gossipd.client.blocking.default_socket", lambda: str(tmp_path / "new.sock"))
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return tmp_path / "called"


def a_systemctl(called: Path, then: str) -> None:
    script = called.parent / "systemctl"
    script.write_text(SYSTEMCTL.format(log=called, then=then))
    script.chmod(0o755)


@pytest.mark.parametrize(
    "words, out",
    [(("invite",), f"gossipctl accept {LINE}\n"), (("accept", LINE), "joined shop: 3 members, encrypted\n")],
)
def test_root_starts_and_enables_gossipd(ctl, stopped, daemon, words, out):
    a_systemctl(stopped, f"ln -sf {daemon.path} {stopped.parent}/new.sock")
    code, shown, said = ctl(*words)
    assert (code, said) == (0, "gossipctl: started gossipd and enabled it at boot\n")
    assert shown == out
    assert stopped.read_text() == "start --quiet gossipd\nenable --quiet gossipd\n"


def test_a_daemon_started_for_a_failed_accept_is_stopped_again(ctl, stopped, daemon):
    """The daemon would be alone and without a key, so any node could join it."""
    a_systemctl(stopped, f"ln -sf {daemon.path} {stopped.parent}/new.sock")
    daemon.backend.invitations.error = "the invitation is mistyped"
    assert ctl("accept", LINE) == (1, "", "gossipctl: stopped gossipd again\ngossipctl: the invitation is mistyped\n")
    assert stopped.read_text() == "start --quiet gossipd\nstop --quiet gossipd\n"


def test_the_output_of_systemctl_does_not_go_to_stdout(monkeypatch, tmp_path, capfd):
    a_systemctl(tmp_path / "called", "")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert _systemctl("start")
    assert capfd.readouterr() == ("", "Created symlink\n")


@pytest.mark.parametrize("there", [True, False])
def test_without_systemd_or_the_service_the_usual_error_is_shown(ctl, stopped, monkeypatch, there):
    if there:
        a_systemctl(stopped, "exit 1")
    else:
        monkeypatch.setenv("PATH", str(stopped.parent))
    code, out, said = ctl("invite")
    assert (code, out) == (6, "") and "No such file or directory. Is gossipd running?" in said


NO_ROOT, NO_DAEMON = "gossipd is not running: run this command as root to start it\n", "Is gossipd running?"


@pytest.mark.parametrize(
    "line, user, environment, why",
    [
        ("invite", 1000, None, NO_ROOT),
        (f"accept {LINE}", 1000, None, NO_ROOT),
        (f"accept {LINE} --rpc-socket /nowhere/rpc.sock", 0, None, NO_DAEMON),
        (f"accept {LINE} --rpc-addr 127.0.0.1:1", 0, None, NO_DAEMON),
        (f"accept {LINE}", 0, "/nowhere/rpc.sock", NO_DAEMON),
        ("invite list", 0, None, NO_DAEMON),
        ("invite revoke all", 0, None, NO_DAEMON),
    ],
)
def test_the_daemon_is_started_only_by_root_when_useful_and_if_no_address_is_given(
    ctl, stopped, monkeypatch, line, user, environment, why
):
    a_systemctl(stopped, "")
    monkeypatch.setattr("os.geteuid", lambda: user)
    if environment:
        monkeypatch.setenv("GOSSIPCTL_RPC", environment)
    code, out, said = ctl(*line.split())
    assert (code, out) == (6, "") and why in said and not stopped.exists()


def test_a_user_without_access_to_the_socket_is_told_which_group_has_it(ctl, stopped, monkeypatch):
    def refuse(self: Client) -> None:
        raise PermissionError(13, "Permission denied")

    a_systemctl(stopped, "")
    monkeypatch.setattr("gossipd.client.blocking.Client._connect_unix", refuse)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    code, _, said = ctl("accept", LINE)
    assert code == 6 and "permission denied for this user" in said and not stopped.exists()


def test_a_serf_agent_does_not_support_invitations(ctl, monkeypatch):
    monkeypatch.delitem(COMMANDS, "accept")
    assert ctl("accept", LINE) == (1, "", "gossipctl: only gossipd has invitations, not a Serf agent\n")


SECRET = "kvejx0hza0cmhdcg6gzrx0teen"


@pytest.mark.parametrize(
    "address",
    ["10.0.0.5", "[fd00::5]:7947", "fd00::5", "::1", "fe80::1%eth0", "ip-10-0-12-142.eu-central-1.compute.internal"],
)
@pytest.mark.parametrize(
    "message",
    [
        "{}.",
        "`{}`",
        "```\n{}\n```",
        "\u201c{}\u201d,",
        "({})",
        "<{}>",
        "*{}*",
        "_{}_",
        "{}\u200b",
        "\ufeff{}\r\n",
        "Please type: `sudo gossipctl accept '{}'`. Thanks!",
        "> gossipctl accept\u00a0{}\u3002",
        "http://{}",
        "Here: {}",
        "1. /usr/bin/gossipctl accept --timeout 5 {} (and/or ask me)",
        "gossipctl accept \\\n  {}",
    ],
)
def test_an_invitation_is_found_in_a_chat_message(ctl, daemon, monkeypatch, address, message):
    stdin(monkeypatch, message.format(f"{address}/{SECRET}").encode())
    assert ctl("accept", "-")[0] == 0
    assert daemon.backend.invitations.asked == [(f"{address}/{SECRET}",)]


@pytest.mark.parametrize("wrap", ["\n", "\r\n> ", " ", "\u00ad", " \\\n"])
@pytest.mark.parametrize(
    ("command", "address"),
    [
        ("gossipctl accept ", "10.0.0.5:7947"),
        ("gossipctl accept ", "web-1.example"),
        ("", "10.0.0.5"),
        ("", "[fd00::5]"),
        ("", "2001:db8::5"),
    ],
)
def test_an_invitation_may_be_wrapped_anywhere(command, address, wrap):
    line = f"{address}/{SECRET}"
    assert {extract_invitation(command + line[:at] + wrap + line[at:]) for at in range(len(line))} == {line}


@pytest.mark.parametrize(
    "text",
    [
        "gossipctl accept -o json 10.0.0.5",
        "run gossipctl accept with 10.0.0.5",
        "please use 10.0.\n0.5",
        "in step 1 10.0.0.5",
    ],
)
def test_words_before_a_numeric_address_are_not_part_of_it(text):
    assert extract_invitation(f"{text}/{SECRET}.") == f"10.0.0.5/{SECRET}"


@pytest.mark.parametrize("wrap", ["\n", "\n> ", " "])
@pytest.mark.parametrize("command", ["", "Hello, run gossipctl accept ", "at 10:15:00, "])
@pytest.mark.parametrize(
    "addresses", ["192.168.56.2,10.0.2.15", "[fd00::5]:80,[fd01::5]:80", "fd00::1,fd01::2,fd02::3"]
)
def test_all_addresses_of_an_invitation_are_extracted(addresses, command, wrap):
    line = f"{addresses}/{SECRET}"
    places = range(addresses.index(",") if command.startswith("at") else 0, len(line))
    assert {extract_invitation(command + line[:at] + wrap + line[at:]) for at in places} == {line}


# JSON output and invalid arguments


def test_the_json_of_invite_has_the_values_of_the_invitation(ctl):
    common = {"number": 3, "expires": "2023-11-14T23:05:30.000Z"}
    made = {"command": COMMAND.strip(), "line": LINE, "uses": 5, "encrypted": True, "new_key": False}
    assert json.loads(ctl("invite", "--uses=5", "--json")[1]) == common | made
    listed = {"uses": 20, "used": 1, "last_used_by": "web2", "last_used_from": "10.0.0.6"}
    assert json.loads(ctl("invite", "list", "--json")[1]) == {"invitations": [common | listed]}
    assert json.loads(ctl("invite", "revoke", "3", "--json")[1]) == {"revoked": 1}


@pytest.mark.parametrize("flag", ["Encrypted", "Already", "Udp", "Kept"])
def test_the_json_of_accept_has_each_flag_under_its_own_key(ctl, daemon, flag):
    flags = {name: name == flag for name in ("Encrypted", "Already", "Udp", "Kept")}
    daemon.backend.invitations.accepted |= flags | {"Cluster": ""}
    expected = {"cluster": None, "members": 3} | {name.lower(): value for name, value in flags.items()}
    assert json.loads(ctl("accept", LINE, "--json")[1]) == expected


@pytest.mark.parametrize("words", ["revoke 0", "revoke", "lst", "--uses=0", "--uses=1001", "--ttl=86401s"])
def test_invalid_arguments_neither_create_nor_revoke_an_invitation(ctl, daemon, words):
    assert ctl("invite", *words.split())[:2] == (2, "") and daemon.backend.invitations.asked == []
