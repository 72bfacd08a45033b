"""Stores the job table on every member, and enters this member's handlers and dismissals into it.

No member owns the settings of a job. A member publishes its own limit or schedule when it has edited that, when the
table's author no longer has the job, and whenever the table has a laxer limit or no schedule. The table therefore ends
up with the shortest limit, and with the last edit of the schedule or else its oldest form. A job is removed only on
purpose.

The file has a line with the time, this member's settings and its counts of sent payloads, followed by the rows of the
table and of the members' lists.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial
from itertools import chain
from math import ceil, inf
from zlib import crc32

import trio

from gossipd.base.schedules import NoCronsimError, next_due
from gossipd.config.handlers import Handler
from gossipd.core.jobs.members import OBSERVE_S
from gossipd.core.jobs.record import DIGEST_LENGTH_MAX
from gossipd.core.jobs.requests import unsuccessful
from gossipd.core.jobs.states import dismissed, judge, member_or_departed, other_members_with, unknown_run
from gossipd.core.jobs.table import JOBS_MAX, SECONDS_MAX, Due, JobState, Reset, Schedule, Script, Setup, Wait
from gossipd.core.serf.shared_log import JOB_STATE
from gossipd.core.serf.tags import job_list_id
from gossipd.core.wire.codec import NAME_MAX
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.state.record_file import RecordFile
from gossipd.errors import WireError
from gossipd.model.health.advice import advise, command
from gossipd.model.health.jobs import GRACE_S, TROUBLED, JobStatus
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.json_values import JSON_ERRORS, read_number, read_text
from gossipd.model.services.job_lists import list_text

REVIEW_PAUSE_S = 0.5  # Changes are reviewed and stored at most this often.
AUTHOR_AWAY_S = 600.0  # A member's settings apply for this long after it has departed.
SAVES_PER_LIMIT = 30  # A wait is stored this often until its limit, so a crash loses little of it.

_TOO_MANY = Fault(
    TroubleCause.HANDLER,
    "too many jobs",
    f"a job is not followed, because the cluster has {JOBS_MAX} jobs already",
    advise("remove the handlers of others; to list them, run:", command("gossipctl jobs")),
)


def schedule_fault(handler: Handler, wall_time: float) -> Fault | None:
    """Return a fault if the handler has a schedule, and this machine lacks cronsim or the time zone."""
    try:
        if handler.schedule:
            next_due(handler.schedule, wall_time)
        return None
    except NoCronsimError as error:
        advice = advise(error.args[0], command(error.args[1]))
    except ValueError as error:
        advice = advise(str(error), "correct the job or install tzdata, and run:", command("systemctl reload gossipd"))
    reason = f"cannot follow the schedule of the job {handler.once}"
    return Fault(TroubleCause.SETTINGS, f"schedule of {handler.once}", reason, advice)


def script_checksum(handler: Handler) -> str:
    return f"{crc32(ascii([handler.user, *handler.script.split()]).encode()) & 0xFFFF:04x}"


class JobKeeper:
    def __init__(self, engine: Engine, snapshot_path: str) -> None:
        self._engine = engine
        self._node = engine.node
        self._table = engine.node.jobs
        self._handlers: dict[str, Handler] = {}
        self._ever_had: set[str] = set()  # The jobs that this process has had, each of which knows its own runs.
        self._limits: dict[str, int] = {}  # The `overdue_s` of this member's jobs, as they were last published.
        self._schedules: dict[str, str] = {}
        self._scripts: dict[str, str] = {}
        self._sent_list = ""
        self.sent: dict[str, int] = {}  # How often this member has sent each payload. See core/jobs/requests.py.
        self._changed = trio.Event()
        self._stopped = trio.Event()
        self.file = RecordFile(self, "jobs", snapshot_path)
        self.loaded = trio.Event()
        self._table.listeners.append(lambda name: self.wake())

    def encode(self) -> bytes:
        rows = self._table.rows(self._engine.clock())
        digests = (digest for name in self._table.names() for digest in unsuccessful(self.state(name)))
        sent = {digest: self.sent[digest] for digest in digests if digest in self.sent}
        heading = json.dumps([int(self._engine.wall_time()), self._limits, self._schedules, sent, self._scripts])
        lists = self._table.lists.rows(chain(self._node.members(), self._node.iter_unlisted()))
        return b"\n".join([heading.encode(), *rows, *lists]) if rows else b""

    def merge(self, encoded: bytes) -> None:
        """Read the file. Raises WireError if its first line is damaged, after reading the rows."""
        heading, *rows = encoded.split(b"\n")
        off_s = 0.0
        try:
            saved_at, limits, schedules, sent, scripts, *_ = json.loads(heading) + [{}] * 3  # 0.4 stores two values.
            off_s = self._engine.wall_time() - read_number(saved_at, SECONDS_MAX)
            self._limits = {name: read_number(limit, SECONDS_MAX) for name, limit in limits.items()}
            self._schedules = {name: read_text(schedules.get(name, ""), NAME_MAX) for name in limits}
            self._scripts = {name: read_text(scripts[name], NAME_MAX) for name in limits if name in scripts}
            self.sent |= {key[:DIGEST_LENGTH_MAX]: read_number(count, SECONDS_MAX) for key, count in sent.items()}
        except JSON_ERRORS:
            raise WireError(BAD_FIELD, "first line") from None
        finally:
            if not self._table.moves:
                self._table.merge_rows(rows, self._engine.clock(), off_s)

    def set_handlers(self, handlers: Sequence[Handler]) -> None:
        self._handlers = {one.once: one for one in handlers if one.unique}
        self._ever_had |= self._handlers.keys()
        for name, handler in self._handlers.items():
            if self.loaded.is_set() and name not in self._limits:  # A client may ask for it right after the reload.
                self._publish(name, handler)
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
        self.wake()
        save_at = inf
        while not self._stopped.is_set():
            has_changed = self._changed.is_set()
            self._changed = trio.Event()
            with self._engine.guard:
                self._review()
            if has_changed or trio.current_time() >= save_at:
                await self.file.save()
                save_at = trio.current_time() + self._save_interval_s()
            with trio.move_on_at(min(save_at, trio.current_time() + self._review_interval_s())):
                await self._changed.wait()
            with trio.move_on_after(REVIEW_PAUSE_S):
                await self._stopped.wait()
        if self._node.host.snapshot.has_left_for_good:
            self._table.keep_only(self._handlers)
        await self.file.save()

    def _save_interval_s(self) -> float:
        limits = (self.state(name).setup.overdue_s or inf for name in self._table.names())
        return min(limits, default=inf) / SAVES_PER_LIMIT

    def _review_interval_s(self) -> float:
        if self._node.host.shared_log.unsent_rows:
            return 0.0
        return OBSERVE_S - REVIEW_PAUSE_S if self._limits or self._table.names() else inf

    def _review(self) -> None:
        node, now = self._node, self._engine.clock()
        self._publish_list()
        for name, handler in self._handlers.items():
            self._publish(name, handler)
        for name in [name for name in self._limits if name not in self._handlers]:
            others = other_members_with(node, name)
            if all(one.status == "alive" for one in others):  # A departed member could not object.
                self._remove(name)
            if not others and name in self._table:  # It begins anew if it is added again.
                self.put(name, dismissed(node, self.state(name), self._engine.wall_time(), now, Reset.ADDED))
                self._drop_plan(name)
        for name in self._table.names():
            if name not in self._ever_had and (
                news := unknown_run(node, self.state(name), 0, self._engine.wall_time())
            ):
                self.put(name, news)
        node.job_members.observe(now)
        self._engine.run_in_core(node.host.shared_log.send_rows)
        # Each member keeps the jobs that it has met first, so the one that is left out may be another member's.
        wanted = filter(node.job_members.live, [self._table.refused] if self._handlers else [])
        if all(name in self._table for name in (*self._handlers, *wanted)):
            self._engine.faults.clear(self)
        else:
            self._engine.faults.report(self, _TOO_MANY)

    def _publish_list(self) -> None:
        """Broadcast this member's list of jobs if its tags refer to a new one."""
        local_node = self._node.host.local_node
        if (id := job_list_id(local_node.meta)) and id != self._sent_list:
            self._table.lists.add(list_text(local_node.managed_tags))
            if self._node.member_count() > 1:
                self._sent_list = id
                for row in self._table.lists.rows(one for one in self._node.members() if one.name == self._node.name):
                    self._engine.run_in_core(partial(self._node.host.shared_log.send, JOB_STATE, row))

    def _publish(self, name: str, handler: Handler) -> None:
        state = self.state(name)
        setup = state.setup
        is_added_again = name in self._table and name not in self._limits and not setup.is_active
        news = JobState(wait=Wait(state.wait.order + 1)) if is_added_again else JobState()

        limit_s = min(ceil(handler.overdue_s), SECONDS_MAX)
        is_edited = self._limits.get(name, limit_s) != limit_s
        is_stricter = not setup.is_active or (limit_s or inf) < (setup.overdue_s or inf)
        if (
            is_edited
            or is_stricter
            or (limit_s != setup.overdue_s and self._may_replace(name, setup.member, AUTHOR_AWAY_S))
        ):
            news = news._replace(setup=Setup(self._next_order(setup.order), self._node.name, 1, limit_s))

        text, shared = handler.schedule, state.schedule
        if text != self._schedules.get(name) and schedule_fault(handler, self._engine.wall_time()):
            text = self._schedules.get(name, "")  # An unverified schedule could stop the job on all members.
        is_edited = self._schedules.get(name, text) != text
        away_s = AUTHOR_AWAY_S if text else inf  # The job must not stop unnoticed while its only schedule is away.
        if text != shared.text and (is_edited or not shared.text or self._may_replace(name, shared.member, away_s)):
            order = self._next_order(shared.order) if is_edited or shared.text else self._first_order(shared.order)
            news = news._replace(schedule=Schedule(order, self._node.name, text))
        was_unscheduled = is_added_again or not (shared.text or self._schedules.get(name))
        if text and was_unscheduled and state.due.at < self._engine.wall_time() - GRACE_S:
            self._drop_plan(name)

        if text:
            news = news._replace(script=self._script_news(name, script_checksum(handler), state.script))
        if news != JobState():
            self.put(name, news)
        self._limits[name] = limit_s
        self._schedules[name] = text

    def _script_news(self, name: str, checksum: str, shared: Script) -> Script:
        """Return what this member's script changes in the table. That has the last edit, or else the oldest script."""
        is_edited = self._scripts.get(name, checksum) != checksum
        self._scripts[name] = checksum
        if is_edited or (checksum != shared.checksum and self._may_replace(name, shared.member, AUTHOR_AWAY_S)):
            order = self._next_order(shared.order) if is_edited else self._first_order(shared.order)
            return Script(order, self._node.name, checksum)
        return Script()

    def _may_replace(self, name: str, author: str, away_s: float) -> bool:
        """Return True if the settings that a member has published no longer count."""
        member = member_or_departed(self._node, author)
        if member is None or author == self._node.name or not self._node.job_members.has_job(member, name):
            return not self._node.is_adding_members
        return member.status in ("failed", "left") and self._engine.clock() >= member.since + away_s

    def _remove(self, name: str) -> None:
        self._limits.pop(name, None)
        self._schedules.pop(name, None)
        self._scripts.pop(name, None)
        state, own_name = self.state(name), self._node.name
        if state.setup.is_active:
            schedule = Schedule(self._next_order(state.schedule.order), own_name) if state.schedule.text else Schedule()
            self.put(name, JobState(Setup(self._next_order(state.setup.order), own_name), schedule=schedule))

    def _drop_plan(self, name: str) -> None:
        if (due := self.state(name).due).at:
            self.put(name, JobState(due=Due(due.order + 1)))

    def _next_order(self, order: int) -> int:
        return 1 + max(order, int(self._engine.wall_time() * 1000))

    def _first_order(self, order: int) -> int:
        """Return an order that lies below every edit and falls with time, because a cluster may have a schedule."""
        return 1 + max(order, SECONDS_MAX - int(self._engine.wall_time()))

    def state(self, name: str) -> JobState:
        return self._table.get(name, self._engine.clock())

    def put(self, name: str, news: JobState) -> None:
        self._engine.run_in_core(partial(self._node.host.shared_log.change_job, name, news))

    def dismiss(self, once: str) -> list[str]:
        """End the trouble of the job with this name, or of all if it is "". Return the names of the changed jobs.

        A job without members is removed until one of them returns, but only by its name, or it would stop unnoticed.
        That needs no trouble if all of them are retired.
        """
        node, now, wall_time = self._node, self._engine.clock(), self._engine.wall_time()
        names = []
        for name in [name for name in self._table.names() if once in ("", name)]:
            status = judge(node, name, wall_time, now).status
            is_vacant = status is JobStatus.NO_MEMBER
            is_orphan = name not in self._handlers and not other_members_with(node, name)
            is_removed = name == once and (is_vacant or is_orphan)
            if is_removed or (status in TROUBLED and not is_vacant):
                names.append(name)
                reset = Reset.ADDED if is_vacant else Reset.DISMISSED
                self.put(name, dismissed(node, self.state(name), wall_time, now, reset))
                if is_removed:
                    self._remove(name)
                    self._drop_plan(name)
        return names
