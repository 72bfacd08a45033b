"""A year of weekday and monthly jobs in three time zones, with crashes, restarts and splits around the due times.

Whole daemons cannot probe through a year, so the clock jumps to shortly before each due time. That moves the monotonic
clocks too, so the countdown of a plan has to last from one due time to the next. The expected due times are computed
without cronsim. For further seeds, set GOSSIPD_TEST_YEARS to their number.
"""

from __future__ import annotations

import json
import os
import re
from collections import Counter
from contextlib import asynccontextmanager
from datetime import UTC, date, datetime, time, timedelta
from random import Random
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest
import trio

from gossipd.core.jobs.plan import TURN_S
from gossipd.core.jobs.table import SAME_TIME_S
from gossipd.model.health.jobs import GRACE_S, TROUBLED
from gossipd.model.members.stops import StopKind
from tests.sim.test_job_scenarios import is_cleared
from tests.support.job_cluster import EPOCH, job_cluster, scheduled
from tests.support.slow import sized
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("GOSSIPD_TEST_YEARS", 1))
# In the shorter period, Berlin skips the time of its monthly job, and Sydney repeats it.
FIRST_DAY, LAST_DAY = sized((date(2027, 3, 25), date(2027, 4, 7)), (date(2027, 1, 1), date(2027, 12, 31)))
MEMBERS = (1, 2, 3, 4)
RUNNERS = (1, 2, 3)
RUN_S = 12.0
SKEW_S = 20  # No clock is further off.
# A countdown loses a fraction of a second whenever it is sent or stored, until the planner corrects it.
ERROR_S = SKEW_S + SAME_TIME_S + 1
LEAD_S = 60.0  # The cluster runs from this long before a due time.
ALERT_S = 60.0  # It takes at most this long to notice a departure and to send a message.
CALM_S = GRACE_S + 30  # A false miss would have been reported by then.
SKIPPED = "has skipped a run"
FAULTS = ("crash", "reboot", "restart", "power", "vacancy", "split")


class Timetable(NamedTuple):
    name: str
    zone: str
    at: time
    day: int = 0  # The day of the month, or 0 for Monday to Friday.
    catch_up: bool = False

    def handler(self):
        days = f"{self.day} * *" if self.day else "* * 1-5"
        return scheduled(f"{self.at.minute} {self.at.hour} {days} {self.zone}", self.name, self.catch_up)

    def due_times(self, first, last):
        """Return the Unix times. A time that the clocks skip is due when they do so, and a repeated one only once."""
        zone = ZoneInfo(self.zone)
        times = []
        for day in map(date.fromordinal, range(first.toordinal(), last.toordinal() + 1)):
            if day.day == self.day if self.day else day.weekday() < 5:
                local = datetime.combine(day, self.at, zone)
                while local.astimezone(UTC).astimezone(zone).time() != local.time():
                    local += timedelta(minutes=1)
                times.append(int(local.timestamp()))
        return times


JOBS = (
    # Depending on the season, one, two or all of these are due together.
    Timetable("berlin", "Europe/Berlin", time(18, 30)),
    Timetable("newyork", "America/New_York", time(12, 30), catch_up=True),
    Timetable("sydney", "Australia/Sydney", time(4, 30)),
    # In 2027, each of these meets a change of the clocks.
    Timetable("berlin-m", "Europe/Berlin", time(2, 30), day=28),
    Timetable("newyork-m", "America/New_York", time(1, 30), day=7, catch_up=True),
    Timetable("sydney-m", "Australia/Sydney", time(2, 30), day=4),
)


class Fault(NamedTuple):
    kind: str = "none"
    numbers: tuple[int, ...] = ()
    begins_s: float = 0.0  # This is relative to the due time.
    lasts_s: float = 0.0

    @property
    def leaves_no_runner(self):
        """True if a running member can reach none with the jobs."""
        if self.kind == "split":
            return any(set(side).isdisjoint(RUNNERS) for side in (self.numbers, {*MEMBERS} - {*self.numbers}))
        return self.kind == "vacancy"


def random_fault(rng):
    if rng.random() < 0.4:
        return Fault()
    kind = rng.choice(FAULTS)
    one = rng.choice([1, 1, 1, *MEMBERS])
    numbers = {"power": MEMBERS, "vacancy": RUNNERS, "split": (one, rng.choice(MEMBERS))}.get(kind, (one,))
    begins_s = rng.choice([rng.uniform(-35, 0), rng.uniform(0, RUN_S + 3)])
    return Fault(kind, numbers, begins_s, rng.choice([2, 25, 70, GRACE_S + 2 * ALERT_S]))


