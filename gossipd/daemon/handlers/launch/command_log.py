"""Logs the start and the result of a signed query, with the journal fields of which ctl/history.py makes one line."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable

from gossipd.base.text import to_text
from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch.launcher import Finish
from gossipd.daemon.handlers.launch.log_text import LOGGED_NAME_MAX
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.daemon.handlers.signatures.claim import Claim
from gossipd.daemon.log.fields import journal_fields
from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.copy_script import CopyStep, is_unchanged
from gossipd.model.health import history
from gossipd.model.signatures.statement import run_id_of

_COPY_RESULT = re.compile(rb"^(created|replaced|unchanged) /", re.MULTILINE)

log = logging.getLogger("gossipd.handlers")


class CommandLog:
    """One run. The steps of a large copy share an ID: the first has the start, and the one that ends it the result."""

    def __init__(self, handler: Handler, claim: Claim, signer: str, query_name: str, text: CommandText | None) -> None:
        """`text` is None for other queries than exec."""
        self._command = text.brief() if text else f"query {query_name[:LOGGED_NAME_MAX]}"
        self._copy_step = text.copy_step if text else None
        self._node = claim.node
        self._id = run_id_of(claim.signature)
        self._signer = signer
        self._user = handler.user

    def log_start(self) -> None:
        if self._copy_step not in (CopyStep.PIECE, CopyStep.INSTALL):
            fields = self._fields(history.COMMAND)
            log.info("command started %r signer=%r id=%s", self._command, self._signer, self._id, extra=fields)

    def log_end(self, result: str) -> None:
        log.info("command ended result=%r id=%s", result, self._id, extra=self._fields(history.COMMAND_OVER, result))

    async def finish(self, finish: Finish, timeout_s: float, on_near_timeout: Callable[[], None]) -> ProcessResult:
        """Wait for the result, and log it."""
        result = await finish(timeout_s, on_near_timeout)
        step = self._copy_step
        goes_on = step is CopyStep.PIECE or (step is CopyStep.OFFER and not is_unchanged(result.output))
        if not (goes_on and result.succeeded):
            copied = _COPY_RESULT.search(result.output) if step and result.succeeded else None
            self.log_end(f"file {to_text(copied[1])}" if copied else result.in_words(with_duration=True))
        return result

    def _fields(self, kind: str, result: str = "") -> dict[str, object]:
        return journal_fields(
            [self._node],
            kind,
            GOSSIPD_ID=self._id,
            GOSSIPD_SIGNER=self._signer,
            GOSSIPD_USER=self._user,
            GOSSIPD_COMMAND=self._command,
            GOSSIPD_RESULT=result,
        )
