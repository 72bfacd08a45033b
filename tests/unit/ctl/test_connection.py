"""Which daemon gossipctl connects to, and with which timeout."""

from __future__ import annotations

import os
import socket

import pytest

from gossipd.ctl import connection
from gossipd.ctl.cli.arguments import UsageError, parse
from tests.unit.ctl.daemon import running_fake_daemon


@pytest.mark.parametrize(
    ("option", "address"),
    [
        ("--rpc-addr=web1", "web1:7373"),
        ("--rpc-addr=web1:1", "web1:1"),
        ("--rpc-addr=[::1]", "[::1]:7373"),
        ("--rpc-addr=[::1]:1", "[::1]:1"),
        ("--rpc-addr=/a/b", "/a/b"),
        ("--rpc-addr=a/b", "a/b"),
        ("--rpc-socket=rpc.sock", "./rpc.sock"),
        ("--rpc-socket=run/rpc.sock", "run/rpc.sock"),
    ],
)
def test_an_address_gets_the_default_port_and_a_socket_stays_a_path(option, address):
    assert connection.explicit_address(parse(["members", option])) == address


@pytest.mark.parametrize(
    ("line", "timeout_s"),
    [
        ("members", 10),
        *((line, 60) for line in ("join a", "leave", "force-leave a", "forget a", "tags list", "drain", "undrain")),
        *((line, 60) for line in ("keys list", "invite", "accept a/b", "reload")),
        ("members --timeout 600", 600),
        ("exec --timeout 600 -- x", 10),
        ("reachability --timeout 0.1", 1),
        ("join a --timeout 3", 3),
        ("query x --timeout 0.1", 1),
        ("query x --timeout 5", 5),
        ("query x --timeout 600", 10),
    ],
)
def test_the_rpc_timeout_depends_on_the_command(monkeypatch, line, timeout_s):
    monkeypatch.setattr(connection, "Client", lambda address, **options: options)
    assert connection.connect(parse(line.split()))["timeout_s"] == timeout_s
    assert connection.connect(parse(line.split()), 77)["timeout_s"] == 77


def test_connection_options_may_come_before_or_after_the_command(ctl, daemon, monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nowhere/rpc.sock")
    assert ctl("--rpc-socket", daemon.path, "members")[0] == 0
    assert ctl("members", f"--rpc-socket={daemon.path}")[0] == 0
    assert ctl("members")[0] == 6


def test_the_users_own_socket_is_tried_by_default(ctl, monkeypatch, tmp_path):
    monkeypatch.delenv("GOSSIPCTL_RPC")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr("gossipd.base.paths.SYSTEM_SOCKET", str(tmp_path / "no"))
    monkeypatch.setattr("gossipd.base.paths.SHARED_DIR", str(tmp_path))
    (tmp_path / "gossipd").mkdir()
    (tmp_path / "gossipd/rpc.sock").touch()
    assert f"{tmp_path}/gossipd/rpc.sock" in ctl("members")[2]


def test_the_rpc_auth_key_is_required_and_checked(ctl, tmp_path, monkeypatch):
    with running_fake_daemon(tmp_path / "locked.sock", auth_key="s3cret") as locked:
        where = "--rpc-socket", locked.path
        assert ctl("members", *where) == (1, "", "gossipctl: Authentication required\n")
        assert ctl("members", *where, "--rpc-auth", "x") == (1, "", "gossipctl: Invalid authentication token\n")
        assert ctl("members", *where, "--rpc-auth", "s3cret")[0] == 0
        monkeypatch.setenv("GOSSIPCTL_RPC_AUTH", "s3cret")
        assert ctl("members", *where)[0] == 0
        assert ctl("members", *where, "--rpc-auth", "x")[0] == 1


def test_an_address_on_the_command_line_takes_precedence_over_the_environment(monkeypatch):
    monkeypatch.setenv("GOSSIPCTL_RPC", "web1")
    assert connection.explicit_address(parse(["members"])) == "web1:7373"
    assert connection.explicit_address(parse(["members", "--rpc-addr=web2"])) == "web2:7373"
    assert connection.explicit_address(parse(["members", "--rpc-socket=/a"])) == "/a"


def test_a_socket_and_an_address_cannot_be_combined():
    with pytest.raises(UsageError):
        connection.explicit_address(parse(["members", "--rpc-socket=a", "--rpc-addr=b"]))


@pytest.mark.parametrize(
    ("options", "is_local"),
    [([], True), (["--rpc-socket=a"], True), (["--rpc-addr=a/b"], True), (["--rpc-addr=a"], False)],
)
def test_a_daemon_behind_a_unix_socket_is_local(monkeypatch, options, is_local):
    monkeypatch.delenv("GOSSIPCTL_RPC", raising=False)
    assert connection.is_local_daemon(parse(["members", *options])) == is_local


@pytest.mark.parametrize(
    ("line", "pid", "address"),
    [
        ("reload", os.getpid(), "TMP/it listens"),
        ("reload", 0, None),
        ("reload --rpc-socket=/a", os.getpid(), "/a"),
        ("members", os.getpid(), None),
    ],
    ids=["reload", "no such process", "explicit address", "another command"],
)
def test_only_reload_finds_the_daemons_socket_through_mainpid(monkeypatch, tmp_path, line, pid, address):
    monkeypatch.setattr(connection, "Client", lambda address, **options: address)
    monkeypatch.delenv("GOSSIPCTL_RPC", raising=False)
    monkeypatch.setenv("MAINPID", str(pid))
    with socket.socket(socket.AF_UNIX) as bound, socket.socket(socket.AF_UNIX) as listening:
        bound.bind(f"{tmp_path}/bound")
        listening.bind(f"{tmp_path}/it listens")
        listening.listen()
        # Other tests may have left sockets in this process.
        descriptors = [str(bound.fileno()), "999999", str(listening.fileno())]
        monkeypatch.setattr(connection.os, "listdir", lambda path: descriptors)
        found = connection.connect(parse(line.split()))
    assert found == (address and address.replace("TMP", str(tmp_path)))
