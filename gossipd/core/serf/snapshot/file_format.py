"""Parses and produces the snapshot, from which a node restores its clocks and members after a restart.

This module does no I/O. The format is Serf's, with one entry per line:

    alive: NAME HOST:PORT       A member joined.
    not-alive: NAME             A member failed or left.
    clock: N                    The last used Lamport times of intents,
    event-clock: N              of user events,
    query-clock: N              and of queries.
    leave                       This node left for good, so the lines above do not count.

gossipd adds these lines, which Serf skips as comments:

    # node: NAME                The node whose history this is. The name is empty if the history is another node's.
    # key: FINGERPRINT          The key with which the node encrypts.
    # rekeyed                   The node has started with another key, and has had no push/pull since.
    # incarnation: N            The incarnation in this node's last leave message. The next process starts above it.
    # failed: NAME HOST:PORT    A member failed or stopped for a while. It is retried after a restart, so that a cluster
                                whose nodes stopped one after another comes together again.
    # left: NAME HOST:PORT      A member left for good. It is listed until it is reaped, but is not retried.
    # tags: NAME HEX            The metadata of an alive, failed or left member.
    # since: NAME TIME NUMBER   When a member departed, in Unix seconds, and its incarnation. A failed member with a
                                time but no `tags` or `stopped` line has been reaped, and is missing.
    # secondhand: NAME          This node knows a departed member only from the record of a peer.
    # silent: NAME              A member's machine has been silent since its failure (see members/lost_machines.py).
    # lost: NAME                A departed member's machine has been silent for too long.
    # withheld: NAME            The cluster does not know a former member, so this node does not pass it on.
    # horizon: N                Stale records count only from this Lamport time on. The default lies above `clock`.
    # stopped: NAME HEX         The metadata of a member that stopped for a while.
    # missing: NAME HEX         The metadata of a missing member.
    # status: NAME N            The Lamport time of the last intent about a member.
    # stop: NAME N,KIND,N       The Lamport time and the kind of a member's leave, and its timeout in seconds. The
                                node has such a line for itself if its machine was shut down.
    # pruned: HEX TIME N        The name of a forgotten member, and when that was in Unix seconds and in Lamport time.
    # cluster: NAME             The value of `network.cluster` from here on. If it replaces another name, the lines
                                above do not count. Adding or removing a name changes nothing else, so that a running
                                cluster can be given a name.
    # invited                   The cluster's name came with an invitation, and is not in the settings.
    # mdns: NAME...             The mDNS names of the cluster (see swim/admission.py).
    # named: HOST:PORT          The member at this address has shown an mDNS name.
    # events: TIME N TIME N     The first four fields of `EventHistory`. A later `event-clock` line, which Serf has
                                appended, makes the history void.
    # event: N HEX              The Lamport time and the digest of a user event that was delivered or skipped.
    # unsent: TIME HEX          An encoded user event that waits for this node to find its cluster.
    # run: STATE HEX HEX        The digest of a handler that is "waiting" or has "started", and its encoded user event.
    # attempt: N                The next run repeats a payload of a job (see jobs/requests.py).
    # mark: N                   The latest mark of this node for which the file accounts (see handler_runs.py).
    # silence: TIME HEX         The start of a silence in Unix seconds, and its encoded record.

The core has only monotonic times, so the parser and the serializer take `wall_offset_s`, which is the Unix time minus
the monotonic time.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace

from gossipd.base.text import to_bytes, to_text
from gossipd.core.addresses import Address, format_address, parse_address
from gossipd.core.events import UserEvent
from gossipd.core.serf.events.history import EventHistory, HandlerRun, UnsentEvent
from gossipd.core.serf.lamport import LTIME_LIMIT
from gossipd.core.serf.members.departures import PRUNED_MAX, Prune
from gossipd.core.serf.messages import UserEventMessage, decode, encode_user_event
from gossipd.core.serf.silences.codec import RECORDS_MAX, decode_silence, encode_silence
from gossipd.core.serf.snapshot.restored_state import DepartureTime, RestoredState
from gossipd.core.wire.codec import NAME_MAX, valid_mdns_names
from gossipd.errors import WireError
from gossipd.model.members.stops import Stop

LTIME_BITS = 64  # Larger Lamport times are invalid.
LTIME_DIGITS_MAX = 20  # The length of the largest valid time.
LINE_BYTES_MAX = 65536  # Longer lines are ignored. Valid lines are far shorter.
MEMBERS_MAX = 65536  # The default limit for the number of members that are restored.
RUNS_BYTES_MAX = 512 << 10  # Later runs of handlers are left out, because each start of a script rewrites the file.
QUOTED_BYTES_MAX = 100  # How much of an invalid line a warning shows.

# The keywords at the start of the lines
_ALIVE = b"alive: "
_NOT_ALIVE = b"not-alive: "
_CLOCK = b"clock: "
_EVENT_CLOCK = b"event-clock: "
_QUERY_CLOCK = b"query-clock: "
_LEAVE = b"leave"
_NODE = b"# node: "
_KEY = b"# key: "
_INCARNATION = b"# incarnation: "
_FAILED = b"# failed: "
_LEFT = b"# left: "
_SINCE = b"# since: "
_SECONDHAND = b"# secondhand: "
_SILENT = b"# silent: "
_LOST = b"# lost: "
_WITHHELD = b"# withheld: "
_HORIZON = b"# horizon: "
_TAGS = b"# tags: "
_STOPPED = b"# stopped: "
_MISSING = b"# missing: "
_CLUSTER = b"# cluster: "
_INVITED = b"# invited"
_MDNS = b"# mdns: "
_NAMED = b"# named: "
_REKEYED = b"# rekeyed"
_STATUS = b"# status: "
_STOP = b"# stop: "
_PRUNED = b"# pruned: "
_EVENTS = b"# events: "
_EVENT = b"# event: "
_UNSENT = b"# unsent: "
_RUN = b"# run: "
_ATTEMPT = b"# attempt: "
_MARK = b"# mark: "
_SILENCE = b"# silence: "
_LOST_DATA = bytes(8)  # A power cut leaves NULs, which may begin in the middle of a line.
_SKIPPED = (b"coordinate: ", b"#")  # Other lines that start like this are ignored without a warning.
_SINCE_FIELDS = re.compile(rb"(.*) (\d{1,12}\.\d{3}) (\d{1,10})")
_TIME = rb"(-?\d{1,12}\.\d{3})"
_LTIME = rb"(\d{1,19})"
_LIMIT = rb"(-inf|-?\d{1,12}\.\d{3})"
_STATUS_LINE = re.compile(_STATUS + b"(.*) " + _LTIME)
_HORIZON_LINE = re.compile(_HORIZON + _LTIME)
_INCARNATION_LINE = re.compile(_INCARNATION + rb"(\d{1,10})")
_STOP_LINE = re.compile(_STOP + rb"(.*) (\S+)")
_PRUNED_LINE = re.compile(_PRUNED + b"((?:[0-9a-f]{2}){1,%d}) %b %b" % (NAME_MAX, _TIME, _LTIME))
_EVENTS_LINE = re.compile(_EVENTS + b" ".join((_LIMIT, _LTIME, _LIMIT, _LTIME)))
_EVENT_LINE = re.compile(_EVENT + _LTIME + rb" ([0-9a-f]{16})")
_SILENCE_LINE = re.compile(_SILENCE + _TIME + rb" ((?:[0-9a-f]{2})+)")
_RUN_LINE = re.compile(_RUN + rb"(waiting|started) ([0-9a-f]{16}) ([0-9a-f]+)")
_ATTEMPT_LINE = re.compile(_ATTEMPT + rb"(\d{1,16})")
_MARK_LINE = re.compile(_MARK + _LTIME)
_UNSENT_LINE = re.compile(_UNSENT + _TIME + rb" ([0-9a-f]+)")


class SnapshotParser:
    """Parses a snapshot of any length, chunk by chunk.

    The parser never raises: it skips invalid lines with a warning. It ignores a last line without a newline, and
    members beyond `members_max`. With `rejoin_after_leave`, it also ignores "leave" lines.
    """

    def __init__(
        self, rejoin_after_leave: bool = False, members_max: int = MEMBERS_MAX, wall_offset_s: float = 0.0
    ) -> None:
        self._wall_offset_s = wall_offset_s
        self._rejoin_after_leave = rejoin_after_leave
        self._members_max = members_max
        self._restored = RestoredState(wall_offset_s=wall_offset_s)
        # The hexadecimal metadata by name. It is decoded at the end, for the members that are still listed.
        self._tags: dict[str, bytes] = {}
        self._stopped: dict[str, bytes] = {}
        self._missing: dict[str, bytes] = {}
        self._withheld: set[str] = set()
        self._named: list[Address] = []
        self._has_clock = False
        self._has_horizon = False
        self._runs_bytes = 0
        self._attempt = 0  # That of the next run.
        self._partial_line = b""
        self._skipping_line = False  # True while the rest of an overlong line is discarded.
        self._skipped_members = 0  # The number of lines that were ignored because of `members_max`.

    def feed(self, chunk: bytes) -> None:
        """Parse the next chunk of the file. A chunk may end in the middle of a line."""
        if _LOST_DATA in chunk:
            self._restored.is_damaged = True
        if self._skipping_line:
            _, newline, chunk = chunk.partition(b"\n")
            self._skipping_line = not newline
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        for line in lines:
            self._parse_line(line)
        if len(self._partial_line) > LINE_BYTES_MAX:
            self._note_damage("snapshot line too long", self._partial_line)
            self._partial_line = b""
            self._skipping_line = True

    def finish(self) -> RestoredState:
        """Finish parsing after the last chunk, and return the snapshot's content."""
        restored = self._restored
        if self._skipped_members:
            restored.warn(f"more than {self._members_max} members, {self._skipped_members} lines ignored")
        if not self._has_horizon:
            restored.horizon = _default_horizon(restored)
        restored.withheld = frozenset(filter(restored.lists, self._withheld))
        restored.named = tuple(self._named) if restored.mdns_names else ()
        restored.tags = self._decode_metadata(self._tags)
        restored.stopped = self._decode_metadata(self._stopped)
        restored.missing = self._decode_metadata(self._missing)
        restored.ends_in_newline = not self._partial_line and not self._skipping_line
        # gossipd begins the file with the node's name, and ends it with the clock.
        if not restored.ends_in_newline or (restored.node is not None and not self._has_clock):
            restored.is_damaged = True
        return restored

    def _decode_metadata(self, hex_by_name: dict[str, bytes]) -> dict[str, bytes]:
        """Decode the hexadecimal metadata of the members that are still listed. Skip invalid values."""
        decoded = {}
        for name, digits in hex_by_name.items():
            if self._restored.lists(name):
                with suppress(ValueError):
                    decoded[name] = bytes.fromhex(digits.decode("ascii", "replace"))
        return decoded

    def _parse_line(self, line: bytes) -> None:
        """Apply one complete line, given without its newline, to the state so far."""
        restored = self._restored
        if line.startswith(_ALIVE):
            self._parse_member(line, _ALIVE, into=restored.alive, out_of=restored.failed)
        elif line.startswith(_NOT_ALIVE):
            name = to_text(line.removeprefix(_NOT_ALIVE))
            restored.alive.pop(name, None)
            restored.failed.pop(name, None)
            self._drop_departure(name)
        elif line.startswith(_CLOCK):
            restored.clock = self._parse_clock(line, _CLOCK, restored.clock)
            self._has_clock = True
        elif line.startswith(_EVENT_CLOCK):
            restored.event_clock = self._parse_clock(line, _EVENT_CLOCK, restored.event_clock)
            restored.events = None
        elif line.startswith((_EVENTS, _EVENT, _UNSENT, _RUN, _ATTEMPT, _MARK)):
            self._parse_event_history(line)
        elif line.startswith(_QUERY_CLOCK):
            restored.query_clock = self._parse_clock(line, _QUERY_CLOCK, restored.query_clock)
        elif line.startswith(_FAILED):
            self._parse_member(line, _FAILED, into=restored.failed, out_of=restored.alive)
        elif line.startswith(_LEFT):
            self._parse_left(line)
        elif line.startswith(_SINCE):
            self._parse_time(line)
        elif line.startswith(_TAGS):
            self._parse_metadata(line.removeprefix(_TAGS), into=self._tags)
        elif line.startswith(_STOPPED):
            self._parse_metadata(line.removeprefix(_STOPPED), into=self._stopped)
        elif line.startswith(_MISSING):
            self._parse_metadata(line.removeprefix(_MISSING), into=self._missing)
        elif line.startswith(_NODE):
            restored.node = to_text(line.removeprefix(_NODE))
        elif line.startswith(_KEY):
            restored.key_fingerprint = to_text(line.removeprefix(_KEY).strip())
        elif line.startswith(_CLUSTER):
            self._apply_cluster(to_text(line.removeprefix(_CLUSTER)))
        elif line.startswith(_MDNS):
            restored.mdns_names = valid_mdns_names(line.removeprefix(_MDNS).split())
        elif line.startswith(_NAMED) and len(self._named) < self._members_max:
            with suppress(ValueError):
                self._named.append(parse_address(to_text(line.removeprefix(_NAMED)), 0))
        elif line.startswith(_SILENCE):
            self._parse_silence(line)
        elif line == _REKEYED:
            restored.is_rekeyed = True
        elif line == _INVITED:
            restored.invited = True
        elif line == _LEAVE:
            self._apply_leave()
        elif (fields := _STATUS_LINE.fullmatch(line)) and restored.lists(to_text(fields[1])):
            restored.status_ltimes[to_text(fields[1])] = int(fields[2])
        elif (fields := _STOP_LINE.fullmatch(line)) and restored.lists(to_text(fields[1])):
            restored.stops[to_text(fields[1])] = Stop.decode(fields[2])
        elif (fields := _PRUNED_LINE.fullmatch(line)) and len(restored.pruned) < PRUNED_MAX:
            name = to_text(bytes.fromhex(fields[1].decode()))
            restored.pruned[name] = Prune(int(fields[3]), float(fields[2]) - self._wall_offset_s)
        elif line.startswith(_SECONDHAND) and (name := to_text(line.removeprefix(_SECONDHAND))) in restored.times:
            restored.times[name] = replace(restored.times[name], is_secondhand=True)
        elif line.startswith(_SILENT) and (name := to_text(line.removeprefix(_SILENT))) in restored.times:
            restored.times[name] = replace(restored.times[name], is_silent=True)
        elif line.startswith(_LOST) and (name := to_text(line.removeprefix(_LOST))) in restored.times:
            restored.times[name] = replace(restored.times[name], is_lost=True)
        elif line.startswith(_WITHHELD) and restored.lists(name := to_text(line.removeprefix(_WITHHELD))):
            self._withheld.add(name)
        elif fields := _HORIZON_LINE.fullmatch(line):
            restored.horizon = int(fields[1])
            self._has_horizon = True
        elif fields := _INCARNATION_LINE.fullmatch(line):
            restored.leave_incarnation = int(fields[1])
        elif not line.startswith(_SKIPPED):
            self._note_damage("unrecognized snapshot line", line)

    def _note_damage(self, description: str, line: bytes) -> None:
        if line.strip():  # A blank line has replaced nothing.
            self._restored.is_damaged = True
        self._restored.warn(f"{description}: {line[:QUOTED_BYTES_MAX]!r}")

    def _parse_member(self, line: bytes, keyword: bytes, into: dict[str, str], out_of: dict[str, str]) -> None:
        """Parse a line with a name and an address. Store the member in `into`, and remove it from `out_of`."""
        raw_name, space, address = line[len(keyword) :].rpartition(b" ")
        name = to_text(raw_name)
        if address != address.rstrip():  # An editor has changed the line ends, which makes the address unusable.
            self._restored.is_damaged = True
        self._drop_departure(name)  # Serf appends its lines to those of gossipd.
        if not space:
            self._note_damage("snapshot line without address", line)
        elif len(line) > LINE_BYTES_MAX:
            self._note_damage("snapshot line too long", line)
        elif name in into or out_of.pop(name, None) is not None or len(into) + len(out_of) < self._members_max:
            into[name] = to_text(address)
        else:
            self._skipped_members += 1

    def _parse_left(self, line: bytes) -> None:
        """Parse the line of a member that left. These have their own limit, so they displace no other member."""
        if not self._restored.lists(to_text(line.removeprefix(_LEFT).rpartition(b" ")[0])):
            self._parse_member(line, _LEFT, into=self._restored.left, out_of={})

    def _parse_time(self, line: bytes) -> None:
        """Store the time of a departure. Skip invalid values, and members that have not departed."""
        fields = _SINCE_FIELDS.fullmatch(line.removeprefix(_SINCE))
        if fields and ((name := to_text(fields[1])) in self._restored.failed or name in self._restored.left):
            self._restored.times[name] = DepartureTime(float(fields[2]) - self._wall_offset_s, int(fields[3]))

    def _parse_event_history(self, line: bytes) -> None:
        """Parse a line about user events. An invalid one discards the history, so that no event runs again."""
        restored = self._restored
        offset_s = self._wall_offset_s
        if (fields := _EVENTS_LINE.fullmatch(line)) and max(int(fields[2]), int(fields[4])) <= restored.event_clock + 1:
            restored.events = EventHistory(
                float(fields[1]) - offset_s, int(fields[2]), float(fields[3]) - offset_s, int(fields[4])
            )
        elif restored.events is None:
            return
        elif fields := _EVENT_LINE.fullmatch(line):
            restored.events.remember((int(fields[1]), bytes.fromhex(fields[2].decode())), has_run=True)
        elif (fields := _UNSENT_LINE.fullmatch(line)) and (event := _decode_event(fields[2], restored.event_clock)):
            restored.events.add_unsent(UnsentEvent(event, float(fields[1]) - offset_s))
        elif (fields := _RUN_LINE.fullmatch(line)) and (event := _decode_event(fields[3], LTIME_LIMIT)):
            self._runs_bytes += len(line)
            if self._runs_bytes <= RUNS_BYTES_MAX:
                replay = UserEvent(event.name, event.payload, event.ltime, event.coalesce, True, self._attempt)
                restored.events.runs[HandlerRun(replay, fields[2].decode())] = fields[1] == b"started"
            self._attempt = 0
        elif fields := _ATTEMPT_LINE.fullmatch(line):
            self._attempt = int(fields[1])
        elif fields := _MARK_LINE.fullmatch(line):
            restored.events.mark = int(fields[1])
        else:
            restored.warn("invalid snapshot line about a user event")
            restored.events = None

    def _parse_silence(self, line: bytes) -> None:
        """Store a silence. An invalid one is skipped with a warning, and comes back from the other members."""
        silences = self._restored.silences
        if (fields := _SILENCE_LINE.fullmatch(line)) and len(silences) < RECORDS_MAX:
            with suppress(WireError):
                silence = decode_silence(bytes.fromhex(fields[2].decode()), float(fields[1]) - self._wall_offset_s)
                silences[silence.id] = silence
                return
        self._restored.warn("invalid snapshot line about a silence")

    def _drop_departure(self, name: str) -> None:
        self._restored.drop_departure(name)
        self._restored.pruned.pop(name, None)

    def _parse_metadata(self, text: bytes, into: dict[str, bytes]) -> None:
        """Store the digits of "NAME HEX" in `into`. Names that are not listed are skipped, which bounds the memory."""
        name, _, digits = text.rpartition(b" ")
        if self._restored.lists(to_text(name)):
            into[to_text(name)] = digits

    def _parse_clock(self, line: bytes, keyword: bytes, previous: int) -> int:
        """Return the Lamport time in a clock line. If it is invalid, add a warning and return `previous`."""
        digits = line.removeprefix(keyword)
        if digits.isdigit() and len(digits) <= LTIME_DIGITS_MAX and int(digits) < 1 << LTIME_BITS:
            return int(digits)
        self._note_damage("snapshot line without number", line)
        return previous

    def _apply_leave(self) -> None:
        """Discard the members, the clocks and a cluster name from an invitation, unless `rejoin_after_leave` is set."""
        restored = self._restored
        if self._rejoin_after_leave:
            restored.warn("ignoring a previous leave in the snapshot")
            return
        if restored.invited:
            restored.cluster = ""
            restored.invited = False
        self._restored.clear()

    def _apply_cluster(self, name: str) -> None:
        """Set the cluster's name. If it replaces another name, discard the members and clocks read so far."""
        if self._restored.is_from_other_cluster(name):
            self._restored.clear()
        self._restored.cluster = name
        self._restored.invited = False


