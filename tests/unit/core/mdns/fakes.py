"""A Discovery machine in virtual time, and builders for the packets of other nodes."""

from __future__ import annotations

from collections import Counter
from ipaddress import ip_network
from random import Random
from typing import Any

from gossipd.core.addresses import Address
from gossipd.core.mdns.discovery import Action, Discovery, SendQuery, SendResponse
from gossipd.core.mdns.links import Link
from gossipd.core.mdns.messages import Packet, Record, decode, encode
from gossipd.core.mdns.service import ServiceRecords

ETH0 = Link("eth0", False, (ip_network("192.0.2.0/24"),))
ETH0_V6 = Link("eth0", True, (ip_network("fe80::/64"), ip_network("2001:db8::/64")))
ETH1 = Link("eth1", False, (ip_network("198.51.100.0/24"),))
LO = Link("lo", False, (ip_network("127.0.0.0/8"),))
OWN = ("192.0.2.1", 7946)


class Host:
    """The Discovery machine under test, with a record of its actions in `done`."""

    def __init__(
        self,
        *links: Link,
        own: Address = OWN,
        families: tuple[bool, ...] = (False, True),
        seed: int = 1,
        cluster: str = "app",
    ) -> None:
        self.members = 0, 0  # the numbers of other members that are alive, and that have failed
        self.counters: Counter[str] = Counter()
        self.machine = Discovery(
            ServiceRecords(cluster, "ann", own),
            lambda: self.members,
            families,
            Random(seed),
            lambda what: self.counters.update([what]),
        )
        self.now = 0.0
        self.done: list[tuple[float, Action]] = []
        self.machine.set_links(links or (ETH0,), 0.0)

    @property
    def found(self) -> list[Address]:
        return [peer.address for peer in self.machine.peers.current(self.now)]

    def run(self, until: float) -> list[Action]:
        """Advance the clock to `until`, and return the actions up to then."""
        before = len(self.done)
        while (at := self.machine.next_deadline()) <= until:
            self.now = max(self.now, at)
            self._record(lambda out: self.machine.advance(self.now, out))
        self.now = until
        return [action for _, action in self.done[before:]]

    def receive(
        self,
        data: bytes,
        source: Address = ("192.0.2.2", 5353),
        link: Link = ETH0,
        to_group: bool = True,
        at: float | None = None,
    ) -> list[Action]:
        """Deliver a packet, and return the actions that it causes."""
        self.now = self.now if at is None else at
        before = len(self.done)
        self._record(lambda out: self.machine.receive(data, source, link, to_group, self.now, out))
        return [action for _, action in self.done[before:]]

    def _record(self, step: Any) -> None:
        out: list[Action] = []
        step(out)
        self.done += [(self.now, action) for action in out]

    def when(self, kind: type) -> list[float]:
        """Return the times of all actions of the class `kind`."""
        return [at for at, action in self.done if isinstance(action, kind)]


def of_type(actions: list[Action], kind: Any) -> list[Any]:
    return [action for action in actions if isinstance(action, kind)]


def responses_in(actions: list[Action]) -> list[Packet]:
    return [decode(action.data) for action in of_type(actions, SendResponse)]


def queries_in(actions: list[Action]) -> list[Packet]:
    return [decode(action.data) for action in of_type(actions, SendQuery)]


def announcement_of(number: int = 2, cluster: str = "app", port: int = 7946, host: str = "") -> bytes:
    """Return the announcement of the node `n<number>`."""
    return ServiceRecords(cluster, f"n{number}", (host or f"192.0.2.{number}", port)).announcement()


def packet(*records: Record) -> bytes:
    return encode(Packet(response=True, records=list(records)))
