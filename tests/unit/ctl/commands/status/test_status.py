"""`gossipctl status` and `metrics`, and the suggestions for commands that newcomers guess."""

from __future__ import annotations

import errno
import json
import os
import shlex
from pathlib import Path
from socket import socket

import pytest

from gossipd.client.blocking import Unreachable
from gossipd.ctl.journal import since_option
from tests.unit.daemon.rpc.fakes import a_member

CRASHED = {
    "Cause": "crash",
    "Members": ["web2"],
    "Since": 1.7e9,
    "Reason": "gossipd is not running",
    "Advice": "on web2: systemctl start gossipd",
}
OVERLOADED = CRASHED | {"Cause": "overload", "Members": ["alpha"], "Reason": "responds late", "Advice": "uptime"}
MISSING = CRASHED | {"Cause": "missing", "Members": ["old1"], "Reason": "failed long ago"}
ISOLATED = CRASHED | {"Cause": "isolated", "Members": [], "Reason": "no member responds"}
STRANGER = CRASHED | {"Cause": "stranger", "Members": ["192.0.2.9"], "Reason": "has another encryption key, or none"}
FAILED = a_member("web2", 12, "failed")


FAILED_UNIT = "Result=exit-code ExecMainPID=7 ExecMainStatus=78 ExecMainExitTimestampMonotonic=100000000"


