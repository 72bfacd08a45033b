"""How gossipctl reports a daemon that is missing, forbidden or broken, whatever the command."""

from __future__ import annotations

import errno
import json
import sys
from types import SimpleNamespace

import pytest

from gossipd.base.paths import SYSTEM_SOCKET
from gossipd.client.blocking import TimedOut, Unreachable
from gossipd.ctl.main import report_error
from gossipd.errors import how_to_get_access
from tests.support.screens import assert_screen
from tests.unit.daemon.rpc.fakes import a_member


def test_screen_of_a_missing_daemon(transcript):
    assert_screen("errors/no-daemon-80", transcript("members --rpc-socket /nowhere/rpc.sock", columns=80))


def test_a_daemon_that_cannot_be_reached_is_one_line_and_exits_with_6(ctl, tmp_path, closed_port):
    for option in (f"--rpc-socket={tmp_path}/absent", f"--rpc-addr={closed_port}", "--rpc-addr=127.0.0.1:no-port"):
        code, out, err = ctl("members", option)
        assert (code, out, err.count("\n")) == (6, "", 1)


@pytest.mark.parametrize(
    ("mode", "has_name", "group"),
    [(0o750, True, "ops"), (0o714, True, "ops"), (0o751, True, ""), (0o740, True, ""), (0o750, False, "")],
)
def test_a_permission_error_names_the_group_with_access(ctl, monkeypatch, tmp_path, mode, has_name, group):
    def refuse(*words, **options):
        raise Unreachable(
            f"{tmp_path}/run/rpc.sock: Permission denied", address=f"{tmp_path}/run/rpc.sock", errno=errno.EACCES
        )

    (tmp_path / "real").mkdir()
    (tmp_path / "run").symlink_to("real")
    (tmp_path / "run").chmod(mode)
    groups = {(tmp_path / "run").stat().st_gid: SimpleNamespace(gr_name="ops")} if has_name else {}
    monkeypatch.setattr("grp.getgrgid", groups.__getitem__)
    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    error = f"{tmp_path}/run/rpc.sock: permission denied for this user"
    assert ctl("members") == (6, "", f"gossipctl: {error}: {how_to_get_access('read', group)}\n")
    assert json.loads(ctl("members", "-o", "json")[2]) == {"error": error, "exit_status": 6}


def test_a_permission_error_names_no_group_if_the_directory_cannot_be_examined(ctl, monkeypatch, tmp_path):
    def refuse(*words, **options):
        raise Unreachable("denied", address=f"{tmp_path}/hidden/rpc.sock", errno=errno.EACCES)

    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    code, _, err = ctl("members")
    assert code == 6 and err.endswith(f": {how_to_get_access('read', '')}\n")


def test_an_invalid_reply_is_one_error_line_without_a_traceback(ctl, daemon):
    daemon.backend.stats = lambda with_secrets: {"agent": 7}
    assert ctl("info") == (1, "", "gossipctl: internal error: AttributeError: 'int' object has no attribute 'items'\n")
    assert json.loads(ctl("info", "-o", "json")[2])["exit_status"] == 1


@pytest.mark.parametrize(
    ("error", "code", "said"),
    [
        (TimedOut("slow", address=SYSTEM_SOCKET), 5, "slow; see: systemctl status gossipd"),
        (TimedOut("slow", address="rpc.sock"), 5, "slow"),
        (OSError(errno.EIO, "Input/output error"), 1, "Input/output error"),
        (OSError(errno.EIO, "Input/output error", "a.txt"), 1, "a.txt: Input/output error"),
        (OSError("odd"), 1, "odd"),
    ],
)
def test_an_error_has_its_exit_status_and_advice_only_in_text(ctl, monkeypatch, error, code, said):
    def fail(*words, **options):
        raise error

    monkeypatch.setattr("gossipd.ctl.connection.Client", fail)
    assert ctl("members") == (code, "", f"gossipctl: {said}\n")
    assert json.loads(ctl("members", "--json")[2]) == {"error": said.partition(";")[0], "exit_status": code}


@pytest.mark.parametrize(
    ("argv", "code"),
    [
        (["stauts", "--nagios"], 3),
        (["status", "\u2013nagios"], 3),
        (["event", "\u2013nagios"], 2),
        (["status", "nagios"], 2),
        (["status", "-nagiosx"], 2),
        (["exec", "--", "--nagios"], 2),
        (["exec", "--", "--nagios", "--", "x"], 2),
        (["--nagios", "status", "--", "x"], 3),
        (["--timeout=1", "status", "-nagios", "x"], 3),
    ],
    ids=ascii,
)
def test_only_a_plug_in_reports_an_error_as_unknown(argv, code):
    assert report_error(argv, 2, "wrong") == code


@pytest.mark.parametrize("words", [["--", "--json"], ["--jsonx"], ["x--json"], ["-o", "wide", "json"], ["-o json"]])
def test_words_that_only_resemble_a_request_for_json_leave_the_error_as_text(capsys, words):
    assert (report_error(["exec", *words], 2, "wrong"), capsys.readouterr().err) == (2, "gossipctl: wrong\n")


@pytest.mark.parametrize(("spare", "lines"), [(0, 1), (-1, 2)])
def test_the_reference_to_the_help_becomes_a_message_of_its_own_on_a_narrow_terminal(transcript, spare, lines):
    line = "gossipctl: option --watch takes no value (see: gossipctl members --help)"
    assert transcript("members --watch=1", columns=len(line) + spare).count("gossipctl: ") == lines


def test_text_that_a_stream_cannot_encode_is_escaped(ctl, daemon):
    daemon.backend.member_list[:] = [a_member("\u00e4", 1)]
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(encoding="ascii", errors="strict")
    assert ctl("members", "-oname", "\u00e4", "\u00f6") == (4, "\\xe4\n", "gossipctl: no member is named \\xf6\n")
