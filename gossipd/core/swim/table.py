"""The member table: one record for each member, the order of probes, and the choice of random members."""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from functools import lru_cache
from random import Random

from gossipd.core.addresses import Address, plain_ip, unpack_ip
from gossipd.core.swim.causes import Cause
from gossipd.model.members.stops import NO_STOP, Stop, StopKind

IP_SIZES = (4, 16)
"""The lengths of a packed IPv4 and IPv6 address."""
ADDRESS_CACHE = 16384
"""The number of results that `address_of` caches. The roster empties the cache when it outgrows the members."""
INCARNATION_LEAP = 1000
"""The largest plausible difference between incarnations, which grow by one with each refutation."""
NAMES_AT_ADDRESS_MAX = 8
"""The most members that may be up at one address and port. A node that restarts under a new name needs more than 1."""
RECENTLY_DEAD_MAX = 128
"""This many of the members that died last can still be picked for gossip, so that they can refute their death."""


class MemberState(IntEnum):
    """A member's state in the SWIM protocol. The values are those of `State` in a push/pull entry."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


ALIVE, SUSPECT, DEAD, LEFT = MemberState


class Status(StrEnum):
    """A member's status in the Serf layer. A conflict response encodes it as its position in this list, from 0."""

    NONE = "none"
    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"


@lru_cache(maxsize=ADDRESS_CACHE)
def address_of(raw: bytes, port: int) -> Address:
    """Return the socket address for a packed IP address and a port. Raises WireError unless `raw` has 4 or 16 bytes."""
    return unpack_ip(raw), port


def far_apart(incarnation: int, other: int) -> bool:
    """Return True if two incarnations differ by more than refutations can plausibly explain."""
    return abs(incarnation - other) > INCARNATION_LEAP


@dataclass(slots=True, eq=False)
class Member:
    """The record of one node, shared by the membership layer and the Serf layer.

    `addr` holds the IP address exactly as it was received, and `address` is the form that socket calls take. Names and
    tags are bytes on the wire, so their text may contain surrogates (`surrogateescape`). All points in time are in
    monotonic seconds.

    The Serf layer keeps a departed member's record for longer than the membership layer, which creates a new record if
    the node returns after that. Events hold copies that show the member as it was at the time. The class has slots
    because a simulation may hold a million records.
    """

    name: str
    addr: bytes
    port: int
    meta: bytes  # The encoded tags (serf/tags.py).
    vsn: bytes  # The protocol versions: memberlist's minimum, maximum and current, then Serf's.
    changed: float  # The time of the last change of `state`.
    address: Address = field(init=False)
    incarnation: int = 0
    state: MemberState = DEAD  # A record counts as dead until its first alive message is applied.
    reason: str = ""  # The reason for the current state, as text for display.
    cause: Cause | None = None  # The cause of the failure, if the member was declared dead.
    back_by: float = -math.inf  # If the member announced a stop, the time by which it should have restarted.
    watched_since: float = math.inf  # When this process found the member, or last saw it return or restart.
    table: MemberTable | None = None  # The table that holds this record.
    place: int = 0  # The index in `table.up`.
    round: int = 0  # The latest round of probes that includes this member.

    # The remaining attributes belong to the Serf layer.
    status: Status = Status.NONE
    ltime: int = 0  # The Lamport time of the last intent that was applied.
    last_stop: Stop = NO_STOP  # It means nothing unless the member is leaving or has left.
    since: float = field(init=False)  # The time of the last change of `status`.
    returned: float = -math.inf  # The time at which the member last came back after leaving or failing.
    last_event: str = ""  # The kind of the last event that was delivered about this member.
    shown: tuple[Status, Address, bytes] | None = None  # The status, address and metadata in that event.
    rtt_s: float | None = None  # The median of the latest round-trip times.
    is_secondhand: bool = False  # It has departed, and this node knows it only from the record of a peer.
    is_lost: bool = False  # It has departed, and its machine has been silent. See serf/members/lost_machines.py.

    def __post_init__(self) -> None:
        self.address = address_of(self.addr, self.port)
        self.since = self.changed

    def move(self, addr: bytes, port: int) -> None:
        """Change the member's address, and update the table's index of addresses."""
        table = self.table if self.is_up else None
        if table is not None:
            table.mark_down(self)
        self.addr = addr
        self.port = port
        self.address = address_of(addr, port)
        if table is not None:
            table.mark_up(self)

    def is_at(self, addr: bytes, port: int) -> bool:
        """Return True if the member has this address and port. The 4-byte and 16-byte forms of IPv4 are equal."""
        return port == self.port and (addr == self.addr or plain_ip(addr) == plain_ip(self.addr))

    def knows(self, incarnation: int, addr: bytes, port: int) -> bool:
        """Return True if an alive message has the known address, and the known or a slightly older incarnation."""
        return 0 <= self.incarnation - incarnation <= INCARNATION_LEAP and addr == self.addr and port == self.port

    def set_state(self, state: MemberState, now: float, reason: str, cause: Cause | None = None) -> None:
        """Change the member's SWIM state, and update the table's list of members that are up."""
        was_up = self.is_up
        self.state = state
        self.changed = now
        self.reason = reason
        self.cause = cause
        if self.table is None or self.is_up == was_up:
            return
        if was_up:
            self.table.mark_down(self)
        else:
            self.table.mark_up(self)

    def set_status(self, status: Status, now: float) -> None:
        """Change the member's status in the Serf layer, and record the time of the change."""
        self.status = status
        self.since = now

    @property
    def host(self) -> str:
        return self.address[0]

    @property
    def stop(self) -> str:
        """The `StopKind` of a member that is leaving or has left, and otherwise NONE."""
        kind = self.last_stop.kind
        return kind if kind and self.status in (Status.LEAVING, Status.LEFT) else StopKind.NONE

    @property
    def announced_stop(self) -> bool:
        """True if the member announced that it was stopping and has not come back since."""
        return self.back_by > -math.inf

    @property
    def may_be_older(self) -> bool:
        """True if the member was found in its present state, which may thus have begun before `since`."""
        if self.status is Status.ALIVE:
            return self.returned == -math.inf and self.changed <= self.since
        return not self.incarnation

    @property
    def is_up(self) -> bool:
        """True if the member is alive or suspect. Serf shows both states as alive."""
        return self.state <= SUSPECT

    @property
    def protocol_max(self) -> int:
        """The highest version of memberlist's protocol that the member understands."""
        return self.vsn[1]

    def __copy__(self) -> Member:
        """Return a shallow copy for an event, three times as fast as the default of `copy.copy`."""
        duplicate = Member.__new__(Member)
        for slot in Member.__slots__:
            setattr(duplicate, slot, getattr(self, slot))
        return duplicate

    def __repr__(self) -> str:
        return f"Member({self.name!r}, {self.address}, {self.state.name}, {self.incarnation})"


