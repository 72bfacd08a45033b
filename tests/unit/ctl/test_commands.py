"""The output, one-line errors and exit statuses of gossipctl's commands."""

from __future__ import annotations

import errno
import json
import os

import pytest

from gossipd.client.blocking import Unreachable
from gossipd.core.commands import ForceLeave, Forget, ForgetOutcome, SetTags
from gossipd.core.wire.reasons import KEY_REASONS, SERF_ERROR_TEXTS
from gossipd.daemon.settings.reload import Changes
from gossipd.errors import how_to_get_access
from tests.support.require import need_root
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import a_member, three_members

BROKEN = "a.toml:1: node.nam: unknown setting\nb.toml:2: log.level: expected a word"
NOT_JOINED = "2 errors occurred:\n\t* Failed to join a: x\n\t* Failed to join b: y\n\n"
SETTINGS = [
    {"Name": "node.name", "Value": '"x"', "Source": "a.toml:2", "Waiting": False},
    {"Name": "rpc.tcp", "Value": '""', "Source": "", "Waiting": True},
]
OMEGA = {"member_list": [*three_members(), a_member("omega", 15, "failed")]}


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        (
            {},
            "join a b",
            4,
            "joined through 1 of 2 addresses\n",
            "gossipctl: 1 of 2 addresses could not be contacted\n",
        ),
        (
            {"join_outcome": (0, NOT_JOINED)},
            "join a b",
            1,
            "",
            "gossipctl: could not join: Failed to join a: x; Failed to join b: y\n",
        ),
        (
            {"join_outcome": (0, "1 error occurred:\n\t* Failed to join a: EOF\n\n")},
            "join a",
            1,
            "",
            "gossipctl: could not join: Failed to join a: EOF; the other node closed the connection: "
            "check the port, and that encryption.label is the same on both nodes\n",
        ),
        ({"join_outcome": (2, "")}, "join a b", 0, "joined through 2 of 2 addresses\n", ""),
        (OMEGA, "force-leave omgea", 3, "", "gossipctl: no member is named 'omgea'; did you mean 'omega'?\n"),
        ({"refuse": "no\n\tway \x1b[2J\n"}, "event x", 1, "", "gossipctl: no way \\x1b[2J\n"),
        ({}, "reload", 0, "nothing changed\n", ""),
        (
            {"reload_outcome": (Changes(["log.level", "handler"], ["node.name", "rpc.tcp"]), "")},
            "reload",
            0,
            "applied: log.level, handler\nneeds a restart: node.name, rpc.tcp\n",
            "",
        ),
        (
            {"reload_outcome": (None, BROKEN)},
            "reload",
            1,
            "",
            "gossipctl: a.toml:1: node.nam: unknown setting\ngossipctl: b.toml:2: log.level: expected a word\n",
        ),
        ({}, "info", 0, "agent\n  name  alpha\ngossipd\nserf\n  members  3\ntags\n", ""),
        (
            {"set": SETTINGS},
            "info --settings",
            0,
            'SETTING    VALUE  FROM\nnode.name  "x"    a.toml:2\nrpc.tcp    ""     default, needs a restart\n',
            "",
        ),
        (
            {},
            "completion tcsh",
            2,
            "",
            "gossipctl: completion: 'tcsh' is not one of bash, zsh, fish (see: gossipctl completion --help)\n",
        ),
        (
            {},
            "completion zsh serf",
            2,
            "",
            "gossipctl: completion: 'serf' is not one of gossipctl, gossipd (see: gossipctl completion --help)\n",
        ),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


@pytest.mark.parametrize("reason", KEY_REASONS)
def test_a_join_with_the_wrong_key_says_what_to_run(ctl, daemon, reason):
    daemon.backend.join_outcome = 0, f"Failed to join 10.0.0.1: {SERF_ERROR_TEXTS[reason]}"
    code, _, said = ctl("join", "10.0.0.1")
    assert code == 1 and "gossipctl invite" in said


def test_join_force_leave_and_forget_pass_their_arguments_to_the_daemon(ctl, daemon):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    daemon.backend.results[Forget] = ForgetOutcome(), ""
    for line in ("join --replay a b", "force-leave --prune omega", "forget omega"):
        ctl(*line.split())
    assert daemon.backend.joins == [(["a", "b"], True)]
    assert daemon.backend.commands == [ForceLeave("omega", True), Forget("omega")]


def test_reload_finds_the_daemons_socket_through_mainpid(ctl, daemon, monkeypatch):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setenv("MAINPID", str(os.getpid()))
    assert ctl("reload") == (0, "nothing changed\n", "")


@pytest.mark.parametrize(
    ("words", "text", "record"),
    [
        (["join", "a", "b"], "joined through 1 of 2 addresses\n", {"addresses": 2, "contacted": 1}),
        (["leave"], "left the cluster permanently\n", {"left": True}),
        (["force-leave", "--prune", "omega"], "'omega' pruned\n", {"name": "omega", "pruned": True}),
        (["event", "deploy\x9b"], "event 'deploy\\x9b' sent\n", {"name": "deploy\x9b"}),
        (["respond", "7"], "", {"query": 7}),
        (
            ["tags", "set", "a=b"],
            "tags changed: role=web\n",
            {"tags": {"role": "web"}, "bytes": 11, "bytes_max": 512},
        ),
    ],
)
def test_commands_that_change_state_confirm_it_in_text_or_json(ctl, daemon, words, text, record):
    daemon.backend.tags = {"role": "web"}
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    assert ctl(*words)[1] == text
    assert json.loads(ctl(*words, "-o", "json")[1]) == record