class Year:
    """A cluster with the JOBS, whose true time begins on FIRST_DAY."""

    def __init__(self, cluster, start, rng):
        self.cluster = cluster
        self.totals = Counter()
        self._start = start
        self._rng = rng
        last = LAST_DAY + timedelta(days=40)
        times = {one.name: one.due_times(FIRST_DAY - timedelta(days=1), last) for one in JOBS}
        self._times = {name: [due for due in dues if due > start] for name, dues in times.items()}

    def due_times(self):
        end = _midnight(LAST_DAY + timedelta(days=1))
        return sorted({due for dues in self._times.values() for due in dues if due < end})

    def names_at(self, due):
        return [name for name, dues in self._times.items() if due in dues]

    async def skip_to(self, due):
        """Jump to shortly before a due time, and return that time on trio's clock."""
        for process in self.cluster.processes:
            process.port.sent.clear()  # A year's packets would fill the memory.
        trio.lowlevel.current_clock().jump(due - self._start - LEAD_S - trio.current_time())
        await trio.sleep(1)
        return due - self._start

    async def live_through(self, due, fault):
        story = f"{datetime.fromtimestamp(due, UTC)} {fault}"
        at = await self.skip_to(due)
        self.assert_plans(story)
        await trio.sleep_until(at + fault.begins_s)
        await self._suffer(fault)
        await trio.sleep_until(max(trio.current_time(), at) + CALM_S)

        alerts = self.alerts_since(at - LEAD_S)
        runs = {name: [run for run in self.cluster.runs(name) if run.start >= at - LEAD_S] for name in self._times}
        story += f" {[(name, run.start - at, run.end) for name in runs for run in runs[name]]} {alerts}"
        for name in self._times:
            own_alerts = [(sent - at, reason) for sent, about, reason in alerts if about == name]
            if name in self.names_at(due):
                await self._judge_due_job(name, due, fault, runs[name], own_alerts, story)
            else:
                assert not runs[name] and all(_is_vacancy(reason, fault) for _, reason in own_alerts), story
            assert self.cluster.states(name).isdisjoint(TROUBLED), story
        self.assert_plans(story)
        self.totals[fault.kind] += 1
        self.totals.update(f"alert: {reason}" for _, _, reason in alerts)

    async def _suffer(self, fault):
        cluster = self.cluster
        if fault.kind == "split":
            cluster.split(*fault.numbers)
        elif fault.kind in ("reboot", "restart"):
            await cluster.stop(*fault.numbers, StopKind.REBOOT if fault.kind == "reboot" else StopKind.DAEMON)
        else:
            await cluster.kill(*fault.numbers)
        await trio.sleep(fault.lasts_s)
        cluster.split()
        for number in self._rng.sample(MEMBERS, len(MEMBERS)):
            if number not in cluster.live:
                cluster.boot(number)
                await trio.sleep(self._rng.choice([0, 3]))

    async def _judge_due_job(self, name, due, fault, runs, alerts, story):
        at = due - self._start
        catches_up = next(one.catch_up for one in JOBS if one.name == name)
        if not runs:
            assert not catches_up and fault.begins_s + fault.lasts_s > GRACE_S - 2 * ERROR_S, story
            assert fault.kind in ("power", "vacancy") or (fault.kind == "split" and fault.leaves_no_runner), story
            assert self.cluster.states(name) == {"missed"} and alerts, story
            # A job has one trouble, so the alert for its lack of members lasts instead of a second one.
            assert all(SKIPPED in why or _is_vacancy(why, fault) for _, why in alerts), story
            assert await self.cluster.dismiss(self._rng.choice(MEMBERS), name) == [name], story
            await trio.sleep(ALERT_S)
            self.totals["skipped runs"] += 1
            return
        assert catches_up or runs[-1].start - at <= GRACE_S + ERROR_S, story
        assert 1 <= len(runs) <= (2 if fault.kind == "split" else 1), story
        assert all(datetime.fromisoformat(run.stdin.decode().strip()).timestamp() == due for run in runs), story
        delay_s = runs[0].start - at
        assert -ERROR_S <= delay_s <= ERROR_S + (0 if fault.kind == "none" else fault.lasts_s + GRACE_S), story
        if delay_s > GRACE_S + ALERT_S and fault.kind != "power":
            assert alerts and alerts[0][0] <= GRACE_S + ALERT_S, story
            self.totals["reported delays"] += 1

        is_lost = all(run.end is None for run in runs)
        # From the other side of a split, a run that was in progress looks the same as one whose machine has crashed.
        seems_lost = is_lost or (fault.kind == "split" and 0 <= fault.begins_s - delay_s <= RUN_S + 1)
        for _, why in alerts:
            assert _is_vacancy(why, fault) or _is_wait(why, fault) or (seems_lost and "no result" in why), story
        assert self.cluster.states(name) == {"no result" if is_lost else "succeeded"}, story
        if is_lost:
            assert alerts, story
            assert await self.cluster.dismiss(self._rng.choice(MEMBERS), name) == [name], story
            await trio.sleep(ALERT_S)
        self.totals.update({"due times": 1, "runs": len(runs), "lost runs": is_lost})

    def assert_plans(self, story):
        """Every member must know the next due time of every job, by a clock that may be off."""
        for name, dues in self._times.items():
            expected = next(due for due in dues if due > self._start + trio.current_time())
            for number in MEMBERS:
                assert abs(self.cluster.record(number, name)["NextRun"] - expected) <= SKEW_S + ERROR_S, (name, story)

    def alerts_since(self, since):
        """Return the time, the job and the rest of the reason for each trouble of a job that a message reports."""
        alerts = []
        for mail in (run for run in self.cluster.runs("mail") if run.start >= since):
            for group in json.loads(mail.stdin)["groups"]:
                if group["cause"] == "job":
                    alerts.append((mail.start, *re.search(r"the job (\S+) (.*)", group["reason"]).groups()))
        return alerts


