"""Decides what a local user may do on the RPC socket, from the [rpc] settings and the kernel's credentials.

A TCP client may do everything once it has presented the auth key. If none is set, these permissions apply only to keys
and password hashes (see rpc/tcp_users.py).
"""

from __future__ import annotations

import errno
import re
import socket
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from grp import getgrnam
from pwd import getpwnam


class Permission(IntEnum):
    """A level of access to RPC commands. Each level includes the lower ones."""

    NONE = 0
    READ = 1
    EVENT = 2
    ADMIN = 3

    @property
    def setting(self) -> str:
        """The key under [rpc] that grants this permission, such as "read"."""
        return self.name.lower()


_UCRED = struct.Struct("iII")  # struct ucred: pid, uid, gid
_SO_PEERGROUPS = 59  # from asm-generic/socket.h, since Linux 4.13. Python has no constant for it.
_GROUPS_BYTES = 1024  # The largest buffer that Python's getsockopt allows. It holds 256 groups.
_NUMERIC_ID = re.compile(r"[0-9]{1,10}")
ROOT_UID = 0
DEFAULT_ADMIN_GROUP = "@gossipctl"  # It need not exist: the packages create it, but a source checkout does not.


@dataclass(frozen=True, slots=True)
class PeerCredentials:
    """The process, user and groups of a local client at the time when it connected."""

    pid: int
    uid: int
    gids: frozenset[int]


def peer_credentials(sock: socket.socket) -> PeerCredentials:
    """Return the credentials of the process at the other end of a unix socket. Raises OSError.

    The supplementary groups come from the socket too, because the process may already be gone from /proc. If it has
    more than 256 of them, only its primary group counts.
    """
    pid, uid, gid = _UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    try:
        raw = sock.getsockopt(socket.SOL_SOCKET, _SO_PEERGROUPS, _GROUPS_BYTES)
    except OSError as error:
        if error.errno not in (errno.ERANGE, errno.ENOPROTOOPT):
            raise
        raw = b""
    supplementary_gids = struct.unpack(f"{len(raw) // 4}I", raw)
    return PeerCredentials(pid, uid, frozenset((gid, *supplementary_gids)))


@dataclass(frozen=True, slots=True)
class Permissions:
    """The permissions of users and groups, by numeric ID. Root and the daemon's own user always have ADMIN."""

    own_uid: int
    users: Mapping[int, Permission] = field(default_factory=dict)
    groups: Mapping[int, Permission] = field(default_factory=dict)
    # The first group that is listed for each permission. Error messages suggest joining it.
    group_names: Mapping[Permission, str] = field(default_factory=dict, compare=False)
    missing: tuple[tuple[str, str, str], ...] = ()  # For each unknown account: its key under [rpc], name and error.

    def granted_to(self, peer: PeerCredentials) -> Permission:
        """Return the highest permission that `peer` has through its user or any of its groups."""
        if peer.uid in (ROOT_UID, self.own_uid):
            return Permission.ADMIN
        granted = [permission for gid, permission in self.groups.items() if gid in peer.gids]
        return max(self.users.get(peer.uid, Permission.NONE), *granted, Permission.NONE)

    def group_with(self, needed: Permission) -> str:
        """Return the name of a group that is listed for exactly the permission `needed`, or "" if there is none."""
        return self.group_names.get(needed, "")

    @property
    def admits_other_users(self) -> bool:
        """True if the settings grant a permission to any user or group, in addition to root and the daemon's user."""
        return bool(self.users or self.groups)


def read_permissions(own_uid: int, read: Sequence[str], event: Sequence[str], admin: Sequence[str]) -> Permissions:
    """Resolve the `read`, `event` and `admin` lists of the [rpc] settings, which hold users and @groups.

    A name that does not exist grants nothing, and is `missing` unless it is the default group.
    """
    users: dict[int, Permission] = {}
    groups: dict[int, Permission] = {}
    group_names: dict[Permission, str] = {}
    missing = []
    # The order is ascending, so an account that is listed twice ends up with the higher permission.
    for permission, names in ((Permission.READ, read), (Permission.EVENT, event), (Permission.ADMIN, admin)):
        for name in names:
            number = resolve_account(name)
            if number is None:
                if name != DEFAULT_ADMIN_GROUP:
                    account = f"group {name[1:]}" if name.startswith("@") else f"user {name}"
                    missing.append((permission.setting, name, f"there is no {account}"))
            elif name.startswith("@"):
                groups[number] = permission
                group_names.setdefault(permission, name.removeprefix("@"))
            else:
                users[number] = permission
    return Permissions(own_uid, users, groups, group_names, tuple(missing))


def resolve_account(name: str) -> int | None:
    """Return the numeric ID of a user or @group, or None if the name does not exist. A number stands for itself."""
    is_group = name.startswith("@")
    name = name.removeprefix("@")
    if _NUMERIC_ID.fullmatch(name):
        return int(name)
    try:
        return getgrnam(name).gr_gid if is_group else getpwnam(name).pw_uid
    except KeyError:
        return None
