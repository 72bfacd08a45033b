"""Decides which clients without a token may read the password hashes in labels: local users who have `rpc.read`."""

from __future__ import annotations

import logging
import socket
from http import HTTPStatus

import trio

from gossipd.core.api.requests import Refusal
from gossipd.daemon.api_access import ApiAccess
from gossipd.daemon.log.throttle import Throttle
from gossipd.daemon.rpc.tcp_users import TcpUser, TcpUsers
from gossipd.daemon.rpc_permissions import Permission
from gossipd.daemon.tasks import Tasks

REMINDER_S = 86400.0  # The log names each user this often. Prometheus keeps asking, and has no use for the hashes.
UNIDENTIFIED = "an unidentified client"
_TCP_ESTABLISHED = 1  # from net/tcp_states.h

log = logging.getLogger("gossipd.api")


class HashReaders:
    """Identifies the client of each answer that has hashes."""

    def __init__(self, access: ApiAccess, tasks: Tasks) -> None:
        self._access = access
        self._users = TcpUsers(tasks)
        self._throttle = Throttle(REMINDER_S)

    async def denied_user(self, stream: trio.abc.Stream) -> str:
        """Return a phrase such as "user traefik" if the client may not read hashes, and otherwise "".

        Raises Refusal if that is not known. Traefik then keeps its routes and asks again, whereas it would keep an
        answer without the hashes until the next change.
        """
        user = TcpUser("", Permission.NONE)
        if isinstance(stream, trio.SocketStream):
            user = await self._users.identify(stream.socket, self._access.permissions, Permission.READ)
        if user.permission >= Permission.READ:
            return ""
        who = user.label or UNIDENTIFIED
        if not user.is_certain:
            reason = f"cannot find out whether {who} has rpc.read; try again, and if this lasts, set api.token"
            raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE, reason)
        if user.label or _is_connected(stream):  # Any client that hangs up during its wait is unidentified.
            advice = "add the user to rpc.read and reload" if user.label else "set api.token"
            line = f"hid password hashes in labels from {who}; if that is Traefik, logins fail until you {advice}"
            self._throttle.log(log, logging.WARNING, line, who, trio.current_time())
        return who


def _is_connected(stream: trio.abc.Stream) -> bool:
    if not isinstance(stream, trio.SocketStream):
        return False
    return stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _TCP_ESTABLISHED
