"""The credentials of local clients, and the permissions that the settings give them."""

from __future__ import annotations

import errno
import math
import os
import socket
import struct
from types import SimpleNamespace

import pytest
import trio

from gossipd.client.blocking import Client, ClientError
from gossipd.config.schema import Config
from gossipd.core.effects import Reply
from gossipd.daemon.rpc import identity
from gossipd.daemon.rpc_permissions import PeerCredentials, Permission, Permissions, peer_credentials, read_permissions
from gossipd.errors import how_to_get_access
from tests.support.require import need_root
from tests.support.virtual import in_real_time
from tests.unit.daemon.rpc.test_server import a_daemon

OWN, ANN, BEA, STAFF, OPS = 990, 1001, 1002, 50, 60


def a_peer(uid: int, *gids: int) -> PeerCredentials:
    return PeerCredentials(1, uid, frozenset(gids))


def test_root_and_the_daemons_own_user_may_do_anything_and_others_nothing():
    permissions = Permissions(OWN)
    assert permissions.granted_to(a_peer(0, 0)) is permissions.granted_to(a_peer(OWN, 5)) is Permission.ADMIN
    assert permissions.granted_to(a_peer(ANN, 0, OWN)) is Permission.NONE
    assert not permissions.admits_other_users


def test_users_and_groups_get_the_highest_permission_that_is_granted_to_them():
    permissions = read_permissions(OWN, ["1001", "@50"], ["1001", "1002"], ["@60"])
    assert permissions.admits_other_users
    assert permissions.granted_to(a_peer(ANN, ANN)) is Permission.EVENT
    assert permissions.granted_to(a_peer(1003, 1003, STAFF)) is Permission.READ
    assert permissions.granted_to(a_peer(BEA, BEA, STAFF)) is Permission.EVENT
    assert permissions.granted_to(a_peer(ANN, ANN, OPS, STAFF)) is Permission.ADMIN
    assert permissions.granted_to(a_peer(STAFF, ANN)) is Permission.NONE, "a user is no group"


