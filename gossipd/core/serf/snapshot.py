"""The lines of a snapshot, which restore clocks and members after a restart. No files here.

The format is Serf's:

    # node: NAME                    the node whose history this is: a comment to Serf. Empty: not the one that wrote it
    alive: NAME HOST:PORT           a member joined
    not-alive: NAME                 it failed or left
    # failed: NAME HOST:PORT        it failed, or stopped for a while: a comment to Serf. Tried again, so that a cluster
                                    whose nodes stopped one after the other comes together again
    # tags: NAME HEX                metadata of an alive or failed member: a comment to Serf
    # stopped: NAME HEX             metadata of a member that stopped for a while: a comment to Serf
    # cluster: NAME                 `network.cluster` from here on: a comment to Serf. If it replaces another name, what
                                    stands above does not count. A name that is new or removed changes nothing else, so
                                    that a running cluster can get one
    # invited                       that name is not in the settings, it came with an invitation: a comment to Serf
    clock: N, event-clock: N, query-clock: N        Lamport times
    leave                           this node left for good: what stands above does not count
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from gossipd.core.addresses import Address, format_address, parse_address
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_UPDATE
from gossipd.core.serf.lamport import ADOPTED_MAX
from gossipd.text import to_bytes, to_text

LTIME_BITS = 64
WARNINGS_MAX = 10  # logged; further ones are only counted
LINE_BYTES_MAX = 65536  # longer lines are ignored; a name has 255 bytes at most
MEMBERS_MAX = 65536
_ALIVE, _NOT_ALIVE, _FAILED = b"alive: ", b"not-alive: ", b"# failed: "
_CLOCK, _EVENT_CLOCK, _QUERY_CLOCK = b"clock: ", b"event-clock: ", b"query-clock: "
_CLUSTER, _INVITED, _TAGS = b"# cluster: ", b"# invited", b"# tags: "
_NODE, _STOPPED = b"# node: ", b"# stopped: "
_SKIPPED = (b"coordinate: ", b"#")
_LEAVE = b"leave"


@dataclass(slots=True)
class RestoredState:
    """Content of a snapshot. Addresses are text, `host:port`."""

    alive: dict[str, str] = field(default_factory=dict)
    failed: dict[str, str] = field(default_factory=dict)
    tags: dict[str, bytes] = field(default_factory=dict)  # metadata; none of those that stopped for a while
    clock: int = 0
    event_clock: int = 0
    query_clock: int = 0
    cluster: str = ""
    invited: bool = False  # the name of the cluster came with an invitation
    warnings: list[str] = field(default_factory=list)
    warnings_count: int = 0
    ends_in_newline: bool = True  # else its last line was ignored
    node: str | None = None  # None in the snapshots of Serf and of earlier versions
    stopped: dict[str, bytes] = field(default_factory=dict)  # metadata of those that stopped for a while

    def plausible(self) -> RestoredState:
        """The same without clocks that no cluster can have reached."""
        clock, event_clock, query_clock = (
            time if time <= ADOPTED_MAX else 0 for time in (self.clock, self.event_clock, self.query_clock)
        )
        return replace(self, clock=clock, event_clock=event_clock, query_clock=query_clock)

    def is_of_another(self, cluster: str) -> bool:
        """Whether it was written in a cluster with another name."""
        return bool(self.cluster and cluster and self.cluster != cluster)

    def is_of_another_node(self, name: str) -> bool:
        """Whether its members and clocks are the history of a node with another name, as in a cloned machine image."""
        if not (self.alive or self.failed):
            return False
        return name not in self.alive if self.node is None else name != self.node

    def forget(self) -> None:
        """Members and clocks do not count any more."""
        self.alive, self.failed, self.tags, self.stopped = {}, {}, {}, {}
        self.clock = self.event_clock = self.query_clock = 0

    def peers(self, local_name: str) -> dict[str, Address]:
        """Addresses to join, by name: of alive members, then of failed ones, without this node."""
        found: dict[str, Address] = {}
        for name, text in (*self.alive.items(), *self.failed.items()):
            if name != local_name and (address := _usable(text)) is not None:
                found[name] = address
        return found

    def address_of(self, name: str) -> Address | None:
        """Where this member was alive last."""
        return _usable(self.alive.get(name, ""))

    def warn(self, text: str) -> None:
        """Keeps the first warnings only: a file that is no snapshot has one for each line."""
        self.warnings_count += 1
        if len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(text)


class SnapshotParser:
    """Reads a snapshot of any length in pieces. Never raises: invalid lines are skipped with a warning. A last line
    without newline is ignored, and members beyond `members_max` too."""

    def __init__(self, rejoin_after_leave: bool = False, members_max: int = MEMBERS_MAX) -> None:
        self._rejoin_after_leave, self._members_max = rejoin_after_leave, members_max
        self._restored = RestoredState()
        self._alive: dict[bytes, bytes] = {}
        self._failed: dict[bytes, bytes] = {}
        self._tags: dict[bytes, bytes] = {}
        self._stopped: dict[bytes, bytes] = {}
        self._piece = b""  # the beginning of a line
        self._too_long = False  # the beginning of the line was dropped
        self._left_out = 0

    def feed(self, text: bytes) -> None:
        """The next piece."""
        if self._too_long:
            _, newline, text = text.partition(b"\n")
            self._too_long = not newline
        text = self._piece + text
        *lines, self._piece = text.split(b"\n")
        for line in lines:
            self._line(line)
        if len(self._piece) > LINE_BYTES_MAX:
            self._restored.warn(f"snapshot line too long: {self._piece[:100]!r}")
            self._piece, self._too_long = b"", True

    def end(self) -> RestoredState:
        restored = self._restored
        if self._left_out:
            restored.warn(f"more than {self._members_max} members, {self._left_out} lines left out")
        restored.alive = {to_text(name): to_text(address) for name, address in self._alive.items()}
        restored.failed = {to_text(name): to_text(address) for name, address in self._failed.items()}
        restored.tags, restored.stopped = self._decoded(self._tags), self._decoded(self._stopped)
        restored.ends_in_newline = not self._piece and not self._too_long
        return restored

    def _decoded(self, metadata: dict[bytes, bytes]) -> dict[str, bytes]:
        found = {}
        for name, digits in metadata.items():
            if name in self._alive or name in self._failed:
                with suppress(ValueError):
                    found[to_text(name)] = bytes.fromhex(digits.decode("ascii", "replace"))
        return found

    def _line(self, line: bytes) -> None:
        restored = self._restored
        if line.startswith(_ALIVE):
            self._peer(line, _ALIVE, self._alive, self._failed)
        elif line.startswith(_NOT_ALIVE):
            name = line.removeprefix(_NOT_ALIVE)
            self._alive.pop(name, None)
            self._failed.pop(name, None)
        elif line.startswith(_CLOCK):
            restored.clock = _number(line, _CLOCK, restored.clock, restored)
        elif line.startswith(_EVENT_CLOCK):
            restored.event_clock = _number(line, _EVENT_CLOCK, restored.event_clock, restored)
        elif line.startswith(_QUERY_CLOCK):
            restored.query_clock = _number(line, _QUERY_CLOCK, restored.query_clock, restored)
        elif line.startswith(_FAILED):
            self._peer(line, _FAILED, self._failed, self._alive)
        elif line.startswith(_TAGS):
            self._metadata(line.removeprefix(_TAGS), self._tags)
        elif line.startswith(_STOPPED):
            self._metadata(line.removeprefix(_STOPPED), self._stopped)
        elif line.startswith(_NODE):
            restored.node = to_text(line.removeprefix(_NODE))
        elif line.startswith(_CLUSTER):
            self._cluster(to_text(line.removeprefix(_CLUSTER)))
        elif line == _INVITED:
            restored.invited = True
        elif line == _LEAVE:
            self._leave()
        elif not line.startswith(_SKIPPED):
            restored.warn(f"unrecognized snapshot line: {line[:100]!r}")

    def _peer(self, line: bytes, key: bytes, into: dict[bytes, bytes], out_of: dict[bytes, bytes]) -> None:
        name, space, address = line[len(key) :].rpartition(b" ")
        if not space:
            self._restored.warn(f"snapshot line without address: {line[:100]!r}")
        elif len(line) > LINE_BYTES_MAX:
            self._restored.warn(f"snapshot line too long: {line[:100]!r}")
        elif name in into:
            into[name] = address
        elif out_of.pop(name, None) is not None or len(into) + len(out_of) < self._members_max:
            into[name] = address
        else:
            self._left_out += 1

    def _metadata(self, text: bytes, into: dict[bytes, bytes]) -> None:
        name, _, digits = text.rpartition(b" ")
        if name in self._alive or name in self._failed:  # else they would have no limit
            into[name] = digits

    def _leave(self) -> None:
        restored = self._restored
        if self._rejoin_after_leave:
            restored.warn("ignoring a previous leave in the snapshot")
            return
        if restored.invited:
            restored.cluster, restored.invited = "", False
        self._forget()

    def _cluster(self, name: str) -> None:
        if self._restored.is_of_another(name):
            self._forget()
        self._restored.cluster, self._restored.invited = name, False

    def _forget(self) -> None:
        self._alive.clear()
        self._failed.clear()
        self._restored.forget()


def _number(line: bytes, prefix: bytes, before: int, restored: RestoredState) -> int:
    digits = line.removeprefix(prefix)
    if digits.isdigit() and len(digits) <= 20 and not int(digits) >> LTIME_BITS:
        return int(digits)
    restored.warn(f"snapshot line without number: {line[:100]!r}")
    return before


class Snapshot:
    """What the file has to say; it is always written as a whole. `version` rises with every change, and `urgent` is the
    latest one that is more than a Lamport time."""

    def __init__(self, restored: RestoredState, cluster: str = "") -> None:
        self.version = self.urgent = 1
        self._alive, self._failed, self._tags = dict(restored.alive), dict(restored.failed), dict(restored.tags)
        self._stopped, self._node = dict(restored.stopped), restored.node
        self._held: dict[str, tuple[int, str, bytes]] = {}
        """Members that have gone while scripts for that still wait: how many, address, tags. To the next start they are
        alive, so that it reports their end."""
        self._clock, self._event_clock = restored.clock, restored.event_clock
        self._query_clock = restored.query_clock
        self._leaving = False  # members stay as they were,
        self._left_for_good = False  # and so do the clocks of events and queries
        self._cluster = cluster
        self._invited = restored.invited and cluster == restored.cluster

    def belongs_to(self, node: str) -> None:
        """From now on, this is the history of the node with this name; "" for an unknown one."""
        self._node = node if _is_in_one_line(node) else ""
        self._changed()

    def invited(self, cluster: str) -> None:
        """An invitation gave this name to the cluster."""
        self._cluster, self._invited = cluster, True
        self._changed()

    def member(self, kind: str, name: str, address: Address, meta: bytes = b"", wanted: bool = False) -> None:
        """A member event, before coalescing. `wanted`: tried again although it left or was reaped."""
        where, here = format_address(address), kind in (MEMBER_JOIN, MEMBER_UPDATE)
        if self._leaving or not _is_in_one_line(name):
            return
        self._drop(name)
        if here or kind == MEMBER_FAILED:
            self._tags[name] = meta
        elif kind == MEMBER_LEAVE and wanted:
            self._stopped[name] = meta
        if here:
            self._alive[name] = where
        elif kind == MEMBER_FAILED or wanted:
            self._failed[name] = where
        self._changed()

    def _changed(self) -> None:
        self.version += 1
        self.urgent = self.version

    def _drop(self, name: str) -> None:
        for part in self._alive, self._failed, self._tags, self._stopped:
            part.pop(name, None)

    def hold(self, name: str, address: Address, meta: bytes) -> None:
        """A script waits for the end of this member."""
        self._held[name] = self._held.get(name, (0,))[0] + 1, format_address(address), meta
        self._changed()

    def release(self, name: str) -> None:
        """It has begun."""
        count, where, meta = self._held.pop(name, (1, "", b""))
        if count > 1:
            self._held[name] = count - 1, where, meta
        self._changed()

    def forget(self, name: str) -> None:
        """A member was removed: reaped, pruned, or missing since the start."""
        if not self._leaving and (name in self._alive or name in self._failed):
            self._drop(name)
            self._changed()

    def user_event(self, ltime: int) -> None:
        if ltime > self._event_clock and not self._left_for_good:
            self._event_clock = ltime
            self.version += 1

    def query(self, ltime: int) -> None:
        """A query that passed its filters."""
        if ltime > self._query_clock and not self._left_for_good:
            self._query_clock = ltime
            self.version += 1

    def clock(self, member_time: int) -> None:
        if member_time - 1 > self._clock:
            self._clock = member_time - 1
            self.version += 1

    def leave(self, returns: bool = False) -> None:
        """This node leaves. If it `returns`, the members stay."""
        self._leaving, self._left_for_good = True, not returns
        self._changed()

    def text(self) -> Callable[[], bytes]:
        """A function that makes the content as it is now. It may run in a thread."""
        held = {name: one for name, one in self._held.items() if _is_in_one_line(name)}
        name = _CLUSTER + to_bytes(self._cluster) + b"\n" + (_INVITED + b"\n") * self._invited if self._cluster else b""
        if self._node is not None:
            name = _NODE + to_bytes(self._node) + b"\n" + name
        return partial(
            _text_of,
            {name: where for name, (_, where, _) in held.items()} | self._alive,
            {name: where for name, where in self._failed.items() if name not in held},
            {name: meta for name, (_, _, meta) in held.items()} | self._tags,
            {name: meta for name, meta in self._stopped.items() if name not in held},
            name,
            _EVENT_CLOCK
            + b"%d\n" % self._event_clock
            + _QUERY_CLOCK
            + b"%d\n" % self._query_clock
            + (_LEAVE + b"\n") * self._left_for_good
            + _CLOCK
            + b"%d\n" % self._clock,
        )


def _is_in_one_line(name: str) -> bool:
    """Else it could forge lines."""
    return "\n" not in name and "\r" not in name


def _text_of(
    alive: dict[str, str],
    failed: dict[str, str],
    tags: dict[str, bytes],
    stopped: dict[str, bytes],
    name: bytes,
    rest: bytes,
) -> bytes:
    lines = [_ALIVE + to_bytes(name) + b" " + to_bytes(where) + b"\n" for name, where in alive.items()]
    lines += [_FAILED + to_bytes(name) + b" " + to_bytes(where) + b"\n" for name, where in failed.items()]
    for key, metadata in (_TAGS, tags), (_STOPPED, stopped):
        lines += [key + to_bytes(name) + b" " + meta.hex().encode() + b"\n" for name, meta in metadata.items()]
    return b"".join([name, *lines, rest])


def _usable(text: str) -> Address | None:
    try:
        address = parse_address(text, 0)
    except ValueError:
        return None
    return address if address[1] else None
