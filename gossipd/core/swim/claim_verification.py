"""Verifies claims about members that would do serious harm if they were forged.

A *claim* is an alive, suspect or dead message, or an entry in a push/pull. memberlist believes every claim whose
incarnation is high enough. gossipd holds back five kinds, and first asks the node that the claim is about:

* **A new member** must acknowledge a ping. Otherwise forged alive messages could fill the member table and the probe
  schedule, and make every node send packets to an arbitrary host. The ack also proves that the new member is not in
  another cluster, because nodes ignore packets from other clusters. A limited number of new members need no ping: those
  that a known member reports, and those that connect to this node themselves.
* **A new address** is accepted if the member no longer acknowledges pings at the old one. If it still does, this node
  starts a push/pull with it, and the member's entry about itself decides, because a host may have several addresses.
* **An incarnation far from the known one** is also decided by the member's entry about itself. Otherwise a forged
  incarnation near the maximum could never be refuted.
* **A leave message** is forwarded to the member twice, and takes effect unless the member refutes it within half a
  probe timeout. An ack would prove nothing here, because a leaving member still responds for a while.
* **A dead message that no suspicion has preceded** was probably made on the other side of a partition that has just
  healed. It is forwarded to the member with a ping, and takes effect only if the member does not acknowledge.

While a partition heals, refutations and acks can take seconds. So a dead message whose author has itself just been
unreachable can start a suspicion, but neither confirms nor ends one. A suspicion that only such members have raised
does not spare a later dead message its ping.

Pings have random sequence numbers and push/pulls use TCP, so a forger who cannot see the traffic cannot fake the
result. The exception is a refused port, which confirms a dead message at once. Pings and push/pulls are limited in rate
or to one verification of a member at a time, so a flood of forged claims causes little extra traffic.

All other claims go straight to `MemberStates`, which applies memberlist's rules. Before it acts on an expired
suspicion, it has the member pinged here, in case the refutation was missed.
"""

from __future__ import annotations

from dataclasses import dataclass

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect, Rejected
from gossipd.core.swim.pings import PingResult, SinglePing, Step
from gossipd.core.swim.prober import Prober
from gossipd.core.swim.state import MemberStates, is_usable
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT, Member, address_of, far_apart
from gossipd.core.timers import Timers, TokenBucket
from gossipd.core.wire.messages import Alive, Dead, Suspect

UNANSWERED_MAX = 32
"""The most would-be members without an ack that are remembered for `gossipctl status`."""
NEW_MEMBER_PINGS = 6
"""The most pings that one new member gets, a probe timeout apart. With 10 % packet loss, one in 20,000 is missed."""
RETRIES_PER_S = 50
"""The rate limit for repeated pings to all new members together, so that a flood causes about one ping per message."""
RETRY_BURST = 200
"""The burst size of that rate limit."""
TRUSTED_PER_S = 4
"""The rate limit for new members that are accepted without a ping. It is low because source addresses can be forged."""
TRUSTED_AT_ONCE = 512
"""The burst size of that rate limit. It is large enough for a whole cluster that starts at once."""
OLD_ADDRESS_PINGS = 3
"""The number of pings to a member's old address, so that a single lost packet does not give its name away."""
DEATH_PINGS = 3
"""The number of pings, within one probe timeout, to a member that is reported dead without a preceding suspicion."""
VERIFY_SPREAD_S = 0.02
"""The longest random delay before a verifying push/pull, per member of the cluster. All members receive a claim at
about the same time, and must not all connect at once."""


@dataclass(slots=True)
class _PendingLeave:
    """A leave message that the member may still refute."""

    dead: Dead
    source: Address | None
    sent_twice: bool = False


