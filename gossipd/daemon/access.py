"""Access rights: what the settings give to local users.

Every client that connects by TCP may do anything, once it has presented the auth key if there is one.
"""

from __future__ import annotations

import errno
import re
import socket
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from gossipd.errors import GossipdError


class Permission(IntEnum):
    """Each includes those before it."""

    NONE = 0
    READ = 1
    EVENT = 2
    ADMIN = 3

    @property
    def word(self) -> str:
        """Its name in settings and error messages."""
        return self.name.lower()


_PEER = struct.Struct("iII")  # struct ucred: pid, uid, gid
_SO_PEERGROUPS = 59  # asm-generic/socket.h, Linux 4.13; Python has no name for it
_GROUPS_BYTES = 1024  # 256 groups; the most that Python asks the kernel for
ROOT = 0
NUMBER = re.compile(r"[0-9]{1,10}")
MAY_BE_MISSING = "@gossipctl"  # the default: packages make this group, a checkout does not need it


@dataclass(frozen=True, slots=True)
class PeerCredentials:
    """A process, as it was when it connected."""

    pid: int
    uid: int
    gids: frozenset[int]


def peer_credentials(sock: socket.socket) -> PeerCredentials:
    """The process at the other end of a unix socket. Raises OSError.

    The kernel keeps its further groups too: in /proc the process might be gone. If it has more than 256, only the first
    one counts.
    """
    pid, uid, gid = _PEER.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size))
    try:
        raw = sock.getsockopt(socket.SOL_SOCKET, _SO_PEERGROUPS, _GROUPS_BYTES)
    except OSError as error:
        if error.errno not in (errno.ERANGE, errno.ENOPROTOOPT):
            raise
        raw = b""
    return PeerCredentials(pid, uid, frozenset((gid, *struct.unpack(f"{len(raw) // 4}I", raw))))


@dataclass(frozen=True, slots=True)
class Permissions:
    """Rights by user and by group number. Root and the daemon's own user may do anything in any case."""

    own_uid: int
    users: Mapping[int, Permission] = field(default_factory=dict)
    groups: Mapping[int, Permission] = field(default_factory=dict)
    group_names: Mapping[Permission, str] = field(default_factory=dict, compare=False)  # one for each right

    def of(self, peer: PeerCredentials) -> Permission:
        if peer.uid in (ROOT, self.own_uid):
            return Permission.ADMIN
        granted = [right for gid, right in self.groups.items() if gid in peer.gids]
        return max(self.users.get(peer.uid, Permission.NONE), *granted, Permission.NONE)

    def group_with(self, needed: Permission) -> str:
        """The name of a group with this right and no higher one, "" if there is none."""
        return self.group_names.get(needed, "")

    @property
    def others(self) -> bool:
        """True if anybody but root and the daemon's own user has a right."""
        return bool(self.users or self.groups)


def read_permissions(own_uid: int, read: Sequence[str], event: Sequence[str], admin: Sequence[str]) -> Permissions:
    """From the lists of users and @groups in the settings. Raises GossipdError for an unknown name."""
    users: dict[int, Permission] = {}
    groups: dict[int, Permission] = {}
    group_names: dict[Permission, str] = {}
    for right, names in ((Permission.READ, read), (Permission.EVENT, event), (Permission.ADMIN, admin)):
        for name in names:
            number = number_of(name)
            if number is not None:
                (groups if name.startswith("@") else users)[number] = right  # the highest comes last
                if name.startswith("@"):
                    group_names.setdefault(right, name[1:])
            elif name != MAY_BE_MISSING:
                kind = "group" if name.startswith("@") else "user"
                raise GossipdError(f"rpc.{right.word}: there is no {kind} {name.removeprefix('@')}")
    return Permissions(own_uid, users, groups, group_names)


def number_of(name: str) -> int | None:
    """Of a user or @group; None if there is none."""
    from grp import getgrnam
    from pwd import getpwnam

    is_group, name = name.startswith("@"), name.removeprefix("@")
    if NUMBER.fullmatch(name):
        return int(name)
    try:
        return getgrnam(name).gr_gid if is_group else getpwnam(name).pw_uid
    except KeyError:
        return None
