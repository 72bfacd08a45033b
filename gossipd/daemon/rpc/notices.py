"""The problems with RPC clients that the daemon logs. The server limits each kind to one line per second."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from gossipd.daemon.health.faults import Fault
from gossipd.model.advice import advise, command
from gossipd.model.troubles import TroubleCause


class Problem(Enum):
    """A kind of problem. The value is the start of its log line, and is Serf's text for the first two kinds."""

    BAD_REQUEST = "Failed to evaluate request"
    COMMAND_BEFORE_AUTH = "Client sending commands before auth"
    TOO_MUCH_BEFORE_AUTH = "Closing client that sent too much before auth"
    NOT_READING = "Closing client that does not read"
    INTERNAL_ERROR = "Closing client after an internal error"
    EVENTS_DROPPED = "Dropping events of a slow client"
    LOG_LINES_DROPPED = "Dropping log lines of a slow client"
    ACCEPT_FAILED = "Cannot accept clients"
    TOO_MANY_CLIENTS = "Too many clients, refusing one"


_ADVICE = advise("to see which process it is, run:", command("journalctl -eu gossipd"))
FAULTS = {
    Problem.EVENTS_DROPPED: Fault(TroubleCause.RESOURCES, "an RPC client reads too slowly and misses events", _ADVICE),
    Problem.TOO_MANY_CLIENTS: Fault(
        TroubleCause.RESOURCES, "RPC clients are refused, as too many are connected", _ADVICE
    ),
}
"""The problems that are also troubles of this machine, because a program that relies on the daemon misses something."""


@dataclass(frozen=True, slots=True)
class Notice:
    """One occurrence of a problem. `detail` names the client or the error, and `str()` gives the log line."""

    problem: Problem
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.problem.value}: {self.detail}" if self.detail else self.problem.value


LogNotice = Callable[[int, Notice], None]
"""Logs a notice at the given log level."""
