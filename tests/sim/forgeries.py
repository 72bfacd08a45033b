"""Well-formed messages with wrong contents: drawn by chance, written as text, sent to simulated nodes.

As text a forgery is one line, `leave node=n1 ltime=50 prune=1 to=n0,n2 pause=0.2`; what is not said has its default.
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

STRANGER: Address = ("10.9.9.9", 7946)  # no host of the world
GHOSTS = ("ghost", "phantom")  # names that no host has
FORGED_TAGS = {"": b"", "none": encode_tags({}, 5), "bad": encode_tags({"role": "bad"}, 5)}
VERSION_SETS = {"": VERSIONS, "old": bytes((1, 2, 2, 2, 5, 5)), "new": bytes((1, 5, 5, 2, 5, 5))}
PADDING = 2048  # bytes: such a message fits no packet, so it is not passed on

INCARNATIONS = (0, 1, 2, 5, 1000, 1 << 31, (1 << 32) - 3, (1 << 32) - 2, (1 << 32) - 1)
TIMES = (0, 1, 2, 3, 5, 8, 20, 600, 1 << 32, (1 << 32) + 3, 1 << 33, 1 << 62, (1 << 63) - 1)
PAUSES_S = (0.0, 0.0, 0.2, 1.0, 3.0)
QUERIES = ("load", "_serf_conflict", "_serf_ping", "_serf_list-keys")

Values = dict[str, str]


@dataclass(frozen=True, slots=True)
class Forgery:
    """`values` are texts, and differ by kind; without `to` it goes to all."""

    kind: str
    values: tuple[tuple[str, str], ...]
    to: tuple[str, ...]
    pause_s: float  # before the next one

    def __str__(self) -> str:
        words = [self.kind, *(f"{key}={value}" for key, value in self.values)]
        words += [f"to={','.join(self.to)}"] if self.to else []
        words += [f"pause={self.pause_s:g}"] if self.pause_s else []
        return " ".join(words)


def read(line: str) -> Forgery:
    """The forgery that `str` has written."""
    kind, *words = line.split()
    values = dict(word.split("=", 1) for word in words)
    to, pause = values.pop("to", ""), values.pop("pause", "0")
    return Forgery(kind, tuple(values.items()), tuple(to.split(",")) if to else (), float(pause))


# drawing


def draw(rng: Random, names: list[str], victim: str) -> Forgery:
    """Most are about the victim, and go to it alone or to all others: lies that agree do more than scattered ones."""
    kind = rng.choice(list(KINDS))
    drawn = KINDS[kind][0](rng, [*names, *names, victim, victim, victim, victim, victim, victim])
    others = tuple(name for name in names if name != victim)
    to = rng.choice(((), others, (victim,), (rng.choice(names),)))
    return Forgery(
        kind, tuple((key, str(value)) for key, value in drawn.items() if value not in ("", 0)), to, rng.choice(PAUSES_S)
    )


Drawn = dict[str, object]


def _claim(rng: Random, names: list[str]) -> Drawn:
    """About whom, which incarnation, and from which address the datagram seems to come."""
    return {
        "node": rng.choice((*names, *GHOSTS)),
        "incarnation": rng.choice(INCARNATIONS),
        "source": rng.choice(("", rng.choice(names))),
    }


def _draw_alive(rng: Random, names: list[str]) -> Drawn:
    return {
        **_claim(rng, names),
        "address": rng.choice(("", "", "stranger", rng.choice(names))),
        "port": rng.choice((0, 0, 0, 53)),
        "tags": rng.choice(list(FORGED_TAGS)),
        "versions": rng.choice(("", "", *VERSION_SETS)),
        "stopping": rng.choice((0, 1)),
    }


def _draw_suspect(rng: Random, names: list[str]) -> Drawn:
    return {**_claim(rng, names), "by": rng.choice(names), "refused": rng.choice((0, 1))}


def _draw_dead(rng: Random, names: list[str]) -> Drawn:
    """By itself: it left."""
    return {**_claim(rng, names), "by": rng.choice(("", rng.choice(names)))}


def _draw_entry(rng: Random, names: list[str]) -> Drawn:
    state = rng.choice([state.name.lower() for state in MemberState])
    return {**_draw_alive(rng, names), "source": "", "stopping": 0, "state": state, "join": rng.choice((0, 1))}


def _draw_join(rng: Random, names: list[str]) -> Drawn:
    return {"node": rng.choice((*names, *GHOSTS)), "ltime": rng.choice(TIMES), **_way(rng)}


def _draw_leave(rng: Random, names: list[str]) -> Drawn:
    return {**_draw_join(rng, names), "prune": rng.choice((0, 1))}


def _way(rng: Random) -> Drawn:
    return {"large": rng.choice((0, 0, 0, 1)), "stream": rng.choice((0, 0, 0, 1))}


def _draw_event(rng: Random, names: list[str]) -> Drawn:
    return {"ltime": rng.choice(TIMES), "name": f"forged{rng.randrange(3)}", **_way(rng)}


def _draw_query(rng: Random, names: list[str]) -> Drawn:
    return {
        "ltime": rng.choice(TIMES),
        "id": rng.randrange(3),
        "name": rng.choice(QUERIES),
        "about": rng.choice(names),
        "asker": rng.choice(names),
        "flags": rng.randrange(4),
        **_way(rng),
    }


def _draw_state(rng: Random, names: list[str]) -> Drawn:
    return {
        **{clock: rng.choice(TIMES) for clock in ("ltime", "event", "query", "status")},
        "left": ",".join({rng.choice(names): None for _ in range(rng.randrange(3))}),
        "join": rng.choice((0, 1)),
    }


def _draw_nothing(rng: Random, names: list[str]) -> Drawn:
    return {}


# sending


class Attacker:
    """Sends forgeries to the hosts of a world that has no encryption."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._envelope = Envelope(None, b"", False, lambda size: bytes(size))

    def send(self, forgery: Forgery) -> None:
        KINDS[forgery.kind][1](self, dict(forgery.values), forgery.to or tuple(self._world.hosts))

    def acknowledge(self, values: Values, to: tuple[str, ...]) -> None:
        """From now on the stranger's address acknowledges every ping, whatever the name in it."""
        self._world.taps.append(self._tap)

    def _tap(self, host: Host, data: bytes, to: Address) -> None:
        if to[0] == STRANGER[0]:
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
        """A push/pull with one member."""
        self._stream(encode_exchange("join" in values, [self._entry(values)], b""), to)

    def state(self, values: Values, to: tuple[str, ...]) -> None:
        """A push/pull with Serf's clocks."""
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
        """As the member itself would have it, but for what is forged."""
        host = self._world.hosts.get(values.get("address", values["node"]))
        address = host.address if host else STRANGER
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
        if "large" in values:
            message = _padded(message)
        if "stream" in values:
            self._stream(encode_stream_user(message), to)
        else:
            self._datagram(bytes([USER]) + message, values, to)

    def _datagram(self, message: bytes, values: Values, to: tuple[str, ...]) -> None:
        source = self._world.hosts[values["source"]].address if "source" in values else STRANGER
        for name in to:
            self._world.inject(name, message, source)

    def _stream(self, message: bytes, to: tuple[str, ...]) -> None:
        for name in to:
            self._world.inject_stream(name, message, STRANGER)


def _int(values: Values, key: str) -> int:
    return int(values.get(key, "0"))


def _padded(message: bytes) -> bytes:
    """The same with one more field, which receivers skip."""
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
