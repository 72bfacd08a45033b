"""Who an RPC client is: its permission, its user's name, and the error for a request that it may not make."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from os import getgrouplist
from pwd import getpwuid

import trio

from gossipd.daemon.rpc_permissions import Permission, Permissions
from gossipd.daemon.system.threads import in_thread
from gossipd.daemon.tasks import Tasks
from gossipd.errors import CommandError, how_to_get_access

LOOKUP_WAIT_S = 1.0
"""How long clients wait for a lookup, counted from its start. A directory service such as LDAP may never reply."""
LOOKUP_KEPT_S = 60.0
"""How long the result of a lookup is reused. Users may be renamed, and their IDs may be given to new users."""
LOOKUPS_MAX = 64
"""The limit on running and remembered lookups together. It also bounds the threads that can hang in a lookup."""


DENIED = "Permission denied: "
"""This prefix is part of the protocol: it tells gossipd.client that the reply has no body."""


class Denied(CommandError):
    """The user of a TCP client that has not authenticated may not have a secret."""


@dataclass
class ClientIdentity:
    """What the kernel and the settings say about a client when it connects."""

    peer: str  # names the client in the log: "pid 7 uid 1001", or its address and port
    user: str  # "uid 1001" until `UserNames` has found the name, or the IP address of a TCP client
    permission: Permission
    auth_key: str = ""  # The client must first present this key, unless it is empty.
    uid: int | None = None  # None for a TCP client
    permissions: Permissions | None = None  # the settings that granted `permission`; None for a TCP client
    # This is set for a TCP client that needs no key. It takes an action and a permission, and may raise Denied.
    verify_user: Callable[[str, Permission], Awaitable[None]] | None = None

    def describe_denial(self, action: str, needed: Permission) -> str:
        """Return the error text for lacking the permission `needed` for `action`, such as "send events"."""
        group = self.permissions.group_with(needed) if self.permissions else ""
        return f"{DENIED}{self.user} may not {action}: {how_to_get_access(needed.setting, group)}"


@dataclass(slots=True)
class _Lookup:
    """The lookup of one user's name. `label` shows the numeric ID unless the lookup has found a name."""

    label: str
    started_at: float
    gids: frozenset[int] | None = None  # None unless the user's groups are known
    finished: trio.Event = field(default_factory=trio.Event)


class UserNames:
    """Looks up the names of local users in threads, because the system's user database (NSS) may block."""

    def __init__(self, tasks: Tasks, kept_s: float = LOOKUP_KEPT_S, *, with_groups: bool = False) -> None:
        self._tasks = tasks
        self._kept_s = kept_s
        self._with_groups = with_groups
        self._lookups: dict[int, _Lookup] = {}  # by user ID

    async def label_for(self, uid: int) -> str:
        """Return a phrase such as "user deploy", or "uid 1001" if no name is found within LOOKUP_WAIT_S."""
        return (await self.account_of(uid))[0]

    async def account_of(self, uid: int) -> tuple[str, frozenset[int] | None]:
        """Return the result of `label_for`, and the user's groups, or None if they are not known by then."""
        self._forget_expired()
        lookup = self._lookups.get(uid)
        if lookup is None:
            lookup = _Lookup(f"uid {uid}", trio.current_time())
            if len(self._lookups) >= LOOKUPS_MAX:
                return lookup.label, None
            self._lookups[uid] = lookup
            self._tasks.start(self._look_up, uid, lookup)
        with trio.move_on_at(lookup.started_at + LOOKUP_WAIT_S):
            await lookup.finished.wait()
        return lookup.label, lookup.gids

    async def _look_up(self, uid: int, lookup: _Lookup) -> None:
        """Fetch the user's name in a thread, store it in `lookup`, and wake the clients that wait for it."""
        try:
            with suppress(OSError):  # No thread can be started.
                entry = await in_thread(getpwuid, uid)
                lookup.label = f"user {entry.pw_name}"
                if self._with_groups:
                    lookup.gids = frozenset(await in_thread(getgrouplist, entry.pw_name, entry.pw_gid))
        except KeyError:  # The ID has no account.
            lookup.gids = frozenset()
        finally:
            lookup.finished.set()

    def _forget_expired(self) -> None:
        """Drop old results. A lookup that still runs is kept, so that it is not started a second time."""
        cutoff = trio.current_time() - self._kept_s
        for uid, lookup in tuple(self._lookups.items()):
            if lookup.finished.is_set() and lookup.started_at <= cutoff:
                del self._lookups[uid]
