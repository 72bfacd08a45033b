"""Asks the members whose answers to one of this node's queries are missing again, directly.

There are two kinds of requests. Both are ordinary queries with Serf's flag that forbids a rebroadcast. A gossipd node
that has seen the original query repeats its answers (see answers.py). Serf's agents never answer a query twice.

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
from dataclasses import dataclass, field, replace
from math import inf

from gossipd.core.commands import StartQuery
from gossipd.core.effects import Effect
from gossipd.core.serf.messages import ACK_FLAG, NO_BROADCAST_FLAG, QueryMessage, encode_query
from gossipd.core.serf.queries.filters import NO_NODE, encode_filters
from gossipd.core.serf.queries.internal import INTERNAL_PREFIX, may_carry_keys, sends_plaintext
from gossipd.core.serf.shared import Component, SharedState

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
ID_BITS = 31  # Ids have 32 bits on the wire, and those of queries use only so many.
_REMINDER_BIT = 1 << ID_BITS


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


@dataclass(slots=True, eq=False)
class SentQuery:
    """A query of this node, and the requests for it. Dictionaries are by member name, and times are monotonic."""

    query: QueryMessage  # Of a split query, the part that all members share.
    request: StartQuery
    awaited: dict[str, None]  # The members whose last answer is missing. sender.py keeps it up to date.
    started: float
    deadline: float  # Running scripts extend the query beyond it, unless the request has its own timeout.
    is_split: bool
    last_newcomer_at: float = -inf  # When a member last answered for the first time.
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
        return min(max(self.last_newcomer_at, self.started) + quiet_s, self.started + self.timeout_s / 2)

    @property
    def copies_until(self) -> float:
        """The time of the last copies. A query that is resumed after this node's restart is never copied."""
        may_copy = self.query.flags & ACK_FLAG or self.query.name.startswith(INTERNAL_PREFIX)
        if not may_copy or self.request.resumes is not None:
            return -inf
        return self.started + min(COPY_FRACTION * self.timeout_s, COPY_MAX_S)

    def next_request_at(self, unanswered: int, now: float) -> float:
        """Return when to ask a member again that has not answered so many requests in a row, the last of them now."""
        doublings = min(max(unanswered - QUICK_REQUESTS + 1, 0), _DOUBLINGS_MAX)
        due = now + min(self.retry_s * (1 << doublings), RETRY_MAX_S)
        last_call = self.deadline - 2 * self.retry_s
        return min(due, last_call) if now < last_call else due


class Repeater(Component):
    """Schedules and sends the requests for this node's running queries."""

    def __init__(self, shared: SharedState) -> None:
        super().__init__(shared)
        self._turns: OrderedDict[SentQuery, None] = OrderedDict()  # Those with a queue. The first sends the next batch.
        self._next_batch_at = -inf

    def start(self, sent: SentQuery) -> None:
        """Ask the awaited members of a query for as long as they are awaited, until `stop` is called."""
        self._timers.set(sent.begins_at, self._queue_due, sent)

    def stop(self, sent: SentQuery) -> None:
        """Send no more requests for a query."""
        self._turns.pop(sent, None)
        self._timers.cancel(self._queue_due, sent)

    def on_answer(self, sent: SentQuery, name: str, now: float, *, scripts_run: bool) -> None:
        """Note an answer of a member that was awaited until now. If it still is, put off the next request to it."""
        if name not in sent.heard:
            sent.heard[name] = None
            sent.last_newcomer_at = now
        if name not in sent.awaited:
            return
        sent.unanswered.pop(name, None)
        pause_s = REPORT_OVERDUE_S if scripts_run else min((now - sent.started) / 2, PATIENCE_MAX_S)
        is_extended = scripts_run and sent.request.timeout_s <= 0  # The query then outlasts its deadline.
        if now < sent.deadline and not is_extended:
            pause_s = min(pause_s, (sent.deadline - now) / 2)
        due = sent.not_before[name] = now + max(pause_s, sent.retry_s)
        if sent.has_begun and sent not in self._turns and due < self._timers.deadline(self._queue_due, sent):
            self._timers.set(due, self._queue_due, sent)

    def _queue_due(self, sent: SentQuery, now: float, out: list[Effect]) -> None:
        """Queue a request to each member of a query that is due. If none is, look again when the first one will be."""
        if not sent.has_begun and now < sent.begins_at:
            self._timers.set(sent.begins_at, self._queue_due, sent)
            return
        sent.has_begun = True
        not_before = sent.not_before
        sent.queue.extend(name for name in sent.awaited if not_before.get(name, now) <= now)
        if sent.queue:
            self._turns[sent] = None
            self._timers.set(max(now, self._next_batch_at), self._send_batch)
        elif sent.awaited:
            first_due = min(not_before[name] for name in sent.awaited)
            self._timers.set(max(first_due, now + sent.retry_s), self._queue_due, sent)

    def _send_batch(self, now: float, out: list[Effect]) -> None:
        """Send the next batch of queued requests. The queries take turns."""
        self._next_batch_at = now + BATCH_PAUSE_S
        if self._turns:
            self._timers.set(self._next_batch_at, self._send_batch)
        room = BATCH_SIZE
        while room and self._turns:
            sent = next(iter(self._turns))
            self._turns.move_to_end(sent)
            room -= self._send_queued(sent, room, now, out)
            if not sent.queue:
                del self._turns[sent]
                self._timers.set(now + sent.retry_s, self._queue_due, sent)

    def _send_queued(self, sent: SentQuery, limit: int, now: float, out: list[Effect]) -> int:
        """Send up to `limit` of a query's queued requests, and return their number."""
        reminder = encode_query(reminder_for(sent.query))
        copy = self._copy(sent, now)
        shared_copy = encode_query(copy) if copy and not sent.is_split else None
        count = 0
        while sent.queue and count < limit:
            name = sent.queue.popleft()
            if name not in sent.awaited or sent.not_before.get(name, now) > now:
                continue  # It has answered while it was in the queue.
            member = self._table.get(name)
            if member is self._memberlist.local:
                sent.not_before[name] = inf
                continue
            unanswered = sent.unanswered[name] = sent.unanswered.get(name, 0) + 1
            sent.not_before[name] = sent.next_request_at(unanswered, now)
            if member is not None and member.is_up:  # After a restart, this node may not have found the member yet.
                message = reminder
                if copy and name not in sent.heard:
                    message = shared_copy or encode_query(addressed_to(copy, name, now - sent.started))
                self._memberlist.send_user(member.address, message, out)
                count += 1
        return count

    def _copy(self, sent: SentQuery, now: float) -> QueryMessage | None:
        """Return a copy of the query for now, or None if it must not be copied any longer."""
        query = sent.query
        if now > sent.copies_until or (may_carry_keys(query) and sends_plaintext(self._memberlist.config)):
            return None
        remaining_ns = int((sent.deadline - now) * 1e9)
        return replace(query, flags=query.flags | NO_BROADCAST_FLAG, timeout_ns=remaining_ns)
