"""Finds the local user behind a TCP client that has not authenticated, for the few answers that contain secrets.

The kernel knows only the user of a TCP socket, so the groups come from the user database.
"""

from __future__ import annotations

import logging
import socket
from typing import NamedTuple

import trio

from gossipd.daemon.log.throttle import Throttle
from gossipd.daemon.net.socket_owner import socket_owner
from gossipd.daemon.rpc.identity import UserNames
from gossipd.daemon.rpc_permissions import PeerCredentials, Permission, Permissions
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks

GROUPS_KEPT_S = 2.0
"""How long a user's groups are reused. A program that is restarted after `usermod` must get the new ones."""

Socket = socket.socket | trio.socket.SocketType

log = logging.getLogger("gossipd.rpc")


class TcpUser(NamedTuple):
    """The user of a TCP client, and what that user may do on the unix socket."""

    label: str  # such as "user deploy" or "uid 1001", or "" if the client is no known local process
    permission: Permission
    is_certain: bool = True  # False if a lookup has failed, so that the permission may be too low


class TcpUsers:
    """Identifies clients in threads, one at a time."""

    def __init__(self, tasks: Tasks) -> None:
        self._names = UserNames(tasks, GROUPS_KEPT_S, with_groups=True)
        self._turn = trio.Lock()
        self._throttle = Throttle()

    async def identify(self, sock: Socket, permissions: Permissions, needed: Permission) -> TcpUser:
        """Return the user at the other end of `sock`. The groups are looked up only if `needed` depends on them."""
        try:
            uid = await self._owner(sock)
        except OSError as error:
            line = f"cannot ask the kernel for a TCP client's user, which needs AF_NETLINK error={error.strerror!r}"
            self._throttle.log(log, logging.ERROR, line, "owner", trio.current_time())
            return TcpUser("", Permission.NONE, is_certain=False)
        if uid is None:
            return TcpUser("", Permission.NONE)
        permission = permissions.granted_to(PeerCredentials(0, uid, frozenset()))
        if permission >= needed:
            return TcpUser(f"uid {uid}", permission)
        label, gids = await self._names.account_of(uid)
        permission = permissions.granted_to(PeerCredentials(0, uid, gids or frozenset()))
        return TcpUser(label, permission, is_certain=gids is not None or not permissions.groups)

    async def _owner(self, sock: Socket) -> int | None:
        """Return the result of `socket_owner` for a connection. Raises OSError."""
        async with self._turn:
            ends = _ends(sock)
            uid = await in_thread(socket_owner, *ends) if ends else None
        return uid if _ends(sock) else None  # After a reset, the addresses may belong to another connection.


def _ends(sock: Socket) -> tuple[object, object] | None:
    """Return this end's address and the client's, or None if the connection has been reset."""
    try:
        return sock.getsockname(), sock.getpeername()
    except OSError:
        return None
