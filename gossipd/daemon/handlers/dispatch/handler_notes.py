"""The file in which a daemon tells the next one which handlers it had, and for which events they have failed."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from math import inf
from typing import Any, NamedTuple

import trio

from gossipd.core.jobs.failed_runs import FailedRuns
from gossipd.core.jobs.table import SECONDS_MAX
from gossipd.core.serf.lamport import LTIME_LIMIT
from gossipd.core.wire.codec import NAME_MAX
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.daemon.handlers.dispatch.edits import Identity
from gossipd.daemon.state.record_file import RecordFile
from gossipd.errors import WireError
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text

FILE_SUFFIX = "handlers"
RETRY_S = 10.0  # A write that has failed is repeated after this time.


class Failure(NamedTuple):
    """How the last run of a handler for one event name, or one kind of member event, has failed."""

    outcome: str  # Such as "exited with status 3".
    at: int  # Unix seconds.
    ltime: int = 0  # For a run that was lost, the events below this Lamport time count as earlier after a restart.
    order: int = 0  # The position of the run among those of this process. It is not stored.
    runs: FailedRuns = FailedRuns()
    first_at: int = 0  # When the first run in a row has failed, if that is known.


@dataclass(slots=True)
class Note:
    """What is stored about one handler for user events, member events or troubles."""

    identity: Identity
    alerts_key: str = ""  # This names the ledger of a `trouble` handler.
    earlier_scripts: list[str] = field(default_factory=list)  # The snapshot may have runs under these digests too.
    failures: dict[str, Failure] = field(default_factory=dict)  # The latest is last. See event_failures.py.
    # For each event name, the Lamport time of the last unfinished run for which the snapshot may have no room.
    unsaved: dict[str, int] = field(default_factory=dict)


class HandlerNotes:
    """Has the notes of the previous daemon after `load`, until they are replaced with those of this one."""

    def __init__(self, snapshot_path: str) -> None:
        self.notes: list[Note] = []
        self.was_stored = False  # This stays False after an upgrade from version 0.4, which has no such file.
        self.file = RecordFile(self, FILE_SUFFIX, snapshot_path, "earlier failures of handlers are unknown")
        self._changed = trio.Event()
        self._is_stopped = False

    def save_soon(self) -> None:
        self._changed.set()

    async def keep_saved(self) -> None:
        """Write the file after each `save_soon`, until `stop` is called."""
        while not self._is_stopped:
            with trio.move_on_after(inf if self.file.is_current() else RETRY_S):
                await self._changed.wait()
            self._changed = trio.Event()
            await self.file.save()

    def stop(self) -> None:
        self._is_stopped = True
        self._changed.set()

    def encode(self) -> bytes:
        return json.dumps({"handlers": [_fields_of(note) for note in self.notes]}).encode()

    def merge(self, encoded: bytes) -> None:
        """Take the notes from a file. Raises WireError, and then changes nothing."""
        try:
            self.notes = [_read_note(fields) for fields in json.loads(encoded)["handlers"]]
        except JSON_ERRORS:
            raise WireError(BAD_FIELD, "notes about handlers") from None
        self.was_stored = True


def _fields_of(note: Note) -> dict[str, object]:
    return {
        "events": note.identity.events,
        "script": note.identity.script,
        "alerts": note.alerts_key,
        "earlier": note.earlier_scripts,
        "failures": [[name, failure.outcome, failure.at, failure.ltime] for name, failure in note.failures.items()],
        "runs": {name: failure.runs for name, failure in note.failures.items()},
        "starts": {name: failure.first_at for name, failure in note.failures.items()},
        "unsaved": note.unsaved,
    }


def _read_note(fields: dict[str, Any]) -> Note:
    runs = {name: FailedRuns.read(values) for name, values in fields.get("runs", {}).items()}
    failures = {
        _text(name): Failure(
            _text(outcome),
            read_number(at, SECONDS_MAX),
            read_number(ltime, LTIME_LIMIT + 1),
            runs=runs.get(name, FailedRuns()),
            first_at=read_number(fields.get("starts", {}).get(name, 0), SECONDS_MAX),
        )
        for name, outcome, at, ltime in fields["failures"] + fields.get("members", [])  # Version 0.6 stores both.
    }
    return Note(
        Identity(_text(fields["events"]), _text(fields["script"])),
        _text(fields["alerts"]),
        [_text(script) for script in fields["earlier"]],
        failures,
        {_text(name): read_number(ltime, LTIME_LIMIT) for name, ltime in fields["unsaved"].items()},
    )


def _text(value: object) -> str:
    return read_text(value, NAME_MAX)
