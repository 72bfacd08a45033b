"""Resolves a conflict between two nodes with the same name, by a vote of the cluster.

A conflict shows as an alive message with a known name and another address, which the membership layer ignores. If the
name is another member's, this node only logs the conflict. If it is its own, it first pings the other address, so that
an outdated or forged message causes no vote.

If the other node responds, this node sends an internal query. Each member responds with the address that it has for the
name, and the two contenders abstain. This node keeps the name if more than half of the responses have its own address.

A vote decides only about the node that holds it, and the other contender may not have noticed the conflict. The winner
therefore sends it a *challenge*, which is simply the winner's own alive message. The other node, whether it runs
gossipd or Serf, then holds a vote of its own. There is no challenge unless a member has voted for the other node,
because a forged message could otherwise direct one at a namesake that does not belong to this cluster.

Without other members there are no responses, and the two contenders must not both stop. The one with the lower address
keeps the name. The other one loses it only after a second such vote, because a contender that runs Serf stops by itself
in the meantime.

The loser emits `NameLost`, and the daemon stops unless `on_name_conflict` is "stay". A loser that stays waits for
LOST_COOLDOWN_S. If it has not seen the other node during that time, the conflict is resolved. Otherwise the other
node's next alive message starts a new vote.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from gossipd.base.text import to_bytes, to_text
from gossipd.core.addresses import Address, format_address, plain_ip, unpack_ip
from gossipd.core.commands import QueryAnswer, QueryOutcome, StartQuery
from gossipd.core.effects import ERROR, INFO, WARNING, Effect, NameLost, Notice
from gossipd.core.serf.members.members import Members
from gossipd.core.serf.messages import decode_conflict_response, encode_conflict_response
from gossipd.core.serf.queries.answers import ReceivedQuery
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.swim.table import Member
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.messages import Alive
from gossipd.errors import CommandError, WireError

CONFLICT_QUERY = "_serf_conflict"
"""The name of the internal query for a vote. Its payload is the disputed name."""

SIGHTING_KEPT_S = 60.0
"""How long a host that claimed a member's name is reported after its last claim."""

SIGHTINGS_MAX = 16
"""The number of such hosts that are remembered."""

COOLDOWN_S = 2.0
"""The pause before the next ping of a conflicting node, after a ping and after a vote without responses.

A conflicting node that runs Serf has stopped by then, so that this node can stay.
"""

LOST_COOLDOWN_S = 120.0
"""The pause after a lost vote. Push/pulls are more frequent, so a conflicting node that still runs is seen in time."""

VOTE_RELAYS = 3
"""The number of members through which each vote is also sent. With few voters, lost packets could turn the majority."""

RELAYED_MEMBERS_MAX = 64
"""The largest cluster in which votes are relayed. With more voters, losses even out and the copies would be a flood."""

CHALLENGE_COPIES = 8
"""How often a challenge is sent. A copy works if it, the ping that verifies it and the ack all arrive, so at 20 %
packet loss one challenge in 300 fails."""

CHALLENGE_PAUSE_S = COOLDOWN_S + 0.5
"""The pause between two copies. It lets the other node ping again if its last ping was lost."""

CHALLENGES_PER_S = 1 / LOST_COOLDOWN_S
CHALLENGES_BURST = 3
"""The rate limit for challenges. Nodes that reach different voters may both win, and must not go on forever."""


@dataclass(slots=True)
class _Vote:
    """The tally of a vote on this node's name."""

    other_address: Address  # The address of the conflicting node.
    responses: int = 0
    in_favor: int = 0  # The responses that have this node's address.
    for_other: int = 0  # The responses that have the conflicting node's address.


@dataclass(slots=True)
class _Sighting:
    """The claims of one host to the name of a member. The times are in monotonic seconds."""

    name: str
    first_seen: float
    last_seen: float


