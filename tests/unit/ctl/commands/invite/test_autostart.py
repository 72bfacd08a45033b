"""`gossipctl invite` and `accept` start the daemon if it is not running, and enable it at boot."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from gossipd.client.blocking import Client
from gossipd.ctl.commands.invite.autostart import _systemctl
from tests.unit.ctl.conftest import Ctl

LINE = "10.0.0.5/kvejx0hza0cmhdcg6gzrx0teen"
NOT_ENABLED = (
    "gossipctl: gossipd is not enabled at boot, so this machine would not rejoin after a reboot; as root, run: "
    "systemctl enable gossipd\n"
)
SYSTEMCTL = """#!/bin/sh
echo "$@" >> {log}
echo 'Created symlink'
{then}
"""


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


@pytest.mark.parametrize(("error", "code", "said"), [("", 4, NOT_ENABLED), ("mistyped", 1, "gossipctl: mistyped\n")])
def test_a_service_that_cannot_be_enabled_or_stopped_is_not_said_to_be(ctl, stopped, daemon, error, code, said):
    a_systemctl(stopped, f'[ "$1" = start ] && ln -s {daemon.path} {stopped.parent}/new.sock')
    daemon.backend.invitations.error = error
    assert ctl("accept", LINE)[::2] == (code, said)


def test_a_started_daemon_is_stopped_again_if_it_does_not_respond_or_the_user_interrupts(
    ctl, stopped, daemon, monkeypatch
):
    def interrupt(client, line):
        raise KeyboardInterrupt

    a_systemctl(stopped, "")
    assert ctl("accept", LINE)[0] == 6
    a_systemctl(stopped, f"ln -sf {daemon.path} {stopped.parent}/new.sock")
    monkeypatch.setattr(Client, "accept", interrupt)
    assert ctl("accept", LINE)[0] == 130
    assert stopped.read_text() == "start --quiet gossipd\nstop --quiet gossipd\n" * 2


def test_the_output_of_systemctl_does_not_go_to_stdout(monkeypatch, tmp_path, capfd):
    a_systemctl(tmp_path / "called", "")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert _systemctl("start")
    assert capfd.readouterr() == ("", "Created symlink\n")


def test_a_missing_systemctl_does_not_count_as_success(machine):
    assert not _systemctl("start")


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
        (f"accept {LINE} --rpc-addr CLOSED_PORT", 0, None, NO_DAEMON),
        (f"accept {LINE}", 0, "/nowhere/rpc.sock", NO_DAEMON),
        ("invite list", 0, None, NO_DAEMON),
        ("invite revoke all", 0, None, NO_DAEMON),
    ],
)
def test_the_daemon_is_started_only_by_root_when_useful_and_if_no_address_is_given(
    ctl, stopped, monkeypatch, closed_port, line, user, environment, why
):
    a_systemctl(stopped, "")
    monkeypatch.setattr("os.geteuid", lambda: user)
    if environment:
        monkeypatch.setenv("GOSSIPCTL_RPC", environment)
    code, out, said = ctl(*line.replace("CLOSED_PORT", closed_port).split())
    assert (code, out) == (6, "") and why in said and not stopped.exists()


@pytest.mark.parametrize("number", [errno.EACCES, errno.EPERM])
def test_a_daemon_that_may_not_be_reached_is_not_started(ctl, stopped, monkeypatch, number):
    def refuse(self: Client) -> None:
        raise PermissionError(number, os.strerror(number))

    a_systemctl(stopped, "")
    monkeypatch.setattr("gossipd.client.blocking.Client._connect_unix", refuse)
    assert ctl("accept", LINE)[0] == 6 and not stopped.exists()


@pytest.fixture
def service(ctl, daemon, machine, monkeypatch):
    """Return a function that makes the running daemon gossipd.service. Its result lists the changes to the unit."""
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setattr("gossipd.client.blocking.default_socket", lambda: daemon.path)
    monkeypatch.setattr("os.geteuid", lambda: 0)

    def install(state: str, pid: int = 7, socket: str | None = daemon.path) -> Callable[[], list[str]]:
        monkeypatch.setattr("gossipd.ctl.commands.invite.autostart.listening_socket_of", {"7": socket}.get)
        shown = f"echo MainPID={pid}; echo UnitFileState={state}"
        machine.install("systemctl", then=f'if [ "$1" = show ]; then {shown}; else [ {state} != masked ]; fi')
        return lambda: [call[0] for call in machine.calls("systemctl") if call[0] != "show"]

    return install


@pytest.mark.parametrize("words", [("invite",), ("accept", LINE)])
@pytest.mark.parametrize("state", ["disabled", "enabled-runtime"])
def test_a_service_that_was_started_by_hand_is_enabled(ctl, service, words, state):
    changes = service(state)
    assert (ctl(*words)[::2], changes()) == ((0, "gossipctl: enabled gossipd at boot\n"), ["enable"])


def test_the_service_is_enabled_even_if_its_socket_is_named(ctl, service, daemon):
    changes = service("disabled")
    assert (ctl("accept", LINE, "--rpc-socket", daemon.path)[0], changes()) == (0, ["enable"])


@pytest.mark.parametrize("state", ["enabled", "static", ""])
def test_a_service_that_needs_no_enabling_or_does_not_exist_is_left_alone(ctl, service, state):
    changes = service(state)
    assert (ctl("accept", LINE)[::2], changes()) == ((0, ""), [])


def test_without_systemd_nothing_is_said_about_the_boot(ctl, machine):
    assert ctl("accept", LINE)[::2] == (0, "")


def test_a_daemon_that_was_running_is_neither_enabled_nor_stopped_after_a_failure(ctl, service, daemon):
    changes = service("disabled")
    daemon.backend.invitations.error = "the invitation is mistyped"
    assert (ctl("accept", LINE)[0], changes()) == (1, [])


@pytest.mark.parametrize(("words", "code"), [(("invite",), 0), (("accept", LINE), 4)])
def test_a_user_who_cannot_enable_the_service_gets_the_command(ctl, service, daemon, monkeypatch, words, code):
    changes = service("disabled", socket=None)
    monkeypatch.setattr("gossipd.ctl.commands.invite.autostart.SYSTEM_SOCKET", daemon.path)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert (ctl(*words)[::2], changes()) == ((code, NOT_ENABLED), [])


def test_the_command_for_a_masked_service_unmasks_it(ctl, service):
    service("masked")
    assert ctl("accept", LINE)[::2] == (4, NOT_ENABLED.replace("run: ", "run: systemctl unmask gossipd && "))


@pytest.mark.parametrize("unit", [{"pid": 0}, {"socket": "/run/other.sock"}])
def test_the_service_is_not_enabled_for_another_daemon(ctl, service, daemon, unit):
    changes = service("disabled", **unit)
    note = "gossipctl: note: this daemon does not run as gossipd.service, so it was not enabled at boot\n"
    assert ctl("accept", LINE)[::2] == (0, note)
    assert (ctl("accept", LINE, "--rpc-socket", daemon.path)[::2], changes()) == ((0, ""), [])
