"""Fetches the outputs that did not fit a packet, while the query goes on.

A call of `Client.outputs` returns when its slowest member has responded or timed out, and a receiver that writes to a
pipe takes as long as the reader likes. Neither may hold up the main thread, which reads the query's records. So
there are three kinds of thread:

* The main thread only puts arrivals into the inbox.
* The dispatcher owns all state. It decides what to fetch, and passes arrivals on to the receiver. While that is busy,
  it starts no call, so the receiver sets the pace.
* Each call has a thread and a connection of its own, and puts itself into the inbox when it has ended. The calls are
  small and several run at once, so unreachable members time out together and delay few others.

Equal outputs have equal references. One of their members is asked, and the others only if it fails or is slow.
"""

from __future__ import annotations

import signal
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import copy
from math import ceil, inf
from queue import Empty, SimpleQueue
from threading import Event, Thread
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Unreachable
from gossipd.client.operations.arrivals import Arrival, Omission, Receiver
from gossipd.client.operations.reconnection import RESTART_TIMEOUT_S, RETRY_S

MIB = 1 << 20
KEPT_BYTES_MAX = MIB  # how much of an output a member keeps
HELD_BYTES_MAX = 64 * MIB  # how much fetched output a receiver may hold until the end
CACHED_BYTES_MAX = 8 * MIB  # with other receivers, how much is kept for members that send the same output later
CALLS_MAX = 8  # how many calls run at once
CALL_OUTPUTS_MAX = 8  # with CALLS_MAX, this makes the 64 fetches that a daemon runs at once
CALL_BYTES_MAX = KEPT_BYTES_MAX
# A call needs buffers of twice its size. As long as calls end quickly, few bytes at a time are therefore enough.
RECENT_BYTES_HIGH = 2 * MIB  # no call starts while those of the last RECENT_S are fetching this much
RECENT_S = 0.2
POLL_S = 0.05  # how often the dispatcher tests whether a call that has to wait may start
FAILURES_MAX_S = 30.0  # after this much time in calls that brought nothing, no more calls are made
SLOW_S = 2.0  # after this long, the other members with the same output are asked too
REJOIN_S = 5.0  # for this long after a restart, failed fetches are repeated, as the daemon may not know the member yet
REJOIN_RETRY_S = 0.5
GRACE_S = 1.0  # how long fetching goes on after an interruption


class _Wanted:
    """One output that is still to be fetched, and the arrivals that wait for it."""

    def __init__(self, reference: str, size: int) -> None:
        self.reference = reference
        self.size = size
        self.unasked: deque[Arrival] = deque()
        self.asked: list[Arrival] = []  # those whose fetch has failed have an `omission`
        self.fetches = 0  # how many are under way
        self.ask_more_at = 0.0  # when a further member may be asked


class _Call:
    """One request to the daemon. `results` has an output and "", or None and the reason, for each of the `items`."""

    def __init__(self, items: list[tuple[_Wanted, Arrival]]) -> None:
        self.items = items
        # Copies, because an answer loses its reference as soon as another member has supplied the output.
        self.answers = [copy(arrival.answer) for _, arrival in items]
        self.results: list[tuple[bytes | None, str]] = [(None, "internal error")] * len(items)
        self.size = sum(wanted.size for wanted, _ in items)
        self.started = monotonic()
        self.ended = inf


