"""Reads, copies and compares the permissions of files."""

from __future__ import annotations

import os
import stat
from errno import ENOTSUP
from typing import NamedTuple

# The kernel computes these attributes for each file, so they are neither copied nor compared.
COMPUTED_ATTRIBUTES = ("security.ima", "security.evm")
ACL_ATTRIBUTE = "system.posix_acl_access"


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
