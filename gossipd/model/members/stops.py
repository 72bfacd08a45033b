"""The kinds of stops: what a member that leaves says about the rest of its machine."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import NamedTuple

STOP_TEXT_MAX = 48
"""The length of the longest text that `Stop.decode` accepts."""

_TEXT = re.compile(rb"(\d{1,19}),([a-z-]{0,15}),(\d{1,12})")


class StopKind(StrEnum):
    """The values appear in messages, in the snapshot and in JSON."""

    NONE = ""  # An ordinary leave: for good, forced, or by a process that does not know what its machine is doing.
    DAEMON = "daemon"  # Only gossipd stops, so its services probably keep running.
    REBOOT = "reboot"
    POWEROFF = "poweroff"


class Stop(NamedTuple):
    """The kind of the leave with the Lamport time `ltime`. Of two records about a member, the greater one counts.

    The time is kept apart from the member's status time, which Serf's agents raise in each push/pull.
    """

    ltime: int = 0
    kind: str = StopKind.NONE  # A kind that only a later version knows is passed on, and has no effect.
    timeout_s: int = 0  # After a reboot, the member should be back within this time.

    def encode(self) -> bytes:
        return f"{self.ltime},{self.kind},{self.timeout_s}".encode()

    @staticmethod
    def decode(text: object) -> Stop:
        """Return the record in a value from a peer or a file, or NO_STOP if it is invalid."""
        fields = _TEXT.fullmatch(text) if isinstance(text, bytes) else None
        return Stop(int(fields[1]), fields[2].decode(), int(fields[3])) if fields else NO_STOP


NO_STOP = Stop()
