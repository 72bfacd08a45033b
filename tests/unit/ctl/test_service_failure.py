"""How gossipctl explains a daemon that is down."""

from __future__ import annotations

import pytest

from gossipd.client.blocking import TimedOut
from gossipd.ctl.journal import NO_ACCESS
from gossipd.ctl.service_failure import service_failure

# Process 7 exited with status 78, 100 s after the boot.
FAILED = ["Result=exit-code", "ExecMainPID=7", "ExecMainStatus=78", "ExecMainExitTimestampMonotonic=100000000"]


def an_error(message: object, moment: float = 100.0) -> dict[str, object]:
    return {"MESSAGE": message, "__MONOTONIC_TIMESTAMP": str(int(moment * 1e6))}


def test_the_errors_of_the_last_five_seconds_of_the_process_are_quoted_oldest_first(machine):
    machine.install("systemctl", *FAILED)
    machine.journal(an_error(list(b"gossipd: second")), an_error("first", 95.1), an_error("unrelated", 95.0))
    assert str(service_failure()) == "gossipd has failed: first; second"
    (options,) = machine.calls("journalctl")
    assert {"--boot", "--reverse", "--lines=10", "--priority=3", "_PID=7"} <= set(options)
    ((verb, properties, unit),) = machine.calls("systemctl")
    assert (verb, unit) == ("show", "gossipd")
    assert set(properties.removeprefix("--property=").split(",")) == {line.partition("=")[0] for line in FAILED}


@pytest.mark.parametrize("journal", ["old", "missing", "forbidden"])
def test_without_recent_errors_the_exit_status_is_given_with_advice(machine, capfd, journal):
    machine.install("systemctl", *FAILED)
    if journal == "old":
        machine.journal(an_error("unrelated", 1.0))
    elif journal == "forbidden":
        machine.journal(then="echo denied >&2; exit 1")
    advice = NO_ACCESS if journal == "forbidden" else "see: journalctl -u gossipd"
    error = service_failure()
    assert (error.code, str(error)) == (6, f"gossipd has failed (exit-code, status 78); {advice}")
    assert error.command == ("" if journal == "forbidden" else "journalctl -u gossipd")
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize("shown", [None, [], ["Result=success"]], ids=["no systemctl", "no systemd", "stopped"])
def test_a_daemon_that_has_not_failed_is_reported_as_not_running(ctl, machine, tmp_path, shown):
    if shown is not None:
        machine.install("systemctl", *shown)
    absent = f"--rpc-socket={tmp_path}/absent"
    assert ctl("status", "--nagios", absent) == (2, "CRITICAL: gossipd is not running\n", "")
    code, _, err = ctl("status", absent)
    assert code == 6 and err.startswith("gossipctl: gossipd is not running\n")


@pytest.mark.parametrize(
    ("unit", "code", "line"),
    [
        (FAILED, 2, "CRITICAL: gossipd has failed: bad key\n"),
        (["Result=signal", *FAILED[1:]], 2, "CRITICAL: gossipd has failed: bad key\n"),
        ([], 3, "UNKNOWN: no reply\n"),
    ],
)
def test_a_timeout_is_critical_only_if_the_service_has_failed(ctl, machine, monkeypatch, unit, code, line):
    def time_out(address, **options):
        assert options["timeout_s"] == 5, "NRPE gives a plug-in only 10 s"
        raise TimedOut("no reply")

    monkeypatch.setattr("gossipd.ctl.connection.Client", time_out)
    machine.install("systemctl", *unit)
    machine.journal(an_error("bad key"))
    assert ctl("status", "--nagios") == (code, line, "")


def test_a_service_that_invite_cannot_start_is_stopped_and_its_error_is_shown(ctl, machine, monkeypatch, tmp_path):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setattr("gossipd.client.blocking.default_socket", lambda: f"{tmp_path}/absent")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    machine.install("systemctl", *FAILED, then='[ "$1" != start ]')
    machine.journal(an_error("bad key"))
    assert ctl("invite") == (6, "", "gossipctl: gossipd has failed: bad key\n")
    assert [call[0] for call in machine.calls("systemctl")] == ["start", "show", "stop"]
