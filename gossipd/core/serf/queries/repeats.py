"""Asks the members whose answers to one of this node's queries are missing again, directly.

There are two kinds of requests. Both are ordinary queries with Serf's flag that forbids a rebroadcast. A gossipd node
that has seen the original query repeats its answers (see answers.py). Serf's agents and earlier versions of gossipd
never answer a query twice.

* A **copy** is the query itself, with the time that remains as its timeout. A member that has missed the query handles
  it as usual. Copies go only to members from which nothing has arrived although the query asks for acks, and only while
  there is time to answer. Internal queries run no scripts, so they are also copied if they ask for no acks.
* A **reminder** goes to all other members. It has the query's Lamport time, an id that is derived from the query's,
  and a filter that no node passes. It therefore runs no script, not even on a member that has restarted and forgotten
  the query, and it does not make the query itself look like a duplicate.

The requests begin once no further member has answered for a moment, that is, when gossip and the spreading of answers
are over. Each member is then asked several times in quick succession, and after that with pauses that double, because
it probably cannot repeat its answers. One more request comes just before the deadline. An answer that is not the last
one shows that the member is still at work. It is then left alone for half of the query's age, or until its next report
is overdue if it reports on its scripts.

A split query (see packing.py) is not broadcast. Its members get nothing but copies, so its requests begin at once.

The requests of all queries share one rate, at which their answers fit this node's socket buffer.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import inf

from gossipd.core.effects import Effect
from gossipd.core.serf.members.roster import Roster
from gossipd.core.serf.messages import ACK_FLAG, NO_BROADCAST_FLAG, QueryMessage, encode_query
from gossipd.core.serf.queries.filters import NO_NODE, encode_filters
from gossipd.core.serf.queries.internal import INTERNAL_PREFIX, may_carry_keys, sends_plaintext
from gossipd.core.serf.timers import Timers
from gossipd.core.swim.memberlist import Memberlist

QUIET_S = 0.6
"""The requests begin when no further member has answered for so long. Running scripts have been reported by then."""

RETRY_S = 0.2
"""The pause between the first requests to a member."""

QUICK_REQUESTS = 8
"""The number of unanswered requests after which the pause doubles. At 20 % loss, one member in 3,500 needs more."""

RETRY_MAX_S = 60.0
"""The longest pause between requests to a member that does not answer them."""

PATIENCE_MAX_S = 15.0
"""The longest pause between requests to a member that answers them, but has no response yet."""

REPORT_OVERDUE_S = 6.0
"""A member whose scripts are running is asked after so long without a report. It sends one every 5 s."""

COPY_FRACTION = 0.75
COPY_MAX_S = 30.0
"""Copies are sent for this fraction of the query's timeout, and at most for so long, so that no script starts late."""

BATCH_SIZE = 32
BATCH_PAUSE_S = 0.016
"""The requests of all queries leave in batches of this size with this pause, which makes 2,000 a second."""

_DOUBLINGS_MAX = 16  # These take any pause beyond RETRY_MAX_S.
_REMINDER_BIT = 1 << 31  # Ids have 32 bits on the wire, and those of queries use only 31.


def reminder_for(query: QueryMessage) -> QueryMessage:
    """Return the message that asks for the answers to a query, and that no node handles as a query."""
    return QueryMessage(
        ltime=query.ltime,
        id=query.id % _REMINDER_BIT + _REMINDER_BIT,
        addr=query.addr,
        port=query.port,
        source_node=query.source_node,
        name="",
        payload=None,
        timeout_ns=0,
        filters=[NO_NODE],
        flags=NO_BROADCAST_FLAG,
    )


def addressed_to(query: QueryMessage, name: str, age_s: float) -> QueryMessage:
    """Return the part of a split query that is for the member `name`, at `age_s` seconds after the query's start."""
    filters = [*(encode_filters([name], {}) or ()), *(query.filters or ())]
    return replace(query, filters=filters, age_ms=int(age_s * 1000) + 1)


