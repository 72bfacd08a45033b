"""Signs of life: when something last arrived from an address or a member, and whether this node rejected it."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import islice, takewhile
from math import inf
from typing import NamedTuple, TypeVar

from gossipd.core.addresses import Address
from gossipd.core.swim.state import MemberStates

SENDERS_MAX = 4096
"""The most senders in each table. When a table is full, the older half is dropped."""
SIGN_KEPT_S = 60.0
"""A sign of life counts for this long. A Serf agent that has lost all members dials one every 30 s."""
SENDER_KEPT_S = 3600.0
"""A sender is forgotten after it has been silent for this long, so that former members do not fill the tables."""

_ANY_PORT = 0  # The source port of a stream does not identify the sender.

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class Sign(NamedTuple):
    """The latest input from a sender."""

    at: float
    host: str  # The IP address from which it came.
    rejection: str = ""  # The reason for which it was rejected, or "".


NO_SIGN = Sign(-inf, "")


class Signs:
    """The latest sign of life of each recent sender."""

    def __init__(self, states: MemberStates) -> None:
        self._states = states
        self._by_address: dict[Address, Sign] = {}
        self._by_name: dict[str, Sign] = {}
        self._pinged_at: dict[str, float] = {}
        self._echoed_at: dict[Address, float] = {}
        self.now = 0.0  # The latest time that is known. The diagnosis advances it while nothing arrives.

    def note_packet(self, source: Address, now: float, rejection: str = "") -> None:
        """Record a packet from `source`."""
        self.now = now
        remember(self._by_address, source, Sign(now, source[0], rejection))

    def note_stream(self, peer: Address, now: float, rejection: str = "") -> None:
        """Record a message on a connection with the host of `peer`."""
        self.note_packet((peer[0], _ANY_PORT), now, rejection)

    def note_sender(self, name: str, source: Address, now: float) -> None:
        """Record a message that names its sender, who may be behind NAT or advertise a wrong address."""
        remember(self._by_name, name, Sign(now, source[0]))

    def note_ping(self, name: str, source: Address, now: float) -> None:
        """Record a ping by UDP from the node `name`."""
        self.note_sender(name, source, now)
        remember(self._pinged_at, name, now)

    def note_echo(self, source: Address, now: float) -> None:
        """Record that this node received its own ping for another member, who advertises an address of this machine."""
        remember(self._echoed_at, source, now)

    def expire(self, now: float) -> None:
        """Forget the senders that have been silent for `SENDER_KEPT_S`."""
        earliest = now - SENDER_KEPT_S
        _drop_oldest(self._by_address, lambda sign: sign.at < earliest)
        _drop_oldest(self._by_name, lambda sign: sign.at < earliest)
        _drop_oldest(self._pinged_at, lambda at: at < earliest)
        _drop_oldest(self._echoed_at, lambda at: at < earliest)

    def leads_back(self, address: Address) -> bool:
        """Return True if packets to `address` arrive at this node itself."""
        return address == self._states.local.address or self._echoed_at.get(address, -inf) > self.now - SIGN_KEPT_S

    def pinged_at(self, name: str) -> float:
        """Return when the node `name` last pinged this one by UDP, or -inf."""
        return self._pinged_at.get(name, -inf)

    def by_name(self, name: str) -> Sign:
        """Return the latest message that named `name` as its sender."""
        return self._by_name.get(name, NO_SIGN)

    def latest(self, name: str, address: Address) -> Sign:
        """Return the latest sign of the node `name`, whose address is `address`.

        Input from an address or a host counts only if no other member that is up could have sent it.
        """
        sign = self.by_name(name)
        if self.leads_back(address):
            return sign
        packet = self._by_address.get(address, NO_SIGN)
        stream = self._by_address.get((address[0], _ANY_PORT), NO_SIGN)
        if packet.at > sign.at and not self.other_member_at(name, address):
            sign = packet
        if stream.at > sign.at and not self._shares_host(name, address[0]):
            sign = stream
        return sign

    def has_heard_host(self, host: str, since: float, rejection: str = "") -> bool:
        """Return True if anything, or with `rejection` something rejected for that reason, has come from `host`."""
        recent = takewhile(lambda sign: sign.at >= since, reversed(self._by_address.values()))
        return any(sign.host == host and rejection in ("", sign.rejection) for sign in recent)

    def other_member_at(self, name: str, address: Address) -> str:
        """Return the name of another member that is up at `address`, possibly this node's, or "" if there is none."""
        members = self._states.members
        member = members.get(name)
        is_counted = member is not None and member.is_up and member.address == address
        if members.up_count_at(address) <= (1 if is_counted else 0):
            return ""
        return next(other.name for other in members.up if other.address == address and other.name != name)

    def _shares_host(self, name: str, host: str) -> bool:
        return any(other.address[0] == host and other.name != name for other in self._states.members.up)


def _drop_oldest(table: dict[K, V], is_old: Callable[[V], bool]) -> None:
    for key in list(takewhile(lambda key: is_old(table[key]), table)):
        del table[key]


def remember(table: dict[K, V], key: K, value: V) -> None:
    """Store `value` as the newest entry of `table`, which never holds more than `SENDERS_MAX` entries."""
    table.pop(key, None)
    table[key] = value
    if len(table) > SENDERS_MAX:
        for old_key in list(islice(table, SENDERS_MAX // 2)):
            del table[old_key]
