"""Confirms a join: finds a member of the joined cluster that lists this node, or explains why there is none.

A push/pull proves only that this node reaches the peer by TCP. The members must also reach this node, at the address
that it advertises, and path tests show whether they do.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from gossipd.core.addresses import Address, format_address
from gossipd.core.commands import CheckPaths, Join, PathResult
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT, address_of
from gossipd.daemon.engine import Engine
from gossipd.daemon.net.contacts import Contact

CONFIRM_S = 6.0
"""No check starts later than this after the join, or after this node's first move to another address, because the peer
may have to move next. A probe interval of more than a second lengthens it in proportion."""
FIRST_PAUSE_S = 0.05  # The pause between two checks doubles up to PAUSE_MAX_S.
PAUSE_MAX_S = 0.5
REJOIN_S = 2.0  # The push/pull is repeated this often, in case a peer has given up pinging this node.
WITNESSES_MAX = 3  # This many members are asked, and this many peers are joined again.
OUTGOING_TESTS = ("ping", "tcp")


@contextmanager
def confirming(engine: Engine, peers: list[Address]) -> Iterator[Confirmation]:
    """Yield the confirmation of a join through `peers`. Both the join and `Confirmation.failure` go in the block."""
    confirmation = Confirmation(engine, peers)
    with engine.watching_contacts(confirmation.on_contact):
        yield confirmation


class Confirmation:
    """What the peers of one join have said about their cluster and about this node."""

    def __init__(self, engine: Engine, peers: list[Address]) -> None:
        self._engine = engine
        self._peers = frozenset(peers)
        self._known_before = engine.node.live_addresses()
        self._first_address = engine.node.address
        self._joined_at = 0.0  # This is the time of the first reply.
        self._replied: list[Address] = []
        self._members: dict[str, Address] = {}  # These are the live members of the joined cluster, except this node.
        self._listed_at: Address | None = None  # The latest list has this node's name at this address.
        self._is_listed_as_failed = False

    @property
    def is_listed(self) -> bool:
        """True if the peer's latest list has this node alive at its address, even if no UDP arrives there."""
        return self._listed_at == self._engine.node.address and not self._is_listed_as_failed

    @property
    def _is_listed_elsewhere(self) -> bool:
        """True if the peer's latest list has this node's name at another address."""
        return self._listed_at not in (None, self._engine.node.address)

    def on_contact(self, contact: Contact) -> None:
        """Record the member list in a reply of one of the peers."""
        if not contact.dialled or contact.peer not in self._peers:
            return
        self._joined_at = self._joined_at or trio.current_time()
        own_name = self._engine.node.name
        members = {
            entry.name: address_of(entry.addr, entry.port)
            for entry in contact.entries or ()
            if len(entry.addr) in (4, 16)
            and (entry.state in (ALIVE, SUSPECT) or (entry.state == DEAD and entry.name == own_name))
        }
        self._listed_at = members.pop(own_name, None)
        self._is_listed_as_failed = any(
            entry.name == own_name and entry.state == DEAD for entry in contact.entries or ()
        )
        if members and contact.peer not in self._replied and len(self._replied) < WITNESSES_MAX:
            self._replied.append(contact.peer)
        if contact.peer in self._replied:
            self._members |= members

    async def failure(self) -> str:
        """Wait until a member lists this node and return "", or else return what is wrong and what to change."""
        engine = self._engine
        if not self._members:
            return "only a node with this node's name responded: join another machine, or change node.name on one"
        patience_s = CONFIRM_S * max(1.0, engine.node.config.swim.probe_interval_s)
        deadline = self._joined_at + patience_s
        has_moved = False
        next_join = self._joined_at + REJOIN_S
        pause_s = FIRST_PAUSE_S
        witnesses_max = 1  # A check lasts as long as its slowest member, so the first one asks only one.
        while True:
            results = await self._test_witnesses(witnesses_max)
            witnesses_max = WITNESSES_MAX
            # A member that this node cannot reach is about to be declared failed, so its word does not count.
            if any(result.lists_this_node and passed_any(result, *OUTGOING_TESTS) for result in results):
                # Serf's agents reach this node on request even if they keep its name for another address.
                if not self._is_listed_elsewhere:
                    return ""
                next_join = 0.0
            if not has_moved and engine.node.address != self._first_address:
                has_moved = True
                deadline = trio.current_time() + patience_s
            if trio.current_time() >= deadline or engine.life.end_requested.is_set():
                return self._explain(results)
            if trio.current_time() >= next_join:
                await self.join_again()
                next_join = trio.current_time() + REJOIN_S
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)

    async def join_again(self) -> None:
        """Repeat the push/pull with the peers that have replied, and wait for it for at most PAUSE_MAX_S."""
        with trio.move_on_after(PAUSE_MAX_S):
            await self._engine.run_command(Join(list(self._replied), replay=True, intent=False))

    def _witnesses(self) -> list[str]:
        """Return the members of the joined cluster, first the peers themselves and then those that are new here."""
        members = self._members
        return sorted(members, key=lambda name: (members[name] not in self._peers, members[name] in self._known_before))

    async def _test_witnesses(self, count_max: int) -> list[PathResult]:
        """Check the paths to some members of the joined cluster, and return the results for that cluster's members."""
        node = self._engine.node
        names = [name for name in self._witnesses() if (member := node.member(name)) and member.status != "left"]
        if not names:
            return []
        reply = await self._engine.run_command(CheckPaths(tuple(names[:count_max])))
        results = reply.result if isinstance(reply.result, list) else []
        return [result for result in results if result.name in self._members]

    def _explain(self, results: list[PathResult]) -> str:
        """Return the address that could not be reached according to the last check, with the setting to change."""
        node = self._engine.node
        own = format_address(node.address)
        if self._listed_at and self._is_listed_elsewhere:
            retry = ". If this one replaces it, try again later" if self._is_listed_as_failed else ""
            return (
                f"the cluster lists {node.name} at {format_address(self._listed_at)}, not at {own}. "
                f"If that is another machine, change node.name on this one{retry}"
            )
        responding = [result for result in results if passed_any(result, *OUTGOING_TESTS)]
        if not responding:
            name = results[0].name if results else self._witnesses()[0]
            address = results[0].address if results else self._members[name]
            return (
                f"this machine cannot reach {name} at its advertised address {format_address(address)}. "
                f"On {name}, open port {address[1]} for UDP and TCP, or set network.advertise to an address that "
                "this machine reaches"
            )
        result = responding[0]
        text = f"{result.name} has not reached this node at its advertised address {own}"
        if result.seen_from and result.seen_from != node.address[0]:
            text += f", and sees its packets come from {result.seen_from}"
        elif not passed_any(result, "ping"):
            text += f", and no UDP packets arrive from {format_address(result.address)}"
        return (
            f"{text}. Open or forward port {node.address[1]} for UDP and TCP, or set network.advertise to an address "
            "at which the members reach this machine and restart gossipd"
        )


def passed_any(result: PathResult, *tests: str) -> bool:
    """Return True if the member has passed one of these tests."""
    return any(test.passed for test in result.tests if test.test in tests)