def test_the_suggested_group_has_the_missing_permission_and_no_higher_one():
    permissions = read_permissions(OWN, ["1001", "@daemon"], ["1002"], ["@50", "@root"])
    assert [
        permissions.group_with(permission) for permission in (Permission.READ, Permission.EVENT, Permission.ADMIN)
    ] == [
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


def test_without_settings_a_group_of_gossipctl_may_do_anything_if_there_is_one(monkeypatch):
    defaults = Config().rpc
    assert (defaults.read, defaults.event, defaults.admin) == ((), (), ("@gossipctl",))
    monkeypatch.setattr("gossipd.daemon.rpc_permissions.resolve_account", {"@gossipctl": 77}.get)
    assert read_permissions(OWN, *lists(defaults)) == Permissions(OWN, {}, {77: Permission.ADMIN})
    monkeypatch.setattr("gossipd.daemon.rpc_permissions.resolve_account", {}.get)
    assert not read_permissions(OWN, *lists(defaults)).admits_other_users


def lists(section):  # type: ignore[no-untyped-def]
    return section.read, section.event, section.admin


def test_the_kernel_knows_process_user_and_groups():
    ours, theirs = socket.socketpair(socket.AF_UNIX)
    with ours, theirs:
        peer = peer_credentials(ours)
    assert (peer.pid, peer.uid) == (os.getpid(), os.getuid())
    assert peer.gids >= {os.getgid(), *os.getgroups()}


def as_user(uid: int, groups: list[int], path: str) -> str:
    """Run `_try_commands` in a child process with this user and these groups, and return its result."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            os.setgroups(groups)
            os.setgid(uid)
            os.setuid(uid)
            os.write(writing, _try_commands(path).encode())
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        results = pipe.read().decode()
    os.waitpid(child, 0)
    return results


def _try_commands(path: str) -> str:
    """List the members, send an event and force a member to leave. Return "ok" or the error for each."""
    results = []
    try:
        with Client(path) as client:
            for call in (client.members, lambda: client.send_event("deploy"), lambda: client.force_leave("x")):
                try:
                    call()
                    results.append("ok")
                except ClientError as error:
                    results.append(str(error))
    except ClientError as error:
        results.append(str(error))
    return "; ".join(results)


@pytest.mark.slow
@in_real_time
async def test_other_users_may_do_what_the_settings_allow_and_are_told_how_to_get_more(tmp_path, monkeypatch):
    need_root("permissions of other users on the unix socket")
    accounts = {ANN: SimpleNamespace(pw_name="ann")}  # BEA has no name.
    monkeypatch.setattr(identity, "getpwuid", accounts.__getitem__)
    monkeypatch.setattr(identity, "LOOKUP_WAIT_S", math.inf)
    for directory in (tmp_path, *tmp_path.parents):
        directory.chmod(directory.stat().st_mode | 0o111)
    permissions = Permissions(0, {ANN: Permission.READ}, {OPS: Permission.EVENT}, {Permission.EVENT: "ops"})
    async with a_daemon(tmp_path, permissions=permissions) as daemon:
        daemon.node.on_command = lambda command, id: [Reply(id)]

        async def results_for(uid: int, *groups: int) -> str:
            return await trio.to_thread.run_sync(as_user, uid, list(groups), daemon.path)

        ann = "Permission denied: user ann may not"
        bea = f"Permission denied: uid {BEA} may not"
        read = f"list members: {how_to_get_access('read', '')}"
        event = f"send events: {how_to_get_access('event', 'ops')}"
        admin = f"force members to leave: {how_to_get_access('admin', '')}"
        assert await results_for(ANN) == f"ok; {ann} {event}; {ann} {admin}"
        assert await results_for(BEA, STAFF, OPS) == f"ok; ok; {bea} {admin}"
        assert await results_for(BEA, STAFF) == f"{bea} {read}; {bea} {event}; {bea} {admin}"
        assert await results_for(0) == "ok; ok; ok"


@pytest.mark.parametrize(
    ("number", "is_tolerated"), [(errno.ERANGE, True), (errno.ENOPROTOOPT, True), (errno.EBADF, False)]
)
def test_only_the_primary_group_counts_if_the_kernel_cannot_list_the_others(number, is_tolerated):
    def getsockopt(level, option, size):
        if option == socket.SO_PEERCRED:
            return struct.pack("iII", 7, ANN, STAFF)
        if failure:
            raise failure
        return struct.pack("II", OPS, 2**31)

    sock, failure = SimpleNamespace(getsockopt=getsockopt), None
    assert peer_credentials(sock) == PeerCredentials(7, ANN, frozenset({STAFF, OPS, 2**31}))
    failure = OSError(number, "")
    if is_tolerated:
        assert peer_credentials(sock) == PeerCredentials(7, ANN, frozenset({STAFF}))
    else:
        with pytest.raises(OSError):
            peer_credentials(sock)


def test_a_user_and_a_group_of_one_name_have_their_own_ids_and_either_opens_the_socket(monkeypatch):
    monkeypatch.setattr(
        "gossipd.daemon.rpc_permissions.getpwnam", lambda name: SimpleNamespace(pw_uid=ANN, pw_gid=STAFF)
    )
    monkeypatch.setattr("gossipd.daemon.rpc_permissions.getgrnam", lambda name: SimpleNamespace(gr_gid=OPS))
    user, group = (read_permissions(OWN, [name], [], []) for name in ("1st", "@1st"))
    assert (user, group) == (Permissions(OWN, {ANN: Permission.READ}), Permissions(OWN, {}, {OPS: Permission.READ}))
    assert user.admits_other_users and group.admits_other_users


def test_the_higher_permission_wins_between_a_user_and_its_groups_in_any_order():
    permissions = read_permissions(OWN, ["1001", "@50", "@60"], ["@50"], ["1002"])
    assert permissions.granted_to(a_peer(ANN, STAFF, OPS)) is Permission.EVENT
    assert permissions.granted_to(a_peer(BEA, STAFF, OPS)) is Permission.ADMIN


def test_an_unknown_name_grants_nothing_and_leaves_the_others_in_effect():
    permissions = read_permissions(OWN, ["nobody-like-that", "1001"], ["@no-such-group"], [])
    assert (permissions.users, permissions.groups) == ({1001: Permission.READ}, {})
    assert permissions.missing == (
        ("read", "nobody-like-that", "there is no user nobody-like-that"),
        ("event", "@no-such-group", "there is no group no-such-group"),
    )
