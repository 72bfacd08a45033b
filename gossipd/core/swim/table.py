"""The member table: the record of each member, and random picks."""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable, Iterator
from enum import IntEnum, StrEnum
from functools import lru_cache
from random import Random

from gossipd.core.addresses import Address, plain_ip, unpack_ip

ADDRESS_CACHE = 16384
INCARNATION_LEAP = 1000
"""An incarnation grows by one with each refutation, so a larger difference is unlikely (claim_checks.py)."""
NAMES_AT_ADDRESS_MAX = 8
"""Members that are up with the same address and port: more than one, as a node may be renamed and restarted."""
DIED_MAX = 128
"""The last members that died still get gossip, so that they can refute."""


class MemberState(IntEnum):
    """The numbers of a push/pull entry's `State`."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


ALIVE, SUSPECT, DEAD, LEFT = MemberState


class Status(StrEnum):
    """What Serf calls a member. In a conflict response it is a number, counted from 0."""

    NONE = "none"
    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"


@lru_cache(maxsize=ADDRESS_CACHE)
def address_of(raw: bytes, port: int) -> Address:
    """As socket calls take it. Raises WireError unless `raw` has 4 or 16 bytes."""
    return unpack_ip(raw), port


def far_apart(incarnation: int, other: int) -> bool:
    return abs(incarnation - other) > INCARNATION_LEAP


class Member:
    """One node's record. `addr` is kept byte for byte; `address` is what socket calls take. Text may hold surrogates
    (`surrogateescape`): names and tags are bytes by nature.

    The Serf layer lists it for longer than the membership layer, which makes a new one if the node returns after that.
    Events hold copies, as it was at that moment. A simulator holds a million of these.
    """

    __slots__ = (
        "name",
        "addr",
        "port",
        "meta",
        "vsn",
        "address",
        "incarnation",
        "state",
        "changed",
        "reason",
        "back_by",
        "table",
        "place",
        "round",
        "status",
        "ltime",
        "since",
        "returned",
        "last_event",
        "shown",
        "rtt_s",
    )

    def __init__(self, name: str, addr: bytes, port: int, meta: bytes, vsn: bytes, now: float) -> None:
        self.name = name
        self.addr = addr
        self.port = port
        self.meta = meta  # its tags (serf/tags.py)
        self.vsn = vsn  # memberlist min, max, current; Serf min, max, current
        self.address: Address = address_of(addr, port)
        self.incarnation = 0
        self.state = DEAD  # until its first alive is applied
        self.changed = now  # when the state last changed: seconds, monotonic
        self.reason = ""  # why the state is what it is, for people
        self.back_by = -math.inf  # until then it may restart, as it announced that it stops: seconds, monotonic
        self.table: MemberTable | None = None  # that holds it
        self.place = 0  # in the table's list of members that are up
        self.round = 0  # of probes: the last in which it has a turn
        # of the Serf layer
        self.status = Status.NONE
        self.ltime = 0  # of the last intent applied
        self.since = now  # when the status last changed: seconds, monotonic
        self.returned = -math.inf  # when it came back after it had left or failed
        self.last_event = ""  # kind of the last event delivered about it
        self.shown: tuple[Status, Address, bytes] | None = None  # what that showed: status, address and metadata
        self.rtt_s: float | None = None  # median of the last round trips to it

    def move(self, addr: bytes, port: int) -> None:
        listed = self.table if self.is_up else None
        if listed is not None:
            listed.now_down(self)
        self.addr, self.port = addr, port
        self.address = address_of(addr, port)
        if listed is not None:
            listed.now_up(self)

    def is_at(self, addr: bytes, port: int) -> bool:
        """Whether this is its address, perhaps in the other form: Serf sends IPv4 addresses in 4 or 16 bytes."""
        return port == self.port and (addr == self.addr or plain_ip(addr) == plain_ip(self.addr))

    def knows(self, incarnation: int, addr: bytes, port: int) -> bool:
        """Whether an alive message with these fields changes nothing."""
        return 0 <= self.incarnation - incarnation <= INCARNATION_LEAP and addr == self.addr and port == self.port

    def set_state(self, state: MemberState, now: float, reason: str) -> None:
        was_up = self.is_up
        self.state, self.changed, self.reason = state, now, reason
        if self.table is not None and self.is_up != was_up:
            (self.table.now_down if was_up else self.table.now_up)(self)

    def set_status(self, status: Status, now: float) -> None:
        self.status, self.since = status, now

    @property
    def announced_stop(self) -> bool:
        """Whether it announced that it stops, and has not come back since."""
        return self.back_by > -math.inf

    @property
    def is_up(self) -> bool:
        """Alive or suspect, which are both alive to Serf."""
        return self.state <= SUSPECT

    @property
    def protocol_max(self) -> int:
        """The highest memberlist protocol that it understands."""
        return self.vsn[1]

    def __copy__(self) -> Member:
        """For events. What `copy` does by itself takes three times as long."""
        twin = Member.__new__(Member)
        for slot in Member.__slots__:
            setattr(twin, slot, getattr(self, slot))
        return twin

    def __repr__(self) -> str:
        return f"Member({self.name!r}, {self.address}, {self.state.name}, {self.incarnation})"


class MemberTable:
    """Records by name. Members that are up are also in a list to pick from, and in the order of the probes.

    Dead and left ones count until they are pruned.
    """

    __slots__ = ("_by_name", "up", "_names_at", "_died", "order", "_round", "_rng")

    def __init__(self, rng: Random) -> None:
        self._by_name: dict[str, Member] = {}
        self.up: list[Member] = []  # alive or suspect, self included
        self._names_at: Counter[Address] = Counter()  # of those
        self._died: deque[Member] = deque(maxlen=DIED_MAX)
        self.order: list[Member] = []  # of this round of probes
        self._round = 1
        self._rng = rng

    def __len__(self) -> int:
        """The `n` of every formula: self, suspect, dead and left records included."""
        return len(self._by_name)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._by_name.values())

    def get(self, name: str) -> Member | None:
        return self._by_name.get(name)

    def is_full_at(self, address: Address) -> bool:
        """Whether no further member may be up at this address and port."""
        return self._names_at[address] >= NAMES_AT_ADDRESS_MAX

    def is_up_at(self, address: Address) -> bool:
        """Whether a member is up at this address and port."""
        return address in self._names_at

    def insert(self, member: Member) -> None:
        self._by_name[member.name] = member
        member.table = self
        if member.is_up:
            self.now_up(member)

    def now_up(self, member: Member) -> None:
        """Account for a member that is now up."""
        member.place = len(self.up)
        self.up.append(member)
        self._names_at[member.address] += 1
        if member in self._died:
            self._died.remove(member)
        if member.round != self._round:
            self._add_to_round(member)

    def _add_to_round(self, member: Member) -> None:
        """At a random place: append, then swap."""
        member.round = self._round
        self.order.append(member)
        at = self._rng.randrange(len(self.order))
        self.order[at], self.order[-1] = self.order[-1], self.order[at]

    def now_down(self, member: Member) -> None:
        """Account for a member that is no longer up: the last one of the list takes its place."""
        self._names_at[member.address] -= 1
        if not self._names_at[member.address]:
            del self._names_at[member.address]
        last = self.up.pop()
        if last is not member:
            self.up[member.place] = last
            last.place = member.place
        if member.state == DEAD:
            self._died.append(member)

    def prune(self, now: float, keep_s: float) -> int:
        """Remove dead and left records whose state is older than `keep_s`. Returns how many."""
        gone = [m for m in self._by_name.values() if m.state >= DEAD and now - m.changed > keep_s]
        for member in gone:
            del self._by_name[member.name]
            member.table = None
        return len(gone)

    def shuffle(self) -> None:
        """Begin a round of probes."""
        self._round += 1
        self.order = self.up.copy()
        for member in self.order:
            member.round = self._round
        self._rng.shuffle(self.order)

    def up_count(self) -> int:
        """Members alive or suspect, self included."""
        return len(self.up)

    def pick(self, count: int, wanted: Callable[[Member], bool]) -> list[Member]:
        """Up to `count` different random members that are `wanted`, of those that are up or died last."""
        up, died = self.up, self._died
        size = len(up) + min(len(up), len(died))  # at least half of the picks are up, however many died
        if count < 1:
            return []
        if size < 3 * count:
            everyone = [*up, *reversed(died)][:size]
            return [m for m in self._rng.sample(everyone, size) if wanted(m)][:count]
        picked: list[Member] = []
        for _ in range(3 * size):
            at = int(self._rng.random() * size)
            member = up[at] if at < len(up) else died[len(up) - 1 - at]
            if wanted(member) and member not in picked:
                picked.append(member)
                if len(picked) == count:
                    break
        return picked
