"""The membership layer: builds its parts, and is the interface for the layer above."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect
from gossipd.core.failures import ExchangeFailure, FailureKind, JoinFailure
from gossipd.core.swim.broadcasts import BroadcastQueue, Done
from gossipd.core.swim.claim_checks import ClaimChecks
from gossipd.core.swim.config import SwimConfig
from gossipd.core.swim.delegate import Delegate
from gossipd.core.swim.exchanges import Exchanges
from gossipd.core.swim.gossiper import Gossiper
from gossipd.core.swim.outbox import PART_BYTES, Outbox
from gossipd.core.swim.pings import PingResult
from gossipd.core.swim.prober import Prober
from gossipd.core.swim.push_pull import JoinDone, PushPulls
from gossipd.core.swim.state import MemberStates
from gossipd.core.swim.table import Member, MemberTable
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import USER, Alive, Dead
from gossipd.core.wire.packet import Envelope

_USER_TYPE = bytes([USER])
PingDone = Callable[[bool, float, list[Effect]], None]
"""(whether the node acknowledged, now, out)"""
EXTRA_COPIES = 1
COPIES_MAX = 64
STOP_COPIES = 2
JOINS_AFTER_PINGS = 3  # one of them may belong to another cluster
GOSSIP_BYTES_MIN = 1300  # what may be gossiped however small packets are set


class Memberlist:
    def __init__(self, config: SwimConfig, envelope: Envelope, rng: Random) -> None:
        self.config = config
        self.swim = MemberStates(config, rng)
        self.exchanges = Exchanges()
        self.outbox = Outbox(config, envelope, self.swim.members, [self.swim.queue])
        self.prober = Prober(config, self.swim, self.outbox, self.exchanges, rng)
        self.claim_checks = ClaimChecks(config, self.swim, self.prober, rng)
        self.push_pulls = PushPulls(config, self.swim, self.claim_checks, self.outbox, self.exchanges)
        self.claim_checks.check = self.push_pulls.check
        self.gossiper = Gossiper(config, self.swim, self.claim_checks, self.outbox, self.push_pulls, rng)

    def start(self, delegate: Delegate, now: float, out: list[Effect]) -> None:
        self.outbox.queues += delegate.queues()
        self.gossiper.start(now)
        self.swim.start(delegate, now, out)
        self.prober.start(now)

    # for the layer above

    @property
    def members(self) -> MemberTable:
        return self.swim.members

    @property
    def local(self) -> Member:
        return self.swim.local

    @property
    def gossip_bytes_max(self) -> int:
        """The longest user message that may be broadcast."""
        return max(self.outbox.packet_room - PART_BYTES, GOSSIP_BYTES_MIN) - len(_USER_TYPE)

    def new_queue(self, limit: Callable[[], int]) -> BroadcastQueue:
        def raised() -> int:
            """More copies than memberlist sends: with its limit one message in a hundred misses a member of fifty."""
            if self.gossiper.reaches_all_at_once:
                return max(limit(), self.up_count() - 1)
            return limit() + EXTRA_COPIES

        def spread() -> int:
            """Not all: the last ones would take many rounds to draw."""
            return self.up_count() * 2 // 3

        return BroadcastQueue(raised, self.config.eager_delays_s if self.config.eager else (), spread)

    def queue_user(
        self,
        queue: BroadcastQueue,
        message: bytes,
        now: float,
        *,
        source: Address | None = None,
        on_done: Done | None = None,
        delay_s: float = 0.0,
    ) -> None:
        """Broadcast `message` (no memberlist type byte) after `delay_s`, but not back to its `source`."""
        begins, reached = now + delay_s, () if source is None else (source,)
        if source is not None and self.gossiper.reaches_all_at_once:
            begins = self.gossiper.round_after(begins)  # it reached the others too, unless packets were lost
        queue.add(_USER_TYPE + message, now, message, reached=reached, on_done=on_done, begins=begins)

    def send_user(self, to: Address, message: bytes, out: list[Effect]) -> None:
        self.outbox.send_alone([_USER_TYPE + message], to, None, out)

    def ping(self, name: str, to: Address, done: PingDone, now: float, out: list[Effect]) -> None:
        """Ping the node `name` at `to`, member or not."""

        def pinged(result: PingResult, now: float, out: list[Effect]) -> None:
            done(result is PingResult.ACKED, now, out)

        self.prober.pings.send(name, to, self.config.probe_timeout_s, pinged, now, out)

    def join(self, addresses: list[Address], done: JoinDone, now: float, out: list[Effect]) -> None:
        """Push/pull with all of these addresses."""

        def joined(contacted: int, failures: list[JoinFailure], now: float, out: list[Effect]) -> None:
            if contacted:
                self.gossiper.joined(now)
            done(contacted, failures, now, out)

        self.push_pulls.join(addresses, joined, now, out)

    def ping_and_join(self, addresses: list[Address], done: JoinDone, now: float, out: list[Effect]) -> None:
        """Ping all of these addresses, and push/pull with the first few that acknowledge.

        Where nobody responds, a ping takes a probe timeout and a connection `tcp_timeout_s`.
        """
        acked: list[Address] = []
        waiting = len(addresses)

        def pinged(to: Address, result: PingResult, now: float, out: list[Effect]) -> None:
            nonlocal waiting
            waiting -= 1
            if result is PingResult.ACKED:
                acked.append(to)
            if not waiting and acked:
                self.join(acked[:JOINS_AFTER_PINGS], done, now, out)
            elif not waiting:
                done(0, [JoinFailure(address, ExchangeFailure(FailureKind.NO_ACK)) for address in addresses], now, out)

        if not addresses:
            done(0, [], now, out)
        for to in addresses:
            self.prober.pings.send("", to, self.config.probe_timeout_s, partial(pinged, to), now, out)

    def rename_cluster(self, name: str) -> None:
        """The cluster has this name from now on, "" for none."""
        self.config.cluster = name
        self.outbox.name_cluster(name)

    def leave(self, done: Done, now: float, out: list[Effect]) -> None:
        """Broadcast our leave message; `done` when it was sent in full, and at once if no other member is up."""
        self.swim.leave(now, out, done)
        if not self.anyone_up():
            done(now)

    def update_meta(self, done: Done, now: float, out: list[Effect]) -> None:
        """Broadcast the delegate's new metadata; `done` as in `leave`."""
        self.swim.announce(now, out, done)
        if not self.anyone_up():
            done(now)

    def announce(self, now: float, out: list[Effect]) -> None:
        """Broadcast our record with a higher incarnation, as `broadcast_own`."""
        self.swim.announce(now, out)
        self._send_to_many(self.swim.own_alive(), out)

    def stop(self, out: list[Effect]) -> None:
        """Announce that we stop without leaving. Nothing follows, so there are two copies."""
        alive = self.swim.stop()
        for _ in range(STOP_COPIES):
            self._send_to_many(alive, out)

    def handover_messages(self, known: Alive) -> tuple[Alive, Dead]:
        return self.swim.handover_messages(known)

    def broadcast_own(self, message: Alive | Dead, now: float, out: list[Effect]) -> None:
        """Broadcast what we say about ourselves, without applying it. In clusters of up to COPIES_MAX all members
        receive it at once."""
        self.swim.broadcast_own(message, now)
        self._send_to_many(message, out)

    def _send_to_many(self, message: Alive | Dead, out: list[Effect]) -> None:
        for member in self.members.pick(COPIES_MAX, lambda m: m.is_up and m is not self.local):
            self.outbox.send_alone([encode(message)], member.address, member, out)

    def anyone_up(self) -> bool:
        return self.swim.anyone_up()

    def up_count(self) -> int:
        return self.swim.members.up_count()
