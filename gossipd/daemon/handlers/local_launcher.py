"""Runs scripts as children of this process."""

from __future__ import annotations

import os
from collections.abc import Mapping

from gossipd.config.handlers import Handler
from gossipd.core.guard import Guard
from gossipd.daemon.handlers.environment import RPC_VARIABLE, inheritable_variables
from gossipd.daemon.handlers.launcher import Finish, Launcher, ReportResult
from gossipd.daemon.handlers.process import ScriptProcess
from gossipd.daemon.handlers.user import HandlerError, User


class LocalLauncher(Launcher):
    """A launcher whose scripts share this process's sandbox and environment.

    The handler service uses it, and so does a daemon that runs without the service.
    """

    outlives_daemon = False

    def __init__(self, rpc_address: str = "") -> None:
        """Scripts receive `rpc_address`, unless it is empty, as the address at which gossipctl reaches the daemon."""
        self._environment = inheritable_variables(os.environb)
        if rpc_address:
            self._environment[RPC_VARIABLE] = os.fsencode(rpc_address)

    def check(self, handler: Handler) -> None:
        """Raise HandlerError if the handler's user does not exist, or if this process may not switch to that user."""
        if handler.user:
            User(handler.user).command_prefix()

    def unavailable_reason(self) -> str:
        """Return "", because this launcher depends on no other program."""
        return ""

    async def watch_availability(self) -> None:
        """Do nothing, because this launcher is always available."""

    async def accept_settings(self) -> None:
        """Do nothing, because this launcher does not read the settings files."""

    async def start(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes = b""
    ) -> Finish:
        """Start the script as a child process, and return a function that waits for it. Raises HandlerError."""
        user = User(handler.user) if handler.user else None
        user_variables = user.variables if user else {}
        environment = {**self._environment, **user_variables, **variables}
        try:
            return ScriptProcess(handler.script, environment, stdin, user=user).finish
        except (OSError, ValueError) as error:
            # Memory or descriptors have run out, or the environment is too large or contains a NUL.
            raise HandlerError(str(error)) from None

    async def discard_result(self, token: bytes) -> None:
        """Do nothing, because this launcher keeps no results."""

    async def resume_queries(self, report: ReportResult, guard: Guard) -> None:
        """Do nothing, because the scripts of a previous daemon ended with it."""
