"""Runs the command of a service or of a [[check]], in the same way as a handler."""

from __future__ import annotations

import trio

from gossipd.base.text import to_bytes
from gossipd.config.handlers import Handler
from gossipd.core.event_filters import CHECK
from gossipd.daemon.handlers.launch.launcher import Launcher
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.handlers.launch.user import HandlerError
from gossipd.errors import GossipdError

RESULT_GRACE_S = 10.0  # The handler service may need this much longer than a command's timeout to start and reply.
DETAIL_LENGTH_MAX = 200  # This many characters of a command's output are logged.


class CannotCheck(GossipdError):
    """A check could not be performed, which says nothing about its subject."""


async def run_command(script: Handler, variables: dict[str, str], launcher: Launcher) -> ProcessResult:
    """Raises CannotCheck if the command cannot be started, or its result is unknown."""
    environment = {name.encode(): to_bytes(value) for name, value in {"SERF_EVENT": CHECK, **variables}.items()}
    with trio.move_on_after(script.timeout_s + RESULT_GRACE_S):
        try:
            finish = await launcher.start(script, environment, b"")
            return await finish(script.timeout_s, lambda: None)
        except HandlerError as error:
            raise CannotCheck(str(error)) from None
    raise CannotCheck("gossipd-handlers.service does not reply; run: journalctl -eu gossipd-handlers")
