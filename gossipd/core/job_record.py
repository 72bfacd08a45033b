"""What the members with one `once` handler for events know of its runs. Copies merge in any order."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import NamedTuple

from gossipd.core.events import UserEvent
from gossipd.core.serf.event_history import event_id
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError

EVENTS_MAX = 512  # By default, a member that returns catches up on no more events than this.
TEXT_MAX = 1024
DIGEST_LENGTH_MAX = 40
TIME_MAX = 2**53


class LastRun(NamedTuple):
    time: int = 0  # Unix milliseconds, but later than all that its member knew of, whatever the clocks say.
    member: str = ""
    failure: str = ""  # Such as "timed out". It is empty after a success or a reset.


def job_digest(event: UserEvent) -> str:
    """Return a text that is equal for events with one name and payload. One without a payload equals only itself."""
    ltime, digest = event_id(replace(event, ltime=0) if event.payload else event)
    return f"{digest.hex()}{ltime or ''}"


class JobRecord:
    def __init__(self) -> None:
        self.started: dict[str, int] = {}  # The times of the runs of a `unique` handler, by `job_digest`.
        self.last = LastRun()
        self.running_since = 0  # The start of such a run on this member, until it has a result.

    def note_start(self, digest: str, wall_time: float) -> None:
        self.running_since = self._next_time(wall_time)
        self._add({digest: self.running_since})

    def note_end(self, member: str, failure: str, wall_time: float) -> None:
        self.last = LastRun(self._next_time(wall_time), member, failure)

    def note_late_end(self, member: str, failure: str) -> None:
        """Record the end of the previous daemon's run. Whatever other members have run since its start is later."""
        own_time = self.last.time + 1 if self.last.member == member else 0
        self.last = max(self.last, LastRun(max(self.running_since, own_time), member, failure))

    def encode(self) -> bytes:
        return json.dumps({"started": self.started, "last": self.last, "running": self.running_since}).encode()

    def merge(self, encoded: bytes, is_from_peer: bool = False) -> None:
        """Add what another copy knows. Raises WireError, and then changes nothing."""
        try:
            fields = json.loads(encoded)
            time, member, failure = fields["last"]
            last = LastRun(int(time) % TIME_MAX, str(member)[:TEXT_MAX], str(failure)[:TEXT_MAX])
            running_since = int(fields["running"]) % TIME_MAX
            self._add({key[:DIGEST_LENGTH_MAX]: int(at) % TIME_MAX for key, at in fields["started"].items()})
        except (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            raise WireError(BAD_FIELD, "record of a job") from None
        self.last = max(self.last, last)
        if not is_from_peer:
            self.running_since = running_since

    def _add(self, started: dict[str, int]) -> None:
        self.started = dict(sorted((started | self.started).items(), key=lambda item: item[1])[-EVENTS_MAX:])

    def _next_time(self, wall_time: float) -> int:
        return 1 + max(int(wall_time * 1000), self.last.time, *self.started.values())
