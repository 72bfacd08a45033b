"""This node has another address than its peers know: it takes its name along.

Peers ignore a known name at a new address, unless that member has left. So the node sends, a moment apart,

1. an alive message with its former address, since a member that was declared dead cannot leave;
2. a leave intent, without which Serf's agents report a failure;
3. a leave message;
4. an alive message with the new address, and a join intent. Both are repeated for members that missed something.

It does so when its address changes, and when a member that it connected to still knows it at an address that its own
snapshot names. In that case it first pings that address: if a node with its name responds, that is another one, perhaps
the machine of which this one is a copy, and the cluster votes (nameconflict.py).

If the machine was renamed instead, its old name leaves, so that nobody reports it as failed.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf

from gossipd.core.addresses import Address, format_address, unpack_ip
from gossipd.core.effects import INFO, Effect, Notice
from gossipd.core.serf.local_node import LocalNode
from gossipd.core.serf.roster import Roster
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import ALIVE, Member
from gossipd.core.timers import TimerQueue, TokenBucket
from gossipd.core.wire.messages import Alive, Dead

STEP_S = 0.1  # between the messages above
REPEAT_S = 1.0  # after the first alive message with the new address
PAUSE_S = 1.5  # until the next time: the members agree within it
RECLAIMS_PER_S, RECLAIMS_AT_ONCE = 0.1, 3
"""A peer may invent old records of us, and each time all members see us leave and join."""
PINGS = 3  # to the former address, so that one lost packet does not decide
LOOKS, LOOK_MEMBERS = 3, 16  # push/pulls after a change of address: how often, and with how many members
LOOK_S, NEXT_LOOK_S = 1.0, 5.0  # before the first, also while there are no members; before a further one
SILENT_S = 5.0  # so long after the pings a report is believed
FORMER_MAX = 16  # addresses
RENAMED_PAUSE_S = 1.0  # from a join until old names leave: our clock has caught up by then


class AddressChange:
    def __init__(
        self,
        lower: Memberlist,
        roster: Roster,
        local_node: LocalNode,
        timers: TimerQueue[Hashable],
        former: Address | None,
    ) -> None:
        """`former`: the address of this node in its own snapshot."""
        self._memberlist, self._roster, self._localnode, self._timers = lower, roster, local_node, timers
        self._former: dict[Address, float] = {} if former is None else {former: -inf}
        """Since when nobody with our name responds there: seconds, monotonic."""
        self._pinging: dict[Address, None] = {}
        self._known: Alive | None = None  # reported while its address was pinged
        self._next = 0.0  # not before: seconds, monotonic
        self._looks = 0  # still to do
        self._reclaims = TokenBucket(RECLAIMS_PER_S, RECLAIMS_AT_ONCE)
        self._leave: Dead

    def start(self, now: float, out: list[Effect]) -> None:
        """Ping the former address in time: the first member that responds to us will report it."""
        self._former.pop(self._memberlist.local.address, None)
        if self._former:
            self._look_soon(now)
        for address in list(self._former):
            self._ping(address, now, out)

    def _look_soon(self, now: float) -> None:
        self._looks = LOOKS
        self._timers.set(self._look, now + LOOK_S)

    def _look(self, now: float, out: list[Effect]) -> None:
        """Push/pull with some members: those that still have the old record report it. The one that we joined may have
        started as late as we, and know only the new address."""
        others = self._memberlist.members.pick(
            LOOK_MEMBERS, lambda m: m.state == ALIVE and m is not self._memberlist.local
        )
        if self._roster.leaving or not self._looks:
            return
        self._timers.set(self._look, now + (NEXT_LOOK_S if others else LOOK_S))
        if others:
            self._looks -= 1
            self._memberlist.join(
                [member.address for member in others], lambda reached, failures, now, out: None, now, out
            )

    def to(self, addr: bytes, port: int, now: float, out: list[Effect]) -> None:
        """The address of this node has changed."""
        local = self._memberlist.local
        if (addr, port) == (local.addr, local.port):
            return
        before = Alive(local.incarnation, local.name, local.addr, local.port, local.meta, local.vsn)
        self._former.pop(local.address, None)
        # without members we have had no network either: the address has to be pinged before a report of it counts
        self._former[local.address] = now if self._memberlist.anyone_up() else -inf
        if len(self._former) > FORMER_MAX:
            del self._former[next(iter(self._former))]
        local.move(addr, port)
        self._former.pop(local.address, None)
        self._roster.updated(local, now, out)
        self._look_soon(now)
        if self._memberlist.anyone_up():
            self._begin(before, now, out)

    def was_at(self, address: Address) -> bool:
        """Whether a record of us with this address is merely old, or written in another form."""
        return address in self._former or address == self._memberlist.local.address

    def on_old_record(self, known: Alive, now: float, out: list[Effect]) -> bool:
        """A member that we connected to knows this node like that. False if that is no former address of ours."""
        address = unpack_ip(known.addr), known.port
        if not self.was_at(address):
            return False
        if address == self._memberlist.local.address or now < self._former[address] + SILENT_S:
            self._reclaim(known, now, out)
        else:
            self._known = known
            self._ping(address, now, out)
        return True

    def _ping(self, address: Address, now: float, out: list[Effect]) -> None:
        if address in self._pinging:
            return
        left = PINGS

        def pinged(answered: bool, now: float, out: list[Effect]) -> None:
            nonlocal left
            left -= 1
            if answered:
                self._former.pop(address, None)
            if left:
                return
            del self._pinging[address]
            known, self._known = self._known, None
            if address in self._former:
                self._former[address] = now
                if known is not None:
                    self._reclaim(known, now, out)

        self._pinging[address] = None
        for _ in range(PINGS):
            self._memberlist.ping(self._memberlist.local.name, address, pinged, now, out)

    def _reclaim(self, known: Alive, now: float, out: list[Effect]) -> None:
        if now < self._next:
            self._timers.set(self._look, self._next)
        elif self._reclaims.take(now):
            address, here = (unpack_ip(known.addr), known.port), self._memberlist.local.address
            what = f"its former address {format_address(address)}" if address != here else "its address in another form"
            out.append(Notice(INFO, f"members know this node at {what}: informing them"))
            self._begin(known, now, out)

    def _begin(self, known: Alive, now: float, out: list[Effect]) -> None:
        """`known` is our record in the tables of others."""
        if self._roster.leaving:
            return
        self._next = now + PAUSE_S
        alive, self._leave = self._memberlist.handover_messages(known)
        self._memberlist.broadcast_own(alive, now, out)
        self._timers.set(self._announce_leave, now + STEP_S)

    def _announce_leave(self, now: float, out: list[Effect]) -> None:
        if not self._roster.leaving:
            self._localnode.announce_leave(now)
            self._timers.set(self._send_leave, now + STEP_S)

    def _send_leave(self, now: float, out: list[Effect]) -> None:
        if not self._roster.leaving:
            self._memberlist.broadcast_own(self._leave, now, out)
            for delay_s in (0.0, REPEAT_S):
                self._timers.set((self._come_back, delay_s), now + STEP_S + delay_s)

    def _come_back(self, delay_s: float, now: float, out: list[Effect]) -> None:
        if not self._roster.leaving:
            self._memberlist.announce(now, out)
            self._roster.announce_alive(now)


class OldNames:
    """Another name at our own address, in the snapshot or in the cluster, can only be a former one of ours."""

    def __init__(self, lower: Memberlist, roster: Roster, local_node: LocalNode, timers: TimerQueue[Hashable]) -> None:
        self._memberlist, self._roster, self._localnode, self._timers = lower, roster, local_node, timers
        self.names: dict[str, None] = {}

    def joined(self, member: Member, now: float) -> None:
        local = self._memberlist.local
        if member is local:
            return
        if member.address == local.address:
            self.names[member.name] = None
        if self.names:
            self._timers.set(self.leave, now + RENAMED_PAUSE_S)

    def leave(self, now: float, out: list[Effect]) -> None:
        names, self.names = self.names, {}
        for name in names if not self._roster.leaving else ():
            member = self._roster.table.get(name)
            if member is None or member.address == self._memberlist.local.address:  # else another machine has it
                self._localnode.end(name, now, out, prune=False)
