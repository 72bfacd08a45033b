"""Removes departed members from all nodes, and verifies that on each node.

`ForgetMany` takes up to a thousand names, so a query for each would be too expensive. Instead:

1. The names are packed into a few **requests**, which are Serf's ping query with the extra key "Forget". A gossipd node
   removes the named members unless they are up in its own view, and responds which ones are. No prune is broadcast. The
   requests overlap, so a silent node costs one timeout in all.
2. Serf's agents only acknowledge the ping. This node **reads** their member lists by
   TCP, sends each a prune for every departed member that it still lists, and reads the list again until none is left.
3. This node removes the members last, so the command can be repeated if the daemon stops in between.

A member that is up at any node is spared from then on. Nodes that miss all this catch up in a push/pull.

`Forget` is `ForgetMany` with one name.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from math import inf

from gossipd.base.text import to_bytes
from gossipd.core.commands import (
    Forget,
    ForgetMany,
    ForgetManyOutcome,
    ForgetOutcome,
    QueryAnswer,
    QueryOutcome,
    StartQuery,
)
from gossipd.core.effects import Effect, Reply
from gossipd.core.serf.members.packed_names import pack_names, unpack_names
from gossipd.core.serf.members.roster import ALIVE, Roster
from gossipd.core.serf.messages import PING, LeaveIntent, decode_push_pull, encode_leave
from gossipd.core.serf.queries.answers import ReceivedQuery
from gossipd.core.serf.queries.sender import Queries
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.swim.table import SUSPECT, Member
from gossipd.core.wire.codec import NAME_MAX
from gossipd.core.wire.messages import PushPull
from gossipd.errors import CommandError, WireError
from gossipd.model.members.forget_errors import still_alive_error, unknown_member_error

FORGOTTEN = b"\x01"
"""The start of a response from a node that has removed the members. The positions of those that it kept follow."""

NAMES_MAX = 1024
"""The names in one command. Their prunes fit the broadcast queue, and the queue of Serf's agent for received ones."""

COMMANDS_MAX = 2
"""The `ForgetMany` commands that may run at the same time. `Forget` is not limited, as clients send many at once."""

REQUEST_OVERHEAD_BYTES = 180
"""An upper bound for the size of a request without its names and the name of its sender."""

REQUEST_GAP_S = 0.02
REQUEST_GAP_PER_MEMBER_S = 0.0002
"""The time between two requests is the sum of these. It lets the responses to the first one arrive."""

READS_AT_ONCE = 8
"""The member lists that one command reads at the same time."""

OPEN_READS_MAX = COMMANDS_MAX * READS_AT_ONCE
"""The reads of all commands that may be open at the same time. The other connections stay free for push/pulls."""

READS_MAX = 10
"""How often the list of one node is read."""

READ_PAUSE_S = 0.3
"""The time that a node gets to apply prunes before its list is read again."""

READING_MAX_S = 20.0
"""The time for reading all lists. The nodes that are not confirmed by then are unconfirmed."""

SINGLE_MAX_S = 13.0
"""The time for a whole `Forget`, with its attempts and reads. Clients wait only 15 s for the reply."""

REQUEST_SHARE_MAX = 0.75
REQUEST_MIN_S = 1.0
"""A request may use this share of the time that is left, but at least this long. The rest is for reading lists."""

RETRY_PAUSE_S = 1.0
RETRYING_MAX_S = 10.0
"""`Forget` tries this often and for this long while its member is up at some node. A leave takes 10 s at most."""

OnOutcome = Callable[[ForgetManyOutcome, float, list[Effect]], None]
"""Called with (outcome, now, out) when the members have been forgotten."""


@dataclass(slots=True, eq=False)
class SingleForget:
    """A `Forget` command in progress."""

    command_id: int
    name: str
    started: float
    objectors: dict[str, None] = field(default_factory=dict)  # All attempts share this. See `Forgetting`.


