"""Forgeries: well-formed messages with false contents, which are drawn at random and sent to simulated nodes.

The text form of a forgery is one line, such as `leave node=n1 ltime=50 prune=1 to=n0,n2 pause=0.2`. Omitted values have
their defaults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random

from gossipd.core.addresses import Address, pack_ip
from gossipd.core.serf.messages import (
    JoinIntent,
    LeaveIntent,
    PushPullState,
    QueryMessage,
    UserEventMessage,
    encode_join,
    encode_leave,
    encode_push_pull,
    encode_query,
    encode_user_event,
)
from gossipd.core.serf.tags import encode_tags
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import MemberState
from gossipd.core.wire.codec import decode, encode, pack
from gossipd.core.wire.messages import USER, Ack, Alive, Dead, Ping, PushPullEntry, Suspect
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.stream import encode_push_pull as encode_exchange
from tests.sim.host import Host
from tests.sim.world import World
from tests.support.swim import encode_stream_user

OUTSIDER: Address = ("10.9.9.9", 7946)  # No simulated host has this address.
GHOSTS = ("ghost", "phantom")  # No simulated host has these names.
FORGED_TAGS = {"": b"", "none": encode_tags({}, 5), "bad": encode_tags({"role": "bad"}, 5)}
VERSION_SETS = {"": VERSIONS, "old": bytes((1, 2, 2, 2, 5, 5)), "new": bytes((1, 5, 5, 2, 5, 5))}
PADDING = 2048  # A message with this many extra bytes fits into no packet, so nodes do not rebroadcast it.

INCARNATIONS = (0, 1, 2, 5, 1000, 1 << 31, (1 << 32) - 3, (1 << 32) - 2, (1 << 32) - 1)
TIMES = (0, 1, 2, 3, 5, 8, 20, 600, 1 << 32, (1 << 32) + 3, 1 << 33, 1 << 62, (1 << 63) - 1)
PAUSES_S = (0.0, 0.0, 0.2, 1.0, 3.0)
QUERIES = ("load", "_serf_conflict", "_serf_ping", "_serf_list-keys")

Values = dict[str, str]


@dataclass(frozen=True, slots=True)
class Forgery:
    """One forged message. The keys of `values` depend on `kind`. If `to` is empty, the message goes to all hosts."""

    kind: str
    values: tuple[tuple[str, str], ...]
    to: tuple[str, ...]
    pause_s: float  # The pause before the next forgery.

    def __str__(self) -> str:
        words = [self.kind, *(f"{key}={value}" for key, value in self.values)]
        words += [f"to={','.join(self.to)}"] if self.to else []
        words += [f"pause={self.pause_s:g}"] if self.pause_s else []
        return " ".join(words)


def parse_forgery(line: str) -> Forgery:
    """Parse a forgery from its text form."""
    kind, *words = line.split()
    values = dict(word.split("=", 1) for word in words)
    to = values.pop("to", "")
    pause = values.pop("pause", "0")
    return Forgery(kind, tuple(values.items()), tuple(to.split(",")) if to else (), float(pause))


# Drawing


def draw(rng: Random, names: list[str], victim: str) -> Forgery:
    """Draw a random forgery.

    Forgeries are biased towards being about `victim`, and towards going either to it alone or to all others, because
    consistent lies do more harm than scattered ones.
    """
    kind = rng.choice(list(KINDS))
    drawn = KINDS[kind][0](rng, [*names, *names, victim, victim, victim, victim, victim, victim])
    others = tuple(name for name in names if name != victim)
    to = rng.choice(((), others, (victim,), (rng.choice(names),)))
    return Forgery(
        kind, tuple((key, str(value)) for key, value in drawn.items() if value not in ("", 0)), to, rng.choice(PAUSES_S)
    )


Drawn = dict[str, object]


def _draw_claim(rng: Random, names: list[str]) -> Drawn:
    """Draw the subject of a claim, its incarnation, and the host from which the packet appears to come."""
    return {
        "node": rng.choice((*names, *GHOSTS)),
        "incarnation": rng.choice(INCARNATIONS),
        "source": rng.choice(("", rng.choice(names))),
    }


def _draw_alive(rng: Random, names: list[str]) -> Drawn:
    return {
        **_draw_claim(rng, names),
        "address": rng.choice(("", "", "stranger", rng.choice(names))),
        "port": rng.choice((0, 0, 0, 53)),
        "tags": rng.choice(list(FORGED_TAGS)),
        "versions": rng.choice(("", "", *VERSION_SETS)),
        "stopping": rng.choice((0, 1)),
    }


def _draw_suspect(rng: Random, names: list[str]) -> Drawn:
    return {**_draw_claim(rng, names), "by": rng.choice(names), "refused": rng.choice((0, 1))}


def _draw_dead(rng: Random, names: list[str]) -> Drawn:
    """Draw a dead message. Without `by`, the member itself is the sender, which means that it left."""
    return {**_draw_claim(rng, names), "by": rng.choice(("", rng.choice(names)))}


def _draw_entry(rng: Random, names: list[str]) -> Drawn:
    state = rng.choice([state.name.lower() for state in MemberState])
    return {**_draw_alive(rng, names), "source": "", "stopping": 0, "state": state, "join": rng.choice((0, 1))}


def _draw_join(rng: Random, names: list[str]) -> Drawn:
    return {"node": rng.choice((*names, *GHOSTS)), "ltime": rng.choice(TIMES), **_draw_transport(rng)}


def _draw_leave(rng: Random, names: list[str]) -> Drawn:
    return {**_draw_join(rng, names), "prune": rng.choice((0, 1))}


def _draw_transport(rng: Random) -> Drawn:
    """Draw how a Serf message is sent: whether it is padded, and whether it uses a stream."""
    return {"large": rng.choice((0, 0, 0, 1)), "stream": rng.choice((0, 0, 0, 1))}


def _draw_event(rng: Random, names: list[str]) -> Drawn:
    return {"ltime": rng.choice(TIMES), "name": f"forged{rng.randrange(3)}", **_draw_transport(rng)}


def _draw_query(rng: Random, names: list[str]) -> Drawn:
    return {
        "ltime": rng.choice(TIMES),
        "id": rng.randrange(3),
        "name": rng.choice(QUERIES),
        "about": rng.choice(names),
        "asker": rng.choice(names),
        "flags": rng.randrange(4),
        **_draw_transport(rng),
    }


def _draw_state(rng: Random, names: list[str]) -> Drawn:
    return {
        **{clock: rng.choice(TIMES) for clock in ("ltime", "event", "query", "status")},
        "left": ",".join({rng.choice(names): None for _ in range(rng.randrange(3))}),
        "join": rng.choice((0, 1)),
    }


def _draw_nothing(rng: Random, names: list[str]) -> Drawn:
    return {}


# Sending


class Attacker:
    """Sends forgeries to the hosts of an unencrypted world. There is one method for each kind in KINDS."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._envelope = Envelope(None, b"", False, lambda size: bytes(size))

    def send(self, forgery: Forgery) -> None:
        KINDS[forgery.kind][1](self, dict(forgery.values), forgery.to or tuple(self._world.hosts))

    def acknowledge(self, values: Values, to: tuple[str, ...]) -> None:
        """Make the address STRANGER acknowledge every ping from now on, whichever node the ping names."""
        self._world.taps.append(self._tap)

    def _tap(self, host: Host, data: bytes, to: Address) -> None:
        if to[0] == OUTSIDER[0]:
            for ping in self._pings(data):
                self._world.at(self._world.now + 0.001, self._world.inject, host.name, encode(Ack(ping.seq)), to)

    def _pings(self, data: bytes) -> Iterator[Ping]:
        for part in self._envelope.open(data)[0]:
            if part[0] != USER and isinstance(message := decode(part), Ping):
                yield message

    def alive(self, values: Values, to: tuple[str, ...]) -> None:
        entry = self._entry(values)
        self._datagram(
            encode(
                Alive(
                    entry.incarnation, entry.name, entry.addr, entry.port, entry.meta, entry.vsn, "stopping" in values
                )
            ),
            values,
            to,
        )

    def suspect(self, values: Values, to: tuple[str, ...]) -> None:
        witnesses = tuple(self._world.hosts) if "refused" in values else ()
        message = Suspect(_int(values, "incarnation"), values["node"], values["by"], witnesses)
        self._datagram(encode(message), values, to)

    def dead(self, values: Values, to: tuple[str, ...]) -> None:
        by = values.get("by", values["node"])
        self._datagram(encode(Dead(_int(values, "incarnation"), values["node"], by)), values, to)

    def entry(self, values: Values, to: tuple[str, ...]) -> None:
        """Send a push/pull that lists one member."""
        self._stream(encode_exchange("join" in values, [self._entry(values)], b""), to)

    def state(self, values: Values, to: tuple[str, ...]) -> None:
        """Send a push/pull that carries only Serf's state: its clocks, status times and left members."""
        times = dict.fromkeys(self._world.hosts, _int(values, "status")) if "status" in values else {}
        left = values["left"].split(",") if "left" in values else []
        state = PushPullState(_int(values, "ltime"), times, left, _int(values, "event"), _int(values, "query"))
        self._stream(encode_exchange("join" in values, [], encode_push_pull(state)), to)

    def join(self, values: Values, to: tuple[str, ...]) -> None:
        self._user(encode_join(JoinIntent(_int(values, "ltime"), values["node"])), values, to)

    def leave(self, values: Values, to: tuple[str, ...]) -> None:
        self._user(encode_leave(LeaveIntent(_int(values, "ltime"), values["node"], "prune" in values)), values, to)

    def event(self, values: Values, to: tuple[str, ...]) -> None:
        self._user(encode_user_event(UserEventMessage(_int(values, "ltime"), values["name"], None, False)), values, to)

    def query(self, values: Values, to: tuple[str, ...]) -> None:
        asker = self._world.hosts[values["asker"]]
        self._user(
            encode_query(
                QueryMessage(
                    _int(values, "ltime"),
                    _int(values, "id"),
                    pack_ip(asker.address[0]),
                    asker.address[1],
                    asker.name,
                    values["name"],
                    values["about"].encode(),
                    10**9,
                    None,
                    _int(values, "flags"),
                )
            ),
            values,
            to,
        )

    def _entry(self, values: Values) -> PushPullEntry:
        """Return a member's push/pull entry, with the forged values in place of the true ones."""
        host = self._world.hosts.get(values.get("address", values["node"]))
        address = host.address if host else OUTSIDER
        state = MemberState[values.get("state", "alive").upper()]
        return PushPullEntry(
            values["node"],
            pack_ip(address[0]),
            _int(values, "port") or address[1],
            FORGED_TAGS[values.get("tags", "")],
            _int(values, "incarnation"),
            state,
            VERSION_SETS[values.get("versions", "")],
        )

    def _user(self, message: bytes, values: Values, to: tuple[str, ...]) -> None:
        """Send a Serf message, padded or on a stream if `values` says so."""
        if "large" in values:
            message = _padded(message)
        if "stream" in values:
            self._stream(encode_stream_user(message), to)
        else:
            self._datagram(bytes([USER]) + message, values, to)

    def _datagram(self, message: bytes, values: Values, to: tuple[str, ...]) -> None:
        source = self._world.hosts[values["source"]].address if "source" in values else OUTSIDER
        for name in to:
            self._world.inject(name, message, source)

    def _stream(self, message: bytes, to: tuple[str, ...]) -> None:
        for name in to:
            self._world.inject_stream(name, message, OUTSIDER)


def _int(values: Values, key: str) -> int:
    return int(values.get(key, "0"))


def _padded(message: bytes) -> bytes:
    """Return the Serf message with an extra field of PADDING bytes, which receivers skip."""
    assert 0x80 <= message[1] < 0x8F, "a map of less than 15 fields"
    return message[:1] + bytes([message[1] + 1]) + message[2:] + pack("Zero") + pack(bytes(PADDING))


KINDS: dict[str, tuple[Callable[[Random, list[str]], Drawn], Callable[[Attacker, Values, tuple[str, ...]], None]]] = {
    "alive": (_draw_alive, Attacker.alive),
    "suspect": (_draw_suspect, Attacker.suspect),
    "dead": (_draw_dead, Attacker.dead),
    "entry": (_draw_entry, Attacker.entry),
    "state": (_draw_state, Attacker.state),
    "join": (_draw_join, Attacker.join),
    "leave": (_draw_leave, Attacker.leave),
    "event": (_draw_event, Attacker.event),
    "query": (_draw_query, Attacker.query),
    "acknowledge": (_draw_nothing, Attacker.acknowledge),
}
