"""Defines a service of this machine and how it is checked."""

from __future__ import annotations

from dataclasses import dataclass

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import CHECK

CHECK_INTERVAL_S = 1.0
"""The default pause between two checks."""
CHECK_TIMEOUT_MIN_S = 2.0
"""A check may take as long as its interval, but at least this long."""


@dataclass(frozen=True, slots=True)
class Service:
    """One [[service]] table. Without `http` and `run`, the check is a TCP connection."""

    name: str
    port: int
    http: str = ""  # the path to GET
    run: str = ""  # a command for /bin/sh -c
    user: str = ""  # the user to run the command as; empty means the daemon's own user
    unit: str = ""  # the name of a systemd service, without ".service"
    interval_s: float = CHECK_INTERVAL_S

    @property
    def timeout_s(self) -> float:
        """The time limit for one check."""
        return max(self.interval_s, CHECK_TIMEOUT_MIN_S)

    @property
    def script(self) -> Handler:
        """`run` as a handler, which no event matches. Checks are started in the same way as handlers."""
        return Handler(((CHECK, ""),), self.run, self.timeout_s, user=self.user)
