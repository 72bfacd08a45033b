"""Keeps track of the rolling runs of this node's clients, and finds those of other nodes.

A rolling run sends one query in batches, with pauses in which nothing shows that it is under way. Its node therefore
remembers it. The node of a new run asks all members with a ping that has the query's name in an extra key. A member
with such runs responds with them, and all others, including Serf's agents, only acknowledge the ping. No other node
stores anything, so a run is never reported after its client or its machine is gone.

Between its batches, a run pings its members with the flag `results`. A member responds to such a ping with the state
of its machine's shutdown, as it is at that moment. Serf's agents only acknowledge it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass

from gossipd.base.text import to_bytes
from gossipd.core.commands import AnnounceRollingRun, QueryAnswer, QueryOutcome, RollingRun, StartQuery
from gossipd.core.effects import Effect, Reply
from gossipd.core.serf.messages import PING
from gossipd.core.serf.queries.answers import ReceivedQuery
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.wire.codec import pack, take_truncated_text, take_uint, unpack_map
from gossipd.errors import CommandError, WireError
from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown

SEARCH_TIMEOUT_S = 1.0
"""How long a node waits for members that do not answer. The search only leads to a warning, so it must be quick."""

LABEL_BYTES_MAX = 200
"""A run's label is cut to so many bytes."""


@dataclass(frozen=True, slots=True)
class _OwnRun:
    """A rolling run of one of this node's clients."""

    name: str
    label: bytes
    announced_at: float


class RollingRuns:
    """Runs the commands `AnnounceRollingRun` and `EndRollingRun`, and responds to the pings of all nodes' runs."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries
        self._own: dict[Hashable, _OwnRun] = {}  # By client, oldest first.
        self.pending_shutdown: Callable[[], Shutdown] = lambda: NO_SHUTDOWN

    def announce(self, command: AnnounceRollingRun, id: int, now: float, out: list[Effect]) -> None:
        """Record a client's run, and reply with the other runs of its query. Raise CommandError for an invalid name."""
        if not command.name:
            raise CommandError("a rolling run needs the name of its query")
        found: list[RollingRun] = []

        def on_response(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            if answer.payload and (run := _decode_run(answer.source, answer.payload)):
                found.append(run)

        def on_end(outcome: QueryOutcome, now: float, out: list[Effect]) -> None:
            out.append(Reply(id, sorted(found, key=lambda run: -run.age_s)))

        # This node responds during `send`, and so does not find the new run. Any other node that searches will.
        self.end(command.client)
        search = StartQuery(PING, ack=True, early=True, timeout_s=SEARCH_TIMEOUT_S)
        self._queries.send(search, on_response, on_end, now, out, rolling=command.name)
        self._own[command.client] = _OwnRun(command.name, to_bytes(command.label)[:LABEL_BYTES_MAX], now)

    def end(self, client: Hashable) -> None:
        """Forget the run of a client, if it has one."""
        self._own.pop(client, None)

    def respond(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond to a search with this node's oldest run of that query, or without a payload if it has none."""
        run = next((run for run in self._own.values() if run.name == received.query.rolling), None)
        payload = b"" if run is None else pack({"AgeMs": int((now - run.announced_at) * 1000), "Label": run.label})
        self._queries.responder.respond_internal(received, payload, now, out)

    def report_shutdown(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond to a ping that asks whether a shutdown lies ahead of this machine."""
        self._queries.responder.respond_internal(received, self.pending_shutdown().encode(), now, out)


def _decode_run(node: str, payload: bytes) -> RollingRun | None:
    """Return the run in the response of the member `node`, or None if the response is malformed."""
    try:
        fields = unpack_map(payload)
        label = take_truncated_text(fields, b"Label", LABEL_BYTES_MAX)
        return RollingRun(node, label, take_uint(fields, b"AgeMs", 63) / 1000)
    except WireError:
        return None
