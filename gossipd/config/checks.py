"""Defines a check that belongs to no service."""

from __future__ import annotations

from dataclasses import dataclass

from gossipd.config.handlers import Handler
from gossipd.core.event_filters import CHECK

CHECKS_MAX = 100


@dataclass(frozen=True, slots=True)
class Check:
    """One [[check]] table."""

    name: str
    run: str  # as a handler's script
    user: str = ""  # empty means the daemon's own user
    interval_s: float = 60.0
    timeout_s: float = 30.0
    fall: int = 2

    @property
    def script(self) -> Handler:
        """`run` as a handler, which no event matches."""
        return Handler(((CHECK, ""),), self.run, self.timeout_s, user=self.user)