def fake_journalctl(directory: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    """Install `script` as journalctl, and a systemctl that reports gossipd.service as failed."""
    for name, text in (("journalctl", script), ("systemctl", f"printf '%s\\n' {FAILED_UNIT}")):
        program = directory / name
        program.write_text(f"#!/bin/sh\n{text}\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)


def test_a_trouble_is_shown_with_its_duration_and_advice(ctl, daemon):
    daemon.backend.member_list.append(FAILED)
    daemon.backend.troubles = [CRASHED]
    code, out, err = ctl("status")
    headline, _, what, advice = out.splitlines()
    assert (code, headline, err) == (4, "4 members, 1 failed", "")
    assert what.startswith("web2: gossipd is not running (for ")
    assert advice == "    on web2: systemctl start gossipd"


def test_troubles_about_unauthenticated_hosts_do_not_change_the_exit_status(ctl, daemon):
    daemon.backend.troubles = [STRANGER]
    assert ctl("status")[0] == ctl("status", "--nagios")[0] == 0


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


def test_text_from_members_cannot_break_the_nagios_line(ctl, daemon):
    daemon.backend.troubles = [CRASHED | {"Members": ["a|b\nc"]}]
    assert "; a/b\\x0ac: gossipd is not running | members=3" in ctl("status", "--nagios")[1]


def test_nagios_status_is_critical_without_a_daemon_and_unknown_without_permission(ctl):
    code, out, _ = ctl("status", "--nagios", "--rpc-socket", "/nowhere/rpc.sock")
    assert code == 2 and out.startswith("CRITICAL: ")
    assert ctl("status", "--rpc-socket", "/nowhere/rpc.sock")[0] == 6


def test_the_nagios_line_is_shortened_to_leave_room_for_its_performance_data(ctl, daemon):
    split = CRASHED | {"Cause": "split", "Members": [f"web{i}.example.org" for i in range(500)]}
    daemon.backend.troubles = [split]
    out = ctl("status", "--nagios")[1]
    assert len(out) < 1000 and "web0.example.org, web1.example.org" in out
    assert out.endswith(" | members=3 failed=0;0;0 troubles=1;0\n")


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


@pytest.mark.parametrize(
    ("typed", "code", "said"),
    [
        # Commands that newcomers guess. Each either works, or prints one line with a suggestion.
        ("status", 0, "4 members"),
        ("members alpha", 0, "\nalive"),
        ("members role=web", 0, "alpha"),
        ("members --json", 0, '{\n  "members": ['),
        ("members --failed", 0, "web2"),
        ("tag role=web", 2, "run: gossipctl tags set role=web"),
        ("list", 2, "run: gossipctl members"),
        ("remove 'a b'", 2, "run: gossipctl forget 'a b'"),
        ("show web1", 2, "run: gossipctl members web1"),
        ("logs", 2, "run: journalctl -u gossipd"),
        ("exec uptime", 2, "write -- before the command"),
        ("send deploy v2", 2, "run: gossipctl event deploy v2"),
        ("metrics", 0, "gossipd_members_failed 1"),
        ("help members", 0, "Usage: gossipctl members"),
        ("help list", 2, "run: gossipctl members"),
    ],
)
def test_guessed_commands_work_or_get_a_suggestion(ctl, daemon, typed, code, said):
    daemon.backend.member_list.append(FAILED)
    daemon.backend.numbers = {"health_score": "0"}
    found, out, err = ctl(*shlex.split(typed))
    assert (found, err.count("\n")) == (code, code and 1), err
    assert said in (err if code else out)


def test_a_watched_list_is_shown_again_when_it_changes_but_not_because_time_passes(ctl, daemon, monkeypatch):
    slept: list[float] = []

    def sleep(seconds: float) -> None:
        slept.append(seconds)
        daemon.backend.numbers = {"isolated_s": str(10 + len(slept))}
        daemon.backend.member_list[0].rtt_s = 0.001 * len(slept)
        if len(slept) == 4:
            daemon.backend.member_list.append(FAILED)
            daemon.backend.members_version += 1
        elif len(slept) == 6:
            raise KeyboardInterrupt

    daemon.backend.numbers = {"isolated_s": "10"}
    monkeypatch.setattr("gossipd.ctl.commands.members.command.sleep", sleep)
    monkeypatch.setattr("gossipd.ctl.commands.members.command.time", lambda: 1.8e9 + len(slept))
    code, out, err = ctl("members", "--watch", "-o", "wide")
    assert (code, out.count("NAME"), out.count("web2"), err.count("alpha is isolated")) == (0, 2, 1, 2)


def test_the_web_page_shows_only_the_latest_of_many_changes(ctl, tmp_path, monkeypatch):
    line = """'{"__REALTIME_TIMESTAMP": "%s000000", "GOSSIPD_EVENT": "member-join", "GOSSIPD_MEMBER": "n%s"}\\n'"""
    fake_journalctl(
        tmp_path,
        monkeypatch,
        f"""
        case "$*" in        # as of systemd 252, of three lines
            *--reverse*--lines=2*) printf {line} 3 3 2 2;;
            *--lines=2*) printf {line} 1 1 2 2;;
        esac""",
    )
    monkeypatch.setattr("gossipd.ctl.commands.web.data.CHANGES_MAX", 2)
    assert ctl("web", "--write", str(tmp_path / "page.html"))[0] == 0
    data = (tmp_path / "page.html").read_text().partition('id="data">')[2].partition("</script>")[0]
    assert [change["names"] for change in json.loads(data)["changes"]] == [["n2"], ["n3"]]


def test_metrics_are_served_over_http(ctl, monkeypatch):
    import io

    monkeypatch.setattr("sys.stdin", io.StringIO("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"))
    code, out, _ = ctl("metrics", "--http")
    head, _, body = out.partition("\r\n\r\n")
    assert (code, head.splitlines()[0]) == (0, "HTTP/1.0 200 OK") and body.startswith("# HELP gossipd_members ")


@pytest.mark.parametrize(
    ("typed", "option"),
    [
        ("2h", "--since=-2h"),
        ("1h 30m", "--since=-1h 30m"),
        ("yesterday", "--since=yesterday"),
        ("10:30", "--since=10:30"),
        ("2026-12-22 10:30", "--since=2026-12-22 10:30"),
        ("2023-11-14T22:13:20.123Z", "--since=@1700000000.123000"),
        ("2023-11-14 23:13:20+01:00", "--since=@1700000000.000000"),
    ],
)
def test_since_accepts_journalctl_times_and_relative_durations(typed, option):
    assert since_option(typed) == option


def test_a_socket_without_permission_is_reported_as_unknown_to_monitoring(ctl, monkeypatch):
    def refuse(address, **options):
        raise Unreachable(f"{address}: Permission denied", address=address, errno=errno.EACCES)

    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    code, out, _ = ctl("status", "--nagios")
    assert code == 3 and out.startswith("UNKNOWN: ")


@pytest.mark.parametrize(
    ("cause", "age_s", "suffix"), [("crash", 0.5, ""), ("crash", 25, " (for 25s)"), ("own overload", 25, " (25s ago)")]
)
def test_a_trouble_shows_how_long_it_has_lasted(ctl, daemon, monkeypatch, cause, age_s, suffix):
    monkeypatch.setattr("gossipd.ctl.commands.status.command.time", lambda: CRASHED["Since"] + age_s)
    daemon.backend.troubles = [CRASHED | {"Cause": cause}]
    assert ctl("status")[1].splitlines()[2] == f"web2: gossipd is not running{suffix}"


def test_the_history_of_one_member_is_read_with_a_match_for_its_name(ctl, monkeypatch, tmp_path):
    fake_journalctl(tmp_path, monkeypatch, f'echo "$@" > {tmp_path}/options')
    assert ctl("members", "beta")[0] == 0
    assert "GOSSIPD_MEMBER=beta" in (tmp_path / "options").read_text().split()


def test_a_shared_tag_follows_the_usual_lines_in_a_pipe_and_is_in_the_json(ctl, daemon):
    daemon.backend.troubles = [CRASHED | {"Members": [name]} for name in ("web2", "web3")]
    daemon.backend.member_list += [a_member(f"web{number}", 10 + number, "failed") for number in (2, 3)]
    without_tag = ctl("status")[1]
    daemon.backend.member_list[-2:] = [a_member(f"web{n}", 10 + n, "failed", tags={"rack": "r7"}) for n in (2, 3)]
    sentence = "both have rack=r7; no other live member has it"
    assert ctl("status")[:2] == (4, f"{without_tag}\n2 members (gossipd is not running): {sentence}\n")
    assert f"\n    {sentence}\n" in ctl("status", "--all")[1]
    (group,) = json.loads(ctl("status", "-o", "json")[1])["groups"]
    assert [tag["tag"] for tag in group["shared_tags"]] == ["rack=r7"]


def test_the_headline_of_a_screen_counts_the_services_without_an_instance(ctl, daemon):
    outage = CRASHED | {"Cause": "outage"}
    reasons = ("db is down: refused", "db is down: timeout", "web is down")
    daemon.backend.troubles = [outage | {"Reason": f"{reason}; no instance is up"} for reason in reasons]
    daemon.backend.member_list.append(FAILED)
    assert ctl("status", "--all")[1].startswith("4 members, 1 failed, 2 services down\n")
    assert ctl("status")[1].startswith("4 members, 1 failed\n")