def reminded_id(query: QueryMessage) -> int | None:
    """Return the id of the query that a reminder is about, or None if `query` is not a reminder."""
    return query.id % _REMINDER_BIT if query.filters == [NO_NODE] else None


@dataclass(slots=True)
class _FollowUp:
    """The requests for one query. The dictionaries are keyed by member name, and the times are monotonic seconds."""

    query: QueryMessage
    awaited: Mapping[str, None]  # The members whose last answer is missing. The query's owner keeps it up to date.
    started: float
    deadline: float
    waits_for_scripts: bool  # True if running scripts extend the query beyond its deadline.
    copies_until: float
    last_newcomer_at: float  # When a member last answered for the first time.
    is_split: bool
    has_begun: bool = False
    heard: dict[str, None] = field(default_factory=dict)  # The recipients that have sent anything.
    unanswered: dict[str, int] = field(default_factory=dict)  # The number of requests since the last answer.
    not_before: dict[str, float] = field(default_factory=dict)  # The time of the next request.
    queue: deque[str] = field(default_factory=deque)  # The members that are due, and wait for a batch.

    @property
    def timeout_s(self) -> float:
        return self.deadline - self.started

    @property
    def retry_s(self) -> float:
        """The shortest pause between requests to a member. A short query has time for several too."""
        return min(RETRY_S, max(self.timeout_s / 16, BATCH_PAUSE_S))

    @property
    def begins_at(self) -> float:
        """The time of the first requests, unless more members answer. It is in the first half of the query's time."""
        if self.is_split:
            return self.started
        quiet_s = min(QUIET_S, self.timeout_s / 4)
        return min(self.last_newcomer_at + quiet_s, self.started + self.timeout_s / 2)

    def next_request_at(self, unanswered: int, now: float) -> float:
        """Return when to ask a member again that has not answered so many requests in a row, the last of them now."""
        doublings = min(max(unanswered - QUICK_REQUESTS + 1, 0), _DOUBLINGS_MAX)
        due = now + min(self.retry_s * (1 << doublings), RETRY_MAX_S)
        last_call = self.deadline - 2 * self.retry_s
        return min(due, last_call) if now < last_call else due