def _default_horizon(state: RestoredState) -> int:
    """Return the horizon of a file without one. Serf or an earlier version may have dropped any member."""
    return state.clock + 1 if state.clock and state.alive else 0


def is_single_line(name: str) -> bool:
    """Return True if a name has no line break. Other names must not be written, because they could forge lines."""
    return "\n" not in name and "\r" not in name


def serialize(state: RestoredState, wall_offset_s: float, *, has_left: bool) -> bytes:
    """Return the content of a snapshot file. `has_left` is True if the node has left for good."""
    lines = []
    if state.node is not None:
        lines.append(_NODE + to_bytes(state.node))
    if state.is_rekeyed:
        lines.append(_REKEYED)
    if state.key_fingerprint:
        lines.append(_KEY + to_bytes(state.key_fingerprint))
    if state.leave_incarnation:
        lines.append(_INCARNATION + b"%d" % state.leave_incarnation)
    if state.cluster:
        lines.append(_CLUSTER + to_bytes(state.cluster))
        if state.invited:
            lines.append(_INVITED)
    if state.mdns_names:
        lines.append(_MDNS + to_bytes(" ".join(state.mdns_names)))
        listed = {*state.alive.values(), *state.failed.values(), *state.left.values()}
        lines += [_NAMED + to_bytes(address) for address in map(format_address, state.named) if address in listed]
    for keyword, addresses in (_ALIVE, state.alive), (_FAILED, state.failed), (_LEFT, state.left):
        lines += [keyword + to_bytes(f"{name} {address}") for name, address in addresses.items()]
    for keyword, metadata in (_TAGS, state.tags), (_STOPPED, state.stopped), (_MISSING, state.missing):
        lines += [keyword + to_bytes(f"{name} {meta.hex()}") for name, meta in metadata.items()]
    for name, time in state.times.items():
        lines.append(_SINCE + to_bytes(f"{name} {max(0.0, time.since + wall_offset_s):.3f} {time.incarnation}"))
    lines += [_SECONDHAND + to_bytes(name) for name, time in state.times.items() if time.is_secondhand]
    lines += [_SILENT + to_bytes(name) for name, time in state.times.items() if time.is_silent]
    lines += [_LOST + to_bytes(name) for name, time in state.times.items() if time.is_lost]
    lines += [_WITHHELD + to_bytes(name) for name in sorted(filter(state.lists, state.withheld))]
    if state.horizon != _default_horizon(state):
        lines.append(_HORIZON + b"%d" % state.horizon)
    lines += [_STATUS + to_bytes(f"{name} {ltime}") for name, ltime in state.status_ltimes.items()]
    lines += [_STOP + to_bytes(name) + b" " + stop.encode() for name, stop in state.stops.items()]
    for name, prune in state.pruned.items():
        lines.append(_PRUNED + to_bytes(f"{to_bytes(name).hex()} {prune.received + wall_offset_s:.3f} {prune.ltime}"))
    for silence in state.silences.values():
        record = encode_silence(silence, silence.since)
        lines.append(_SILENCE + f"{silence.since + wall_offset_s:.3f} {record.hex()}".encode())
    lines.append(_EVENT_CLOCK + b"%d" % state.event_clock)
    lines += _event_lines(state.events, wall_offset_s)
    lines.append(_QUERY_CLOCK + b"%d" % state.query_clock)
    if has_left:
        lines.append(_LEAVE)
    lines.append(_CLOCK + b"%d" % state.clock)  # It comes after "leave", so that it still counts.
    return b"\n".join(lines) + b"\n"


