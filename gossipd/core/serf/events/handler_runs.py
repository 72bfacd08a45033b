"""Tracks the runs of handlers for user events, so that a restart neither loses one nor repeats one.

The snapshot has each run from the arrival of its event until its script ends, and is written before the script starts.
The next process resumes the runs that were still waiting.

If that write fails, a new event runs nonetheless, because it may be the one that repairs the machine. Peers then offer
it again after a restart. Such a *replay*, an event that may be older than the process, is skipped in two cases:

* This process cannot write the snapshot either, so that its predecessor may have been in the same position. Once it has
  sent a mark, that holds even after the repair, because the new mark hides any earlier one.
* Peers have a *mark* of this node that the snapshot lacks. A mark is a number that a node broadcasts when it starts a
  script without a record. Members keep it in memory and exchange it in push/pulls, as they do with the events.
"""

from __future__ import annotations

from collections.abc import Mapping

from gossipd.base.text import to_bytes
from gossipd.core.effects import Effect
from gossipd.core.events import UserEvent
from gossipd.core.serf.events.history import HandlerRun
from gossipd.core.serf.members.departures import Departures
from gossipd.core.serf.messages import JoinIntent, encode_join
from gossipd.core.serf.shared import Component, SharedState

MARKS_MAX = 4096
"""The number of other nodes whose marks are kept."""

REJOIN_WAIT_S = 10.0
"""For this long after the start, a replay waits for the node to find its cluster, which may have a mark."""

RUN_OVERHEAD_BYTES = 200
"""A run's line in the snapshot is at most this much longer than the name and the payload in hexadecimal."""


def saved_bytes_max(event: UserEvent) -> int:
    """Return the most that a run for this event takes of the snapshot's RUNS_BYTES_MAX."""
    return RUN_OVERHEAD_BYTES + 2 * (len(to_bytes(event.name)) + len(event.payload or b""))


class HandlerRuns(Component):
    """The runs that wait or have started, and the marks of all members."""

    def __init__(self, shared: SharedState, departures: Departures) -> None:
        super().__init__(shared)
        self._departures = departures
        self._history = shared.snapshot.events
        self._runs = self._history.runs
        self._marks: dict[str, int] = {}
        self._marked_version = 0  # The first version of the snapshot with the mark that this process has sent last.
        self._skips_replays = False

    # Runs

    def unfinished(self) -> dict[HandlerRun, bool]:
        """Return the runs in the order of their events, each with whether it has started."""
        return dict(self._runs)

    def add(self, event: UserEvent, handler: str) -> HandlerRun:
        """Record a run that waits. `handler` is a hexadecimal digest that identifies the handler after a restart."""
        run = HandlerRun(event, handler)
        if not (event.is_replay and self._skips_replays):
            self._runs[run] = False
            self._snapshot.mark_urgent_change()
        return run

    def set_started(self, run: HandlerRun, has_started: bool) -> None:
        if run in self._runs:
            self._runs[run] = has_started
            self._snapshot.mark_urgent_change()

    def set_handler(self, run: HandlerRun, handler: str) -> None:
        run.handler = handler
        self._snapshot.mark_urgent_change()

    def remove(self, run: HandlerRun) -> None:
        self._runs.pop(run, None)
        self._snapshot.mark_urgent_change()

    def may_start(self, run: HandlerRun, is_saved: bool) -> bool:
        """Decide about a run after `set_started` and an attempt to save the snapshot."""
        return run in self._runs and (is_saved or not run.event.is_replay)

    # Marks

    def send_mark(self, now: float, out: list[Effect]) -> None:
        """Tell members that a script starts without a record."""
        needs_new_mark = self._snapshot.written_version >= self._marked_version
        if needs_new_mark:
            self._set_own_mark(max(self._history.mark + 1, self._clocks.event.time))
            self._marked_version = self._snapshot.version
            self._marks[self._local_name] = self._history.mark
            self._skip_replays()
        message = encode_join(JoinIntent(0, self._local_name, self._history.mark))  # The time 0 changes no status.
        if needs_new_mark:
            self._queues.send(self._clocks.member, message, now)
        self._memberlist.send_user_to_many(message, out)  # The script may end this process before gossip is due.

    def _set_own_mark(self, mark: int) -> None:
        self._history.mark = mark
        self._snapshot.mark_urgent_change()

    def _skip_replays(self) -> None:
        self._skips_replays = bool(self._restored.alive)  # A reinstalled node has run nothing.
        for run in [run for run in self._runs if run.event.is_replay and self._skips_replays]:
            self.remove(run)

    def marks(self) -> Mapping[str, int]:
        """Drop the marks of unknown nodes, and return the others for a push/pull."""
        known = self._table, self._departures, self._snapshot.pruned  # A forgotten member may return with its disk.
        self._marks = {name: mark for name, mark in self._marks.items() if any(name in names for names in known)}
        return self._marks

    def merge_mark(self, name: str, mark: int) -> bool:
        """Take over a node's mark, and return True if it is new and must be rebroadcast."""
        if name == self._local_name and mark > self._history.mark:
            self._set_own_mark(mark)
            self._skip_replays()
        if mark > self._marks.get(name, 0) and (name in self._marks or len(self._marks) < MARKS_MAX):
            self._marks[name] = mark
            return name in self._table
        return False
