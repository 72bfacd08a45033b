"""The options, the exit statuses and the JSON document of `gossipctl status`."""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path
from socket import socket

import pytest

from gossipd.client.blocking import Client, Unreachable
from gossipd.model.health.advice import advise, command
from tests.unit.client.troubles import NOW, outages, trouble_record
from tests.unit.daemon.rpc.fakes import a_member

START = advise("on web2, run:", command("systemctl start gossipd"))
CRASHED = trouble_record("crash", ["web2"], 25, "gossipd is not running", START, example="web2")
OVERLOADED = trouble_record("overload", ["alpha"], reason="responds late")
MISSING = trouble_record("missing", ["old1"])
ISOLATED = trouble_record("isolated")
FAILED = a_member("web2", 12, "failed")


FAILED_UNIT = "Result=exit-code ExecMainPID=7 ExecMainStatus=78 ExecMainExitTimestampMonotonic=100000000"


def fake_journalctl(directory: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    """Install `script` as journalctl, and a systemctl that reports gossipd.service as failed."""
    for name, text in (("journalctl", script), ("systemctl", f"printf '%s\\n' {FAILED_UNIT}")):
        program = directory / name
        program.write_text(f"#!/bin/sh\n{text}\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)


@pytest.fixture(autouse=True)
def fixed_time(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.status.command.time", lambda: NOW)


def test_a_healthy_cluster_takes_one_line(ctl):
    assert ctl("status") == (0, "3 members, all is well\n", "")


@pytest.mark.parametrize(("cause", "code"), [("crash", 4), ("own firewall", 4), ("stranger", 0)])
def test_the_exit_status_is_4_unless_the_troubles_are_harmless(ctl, daemon, cause, code):
    daemon.backend.troubles = [trouble_record(cause, ["web2"])]
    daemon.backend.left = {"web9": NOW}
    found, out, err = ctl("status", "--json")
    assert (found, json.loads(out)["ok"], err) == (code, code == 0, "")


def test_only_a_terminal_without_all_limits_the_rows_and_leaves_two_for_the_prompt(ctl, daemon, terminal):
    daemon.backend.troubles = outages(11)
    complete = ctl("status")[1]
    assert complete.count("\n") == 23
    terminal(80, 25)
    assert ctl("status")[1] == complete
    terminal(80, 24)
    assert ctl("status")[1].count("\n") == 21
    assert ctl("status", "--all")[1] == complete


def test_the_status_as_json_has_the_values_of_the_daemon(ctl, daemon):
    daemon.backend.member_list += [a_member(f"web{n}", 10 + n, "failed", tags={"rack": "r7"}) for n in (2, 3)]
    drained = trouble_record("drained", ["beta"], 60, services=["web"])
    daemon.backend.troubles = [
        drained,
        CRASHED | {"Cause": "tcp", "Members": ["web3"], "Since": NOW},
        CRASHED | {"Cause": "tcp"},
    ]
    daemon.backend.left = {"web9": NOW - 1, "db1": NOW}
    document = json.loads(ctl("status", "--json")[1])
    troubles, groups = document.pop("troubles"), document.pop("groups")
    assert document == {
        "cluster": "",
        "node": "alpha",
        "members": 5,
        "failed": 2,
        "ok": False,
        "members_needed": 0,
        "silences": [],
        "left": [
            {"name": "db1", "since": "2027-01-15T08:00:00.000Z"},
            {"name": "web9", "since": "2027-01-15T07:59:59.000Z"},
        ],
    }
    assert troubles[1] == {
        "ids": ["web2/tcp/"],
        "starts": {"web2": "2027-01-15T07:59:35.000Z"},
        "may_be_older": False,
        "cause": "tcp",
        "members": ["web2"],
        "services": [],
        "since": "2027-01-15T07:59:35.000Z",
        "reason": "gossipd is not running",
        "advice": "on web2, run: systemctl start gossipd",
        "planned": False,
        "unchecked": False,
        "check": "",
        "check_state": "",
        "job": "",
    }
    assert groups[0] == {
        "may_be_older": False,
        "services_down": [],
        "cause": "tcp",
        "members": ["web2", "web3"],
        "troubles": [1, 0],
        "since": "2027-01-15T07:59:35.000Z",
        "latest": "2027-01-15T08:00:00.000Z",
        "reason": "gossipd is not running",
        "harmless": False,
        "shared_tags": [
            {
                "tag": "rack=r7",
                "key": "rack",
                "value": "r7",
                "affected": 2,
                "others": 0,
                "text": "both have rack=r7; no other live member has it",
            }
        ],
        "advice": [
            {"text": "for example, on web2, run:", "command": False},
            {"text": "systemctl start gossipd", "command": True},
        ],
    }
    assert (groups[1]["harmless"], groups[1]["troubles"], troubles[2]["services"]) == (True, [2], ["web"])


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("--warn-failed=2", 2),
        ("--crit-failed=2", 2),
        ("--nagios --all", 3),
        ("--nagios -w x", 3),
        ("--nagios -c 1000001", 3),
        ("--nagios --warn-failed=0", 3),
        ("--nagios --crit-failed=0", 3),
        ("--nagios --rpc-addr=127.0.0.1:port", 3),
        ("--members=1000001", 2),
    ],
)
def test_options_that_make_no_sense_are_refused_before_the_daemon_is_asked(ctl, daemon, line, code):
    assert (ctl("status", *line.split())[0], daemon.backend.commands) == (code, [])


@pytest.mark.parametrize(
    ("troubles", "failed", "options", "level", "limits"),
    [
        ([], 0, [], 0, "0;0"),
        ([CRASHED], 1, [], 2, "0;0"),
        ([CRASHED], 1, ["--warn-failed", "1"], 1, "0;"),
        ([CRASHED], 1, ["--crit-failed", "2"], 1, "0;1"),
        ([CRASHED], 1, ["--warn-failed", "2", "--crit-failed", "3"], 0, "1;2"),
        ([CRASHED, MISSING], 1, ["--warn-failed", "2", "--crit-failed", "3"], 1, "1;2"),
        ([MISSING], 0, [], 2, "0;0"),
        ([OVERLOADED], 0, ["--warn-failed", "2", "--crit-failed", "3"], 1, "1;2"),
        ([ISOLATED], 0, ["--crit-failed", "9"], 2, "0;8"),
    ],
)
def test_nagios_output_and_exit_status(ctl, daemon, troubles, failed, options, level, limits):
    daemon.backend.member_list += [FAILED] * failed
    daemon.backend.troubles = troubles
    code, out, err = ctl("status", "--nagios", *options)
    assert (code, err, out.count("\n")) == (level, "", 1) and out.startswith(("OK: ", "WARNING: ", "CRITICAL: ")[level])
    assert out.endswith(f" | members={3 + failed} failed={failed};{limits} troubles={len(troubles)};0\n")


def test_advice_in_json_is_safe_to_paste_into_a_terminal(ctl, daemon):
    daemon.backend.troubles = [trouble_record("disk", advice=advise("run:", command("ls\x1b")))]
    (group,) = json.loads(ctl("status", "--json")[1])["groups"]
    assert group["advice"][-1] == {"text": "ls\\x1b", "command": True}


def test_nagios_status_is_critical_without_a_daemon_and_unknown_without_permission(ctl):
    code, out, _ = ctl("status", "--nagios", "--rpc-socket", "/nowhere/rpc.sock")
    assert code == 2 and out.startswith("CRITICAL: ")
    assert ctl("status", "--rpc-socket", "/nowhere/rpc.sock")[0] == 6


def test_the_local_journal_is_not_read_for_a_remote_daemon(ctl, tmp_path, monkeypatch):
    line = """'{"MESSAGE": "%s", "__MONOTONIC_TIMESTAMP": "%s000000"}\\n'"""
    fake_journalctl(tmp_path, monkeypatch, f"printf {line} 'gossipd: the cause' 99 'an old error' 20")
    assert ctl("status", "--nagios", "--rpc-socket", "/nowhere/rpc.sock")[1] == (
        "CRITICAL: gossipd has failed: the cause\n"
    )
    with socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("GOSSIPCTL_RPC", f"127.0.0.1:{closed.getsockname()[1]}")
        code, out, _ = ctl("status", "--nagios")
        assert code == 2 and out.startswith("CRITICAL: 127.0.0.1:")
        assert "the cause" not in ctl("status")[2]
        assert ctl("events", "--since", "1h")[0] == 2


def test_a_socket_without_permission_is_reported_as_unknown_to_monitoring(ctl, monkeypatch):
    def refuse(address, **options):
        raise Unreachable(f"{address}: Permission denied", address=address, errno=errno.EACCES)

    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    code, out, _ = ctl("status", "--nagios")
    assert code == 3 and out.startswith("UNKNOWN: ")


def test_the_json_keeps_an_outage_among_the_troubles_and_refers_to_it_from_the_group_of_its_cause(ctl, daemon):
    daemon.backend.member_list.append(a_member("web2", 12, "failed"))
    with Client(daemon.path) as client:
        (failed,) = client.members(name="web2")
    outage = trouble_record("outage", ["web2"], NOW - failed.since, services=["db"])
    daemon.backend.troubles = [CRASHED, outage]
    document = json.loads(ctl("status", "--json")[1])
    assert [trouble["cause"] for trouble in document["troubles"]] == ["outage", "crash"]
    assert [(group["troubles"], group["services_down"]) for group in document["groups"]] == [([1, 0], ["db"])]
