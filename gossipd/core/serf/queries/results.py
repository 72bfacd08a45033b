"""How the scripts of a query are doing, for its sender.

While they run, acks say so. When they have ended, the last message has the first failure with the end of its output, or
else the response. These are extra keys of gossipd, and only for queries that ask for them.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, replace
from itertools import chain, repeat

from gossipd.core.commands import Report, ScriptResult
from gossipd.core.effects import Effect
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, decode
from gossipd.core.serf.queries.responder import ReceivedQuery, Responder, token_of
from gossipd.core.timers import TimerQueue
from gossipd.errors import CommandError, WireError

RUNNING_S, RUNNING_EVERY_S = (0.5, 1.0, 2.0, 4.0), 5.0
"""Pauses before reports of scripts that run: quick ones send none."""
COPIES_S = (1.0, 2.0, 4.0)
"""Pauses between copies of the last message: packets get lost, and then a success would look like a failure."""
SURROUNDINGS_BYTES = 192  # of an output that has to be cut, with a relay around it, but without both nodes' names


@dataclass(slots=True)
class _Latest:
    received: ReceivedQuery
    response: QueryResponse
    pauses_s: Iterator[float]  # until the next copies


class ScriptReports:
    def __init__(self, name: str, responder: Responder, timers: TimerQueue[Hashable]) -> None:
        """`name`: of this node."""
        self._name, self._responder, self._timers = name, responder, timers
        self._latest: dict[bytes, _Latest] = {}  # by token
        responder.scripts_run = lambda query: token_of(query) in self._latest

    def report(self, report: Report, now: float, out: list[Effect]) -> None:
        """Raises CommandError."""
        try:
            query = decode(report.token)
        except WireError as error:
            raise CommandError(f"no token of a query: {error}") from None
        if not isinstance(query, QueryMessage):
            raise CommandError("no token of a query")
        response, received = QueryResponse(query.ltime, query.id, self._name), self._responder.received(query, now)
        if report.result is None:
            response.flags, response.running = ACK_FLAG, True
            is_short = query.timeout_ns / 1e9 < 2 * RUNNING_S[0]  # it would end before the first report
            pauses_s = chain([0.0] if is_short else [], RUNNING_S, repeat(RUNNING_EVERY_S))
            self._latest[report.token] = _Latest(received, response, pauses_s)
            self._timers.set((self._send, report.token), now + next(pauses_s))
        else:
            self._fill(response, report, report.result, len(self._name + query.source_node))
            self._latest[report.token] = _Latest(received, response, iter(COPIES_S))
            self._send(report.token, now, out)

    def _fill(self, response: QueryResponse, report: Report, result: ScriptResult, names: int) -> None:
        """What fits into a response is sent whole. Of a longer output the end is sent, so short that relays take it."""

        def fits(output: bytes) -> bool:
            return self._responder.fits(replace(response, payload=output or None))

        output = report.output
        if not fits(output):
            if other := next(filter(fits, report.other_outputs), b""):
                output, result = other, replace(result, left_out=0)
            else:
                cut = len(output) - max(self._responder.response_bytes - SURROUNDINGS_BYTES - names, 0)
                output, result = output[cut:], replace(result, left_out=result.left_out + cut)
        response.payload = output or None
        response.result, response.no_answer = result, report.last

    def _send(self, token: bytes, now: float, out: list[Effect]) -> None:
        latest = self._latest[token]
        pause_s = next(latest.pauses_s, None)
        if pause_s is None:
            del self._latest[token]
        else:
            self._timers.set((self._send, token), now + pause_s)
        self._responder.send(latest.received, latest.response, now, out)
