"""Reports generated files that another program has changed, and handlers that overwrite each other's text.

`gossipctl render` names its parts of files in its output. After each run, the watcher notes what they contain, and then
polls their status. A part is right while it is as the run left it, or as render's record says, so a run by hand counts.
Of a file that the daemon may not read, only the modification time is compared.

A part that differs from the record right after a run was changed either by the script itself or by another program.
It counts as the script's work, unless the previous run has left the part as recorded.
"""

from __future__ import annotations

import logging
import os
from contextlib import suppress
from itertools import chain, combinations, product
from math import inf
from typing import NamedTuple

import trio

from gossipd.base.text import printable
from gossipd.daemon.handlers.dispatch.faults import HandlerRecord
from gossipd.daemon.state.files import read_small_file
from gossipd.daemon.state.write_faults import VERIFY_S
from gossipd.daemon.system.threads import in_thread
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import first_few
from gossipd.model.rendering.generated_files import (
    MARKER_ADVICE,
    WHOLE,
    GeneratedPart,
    Written,
    decode_record,
    part_digest,
    parts_in_output,
    record_path,
)

GRACE_S = 20.0  # A change must last this long, because a run by hand records its text only after its reload.

_REPAIR = advise(
    "the handler's next run, as after a restart or a change of the members, replaces the generated text and saves an "
    "edit of it as .FILE.edited; to repair the file now, run:",
    command("gossipctl reload"),
)

log = logging.getLogger("gossipd.handlers")


class _Reading(NamedTuple):
    """The state of a part at one moment."""

    status: tuple[int, ...]  # This changes whenever the file or its record does.
    modified_ns: int
    digest: str | None  # This is None if the file is unreadable or too large.
    matches_record: bool

    def has_same_text(self, other: _Reading) -> bool:
        if self.digest is None or other.digest is None:
            return self.modified_ns == other.modified_ns
        return self.digest == other.digest


def _read(part: GeneratedPart, previous: _Reading | None) -> _Reading | None:
    """Return the state of a part, or None if its file is missing or hidden from the daemon. This blocks."""
    try:
        file = os.stat(part.path)
    except OSError:
        return None
    status: tuple[int, ...] = (file.st_ino, file.st_size, file.st_ctime_ns)
    matches = False
    with suppress(OSError):
        record = os.stat(record_path(part.path))
        status += (record.st_ctime_ns,)
        matches = record.st_mtime_ns == file.st_mtime_ns
    if previous and previous.status == status:
        return previous
    digest = None
    with suppress(OSError):
        digest = part_digest(read_small_file(part.path) or b"", part.marker)
        written = decode_record(read_small_file(record_path(part.path)) or b"")
        matches = written.get(part.marker) == Written(part.source, digest)
    return _Reading(status, file.st_mtime_ns, digest, matches)


class FileWatcher:
    """Watches the files of one `members` handler. It is in `watchers`, with those of the others, while it runs."""

    def __init__(self, watchers: list[FileWatcher], record: HandlerRecord) -> None:
        self._watchers = watchers
        self._record = record
        self._parts: list[GeneratedPart] = []
        self._has_run = trio.Event()
        self._is_paused = False
        self._as_recorded: set[GeneratedPart] = set()  # The last run has left these parts as render wrote them.
        self._hidden: set[str] = set()  # The log has named these files.

    def pause(self) -> None:
        """Note that the script starts. Its files are not compared until it has succeeded."""
        self._is_paused = True
        self._record.clear("changed")

    def watch(self, output: bytes) -> None:
        """From now on, watch the parts that this output of a successful run names."""
        self._parts = parts_in_output(output)
        self._is_paused = False
        self._has_run.set()
        self._report_clashes()

    async def run(self) -> None:
        """Watch until cancelled."""
        self._watchers.append(self)
        try:
            while True:
                await self._has_run.wait()
                self._has_run = trio.Event()
                self._record.clear("changed")
                await self._poll(await self._read_after_run())
        finally:
            self._watchers.remove(self)
            self._record.clear("changed", "clash")
            self._report_clashes()

    async def _read_after_run(self) -> dict[GeneratedPart, _Reading]:
        """Return the state of the parts that the daemon can see."""
        found = await self._read_all(dict.fromkeys(self._parts))
        hidden = {part.path for part, reading in found.items() if not reading}
        for path in sorted(hidden - self._hidden):
            log.info("generated file not watched, because the daemon cannot see it path=%r", path)
        self._hidden = hidden
        return {part: reading for part, reading in found.items() if reading}

    async def _poll(self, after_run: dict[GeneratedPart, _Reading]) -> None:
        """Compare the parts with their right state, until the next run has ended."""
        right = {
            part: reading
            for part, reading in after_run.items()
            if reading.matches_record or part not in self._as_recorded
        }
        self._as_recorded = {part for part, reading in after_run.items() if reading.matches_record}
        latest: dict[GeneratedPart, _Reading | None] = dict(after_run)
        while True:
            with trio.move_on_after(VERIFY_S if latest else inf):
                await self._has_run.wait()
                return
            latest = await self._read_all(latest)
            changed = set()
            for part, reading in latest.items():
                if reading and (reading.matches_record or (part in right and reading.has_same_text(right[part]))):
                    right[part] = reading
                else:
                    changed.add(part.path)
            changed -= self._clashing_paths()
            if changed and not self._is_paused:
                failure = f"wrote {_listed(changed)}, which another program has changed"
                self._record.report("changed", failure, _REPAIR, after_s=GRACE_S)
            else:
                self._record.clear("changed")

    async def _read_all(self, previous: dict[GeneratedPart, _Reading | None]) -> dict[GeneratedPart, _Reading | None]:
        if previous:
            with suppress(OSError):  # No thread could be started.
                return await in_thread(lambda: {part: _read(part, reading) for part, reading in previous.items()})
        return previous

    def _report_clashes(self) -> None:
        """Bring the clashes of all handlers up to date."""
        for watcher in self._watchers:
            if paths := watcher._clashing_paths():
                failure = f"and another render command overwrite each other in {_listed(paths)}, for lack of --marker"
                watcher._record.report("clash", failure, advise(MARKER_ADVICE))
            else:
                watcher._record.clear("clash")

    def _clashing_paths(self) -> set[str]:
        """Return the files in which another command writes the same part. A script may reuse a whole file."""
        others = [part for watcher in self._watchers if watcher is not self for part in watcher._parts]
        blocks = [part for part in self._parts if part.marker != WHOLE]
        pairs = chain(product(self._parts, others), combinations(blocks, 2))
        return {part.path for part, other in pairs if part.clashes_with(other)}


def _listed(paths: set[str]) -> str:
    return printable(first_few(sorted(paths)))
