"""Reads, copies, compares and restricts the permissions of files."""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Set
from errno import ENOTSUP
from typing import NamedTuple

# The kernel computes these attributes for each file, so they are neither copied nor compared.
COMPUTED_ATTRIBUTES = ("security.ima", "security.evm")
ACL_ATTRIBUTE = "system.posix_acl_access"
# These are from linux/posix_acl.h and linux/posix_acl_xattr.h.
_ACL_VERSION = 2
_OWNER, _USER, _OWNING_GROUP, _GROUP, _MASK, _OTHERS = 1, 2, 4, 8, 16, 32
_NO_ID = 0xFFFFFFFF


class FilePermissions(NamedTuple):
    """A file's owner, group, mode and extended attributes. The attributes include its ACL."""

    uid: int
    gid: int
    mode: int
    attributes: dict[str, bytes]

    @classmethod
    def of(cls, file: str | int) -> FilePermissions:
        """Return the permissions of `file`, which is a path or a descriptor. Raises OSError."""
        status = os.stat(file)
        try:
            names = [name for name in os.listxattr(file) if name not in COMPUTED_ATTRIBUTES]
        except OSError as error:
            if error.errno != ENOTSUP:
                raise
            names = []
        attributes = {name: os.getxattr(file, name) for name in names}
        return cls(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), attributes)

    def with_only_mode(self, mode: int) -> FilePermissions:
        """Return these permissions with another mode, and without an ACL that would grant more."""
        attributes = {name: value for name, value in self.attributes.items() if name != ACL_ATTRIBUTE}
        return self._replace(mode=mode, attributes=attributes)

    def apply(self, descriptor: int) -> None:
        """Give these permissions to an open file that is still private.

        Raises OSError if that fails. The steps are ordered so that a failure gives no other user access to the file.
        """
        uid, gid, _, present = FilePermissions.of(descriptor)
        if (uid, gid) != (self.uid, self.gid):  # The daemon's sandbox forbids the call itself.
            os.fchown(descriptor, self.uid, self.gid)
        for name in present.keys() - self.attributes.keys():  # such as the default ACL of the directory
            os.removexattr(descriptor, name)
        # The ACL comes last, because it may remove this user's permission to write.
        for name in sorted(self.attributes, key=lambda name: name.startswith("system.")):
            if present.get(name) != self.attributes[name]:
                os.setxattr(descriptor, name, self.attributes[name])
        os.fchmod(descriptor, self.mode)

    def describe_difference(self, other: FilePermissions) -> str:
        """Name the first of these permissions that `other` does not share, such as "its mode", or return ""."""
        if (self.uid, self.gid) != (other.uid, other.gid):
            return f"its owner and group ({self.uid}:{self.gid})"
        if self.attributes != other.attributes:
            return "its ACL and extended attributes"
        return "its mode" if self.mode != other.mode else ""


def restrict_reading(descriptor: int, users: Set[int], groups: Set[int]) -> None:
    """Let only a file's owner, its group, `users` and `groups` read it. Raises OSError, as without ACLs."""
    status = os.fstat(descriptor)
    named = [(_USER, os.R_OK, uid) for uid in users - {0, status.st_uid}]
    named += [(_GROUP, os.R_OK, gid) for gid in groups - {0, status.st_gid}]
    entries = [(_OWNER, os.R_OK | os.W_OK, _NO_ID), (_OWNING_GROUP, os.R_OK, _NO_ID), (_OTHERS, 0, _NO_ID)]
    entries += [*named, (_MASK, os.R_OK, _NO_ID)]
    acl = struct.pack("<I", _ACL_VERSION) + b"".join(struct.pack("<HHI", *entry) for entry in sorted(entries))
    os.fchmod(descriptor, stat.S_IRUSR | stat.S_IWUSR | stat.S_IRGRP)
    if named:
        os.setxattr(descriptor, ACL_ATTRIBUTE, acl)