def _is_vacancy(reason, fault):
    is_true = fault.leaves_no_runner and fault.lasts_s >= GRACE_S - ALERT_S
    return is_true and reason in ("has no live member", "has no reachable member")


def _is_wait(reason, fault):
    """A runner that is cut off alone cannot know whether the job has run, and says so once the start is late."""
    is_alone = fault.kind == "split" and {*fault.numbers} in ({one} for one in RUNNERS)
    return is_alone and fault.begins_s + fault.lasts_s > GRACE_S - ERROR_S and reason.startswith("waits here")


def _midnight(day):
    return int(datetime.combine(day, time(), UTC).timestamp())


@asynccontextmanager
async def a_year(path, seed):
    rng = Random(seed)
    start = _midnight(FIRST_DAY)
    skews = {number: start - EPOCH + rng.choice([0, 2, -SKEW_S, SKEW_S]) for number in MEMBERS}
    handlers = [one.handler() for one in JOBS]
    async with job_cluster(path, *handlers, candidates=len(RUNNERS), skews=skews, seed=seed) as cluster:
        cluster.scripts |= {one.name: Script(RUN_S) for one in JOBS}
        await trio.sleep(ALERT_S)
        yield Year(cluster, start, rng)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
@in_virtual_time
async def test_each_due_time_has_one_run_and_exactly_the_true_troubles_are_reported(seed, tmp_path):
    rng = Random(seed)
    async with a_year(tmp_path, seed) as year:
        for due in year.due_times():
            await year.live_through(due, random_fault(rng))
        assert await is_cleared(year.cluster)
        print(sorted(year.totals.items()))


@in_virtual_time
async def test_a_jump_of_the_clock_neither_renews_the_plans_nor_hides_a_miss(tmp_path):
    async with a_year(tmp_path, seed=1) as year:
        table, due = year.cluster.live[4].engine.node.jobs, year.due_times()[0]
        orders = [table.get(one.name, trio.current_time()).due.order for one in JOBS]
        at = await year.skip_to(due)
        await trio.sleep(len(RUNNERS) * TURN_S)
        assert [table.get(one.name, trio.current_time()).due.order for one in JOBS] == orders
        for number in RUNNERS:
            year.cluster.stop_schedulers(number)
        await trio.sleep_until(at + ERROR_S + CALM_S)
        expected = [(name, "has not started at its due time") for name in year.names_at(due)]
        assert sorted(alert[1:] for alert in year.alerts_since(0)) == expected


def test_the_expected_due_times_follow_the_changes_of_the_clocks():
    def in_utc(timetable, first, last):
        return [f"{datetime.fromtimestamp(due, UTC):%d %H:%M}" for due in timetable.due_times(first, last)]

    assert in_utc(JOBS[0], date(2027, 3, 26), date(2027, 3, 29)) == ["26 17:30", "29 16:30"]
    assert in_utc(JOBS[3], date(2027, 2, 1), date(2027, 4, 30)) == ["28 01:30", "28 01:00", "28 00:30"]
    assert in_utc(JOBS[5], date(2027, 4, 1), date(2027, 5, 31)) == ["03 15:30", "03 16:30"]
