"""Removes a member from all nodes, and reports which nodes have confirmed that.

The request is Serf's internal ping query with a prune as its payload. A gossipd node applies the prune, rebroadcasts
it, and responds whether it still lists the member. A Serf agent only acknowledges the ping, and receives the prune
through the rebroadcast.

A node that was partitioned at the time still lists the member when it comes back. Its first push/pull with a node that
has pruned the member reveals this, and that node broadcasts the prune again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.commands import Forget, ForgetOutcome, QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import INFO, Effect, Notice, Reply
from gossipd.core.serf.local_node import LocalNode, still_alive_error
from gossipd.core.serf.members.roster import ALIVE, Roster
from gossipd.core.serf.messages import PING, LeaveIntent, decode
from gossipd.core.serf.queries.responder import ReceivedQuery, Responder
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.timers import SubjectTimer, Timer, Timers
from gossipd.core.wire.reasons import BAD_TYPE
from gossipd.errors import CommandError, WireError

FORGOTTEN = b"\x01"
"""The response of a node that no longer lists the member. An empty response means that it still does."""

REQUESTS_MAX = 10
"""The number of requests for one command. They outlast the 6 s that a leaving member has to refute the prune."""

REQUEST_PAUSE_S = 1.0
"""The pause before a request is repeated."""

PRUNE_AGAIN_MAX = 100
"""The number of members that are pruned again in one round. Others follow after later push/pulls."""

PRUNE_AGAIN_DELAY_S = 2.0
"""A prune is repeated after a random delay of one to two times this value.

