"""Stores the job table on every member, and enters this member's handlers and dismissals into it.

No member owns the settings of a job. A member publishes its own when it has edited or removed the handler, and whenever
the table has a laxer limit or none. The table therefore ends up with the shortest limit of all members, and a job is
removed only if its last handler was removed on purpose.

The file has a line with the time and this member's settings, followed by the rows of the table.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial
from math import ceil, inf

import trio

from gossipd.config.handlers import Handler
from gossipd.core.job_troubles import dismissed, trouble_of
from gossipd.core.serf.job_table import JOBS_MAX, SECONDS_MAX, JobState, Reset, Result, Setup, Wait
from gossipd.core.serf.tags import has_once_tag
from gossipd.core.swim.table import Member
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.record_file import RecordFile
from gossipd.daemon.health.faults import Fault
from gossipd.errors import WireError
from gossipd.model.health.advice import advise, command
from gossipd.model.health.jobs import NO_RESULT
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.json_values import JSON_ERRORS, read_number

REVIEW_PAUSE_S = 0.5  # Changes are reviewed and stored at most this often.
REMOVAL_REVIEW_S = 10.0  # A removal that has to wait for a departed member is tried again this often.
SAVES_PER_LIMIT = 30  # A wait is stored this often until its limit, so a crash loses little of it.

_TOO_MANY = Fault(
    TroubleCause.HANDLER,
    f"a job is not followed, because the cluster has {JOBS_MAX} jobs already",
    advise("remove the handlers of others; to list them, run:", command("gossipctl jobs")),
)


class JobKeeper:
    def __init__(self, engine: Engine, snapshot_path: str) -> None:
        self._engine = engine
        self._node = engine.node
        self._table = engine.node.jobs
        self._limits: dict[str, int] = {}  # The `overdue_s` of each of this member's jobs.
        self._published: dict[str, int] = {}  # The same, without the edits that the table has yet to get.
        self._changed = trio.Event()
        self._stopped = trio.Event()
        self.own_starts: dict[str, int | None] = {}  # The order of this member's last run, or None until that is read.
        self.file = RecordFile(self, "jobs", snapshot_path)
        self.loaded = trio.Event()
        self._table.listeners.append(lambda name: self.wake())

    def encode(self) -> bytes:
        rows = self._table.rows(self._engine.clock())
        heading = json.dumps([int(self._wall_time()), self._published]).encode() if rows else b""
        return b"\n".join([heading, *rows])

    def merge(self, encoded: bytes) -> None:
        """Read the file. Raises WireError if its first line is damaged, after reading the rows."""
        heading, *rows = encoded.split(b"\n")
        off_s = 0.0
        try:
            saved_at, published, *_ = json.loads(heading)
            off_s = self._wall_time() - read_number(saved_at, SECONDS_MAX)
            self._published = {name: read_number(limit, SECONDS_MAX) for name, limit in published.items()}
        except JSON_ERRORS:
            raise WireError(BAD_FIELD, "first line") from None
        finally:
            self._table.merge_rows(rows, self._engine.clock(), off_s)

    def set_handlers(self, handlers: Sequence[Handler]) -> None:
        self._limits = {one.once: min(ceil(one.overdue_s), SECONDS_MAX) for one in handlers if one.unique}
        self.wake()

    def wake(self) -> None:
        self._changed.set()

    def stop(self) -> None:
        self._stopped.set()
        self.wake()

    async def run(self) -> None:
        """Keep the table, the handlers and the file in step, until `stop` is called."""
        await self.file.load()
        self.loaded.set()
        while not self._stopped.is_set():
            self._changed = trio.Event()
            with self._engine.guard:
                self._review()
            await self.file.save()
            with trio.move_on_after(self._pause_s()):
                await self._changed.wait()
            with trio.move_on_after(REVIEW_PAUSE_S):
                await self._stopped.wait()
        if self._node.host.snapshot.has_left_for_good:
            self._table.keep_only(self._limits)
        await self.file.save()

    def _pause_s(self) -> float:
        now = self._engine.clock()
        limits = (self._table.get(name, now).setup.overdue_s or inf for name in self._table.names())
        pause_s = min(limits, default=inf) / SAVES_PER_LIMIT
        return pause_s if self._published == self._limits else min(pause_s, REMOVAL_REVIEW_S)

    def _review(self) -> None:
        for name in self._limits:
            self._publish(name)
        for name in [name for name in self._published if name not in self._limits]:
            others = self._members_with(name)
            if all(one.status == "alive" for one in others):  # A departed member could not object.
                self._remove(name)
            if not others and name in self._table:  # It begins anew if it is added again.
                now = self._engine.clock()
                self.put(name, dismissed(self._node, self.state(name), self._wall_time(), now, Reset.ADDED))
        for name in self._table.names():
            self._note_unknown_run(name)
        if all(name in self._table for name in self._limits):
            self._engine.faults.clear(self)
        else:
            self._engine.faults.report(self, _TOO_MANY)

    def _publish(self, name: str) -> None:
        state = self.state(name)
        limit_s = self._limits[name]
        is_edited = self._published.get(name, limit_s) != limit_s
        if is_edited or not state.setup.is_active or (limit_s or inf) < (state.setup.overdue_s or inf):
            news = JobState(Setup(self._setup_order(state), self._node.name, 1, limit_s))
            if name in self._table and name not in self._published and not state.setup.is_active:
                news = news._replace(wait=Wait(state.wait.order + 1))  # The job has been added again.
            self.put(name, news)
        self._published[name] = limit_s

    def _remove(self, name: str) -> None:
        self._published.pop(name, None)
        if (state := self.state(name)).setup.is_active:
            self.put(name, JobState(Setup(self._setup_order(state), self._node.name)))

    def _setup_order(self, state: JobState) -> int:
        return 1 + max(state.setup.order, int(self._wall_time() * 1000))

    def _members_with(self, name: str) -> list[Member]:
        """Return the other members with a job's `once` name, unless they have left for good."""
        node = self._node
        others = (one for one in (*node.members(), *node.unlisted()) if one.name != node.name)
        return [one for one in others if (one.status != "left" or one.stop) and has_once_tag(one.meta, name)]

    def _note_unknown_run(self, name: str) -> None:
        """Record that a run has no result if this member should have it and does not, as after a reinstallation."""
        state = self.state(name)
        start = state.start
        is_unknown = start.member == self._node.name and self.own_starts.get(name, 0) not in (None, start.order)
        if is_unknown and state.is_open:
            self.put(name, JobState(failure=Result(start.order, int(self._wall_time()), start.member, NO_RESULT)))

    def state(self, name: str) -> JobState:
        return self._table.get(name, self._engine.clock())

    def put(self, name: str, news: JobState) -> None:
        self._engine.run_in_core(partial(self._node.host.shared_log.change_job, name, news))

    def dismiss(self, once: str) -> list[str]:
        """End the trouble of the job with this name, or of all if it is "". Return the names of the changed jobs.

        A job that no member has any more is removed. That needs no trouble if it is named.
        """
        now, wall_time = self._engine.clock(), self._wall_time()
        names = []
        for name in [name for name in self._table.names() if once in ("", name)]:
            has_trouble = trouble_of(self._node, name, wall_time, now) is not None
            is_orphan = name not in self._limits and not self._members_with(name)
            if has_trouble or (is_orphan and once):
                names.append(name)
                self.put(name, dismissed(self._node, self.state(name), wall_time, now))
                if is_orphan:
                    self._remove(name)
        return names

    def _wall_time(self) -> float:
        return self._engine.wall(self._engine.clock())
