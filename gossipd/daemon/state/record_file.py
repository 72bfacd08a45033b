"""Keeps a record in a file, such as the ledger of a `trouble` handler, the job table or the failures of checks."""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from typing import Protocol

import trio

from gossipd.daemon.state.files import read_small_file, replace_file
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from gossipd.daemon.system.threads import in_thread
from gossipd.errors import WireError
from gossipd.files.writer import remove_file

READ_WAIT_S = 10.0  # A disk that hangs holds the first alert up for this long.

log = logging.getLogger("gossipd.handlers")


class Storable(Protocol):
    def encode(self) -> bytes: ...
    def merge(self, encoded: bytes, /) -> object: ...


class RecordFile:
    """The file of a record, which lies next to the snapshot. Without a snapshot, there is none."""

    def __init__(
        self, record: Storable, suffix: str, snapshot_path: str, loss: str = "alerts or jobs may be repeated"
    ) -> None:
        """`loss` says what follows if the file cannot be read."""
        self._record = record
        self._loss = loss
        self._snapshot_path = snapshot_path
        self._path = self._path_for(suffix)
        self._saved_path = self._path  # This differs from `_path` between a `move` and the next write.
        self._saved = record.encode()
        self._turn = trio.Lock()
        self._write_lock = threading.Lock()  # A write that hangs leaves its thread behind.

    def _path_for(self, suffix: str) -> str:
        return f"{self._snapshot_path}.{suffix}" if self._snapshot_path else ""

    def move(self, suffix: str) -> None:
        """Have the next `save` give the file another name."""
        self._path = self._path_for(suffix)

    async def load(self) -> None:
        """Merge the file into the record. After a `move`, which the previous process may have made too, both count."""
        for path in filter(None, dict.fromkeys((self._saved_path, self._path))):
            try:
                with trio.move_on_after(READ_WAIT_S):
                    if encoded := await in_thread(read_small_file, path):
                        self._record.merge(encoded)
                        self._saved = encoded
            except (OSError, WireError) as error:
                log.warning("ignoring %s, so %s error=%r", path, self._loss, str(error))

    def is_current(self) -> bool:
        return not self._path or self._is_saved(self._record.encode())

    async def save(self) -> None:
        """Write the file if it is out of date. Errors are ignored, because the snapshot next to it reports them."""
        if self.is_current() and not self._turn.locked():
            return
        with trio.CancelScope(deadline=trio.current_time() + DISK_WAIT_S, shield=True), suppress(OSError):
            async with self._turn:
                if not self._is_saved(encoded := self._record.encode()) and not self._write_lock.locked():
                    await in_thread(self._write, self._path, encoded)

    def _is_saved(self, encoded: bytes) -> bool:
        return encoded == self._saved and self._path == self._saved_path

    def _write(self, path: str, encoded: bytes) -> None:
        with self._write_lock:
            replace_file(path, encoded, 0o600)
            self._saved = encoded
            former_path = self._saved_path
            self._saved_path = path
            if former_path != path:  # If the edit were undone during a stop, that file would repeat old alerts.
                remove_file(former_path)
