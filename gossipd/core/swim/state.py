"""The state of each member, and the messages that change it (SWIM §4.2).

| state   | alive | suspect                  | dead, from another | dead, from the member | suspicion timeout |
|---------|-------|--------------------------|--------------------|-----------------------|-------------------|
| unknown | ALIVE |                          |                    |                       |                   |
| ALIVE   | ALIVE | SUSPECT                  | DEAD               | LEFT                  |                   |
| SUSPECT | ALIVE | SUSPECT, shorter timeout | DEAD               | LEFT                  | DEAD              |
| DEAD    | ALIVE |                          |                    |                       |                   |
| LEFT    | ALIVE |                          |                    |                       |                   |

An alive message counts only with a higher incarnation than the known one; suspect and dead also with the same.
Each change is broadcast. What others say about the local node is refuted with a higher incarnation.

A member becomes suspect when a probe of ours fails (`prober.py`) or another node suspects it. How long it then has to
refute is in `suspicion.py`. Messages come here through `claim_checks.py`, which checks the unlikely ones first.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from itertools import islice
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.effects import DEBUG, INFO, WARNING, Effect, Notice
from gossipd.core.guard import Guard
from gossipd.core.swim.broadcasts import BroadcastQueue, Done, retransmit_limit
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.delegate import Delegate
from gossipd.core.swim.probe_history import NO_RESPONSE, STOPPED, ProbeHistory
from gossipd.core.swim.protocol_versions import VERSION_BYTES, usable_versions
from gossipd.core.swim.suspicion import Suspicion, suspicion_for
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT, Member, MemberTable, address_of
from gossipd.core.timers import TimerQueue
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Alive, Dead, Suspect

INCARNATION_MAX = 2**32 - 1  # on the wire
WITNESSES_MAX = 8  # nodes that saw a port refused, in one message
WITNESS_NAMES_MAX = 600  # characters of their names together: longer ones are not forwarded
RESTART_S = 6.0  # a member that announced its stop has this long to return: Serf's agents take 5 to 8 s
WITHOUT_EVIDENCE_S = 0.2  # later than others declares a node dead what it has not probed: they can say why
WHY_MAX = 200  # characters that say why a member was declared dead


class MemberStates:
    """Applies alive, suspect and dead messages, and refutes those about the local node."""

    def __init__(self, config: SwimConfig, rng: Random) -> None:
        self.config = config
        self.guard = Guard()  # around all work caused by input from peers
        self.members = MemberTable(rng)
        self.queue = BroadcastQueue(self._retransmit_limit, config.eager_delays_s if config.eager else ())
        self.health = 0  # Lifeguard's local health score: 0 is healthy
        self.outcomes = ProbeHistory()  # of our probes
        self.suspicions: dict[str, Suspicion] = {}
        self.timeouts: TimerQueue[str] = TimerQueue()  # of suspicions, by name
        self.incarnation = 0  # our own counter
        self.leaving = False
        self.version = 0  # goes up with every change to the table
        self.on_suspected_by_other: Callable[[Member, float, list[Effect]], None] = lambda member, now, out: None
        self.on_last_chance: Callable[[Member, float, list[Effect]], None] = lambda member, now, out: None
        self.delegate: Delegate
        self.local: Member

    # our own record

    def start(self, delegate: Delegate, now: float, out: list[Effect]) -> None:
        config, self.delegate = self.config, delegate
        self.local = Member(config.name, config.addr, config.port, b"", config.versions, now)
        self.local.reason = "starting"
        self.members.insert(self.local)
        self.incarnation = 1
        self._apply_alive(self.local, self.own_alive(delegate.node_meta()), now, out)

    def announce(self, now: float, out: list[Effect], done: Done | None = None) -> None:
        """Broadcast our current metadata with a higher incarnation."""
        self.incarnation = _next_incarnation(self.incarnation)
        self._apply_alive(self.local, self.own_alive(self.delegate.node_meta()), now, out, done=done)

    def leave(self, now: float, out: list[Effect], done: Done | None = None) -> None:
        """Broadcast our leave message. There is no way back."""
        self.leaving = True
        local = self.local
        self._apply_dead(local, Dead(local.incarnation, local.name, local.name), now, out, done=done)

    def stop(self) -> Alive:
        """Our last message if we stop without leaving. Peers accept it as its incarnation is new, and drop late copies
        once we have refuted it after the restart."""
        self.incarnation = self.local.incarnation = _next_incarnation(self.incarnation)
        alive = self.own_alive()
        alive.stopping = True
        return alive

    def handover_messages(self, known: Alive) -> tuple[Alive, Dead]:
        """An alive message that replaces the record `known` that peers have of us, and a leave message that ends it. It
        says that we stop there, so that gossipd does not announce a member that is back at its former address.
        Claims about that record are no longer refuted."""
        local, last = self.local, _next_incarnation(max(self.incarnation, known.incarnation))
        self.incarnation = local.incarnation = _next_incarnation(last)
        alive = Alive(last, local.name, known.addr, known.port, local.meta, local.vsn, stopping=True)
        return alive, Dead(last, local.name, local.name)

    def broadcast_own(self, message: Alive | Dead, now: float) -> None:
        """Broadcast what we say about ourselves, without applying it."""
        self._broadcast(self.local, encode(message), now, None)

    def change_health(self, by: int) -> None:
        """Every point stretches the probe interval by one more interval."""
        self.health = min(max(0, self.health + by), self.config.awareness_max - 1)

    def anyone_up(self) -> bool:
        return any(m is not self.local for m in self.members.up)

    # alive (memberlist state.go aliveNode)

    def on_alive(self, alive: Alive, source: Address | None, now: float, out: list[Effect]) -> None:
        """`source` is None for an entry of a list that we asked for: what others know is broadcast without haste."""
        member = self.members.get(alive.node)
        mine = member is self.local
        if member is not None and not mine and member.knows(alive.incarnation, alive.addr, alive.port):
            return  # the usual case
        if (mine and self.leaving) or not usable(alive):
            return
        alive = self._complete(alive)
        replace = False
        if member is None:
            if len(self.members) >= self.config.members_max:
                return
            member = Member(alive.node, alive.addr, alive.port, alive.meta, alive.vsn, now)
            if self.members.is_full_at(member.address):
                return
            self.members.insert(member)
            self.version += 1
        elif not member.is_at(alive.addr, alive.port):
            replace = self.may_take_over_name(member, now)
            if not replace:
                self.delegate.on_conflict(member, alive, now, out)
                return
        if mine:
            our_own = (alive.incarnation, alive.meta, alive.vsn) == (member.incarnation, member.meta, member.vsn)
            if alive.incarnation >= member.incarnation and not our_own:
                self._refute(alive.incarnation, "alive", now, out)
        elif replace or alive.incarnation > member.incarnation:
            self._apply_alive(member, alive, now, out, source)

    def _complete(self, alive: Alive) -> Alive:
        """Replace port 0 by the default, and cut off what follows the versions."""
        if alive.port and len(alive.vsn) == VERSION_BYTES:
            return alive
        return Alive(
            alive.incarnation,
            alive.node,
            alive.addr,
            alive.port or self.config.bind_port,
            alive.meta,
            alive.vsn[:VERSION_BYTES],
            alive.stopping,
        )

    def may_take_over_name(self, member: Member, now: float) -> bool:
        """Whether a node at another address may take over this name."""
        reclaim_s = self.config.dead_node_reclaim_s
        return member.state == LEFT or (member.state == DEAD and 0 < reclaim_s < now - member.changed)

    def apply_own_alive(self, member: Member, alive: Alive, now: float, out: list[Effect]) -> None:
        """Apply what the member itself sent, whatever its address and incarnation are now."""
        alive = self._complete(alive)
        self._apply_alive(member, alive, now, out, address_of(alive.addr, alive.port))

    def _apply_alive(
        self,
        member: Member,
        alive: Alive,
        now: float,
        out: list[Effect],
        source: Address | None = None,
        done: Done | None = None,
    ) -> None:
        eager = source is not None or member is self.local
        if alive.stopping and member.state >= DEAD:  # it is not back
            member.incarnation, member.back_by = alive.incarnation, now + RESTART_S
            self._broadcast(member, encode(alive), now, source, eager, done)
            return
        self._end_suspicion(member)
        was_gone = member.state >= DEAD
        changed = member.meta != alive.meta or not member.is_at(alive.addr, alive.port)
        if member.addr != alive.addr or member.port != alive.port:
            member.move(alive.addr, alive.port)
        member.meta, member.vsn, member.incarnation = alive.meta, alive.vsn, alive.incarnation
        member.back_by = now + RESTART_S if alive.stopping else -math.inf
        if member.state != ALIVE:
            member.set_state(ALIVE, now, "joined" if was_gone else "refuted the suspicion")
            if not was_gone:
                self.outcomes.refuted(member.name)
                out.append(Notice(INFO, f"member no longer suspected name={member.name!r}", member.name))
        self._broadcast(member, encode(alive), now, source, eager, done)
        if was_gone:
            self.delegate.on_join(member, now, out)
        elif changed:
            self.delegate.on_update(member, now, out)

    # suspect (memberlist state.go suspectNode)

    def on_suspect(
        self, suspect: Suspect, source: Address | None, now: float, out: list[Effect], reason: str = ""
    ) -> None:
        member = self.members.get(suspect.node)
        if member is None or suspect.incarnation < member.incarnation:
            return
        suspicion = self.suspicions.get(member.name)
        if suspicion is not None:
            confirmed = suspicion.confirm(suspect.source)
            if self._note_refused_port(suspicion, suspect, source, now) or confirmed:
                self._set_suspicion_timer(member, suspicion)
                self._broadcast(member, _encode_suspect(suspect), now, source)
        elif member.state >= DEAD:
            pass
        elif member is self.local:
            self._refute(suspect.incarnation, f"suspect from {suspect.source}", now, out)
        else:
            self._suspect(member, suspect, source, now, out, reason)

    def _suspect(
        self, member: Member, suspect: Suspect, source: Address | None, now: float, out: list[Effect], reason: str
    ) -> None:
        member.incarnation = suspect.incarnation
        reason = reason or f"suspected by {suspect.source}"
        member.set_state(SUSPECT, now, reason)
        out.append(Notice(INFO, f"member suspected name={member.name!r} why={reason!r}", member.name))
        suspicion = suspicion_for(self.config, len(self.members), now, suspect.source)
        self._note_refused_port(suspicion, suspect, source, now)
        self.suspicions[member.name] = suspicion
        self._set_suspicion_timer(member, suspicion)
        self._broadcast(member, _encode_suspect(suspect), now, source)
        if suspect.source != self.config.name:
            self.on_suspected_by_other(member, now, out)

    def witnesses_needed(self, member: Member) -> int:
        """How many nodes must see the port of `member` refused before it counts as crashed: three, or all others."""
        others = (other for other in self.members.up if other.state == ALIVE and other is not member)
        return len(list(islice(others, self.config.refusal_witnesses)))

    def _note_refused_port(self, suspicion: Suspicion, suspect: Suspect, source: Address | None, now: float) -> bool:
        """Whether `suspect` is the first to name enough nodes that saw the port refused: then only the grace period is
        left to refute. `source` is None if the evidence is our own."""
        if suspicion.refused_by or not suspect.refused or self.config.refusal_witnesses < 1:
            return False
        if suspicion.acked and source is not None:
            return False  # others may have seen the port refused before the member acknowledged our probe
        member = self.members.get(suspect.node)
        known = tuple(
            dict.fromkeys(
                n for n in suspect.refused[:WITNESSES_MAX] if n != suspect.node and self.members.get(n) is not None
            )
        )
        if member is None or not known or len(known) < self.witnesses_needed(member):
            return False
        suspicion.refused_by, suspicion.refused_at = known, now
        return True

    def on_ack(self, member: Member) -> None:
        """`member` acknowledged a probe, so its port is open again: Lifeguard's timeout replaces the grace period."""
        suspicion = self.suspicions.get(member.name)
        if suspicion is None:
            return
        suspicion.acked = True
        if suspicion.refused_by:
            suspicion.refused_by, suspicion.refused_at = (), math.inf
            self._set_suspicion_timer(member, suspicion)

    def _set_suspicion_timer(self, member: Member, suspicion: Suspicion) -> None:
        end = max(suspicion.deadline(self.config.refusal_grace_s), member.back_by)
        if self._owes_last_chance(suspicion):
            end -= self.config.probe_timeout_s
        else:
            end = max(end, suspicion.last_chance_at + self.config.probe_timeout_s)
        if self.config.name not in suspicion.accusers and not suspicion.refused_by:
            end += WITHOUT_EVIDENCE_S
        self.timeouts.set(member.name, end)
        self.version += 1

    def _owes_last_chance(self, suspicion: Suspicion) -> bool:
        """Whether to send the member our suspicion once more before it is declared dead: if we were cut off, it may
        never have received one."""
        return (
            suspicion.last_chance_at == -math.inf
            and not suspicion.refused_by
            and self.config.name in suspicion.accusers
        )

    def _end_suspicion(self, member: Member) -> None:
        if self.suspicions.pop(member.name, None) is not None:
            self.timeouts.cancel(member.name)

    def advance(self, now: float, out: list[Effect]) -> None:
        """Declare members dead whose suspicion timeout has expired."""
        while (name := self.timeouts.pop_due(now)) is not None:
            member, suspicion = self.members.get(name), self.suspicions.get(name)
            if member is None or suspicion is None or member.state != SUSPECT:
                continue
            if self._owes_last_chance(suspicion):
                suspicion.last_chance_at = now
                self._set_suspicion_timer(member, suspicion)
                self.on_last_chance(member, now, out)
            else:
                self._end_suspicion(member)  # first: should this raise, the next failed probe begins another
                dead = Dead(member.incarnation, name, self.config.name, why=self._why(member, suspicion, now))
                self._apply_dead(member, dead, now, out)

    # dead (memberlist state.go deadNode)

    def on_dead(self, dead: Dead, source: Address | None, now: float, out: list[Effect]) -> None:
        member = self.members.get(dead.node)
        if member is None or dead.incarnation < member.incarnation:
            return
        lets_go = member.state == DEAD and now < member.back_by and dead.source == dead.node  # of its former address
        if member.state >= DEAD and not lets_go:
            return
        if member is self.local and not self.leaving:
            self._refute(dead.incarnation, f"dead from {dead.source}", now, out)
            return
        self._apply_dead(member, dead, now, out, source)

    def _apply_dead(
        self,
        member: Member,
        dead: Dead,
        now: float,
        out: list[Effect],
        source: Address | None = None,
        done: Done | None = None,
    ) -> None:
        suspicion = self.suspicions.get(member.name)
        why = dead.why or ("" if suspicion is None else self._why(member, suspicion, now))  # Serf's agents send none
        if (not why or why.startswith(NO_RESPONSE)) and (cause := self._cause(member)):
            why = f"{cause}; {why}"[:WHY_MAX] if why else cause
        self.outcomes.recent.pop(member.name, None)
        self._end_suspicion(member)
        self._broadcast(member, encode(dead), now, source, done=done)
        member.incarnation = dead.incarnation
        if dead.source == dead.node:
            member.set_state(LEFT, now, "left")
        else:
            member.set_state(DEAD, now, f"declared dead by {dead.source}" + (f": {why}" if why else ""))
        self.delegate.on_leave(member, now, out)

    def _why(self, member: Member, suspicion: Suspicion, now: float) -> str:
        """Why the member was declared dead, short enough for a packet."""
        if suspicion.refused_by:
            return f"port refused, seen by {', '.join(suspicion.refused_by)}"[:WHY_MAX]
        why = f"{NO_RESPONSE} for {now - suspicion.started:.1f} s, suspected by {', '.join(suspicion.accusers)}"
        return "; ".join(filter(None, (self._cause(member), why, suspicion.others)))[:WHY_MAX]

    def _cause(self, member: Member) -> str:
        """Why it does not respond, or "". After its announced stop, failed probes show nothing at first."""
        return self.outcomes.cause(member.name) or (STOPPED if member.announced_stop else "")

    # refuting and broadcasting

    def _refute(self, incarnation: int, claim: str, now: float, out: list[Effect]) -> None:
        """Broadcast an alive message with a higher incarnation than the claim."""
        self.incarnation = _next_incarnation(max(self.incarnation, incarnation))
        local = self.local
        local.incarnation = self.incarnation
        self.change_health(+1)
        ordinary = not claim.startswith(("suspect", "dead")) or claim == f"dead from {local.name}"  # it had left
        text = f"refuting claim={claim!r} incarnation={self.incarnation}"
        out.append(
            Notice(DEBUG, text) if ordinary else Notice(WARNING, f"another node could not reach this one, {text}")
        )
        self._broadcast(local, encode(self.own_alive()), now, None)

    def own_alive(self, meta: bytes | None = None) -> Alive:
        """Our record, perhaps with new metadata."""
        local = self.local
        return Alive(
            self.incarnation, local.name, local.addr, local.port, local.meta if meta is None else meta, local.vsn
        )

    def _broadcast(
        self,
        member: Member,
        message: bytes,
        now: float,
        source: Address | None,
        eager: bool = True,
        done: Done | None = None,
    ) -> None:
        """`source` needs no copy. The member that it is about gets one, so that it can refute."""
        self.version += 1
        self.queue.add(message, now, member.name, reached=[source] if source else [], on_done=done, eager=eager)

    def _retransmit_limit(self) -> int:
        return retransmit_limit(self.config.retransmit_mult, len(self.members))


def usable(alive: Alive) -> bool:
    """Whether this record may be kept and forwarded."""
    return bool(alive.node) and len(alive.addr) in (4, 16) and usable_versions(alive.vsn)


def _next_incarnation(incarnation: int) -> int:
    """After INCARNATION_MAX it restarts at 1; peers accept that only from the node itself (claim_checks.py)."""
    return incarnation + 1 if incarnation < INCARNATION_MAX else 1


def _encode_suspect(suspect: Suspect) -> bytes:
    """Without the names of witnesses if they would not fit a packet."""
    if sum(map(len, suspect.refused)) > WITNESS_NAMES_MAX:
        suspect = Suspect(suspect.incarnation, suspect.node, suspect.source)
    return encode(suspect)
