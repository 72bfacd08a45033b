"""The log lines about RPC clients. The server limits each kind to one line per second."""

from __future__ import annotations

from enum import Enum

from gossipd.daemon.health.faults import Fault
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause


class NoticeKind(Enum):
    """What has gone wrong. The value is the start of its log line, and is Serf's text for the first two kinds."""

    BAD_REQUEST = "Failed to evaluate request"
    COMMAND_BEFORE_AUTH = "Client sending commands before auth"
    TOO_MUCH_BEFORE_AUTH = "Closing client that sent too much before auth"
    NOT_READING = "Closing client that does not read"
    INTERNAL_ERROR = "Closing client after an internal error"
    EVENTS_DROPPED = "Dropping events of a slow client"
    LOG_LINES_DROPPED = "Dropping log lines of a slow client"
    ACCEPT_FAILED = "Cannot accept clients"
    TOO_MANY_CLIENTS = "Too many clients, refusing one"

    def line(self, detail: str) -> str:
        """Return the log line. `detail` names the client or the error, and may be empty."""
        return f"{self.value}: {detail}" if detail else self.value


ERRORS = (NoticeKind.BAD_REQUEST, NoticeKind.TOO_MUCH_BEFORE_AUTH, NoticeKind.INTERNAL_ERROR)
"""The kinds that are logged as errors. The others are warnings."""

_ADVICE = advise("to see which process it is, run:", command("journalctl -eu gossipd"))
FAULTS = {
    NoticeKind.EVENTS_DROPPED: Fault(
        TroubleCause.RESOURCES, "slow client", "an RPC client reads too slowly and misses events", _ADVICE
    ),
    NoticeKind.TOO_MANY_CLIENTS: Fault(
        TroubleCause.RESOURCES, "too many clients", "RPC clients are refused, as too many are connected", _ADVICE
    ),
}
"""The kinds that are also troubles of this machine, because a program that relies on the daemon misses something."""