class Repeater:
    """Schedules and sends the requests for this node's running queries, which it knows by their Lamport times."""

    def __init__(self, memberlist: Memberlist, roster: Roster, timers: Timers) -> None:
        self._memberlist = memberlist
        self._roster = roster
        self._timers = timers
        self._follow_ups: dict[int, _FollowUp] = {}
        self._turns: OrderedDict[int, _FollowUp] = OrderedDict()  # Those with a queue. The first sends the next batch.
        self._next_batch_at = -inf

    def start(
        self,
        query: QueryMessage,
        awaited: Mapping[str, None],
        deadline: float,
        now: float,
        *,
        waits_for_scripts: bool,
        is_resumed: bool,
        is_split: bool,
    ) -> None:
        """Ask the members in `awaited` for as long as they are in it, until `stop` is called.

        A query that `is_resumed` after this node's restart is never copied. For one that `is_split`, `query` is the
        part that all members share.
        """
        may_copy = not is_resumed and (query.flags & ACK_FLAG or query.name.startswith(INTERNAL_PREFIX))
        copies_until = now + min(COPY_FRACTION * (deadline - now), COPY_MAX_S) if may_copy else -inf
        follow_up = _FollowUp(query, awaited, now, deadline, waits_for_scripts, copies_until, now, is_split)
        self._follow_ups[query.ltime] = follow_up
        self._timers.set(follow_up.begins_at, self._queue_due, query.ltime)

    def stop(self, ltime: int) -> None:
        """Send no more requests for a query."""
        self._follow_ups.pop(ltime, None)
        self._turns.pop(ltime, None)
        self._timers.cancel(self._queue_due, ltime)

    def on_answer(self, ltime: int, name: str, now: float, *, scripts_run: bool) -> None:
        """Note an answer of a member that was awaited until now. If it still is, put off the next request to it."""
        follow_up = self._follow_ups.get(ltime)
        if follow_up is None:
            return
        if name not in follow_up.heard:
            follow_up.heard[name] = None
            follow_up.last_newcomer_at = now
        if name not in follow_up.awaited:
            return
        follow_up.unanswered.pop(name, None)
        pause_s = REPORT_OVERDUE_S if scripts_run else min((now - follow_up.started) / 2, PATIENCE_MAX_S)
        if now < follow_up.deadline and not (scripts_run and follow_up.waits_for_scripts):
            pause_s = min(pause_s, (follow_up.deadline - now) / 2)
        due = follow_up.not_before[name] = now + max(pause_s, follow_up.retry_s)
        if follow_up.has_begun and ltime not in self._turns and due < self._timers.deadline(self._queue_due, ltime):
            self._timers.set(due, self._queue_due, ltime)

    def _queue_due(self, ltime: int, now: float, out: list[Effect]) -> None:
        """Queue a request to each member of a query that is due. If none is, look again when the first one will be."""
        follow_up = self._follow_ups[ltime]
        if not follow_up.has_begun and now < follow_up.begins_at:
            self._timers.set(follow_up.begins_at, self._queue_due, ltime)
            return
        follow_up.has_begun = True
        not_before = follow_up.not_before
        follow_up.queue.extend(name for name in follow_up.awaited if not_before.get(name, now) <= now)
        if follow_up.queue:
            self._turns[ltime] = follow_up
            self._timers.set(max(now, self._next_batch_at), self._send_batch)
        elif follow_up.awaited:
            first_due = min(not_before[name] for name in follow_up.awaited)
            self._timers.set(max(first_due, now + follow_up.retry_s), self._queue_due, ltime)

    def _send_batch(self, now: float, out: list[Effect]) -> None:
        """Send the next batch of queued requests. The queries take turns."""
        self._next_batch_at = now + BATCH_PAUSE_S
        if self._turns:
            self._timers.set(self._next_batch_at, self._send_batch)
        room = BATCH_SIZE
        while room and self._turns:
            ltime, follow_up = next(iter(self._turns.items()))
            self._turns.move_to_end(ltime)
            room -= self._send_queued(follow_up, room, now, out)
            if not follow_up.queue:
                del self._turns[ltime]
                self._timers.set(now + follow_up.retry_s, self._queue_due, ltime)

    def _send_queued(self, follow_up: _FollowUp, limit: int, now: float, out: list[Effect]) -> int:
        """Send up to `limit` of a query's queued requests, and return their number."""
        reminder = encode_query(reminder_for(follow_up.query))
        copy = self._copy(follow_up, now)
        shared_copy = encode_query(copy) if copy and not follow_up.is_split else None
        sent = 0
        while follow_up.queue and sent < limit:
            name = follow_up.queue.popleft()
            if name not in follow_up.awaited or follow_up.not_before.get(name, now) > now:
                continue  # It has answered while it was in the queue.
            member = self._roster.table.get(name)
            if member is self._memberlist.local:
                follow_up.not_before[name] = inf
                continue
            unanswered = follow_up.unanswered[name] = follow_up.unanswered.get(name, 0) + 1
            follow_up.not_before[name] = follow_up.next_request_at(unanswered, now)
            if member is not None and member.is_up:  # After a restart, this node may not have found the member yet.
                message = reminder
                if copy and name not in follow_up.heard:
                    message = shared_copy or encode_query(addressed_to(copy, name, now - follow_up.started))
                self._memberlist.send_user(member.address, message, out)
                sent += 1
        return sent

    def _copy(self, follow_up: _FollowUp, now: float) -> QueryMessage | None:
        """Return a copy of the query for now, or None if it must not be copied any longer."""
        query = follow_up.query
        if now > follow_up.copies_until or (may_carry_keys(query) and sends_plaintext(self._memberlist.config)):
            return None
        remaining_ns = int((follow_up.deadline - now) * 1e9)
        return replace(query, flags=query.flags | NO_BROADCAST_FLAG, timeout_ns=remaining_ns)