If the member is in fact alive, the delay gives it time to join. The delay is random so that, if several nodes noticed
the same member, one of them goes first.
"""


@dataclass(frozen=True, slots=True)
class ForgetRequest:
    """One request of a `Forget` command."""

    name: str  # The member to forget.
    command_id: int
    attempt: int  # Counted from 1.


class Forgetter:
    """Runs `Forget` commands, responds to the requests of other nodes, and repeats prunes that a peer has missed.

    `receive_message` is called with (message, source, now, out) to handle an encoded prune as if it were a broadcast.
    """

    def __init__(
        self,
        roster: Roster,
        local_node: LocalNode,
        queries: Queries,
        responder: Responder,
        timers: Timers,
        rng: Random,
        remove_from_snapshot: Callable[[str], None],
        receive_message: Callable[[bytes, Address, float, list[Effect]], None],
    ) -> None:
        self._roster = roster
        self._local_node = local_node
        self._queries = queries
        self._responder = responder
        self._timers = timers
        self._rng = rng
        self._remove_from_snapshot = remove_from_snapshot
        self._receive_message = receive_message
        self._missed_prunes: dict[str, int] = {}  # The names to prune again, with the Lamport time of the last prune.

    # Commands and requests

    def forget(self, command: Forget, id: int, now: float, out: list[Effect]) -> None:
        """Ask all nodes to forget a member, and reply with a `ForgetOutcome`.

        Raise CommandError if the member is alive or unknown.
        """
        if command.name not in self._roster.table and command.name not in self._roster.departures:
            raise CommandError(f"no member is named {command.name!r}")
        if self._is_alive(command.name):
            raise CommandError(still_alive_error(command.name))
        self.send_request(ForgetRequest(command.name, id, attempt=1), now, out)

    def send_request(self, request: ForgetRequest, now: float, out: list[Effect]) -> None:
        """Prune the member and send the query that asks all nodes to confirm it.

        When the query ends, reply to the command, or schedule another request if a node still lists the member. The
        command fails if the member turns out to be alive.
        """
        name = request.name
        if self._is_alive(name):  # It has come back since the previous request.
            out.append(Reply(request.command_id, error=still_alive_error(name)))
            return
        answers: list[QueryAnswer] = []

        def on_response(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            answers.append(answer)

        def on_end(result: QueryOutcome, now: float, out: list[Effect]) -> None:
            # A Serf agent only sends an ack, which does not say whether it still lists the member.
            still_listed = any(not answer.ack and answer.payload != FORGOTTEN for answer in answers)
            if self._is_alive(name):  # It has refuted the prune.
                out.append(Reply(request.command_id, error=still_alive_error(name)))
            elif still_listed and request.attempt < REQUESTS_MAX:
                retry = replace(request, attempt=request.attempt + 1)
                self._timers.set(SubjectTimer(Timer.FORGET_RETRY, retry), now + REQUEST_PAUSE_S)
            else:
                outcome = ForgetOutcome(
                    confirmed=[answer.source for answer in answers if answer.payload == FORGOTTEN],
                    unconfirmed=[answer.source for answer in answers if answer.payload != FORGOTTEN],
                    silent=result.silent or [],
                )
                out.append(Reply(request.command_id, outcome))

        prune = self._local_node.broadcast_leave_intent(name, now, out, prune=True)
        # Other nodes do this when they receive the prune, but this node ignores its own prune as a duplicate.
        intent = decode(prune)
        assert isinstance(intent, LeaveIntent)
        self.end_search(name, intent.ltime, now, out)
        try:
            self._queries.send(StartQuery(PING, prune, ack=True, early=True), on_response, on_end, now, out)
        except CommandError as error:
            out.append(Reply(request.command_id, error=error.full))

    def end_search(self, name: str, ltime: int, now: float, out: list[Effect]) -> None:
        """Forget a member that was pruned at this Lamport time, if it has departed and the roster does not list it."""
        if self._roster.departures.is_unlisted(name):
            self._roster.prune_departed(name, ltime, now, out)
            self._remove_from_snapshot(name)

    def _is_alive(self, name: str) -> bool:
        """Return True if the roster lists the member `name` as alive."""
        member = self._roster.table.get(name)
        return member is not None and member.status is ALIVE

    def on_ping(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Apply the prune in a ping query's payload, and respond whether the member is now forgotten.

        The query may be this node's own. A ping without a payload needs no response. Raise WireError if the payload is
        not a prune.
        """
        payload = received.query.payload
        if not payload or received.reply_to is None:
            return
        prune = decode(payload)
        if not isinstance(prune, LeaveIntent) or not prune.prune:
            raise WireError(BAD_TYPE, "payload of a ping query is not a prune")
        self._receive_message(payload, received.reply_to, now, out)
        self._responder.respond_internal(received, b"" if prune.node in self._roster.table else FORGOTTEN, now, out)

    # Prunes that a peer has missed

    def find_missed_prunes(self, status_ltimes: Mapping[str, int], left: Collection[str], now: float) -> None:
        """Schedule another prune for each pruned member that a peer still lists, unless the peer saw it join later.

        The arguments come from the peer's push/pull: the status times of its members, and the names of those that left.
        """
        for name, pruned in self._roster.pruned.items():
            if len(self._missed_prunes) >= PRUNE_AGAIN_MAX:
                break
            if name in status_ltimes and (name in left or status_ltimes[name] <= pruned.ltime):
                self._missed_prunes[name] = pruned.ltime
        if self._missed_prunes and Timer.PRUNE_AGAIN not in self._timers:
            self._timers.set(Timer.PRUNE_AGAIN, now + PRUNE_AGAIN_DELAY_S * (1 + self._rng.random()))

    def prune_again(self, now: float, out: list[Effect]) -> None:
        """Broadcast the missed prunes again, unless the member has joined or another node has pruned it again."""
        missed_prunes = self._missed_prunes
        self._missed_prunes = {}
        for name, ltime in missed_prunes.items():
            pruned = self._roster.pruned.get(name)
            if pruned is not None and pruned.ltime == ltime:
                out.append(Notice(INFO, f"a node that was cut off still listed a pruned member, pruning again {name=}"))
                self._local_node.broadcast_leave_intent(name, now, out, prune=True)
