"""Runs handlers as children of this process."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping

from gossipd.config.handlers import Handler
from gossipd.core.guard import Guard
from gossipd.daemon.handlers.environment import RPC, inherited
from gossipd.daemon.handlers.process import Child, ProcessResult
from gossipd.daemon.handlers.user import HandlerError, User

Finish = Callable[[float, Callable[[], None]], Awaitable[ProcessResult]]
"""Waits until a run has ended, see `Child.finish`. Raises HandlerError."""


class LocalLauncher:
    """In the sandbox and with the environment of this process. `Remote` does it in another way."""

    outlives_daemon = False
    """Do scripts run on after the daemon's end?"""

    def __init__(self, rpc: str = "") -> None:
        """`rpc`: the daemon's address for gossipctl."""
        self._environment = inherited(os.environb) | ({RPC: os.fsencode(rpc)} if rpc else {})

    def check(self, handler: Handler) -> None:
        """Raises HandlerError if its script can never run."""
        if handler.user:
            User(handler.user).launcher()

    async def accept_settings(self) -> None:
        """The daemon has accepted its settings files as they are now. Raises HandlerError."""

    async def start(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes = b""
    ) -> Finish:
        """`token`: of the query whose sender wants the result. Raises HandlerError."""
        user = User(handler.user) if handler.user else None
        environment = {**self._environment, **(user.variables if user else {}), **variables}
        try:
            return Child(handler.script, environment, stdin, user=user).finish
        except (OSError, ValueError) as error:  # no memory, no descriptors, too large, a NUL in a name
            raise HandlerError(str(error)) from None

    async def reported(self, token: bytes) -> None:
        """The result for this query was sent."""

    async def take_over(self, report: Callable[[bytes, ProcessResult | None], None], guard: Guard) -> None:
        """Queries whose scripts a former daemon began: `report(token, outcome)`, with None while these run."""