def test_tags_are_shown_and_changed(ctl, daemon):
    daemon.backend.tags = {"role": "web"}
    assert ctl("tags", "set", "n=1", "dc=") == (0, "tags changed: role=web\n", "")
    assert ctl("tags", "unset", "dc") == (0, "tags changed: role=web\n", "")
    daemon.backend.numbers["keeps_tags"] = "true"
    assert ctl("tags", "unset", "dc")[1] == "tags saved: role=web\n"
    assert ctl("tags", "list") == (0, "KEY   VALUE\nrole  web\n\ntags take 11 of 512 bytes\n", "")
    assert json.loads(ctl("tags", "list", "-o", "json")[1]) == {"tags": {"role": "web"}, "bytes": 11, "bytes_max": 512}
    assert daemon.backend.commands == [SetTags({"dc": "", "n": "1"}), *[SetTags({}, ["dc"])] * 2]
    daemon.backend.refuse = "Encoded length of tags exceeds limit of 512 bytes"
    assert ctl("tags", "set", "n=1") == (1, "", f"gossipctl: {daemon.backend.refuse}\n")


def test_connection_options_may_come_before_or_after_the_command(ctl, daemon, monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    assert ctl("--rpc-socket", daemon.path, "members")[0] == 0
    assert ctl("members", f"--rpc-socket={daemon.path}")[0] == 0
    assert ctl("members")[0] == 6


def test_a_missing_daemon_exits_with_6_and_gives_advice(ctl):
    code, out, err = ctl("members", "--rpc-socket", "/nowhere/rpc.sock")
    assert (code, out, err.count("\n")) == (6, "", 1) and "/nowhere/rpc.sock" in err and "--rpc-socket" in err
    assert ctl("members", "--rpc-addr", "127.0.0.1:1")[0] == ctl("members", "--rpc-addr", "127.0.0.1:http")[0] == 6
    assert "Is gossipd running?" in err


NO_GROUP = 4294967294


@pytest.mark.parametrize(
    ("mode", "gid", "group"), [(0o750, 0, "root"), (0o755, 0, ""), (0o700, 0, ""), (0o750, NO_GROUP, "")]
)
def test_a_permission_error_names_the_group_with_access(ctl, monkeypatch, tmp_path, mode, gid, group):
    need_root("directories of other groups")

    def refuse(*words, **options):
        raise Unreachable(
            f"{tmp_path}/run/rpc.sock: Permission denied", address=f"{tmp_path}/run/rpc.sock", errno=errno.EACCES
        )

    (tmp_path / "run").mkdir()
    (tmp_path / "run").chmod(mode)
    os.chown(tmp_path / "run", -1, gid)
    monkeypatch.setattr("gossipd.ctl.connection.Client", refuse)
    error = f"{tmp_path}/run/rpc.sock: permission denied for this user"
    assert ctl("members") == (6, "", f"gossipctl: {error}: {how_to_get_access('read', group)}\n")
    assert json.loads(ctl("members", "-o", "json")[2]) == {"error": error, "exit_status": 6}


def test_the_users_own_socket_is_tried_by_default(ctl, monkeypatch, tmp_path):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr("gossipd.paths.SYSTEM_SOCKET", str(tmp_path / "no"))
    monkeypatch.setattr("gossipd.paths.SHARED_DIR", str(tmp_path))
    (tmp_path / "gossipd").mkdir()
    (tmp_path / "gossipd/rpc.sock").touch()
    assert f"{tmp_path}/gossipd/rpc.sock" in ctl("members")[2]


def test_an_invalid_reply_is_one_error_line_without_a_traceback(ctl, daemon):
    daemon.backend.stats = lambda: {"agent": 7}
    assert ctl("info") == (1, "", "gossipctl: internal error: AttributeError: 'int' object has no attribute 'items'\n")
    assert json.loads(ctl("info", "-o", "json")[2])["exit_status"] == 1


def test_the_rpc_auth_key_is_required_and_checked(ctl, tmp_path, monkeypatch):
    with running_fake_daemon(tmp_path / "locked.sock", auth_key="s3cret") as locked:
        where = "--rpc-socket", locked.path
        assert ctl("members", *where) == (1, "", "gossipctl: Authentication required\n")
        assert ctl("members", *where, "--rpc-auth", "x") == (1, "", "gossipctl: Invalid authentication token\n")
        assert ctl("members", *where, "--rpc-auth", "s3cret")[0] == 0
        monkeypatch.setenv("GOSSIPCTL_RPC_AUTH", "s3cret")
        assert ctl("members", *where)[0] == 0


@pytest.mark.parametrize(("members", "warns"), [(1, True), (2, False)])
def test_a_join_warns_if_this_node_is_still_alone(ctl, daemon, members, warns):
    del daemon.backend.member_list[members:]
    code, _, err = ctl("join", "a")
    assert (code, "no other member is alive yet" in err) == (0, warns)
