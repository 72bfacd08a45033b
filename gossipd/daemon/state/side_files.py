"""The files beside the snapshot. They belong to the node and the cluster that the snapshot names.

A clone of a machine would otherwise take the original's containers for missing, and its crashes, failed jobs and open
alerts for its own. The files are removed before anything reads them, and before the snapshot gets its new owner.
"""

from __future__ import annotations

import logging
import os
from fnmatch import fnmatchcase

from gossipd.files.writer import remove_file

SOURCES = ".sources"  # The record of daemon/services/sources.py has this suffix.
PATTERNS = (".running", ".job.*", ".jobs", ".output.*", ".alerts-*", ".checks", ".handlers", ".labels", SOURCES)
"""What follows the snapshot's name. A test compares this with FILES in gossipd(8)."""

log = logging.getLogger("gossipd.state")


def discard_side_files(snapshot_path: str, former_owner: str, *, keep: str = "") -> str:
    """Remove the files of another node or cluster, except that with the suffix `keep`. This blocks.

    Return `snapshot_path`, or "" if a file remains, so that this process neither reads nor writes any of them.
    """
    directory, prefix = os.path.split(snapshot_path)
    try:
        suffixes = [name.removeprefix(prefix) for name in os.listdir(directory or ".") if name.startswith(prefix)]
        foreign = sorted(one for one in suffixes if one != keep and any(fnmatchcase(one, kind) for kind in PATTERNS))
        for suffix in foreign:
            remove_file(snapshot_path + suffix)
    except OSError as error:
        text = "cannot remove the files of %s beside %s, so none is used until the next start: %s"
        log.error(text, former_owner, snapshot_path, error.strerror)
        return ""
    if foreign:
        log.info("removed the files of %s beside %s suffixes=%s", former_owner, snapshot_path, ",".join(foreign))
    return snapshot_path
