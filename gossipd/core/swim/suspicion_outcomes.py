"""Finds out how a suspicion has ended, if gossip has not brought its refutation or its dead message.

Gossip misses a node now and then, and much more often if many of its copies go to machines that are off. That node
would wait for two suspicion timeouts. So in each probe interval, a node repeats the suspicions that stay open to one
live member, and a member that knows the outcome responds with it. Both are ordinary messages. A Serf agent does not
respond, and takes the question for gossip.

A node that has just been unreachable reports no deaths, because its peers would not let them end a suspicion
(claim_verification.py). When a partition heals, it would otherwise respond to each suspect message of the other side.
"""

from __future__ import annotations

from itertools import islice

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect
from gossipd.core.swim.outbox import Outbox
from gossipd.core.swim.state import MemberStates
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, Member
from gossipd.core.timers import TokenBucket
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Alive, Dead, Suspect

ASKED_MAX = 16
"""The most suspicions about which a node asks in one probe interval."""
RESPONSES_PER_S = 64
"""The rate limit for responses, which can be much larger than the questions. It suffices for four peers at once."""
RESPONSES_AT_ONCE = 128
"""The burst size of that rate limit."""


class Outcomes:
    """Asks other members about this node's open suspicions, and responds to their questions."""

    def __init__(self, states: MemberStates, outbox: Outbox) -> None:
        self._config = states.config
        self._states = states
        self._outbox = outbox
        self._response_budget = TokenBucket(RESPONSES_PER_S, RESPONSES_AT_ONCE)

    def ask(self, now: float, out: list[Effect]) -> None:
        """Send a random live member the oldest suspicions that have been open for a probe interval.

        Each message names another node that has raised the suspicion. This node's name would count as a confirmation.
        """
        states = self._states
        if not states.suspicions or not self._config.verify_suspicions:
            return
        questions = (
            encode(Suspect(member.incarnation, name, accuser))
            for name, suspicion in states.suspicions.items()
            if now >= suspicion.started + self._config.probe_interval_s
            and (accuser := next((one for one in suspicion.accusers if one != self._config.name), ""))
            and (member := states.members.get(name)) is not None
        )
        if asked := list(islice(questions, ASKED_MAX)):
            for peer in states.pick_alive(1):
                self._outbox.send_many([asked], peer, out)

    def respond(self, suspect: Suspect, source: Address, now: float, out: list[Effect]) -> None:
        """Send the member at `source` the outcome of its suspicion, unless gossip about that is still on its way."""
        members = self._states.members
        member = members.get(suspect.node)
        if member is None or now < member.changed + self._config.probe_timeout_s or not self._config.verify_suspicions:
            return
        if member.state == DEAD and self._was_just_unreachable(now):
            return
        outcome: Alive | Dead
        if member.state >= DEAD and suspect.incarnation <= member.incarnation:
            outcome = departure_message(member, self._config.name)
        elif member.state == ALIVE and suspect.incarnation < member.incarnation and not member.announced_stop:
            outcome = Alive(member.incarnation, member.name, member.addr, member.port, member.meta, member.vsn)
        else:
            return
        if members.is_up_at(source) and self._response_budget.take(now):
            self._outbox.send_alone([encode(outcome)], source, None, out)

    def _was_just_unreachable(self, now: float) -> bool:
        """Return True if this node has refuted a suspect or dead message within the shortest suspicion timeout."""
        return now < self._states.refuted_at + self._states.min_suspicion_s()


def departure_message(member: Member, own_name: str) -> Dead:
    """Return the dead or leave message with which the node `own_name` reports that `member` has departed."""
    return Dead(member.incarnation, member.name, member.name if member.state == LEFT else own_name)
