"""Reads the files in `sources.directory`. Everything here blocks, and nothing changes its arguments."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from typing import NamedTuple

from gossipd.config.loader import JSON_SUFFIX
from gossipd.config.service_lists import ServiceList, read_list
from gossipd.config.source import read_json
from gossipd.errors import ConfigError

FILES_MAX = 32


class SourceFile(NamedTuple):
    """The last valid list of a file, and what is wrong with it now."""

    content: ServiceList = ServiceList()
    document: object = None  # The JSON from which `content` was read.
    error: str = ""
    stamp: tuple[int, ...] = ()  # This changes with the file. It ends with the ctime in nanoseconds.
    changed_at: float = 0.0


class Scan(NamedTuple):
    files: Mapping[str, SourceFile]  # By path.
    error: str = ""  # What is wrong with the directory.


def scan(directory: str, known: Mapping[str, SourceFile], now: float) -> Scan:
    """Read the files that have changed or could not be read. A missing directory is empty."""
    try:
        names = os.listdir(directory)
    except FileNotFoundError:
        return Scan({})
    except OSError as error:
        return Scan(known, f"{directory}: {error.strerror}")
    paths = [os.path.join(directory, name) for name in names if name.endswith(JSON_SUFFIX) and name[0] != "."]
    paths.sort(key=lambda path: (path not in known, path))
    files = {path: _refreshed(path, known.get(path, SourceFile()), now) for path in sorted(paths[:FILES_MAX])}
    if len(paths) > FILES_MAX:
        return Scan(files, f"{paths[FILES_MAX]}: is not read, because the directory has more than {FILES_MAX} lists")
    return Scan(files)


def age_of_change_s(before: Scan, after: Scan) -> float:
    """Return how long ago the last of the files in `after` was written, or 0 if one has vanished."""
    stamps = [after.files[path].stamp if path in after.files else () for path in {*before.files, *after.files}]
    return max(0.0, time.time() - max(stamp[-1] for stamp in stamps) / 1e9) if stamps and all(stamps) else 0.0


def _refreshed(path: str, known: SourceFile, now: float) -> SourceFile:
    try:
        status = os.stat(path)
    except OSError as error:
        return known._replace(error=f"{path}: {error.strerror}", stamp=())
    stamp = status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    if stamp == known.stamp:
        return known
    try:
        document = read_json(path)
        return SourceFile(read_list(document), document, "", stamp, now)
    except ConfigError as error:
        may_pass = isinstance(error.__context__, OSError)  # Examples are a shortage of descriptors, and a bad disk.
        return known._replace(error=str(error), stamp=() if may_pass else stamp)
    except ValueError as error:
        return known._replace(error=f"{path}: {error}", stamp=stamp)
