"""Corrects an address that the node chose itself, when its peers cannot use it and see another one of the machine's.

The local end of a TCP connection with a peer is an address of this machine that works for that peer, and NAT cannot
have translated it. If it differs from the advertised address, that alone means nothing: a machine may have two
networks that both work. The node moves there only if no member depends on the advertised address, and one of these
shows that it is useless:

* The peer lists another node at that very address. Under Vagrant, every machine has 10.0.2.15.
* The peer lists this node at the other address, whose interface came up only after the daemon had started.
* An invitation came from a machine that has that address too, or an invitee arrived at the other address, although it
  tries the advertised one first.
* This node reaches the members, but none reaches it, in path tests that go on for GRACE_S. They run while no member
  has confirmed the node yet, and when members report that they cannot reach it or list it as failed.

The first three take effect before the member lists are merged, so the wrong address does not spread. The node never
returns to an address that it gave up in this way, and therefore cannot oscillate.
"""

from __future__ import annotations

from itertools import islice

import trio

from gossipd.config.schema import Config
from gossipd.core.addresses import ANY_IP4, WILDCARDS, Address, is_loopback, pack_ip, plain_ip
from gossipd.core.commands import CheckPaths, Join, PathResult
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT
from gossipd.daemon.address.advertise import ROUTED_MEMBERS_MAX, Advertised, may_choose_address
from gossipd.daemon.address.candidates import Drawback, lasting_candidate, ranked_candidates
from gossipd.daemon.address.watcher import AddressWatcher
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.join_confirmation import OUTGOING_TESTS, passed_any
from gossipd.daemon.net.contacts import Contact
from gossipd.daemon.net.interfaces import own_hosts, route_source
from gossipd.model.health.troubles import TroubleCause

GRACE_S = 1.5  # Members have this long to admit a new node before a failed path test counts against its address.
RETEST_PAUSE_S = 0.25
ALTERNATIVES_MAX = 3  # An invitation has at most this many addresses besides the advertised one.
REVIEW_INTERVAL_S = 5.0  # The members' reports are looked at this often.
BACKOFF_MAX_S = 600.0  # After each test that finds the address usable, the pause before the next doubles up to this.
INCOMING_TESTS = ("incoming udp", "incoming tcp")
UNREACHABLE_CAUSES = (TroubleCause.ADVERTISE, TroubleCause.UNLISTED)


