"""What a script's user may read, and how a process becomes that user, with a fake account."""

from __future__ import annotations

import os
import pwd
from types import SimpleNamespace

import pytest

from gossipd.daemon.handlers.launch.user import HandlerError, User


@pytest.fixture
def ann(monkeypatch):
    entry = SimpleNamespace(pw_name="ann", pw_uid=1001, pw_gid=100, pw_dir="/home/ann")
    monkeypatch.setattr(pwd, "getpwnam", lambda name: entry)
    monkeypatch.setattr(os, "getgrouplist", lambda name, gid: [gid, 27])
    return User("ann")


@pytest.mark.parametrize(
    ("uid", "gid", "mode", "may_read"),
    [(1001, 0, 0o600, True), (0, 27, 0o640, True), (0, 100, 0o604, False), (0, 0, 0o604, True), (0, 0, 0o640, False)],
)
def test_the_owner_then_the_group_then_the_others_decide_who_may_read(ann, uid, gid, mode, may_read):
    file = SimpleNamespace(st_uid=uid, st_gid=gid, st_mode=mode)
    assert ann.may_read(file) == may_read
    assert User(0).may_read(file)


def test_a_script_learns_its_users_name_and_home_and_a_working_shell(ann):
    assert ann.variables == {b"USER": b"ann", b"LOGNAME": b"ann", b"HOME": b"/home/ann", b"SHELL": b"/bin/sh"}


def test_only_root_switches_to_another_user(ann, monkeypatch):
    monkeypatch.setattr(os, "getuid", lambda: 0)
    assert ann.command_prefix() == ("/usr/bin/setpriv", "--reuid=1001", "--regid=100", "--init-groups")
    monkeypatch.setattr(os, "getuid", lambda: 1001)
    assert ann.command_prefix() == ()
    monkeypatch.setattr(os, "getuid", lambda: 1002)
    with pytest.raises(HandlerError, match="only root can run scripts as ann, but this process runs as user 1002"):
        ann.command_prefix()
