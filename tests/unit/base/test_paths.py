"""The default locations of the RPC socket."""

from __future__ import annotations

import os

import pytest

from gossipd.base import paths
from gossipd.daemon.rpc.listeners import bind_rpc_unix


def test_an_unprivileged_daemon_uses_the_users_runtime_directory(monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", "/run/user/7")
    assert paths.user_socket() == "/run/user/7/gossipd/rpc.sock"


@pytest.fixture
def shared(monkeypatch, tmp_path_factory):
    """Return a stand-in for /tmp, for a user who has neither XDG_RUNTIME_DIR nor a directory in /run/user."""
    tmp_path = tmp_path_factory.mktemp("s")  # the path of a socket may have 107 bytes
    monkeypatch.delenv("XDG_RUNTIME_DIR", raising=False)
    for name, constant in (("user", "RUNTIME_DIRS"), ("tmp", "SHARED_DIR")):
        (tmp_path / name).mkdir()
        monkeypatch.setattr(paths, constant, str(tmp_path / name))
    monkeypatch.setattr(paths, "SYSTEM_SOCKET", str(tmp_path / "system.sock"))
    return tmp_path / "tmp"


def test_without_the_variable_it_uses_the_users_runtime_directory_if_there_is_one(shared, monkeypatch):
    own = shared.parent / "user" / str(os.getuid())
    own.mkdir(mode=0o777)
    own.chmod(0o777)
    assert paths.user_socket().startswith(str(shared)), "that of anybody is none"
    own.chmod(0o700)
    for value in ("", "relative"):
        monkeypatch.setenv("XDG_RUNTIME_DIR", value)
        assert paths.user_socket() == f"{own}/gossipd/rpc.sock"


def test_without_a_runtime_directory_it_uses_a_directory_in_tmp(shared):
    assert paths.user_socket() == f"{shared}/gossipd-{os.getuid()}/rpc.sock"


def test_another_user_cannot_block_the_daemon_by_creating_its_directory(shared):
    """A world-writable directory stands in for one that another user owns."""
    theirs = shared / f"gossipd-{os.getuid()}"
    theirs.mkdir()
    theirs.chmod(0o777)
    (theirs / "rpc.sock").touch()
    first, second = paths.user_runtime_dir(), paths.user_runtime_dir()
    assert first.startswith(f"{theirs}-") and first != second, "nobody can guess the next one"
    listener = bind_rpc_unix(f"{first}/rpc.sock")
    assert paths.is_private(first)
    assert paths.user_socket() == paths.default_socket() == listener.path
    listener.close()


def test_a_client_in_a_session_finds_the_daemon_that_was_started_outside(shared, monkeypatch):
    listener = bind_rpc_unix(paths.user_socket())
    monkeypatch.setenv("XDG_RUNTIME_DIR", "/run/user/7")
    assert paths.default_socket() == listener.path
    listener.close()


def test_the_packaged_daemon_comes_first_and_is_named_if_there_is_none(shared):
    assert paths.default_socket() == paths.SYSTEM_SOCKET
    listener = bind_rpc_unix(paths.user_socket())
    assert paths.default_socket() == listener.path
    (shared.parent / "system.sock").touch()
    assert paths.default_socket() == paths.SYSTEM_SOCKET
    listener.close()


def test_a_socket_outside_the_default_directory_need_not_be_private(shared):
    usual = f"{shared}/gossipd-{os.getuid()}"
    assert [
        name
        for name in ("/rpc.sock", "-8f3a/rpc.sock", ".sock", "-lab.sock", "0/rpc.sock")
        if paths.is_in_shared_dir(usual + name)
    ] == ["/rpc.sock", "-8f3a/rpc.sock"]


def test_only_an_own_directory_that_others_cannot_write_to_is_private(tmp_path):
    own = tmp_path / "own"
    own.mkdir(mode=0o700)
    assert paths.is_private(str(own))
    (tmp_path / "link").symlink_to(own)
    own.chmod(0o770)
    assert not paths.is_private(str(own))
    own.chmod(0o700)
    assert not paths.is_private(str(tmp_path / "link"))
    assert not paths.is_private(str(tmp_path / "missing"))
    (tmp_path / "file").touch(mode=0o600)
    assert not paths.is_private(str(tmp_path / "file"))


def test_neither_another_users_directory_nor_an_unrelated_one_is_used(shared, monkeypatch):
    (shared / "a-private-one").mkdir(mode=0o700)
    assert paths.user_runtime_dir() == f"{shared}/gossipd-{os.getuid()}"
    other_uid = os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: other_uid)
    assert not paths.is_private(str(shared / "a-private-one"))


def test_a_directory_that_only_others_can_write_to_is_not_private_but_a_readable_one_is(tmp_path):
    tmp_path.chmod(0o702)
    assert not paths.is_private(str(tmp_path))
    tmp_path.chmod(0o755)
    assert paths.is_private(str(tmp_path))


def test_a_shared_directory_that_cannot_be_listed_gives_the_usual_name(shared):
    shared.rmdir()
    assert paths.user_runtime_dir() == f"{shared}/gossipd-{os.getuid()}"
