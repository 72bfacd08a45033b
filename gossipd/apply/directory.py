"""Reads, stages and replaces the files of the settings directory, which is the working directory."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from stat import S_IMODE
from typing import NamedTuple

from gossipd.apply.request import NotApplied, is_settings_file
from gossipd.files.permissions import FilePermissions
from gossipd.files.writer import PRIVATE_MODE, create_file, permissions_of, sync_directory

RECORDS = Path(".applied")  # For each applied directory, this lists its files. No others are ever removed.
STAGE = Path(".staging")
SWAP = Path(".applying")  # This has the new and the old files. It remains after a crash or a failed undo.


class File(NamedTuple):
    content: bytes
    mode: int
    uid: int
    gid: int

    @classmethod
    def at(cls, path: Path) -> File:
        status = path.stat()
        return cls(path.read_bytes(), S_IMODE(status.st_mode), status.st_uid, status.st_gid)


Changes = dict[Path, File | None]  # None stands for a removal.


def read(path: Path) -> File | None:
    """Return a file that may be replaced, or None if it does not exist."""
    if path.resolve() != Path.cwd() / path or (path.exists() and not path.is_file()):
        raise NotApplied(f"on this member, {path} is a link, lies below one, or is not a file; remove it first")
    return File.at(path) if path.exists() else None


def stage(root: str, changes: Changes) -> None:
    """Build the future directory in STAGE. Its settings name its own scripts, templates and signers."""
    directories = {parent for path in changes for parent in path.parents}
    files = {path: file for path, file in changes.items() if file}
    for directory in sorted(directories):
        (STAGE / directory).mkdir()
        if directory.is_dir():
            os.chown(STAGE / directory, directory.stat().st_uid, directory.stat().st_gid)
            shutil.copymode(directory, STAGE / directory)
        for path in set(directory.glob("*")).difference(directories, changes, [STAGE]):
            if is_settings_file(path) and path.is_file():
                files[path] = File.at(path)
            else:
                (STAGE / path).symlink_to(root / path)
    for path, file in files.items():
        if is_settings_file(path):
            file = file._replace(content=file.content.replace(f"{root}/".encode(), f"{root}/{STAGE}/".encode()))
        _write(STAGE / path, file, path, sync=False)


def prepare_swap(changes: Changes) -> None:
    """Put the new files and links to the old ones into SWAP, so that neither change nor undo needs room on the disk."""
    SWAP.mkdir(0o700)
    for number, (path, file) in enumerate(changes.items()):
        if file:
            _write(SWAP / f"new{number}", file, path, sync=True)
        if path.exists():
            os.link(path, SWAP / f"old{number}")


def swap_in(version: str, paths: Iterable[tuple[int, Path]]) -> None:
    """Give each path its numbered "new" or "old" file from SWAP, or remove it if there is none."""
    directories: set[Path] = set()
    for number, path in paths:
        directories.update(path.parents)
        if (source := SWAP / f"{version}{number}").exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            source.replace(path)
        elif path.exists():
            path.unlink()
            with suppress(OSError):  # An empty directory goes too, unless its permissions could not be recreated.
                for parent in takewhile(_is_ordinary, path.parents[:-1]):
                    parent.rmdir()
    for directory in directories:
        sync_directory(str(directory))


def _is_ordinary(directory: Path) -> bool:
    status = directory.stat()
    return (S_IMODE(status.st_mode), status.st_uid) == (0o755, os.geteuid())


def _write(path: Path, file: File, predecessor: Path, sync: bool) -> None:
    def set_permissions(descriptor: int) -> None:
        inherited = (predecessor.is_file() and permissions_of(str(predecessor))) or FilePermissions.of(descriptor)
        inherited._replace(uid=file.uid, gid=file.gid, mode=file.mode).apply(descriptor)

    create_file(str(path), file.content, PRIVATE_MODE, prepare=set_permissions, sync=sync)
