"""Reports to the sender of a query how this node's scripts for it are doing.

While the scripts run, repeated acks say so. When they have ended, a final message carries the first failure with the
end of its output, or otherwise the response. The reports use extra keys of gossipd, and are sent only for queries that
ask for results. An output that does not fit is kept as a blob, and the final message has its reference.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import chain, repeat

from gossipd.base.text import to_bytes
from gossipd.core.commands import Report, ScriptResult
from gossipd.core.effects import Effect
from gossipd.core.serf.blobs.blobs import Blobs
from gossipd.core.serf.blobs.references import BLOB_BYTES_MAX
from gossipd.core.serf.messages import ACK_FLAG, QueryMessage, QueryResponse, decode, encode_query
from gossipd.core.serf.queries.answers import AnswerSender, ReceivedQuery
from gossipd.core.serf.shared import Component, SharedState
from gossipd.errors import CommandError, WireError

RUNNING_PAUSES_S = (0.5, 1.0, 2.0, 4.0)
"""The pauses before the first reports that scripts are running. Quick scripts end before the first one."""

RUNNING_INTERVAL_S = 5.0
"""The interval between all later such reports."""

RESULT_PAUSES_S = (1.0, 2.0, 4.0)
"""The pauses between copies of the final message. If its only copy were lost, a success would look like a failure."""

OVERHEAD_BYTES = 192
"""The room in a final message for everything but its output and the names of the two nodes.

It is enough for either a relay's header or a reference.
"""

REFERENCE_FIELD_BYTES = 51
"""The size of a reference with its key."""

PACKET_OUTPUT_BYTES_MAX = 8192
"""The most output in a final message, as in Serf. The limit on responses may be set higher than a datagram allows."""


def report_token(query: QueryMessage) -> bytes:
    """Return the token with which this query's scripts are reported, or b"" if the query asks for no results.

    The token is the encoded query without its content and filters, so it stays valid after a restart.
    """
    if not query.results:
        return b""
    return encode_query(replace(query, payload=None, filters=None, body=b"", age_ms=0))


@dataclass(slots=True)
class _LatestReport:
    """The report that is being sent repeatedly for one query."""

    received: ReceivedQuery
    response: QueryResponse
    pauses_s: Iterator[float]  # The pauses before the remaining copies.


class ScriptReports(Component):
    """Sends and repeats the reports about scripts."""

    def __init__(self, shared: SharedState, answers: AnswerSender, blobs: Blobs) -> None:
        super().__init__(shared)
        self._blobs = blobs
        self._answers = answers
        self._latest: dict[bytes, _LatestReport] = {}  # By the query's token.

    def is_reporting(self, query: QueryMessage) -> bool:
        """Return True if scripts for this query are running, or if copies of their result are still being sent."""
        return report_token(query) in self._latest

    def report(self, report: Report, now: float, out: list[Effect]) -> None:
        """Start to report that a query's scripts are running or, if `report` has a result, how they ended.

        Raise CommandError if the report's token is invalid.
        """
        try:
            query = decode(report.token)
        except WireError as error:
            raise CommandError(f"invalid query token: {error}") from None
        if not isinstance(query, QueryMessage):
            raise CommandError("invalid query token")
        response = QueryResponse(query.ltime, query.id, self._local_name)
        received = self._answers.make_received(query, now)
        if report.result is None:
            response.flags = ACK_FLAG
            response.running = True
            pauses_s = chain(RUNNING_PAUSES_S, repeat(RUNNING_INTERVAL_S))
            if query.timeout_ns / 1e9 < 2 * RUNNING_PAUSES_S[0]:
                # Report at once, or this short query could end before the first report arrives.
                pauses_s = chain([0.0], pauses_s)
            self._latest[report.token] = _LatestReport(received, response, pauses_s)
            self._timers.set(now + next(pauses_s), self._send_latest, report.token)
        else:
            self._add_result(response, report, report.result, query, now)
            self._latest[report.token] = _LatestReport(received, response, iter(RESULT_PAUSES_S))
            self._send_latest(report.token, now, out)

    def cancel(self, token: bytes) -> None:
        """Stop repeating the latest report for the query with this token."""
        self._latest.pop(token, None)
        self._timers.cancel(self._send_latest, token)

    def _add_result(
        self, response: QueryResponse, report: Report, result: ScriptResult, query: QueryMessage, now: float
    ) -> None:
        """Put the scripts' result and output into `response`.

        If the output is too large, the first of the report's other outputs that fits replaces it. Failing that, only
        its end is sent, short enough for a relay, together with a reference to its last BLOB_BYTES_MAX bytes.
        """

        def fits(output: bytes) -> bool:
            if len(output) > PACKET_OUTPUT_BYTES_MAX:
                return False
            return self._answers.fits(replace(response, payload=output or None))

        output = report.output
        if not fits(output):
            alternative = next(filter(fits, report.other_outputs), b"")
            if alternative:
                output = alternative
                result = replace(result, left_out=0)
            else:
                reference = self._blobs.keep(output[-BLOB_BYTES_MAX:], now) if output else b""
                cut = max(len(output) - self._room_for_output(query), 0)
                output = output[cut:]
                result = replace(result, left_out=result.left_out + cut, reference=reference)
        response.payload = output or None
        response.result = result
        response.no_answer = report.last

    def _room_for_output(self, query: QueryMessage) -> int:
        """Return how many bytes from the end of a long output fit into the final message for `query`."""
        overhead = OVERHEAD_BYTES + len(to_bytes(self._local_name + query.source_node))
        if query.relay_factor:
            overhead += REFERENCE_FIELD_BYTES
        return min(max(self._config.query_response_bytes - overhead, 0), PACKET_OUTPUT_BYTES_MAX)

    def _send_latest(self, token: bytes, now: float, out: list[Effect]) -> None:
        """Send the latest report for the query with this token, and schedule the next copy if one remains."""
        latest = self._latest[token]
        pause_s = next(latest.pauses_s, None)
        if pause_s is None:
            del self._latest[token]
        else:
            self._timers.set(now + pause_s, self._send_latest, token)
        self._answers.send(latest.received, latest.response, now, out)
