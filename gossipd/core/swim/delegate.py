"""The interface that the membership layer calls in the layer above: memberlist's delegate."""

from __future__ import annotations

from typing import Protocol

from gossipd.core.addresses import Address
from gossipd.core.effects import Effect
from gossipd.core.swim.broadcasts import BroadcastQueue
from gossipd.core.swim.table import Member
from gossipd.core.wire.messages import Alive


class Delegate(Protocol):
    def node_meta(self) -> bytes:
        """The local node's metadata, at most 512 bytes."""

    def local_state(self, join: bool) -> bytes:
        """The user state of a push/pull."""

    def merge_remote_state(
        self, state: bytes, join: bool, now: float, out: list[Effect], dialled_by: Address | None = None
    ) -> None:
        """A peer's user state, after its member list was merged. `dialled_by`: the peer, if it started the push/pull;
        None if we did. Raises WireError if it is unusable."""

    def on_join(self, member: Member, now: float, out: list[Effect]) -> None: ...

    def on_leave(self, member: Member, now: float, out: list[Effect]) -> None:
        """`member` is now dead or left, as its state says."""

    def on_update(self, member: Member, now: float, out: list[Effect]) -> None: ...

    def on_conflict(self, existing: Member, other: Alive, now: float, out: list[Effect]) -> None: ...

    def on_old_record(self, known: Alive, now: float, out: list[Effect]) -> bool:
        """A member that we connected to knows this node at another address, dead or alive, or in another form of the
        same. False if that is not a former address of ours."""

    def on_isolation(self, isolated: bool, silent_s: float, now: float, out: list[Effect]) -> None:
        """No member has responded to us for `silent_s`; or, with False, one has responded again after that time."""

    def ack_payload(self) -> bytes: ...

    def on_ping_complete(self, member: Member, rtt_s: float, payload: bytes, now: float, out: list[Effect]) -> None:
        """A direct ping was acknowledged in time."""

    def queues(self) -> list[BroadcastQueue]:
        """The delegate's own broadcast queues, in the order in which they are drained."""
