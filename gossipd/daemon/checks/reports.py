"""Gets the last results of a member's checks. Only failures are gossiped, so another member is asked by TCP."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import trio

from gossipd.base.text import printable
from gossipd.core.serf.ledger_exchange import PACKED_BYTES_MAX, SharedLedger
from gossipd.core.verdicts.table import TEXT_BYTES_MAX
from gossipd.daemon.engine import Engine
from gossipd.errors import CommandError
from gossipd.model.health.checks import CheckReport, CheckState
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text

EXCHANGE_KEY = "checks:"  # No handler's key has a colon.
SECONDS_MAX = 2**38  # A certificate may end in the year 9999.


class CheckReports:
    def __init__(self, engine: Engine, *sources: Callable[[], list[CheckReport]]) -> None:
        self._engine = engine
        self._sources = sources
        engine.node.ledger_exchange.responders[EXCHANGE_KEY] = self._respond

    async def of(self, name: str) -> list[CheckReport]:
        """Return the reports of a member, or with "" of this node. Raises CommandError."""
        node = self._engine.node
        if name in ("", node.name):
            return self._own_reports()
        member = node.member(name)
        if member is None:
            raise CommandError(f"there is no member named {name!r}")
        if not node.host.is_active(name):
            raise CommandError(f"{name} is not alive, so its checks are unknown")
        send, receive = trio.open_memory_channel[SharedLedger | None](1)
        request = SharedLedger(EXCHANGE_KEY)
        self._engine.run_in_core(
            lambda now, out: node.ledger_exchange.start(member, request, send.send_nowait, now, out)
        )
        reply = await receive.receive()
        if reply is None or reply.is_busy:
            raise CommandError(f"{name} does not respond by TCP, or is busy")
        if not reply.handler:
            raise CommandError(f"{name} runs Serf, which has no checks")
        try:
            return [_read_report(row) for row in json.loads(reply.ledger)]
        except JSON_ERRORS:
            raise CommandError(f"{name} has sent an invalid list of checks") from None

    def _own_reports(self) -> list[CheckReport]:
        failing = {verdict.subject for verdict in self._engine.node.verdicts.own_failures()}
        return [one._replace(is_trouble=one.name in failing) for source in self._sources for one in source()]

    def _respond(self, request: SharedLedger) -> SharedLedger:
        reports = self._own_reports()
        length_max = PACKED_BYTES_MAX
        while len(encoded := json.dumps([_row(one, length_max) for one in reports]).encode()) > PACKED_BYTES_MAX:
            length_max //= 2
            if not length_max:
                break
        return SharedLedger(EXCHANGE_KEY, encoded)


def _row(report: CheckReport, length_max: int) -> list[object]:
    """Return all but the private output."""
    texts = report.text, report.last_failure_text
    text, failure = (one if len(one) <= length_max else one[:length_max] + "..." for one in texts)
    last_run, expires, last_failure = int(report.last_run), int(report.expires), int(report.last_failure)
    return [report.name, report.state, text, last_run, report.is_trouble, expires, last_failure, failure]


def _read_report(row: Any) -> CheckReport:
    name, state, text, last_run, is_trouble, expires, last_failure, failure, *_ = row
    return CheckReport(
        printable(read_text(name, TEXT_BYTES_MAX)),
        CheckState(state),
        read_text(text, PACKED_BYTES_MAX),
        read_number(last_run, SECONDS_MAX),
        bool(is_trouble),
        read_number(expires, SECONDS_MAX),
        last_failure=read_number(last_failure, SECONDS_MAX),
        last_failure_text=read_text(failure, PACKED_BYTES_MAX),
    )
