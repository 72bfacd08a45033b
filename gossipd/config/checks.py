"""Defines a check that belongs to no service."""

from __future__ import annotations

from dataclasses import dataclass
from shlex import quote

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import CHECK

CHECKS_MAX = 100
ERRORS_BYTES_MAX = 1000
"""This much of the end of a command's standard error is kept."""
ERRORS_MARK = b"\0"
"""In the output of `Check.script`, this separates the command's standard output from its standard error."""

# A launcher merges both streams, but an error message must never be taken for a status line: it may quote a password.
_SEPARATED = r"""exec 3>&1
status=$({ { /bin/sh -c %s 2>&1 >&3 3>&- 4>&-; echo $? >&4; } | printf '\000%%s' "$(tail -c %d)" >&3; } 4>&1)
exit "${status:-3}"
"""


@dataclass(frozen=True, slots=True)
class Check:
    """One [[check]] table."""

    name: str
    run: str  # a command for /bin/sh -c
    user: str = ""  # empty means the daemon's own user
    interval_s: float = 60.0
    timeout_s: float = 30.0
    fall: int = 2

    @property
    def script(self) -> Handler:
        """`run` as a handler, which no event matches."""
        return Handler(((CHECK, ""),), _SEPARATED % (quote(self.run), ERRORS_BYTES_MAX), self.timeout_s, user=self.user)
