"""Saves the members' labels across restarts, and reports those that do not arrive.

An instance may stay in use while its member is gone, and cannot be asked. The file lies next to the snapshot, and has
one blob in each line, in base64. A blob is found by its hash, so a damaged line can never pass for a member's labels.
"""

from __future__ import annotations

import logging
from base64 import b64decode, b64encode
from collections.abc import Iterable
from contextlib import suppress

import trio

from gossipd.core.api.label_store import STORED_BYTES_MAX, LabelStore
from gossipd.core.services.labels import LABELS_BYTES_MAX
from gossipd.daemon.api.current_directory import ApiView
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.member_list_readiness import RETURN_TIMEOUT_S
from gossipd.daemon.state.files import FILE_MODE, read_small_file, replace_file
from gossipd.daemon.state.snapshot import DISK_WAIT_S
from gossipd.daemon.state.write_faults import write_fault
from gossipd.daemon.system.threads import in_thread
from gossipd.model.health.troubles import TroubleCause, details_advice, first_few

SUFFIX = ".labels"  # The file's path is that of the snapshot, with this suffix.
SAVE_PAUSE_S = 1.0
MISSING_GRACE_S = 10.0  # Labels may be missing for this long before it is a fault.

log = logging.getLogger("gossipd.api")


class LabelsFile:
    """The file with the blobs of a `LabelStore`."""

    def __init__(self, engine: Engine, labels: LabelStore, snapshot_path: str) -> None:
        """Read the file into `labels`. This blocks."""
        self._engine = engine
        self._labels = labels
        self._path = snapshot_path + SUFFIX
        self._lock = trio.Lock()
        for line in self._read().split():
            with suppress(ValueError):
                labels.restore(b64decode(line)[:LABELS_BYTES_MAX])
        self._saved_version = labels.version

    async def save_changes(self) -> None:
        """Rewrite the file after changes, until cancelled."""
        while True:
            await self._engine.wait_until(lambda: self._labels.version != self._saved_version)
            await self._save()
            await trio.sleep(SAVE_PAUSE_S)

    async def flush(self) -> None:
        with trio.move_on_after(DISK_WAIT_S):
            await self._save()

    async def _save(self) -> None:
        async with self._lock:
            version = self._labels.version
            if version == self._saved_version:
                return
            try:
                await in_thread(self._write, list(self._labels.stored.values()))
            except OSError as error:
                self._engine.faults.report(self, write_fault(self._path, error))
            else:
                self._saved_version = version
                self._engine.faults.clear(self)

    def _read(self) -> bytes:
        try:
            return read_small_file(self._path, 2 * STORED_BYTES_MAX) or b""
        except OSError as error:
            log.warning("cannot read the saved labels, fetching them anew path=%s error=%r", self._path, error.strerror)
            return b""

    def _write(self, blobs: Iterable[bytes]) -> None:
        replace_file(self._path, b"".join(b64encode(blob) + b"\n" for blob in blobs), FILE_MODE)


async def drop_unclaimed(engine: Engine, labels: LabelStore, view: ApiView) -> None:
    """Drop the saved blobs that no member needs, once the departed members of the snapshot are listed again."""
    while view.doubts.is_uncertain:
        await trio.sleep(RETURN_TIMEOUT_S)
    await trio.sleep(RETURN_TIMEOUT_S)
    engine.run_in_core(lambda now, out: labels.drop_unclaimed())


def poll_missing(engine: Engine, labels: LabelStore, view: ApiView) -> None:
    """Report a fault while the labels of an instance that is in use cannot be fetched."""
    by_node = view.directory.by_node
    reasons = {name: why for name, why in labels.failures() if any(one.used for one in by_node.get(name, {}).values())}
    if names := sorted(reasons):
        reason = f"the API lacks the current labels of {first_few(names)}: {reasons[names[0]]}"
        fault = Fault(TroubleCause.SUBSYSTEM, "labels", reason, details_advice(names[0]))
        engine.faults.report(labels, fault, after_s=MISSING_GRACE_S)
    else:
        engine.faults.clear(labels)