class ClaimVerifier:
    """Receives all claims from peers, and passes them to `MemberStates` at once or after verifying them.

    The entry that `prober.fetch_own_entry` obtains must be delivered to `on_self_reported_alive`.
    """

    def __init__(self, states: MemberStates, prober: Prober) -> None:
        self._config = states.config
        self._states = states
        self._prober = prober
        self._rng = states.rng
        self._pings = prober.pings
        # The newest alive message of each name and address that is being pinged.
        self._candidates: dict[tuple[str, Address], Alive] = {}
        self._waiters: dict[tuple[str, Address], list[Step]] = {}  # The keys are among those of the candidates.
        # The would-be members that acknowledged no ping, by name: their address, and when that first happened.
        self.unanswered: dict[str, tuple[Address, float]] = {}
        self._pending_moves: set[str] = set()  # The names whose old address is being pinged.
        # The newest dead message about each member that is being pinged because of one, with its source.
        self._pending_deaths: dict[str, tuple[Dead, Address | None]] = {}
        self._pending_leaves: dict[str, _PendingLeave] = {}
        self._timers: Timers[Effect] = Timers()
        self._retry_budget = TokenBucket(RETRIES_PER_S, RETRY_BURST)
        self._trust_budget = TokenBucket(TRUSTED_PER_S, TRUSTED_AT_ONCE)

    def next_deadline(self) -> float:
        """Return the time at which `advance` next has work, in monotonic seconds, or inf if there is none."""
        return self._timers.next_deadline()

    def advance(self, now: float, out: list[Effect]) -> None:
        """Start the verifying push/pulls that are due, and resend or apply the leave messages whose wait has ended."""
        self._timers.advance(now, out)

    def discard_leaves(self) -> None:
        """Drop the leave messages that are held back. All other claims end with their pings."""
        for name in self._pending_leaves:
            self._timers.cancel(self._on_leave_timer, name)
        self._pending_leaves.clear()

    # Alive messages

    def on_alive(
        self,
        alive: Alive,
        source: Address | None,
        now: float,
        out: list[Effect],
        dialled_us: bool = False,
        vouched: bool = True,
    ) -> None:
        """Handle an alive message from a packet or a push/pull, and ping the node first if it is new or has moved.

        `dialled_us` is True if the message is from a push/pull that `source` started. `source` is None if this node
        started it. `vouched` is False if the sender lacks this cluster's name: it may then belong to two clusters, so
        the members that it reports are not taken on trust.
        """
        member = self._states.members.get(alive.node)
        if member is not None:
            if member is not self._states.local and member.knows(alive.incarnation, alive.addr, alive.port):
                return  # This is the usual case.
            is_staying = member.is_up and not self._follows_pending_leave(alive)
            if is_staying or (vouched and member.is_at(alive.addr, alive.port)):
                self.accept(alive, source, now, out)
                return
        if not is_usable(alive):
            return
        address = address_of(alive.addr, alive.port or self._config.bind_port)
        candidate = (alive.node, address)
        trusted = member is None and vouched and self._is_trusted_source(source, address, dialled_us)
        if trusted and self._trust_budget.take(now):
            self.accept(alive, source, now, out)
        elif candidate not in self._candidates:
            self._candidates[candidate] = alive
            self._ping_candidate(alive.node, address, source, now, out)
        elif alive.incarnation > self._candidates[candidate].incarnation:
            self._candidates[candidate] = alive

    def wait_for_pings(self, alive: Alive, done: Step) -> bool:
        """Return True if the node of `alive` is being pinged as a would-be member, and then call `done` at the end."""
        if not self._candidates or not is_usable(alive):
            return False
        candidate = (alive.node, address_of(alive.addr, alive.port or self._config.bind_port))
        if candidate not in self._candidates:
            return False
        self._waiters.setdefault(candidate, []).append(done)
        return True

    def _is_trusted_source(self, source: Address | None, claimed: Address, dialled_us: bool) -> bool:
        """Return True if `source` may introduce a new member at `claimed` without a ping.

        A packet must come from a member that is up. A push/pull must come from the new member's own host.
        """
        if source is None:
            return False
        if dialled_us:
            return source[0] == claimed[0]
        return self._states.members.is_up_at(source)

    def _ping_candidate(self, name: str, to: Address, source: Address | None, now: float, out: list[Effect]) -> None:
        """Ping a would-be member, and accept its newest alive message if it acknowledges or reject it if not."""

        def on_result(result: PingResult, now: float, out: list[Effect]) -> None:
            alive = self._candidates.pop((name, to))
            try:
                if result is PingResult.ACKED:
                    self.unanswered.pop(name, None)
                    self.accept(alive, source, now, out)
                else:
                    self._note_unanswered(name, to, now)
                    out.append(Rejected("new member does not answer", to, name))
            finally:
                for done in self._waiters.pop((name, to), ()):
                    done(now, out)

        timeout_s = self._config.probe_timeout_s
        ping = SinglePing(name, to, timeout_s, on_result, attempts=NEW_MEMBER_PINGS, retry_budget=self._retry_budget)
        self._pings.send(ping, now, out)

    def _note_unanswered(self, name: str, address: Address, now: float) -> None:
        """Remember a would-be member that acknowledged no ping, in place of the oldest one if there are too many."""
        previous = self.unanswered.pop(name, None)
        self.unanswered[name] = previous if previous is not None and previous[0] == address else (address, now)
        if len(self.unanswered) > UNANSWERED_MAX:
            del self.unanswered[next(iter(self.unanswered))]

    def accept(self, alive: Alive, source: Address | None, now: float, out: list[Effect]) -> None:
        """Apply an alive message whose node needs no ping, unless a new address or far incarnation needs verifying."""
        states = self._states
        member = states.members.get(alive.node)
        if member is None or member is states.local:
            states.on_alive(alive, source, now, out)
        elif not member.is_at(alive.addr, alive.port or self._config.bind_port):
            if (states.may_take_over_name(member, now) or self._follows_pending_leave(alive)) and is_usable(alive):
                self._verify_move(member, alive, source, now, out)
            else:
                states.on_alive(alive, source, now, out)  # This reports the name conflict.
                if member.is_up:
                    self._schedule_fetch(member, now)
        elif far_apart(alive.incarnation, member.incarnation):
            self._schedule_fetch(member, now)
        else:
            states.on_alive(alive, source, now, out)

    def _follows_pending_leave(self, alive: Alive) -> bool:
        """Return True if `alive` is newer than a leave message of the same member that is still being verified.

        A move takes longer to verify than a leave, so the leave is settled before the new address is applied.
        """
        leave = self._pending_leaves.get(alive.node)
        return leave is not None and leave.dead.incarnation < alive.incarnation

    def _verify_move(self, member: Member, alive: Alive, source: Address | None, now: float, out: list[Effect]) -> None:
        """Ping a member's old address, and apply `alive` if it is silent. If it acknowledges, ask the member itself.

        The new address has already acknowledged a ping.
        """

        def on_result(result: PingResult, now: float, out: list[Effect]) -> None:
            self._pending_moves.remove(alive.node)
            if result is PingResult.TIMED_OUT:
                self._states.on_alive(alive, source, now, out)
            elif result is PingResult.ACKED:
                self._schedule_fetch(member, now)

        if alive.node not in self._pending_moves:
            self._pending_moves.add(alive.node)
            timeout_s = self._config.probe_timeout_s / OLD_ADDRESS_PINGS
            ping = SinglePing(alive.node, member.address, timeout_s, on_result, attempts=OLD_ADDRESS_PINGS)
            self._pings.send(ping, now, out)

    def _schedule_fetch(self, member: Member, now: float) -> None:
        """Schedule a push/pull that fetches the member's entry about itself, unless one is already scheduled."""
        if not self._timers.is_set(self._fetch, member.name):
            delay_s = VERIFY_SPREAD_S * len(self._states.members) * self._rng.random()
            self._timers.set(now + delay_s, self._fetch, member.name)

    def _fetch(self, name: str, now: float, out: list[Effect]) -> None:
        if member := self._states.members.get(name):
            self._prober.fetch_own_entry(member.address, now, out)

    def on_self_reported_alive(self, alive: Alive, now: float, out: list[Effect]) -> None:
        """Apply a member's entry about itself, even if it has a new address or a far incarnation.

        The entry must come from a push/pull that this node started, because no other node can have sent that.
        """
        member = self._states.members.get(alive.node)
        port = alive.port or self._config.bind_port
        if (
            member is not None
            and member is not self._states.local
            and is_usable(alive)
            and ((alive.addr, port) != (member.addr, member.port) or far_apart(alive.incarnation, member.incarnation))
        ):
            self._states.apply_own_alive(member, alive, now, out)
        else:
            self._states.on_alive(alive, None, now, out)

    # Suspect and dead messages

    def on_suspect(
        self, suspect: Suspect, source: Address | None, now: float, out: list[Effect], reason: str = ""
    ) -> None:
        """Apply a suspect message, unless its incarnation is far from the known one. `reason` is for display."""
        if not self._reject_if_far_off(suspect, now, out):
            self._states.on_suspect(suspect, source, now, out, reason)

    def ping_suspect(self, member: Member, now: float, out: list[Effect]) -> None:
        """Send a suspect member pings with the suspicion, until it acknowledges one or its last chance ends.

        A member does not refute the same incarnation twice. So if it acknowledges repeatedly and remains suspect, this
        node has missed its refutation, and fetches its entry about itself.
        """
        suspicion = self._states.suspicions[member.name]

        def on_result(result: PingResult, now: float, out: list[Effect]) -> None:
            if self._states.suspicions.get(member.name) is not suspicion:
                return
            if result is PingResult.ACKED:
                if suspicion.acked:
                    self._prober.fetch_own_entry(member.address, now, out)
                self._states.spare(member, now)
            elif result is PingResult.TIMED_OUT and suspicion.in_last_chance and now < suspicion.spared_until:
                self.ping_suspect(member, now, out)

        suspect = Suspect(member.incarnation, member.name, self._config.name)
        timeout_s = max(self._config.probe_interval_s, self._config.probe_timeout_s)
        self._pings.send(SinglePing(member.name, member.address, timeout_s, on_result, claim=suspect), now, out)

    def on_dead(self, dead: Dead, source: Address | None, now: float, out: list[Effect]) -> None:
        """Apply a dead message, unless its incarnation is far from the known one.

        The leave message of another member that is up is held back, to give that member a chance to refute it. So is a
        dead message that no suspicion has preceded. One whose author was just unreachable at most starts a suspicion.
        """
        if self._reject_if_far_off(dead, now, out):
            return
        member = self._states.members.get(dead.node)
        is_leave = dead.source == dead.node
        if member is None or member is self._states.local or not member.is_up or dead.incarnation < member.incarnation:
            self._states.on_dead(dead, source, now, out)
        elif is_leave:
            pending = self._pending_leaves.get(member.name)
            if pending is None or pending.dead.incarnation < dead.incarnation:
                self._pending_leaves[member.name] = _PendingLeave(dead, source)
                self._forward_leave(member, dead, now, out)
        elif not self._config.verify_suspicions:
            self._states.on_dead(dead, source, now, out)
        elif not self._was_just_unreachable(dead.source, now):
            self._verify_death(member, dead, source, now, out)
        elif member.state == ALIVE or dead.incarnation > member.incarnation:
            self._states.on_suspect(Suspect(dead.incarnation, dead.node, dead.source), source, now, out)

    def _was_just_unreachable(self, name: str, now: float) -> bool:
        """Return True if the member `name` is suspect or dead, or was so within the shortest suspicion timeout."""
        states = self._states
        member = states.members.get(name)
        if member is None:
            return False
        within_s = states.min_suspicion_s()
        return member.state in (SUSPECT, DEAD) or states.probe_history.has_refuted_recently(name, now, within_s)

    def _verify_death(self, member: Member, dead: Dead, source: Address | None, now: float, out: list[Effect]) -> None:
        """Apply a dead message if the member has had time to refute a suspicion, or else if it acknowledges no ping."""

        def on_result(result: PingResult, now: float, out: list[Effect]) -> None:
            newest, sender = self._pending_deaths.pop(member.name)
            if result is not PingResult.ACKED:
                self._states.on_dead(newest, sender, now, out)

        suspicion = self._states.suspicions.get(member.name)
        is_expected = (
            suspicion is not None
            and not suspicion.acked
            and member.incarnation == dead.incarnation
            and now >= suspicion.started + self._config.probe_interval_s
            and not all(self._was_just_unreachable(accuser, now) for accuser in suspicion.accusers)
        )
        pending = self._pending_deaths.get(member.name)
        if is_expected:
            self._states.on_dead(dead, source, now, out)
        elif pending is None:
            self._pending_deaths[member.name] = (dead, source)
            timeout_s = self._config.probe_timeout_s / DEATH_PINGS
            ping = SinglePing(
                member.name,
                member.address,
                timeout_s,
                on_result,
                DEATH_PINGS,
                dead,
                refusable=True,
            )
            self._pings.send(ping, now, out)
        elif dead.incarnation > pending[0].incarnation:
            self._pending_deaths[member.name] = (dead, source)

    def _reject_if_far_off(self, claim: Suspect | Dead, now: float, out: list[Effect]) -> bool:
        """Return True if `claim` must be dropped because its incarnation is far from the known one.

        In that case a member that is alive is probed, so that this node finds out for itself.
        """
        member = self._states.members.get(claim.node)
        if member is None or member is self._states.local or not far_apart(claim.incarnation, member.incarnation):
            return False
        if member.state == ALIVE:
            self._prober.verify(member, now, out)
        return True

    def _on_leave_timer(self, name: str, now: float, out: list[Effect]) -> None:
        """Forward an unrefuted leave message a second time, or apply it if it has been forwarded twice."""
        leave = self._pending_leaves.pop(name)
        member = self._states.members.get(name)
        if member is not None and not leave.sent_twice and member.incarnation <= leave.dead.incarnation:
            self._pending_leaves[name] = _PendingLeave(leave.dead, leave.source, sent_twice=True)
            self._forward_leave(member, leave.dead, now, out)
            return
        # If the member has refuted the message, its incarnation is now higher and the message is ignored.
        self._states.on_dead(leave.dead, leave.source, now, out)

    def _forward_leave(self, member: Member, dead: Dead, now: float, out: list[Effect]) -> None:
        """Send a member its own leave message with a ping, and start the wait for a refutation in the ack."""
        self._timers.set(now + self._config.probe_timeout_s / 4, self._on_leave_timer, member.name)
        self._prober.ping_with_claim(member, dead, out)
