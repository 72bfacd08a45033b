"""A test bench for the membership layer, and builders for its messages."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect, OpenExchange, SendDatagram
from gossipd.core.swim.broadcasts import BroadcastQueue, retransmit_limit
from gossipd.core.swim.config import VERSIONS, SwimConfig
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.core.wire.codec import decode, pack
from gossipd.core.wire.messages import USER, Alive, Message, PushPull, User
from gossipd.core.wire.packet import Envelope

NON_MEMBER: Address = ("10.9.9.9", 7946)


class RecordingDelegate:
    """A stand-in for the Serf layer that records the calls it receives."""

    def __init__(self) -> None:
        self.events: list[str] = []
        self.meta = b""
        self.states: list[tuple[bytes, bool]] = []
        self.pings: list[tuple[str, float, bytes]] = []
        self.own_queues: list[BroadcastQueue] = []

    def node_meta(self) -> bytes:
        return self.meta

    def local_state(self, join: bool, now: float) -> bytes:
        return b"state"

    def merge_remote_state(
        self, state: bytes, join: bool, now: float, out: list[Effect], dialled_by: Address | None = None
    ) -> None:
        self.states.append((state, join))

    def on_join(self, member: Member, now: float, out: list[Effect]) -> None:
        self.events.append(f"join {member.name}")

    def on_leave(self, member: Member, now: float, out: list[Effect]) -> None:
        self.events.append(f"leave {member.name}")

    def on_update(self, member: Member, now: float, out: list[Effect]) -> None:
        self.events.append(f"update {member.name}")

    def may_be_retired(self, name: str) -> bool:
        return False

    def on_old_record(self, known: Alive, now: float, out: list[Effect], is_dead: bool = False) -> bool:
        return False

    def on_conflict(self, existing: Member, other: Alive, now: float, out: list[Effect]) -> None:
        self.events.append(f"conflict {existing.name}")

    def on_unrefuted(self, member: Member, suspected_at: float) -> None:
        pass

    def on_restart(self, member: Member, now: float) -> None:
        pass

    def on_isolation(self, isolated: bool, silent_s: float, now: float, out: list[Effect]) -> None:
        self.events.append(f"{'isolated' if isolated else 'reconnected'} {silent_s:.1f}")

    def ack_payload(self) -> bytes:
        return b"payload"

    def on_ping_complete(self, member: Member, rtt_s: float, payload: bytes, now: float, out: list[Effect]) -> None:
        self.pings.append((member.name, rtt_s, payload))

    def queues(self) -> list[BroadcastQueue]:
        return self.own_queues


class Bench:
    """One started membership layer with a recording delegate. `out` collects its effects."""

    def __init__(self, seed: int = 1, now: float = 0.0, **settings: object) -> None:
        defaults: dict[str, object] = {"name": "me", "addr": bytes([127, 0, 47, 1])}
        self.config = SwimConfig(**{**defaults, **settings})  # type: ignore[arg-type]
        self.delegate = RecordingDelegate()
        self.envelope = Envelope(None, self.config.label.encode(), self.config.compress, lambda n: bytes(n))
        self.memberlist = Memberlist(self.config, self.envelope, Random(seed))
        self.states = self.memberlist.states
        self.prober = self.memberlist.prober
        self.gossiper = self.memberlist.gossiper
        self.out: list[Effect] = []
        self.users = self.memberlist.new_queue(lambda: retransmit_limit(4, len(self.states.members)))
        self.delegate.own_queues.append(self.users)
        self.memberlist.start(self.delegate, now, self.out)

    def add(self, *names: str, now: float = 0.0) -> list[Member]:
        """Add live members, then discard all queued updates and effects, and return the new records."""
        for name in names:
            self.states.on_alive(alive(name), None, now, self.out)
        self.clear_broadcasts()
        return [self.member(name) for name in names]

    def member(self, name: str) -> Member:
        member = self.states.members.get(name)
        assert member is not None
        return member

    def pull(self, state: PushPull, now: float) -> list[str]:
        """Run a push/pull whose reply is `state`. Return its results so far: "" for success, or the failure as text."""
        results: list[str] = []
        self.memberlist.push_pulls.start(
            NON_MEMBER, state.join, lambda failure, now, out: results.append(str(failure or "")), now, self.out
        )
        self.memberlist.exchanges.on_finished(self.exchanges("sync")[-1].id, state, None, now, self.out)
        return results

    def clear_broadcasts(self) -> None:
        """Discard the queued updates about members, and the effects collected so far."""
        self.states.queue.prune(0, 0.0)
        self.out.clear()

    def run(self, until: float) -> None:
        """Advance the prober and the gossiper through each of their deadlines up to `until`."""
        machines = (self.prober, self.gossiper)
        for _ in range(1_000_000):
            now = max(0.0, min(m.next_deadline() for m in machines))
            if now > until:
                return
            for machine in machines:
                if machine.next_deadline() <= now:
                    machine.advance(now, self.out)
        raise AssertionError("the machines never rest")

    def sent(self, kind: type[Message], to: Address | None = None) -> list[Message]:
        """Return the messages of type `kind` that were sent so far, optionally only those to `to`."""
        return [m for _, m in self.packets(to) if isinstance(m, kind)]

    def packets(self, to: Address | None = None) -> list[tuple[Address, Message]]:
        """Return (recipient, message) for every message in the packets sent so far, optionally only those to `to`."""
        messages = []
        for effect in self.out:
            if isinstance(effect, SendDatagram) and (to is None or effect.to == to):
                messages += [(effect.to, decode_part(part)) for part in self.envelope.open(effect.data)[0]]
        return messages

    def exchanges(self, purpose: str) -> list[OpenExchange]:
        return [e for e in self.out if isinstance(e, OpenExchange) and e.purpose == purpose]


def encode_stream_user(payload: bytes) -> bytes:
    """Encode a user message as a stream carries it, including its type byte."""
    return bytes([USER]) + pack({b"UserMsgLen": len(payload)}) + payload


def decode_part(part: bytes) -> Message:
    return User(part[1:]) if part[0] == USER else decode(part)


def addr_for(name: str) -> bytes:
    """Return a packed IP address derived from `name`, which differs between short names."""
    number = sum(ord(c) * 131**i for i, c in enumerate(name)) % 65536
    return bytes([10, 0, number >> 8, number & 255])


def alive(
    name: str,
    incarnation: int = 1,
    meta: bytes = b"",
    addr: bytes | None = None,
    port: int = 7946,
    vsn: bytes = VERSIONS,
    stopping: bool = False,
) -> Alive:
    return Alive(incarnation, name, addr if addr is not None else addr_for(name), port, meta, vsn, stopping)


def names(members: Iterable[Member]) -> list[str]:
    return sorted(m.name for m in members)
