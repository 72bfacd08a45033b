"""The interface through which the membership layer calls the layer above it, like memberlist's delegates."""

from __future__ import annotations

from typing import Protocol

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect
from gossipd.core.swim.broadcasts import BroadcastQueue
from gossipd.core.swim.table import Member
from gossipd.core.wire.messages import Alive


class Delegate(Protocol):
    """The callbacks of the membership layer. The Serf layer implements them."""

    def node_meta(self) -> bytes:
        """Return the local node's metadata, which must not exceed 512 bytes."""

    def local_state(self, join: bool, now: float) -> bytes:
        """Return the user state to send in a push/pull. `join` is True if the push/pull is part of a join."""

    def merge_remote_state(
        self, state: bytes, join: bool, now: float, out: list[Effect], dialled_by: Address | None = None
    ) -> None:
        """Merge a peer's user state. The peer's member list has already been merged.

        `dialled_by` is the peer's address if the peer started the push/pull, and None if this node did. Raises
        WireError if the state is unusable.
        """

    def on_join(self, member: Member, now: float, out: list[Effect]) -> None:
        """Handle a member that is new, or that is alive again after it was dead or had left."""

    def on_unrefuted(self, member: Member, suspected_at: float) -> None:
        """Handle a suspect member that is about to be passed to `on_leave`."""

    def on_leave(self, member: Member, now: float, out: list[Effect]) -> None:
        """Handle a member that was declared dead or has left. `member.state` says which."""

    def on_update(self, member: Member, now: float, out: list[Effect]) -> None:
        """Handle a change of a live member's metadata or address."""

    def on_restart(self, member: Member, now: float) -> None:
        """Handle a member's announcement of a stop or, if `member.announced_stop` is False, its return."""

    def on_conflict(self, existing: Member, other: Alive, now: float, out: list[Effect]) -> None:
        """Handle the alive message `other`, which claims the name of the member `existing` for a different address."""

    def on_old_record(self, known: Alive, now: float, out: list[Effect], is_dead: bool = False) -> bool:
        """Handle a peer's record of this node that has another address, or the same address in its other form.

        The record comes from a push/pull that this node started, and `is_dead` is the peer's view of it. Return
        False if the address is not a former one of this node; the record is then treated like any other claim.
        """

    def may_be_retired(self, name: str) -> bool:
        """Return True if a peer that has been away may list this member as alive, although it is gone for good."""

    def on_isolation(self, isolated: bool, silent_s: float, now: float, out: list[Effect]) -> None:
        """Handle the start of isolation or, if `isolated` is False, its end. No member has responded for `silent_s`."""

    def ack_payload(self) -> bytes:
        """Return the bytes to attach to the ack of a direct ping."""

    def on_ping_complete(self, member: Member, rtt_s: float, payload: bytes, now: float, out: list[Effect]) -> None:
        """Handle a direct ping that was acknowledged in time. `payload` is the member's `ack_payload`."""

    def queues(self) -> list[BroadcastQueue]:
        """Return the delegate's broadcast queues, in the order in which they are drained."""
