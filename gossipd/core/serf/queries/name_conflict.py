"""Two nodes with the same name: the cluster votes. The loser stops, unless `on_name_conflict` is "stay"."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

from gossipd.core.addresses import Address, format_address, plain_ip, unpack_ip
from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import ERROR, INFO, WARNING, Effect, NameLost, Notice
from gossipd.core.serf.address_change import AddressChange
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.messages import decode_conflict_response, encode_conflict_response
from gossipd.core.serf.queries.responder import ReceivedQuery, Responder
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.roster import Roster
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.core.timers import TimerQueue
from gossipd.core.wire.messages import Alive
from gossipd.errors import CommandError, WireError
from gossipd.text import to_bytes, to_text

QUERY = "_serf_conflict"
RIVAL_S, RIVALS_MAX = 60.0, 16  # how long, and how many, are known
PAUSE_S = 2.0
"""Between pinging a rival and the next vote, and after a vote without responses. A rival that runs Serf has stopped by
then, so that this node can stay."""
LOST_PAUSE_S = 120.0
"""Until the next vote of a node that lost one and goes on. Push/pulls are more frequent, so a rival shows by then."""


@dataclass(slots=True)
class _Vote:
    rival: Address
    responses: int = 0
    matching: int = 0


class NameConflict:
    """One vote at a time. `lost` is why this node has lost its name, or "". The daemon decides whether it stops; if it
    goes on, the next alive message of the rival starts another vote, and without a rival `lost` is cleared.
    """

    def __init__(
        self,
        config: SerfConfig,
        lower: Memberlist,
        roster: Roster,
        queries: Queries,
        responder: Responder,
        timers: TimerQueue[Hashable],
        move: AddressChange,
    ) -> None:
        self._config, self._memberlist, self._roster, self._move = config, lower, roster, move
        self._queries, self._responder, self._timers = queries, responder, timers
        self._vote: _Vote | None = None
        self._empty_votes = 0  # votes in a row without responses, each within LOST_PAUSE_S of the last
        self._empty_votes_at = 0.0  # the last of them: seconds, monotonic
        self._rival_seen = False  # since the last vote was lost
        self.lost = ""
        self._rivals: dict[str, tuple[str, float, float]] = {}  # by host: name, and when it was first and last seen
        responder.internal[QUERY] = self.vote

    def rivals(self, now: float) -> dict[str, tuple[str, float]]:
        """Hosts that lately had the name of a member: the name, and since when."""
        self._rivals = {host: seen for host, seen in self._rivals.items() if now < seen[2] + RIVAL_S}
        return {host: (name, first) for host, (name, first, _) in self._rivals.items()}

    def noticed(self, existing: Member, other: Alive, now: float, out: list[Effect]) -> None:
        """An alive message has a known name and another address. The membership layer ignored it."""
        rival = _address(other)
        where = "an unusable address" if rival is None else format_address(rival)
        if rival is not None and (rival[0] in self._rivals or len(self._rivals) < RIVALS_MAX):
            self._rivals[rival[0]] = existing.name, self._rivals.get(rival[0], ("", now))[1], now
        if existing.name != self._memberlist.config.name:
            out.append(
                Notice(
                    INFO, f"name conflict name={existing.name!r} known={format_address(existing.address)} other={where}"
                )
            )
            return
        if rival is not None and self._move.was_at(rival):
            return  # our own old record
        self._rival_seen = True
        if (
            rival is None
            or not self._config.resolve_name_conflicts
            or self._vote is not None
            or self.pause_over in self._timers
        ):
            return

        def pinged(answered: bool, now: float, out: list[Effect]) -> None:
            if answered and self._vote is None:
                out.append(Notice(ERROR, f"node name conflicts with another node name={existing.name!r} other={where}"))
                self._begin(_Vote(rival), now, out)

        self._timers.set(self.pause_over, now + PAUSE_S)
        self._memberlist.ping(existing.name, rival, pinged, now, out)

    def _begin(self, vote: _Vote, now: float, out: list[Effect]) -> None:
        def responded(answer: QueryAnswer, now: float, out: list[Effect]) -> None:
            self._count(answer, vote)

        def over(_: QueryOutcome, now: float, out: list[Effect]) -> None:
            self._vote = None
            self._conclude(vote, now, out)

        self._vote = vote
        try:
            name = to_bytes(self._memberlist.config.name)
            self._queries.send(StartQuery(QUERY, name), responded, over, now, out)
        except CommandError as error:  # an old protocol version, or a very long name
            self._vote = None
            out.append(Notice(ERROR, f"name conflict cannot be resolved: {error.full}"))

    def _count(self, answer: QueryAnswer, vote: _Vote) -> None:
        if answer.source not in self._roster.table:
            return  # responses in invented names do not count
        try:
            known = decode_conflict_response(answer.payload or b"")
        except WireError:
            return
        local = self._memberlist.local
        vote.responses += 1
        if known is not None and (plain_ip(known[0]), known[1]) == (plain_ip(local.addr), local.port):
            vote.matching += 1

    def _conclude(self, vote: _Vote, now: float, out: list[Effect]) -> None:
        votes = f"{vote.matching} of {vote.responses} votes"
        if vote.responses == 0 and self._stays_without_votes(vote, now):
            out.append(Notice(WARNING, "name conflict: no votes, keeping the name"))
        elif vote.responses > 0 and vote.matching >= vote.responses // 2 + 1:
            self._empty_votes = 0
            self.lost = ""
            out.append(Notice(INFO, f"name conflict won: {votes}"))
        else:
            self._lose(vote, votes, now, out)

    def _lose(self, vote: _Vote, votes: str, now: float, out: list[Effect]) -> None:
        self.lost = f"lost the name {self._memberlist.config.name!r} to {format_address(vote.rival)}: {votes}"
        self._rival_seen = False
        self._timers.set(self.pause_over, now + LOST_PAUSE_S)
        out.append(NameLost(self.lost))

    def pause_over(self, now: float, out: list[Effect]) -> None:
        """From now on an alive message of the rival starts a new vote."""
        if self.lost and not self._rival_seen:
            self.lost = ""
            out.append(Notice(INFO, "name conflict resolved: the other node is gone"))

    def _stays_without_votes(self, vote: _Vote, now: float) -> bool:
        """Without other members the two rivals must not both stop. The one with the lower address stays; the other
        stops only if the conflict persists, as a rival that runs Serf stops by itself."""
        if self._memberlist.local.address < vote.rival:
            return True
        if now - self._empty_votes_at > LOST_PAUSE_S:
            self._empty_votes = 0  # that rival has stopped
        self._empty_votes += 1
        self._empty_votes_at = now
        self._timers.set(self.pause_over, now + PAUSE_S)
        return self._empty_votes < 2

    # votes in other nodes' conflicts

    def vote(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond with the address that this node knows for a disputed name. The two rivals do not vote."""
        name = to_text(received.query.payload or b"")
        if name == self._memberlist.config.name:
            return
        self._responder.respond_internal(received, encode_conflict_response(self._roster.table.get(name)), now, out)


def _address(other: Alive) -> Address | None:
    try:
        return unpack_ip(other.addr), other.port
    except WireError:
        return None