@dataclass(slots=True, eq=False)
class Forgetting:
    """One run of the three steps. Dictionaries with None values are ordered sets of names."""

    command_id: int
    on_outcome: OnOutcome
    names: list[str]
    unsent: deque[bytes]  # The names of each request that is yet to be sent.
    requests: int  # The number of all requests.
    deadline: float  # The latest time for the outcome, or inf.
    objectors: dict[str, None]  # The nodes that have reported a member as up, also in an earlier attempt.
    ended: int = 0  # The number of those that have ended.
    alive: dict[str, None] = field(default_factory=dict)  # The names that are up at some node.
    confirmations: Counter[str] = field(default_factory=Counter)  # For each node that has answered any request.
    silent: dict[str, None] = field(default_factory=dict)  # The nodes that have missed a request.
    unread: deque[str] = field(default_factory=deque)  # The nodes whose lists are yet to be read.
    reading: dict[str, None] = field(default_factory=dict)  # The nodes whose lists are being read.
    prune_ltime: int = 0  # All nodes get the same prunes if possible, so that each prune is rebroadcast only once.
    outcome: ForgetManyOutcome = field(default_factory=ForgetManyOutcome)

    def note_up(self, node: str, names: list[str]) -> None:
        """Spare the named members, which are up at `node`."""
        if names:
            self.alive |= dict.fromkeys(names)
            self.objectors[node] = None


@dataclass(frozen=True, slots=True)
class ListRead:
    """One reading of the member list of `node`."""

    forgetting: Forgetting
    node: str
    attempt: int  # Counted from 1.


