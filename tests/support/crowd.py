"""A large cluster that exists only as a member list, and a node in virtual time that talks to it."""

from __future__ import annotations

from collections import deque
from random import Random

from gossipd.core.addresses import Address
from gossipd.core.commands import Command, Join
from gossipd.core.effects import Effect, OpenExchange, Reply, SendDatagram
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.messages import PushPullState, encode_push_pull
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import encode_tags
from gossipd.core.swim.config import VERSIONS, SwimConfig
from gossipd.core.swim.table import ALIVE, address_of
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ack, Alive, Ping, PushPull, PushPullEntry
from gossipd.core.wire.packet import Envelope
from tests.support.swim import decode_part

ROLES = ("web", "database", "cache", "worker")
CROWD_MAX = 62_500  # The number of addresses that `crowd` has for one network.
STEPS_MAX = 1_000_000


def crowd(
    count: int, network: int = 1, port: int = 7946, shared_tags: dict[str, str] | None = None
) -> list[PushPullEntry]:
    """Return the entries of `count` live members in 127.NETWORK.0.0/16, with long names and different tags."""
    entries = []
    for number in range(count):
        role = ROLES[number % len(ROLES)]
        name = f"{role}-{number:05}.rack-{number // 40:03}.dc{network}.prod.example.com"
        tags = {"role": role, "rack": f"{number // 40:03}", "version": "2.14.1", "id": f"i-{number * 2654435761:016x}"}
        tags |= shared_tags or {}
        addr = bytes([127, network, number // 250, 1 + number % 250])
        entries.append(PushPullEntry(name, addr, port, encode_tags(tags, 4), 1, ALIVE, VERSIONS))
    return entries


def serf_state(entries: list[PushPullEntry]) -> bytes:
    """Return the Serf state of a cluster whose members have joined one after another."""
    ltimes = {entry.name: ltime for ltime, entry in enumerate(entries, 1)}
    return encode_push_pull(PushPullState(len(entries) + 1, ltimes, [], 1, 1))


def address(entry: PushPullEntry) -> Address:
    return address_of(entry.addr, entry.port)


class CrowdBench:
    """A started node whose peers acknowledge every ping after `rtt_s`, unless they are in `silent`.

    A push/pull gets the list that `lists` has for the peer's address, and is refused if there is none.
    """

    def __init__(self, restored: RestoredState | None = None, rtt_s: float = 0.001) -> None:
        config = NodeConfig(SwimConfig("me", bytes([127, 0, 47, 1])), SerfConfig())
        self.node = Node(config, Random(1), bytes, restored=restored)
        self.now = 0.0
        self.lists: dict[Address, list[PushPullEntry]] = {}
        self.silent: set[Address] = set()
        self.effects: list[Effect] = []
        self.gossiped: set[str] = set()  # The members about which the node has sent an alive message.
        self.acks_waiting_max = 0
        self._rtt_s = rtt_s
        self._acks: deque[tuple[float, bytes, Address]] = deque()
        self._exchanges: deque[OpenExchange] = deque()
        self._envelope = Envelope(None, b"", False, bytes)
        self._replies: dict[int, Reply] = {}
        self._apply(self.node.start(self.now))

    def serve(self, entries: list[PushPullEntry]) -> None:
        """Let each of these members reply to a push/pull with all of them."""
        self.lists |= {address(entry): entries for entry in entries}

    def join(self, *lists: list[PushPullEntry]) -> Reply:
        """Join the first member of each list."""
        for entries in lists:
            self.serve(entries)
        return self.run_command(Join([address(entries[0]) for entries in lists]))

    def be_dialled(self, entries: list[PushPullEntry]) -> None:
        """Receive a push/pull from the first of these members."""
        request = PushPull(True, list(entries), serf_state(entries))
        self._apply(self.node.receive_stream(request, (address(entries[0])[0], 40000), self.now)[1])

    def run_command(self, command: Command) -> Reply:
        """Run the node until it replies to `command`."""
        id = len(self._replies) + 1
        self._apply(self.node.command(command, id, self.now))
        for _ in range(STEPS_MAX):
            if id in self._replies:
                return self._replies[id]
            self.step()
        raise AssertionError(f"no reply to {command}")

    def run_for(self, seconds: float) -> None:
        end = self.now + seconds
        for _ in range(STEPS_MAX):
            if self.now >= end:
                return
            self.step()
        raise AssertionError("the node never rests")

    def step(self) -> None:
        """Pass the next reply, ack or deadline to the node."""
        node = self.node
        if self._exchanges:
            exchange = self._exchanges.popleft()
            entries = self.lists.get(exchange.to) if exchange.purpose == "sync" else None
            reply = PushPull(False, list(entries), serf_state(entries)) if entries else None
            self._apply(node.exchange_done(exchange.id, reply, "" if reply else "refused", self.now))
        elif self._acks and self._acks[0][0] <= max(self.now, node.next_deadline()):
            arrival, ack, source = self._acks.popleft()
            self.now = max(self.now, arrival)
            self._apply(node.receive_datagram(ack, source, self.now))
        else:
            self.now = max(self.now, node.next_deadline())
            self._apply(node.advance(self.now))

    def _apply(self, effects: list[Effect]) -> None:
        self.effects += effects
        for effect in effects:
            if isinstance(effect, Reply):
                self._replies[effect.id] = effect
            elif isinstance(effect, OpenExchange):
                self._exchanges.append(effect)
            elif isinstance(effect, SendDatagram):
                for message in map(decode_part, self._envelope.open(effect.data)[0]):
                    if isinstance(message, Alive):
                        self.gossiped.add(message.node)
                    elif isinstance(message, Ping) and effect.to not in self.silent:
                        self._acks.append((self.now + self._rtt_s, encode(Ack(message.seq)), effect.to))
        self.acks_waiting_max = max(self.acks_waiting_max, len(self._acks))