def _event_lines(events: EventHistory | None, wall_offset_s: float) -> list[bytes]:
    if events is None or events == EventHistory():
        return []
    limits = events.created_at + wall_offset_s, events.joined_ltime, events.joined_at + wall_offset_s
    lines = [_EVENTS + b"%.3f %d %.3f %d" % (*limits, events.dropped_ltime)]
    decided = (id for id in events.seen if id not in events.undecided)
    lines += [_EVENT + f"{ltime} {digest.hex()}".encode() for ltime, digest in decided]
    for event, sent_at in events.unsent:
        lines.append(_UNSENT + f"{sent_at + wall_offset_s:.3f} {encode_user_event(event).hex()}".encode())
    if events.mark:
        lines.append(_MARK + b"%d" % events.mark)
    return lines + _run_lines(events.runs)


def _run_lines(runs: dict[HandlerRun, bool]) -> list[bytes]:
    lines = []
    room = RUNS_BYTES_MAX
    for run, has_started in runs.items():
        event = run.event
        message = UserEventMessage(event.ltime, event.name, None if has_started else event.payload, event.coalesce)
        state = "started" if has_started else "waiting"
        line = _RUN + f"{state} {run.handler} {encode_user_event(message).hex()}".encode()
        room -= len(line)
        if room < 0:
            break
        if event.attempt:
            lines.append(_ATTEMPT + b"%d" % event.attempt)
        lines.append(line)
    return lines


def _decode_event(digits: bytes, ltime_max: int) -> UserEventMessage | None:
    """Return the user event that these hexadecimal digits encode, or None if it is invalid."""
    try:
        event = decode(bytes.fromhex(digits.decode()))
    except (ValueError, WireError):
        return None
    return event if isinstance(event, UserEventMessage) and event.ltime <= ltime_max else None
