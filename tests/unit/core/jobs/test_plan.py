"""One member's decisions about a job that is due every 300 s, with a hand-made table and member list."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest

from gossipd.core.jobs.plan import (
    CORRECTION_S,
    PLANNER_AWAY_S,
    RUNNER_AWAY_S,
    TURN_S,
    TURNS_MAX,
    Calendar,
    Planner,
    Step,
    due_event,
    is_outdated,
    resignation,
)
from gossipd.core.jobs.record import job_digest
from gossipd.core.jobs.table import SAME_TIME_S, Due, JobState, JobTable, Result, Setup, Skip, Start
from gossipd.model.health.jobs import GRACE_S

GAP_S = 300
AT = 1_800_000_000
CALENDAR = Calendar(lambda after: (int(after) // GAP_S + 1) * GAP_S, lambda until: int(until) // GAP_S * GAP_S)
PLAN = Due(order=1, at=AT, member="n1", gap_s=GAP_S, lead_s=100)  # It is due at the monotonic time 100.
RUN = Step(event=due_event("backup", AT))


class Bench:
    """The parts of a node that a planner reads. The wall clock shows AT + `skew_s` at the monotonic time 100."""

    def __init__(self, name="n1", due=PLAN, live=("n1", "n2", "n3"), skew_s=0.0, catches_up=False):
        self.calendar = CALENDAR._replace(catches_up=catches_up)
        self.silences = SimpleNamespace(covering=lambda moment, now: [])
        self.name = name
        self.skew_s = skew_s
        self.jobs = JobTable()
        self.job_members = SimpleNamespace(live=lambda job: [*live])
        self.departures = {}
        self.records = {one: SimpleNamespace(status="alive", since=0.0) for one in live}
        self.member = self.records.get
        self.started = set()
        self._planner = Planner(self, "backup", lambda event: job_digest(event) in self.started)
        self.put(0.0, setup=Setup(1, "n1", 1), due=due)

    def put(self, now, **parts):
        self.jobs.merge("backup", JobState(**parts), now)

    def note_started(self, *times):
        self.started |= {job_digest(due_event("backup", at)) for at in times}

    def step(self, now):
        return self._planner.step(self.calendar, AT - 100 + now + self.skew_s, now)


def test_any_member_makes_the_first_plan_at_once_and_owes_no_earlier_run():
    assert Bench("n3", Due()).step(0.0) == Step(due=PLAN._replace(member="n3"), pause_s=0.0)


def test_the_first_member_starts_at_the_due_time():
    bench = Bench()
    assert (bench.step(99.5), bench.step(100.0)) == (Step(pause_s=0.5), RUN)


@pytest.mark.parametrize(("rank", "turns"), [(1, 1), (TURNS_MAX, TURNS_MAX), (TURNS_MAX + 1, TURNS_MAX)])
def test_further_members_wait_for_their_turn(rank, turns):
    bench = Bench(f"n{rank + 1}", live=[f"n{number}" for number in range(1, TURNS_MAX + 4)])
    assert bench.step(100.0) == Step(pause_s=turns * TURN_S)
    assert bench.step(99.0 + turns * TURN_S) == Step(pause_s=1.0)
    assert bench.step(100.0 + turns * TURN_S) == RUN


def test_the_last_turn_can_replace_the_planner_and_start_before_that_is_a_miss():
    assert 2 * TURNS_MAX * TURN_S < GRACE_S


@pytest.mark.parametrize("skew_s", [-3600, 365 * 86400])
def test_a_member_with_another_time_follows_the_countdown_and_does_not_become_the_planner(skew_s):
    bench = Bench(due=PLAN._replace(member="n2"), skew_s=skew_s)
    assert (bench.step(99.0), bench.step(100.0)) == (Step(pause_s=1.0), RUN)
    bench.note_started(AT)
    bench.put(100.0, start=Start(1, AT, "n1"))
    assert bench.step(100.0).due == Due(2, AT + GAP_S, "n2", GAP_S, GAP_S)


@pytest.mark.parametrize(("skew_s", "lead_s"), [(SAME_TIME_S, None), (SAME_TIME_S + 1, 94), (-SAME_TIME_S - 1, 106)])
def test_the_planner_keeps_the_countdown_in_step_with_its_clock(skew_s, lead_s):
    assert Bench(skew_s=skew_s).step(0.0).due == (lead_s and PLAN._replace(order=2, lead_s=lead_s))


@pytest.mark.parametrize("due", [resignation(PLAN), PLAN._replace(member="gone")])
def test_a_planner_is_replaced_in_turn(due):
    bench = Bench("n2", due, skew_s=30)
    assert bench.step(0.0) == Step(pause_s=TURN_S)
    assert bench.step(TURN_S).due == Due(due.order + 1, AT, "n2", GAP_S, 60)


def test_due_times_while_no_member_was_running_are_excused_and_share_the_latest_run():
    bench = Bench(skew_s=1000, catches_up=True)
    due = bench.step(140.0).due
    assert (due.at, due.late_s, due.excused_s) == (AT, 1040, 1000)
    bench.put(140.0, due=due)
    assert bench.step(140.0) == Step(event=due_event("backup", AT + 3 * GAP_S))


def test_an_edit_of_the_schedule_moves_a_future_run_and_keeps_one_that_is_due():
    due = PLAN._replace(at=AT + 60, lead_s=160)
    assert Bench(due=due).step(159.0).due.at == AT + GAP_S
    assert Bench(due=due).step(160.0) == Step(event=due_event("backup", AT + 60))


@pytest.mark.parametrize(("started", "skipped", "attempt"), [(2, 2, 0), (100, CORRECTION_S // GAP_S, 2)])
def test_a_plan_skips_the_next_due_times_that_have_had_a_start(started, skipped, attempt):
    bench = Bench()
    bench.note_started(*range(AT, AT + started * GAP_S, GAP_S))
    due = bench.step(0.0).due
    assert (due.at, due.attempt) == (AT + skipped * GAP_S, attempt)


def test_a_member_with_another_time_follows_the_countdown_while_the_planner_reboots():
    live = ["n1", "n2"]
    bench = Bench("n2", live=live, skew_s=-1800, catches_up=True)
    assert bench.step(0.0) == Step(pause_s=100.0)
    live.remove("n1")
    assert bench.step(100.0) == RUN and bench.step(PLANNER_AWAY_S - 1).event
    assert bench.step(PLANNER_AWAY_S).due.member == "n2"


@pytest.mark.parametrize("status", ["failed", "left"])
def test_an_open_run_holds_the_next_one_back_until_its_member_has_been_away_for_a_while(status):
    bench = Bench()
    bench.put(0.0, start=Start(1, AT - GAP_S, "n2"))
    assert bench.step(150.0) == Step(pause_s=inf)
    bench.records["n2"] = SimpleNamespace(status=status, since=150.0)
    assert (bench.step(149.0 + RUNNER_AWAY_S), bench.step(150.0 + RUNNER_AWAY_S)) == (Step(pause_s=inf), RUN)


def test_a_waiting_run_is_outdated_by_a_later_plan_or_an_open_run_unless_a_member_has_sent_its_event():
    bench = Bench()
    passed = due_event("backup", AT - GAP_S)
    events = due_event("backup", AT), passed, replace(passed, attempt=1), replace(passed, ltime=7)

    def outdated(earliest=0):
        return [is_outdated(bench, "backup", event, earliest, 100.0) for event in events]

    assert outdated() == outdated(AT) == [False, True, False, False]
    assert outdated(AT + GAP_S) == [True, True, False, False]
    bench.put(0.0, start=Start(1, AT, "n2"))
    assert outdated() == [True, True, True, False]
    bench.put(0.0, success=Result(1, AT, "n2"))
    assert outdated() == [False, True, False, False]


def test_a_run_starts_until_the_grace_is_over_and_is_then_skipped():
    bench = Bench()
    bench.put(0.0, start=Start(7, AT - GAP_S, "n2"), success=Result(7, AT - GAP_S, "n2"))
    assert bench.step(100.0 + GRACE_S) == RUN
    step = bench.step(101.0 + GRACE_S)
    assert (step.event, step.due.at, step.skip) == (None, AT + GAP_S, Skip(7, AT, 0, "n1"))
    assert Bench(catches_up=True).step(101.0 + GRACE_S) == RUN


def test_a_skip_lasts_until_a_later_start_even_one_that_was_not_known():
    state = JobState(start=Start(7), skip=Skip(7, AT))
    assert state.has_skipped and JobState(skip=Skip(0, AT)).has_skipped
    assert not state._replace(start=Start(8)).has_skipped and not JobState().has_skipped


def test_only_the_planner_moves_a_due_time_that_is_ahead():
    other_tzdata = PLAN._replace(at=AT + 60, lead_s=160)
    bench = Bench("n2", other_tzdata)
    assert (bench.step(0.0), bench.step(2 * TURN_S)) == (Step(pause_s=160.0), Step(pause_s=160.0 - 2 * TURN_S))
    assert Bench("n1", other_tzdata).step(0.0).due.at == AT
