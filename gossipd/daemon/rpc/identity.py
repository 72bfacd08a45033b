"""Who an RPC client is: its permission, its user's name, and the error for a request that it may not make."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pwd import getpwuid

import trio

from gossipd.daemon.rpc_permissions import Permission, Permissions
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks
from gossipd.errors import how_to_get_access

LOOKUP_WAIT_S = 1.0
"""How long clients wait for a lookup, counted from its start. A directory service such as LDAP may never reply."""
LOOKUP_KEPT_S = 60.0
"""How long the result of a lookup is reused. Users may be renamed, and their IDs may be given to new users."""
LOOKUPS_MAX = 64
"""The limit on running and remembered lookups together. It also bounds the threads that can hang in a lookup."""


@dataclass
class ClientIdentity:
    """What the kernel and the settings say about a client when it connects."""

    peer: str  # names the client in the log: "pid 7 uid 1001", or its address and port
    user: str  # "uid 1001" until `UserNames` has found the name, or the IP address of a TCP client
    permission: Permission
    auth_key: str = ""  # The client must first present this key, unless it is empty.
    uid: int | None = None  # None for a TCP client
    permissions: Permissions | None = None  # the settings that granted `permission`; None for a TCP client

    def describe_denial(self, action: str, needed: Permission) -> str:
        """Return the error text for lacking the permission `needed` for `action`, such as "send events"."""
        group = self.permissions.group_with(needed) if self.permissions else ""
        # The prefix is part of the protocol: it tells gossipd.client that the reply has no body.
        return f"Permission denied: {self.user} may not {action}: {how_to_get_access(needed.setting, group)}"


@dataclass(slots=True)
class _Lookup:
    """The lookup of one user's name. `label` shows the numeric ID unless the lookup has found a name."""

    label: str
    started_at: float
    finished: trio.Event = field(default_factory=trio.Event)


class UserNames:
    """Looks up the names of local users in threads, because the system's user database (NSS) may block."""

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        self._lookups: dict[int, _Lookup] = {}  # by user ID

    async def label_for(self, uid: int) -> str:
        """Return a phrase such as "user deploy", or "uid 1001" if no name is found within LOOKUP_WAIT_S."""
        self._forget_expired()
        lookup = self._lookups.get(uid)
        if lookup is None:
            lookup = _Lookup(f"uid {uid}", trio.current_time())
            if len(self._lookups) >= LOOKUPS_MAX:
                return lookup.label
            self._lookups[uid] = lookup
            self._tasks.start(self._look_up, uid, lookup)
        with trio.move_on_at(lookup.started_at + LOOKUP_WAIT_S):
            await lookup.finished.wait()
        return lookup.label

    async def _look_up(self, uid: int, lookup: _Lookup) -> None:
        """Fetch the user's name in a thread, store it in `lookup`, and wake the clients that wait for it."""
        try:
            with suppress(KeyError, OSError):  # The ID has no name, or no thread can be started.
                entry = await in_thread(getpwuid, uid)
                lookup.label = f"user {entry.pw_name}"
        finally:
            lookup.finished.set()

    def _forget_expired(self) -> None:
        """Drop old results. A lookup that still runs is kept, so that it is not started a second time."""
        cutoff = trio.current_time() - LOOKUP_KEPT_S
        for uid, lookup in tuple(self._lookups.items()):
            if lookup.finished.is_set() and lookup.started_at <= cutoff:
                del self._lookups[uid]
