"""Who may do what with a file: its owner, its mode, and its extended attributes, among them the ACL."""

from __future__ import annotations

import os
import stat
from errno import ENOTSUP
from typing import NamedTuple

OF_THE_CONTENT = ("security.ima", "security.evm")  # attributes that the kernel computes for each file


class FilePermissions(NamedTuple):
    uid: int
    gid: int
    mode: int
    attributes: dict[str, bytes]

    @classmethod
    def of(cls, file: str | int) -> FilePermissions:
        """`file`: a path or a descriptor. Raises OSError."""
        status = os.stat(file)
        try:
            names = [name for name in os.listxattr(file) if name not in OF_THE_CONTENT]
        except OSError as error:
            if error.errno != ENOTSUP:
                raise
            names = []
        attributes = {name: os.getxattr(file, name) for name in names}
        return cls(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), attributes)

    def apply(self, descriptor: int) -> None:
        """Give them to a file that only we can use so far. Raises OSError, and has then given nobody else access."""
        os.fchown(descriptor, self.uid, self.gid)
        present = FilePermissions.of(descriptor).attributes
        for name in present.keys() - self.attributes.keys():  # such as the default ACL of the directory
            os.removexattr(descriptor, name)
        # the ACL comes last, as it may take away our own right to write
        for name in sorted(self.attributes, key=lambda name: name.startswith("system.")):
            if present.get(name) != self.attributes[name]:
                os.setxattr(descriptor, name, self.attributes[name])
        os.fchmod(descriptor, self.mode)

    def difference(self, other: FilePermissions) -> str:
        """What of these the other ones lack, for a message; "" if they are the same."""
        if (self.uid, self.gid) != (other.uid, other.gid):
            return f"its owner and group ({self.uid}:{self.gid})"
        if self.attributes != other.attributes:
            return "its ACL and extended attributes"
        return "its mode" if self.mode != other.mode else ""
