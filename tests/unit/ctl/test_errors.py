"""How gossipctl reports a daemon that is missing, forbidden or broken, whatever the command."""

from __future__ import annotations

import errno
import json
from types import SimpleNamespace

import pytest

from gossipd.client.blocking import Unreachable
from gossipd.errors import how_to_get_access
from tests.support.screens import assert_screen


def test_screen_of_a_missing_daemon(transcript):
    assert_screen("errors/no-daemon-80", transcript("members --rpc-socket /nowhere/rpc.sock", columns=80))


def test_a_daemon_that_cannot_be_reached_is_one_line_and_exits_with_6(ctl, tmp_path, closed_port):
    for option in (f"--rpc-socket={tmp_path}/absent", f"--rpc-addr={closed_port}", "--rpc-addr=127.0.0.1:no-port"):
        code, out, err = ctl("members", option)
        assert (code, out, err.count("\n")) == (6, "", 1)


@pytest.mark.parametrize(
    ("mode", "has_name", "group"), [(0o750, True, "ops"), (0o755, True, ""), (0o700, True, ""), (0o750, False, "")]
)
def test_a_permission_error_names_the_group_with_access(ctl, monkeypatch, tmp_path, mode, has_name, group):
    def refuse(*words, **options):
        raise Unreachable(
            f"{tmp_path}/run/rpc.sock: Permission denied", address=f"{tmp_path}/run/rpc.sock", errno=errno.EACCES
        )

    (tmp_path / "run").mkdir()
    (tmp_path / "run").chmod(mode)
    groups = {(tmp_path / "run").stat().st_gid: SimpleNamespace(gr_name="ops")} if has_name else {}
    monkeypatch.setattr("grp.getgrgid", groups.__getitem__)
    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    error = f"{tmp_path}/run/rpc.sock: permission denied for this user"
    assert ctl("members") == (6, "", f"gossipctl: {error}: {how_to_get_access('read', group)}\n")
    assert json.loads(ctl("members", "-o", "json")[2]) == {"error": error, "exit_status": 6}


def test_an_invalid_reply_is_one_error_line_without_a_traceback(ctl, daemon):
    daemon.backend.stats = lambda: {"agent": 7}
    assert ctl("info") == (1, "", "gossipctl: internal error: AttributeError: 'int' object has no attribute 'items'\n")
    assert json.loads(ctl("info", "-o", "json")[2])["exit_status"] == 1