class AddressLearner:
    """Watches the node's contacts with peers, and moves the node when they show that its address is useless."""

    def __init__(self, engine: Engine, config: Config, watcher: AddressWatcher) -> None:
        self._engine = engine
        self._watcher = watcher
        self._config = config
        self._abandoned_hosts: set[str] = set()
        self._doubt: Contact | None = None  # This is the latest contact that calls for path tests.
        self._has_doubt = trio.Event()
        self._next_review = 0.0

    @property
    def _may_move(self) -> bool:
        """True if the settings leave the address open, and the gossip sockets receive at all of them."""
        return may_choose_address(self._config) and self._engine.port.address[0] in WILDCARDS

    async def run(self) -> None:
        """Follow the contacts until cancelled. Return immediately if the settings determine the address."""
        if not self._may_move:
            return
        backoff_s = GRACE_S
        with self._engine.watching_contacts(self._on_contact):
            while True:
                await self._has_doubt.wait()
                contact = self._doubt
                self._has_doubt = trio.Event()
                if contact is not None and await self._passes_tests(contact):
                    await trio.sleep(backoff_s)
                    backoff_s = min(2 * backoff_s, BACKOFF_MAX_S)
                    if self._engine.node.is_confirmed:
                        self._has_doubt = trio.Event()  # A doubt that persists is raised again.

    def review(self) -> None:
        """Start path tests if members report that they cannot reach this node. The next contact may be 30 s away."""
        now = self._engine.clock()
        if now < self._next_review or not self._may_move:
            return
        self._next_review = now + REVIEW_INTERVAL_S
        if not self._is_reported_unreachable():
            return
        node = self._engine.node
        observed = [host for host in node.observed_hosts(now) if host != node.address[0]]
        for peer in islice(node.live_addresses(), ROUTED_MEMBERS_MAX):
            if (source := route_source(peer[0])) in observed:  # Otherwise NAT may have translated the address.
                self._doubt = Contact(source, peer, dialled=True, entries=[])
                self._has_doubt.set()
                return

    def alternative_hosts(self) -> list[str]:
        """Return the addresses on other interfaces to which this node would move if an invitee arrived there."""
        if not self._may_move or self._has_dependants():
            return []
        current = self._engine.node.address[0]
        hosts: dict[str, str] = {}  # These are the best addresses by interface.
        for candidate in ranked_candidates(self._is_ipv4_only()):
            if candidate.host == current or candidate.drawback is Drawback.NONE:
                hosts.setdefault(candidate.interface, candidate.host)
        unwanted = {current, *self._abandoned_hosts}
        return [host for host in hosts.values() if host not in unwanted][:ALTERNATIVES_MAX]

    def on_admitted(self, inviter: Address, inviter_hosts: list[str]) -> None:
        """Move this node if the machine that has just admitted it at `inviter` has the advertised address too."""
        is_shared = self._engine.node.address[0] in inviter_hosts
        if self._may_move and is_shared and not self._has_dependants():
            if better := self._better_address(route_source(inviter[0]), inviter):
                self._move_to(better, "the inviting machine has {} too")

    def _on_contact(self, contact: Contact) -> None:
        """Move this node if the contact shows that its address is useless, or start path tests if it may be."""
        node = self._engine.node
        if contact.local_host in ("", node.address[0]):
            return
        if self._has_dependants():
            reason = ""
        elif contact.entries is None:
            reason = "" if node.knows_others else "an invited machine did not use {}"
        elif self._lists_other_node_here(contact):
            reason = "another member has {} too"
        else:
            reason = "the members know this node there, not at {}" if self._lists_this_node_there(contact) else ""
        if not reason:
            if contact.entries is not None and (not node.is_confirmed or self._has_lost_this_node(contact)):
                self._doubt = contact
                self._has_doubt.set()
        elif better := self._better_address(contact.local_host, contact.peer):
            self._move_to(better, reason)
            if contact.dialled:  # The peer has just been sent the former address.
                self._engine.submit(Join([contact.peer], replay=True, intent=False), lambda result, error: None)

    def _has_dependants(self) -> bool:
        """Return True if other members are alive, and may be using this node's current address."""
        node = self._engine.node
        return bool(node.live_addresses() - {node.address})

    def _lists_other_node_here(self, contact: Contact) -> bool:
        """Return True if the peer's list has a running node of another name at this node's address."""
        node = self._engine.node
        host, port = node.address
        packed = pack_ip(host)
        return any(
            (plain_ip(entry.addr), entry.port) == (packed, port) and entry.name != node.name
            for entry in contact.entries or ()
            if entry.state in (ALIVE, SUSPECT)
        )

    def _lists_this_node_there(self, contact: Contact) -> bool:
        """Return True if the peer's list has this node at the local address of the connection."""
        node = self._engine.node
        there = node.name, pack_ip(contact.local_host), node.address[1]
        return any((entry.name, plain_ip(entry.addr), entry.port) == there for entry in contact.entries or ())

    def _has_lost_this_node(self, contact: Contact) -> bool:
        """Return True if the peer has declared this node failed. A node that reaches all members may not notice.

        A failed node soon vanishes from the lists. It is also missing from that of a newcomer, which dials this node.
        """
        states = [entry.state for entry in contact.entries or () if entry.name == self._engine.node.name]
        return DEAD in states or (contact.dialled and not states)

    def _is_reported_unreachable(self) -> bool:
        """Return True if members see this node's packets come from another address, and cannot reach it."""
        node = self._engine.node
        now = self._engine.clock()
        if all(host == node.address[0] for host in node.observed_hosts(now)):
            return False
        troubles = node.troubles({}, now)
        return any(trouble.cause in UNREACHABLE_CAUSES and not trouble.members for trouble in troubles)

    async def _passes_tests(self, contact: Contact) -> bool:
        """Test the paths, and return True if a member reaches this node. If none does, move to where `contact` was."""
        engine = self._engine
        if not self._better_address(contact.local_host, contact.peer):
            return False
        tested_address = engine.node.address
        grace_ends = trio.current_time() + GRACE_S
        while True:
            reply = await engine.run_command(CheckPaths())
            results = reply.result if isinstance(reply.result, list) else []
            if engine.node.address != tested_address:
                return False
            if any(map(_reaches_this_node, results)):
                return True
            if trio.current_time() >= grace_ends:
                break
            await trio.sleep(RETEST_PAUSE_S)
        # If this node reaches no member either, the network is down, which says nothing about the address. An address
        # that has worked before is given up only if no member is out of reach, since one may depend on it.
        reached = [passed_any(result, *OUTGOING_TESTS) for result in results]
        is_useless = any(reached) and (all(reached) or not engine.node.is_confirmed)
        if is_useless and (better := self._better_address(contact.local_host, contact.peer)):
            self._move_to(better, "no member reached {}")
            if contact.dialled:
                await engine.run_command(Join([contact.peer], replay=True, intent=False))
            await trio.sleep(GRACE_S)
            await engine.run_command(CheckPaths())  # This replaces the findings about the former address.
        return False

    def _better_address(self, local_host: str, peer: Address) -> Advertised | None:
        """Return the address to advertise to `peer`, which sees `local_host`, or None if it gives no reason to move."""
        if not local_host or is_loopback(peer[0]) or peer[0] in own_hosts():
            return None  # A peer on this machine reaches all of its addresses.
        candidate = lasting_candidate(local_host.partition("%")[0], self._is_ipv4_only())
        current, port = self._engine.node.address
        if candidate is None or candidate.host == current or candidate.host in self._abandoned_hosts:
            return None
        return Advertised((candidate.host, port), f"address of {candidate.interface}, as seen by {peer[0]}")

    def _move_to(self, better: Advertised, reason: str) -> None:
        """Give up the current address for good. In `reason`, {} stands for that address."""
        current = self._engine.node.address[0]
        self._abandoned_hosts.add(current)
        self._watcher.settle_at(Advertised(better.address, f"{better.origin}; {reason.format(current)}"))

    def _is_ipv4_only(self) -> bool:
        """Return True if the gossip sockets receive nothing by IPv6."""
        return self._engine.port.address[0] == ANY_IP4


def _reaches_this_node(result: PathResult) -> bool:
    """Return True if the member has reached this node at its advertised address, by UDP or by TCP."""
    return result.lists_this_node or passed_any(result, *INCOMING_TESTS)
