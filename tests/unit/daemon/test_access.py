"""The kernel's word for who connects, and what the settings make of it."""

from __future__ import annotations

import os
import socket

import pytest
import trio

from gossipd.client.blocking import Client, ClientError
from gossipd.config.schema import Config
from gossipd.core.effects import Reply
from gossipd.daemon.access import PeerCredentials, Permission, Permissions, peer_credentials, read_permissions
from gossipd.errors import GossipdError
from tests.support.require import need_root
from tests.support.virtual import in_real_time
from tests.unit.daemon.rpc.test_server import a_daemon

OWN, ANN, BEA, STAFF, OPS = 990, 1001, 1002, 50, 60


def a_peer(uid: int, *gids: int) -> PeerCredentials:
    return PeerCredentials(1, uid, frozenset(gids))


def test_root_and_the_daemons_own_user_may_do_anything_and_others_nothing():
    permissions = Permissions(OWN)
    assert permissions.of(a_peer(0, 0)) is permissions.of(a_peer(OWN, 5)) is Permission.ADMIN
    assert permissions.of(a_peer(ANN, 0, OWN)) is Permission.NONE
    assert not permissions.others


def test_users_and_groups_get_the_highest_right_that_is_given_to_them():
    permissions = read_permissions(OWN, ["1001", "@50"], ["1001", "1002"], ["@60"])
    assert permissions.others
    assert permissions.of(a_peer(ANN, ANN)) is Permission.EVENT
    assert permissions.of(a_peer(1003, 1003, STAFF)) is Permission.READ
    assert permissions.of(a_peer(BEA, BEA, STAFF)) is Permission.EVENT
    assert permissions.of(a_peer(ANN, ANN, OPS, STAFF)) is Permission.ADMIN
    assert permissions.of(a_peer(STAFF, ANN)) is Permission.NONE, "a user is no group"


def test_a_group_to_join_has_the_right_that_is_missing_and_no_higher_one():
    permissions = read_permissions(OWN, ["1001", "@daemon"], ["1002"], ["@50", "@root"])
    assert [permissions.group_with(right) for right in (Permission.READ, Permission.EVENT, Permission.ADMIN)] == [
        "daemon",
        "",
        "50",
    ]
    assert read_permissions(OWN, ["1001"], [], []).group_with(Permission.READ) == ""
    assert read_permissions(OWN, ["@50"], [], []).group_with(Permission.EVENT) == ""


def test_names_are_looked_up():
    assert read_permissions(OWN, ["daemon", "@daemon"], [], []) == Permissions(
        OWN, {1: Permission.READ}, {1: Permission.READ}
    )


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("nobody-like-that", "rpc.event: there is no user nobody-like-that"),
        ("@no-such-group", "rpc.event: there is no group no-such-group"),
    ],
)
def test_a_name_that_nobody_has_is_refused(name, message):
    with pytest.raises(GossipdError, match=message):
        read_permissions(OWN, [], [name], [])


def test_without_settings_a_group_of_gossipctl_may_do_anything_if_there_is_one(monkeypatch):
    defaults = Config().rpc
    assert (defaults.read, defaults.event, defaults.admin) == ((), (), ("@gossipctl",))
    monkeypatch.setattr("gossipd.daemon.access.number_of", {"@gossipctl": 77}.get)
    assert read_permissions(OWN, *lists(defaults)) == Permissions(OWN, {}, {77: Permission.ADMIN})
    monkeypatch.setattr("gossipd.daemon.access.number_of", {}.get)
    assert not read_permissions(OWN, *lists(defaults)).others


def lists(section):  # type: ignore[no-untyped-def]
    return section.read, section.event, section.admin


def test_the_kernel_knows_process_user_and_groups():
    ours, theirs = socket.socketpair(socket.AF_UNIX)
    with ours, theirs:
        peer = peer_credentials(ours)
    assert (peer.pid, peer.uid) == (os.getpid(), os.getuid())
    assert peer.gids >= {os.getgid(), *os.getgroups()}


def as_user(uid: int, groups: list[int], path: str) -> str:
    """What another user hears who asks for the members and sends an event: names, errors."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            os.setgroups(groups)
            os.setgid(uid)
            os.setuid(uid)
            os.write(writing, _tell(path).encode())
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        said = pipe.read().decode()
    os.waitpid(child, 0)
    return said


def _tell(path: str) -> str:
    said = []
    try:
        with Client(path) as client:
            for call in (client.members, lambda: client.send_event("deploy"), lambda: client.force_leave("x")):
                try:
                    call()
                    said.append("ok")
                except ClientError as error:
                    said.append(str(error))
    except ClientError as error:
        said.append(str(error))
    return "; ".join(said)


@in_real_time
async def test_other_users_may_do_what_the_settings_say_and_hear_which_right_they_lack(tmp_path):
    need_root("rights of other users on the unix socket")
    for directory in (tmp_path, *tmp_path.parents):
        directory.chmod(directory.stat().st_mode | 0o111)
    permissions = Permissions(0, {ANN: Permission.READ}, {OPS: Permission.EVENT}, {Permission.EVENT: "ops"})
    async with a_daemon(tmp_path, permissions=permissions) as daemon:
        daemon.node.on_command = lambda command, id: [Reply(id)]

        async def hears(uid: int, *groups: int) -> str:
            return await trio.to_thread.run_sync(as_user, uid, list(groups), daemon.path)

        def to_get(right: str) -> str:
            return (
                f'run it as root, or let root put {right} = ["USER"] below [rpc] in a file in /etc/gossipd, then '
                "type: gossipctl reload"
            )

        join = "run it as root, or add the user to the group ops (usermod -aG ops USER), then log in again"
        lacks_admin = f"Permission denied: force-leave is not allowed without the right admin: {to_get('admin')}"
        lacks_event = f"Permission denied: event is not allowed without the right event: {join}"
        assert await hears(ANN) == f"ok; {lacks_event}; {lacks_admin}"
        assert await hears(BEA, STAFF, OPS) == f"ok; ok; {lacks_admin}"
        lacks_read = f"Permission denied: members-filtered is not allowed without the right read: {to_get('read')}"
        assert await hears(BEA, STAFF) == f"{lacks_read}; {lacks_event}; {lacks_admin}"
        assert await hears(0) == "ok; ok; ok"
