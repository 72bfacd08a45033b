"""Follows the runs of `unique` jobs on members with version 0.3, which have records but no job table.

Every member polls the first members with each job, because it may be the only upgraded one. The request also tells them
which failures are over. A member that turns out to have the table is not asked again until its incarnation changes.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from heapq import nsmallest

import trio

from gossipd.base.text import to_bytes
from gossipd.core.alerting.keepers import KEEPERS
from gossipd.core.job_record import JobRecord, settled_run
from gossipd.core.serf.job_table import Start
from gossipd.core.serf.ledger_exchange import SharedLedger
from gossipd.core.serf.tags import has_once_tag
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.job_keeper import JobKeeper
from gossipd.daemon.handlers.launch.results import JOB_PREFIX
from gossipd.daemon.tasks import Tasks
from gossipd.errors import WireError

POLL_S = 10.0
POLLERS_MAX = 5  # The members of a larger cluster poll less often, so that together they ask as often as this many.
JOBS_PER_POLL = 3  # Further jobs take turns. Members limit the rate of all requests, including those for claims.


def unique_job_key(name: str) -> str:
    """Return the key under which members exchange the record of a `unique` handler."""
    return f"{JOB_PREFIX}{name}-1"


class OlderJobMembers:
    def __init__(self, engine: Engine, keeper: JobKeeper, tasks: Tasks) -> None:
        self._engine = engine
        self._node = engine.node
        self._keeper = keeper
        self._needless: dict[str, set[tuple[str, int]]] = {}  # For each job, names and incarnations.
        self._tasks = tasks
        self._polling = trio.CancelScope()
        self._is_running = False
        self._is_stopped = False

    def start(self) -> None:
        """Poll whenever the cluster has jobs."""
        self._node.jobs.listeners.append(lambda name: self._resume())
        self._resume()

    def _resume(self) -> None:
        if not (self._is_running or self._is_stopped) and self._node.jobs.names():
            self._is_running = True
            self._tasks.start(self._run)

    def stop(self) -> None:
        self._is_stopped = True
        self._polling.cancel()

    async def _run(self) -> None:
        """Poll until `stop` is called, or no job is left."""
        jobs = self._node.jobs
        turn: list[str] = []
        with trio.CancelScope() as self._polling:
            while jobs.names() and not self._is_stopped:
                await trio.sleep(POLL_S * max(1, self._node.member_count() / POLLERS_MAX))
                if not turn:
                    turn = jobs.names()
                    self._needless = {name: self._needless.get(name, set()) for name in turn}
                with self._engine.guard:
                    for name in turn[:JOBS_PER_POLL]:
                        self.ask(name)
                del turn[:JOBS_PER_POLL]
        self._is_running = False

    def ask(self, name: str) -> None:
        node = self._node
        live = (one for one in node.members() if one.status == "alive" and has_once_tag(one.meta, name))
        first = {(one.name, one.incarnation): one for one in nsmallest(KEEPERS, live, lambda one: to_bytes(one.name))}
        needless = self._needless.setdefault(name, set())
        needless.intersection_update(first)
        record = JobRecord()
        state = self._keeper.state(name)
        record.last = settled_run(state)
        request = SharedLedger(unique_job_key(name), record.encode())
        for key, member in first.items():
            if key not in needless and member.name != node.name:
                done = partial(self._on_reply, name, key, state.start)
                self._engine.run_in_core(partial(node.ledger_exchange.start, member, request, done))

    def _on_reply(self, name: str, key: tuple[str, int], start: Start, reply: SharedLedger | None) -> None:
        """Enter a member's record. `start` is the last one that was known when the member was asked."""
        if not (reply and reply.handler):  # It may not have loaded its handlers yet.
            return
        record = JobRecord()
        with suppress(WireError):  # A busy member sends no record.
            record.merge(reply.ledger)
            if record.is_of_older_version:
                self._keeper.put(name, record.news_for(self._keeper.state(name), key[0]))
                if start.member == key[0] and max(record.running_since, record.last.time) < start.order:
                    self._keeper.note_no_result(name, start)  # It has been reinstalled.
            else:
                self._needless.setdefault(name, set()).add(key)
