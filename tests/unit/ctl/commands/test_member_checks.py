"""`gossipctl checks`, and what the other commands do with checks. test_checks.py is about --check of `render`."""

from __future__ import annotations

import json

import pytest

from gossipd.client.blocking import Client
from gossipd.daemon.rpc_permissions import Permission
from gossipd.model.health.checks import CheckReport, CheckState
from tests.support.screens import assert_screen
from tests.unit.client.troubles import NOW, check_trouble
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_member

DISKS = CheckReport("disks", CheckState.CRITICAL, "/var 97% full\n/ 99% full", NOW - 5, True, output="df:\tsecret\n")
LOAD = CheckReport("load", CheckState.WARNING, "load is 9.1", NOW - 70)
CERTIFICATE = CheckReport("certificate:web", CheckState.OK, "", NOW - 2, expires=NOW + 30 * 86400, output="unasked")
ALL = [LOAD, DISKS, CheckReport("units"), CERTIFICATE]
HOUR = ["--for", "1h", "--reason", "x"]


@pytest.fixture(autouse=True)
def backend(daemon, monkeypatch):
    """Give alpha the checks in ALL and the service web, and beta the check raid. gamma does not respond."""
    monkeypatch.setattr("gossipd.ctl.commands.checks.time", lambda: NOW)
    daemon.backend.checks = {"alpha": ALL, "beta": [CheckReport("raid")]}
    daemon.backend.member_list[0] = a_member("alpha", 11, tags={"service:web": "80"})
    return daemon.backend


@pytest.fixture
def added(backend):
    """Return the list of the commands that have reached the core."""
    commands = []
    change_silence = backend.alerts.change_silence
    backend.alerts.change_silence = lambda command: commands.append(command) or change_silence(command)
    return commands


def test_screen_with_every_kind_of_result(ctl):
    code, out, err = ctl("checks")
    assert (code, err) == (4, "")
    assert_screen("checks/list", out)


def test_a_failure_that_is_not_confirmed_does_not_change_the_exit_status(ctl, backend):
    backend.checks["alpha"] = [LOAD]
    assert ctl("checks")[0] == 0


@pytest.mark.parametrize(
    ("node", "code", "text"), [("beta", 0, "raid"), ("gamma", 1, "did not respond"), ("betta", 3, "'beta'")]
)
def test_another_member_is_asked(ctl, node, code, text):
    found, out, err = ctl("checks", "--node", node)
    assert found == code and text in out + err


def test_a_member_without_checks_gets_advice(ctl, backend):
    backend.checks["alpha"] = []
    code, out, err = ctl("checks", "-o", "json")
    assert (code, json.loads(out)) == (3, {"node": "alpha", "checks": []}) and "[[check]]" in err


def test_json_has_each_message(ctl):
    assert json.loads(ctl("checks", "-o", "json")[1])["checks"][1] == {
        "name": "disks",
        "state": "critical",
        "trouble": True,
        "last_run": "2027-01-15T07:59:55.000Z",
        "lines": ["/var 97% full", "/ 99% full"],
        "expires": None,
        "output": "df:\tsecret\n",
        "last_failure": None,
        "last_failure_lines": [],
    }


def test_a_check_that_passes_again_shows_its_last_failure(ctl, backend):
    passing = CheckReport("log", CheckState.OK, "", NOW, last_failure=NOW - 120, last_failure_text="ERROR 1")
    backend.checks["alpha"] = [passing]
    code, out, _ = ctl("checks")
    assert (code, out.splitlines()[1].split()) == (0, "log ok 0s ago (failed 2m ago) ERROR 1".split())
    [check] = json.loads(ctl("checks", "-o", "json")[1])["checks"]
    assert (check["last_failure"], check["last_failure_lines"]) == ("2027-01-15T07:58:00.000Z", ["ERROR 1"])


def test_text_from_a_script_cannot_control_the_terminal(ctl, backend):
    backend.checks["alpha"] = [DISKS._replace(name="a\x1b", text="b\x1b[2J", output="c\x1b[2J")]
    assert "\x1b" not in ctl("checks")[1]


@pytest.mark.parametrize("permission", [Permission.READ, Permission.EVENT, Permission.ADMIN])
def test_only_an_administrator_gets_the_output(backend, tmp_path, permission):
    with running_fake_daemon(tmp_path / "other", backend, permission=permission) as other, Client(other.path) as client:
        assert any(check.output for check in client.checks()) == (permission is Permission.ADMIN)


def test_the_metrics_have_each_state_and_only_the_times_that_are_known(ctl):
    lines = [line for line in ctl("metrics")[1].splitlines() if line.startswith(("gossipd_check", "gossipd_cert"))]
    assert len(lines) == len(ALL) * 5 + 3 + 1
    assert set(lines) >= {
        'gossipd_check_state{name="disks",state="critical"} 1',
        'gossipd_check_state{name="disks",state="ok"} 0',
        'gossipd_check_last_run_timestamp_seconds{name="disks"} 1799999995',
        'gossipd_certificate_expiry_timestamp_seconds{service="web"} 1802592000',
    }


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("--check disks", 4, ""),
        ("--check certificate:web --node alpha", 4, ""),
        ("--check raid --node beta", 4, ""),
        ("--check smart", 4, ""),
        ("--check smart --node gamma", 4, ""),
        ("--check new --node gamma --force", 4, ""),
        ("--check check_load --force", 4, ""),
        ("--check raid", 3, "--force"),
        ("--check smart --node beta", 3, "beta has no check"),
        ("--check disks --node gamma", 3, "did not respond"),
        ("--check disk", 3, "did you mean 'disks'?"),
        ("--check web", 3, "did you mean 'certificate:web'?"),
        ("--service disks", 3, "needs --check"),
        ("--service certificate:web", 2, "needs --check"),
        ("--check disks --service web", 2, "combined"),
        ("--check disks --all", 2, "combined"),
        ("--check Disks --force", 2, "not the name"),
        ("--check= --node beta", 2, "--check"),
    ],
)
def test_a_silence_needs_a_check_that_is_known(ctl, backend, added, words, code, text):
    backend.troubles = [check_trouble("smart", member="gamma")]
    found, _, err = ctl("silence", "add", *words.split(), *HOUR)
    assert found == code and text in err  # The fake has a member that does not confirm, so 4 is its success.
    assert [(one.check, one.service) for one in added] == [(words.split()[1], "")] * (code == 4)


def test_a_silence_is_shown_with_its_check(ctl, backend):
    backend.alerts.SILENCE = backend.alerts.SILENCE | {"Check": "disks"}
    assert "check disks" in ctl("silence", "list")[1]
    assert "for check disks on beta" in ctl("silence", "end", "3f")[1]