class NameConflict(Component):
    """Holds votes on this node's name, one at a time, and votes in the conflicts of other nodes.

    `lost_reason` is the message that says why this node has lost its name. It is empty while the node has its name.
    """

    def __init__(self, shared: SharedState, members: Members, queries: Queries) -> None:
        super().__init__(shared)
        self._roster = members.roster
        self._queries = queries
        self._address_change = members.address_change
        self._is_voting = False
        self._empty_votes = 0  # Consecutive votes without responses, each within LOST_COOLDOWN_S of the previous one.
        self._last_empty_vote_at = 0.0  # In monotonic seconds.
        self._conflict_seen = False  # True if another node has claimed our name since the last lost vote.
        self._sightings: dict[str, _Sighting] = {}  # By host.
        self._challenges: dict[Address, int] = {}  # The copies that are still to be sent, by the other node's address.
        self._challenge_limit = TokenBucket(CHALLENGES_PER_S, CHALLENGES_BURST)
        self.lost_reason = ""

    def conflicting_hosts(self, now: float) -> dict[str, tuple[str, float]]:
        """Return the hosts that recently claimed a member's name, each with that name and the time of the first claim.

        Hosts whose last claim is older than SIGHTING_KEPT_S are forgotten.
        """
        self._sightings = {
            host: sighting for host, sighting in self._sightings.items() if now < sighting.last_seen + SIGHTING_KEPT_S
        }
        return {host: (sighting.name, sighting.first_seen) for host, sighting in self._sightings.items()}

    def on_conflict(self, existing: Member, other: Alive, now: float, out: list[Effect]) -> None:
        """Handle an alive message that claims the name of the member `existing` for another address.

        If the name is this node's, ping that address, and start a vote if it responds. Otherwise only log the conflict.
        """
        other_address = _address_of(other.addr, other.port)
        is_own_name = existing.name == self._local_name
        if is_own_name and other_address is not None and self._address_change.is_own_address(other_address):
            return  # This is an old record of this node itself.
        if other_address is None:
            other_text = "an unusable address"
        else:
            other_text = format_address(other_address)
            # A member that has moved gives up its former address with a stop. That address may be one of this machine.
            if not other.stopping and not self._address_change.is_own_address(other_address):
                self._record_sighting(other_address[0], existing.name, now)
        if not is_own_name:
            known_text = format_address(existing.address)
            out.append(Notice(INFO, f"name conflict name={existing.name!r} known={known_text} other={other_text}"))
            return
        self._conflict_seen = True
        if (
            other_address is None
            or not self._config.resolve_name_conflicts
            or self._is_voting
            or self._timers.is_set(self._end_cooldown)
        ):
            return

        def on_ping_done(acked: bool, now: float, out: list[Effect]) -> None:
            if acked and not self._is_voting:
                text = f"node name conflicts with another node name={existing.name!r} other={other_text}"
                out.append(Notice(ERROR, text))
                self._start_vote(_Vote(other_address), now, out)

        self._timers.set(now + COOLDOWN_S, self._end_cooldown)
        self._memberlist.ping(existing.name, other_address, on_ping_done, now, out)

    def _record_sighting(self, host: str, name: str, now: float) -> None:
        """Remember that `host` has claimed the member name `name`, unless too many hosts are remembered already."""
        previous = self._sightings.get(host)
        if previous is not None:
            self._sightings[host] = _Sighting(name, first_seen=previous.first_seen, last_seen=now)
        elif len(self._sightings) < SIGHTINGS_MAX:
            self._sightings[host] = _Sighting(name, first_seen=now, last_seen=now)

    def _start_vote(self, vote: _Vote, now: float, out: list[Effect]) -> None:
        """Ask all members which address they have for this node's name. Log an error if the query cannot be sent."""
        members = self._memberlist.up_count()
        # A voter uses no relays at all if it knows too few members for the relay factor.
        relays = min(VOTE_RELAYS, members - 1) if members <= RELAYED_MEMBERS_MAX else 0
        query = StartQuery(CONFLICT_QUERY, to_bytes(self._local_name), relay_factor=relays)
        self._is_voting = True
        try:
            self._queries.send(query, partial(self._count_response, vote), partial(self._conclude_vote, vote), now, out)
        except CommandError as error:  # The protocol version is too old, or the name is very long.
            self._is_voting = False
            out.append(Notice(ERROR, f"name conflict cannot be resolved: {error.full}"))

    def _count_response(self, vote: _Vote, answer: QueryAnswer, now: float, out: list[Effect]) -> None:
        """Add a response to the tally. Ignore it if it is invalid, or if its sender's name is not a member's."""
        if answer.source not in self._table:
            return
        try:
            voted_for = decode_conflict_response(answer.payload or b"")
        except WireError:
            return
        vote.responses += 1
        if voted_for is not None:
            addr, port = voted_for
            local = self._memberlist.local
            if plain_ip(addr) == plain_ip(local.addr) and port == local.port:
                vote.in_favor += 1
            elif _address_of(addr, port) == vote.other_address:
                vote.for_other += 1

    def _conclude_vote(self, vote: _Vote, outcome: QueryOutcome, now: float, out: list[Effect]) -> None:
        """Keep this node's name if a majority is in favor or the rule for empty votes allows it. Otherwise lose it."""
        self._is_voting = False
        tally = f"{vote.in_favor} of {vote.responses} votes"
        if vote.responses == 0 and self._survives_empty_vote(vote, now):
            out.append(Notice(WARNING, "name conflict: no votes, keeping the name"))
        elif vote.in_favor > vote.responses // 2:
            self._empty_votes = 0
            self.lost_reason = ""
            out.append(Notice(INFO, f"name conflict won: {tally}"))
            if vote.for_other:
                self._challenge(vote.other_address, now)
        else:
            self._lose_name(vote, tally, now, out)

    def _challenge(self, address: Address, now: float) -> None:
        """Start to challenge the node at `address`, unless that is in progress or would exceed the rate limit."""
        if address not in self._challenges and self._challenge_limit.take(now):
            self._challenges[address] = CHALLENGE_COPIES
            self._timers.set(now, self._send_challenges)

    def _send_challenges(self, now: float, out: list[Effect]) -> None:
        """Send the next copy of each challenge, unless this node has lost its name or is leaving."""
        due = {} if self.lost_reason or self._roster.leaving else self._challenges
        self._challenges = {address: copies - 1 for address, copies in due.items() if copies > 1}
        if self._challenges:
            self._timers.set(now + CHALLENGE_PAUSE_S, self._send_challenges)
        for address in due:
            self._memberlist.send_own_alive(address, out)

    def _lose_name(self, vote: _Vote, tally: str, now: float, out: list[Effect]) -> None:
        """Record that this node has lost its name, emit `NameLost`, and start the long pause before the next vote."""
        self.lost_reason = f"lost the name {self._local_name!r} to {format_address(vote.other_address)}: {tally}"
        self._conflict_seen = False
        self._timers.set(now + LOST_COOLDOWN_S, self._end_cooldown)
        out.append(NameLost(self.lost_reason))

    def _end_cooldown(self, now: float, out: list[Effect]) -> None:
        """Take a lost name back if the conflicting node was not seen during the pause. New votes are possible again."""
        if self.lost_reason and not self._conflict_seen:
            self.lost_reason = ""
            out.append(Notice(INFO, "name conflict resolved: the other node is gone"))

    def _survives_empty_vote(self, vote: _Vote, now: float) -> bool:
        """Return True if this node keeps its name after a vote without responses.

        The node with the lower address always keeps it. The other node counts such votes, and survives only the first.
        """
        if self._memberlist.local.address < vote.other_address:
            return True
        if now - self._last_empty_vote_at > LOST_COOLDOWN_S:
            self._empty_votes = 0  # The node of that earlier conflict has stopped.
        self._empty_votes += 1
        self._last_empty_vote_at = now
        self._timers.set(now + COOLDOWN_S, self._end_cooldown)
        return self._empty_votes < 2

    def cast_vote(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Respond to a conflict query with this node's record for the disputed name, unless the name is its own."""
        name = to_text(received.query.payload or b"")
        if name == self._local_name:
            return
        self._queries.responder.respond_internal(received, encode_conflict_response(self._table.get(name)), now, out)


def _address_of(addr: bytes, port: int) -> Address | None:
    """Return the address for a packed IP address and a port, or None if it is invalid."""
    try:
        return unpack_ip(addr), port
    except WireError:
        return None