class Fetcher:
    """Completes the arrivals of one sender's queries, and passes each of them to `deliver` once.

    `connect` opens a new connection to the daemon. `resumed_at` returns when a query was last resumed after a restart
    of the daemon. `receiver` says how much output may be held.
    """

    def __init__(
        self,
        connect: Callable[[], Client],
        resumed_at: Callable[[], float],
        receiver: Receiver,
        deliver: Callable[[Arrival], None],
    ) -> None:
        self._connect = connect
        self._resumed_at = resumed_at
        self._receiver = receiver
        self._deliver = deliver
        # A number in the inbox means that the query has ended, and is the deadline for the remaining fetches.
        self._inbox: SimpleQueue[Arrival | _Call | float] = SimpleQueue()
        self._dispatcher_ended: Event | None = None  # None if no dispatcher has been started for this query
        self._bug: Exception | None = None
        self._wanted: dict[str, _Wanted] = {}  # by reference, in order of arrival
        self._cache: dict[str, bytes] = {}  # by reference, least recently used first
        self._cached_bytes = 0
        self._held_bytes = 0
        self._calls: list[_Call] = []  # those that are under way
        self._failures_s = 0.0
        self._last_failure_at = -inf
        self._reconnected_at = -inf  # when a call last reached the daemon after it had been lost

    # --- the main thread ---

    def add(self, arrival: Arrival) -> None:
        """Take any arrival, with or without a reference. This never waits."""
        self._inbox.put(arrival)
        if self._dispatcher_ended is None:
            ended = Event()
            with _signals_blocked():  # after Ctrl-C, `finish` must know whether there is a dispatcher
                if start_thread(lambda: self._run_dispatcher(ended)):
                    self._dispatcher_ended = ended

    def finish(self, interrupted: bool) -> KeyboardInterrupt | None:
        """Wait until all arrivals have been delivered. Call this at the end of each query.

        An interruption limits the wait for fetches to GRACE_S, and a second one ends it. Returns the interruption that
        arrived during the wait, if any.
        """
        interrupt = None
        for patience_s in (GRACE_S, 0.0) if interrupted else (inf, GRACE_S, 0.0):
            try:
                self._inbox.put(monotonic() + patience_s)
                if self._dispatcher_ended is None:
                    self._dispatch()
                else:
                    self._dispatcher_ended.wait()
                break
            except KeyboardInterrupt as caught:
                if patience_s == 0:  # the receiver is blocked
                    raise
                interrupt = caught
        self._dispatcher_ended = None
        if self._bug is not None:
            raise self._bug
        return interrupt

    # --- the dispatcher ---

    def _run_dispatcher(self, ended: Event) -> None:
        try:
            self._dispatch()
        except Exception as error:
            self._bug = error
        finally:
            ended.set()

    def _dispatch(self) -> None:
        """Handle the inbox until the query has ended, and nothing is wanted any more or the deadline has passed."""
        deadline: float | None = None
        while deadline is None or (self._wanted and monotonic() < deadline):
            for message in self._take_messages(inf if deadline is None else deadline):
                if isinstance(message, Arrival):
                    self._on_arrival(message)
                elif isinstance(message, _Call):
                    self._on_call_ended(message)
                else:
                    deadline = message
            self._start_calls()
        for wanted in list(self._wanted.values()):
            self._give_up(wanted, Omission.INTERRUPTED)

    def _take_messages(self, deadline: float) -> list[Arrival | _Call | float]:
        """Wait for a message, for `deadline` or until another call may be due, and return all waiting messages."""
        now = monotonic()
        if len(self._calls) < CALLS_MAX and any(wanted.unasked for wanted in self._wanted.values()):
            deadline = min(deadline, now + POLL_S)
        try:
            messages = [self._inbox.get(timeout=None if deadline == inf else max(deadline - now, 0.0))]
        except Empty:
            return []
        return messages + [self._inbox.get() for _ in range(self._inbox.qsize())]

    def _on_arrival(self, arrival: Arrival) -> None:
        reference = arrival.answer.reference
        if not reference:
            self._deliver(arrival)
        elif reference in self._cache:
            self._complete(arrival, self._cache[reference])
        else:
            wanted = self._wanted.setdefault(reference, _Wanted(reference, arrival.answer.kept_bytes))
            wanted.unasked.append(arrival)

    def _start_calls(self) -> None:
        while self._may_start_call() and (items := self._choose_items()):
            self._start_call(_Call(items))

    def _may_start_call(self) -> bool:
        recent_bytes = sum(call.size for call in self._calls if monotonic() < call.started + RECENT_S)
        return len(self._calls) < CALLS_MAX and recent_bytes < RECENT_BYTES_HIGH

    def _start_call(self, call: _Call) -> None:
        self._calls.append(call)
        if not start_thread(lambda: self._run_call(call)):
            self._run_call(call)

    def _choose_items(self) -> list[tuple[_Wanted, Arrival]]:
        """Return what the next call should fetch, oldest first, and give up on what must not be fetched."""
        now = monotonic()
        items: list[tuple[_Wanted, Arrival]] = []
        call_bytes = 0
        # A call is as slow as its slowest member, so the members are spread over all calls that may start.
        unasked = sum(len(wanted.unasked) for wanted in self._wanted.values())
        items_max = min(ceil(unasked / (CALLS_MAX - len(self._calls))), CALL_OUTPUTS_MAX)
        expected_bytes = sum(wanted.size for wanted in self._wanted.values() if wanted.fetches)
        for wanted in list(self._wanted.values()):
            if (refusal := self._refusal(wanted)) is not None:
                if not wanted.fetches:
                    self._give_up(wanted, refusal)
                continue
            while wanted.unasked and (not wanted.fetches or now >= wanted.ask_more_at):
                if items and (len(items) == items_max or call_bytes + wanted.size > CALL_BYTES_MAX):
                    return items
                if not wanted.fetches:
                    expected_bytes += wanted.size
                    if not self._has_room(expected_bytes):
                        return items  # there will be room if one of the fetches under way fails
                if not wanted.asked:
                    wanted.ask_more_at = now + SLOW_S
                wanted.asked.append(wanted.unasked.popleft())
                wanted.fetches += 1
                items.append((wanted, wanted.asked[-1]))
                call_bytes += wanted.size
        return items

    def _refusal(self, wanted: _Wanted) -> str | None:
        """Return the `Omission` if no member may be asked for this output, "" if it is unwanted, and otherwise None."""
        if not self._receiver.wants_outputs():
            return ""
        if not self._has_room(wanted.size):
            return Omission.NO_ROOM
        return Omission.GAVE_UP if self._failures_s >= FAILURES_MAX_S else None

    def _has_room(self, size: int) -> bool:
        return not self._receiver.holds_outputs or self._held_bytes + size <= HELD_BYTES_MAX

    def _on_call_ended(self, call: _Call) -> None:
        self._calls.remove(call)
        is_needed = any(self._wanted.get(wanted.reference) is wanted for wanted, _ in call.items)
        if is_needed and all(output is None for output, _ in call.results):
            # Time in which several calls were failing counts once.
            self._failures_s += max(call.ended - max(call.started, self._last_failure_at), 0.0)
            self._last_failure_at = max(call.ended, self._last_failure_at)
        for (wanted, arrival), (output, reason) in zip(call.items, call.results, strict=True):
            wanted.fetches -= 1
            if self._wanted.get(wanted.reference) is not wanted:
                continue  # another member has supplied it
            if output is not None:
                del self._wanted[wanted.reference]
                for waiting in (*wanted.asked, *wanted.unasked):
                    self._complete(waiting, output)
                continue
            arrival.omission = Omission.FETCH_FAILED
            arrival.fetch_error = reason
            wanted.ask_more_at = 0.0
            if not wanted.fetches and not wanted.unasked:
                self._give_up(wanted, "")

    def _complete(self, arrival: Arrival, output: bytes) -> None:
        """Deliver an arrival with its fetched output, or without it if the receiver has no room."""
        answer = arrival.answer
        is_free = self._receiver.folds_outputs and answer.reference in self._cache
        if is_free or self._has_room(len(output)):
            self._held_bytes += 0 if is_free else len(output)
            self._remember(answer.reference, output)
            answer.take_output(output)
            cause = Omission.TOO_LONG if len(output) >= KEPT_BYTES_MAX else Omission.CUT_BY_MEMBER
            arrival.omission = cause if answer.left_out else ""
        else:
            arrival.omission = Omission.NO_ROOM
        self._deliver(arrival)

    def _remember(self, reference: str, output: bytes) -> None:
        """Put an output into the cache. The outputs that the receiver holds cost nothing there, so they all stay."""
        if self._cache.pop(reference, None) is None:
            self._cached_bytes += len(output)
        self._cache[reference] = output
        while self._cached_bytes > CACHED_BYTES_MAX and not self._receiver.holds_outputs:
            self._cached_bytes -= len(self._cache.pop(next(iter(self._cache))))

    def _give_up(self, wanted: _Wanted, omission: str) -> None:
        """Deliver the arrivals with the ends of their outputs. `omission` is for those whose fetch has not failed."""
        del self._wanted[wanted.reference]
        for arrival in (*wanted.asked, *wanted.unasked):
            arrival.omission = arrival.omission or omission
            self._deliver(arrival)

    # --- the thread of a call ---

    def _run_call(self, call: _Call) -> None:
        try:
            self._fetch(call)
        finally:
            call.ended = monotonic()
            self._inbox.put(call)

    def _fetch(self, call: _Call) -> None:
        """Fill in the call's results, and repeat the fetches that fail because the daemon restarts."""
        lost_at = inf
        while missing := [
            index
            for index, (wanted, _) in enumerate(call.items)
            if call.results[index][0] is None and self._wanted.get(wanted.reference) is wanted
        ]:
            asked_at = monotonic()
            try:
                with self._connect() as client:
                    results = client.outputs([call.answers[index] for index in missing])
                if lost_at < inf:
                    self._reconnected_at = asked_at
                    lost_at = inf
                restarted_at = max(self._reconnected_at, self._resumed_at())
                pause_s = REJOIN_RETRY_S if asked_at < restarted_at + REJOIN_S else None
            except (ConnectionLost, Unreachable) as error:
                results = [(None, str(error))] * len(missing)
                lost_at = min(lost_at, monotonic())
                pause_s = RETRY_S
            except ClientError as error:
                results = [(None, str(error))] * len(missing)
                pause_s = None
            for index, result in zip(missing, results, strict=True):
                call.results[index] = result
            is_complete = all(output is not None for output, _ in results)
            if is_complete or pause_s is None or monotonic() >= call.started + RESTART_TIMEOUT_S:
                return
            sleep(pause_s)


def start_thread(function: Callable[[], None]) -> bool:
    """Run `function` in a thread that leaves all signals to the main thread. Return False if there can be no thread."""
    try:
        with _signals_blocked():
            Thread(target=function, daemon=True).start()
    except RuntimeError:  # the user has reached the limit on processes
        return False
    return True


@contextmanager
def _signals_blocked() -> Iterator[None]:
    """Delay the signals that a caller may handle until the block ends. A thread started inside never gets them."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())  # the next call may raise after it has changed the mask
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM))
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
