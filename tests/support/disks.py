"""Small temporary file systems, for tests of full and read-only disks."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.require import need, need_root


class Disk:
    """A file system of 256 KiB that is mounted at `path`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def fill(self) -> None:
        """Use up all remaining space, until `free` is called."""
        with (self.path / "filler").open("wb", buffering=0) as filler:
            for size in (4096, 1):
                try:
                    while filler.write(b"x" * size):
                        pass
                except OSError:
                    continue

    def free(self) -> None:
        (self.path / "filler").unlink()

    def read_only(self, on: bool) -> None:
        _mount("-o", "remount,ro" if on else "remount,rw", str(self.path))


@contextmanager
def small_disk(path: Path) -> Iterator[Disk]:
    """Create the directory `path` and mount a `Disk` there. The test is skipped if that is not permitted."""
    need_root("disks that are full or read-only")
    os.makedirs(path)
    need(_mount("-t", "tmpfs", "-o", "size=256k", "none", str(path)), "disks that are full or read-only: cannot mount")
    try:
        yield Disk(path)
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)


def _mount(*arguments: str) -> bool:
    """Run mount(8), and return True if it succeeded."""
    return subprocess.run(["mount", *arguments], capture_output=True).returncode == 0
