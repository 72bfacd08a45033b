"""One real node whose members are scripts. Only its diagnosis runs, in virtual time, so it sends only trials."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import count
from math import inf
from random import Random
from types import SimpleNamespace

from gossipd.core.addresses import format_address, pack_ip
from gossipd.core.commands import CheckPaths
from gossipd.core.diagnosis.paths.messages import PathReport, decode_request, encode_report
from gossipd.core.diagnosis.paths.path import Grade, Result, Test
from gossipd.core.effects import OpenExchange, Reply, SendDatagram
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.swim.config import SwimConfig
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import Ack, Dead, IndirectPing, Ping
from gossipd.core.wire.packet import Envelope
from gossipd.model.health.troubles import Reason, TroubleCause
from tests.support.swim import alive

OWN = ("10.0.0.100", 7946)
OWN_TEXT = format_address(OWN)
ELSEWHERE = ("10.9.9.9", 7946)
START = 100.0
REFUSED = ExchangeFailure(FailureKind.REFUSED)
TIMEOUT = ExchangeFailure(FailureKind.CONNECT_TIMEOUT)
STEPS_MAX = 20_000


def failed(test="ping", cause="down", since=START):
    """Return the result of a test that has failed."""
    return Result(Test(test), Grade.FAILED, Reason("fails", "fail"), TroubleCause(cause), since)


@dataclass
class Peer:
    """The behaviour of one member. By default it passes every test."""

    name: str
    address: tuple[str, int]
    rtt_s: float = 0.001
    udp: bool = True  # It receives this node's packets.
    loses: Callable[[int], bool] = lambda number: False  # Called with the number of each small ping, from 0.
    large: bool = True
    tcp: ExchangeFailure | None = None
    relayed: bool = True  # Other members reach it.
    pings_back: bool = True
    calls_back: bool = True
    report: PathReport | None = field(default_factory=lambda: PathReport(OWN[0], OWN_TEXT))  # Serf sends none.
    pings: int = 0

    def vanish(self):
        self.udp = self.relayed = False
        self.tcp = TIMEOUT


class Rig:
    """`trials` has (time, recipient, kind) for everything that the node has sent in order to test a path."""

    def __init__(self, *names, **settings):
        self.config = SwimConfig("me", pack_ip(OWN[0]), **settings)
        self.node = Node(NodeConfig(self.config, SerfConfig()), Random(1), bytes)
        self.node.start(0.0)
        self.memberlist = self.node._memberlist
        self.history = self.memberlist.states.probe_history
        self.diagnosis = self.node.diagnosis
        self.tester = self.diagnosis._tester
        self.signs = self.diagnosis.signs
        self.hints = self.diagnosis.hints
        self.peers, self.trials, self.replies = {}, [], {}
        self.envelope = Envelope(None, b"", False, bytes)
        self._arrivals, self._order, self._ids = [], count(), count(1)
        self.now = 0.0
        for name in names:
            self.add(name)
        if names:
            self.tester.first_contact = 0.0
            self.diagnosis.is_confirmed = True
        self.now = self.signs.now = START

    # Members

    def add(self, name, address=None, incarnation=1):
        """Let a member join, or come back."""
        known = self.peers.get(name)
        address = address or (known.address if known else (f"10.0.0.{len(self.peers) + 1}", 7946))
        self.peers[name] = Peer(name, address)
        message = alive(name, incarnation, addr=pack_ip(address[0]), port=address[1])
        self.memberlist.states.on_alive(message, None, self.now, [])
        return self.peers[name]

    def fail(self, name, why="no response"):
        self.memberlist.states.on_dead(Dead(self.member(name).incarnation, name, "other", why), None, self.now, [])

    def leave(self, name):
        self.memberlist.states.on_dead(Dead(self.member(name).incarnation, name, name), None, self.now, [])

    def member(self, name):
        return self.node.member(name)

    def path(self, name):
        return self.tester.path(name, self.peers[name].address, self.now)

    def find(self, name, test="ping", cause="down", since=None):
        """Give a member a finding, as if a test had just failed."""
        path = self.path(name)
        self.tester.conclude(path, [failed(test, cause, self.now if since is None else since)], self.now)
        return path

    def passes(self, name, *tests):
        """Make a member a control for these tests, as if it had just passed them."""
        results = [Result(Test(test), Grade.PASSED, Reason("")) for test in tests]
        self.tester.conclude(self.path(name), results, self.now)

    # Inputs

    def tick(self):
        out = []
        for listener in self.node.prober.tick_listeners:
            listener(self.now, out)
        self.apply(out)

    def tick_for(self, seconds):
        """Tick now and then once a second, and deliver the responses in between."""
        for _ in range(seconds):
            self.tick()
            self.run_until(self.now + 1)

    def end_probe(self, name, result, rtt_s=0.001):
        self.history.add(name, result, self.now)
        for listener in self.node.prober.listeners:
            listener(SimpleNamespace(member=self.member(name), started=self.now - rtt_s), result, self.now)

    def ask(self, *names):
        """Start `CheckPaths`, and return its ID."""
        id = next(self._ids)
        self.apply(self.node.command(CheckPaths(names), id, self.now))
        return id

    def round(self, *names):
        """Run `CheckPaths` to its end, and return its results by name."""
        id = self.ask(*names)
        self.run_until(self.now + 60, lambda: id in self.replies)
        return {result.name: result for result in self.replies[id]}

    def run_until(self, end, is_done=lambda: False):
        for _ in range(STEPS_MAX):
            arrival = self._arrivals[0][0] if self._arrivals else inf
            due = min(arrival, self.diagnosis.next_deadline())
            if is_done():
                return
            if due > end:
                self.now = end
                return
            self.now = max(self.now, due)
            out = []
            if arrival == due:
                out = heapq.heappop(self._arrivals)[2]()
            else:
                self.diagnosis.advance(self.now, out)
            self.apply(out)
        raise AssertionError("the diagnosis never rests")

    # Outputs

    def troubles(self):
        """Return each trouble as its cause, followed by its members."""
        return [" ".join((one.cause, *one.members)) for one in self.node.troubles({}, self.now)]

    def sent(self, name=None, kind=None):
        """Return the times of the trials, in seconds after `START`."""
        return [round(at - START, 3) for at, to, what in self.trials if name in (None, to) and kind in (None, what)]

    def kinds(self, name):
        return [what for _, to, what in self.trials if to == name]

    def tested(self):
        return sorted({to for _, to, _ in self.trials})

    # The network

    def apply(self, effects):
        for effect in effects:
            if isinstance(effect, Reply):
                self.replies[effect.id] = effect.result
            elif isinstance(effect, SendDatagram | OpenExchange):
                peer = next((peer for peer in self.peers.values() if peer.address == effect.to), None)
                if peer and isinstance(effect, OpenExchange):
                    self._on_connection(peer, effect)
                elif peer:
                    self._on_packet(peer, decode(self.envelope.open(effect.data)[0][-1]))

    def _on_packet(self, peer, message):
        if isinstance(message, IndirectPing) and message.node == "me":
            self.trials.append((self.now, peer.name, "request"))
            if peer.pings_back:
                self._send(peer, Ping(1, "me", source_node=peer.name))
        elif isinstance(message, IndirectPing):
            self.trials.append((self.now, message.node, "relay"))
            if self.peers[message.node].relayed:
                self._send(peer, Ack(message.seq))
        elif isinstance(message, Ping) and message.check:
            self.trials.append((self.now, peer.name, "padded"))
            if peer.large:
                self._send(peer, Ack(message.seq, check=encode_report(peer.report) if peer.report else b""))
        elif isinstance(message, Ping):
            self.trials.append((self.now, peer.name, "ping"))
            if not peer.loses(peer.pings):
                self._send(peer, Ack(message.seq))
            peer.pings += 1

    def _on_connection(self, peer, exchange):
        ping = decode(exchange.request)
        calls_back = decode_request(ping.check).call_back
        self.trials.append((self.now, peer.name, "call back" if calls_back else "connect"))
        self.deadline = exchange.deadline
        if failure := peer.tcp:
            is_timeout = failure.kind in (FailureKind.CONNECT_TIMEOUT, FailureKind.READ_TIMEOUT)
            at = exchange.deadline if is_timeout else self.now + peer.rtt_s
            self._at(at, lambda: self.node.exchange_done(exchange.id, None, failure, self.now))
            return
        ack = Ack(ping.seq, check=encode_report(replace(peer.report, calls_back=calls_back)) if peer.report else b"")
        self._at(self.now + peer.rtt_s, lambda: self.node.exchange_done(exchange.id, ack, None, self.now))
        if calls_back and peer.report and peer.calls_back:
            back = Ping(1, "me", source_node=peer.name)
            self._at(self.now + peer.rtt_s, lambda: self.node.receive_stream(back, peer.address, self.now)[1])

    def _send(self, peer, message):
        if peer.udp:
            self._at(self.now + peer.rtt_s, lambda: self.node.receive_datagram(encode(message), peer.address, self.now))

    def _at(self, moment, action):
        heapq.heappush(self._arrivals, (moment, next(self._order), action))