class MemberTable:
    """The member records by name. Records of dead and left members stay until they are pruned.

    The members that are up are also kept in `up`, for random picks, and in `probe_order`.
    """

    __slots__ = ("_by_name", "up", "_up_count_at", "_recently_dead", "probe_order", "_round", "_rng")

    def __init__(self, rng: Random) -> None:
        self._by_name: dict[str, Member] = {}
        self.up: list[Member] = []  # The members that are alive or suspect, including this node.
        self._up_count_at: Counter[Address] = Counter()
        self._recently_dead: deque[Member] = deque(maxlen=RECENTLY_DEAD_MAX)
        self.probe_order: list[Member] = []  # The order of the current round of probes.
        self._round = 1
        self._rng = rng

    def __len__(self) -> int:
        """Return the number of records in any state, including this node's.

        This is the cluster size for suspicion timeouts, the push/pull interval and the retransmit limit of updates.
        """
        return len(self._by_name)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._by_name.values())

    def get(self, name: str) -> Member | None:
        return self._by_name.get(name)

    def is_full_at(self, address: Address) -> bool:
        """Return True if no further member may be up at this address and port."""
        return self._up_count_at[address] >= NAMES_AT_ADDRESS_MAX

    def is_up_at(self, address: Address) -> bool:
        """Return True if a member is up at this address and port."""
        return address in self._up_count_at

    def up_count_at(self, address: Address) -> int:
        """Return the number of members that are up at this address and port."""
        return self._up_count_at[address]

    def insert(self, member: Member) -> None:
        """Add a new record to the table."""
        self._by_name[member.name] = member
        member.table = self
        if member.is_up:
            self.mark_up(member)

    def mark_up(self, member: Member) -> None:
        """Add a member to the list of those that are up, and to the current round of probes if it is not yet in it."""
        member.place = len(self.up)
        self.up.append(member)
        self._up_count_at[member.address] += 1
        if member in self._recently_dead:
            self._recently_dead.remove(member)
        if member.round != self._round:
            self._add_to_round(member)

    def _add_to_round(self, member: Member) -> None:
        """Insert a member at a random position in the current round of probes."""
        member.round = self._round
        order = self.probe_order
        order.append(member)
        index = self._rng.randrange(len(order))
        order[index], order[-1] = order[-1], order[index]

    def mark_down(self, member: Member) -> None:
        """Remove a member from the list of those that are up. If it is dead, remember it among the recently dead."""
        self._up_count_at[member.address] -= 1
        if not self._up_count_at[member.address]:
            del self._up_count_at[member.address]
        last = self.up.pop()
        if last is not member:
            self.up[member.place] = last
            last.place = member.place
        if member.state == DEAD:
            self._recently_dead.append(member)

    def prune(self, now: float, keep_s: float) -> int:
        """Remove the members that have been dead or left for more than `keep_s` seconds, and return their number."""
        expired = [member for member in self if member.state >= DEAD and now - member.changed > keep_s]
        for member in expired:
            del self._by_name[member.name]
            member.table = None
        return len(expired)

    def shuffle(self) -> None:
        """Begin a new round of probes, with all members that are up in random order."""
        self._round += 1
        self.probe_order = self.up.copy()
        for member in self.probe_order:
            member.round = self._round
        self._rng.shuffle(self.probe_order)

    def up_count(self) -> int:
        """Return the number of members that are alive or suspect, including this node."""
        return len(self.up)

    def pick(self, count: int, wanted: Callable[[Member], bool]) -> list[Member]:
        """Return up to `count` distinct random members for which `wanted` is true.

        The candidates are the members that are up and those that died most recently.
        """
        if count < 1:
            return []
        up = self.up
        dead = self._recently_dead
        # At least half of the candidates are up, however many members have died.
        size = len(up) + min(len(up), len(dead))
        if size < 3 * count:
            candidates = [*up, *reversed(dead)][:size]
            return [member for member in self._rng.sample(candidates, size) if wanted(member)][:count]
        picked: list[Member] = []
        for _ in range(3 * size):
            index = int(self._rng.random() * size)
            # Indexes beyond `up` count backward from the latest death.
            member = up[index] if index < len(up) else dead[len(up) - 1 - index]
            if wanted(member) and member not in picked:
                picked.append(member)
                if len(picked) == count:
                    break
        return picked