class Forgetter(Component):
    """Runs `Forget` and `ForgetMany` commands, and responds to the requests of other nodes."""

    def __init__(self, shared: SharedState, roster: Roster, queries: Queries) -> None:
        super().__init__(shared)
        self._roster = roster
        self._queries = queries
        self._running: set[Forgetting] = set()  # Those that count towards COMMANDS_MAX.
        self._open_reads = 0

    # Commands

    def forget_many(self, command: ForgetMany, id: int, now: float, out: list[Effect]) -> None:
        """Start the command, whose reply is a `ForgetManyOutcome`. Raise CommandError if it exceeds a limit."""
        if not 0 < len(command.names) <= NAMES_MAX:
            raise CommandError(f"1 to {NAMES_MAX} members can be forgotten at once")
        if not all(0 < len(to_bytes(name)) <= NAME_MAX for name in command.names):
            raise CommandError(f"the name of a member has 1 to {NAME_MAX} bytes")
        if len(self._running) >= COMMANDS_MAX:
            raise CommandError("other members are being forgotten: try again when that has ended")
        forgetting = self._prepare(id, command.names, inf, {}, lambda outcome, now, out: out.append(Reply(id, outcome)))
        self._running.add(forgetting)
        self._send_request(forgetting, now, out)

    def forget_one(self, command: Forget, id: int, now: float, out: list[Effect]) -> None:
        """Start the command, whose reply is a `ForgetOutcome`. Raise CommandError if the member is alive or unknown."""
        if command.name not in self._table and command.name not in self._roster.departures:
            raise CommandError(unknown_member_error(command.name))
        self._attempt(SingleForget(id, command.name, now), now, out)

    def _retry(self, single: SingleForget, now: float, out: list[Effect]) -> None:
        """Make another attempt for a member that was still up at some node."""
        try:
            self._attempt(single, now, out)
        except CommandError as error:
            out.append(Reply(single.command_id, error=error.full))

    def _attempt(self, single: SingleForget, now: float, out: list[Effect]) -> None:
        """Forget one member, or wait if it is leaving. Raise CommandError if it is alive here or is this node."""
        member = self._table.get(single.name)
        if single.name == self._local_name or (member is not None and member.status is ALIVE):
            raise CommandError(still_alive_error(single.name))
        if self._roster.is_active(single.name):
            self._retry_later(single, now, out)
        else:
            on_outcome = partial(self._end_attempt, single)
            forgetting = self._prepare(
                single.command_id, [single.name], single.started + SINGLE_MAX_S, single.objectors, on_outcome
            )
            self._send_request(forgetting, now, out)

    def _end_attempt(self, single: SingleForget, outcome: ForgetManyOutcome, now: float, out: list[Effect]) -> None:
        if outcome.alive:
            self._retry_later(single, now, out)
        else:
            out.append(Reply(single.command_id, ForgetOutcome(outcome.confirmed, outcome.unconfirmed, outcome.silent)))

    def _retry_later(self, single: SingleForget, now: float, out: list[Effect]) -> None:
        """Give the news of the departure more time to reach all nodes, or fail the command if that time is over."""
        if now < single.started + RETRYING_MAX_S:
            self._timers.set(now + RETRY_PAUSE_S, self._retry, single)
        else:
            out.append(Reply(single.command_id, error=still_alive_error(single.name)))

    def _prepare(
        self, id: int, names: list[str], deadline: float, objectors: dict[str, None], on_outcome: OnOutcome
    ) -> Forgetting:
        """Pack the names into requests. Raise CommandError if one does not fit."""
        names = sorted(dict.fromkeys(names))
        query_bytes = min(self._config.query_bytes, self._memberlist.gossip_bytes_max)
        room = query_bytes - REQUEST_OVERHEAD_BYTES - len(to_bytes(self._local_name))
        # Even without a name to send, one request shows which nodes respond.
        blocks = pack_names([name for name in names if not self._roster.is_active(name)], room) or [b""]
        if max(map(len, blocks)) > room:
            raise CommandError("a name does not fit a query: remove that member with force-leave --prune")
        alive = dict.fromkeys(filter(self._roster.is_active, names))
        return Forgetting(id, on_outcome, names, deque(blocks), len(blocks), deadline, objectors, alive=alive)

    # Sending requests

    def _send_request(self, forgetting: Forgetting, now: float, out: list[Effect]) -> None:
        """Send the next request of a command, and schedule the one after it."""
        block = forgetting.unsent.popleft()
        if forgetting.unsent:
            gap_s = REQUEST_GAP_S + REQUEST_GAP_PER_MEMBER_S * self._memberlist.up_count()
            self._timers.set(now + gap_s, self._send_request, forgetting)
        on_response = partial(self._on_response, forgetting, unpack_names(block))
        on_end = partial(self._on_request_end, forgetting)
        # After a stall of this process, the deadline may have passed. The nodes still need time to respond.
        available_s = max(REQUEST_SHARE_MAX * (forgetting.deadline - now), REQUEST_MIN_S)
        request = StartQuery(PING, ack=True, early=True, timeout_s=min(self._queries.default_timeout_s(), available_s))
        try:
            self._queries.send(request, on_response, on_end, now, out, forget=block)
        except CommandError as error:
            self._timers.cancel(self._send_request, forgetting)
            self._running.discard(forgetting)
            out.append(Reply(forgetting.command_id, error=error.full))

    def _on_response(
        self, forgetting: Forgetting, names: list[str], answer: QueryAnswer, now: float, out: list[Effect]
    ) -> None:
        payload = answer.payload or b""
        forgetting.confirmations.setdefault(answer.source, 0)
        if not names or (not answer.ack and payload.startswith(FORGOTTEN)):
            forgetting.confirmations[answer.source] += 1
            forgetting.note_up(answer.source, [names[position] for position in payload[1:] if position < len(names)])

    def _on_request_end(self, forgetting: Forgetting, result: QueryOutcome, now: float, out: list[Effect]) -> None:
        """After the last request, start to read the lists of the nodes that have answered without confirming all."""
        forgetting.silent |= dict.fromkeys(result.silent or ())
        forgetting.ended += 1
        if forgetting.ended < forgetting.requests:
            return
        forgetting.outcome.silent = [node for node in forgetting.silent if node not in forgetting.confirmations]
        for node, count in forgetting.confirmations.items():
            (forgetting.outcome.confirmed if count >= forgetting.requests else forgetting.unread).append(node)
        self._timers.set(min(now + READING_MAX_S, forgetting.deadline), self._finish, forgetting)
        self._read_more(forgetting, now, out)

    # Reading member lists

    def _read_more(self, forgetting: Forgetting, now: float, out: list[Effect]) -> None:
        """Begin with further nodes, or end the command if none is left."""
        while forgetting.unread and len(forgetting.reading) < READS_AT_ONCE:
            node = forgetting.unread.popleft()
            forgetting.reading[node] = None
            self._timers.set(now, self._read_list, ListRead(forgetting, node, 1))
        if not forgetting.reading:
            self._finish(forgetting, now, out)

    def _read_list(self, read: ListRead, now: float, out: list[Effect]) -> None:
        """Request the member list of a node, unless the node or the time is gone."""
        if read.node not in read.forgetting.reading:
            return
        member = self._table.get(read.node)
        if member is None or not member.is_up:
            self._end_reading(read, now, out, is_confirmed=False)
        elif self._open_reads >= OPEN_READS_MAX:
            self._timers.set(now + READ_PAUSE_S, self._read_list, read)
        else:
            self._open_reads += 1
            self._memberlist.push_pulls.read_state(member.address, partial(self._on_list, read), now, out)

    def _on_list(self, read: ListRead, state: PushPull | None, now: float, out: list[Effect]) -> None:
        """Confirm a node that lists none of the departed members. Otherwise send it prunes, and read its list again."""
        self._open_reads -= 1
        forgetting = read.forgetting
        if read.node not in forgetting.reading:  # The command has ended without this list.
            return
        member = self._table.get(read.node)
        ltimes = None if state is None else self._listed_departed(forgetting, read.node, state)
        if state is None or ltimes is None or member is None or read.attempt == READS_MAX:
            self._end_reading(read, now, out, is_confirmed=ltimes == {})
            return
        # Only gossipd names the sender. It also searches for missing members, which are not in its list.
        names = self._departed(forgetting) if state.sender and read.attempt == 1 else list(ltimes)
        if names:
            self._send_prunes(forgetting, member, names, max(ltimes.values(), default=0), out)
        if ltimes:
            again = ListRead(forgetting, read.node, read.attempt + 1)
            self._timers.set(now + READ_PAUSE_S, self._read_list, again)
        else:
            self._end_reading(read, now, out, is_confirmed=True)

    def _send_prunes(self, forgetting: Forgetting, to: Member, names: list[str], after: int, out: list[Effect]) -> None:
        """Send a node prunes for the named members, with a Lamport time that is later than `after`."""
        if after >= forgetting.prune_ltime:
            self._clocks.member.adopt(after)
            forgetting.prune_ltime = self._clocks.member.increment()
            self._clocks.member.note_broadcast(forgetting.prune_ltime)
        prunes = [encode_leave(LeaveIntent(forgetting.prune_ltime, name, prune=True)) for name in names]
        self._memberlist.send_users(to, prunes, out)

    def _listed_departed(self, forgetting: Forgetting, node: str, state: PushPull) -> dict[str, int] | None:
        """Return the status times of the departed members that a peer still lists, or None if its state is invalid.

        The members that are up in that state are noted as alive.
        """
        try:
            ltimes = decode_push_pull(state.user_state).status_ltimes
        except WireError:
            return None
        up = {entry.name for entry in state.entries if entry.state <= SUSPECT}
        forgetting.note_up(node, [name for name in forgetting.names if name in up])
        return {name: ltimes[name] for name in self._departed(forgetting) if name in ltimes}

    def _end_reading(self, read: ListRead, now: float, out: list[Effect], *, is_confirmed: bool) -> None:
        outcome = read.forgetting.outcome
        (outcome.confirmed if is_confirmed else outcome.unconfirmed).append(read.node)
        del read.forgetting.reading[read.node]
        self._read_more(read.forgetting, now, out)

    # The end

    def _departed(self, forgetting: Forgetting) -> list[str]:
        """Return the names that are not known to be up anywhere, after noting those that have returned here."""
        forgetting.alive |= dict.fromkeys(filter(self._roster.is_active, forgetting.names))
        return [name for name in forgetting.names if name not in forgetting.alive]

    def _finish(self, forgetting: Forgetting, now: float, out: list[Effect]) -> None:
        """Report the outcome, and remove the members here. If a node is unconfirmed, broadcast prunes for it.

        A single prune costs little, so it is also broadcast for a silent node, which may have lost only its ack.
        """
        self._running.discard(forgetting)
        self._timers.cancel(self._finish, forgetting)
        forgetting.outcome.unconfirmed += [*forgetting.reading, *forgetting.unread]
        forgetting.reading.clear()
        # A later attempt has less time, so a node's silence does not withdraw its objection to an earlier one.
        if not forgetting.alive and forgetting.objectors.keys() - forgetting.outcome.confirmed:
            forgetting.alive = dict.fromkeys(forgetting.names)
        departed = self._departed(forgetting)
        forgetting.outcome.alive = list(forgetting.alive)
        forgetting.on_outcome(forgetting.outcome, now, out)
        self._remove(departed, now, out)
        if forgetting.outcome.unconfirmed or (forgetting.outcome.silent and len(departed) == 1):
            for name in departed:
                self._roster.broadcast_leave_intent(name, now, out, prune=True)

    # Removing members from this node

    def on_request(self, received: ReceivedQuery, now: float, out: list[Effect]) -> None:
        """Remove the members that a request names, and respond with the positions of those that are up instead.

        The request may be this node's own, which removes nothing yet. Raise WireError if it is invalid.
        """
        names = unpack_names(received.query.forget)
        up = bytes(position for position, name in enumerate(names) if self._roster.is_active(name))
        if received.query.source_node != self._local_name:
            self._remove(names, now, out)
        self._queries.responder.respond_internal(received, FORGOTTEN + up, now, out)

    def _remove(self, names: list[str], now: float, out: list[Effect]) -> None:
        """Remove those of the named members that have departed, as a prune would."""
        ltime = self._clocks.member.increment()
        self._clocks.member.note_broadcast(ltime)  # All nodes advance their clocks in this way.
        for name in names:
            if name in self._roster.departures:
                self._roster.prune_departed(name, ltime, now, out)
