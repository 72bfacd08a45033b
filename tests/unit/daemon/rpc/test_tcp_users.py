"""Without an auth key, TCP clients get keys and password hashes only if their user would on the unix socket."""

from __future__ import annotations

import errno
import socket
import struct
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from gossipd.core.effects import Reply
from gossipd.core.services.labels import ServiceLabels, encode_labels
from gossipd.daemon.rpc import identity, tcp_users
from gossipd.daemon.rpc.commands import COMMANDS
from gossipd.daemon.rpc.listeners import bind_rpc_tcp
from gossipd.daemon.rpc_permissions import Permission, Permissions
from tests.support.virtual import in_real_time
from tests.unit.daemon.rpc.test_server import Caller, a_daemon

DAEMON, ADMIN, IN_GROUP, READER, NOBODY, WITHOUT_ACCOUNT = range(1001, 1007)
GROUP = 77
PERMISSIONS = Permissions(DAEMON, {ADMIN: Permission.ADMIN, READER: Permission.READ}, {GROUP: Permission.ADMIN})
KEY_COMMANDS = {"install-key", "use-key", "remove-key", "list-keys", "replace-key", "invite", "accept"}


@pytest.fixture
def serving(tmp_path, monkeypatch):
    accounts = {uid: SimpleNamespace(pw_name=f"u{uid}", pw_gid=uid) for uid in range(DAEMON, WITHOUT_ACCOUNT)}
    monkeypatch.setattr(identity, "getpwuid", accounts.__getitem__)
    monkeypatch.setattr(identity, "getgrouplist", lambda name, gid: [gid, GROUP] if gid == IN_GROUP else [gid])

    @asynccontextmanager
    async def serve(owner, view="", auth_key=""):
        """Yield a daemon and its TCP client. `owner` is the client's user ID, or a function that returns it."""
        monkeypatch.setattr(tcp_users, "socket_owner", lambda *ends: owner() if callable(owner) else owner)
        listener = bind_rpc_tcp("127.0.0.1:0", auth_key)
        listener.change_permissions(PERMISSIONS)
        with trio.fail_after(30), listener.sock:
            async with a_daemon(tmp_path, listener) as daemon:
                daemon.tcp = listener
                daemon.commands = []
                daemon.node.on_command = lambda command, id: daemon.commands.append(command) or [Reply(id, None)]
                async with await trio.open_tcp_stream(*listener.sock.getsockname()) as stream:
                    caller = Caller(stream)
                    await caller.ask("handshake", {"Version": 1, "View": view})
                    yield daemon, caller

    return serve


@pytest.mark.parametrize("uid", [0, DAEMON, ADMIN, IN_GROUP])
@in_real_time
async def test_an_administrator_lists_the_keys(serving, uid):
    async with serving(uid) as (daemon, caller):
        assert (await caller.ask("list-keys"))["Error"] == "" and len(daemon.commands) == 1


@pytest.mark.parametrize(
    ("uid", "who"),
    [(READER, "user u1004"), (NOBODY, "user u1005"), (WITHOUT_ACCOUNT, "uid 1006"), (None, "an unidentified client")],
)
@pytest.mark.parametrize("view", ["", "gossipd"])
@in_real_time
async def test_others_get_no_command_for_keys_but_the_rest(serving, uid, who, view):
    assert {name for name, spec in COMMANDS.items() if spec.concerns_keys} == KEY_COMMANDS
    async with serving(uid, view) as (daemon, caller):
        assert (await caller.ask("auth", {"AuthKey": ""}))["Error"] == ""  # This proves nothing.
        for name in sorted(KEY_COMMANDS):
            error = (await caller.ask(name, {} if COMMANDS[name].schema else None))["Error"]
            assert error.startswith(f"{'Permission denied: ' if view else ''}{who} may not {COMMANDS[name].action}: ")
            if not view:  # Serf's command would wait forever without a body.
                assert not (await caller.read()).get("Keys")
        assert daemon.commands == []
        for name, body in (("tags", {}), ("force-leave", {}), ("monitor", {"LogLevel": "ERR"}), ("members", None)):
            assert (await caller.ask(name, body))["Error"] == ""


@in_real_time
async def test_root_is_refused_if_the_kernel_cannot_be_asked(serving, caplog):
    def fail():
        raise OSError(errno.EAFNOSUPPORT, "not supported")

    async with serving(fail) as (daemon, caller):
        assert "unidentified" in (await caller.ask("list-keys"))["Error"] and daemon.commands == []
    assert "AF_NETLINK" in caplog.text


@in_real_time
async def test_the_owner_does_not_count_if_the_connection_was_reset_during_the_lookup(serving):
    def reset():
        trio.from_thread.run_sync(caller.stream.socket.close)
        return 0

    async with serving(reset) as (daemon, caller):
        caller.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        (client,) = daemon.server.clients
        user = await daemon.server.tcp_users.identify(client._sock, PERMISSIONS, Permission.ADMIN)
        assert user.permission is Permission.NONE


@in_real_time
async def test_the_auth_key_replaces_the_user_until_it_changes(serving):
    async with serving(None, auth_key="old") as (daemon, caller):
        await caller.ask("auth", {"AuthKey": "old"})
        assert (await caller.ask("list-keys"))["Error"] == ""
        await caller.read()
        daemon.tcp.auth_key = "new"
        daemon.server.close_clients_that_lost_permissions()
        assert await caller.read() is None


@pytest.mark.parametrize(
    ("uid", "blob", "is_sent"),
    [
        (NOBODY, encode_labels({"web": ServiceLabels(("traefik.http.middlewares.a.basicauth.users=a:b",))}), False),
        (READER, encode_labels({"web": ServiceLabels(("traefik.http.middlewares.a.basicauth.users=a:b",))}), True),
        (NOBODY, encode_labels({"web": ServiceLabels(("traefik.enable=true",))}), True),
        (NOBODY, b"the output of a script", True),
    ],
)
@in_real_time
async def test_labels_with_hashes_cannot_be_fetched_as_an_output(serving, uid, blob, is_sent):
    async with serving(uid) as (daemon, caller):
        daemon.node.on_command = lambda command, id: [Reply(id, [(blob, "")])]
        header = await caller.ask("outputs", {"Nodes": ["bea"], "References": ["00"]})
        assert (not header["Error"], len((await caller.read())["Outputs"])) == (is_sent, int(is_sent))
