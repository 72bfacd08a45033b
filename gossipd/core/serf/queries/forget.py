"""Forget a member on all nodes, and report which nodes have done so.

The request is a query with a prune as its payload. gossipd applies the prune, rebroadcasts it, and responds whether it
still lists the member. The query is Serf's own ping: Serf agents acknowledge it, and get the prune by the rebroadcast.

A node that was cut off meanwhile still lists the member when it is back. The first push/pull with a node that has
pruned the member shows that, and the prune is broadcast again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.commands import Forget, ForgetOutcome, QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import INFO, Effect, Notice, Reply
from gossipd.core.serf.local_node import LocalNode, still_alive
from gossipd.core.serf.messages import LeaveIntent, decode
from gossipd.core.serf.queries.responder import PING, ReceivedQuery, Responder
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.rejoin import Rejoiner
from gossipd.core.serf.roster import ALIVE, Roster
from gossipd.core.timers import TimerQueue
from gossipd.core.wire.reasons import BAD_TYPE
from gossipd.errors import CommandError, WireError

FORGOTTEN = b"\x01"  # the response; an empty one: the member is still listed
REQUESTS_MAX = 10  # for one command: a leaving member has 6 s to refute the prune
REQUEST_PAUSE_S = 1.0
AGAIN_MAX = 32  # members pruned again at once; others follow after later push/pulls
AGAIN_S = 2.0
"""Before a prune is broadcast again, 1 to 2 times this: a member that is alive after all joins first, and one of the
nodes that noticed the same is first."""


class Forgetter:
    """`receive` handles a prune like one that this source broadcast."""

    def __init__(
        self,
        roster: Roster,
        local: LocalNode,
        queries: Queries,
        responder: Responder,
        timers: TimerQueue[Hashable],
        rng: Random,
        search: Rejoiner,
        receive: Callable[[bytes, Address, float, list[Effect]], None],
    ) -> None:
        self._roster, self._local, self._queries, self._responder = roster, local, queries, responder
        self._timers, self._rng, self._search, self._receive = timers, rng, search, receive
        self._again: dict[str, int] = {}  # names to prune again, and the time of the last prune
        responder.internal[PING] = self.on_ping

    # for users

    def forget(self, command: Forget, id: int, now: float, out: list[Effect]) -> None:
        """Raises CommandError if the member is alive or unknown."""
        member = self._roster.table.get(command.name)
        if member is None and command.name not in self._search.known:
            raise CommandError(f"no member is named {command.name!r}")
        if member is not None and member.status is ALIVE:
            raise CommandError(still_alive(command.name))
        self._request(command.name, id, 1, now, out)

    def _request(self, name: str, id: int, number: int, now: float, out: list[Effect]) -> None:
        member = self._roster.table.get(name)
        if member is not None and member.status is ALIVE:
            out.append(Reply(id, error=still_alive(name)))  # it has returned before a further request
            return
        outcome, listed = ForgetOutcome(), []

        def responded(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            (outcome.confirmed if answer.payload == FORGOTTEN else outcome.unconfirmed).append(answer.source)
            if not answer.ack and answer.payload != FORGOTTEN:
                listed.append(answer.source)

        def over(result: QueryOutcome, now: float, out: list[Effect]) -> None:
            member = self._roster.table.get(name)
            if member is not None and member.status is ALIVE:
                out.append(Reply(id, error=still_alive(name)))  # it has refuted the prune
            elif listed and number < REQUESTS_MAX:
                self._timers.set((self._request, name, id, number + 1), now + REQUEST_PAUSE_S)
            else:
                outcome.silent = result.silent or []
                out.append(Reply(id, outcome))

        self._search.forget(name)  # this node ignores its own prune when it receives it
        request = StartQuery(PING, self._local.end(name, now, out), ack=True, early=True)
        try:
            self._queries.send(request, responded, over, now, out)
        except CommandError as error:
            out.append(Reply(id, error=error.full))

    def on_ping(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond to a request, also our own. Raises WireError for another payload; without one it is only a ping."""
        payload = received.query.payload
        if not payload or received.to is None:
            return
        prune = decode(payload)
        if not isinstance(prune, LeaveIntent) or not prune.prune:
            raise WireError(BAD_TYPE, "a ping with a payload that is no prune")
        self._receive(payload, received.to, now, out)
        self._responder.respond_internal(received, b"" if prune.node in self._roster.table else FORGOTTEN, now, out)

    # for nodes that were cut off

    def check_peer(self, times: Mapping[str, int], left: Collection[str], now: float) -> None:
        """A peer lists these members, with their status times; `left` are those that left. If one was pruned here, and
        the peer has no later news of it, prune it again."""
        for name, pruned in self._roster.pruned.items():
            if len(self._again) >= AGAIN_MAX:
                break
            if name in times and (name in left or times[name] <= pruned.ltime):
                self._again[name] = pruned.ltime
        if self._again and self.prune_again not in self._timers:
            self._timers.set(self.prune_again, now + AGAIN_S * (1 + self._rng.random()))

    def prune_again(self, now: float, out: list[Effect]) -> None:
        names, self._again = self._again, {}
        for name, ltime in names.items():
            pruned = self._roster.pruned.get(name)
            if pruned is not None and pruned.ltime == ltime:  # else it has joined, or another node was first
                out.append(Notice(INFO, f"a node that was cut off still listed a pruned member, pruning again {name=}"))
                self._local.end(name, now, out)
