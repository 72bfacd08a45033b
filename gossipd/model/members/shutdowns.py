"""What a member reports to a rolling run about a shutdown that lies ahead of its machine."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import NamedTuple

_TEXT = re.compile(rb"([a-z-]{1,15}),(\d{1,11}),(\d{1,20})(?:,.*)?", re.DOTALL)  # A later version may append fields.


class ShutdownState(StrEnum):
    """The values appear in messages."""

    NONE = "none"
    SCHEDULED = "scheduled"  # as by `shutdown -r +1`
    QUEUED = "queued"  # systemd is stopping the machine's units, and has not reached gossipd yet


class Shutdown(NamedTuple):
    """The state of one machine."""

    state: ShutdownState
    due: int = 0  # When a scheduled shutdown begins, in Unix seconds, or 0 if that is unknown.
    version: int = 0  # This changes whenever a shutdown is scheduled, even for the same time.

    def encode(self) -> bytes:
        return f"{self.state},{self.due},{self.version}".encode()

    @staticmethod
    def decode(text: bytes | None) -> Shutdown | None:
        """Return the report in a member's response, or None if it has none that this version can read."""
        fields = _TEXT.fullmatch(text or b"")
        if fields is None or fields[1].decode() not in list(ShutdownState):
            return None
        return Shutdown(ShutdownState(fields[1].decode()), int(fields[2]), int(fields[3]))


NO_SHUTDOWN = Shutdown(ShutdownState.NONE)
