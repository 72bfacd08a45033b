"""Holds who may read the API, which a reload can change. It is apart from api/, which is loaded only if it is used."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.daemon.rpc_permissions import Permissions


class ApiAccess:
    """The token in effect, and the permissions that decide who sees password hashes while there is none."""

    def __init__(self, token: str, permissions: Permissions) -> None:
        self.token = token
        self.permissions = permissions
        self.listeners: list[Callable[[], None]] = []  # These are called after each change.

    def change(self, token: str, permissions: Permissions) -> None:
        if (token, permissions) != (self.token, self.permissions):
            self.token = token
            self.permissions = permissions
            for listener in self.listeners:
                listener()
