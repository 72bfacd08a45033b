"""Jobs with a schedule, in clusters of daemons in virtual time. The time 0 is 08:00 UTC on a Friday."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from unittest.mock import patch

import pytest
import trio

from gossipd.core.jobs.failed_runs import Occasion
from gossipd.core.jobs.plan import PLANNER_AWAY_S, RUNNER_AWAY_S, TURN_S, TURNS_MAX, Planner
from gossipd.core.jobs.states import EXCUSE_MAX_S
from gossipd.core.jobs.table import JobState
from gossipd.daemon.handlers.jobs import keeper
from gossipd.daemon.handlers.jobs.keeper import AUTHOR_AWAY_S
from gossipd.daemon.handlers.jobs.scheduler import COMPARED_TIMES, DIFFERENCE_S, JOINING_S, JUMP_S, PAUSE_S, TICK_S
from gossipd.daemon.handlers.launch.process import ProcessResult
from gossipd.model.health.jobs import GRACE_S
from gossipd.model.members.shutdowns import Shutdown, ShutdownState
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import EPOCH, MAIL, job, job_cluster, scheduled
from tests.support.slow import sized
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

MISSED = "Trouble: n1: the job backup has not started at its due time"
SUCCEEDED = "All clear: the job backup has succeeded on n{}".format
DAY_S = 86400
YEAR_S = 365 * DAY_S
EVERY_MINUTE = scheduled("* * * * * UTC")
EVERY_OTHER_MINUTE = scheduled("*/2 * * * * UTC")
DAILY = scheduled("1 8 * * * UTC")
CATCHING_UP = scheduled("1 8 * * * UTC", catch_up=True)


def starts(cluster):
    """Return the second in which each run has started."""
    return [int(run.start + 0.01) for run in cluster.runs("backup")]


def minutes(cluster):
    return [second // 60 for second in starts(cluster)]


def due_times(cluster):
    """Return the due time in each run's payload, in seconds since the time 0."""
    return [datetime.fromisoformat(run.stdin.decode().strip()).timestamp() - EPOCH for run in cluster.runs("backup")]


def runners(cluster):
    runs = ((run, process) for process in cluster.processes for run in process.launcher.runs if run.script == "backup")
    return [process.engine.node.name for _, process in sorted(runs, key=lambda pair: pair[0].start)]


def state_on(cluster, number):
    return cluster.live[number].engine.node.jobs.get("backup", trio.current_time())


def faults(cluster, number):
    return [one.reason for one in cluster.live[number].engine.faults.troubles()]


def skip_to(time):
    """Jump over an idle stretch, in which all daemons seem to stall."""
    trio.lowlevel.current_clock().jump(time - trio.current_time())


# Clocks


@pytest.mark.parametrize("skews", [{}, {1: -25, 2: 20, 3: 60}, {1: 25, 2: -200, 3: 7200}])
@in_virtual_time
async def test_each_due_time_has_one_run_by_the_clock_of_the_planner(tmp_path, skews):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3, skews=skews) as cluster:
        skew_s = skews.get(int(state_on(cluster, 3).due.member[1:]), 0)
        await trio.sleep_until(400)
        dues = due_times(cluster)
        assert len(dues) >= 3 and dues == [dues[0] + 120 * index for index in range(len(dues))]
        assert starts(cluster) == [due - skew_s for due in dues]
        assert set(runners(cluster)) == {"n1"} and not cluster.subjects()


@pytest.mark.parametrize(
    ("fields", "start", "expected", "following"),
    [
        ("30 2 * * *", "2027-03-28T01:59+01", [60], "2027-03-29T02:30+02"),
        ("1 2 * * *", "2027-10-31T02:00+02", [60], "2027-11-01T02:01+01"),
        ("1 * * * *", "2027-10-31T02:00+02", [60, 3660], "2027-10-31T03:01+01"),
        ("30 4 * * 1-5", "2027-01-09T04:29+01", [], "2027-01-11T04:30+01"),
    ],
)
@in_virtual_time
async def test_a_skipped_or_repeated_time_has_one_run_and_a_weekend_none(tmp_path, fields, start, expected, following):
    skews = dict.fromkeys((1, 2), int(datetime.fromisoformat(start).timestamp()) - EPOCH)
    async with job_cluster(tmp_path, scheduled(f"{fields} Europe/Berlin"), size=2, skews=skews) as cluster:
        await trio.sleep_until(90)
        skip_to(3640)
        await trio.sleep(GRACE_S + 60)
        assert (starts(cluster), cluster.subjects()) == (expected, [])
        assert cluster.record(2)["NextRun"] == datetime.fromisoformat(following).timestamp()


@pytest.mark.parametrize("step_s", [YEAR_S + 45, -3645])
@pytest.mark.parametrize("role", ["planner", "other", "observer"])
@in_virtual_time
async def test_one_clock_that_steps_away_and_back_changes_nothing(tmp_path, role, step_s):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3) as cluster:
        planner = int(state_on(cluster, 3).due.member[1:])
        number = {"planner": planner, "other": 3 - planner, "observer": 3}[role]
        cluster.step_clocks(step_s, number)
        await trio.sleep_until(250)
        cluster.step_clocks(-step_s, number)
        await trio.sleep_until(370)
        assert starts(cluster) == due_times(cluster) == [120, 240, 360] and not cluster.subjects()


@pytest.mark.parametrize("skew_s", [YEAR_S, -3600])
@in_virtual_time
async def test_the_job_continues_when_a_planner_with_a_wrong_clock_is_gone(tmp_path, skew_s):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, candidates=1, size=3, skews={1: skew_s}) as cluster:
        cluster.reload(2, MAIL, EVERY_OTHER_MINUTE)
        await trio.sleep_until(130)
        await cluster.kill(1)
        await trio.sleep_until(PLANNER_AWAY_S + 370)
        by_countdown = [skew_s + at for at in range(120, 840, 120)]
        late = [720] if skew_s < 0 else []  # By the right clock, that due time has had no run.
        assert due_times(cluster) == [*by_countdown, *late, 840, 960] and not cluster.subjects()


@in_virtual_time
async def test_the_only_member_with_the_job_follows_its_clock_ahead_and_back(tmp_path):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, candidates=1, size=2) as cluster:
        cluster.step_clocks(YEAR_S, 1)
        await trio.sleep_until(130)
        cluster.step_clocks(-YEAR_S, 1)
        await trio.sleep_until(370)
        # The first run is a late one, because a step ahead looks the same as a suspension.
        assert (due_times(cluster), cluster.subjects()) == ([YEAR_S, YEAR_S + 120, 240, 360], [])


@pytest.mark.parametrize("skew_s", [YEAR_S, -YEAR_S])
@in_virtual_time
async def test_a_planner_that_boots_with_a_wrong_clock_loses_no_run_once_that_is_set(tmp_path, skew_s):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3) as cluster:
        await trio.sleep_until(130)
        await cluster.kill(1)
        cluster.step_clocks(skew_s, 1)
        cluster.boot(1)
        await trio.sleep(20)
        cluster.step_clocks(-skew_s, 1)
        await trio.sleep_until(370)
        assert [due for due in due_times(cluster) if due < DAY_S] == [120, 240, 360]
        assert len(starts(cluster)) <= 4 and not cluster.subjects()


@in_virtual_time
async def test_clocks_that_all_step_back_repeat_nothing(tmp_path):
    async with job_cluster(tmp_path, EVERY_MINUTE, size=3) as cluster:
        await trio.sleep_until(130)
        cluster.step_clocks(-125)
        await trio.sleep_until(320)
        assert (due_times(cluster), starts(cluster), cluster.subjects()) == ([60, 120, 180], [60, 120, 305], [])


@pytest.mark.parametrize(("step_s", "pause_s"), [(JUMP_S - 1, 0), (JUMP_S + 1, JUMP_S)])
@in_virtual_time
async def test_a_member_pauses_only_after_a_large_step_of_its_clock(tmp_path, step_s, pause_s):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        await trio.sleep_until(40)
        cluster.step_clocks(step_s)
        await trio.sleep(60)
        (start,) = starts(cluster)
        assert 0 <= start - 40 - pause_s <= TICK_S + 1


# Absences


@pytest.mark.parametrize("cause", ["off", "suspended"])
@in_virtual_time
async def test_due_times_while_all_were_away_share_one_late_run_without_an_alert(tmp_path, cause):
    async with job_cluster(tmp_path, scheduled("0 9 * * * UTC", catch_up=True), size=3) as cluster:
        if cause == "off":
            await cluster.kill(1, 2, 3)
        cluster.step_clocks(3 * DAY_S)
        if cause == "off":
            cluster.boot(3, 2, 1)
        await trio.sleep(2 * GRACE_S)
        assert (due_times(cluster), cluster.subjects()) == ([2 * DAY_S + 3600], [])
        assert cluster.record(3)["NextRun"] == EPOCH + 3 * DAY_S + 3600


@pytest.mark.parametrize("at_s", sized([59.9, 60.01, 63], [50, 58, 59.9, 60.01, 60.3, 63]))
@in_virtual_time
async def test_a_restart_of_all_around_the_due_time_neither_loses_nor_repeats_the_run(tmp_path, at_s):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        cluster.scripts["backup"] = Script(0.0)  # The fake launcher keeps no result for the next daemon.
        await trio.sleep_until(at_s)
        async with trio.open_nursery() as nursery:
            for number in 1, 2, 3:
                nursery.start_soon(cluster.stop, number, StopKind.DAEMON)
        await trio.sleep(15)
        cluster.boot(2, 3, 1)
        await trio.sleep(GRACE_S + 30)
        assert (due_times(cluster), cluster.subjects(), cluster.states()) == ([60], [], {"succeeded"})


@pytest.mark.parametrize("is_erased", [False, True])
@in_virtual_time
async def test_a_member_that_returns_repeats_nothing(tmp_path, is_erased):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3) as cluster:
        await cluster.kill(1)
        await trio.sleep_until(250)
        if is_erased:
            cluster.erase(1)
        cluster.boot(1)
        await trio.sleep_until(370)
        assert (starts(cluster), runners(cluster), cluster.subjects()) == ([120, 240, 360], ["n2", "n2", "n1"], [])


@in_virtual_time
async def test_a_member_that_starts_alone_waits_a_while_for_the_cluster(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        await cluster.kill(1, 2, 3)
        await trio.sleep_until(100)
        cluster.boot(1)
        await trio.sleep(JOINING_S + 10)
        assert starts(cluster) == [100 + JOINING_S]


@pytest.mark.parametrize("size", [2, 3])
@in_virtual_time
async def test_the_second_member_takes_over_from_one_that_dies_just_before_the_due_time(tmp_path, size):
    async with job_cluster(tmp_path, DAILY, size=size) as cluster:
        await trio.sleep_until(59)
        await cluster.kill(1)
        await trio.sleep(GRACE_S + 30)
        assert (runners(cluster), cluster.subjects()) == (["n2"], []) and starts(cluster)[0] <= 60 + 3 * TURN_S


@pytest.mark.parametrize(("size", "fate"), [(3, "killed"), (2, "killed"), (3, "stopped")])
@in_virtual_time
async def test_the_run_of_a_departed_member_holds_the_next_one_back_only_briefly(tmp_path, size, fate):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=size) as cluster:
        cluster.scripts["backup"] = Script(3600)
        await trio.sleep_until(225)
        cluster.scripts["backup"] = Script(1)
        await (cluster.kill(1) if fate == "killed" else cluster.stop(1, StopKind.DAEMON))
        await trio.sleep_until(370)
        assert (due_times(cluster), runners(cluster)) == ([120, 240, 360], ["n1", "n2", "n2"])
        assert 225 + RUNNER_AWAY_S <= starts(cluster)[1] < 240 + 60
        assert cluster.states() == {"succeeded"}


@in_virtual_time
async def test_a_job_whose_members_are_all_gone_is_reported_and_runs_when_one_returns(tmp_path):
    async with job_cluster(tmp_path, CATCHING_UP) as cluster:
        await cluster.kill(1, 2)
        await trio.sleep_until(60 + GRACE_S + 40)
        assert cluster.states() == {"no member"} and len(cluster.subjects()) == 1
        cluster.boot(2)
        await trio.sleep(100)
        (_, all_clear) = cluster.subjects()
        assert due_times(cluster) == [60] and all_clear.startswith(SUCCEEDED(2))


# Misses


@in_virtual_time
async def test_a_long_run_delays_the_next_one_which_is_missed_meanwhile(tmp_path):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=3) as cluster:
        cluster.scripts["backup"] = Script(280)
        await trio.sleep_until(240 + GRACE_S - 1)
        assert cluster.states() == {"running"}
        cluster.scripts["backup"] = Script(1)
        await trio.sleep(2)
        assert cluster.states() == {"missed"}
        await trio.sleep_until(490)
        assert (starts(cluster), due_times(cluster)) == ([120, 400, 480], [120, 360, 480])
        assert cluster.subjects() == [f"{MISSED}; a run is still in progress on n1", SUCCEEDED(1)]


@in_virtual_time
async def test_a_dismissed_miss_is_reported_again_at_the_next_due_time(tmp_path):
    async with job_cluster(tmp_path, scheduled("1-59/4 * * * * UTC"), candidates=1, size=2) as cluster:
        cluster.stop_schedulers(1)
        await trio.sleep_until(60 + GRACE_S + 30)
        assert cluster.subjects() == [MISSED] and await cluster.dismiss(2) == ["backup"]
        await trio.sleep_until(300 + GRACE_S - 1)
        assert cluster.states() == {"dismissed"}
        await trio.sleep(60)
        assert cluster.states() == {"missed"}
        assert len(cluster.subjects()) == 3 and "dismissed" in cluster.subjects()[1]
        assert "has not started at its due time" in cluster.subjects()[2]


@in_virtual_time
async def test_a_dismissed_miss_of_a_friday_does_not_hide_that_of_the_tuesday(tmp_path):
    async with job_cluster(tmp_path, scheduled("1 8 * * 1-5 UTC"), candidates=1, size=2) as cluster:
        cluster.stop_schedulers(1)
        await trio.sleep_until(300)
        skip_to(3 * DAY_S + 3600)
        await trio.sleep(GRACE_S + 30)
        assert await cluster.dismiss(2) == ["backup"]
        skip_to(3 * DAY_S + EXCUSE_MAX_S)
        await trio.sleep(60 + GRACE_S - 1)
        assert cluster.states() == {"dismissed"}
        await trio.sleep(30)
        assert cluster.states() == {"missed"}


@pytest.mark.parametrize("split_s", sized([145, 200], [60, 130, 145, 150, 160, 200, 400]))
@in_virtual_time
async def test_observers_that_are_cut_off_report_no_miss_even_just_after_the_split(tmp_path, split_s):
    """Of several observers, one may learn that the members are back before it learns of their run."""
    async with job_cluster(tmp_path, DAILY, size=5) as cluster:
        cluster.split(3, 4, 5)
        for second in range(split_s + 100):
            if second == split_s:
                cluster.split()
            await trio.sleep(1)
            assert "missed" not in cluster.states()
        assert cluster.states() == {"succeeded"} and starts(cluster) == [60]
        assert not any("due time" in mail["text"] for mail in cluster.mails())


@in_virtual_time
async def test_an_observer_that_has_stalled_through_a_run_reports_no_miss(tmp_path):
    async with job_cluster(tmp_path, CATCHING_UP, size=3) as cluster:
        # All members stall, and the first two continue just before the observer.
        skip_to(60 + 2 * GRACE_S)
        cluster.split(3)
        await trio.sleep(2)
        cluster.split()
        assert cluster.record(3)["Started"] == 0 < cluster.record(1)["Started"]
        for _ in range(int(GRACE_S) + 30):
            assert "missed" not in cluster.states()
            await trio.sleep(1)
        assert (due_times(cluster), cluster.subjects(), cluster.states()) == ([60], [], {"succeeded"})


# Edits


@in_virtual_time
async def test_the_last_edit_applies_to_all_and_a_member_without_it_is_a_fault_after_a_while(tmp_path):
    edited = scheduled("*/7 * * * * UTC")
    async with job_cluster(tmp_path, scheduled(), size=2) as cluster:
        cluster.reload(1, MAIL, scheduled("*/6 * * * * UTC"))
        await trio.sleep(5)
        cluster.reload(2, MAIL, edited)
        await trio.sleep(5)
        await cluster.stop(1, StopKind.DAEMON)  # A restart is no edit.
        cluster.boot(1)
        await trio.sleep(DIFFERENCE_S - 1)
        assert (starts(cluster), runners(cluster), faults(cluster, 1)) == ([420], ["n1"], [])
        await trio.sleep(30)
        assert faults(cluster, 1) == [
            'the job backup follows the schedule "*/7 * * * * UTC" of n2, not "*/6 * * * * UTC"'
        ]
        assert not faults(cluster, 2)
        cluster.reload(1, MAIL, edited)
        await trio.sleep(1)
        assert not faults(cluster, 1)


@pytest.mark.parametrize(
    ("other", "is_fault"),
    [
        ("0 0-23 * * * Asia/Tokyo", False),
        (f"0 9-{8 + COMPARED_TIMES} * * * UTC", False),
        (f"0 9-{7 + COMPARED_TIMES} * * * UTC", True),
    ],
)
@in_virtual_time
async def test_schedules_with_the_same_next_due_times_count_as_one(tmp_path, other, is_fault):
    async with job_cluster(tmp_path, scheduled("0 * * * * UTC"), size=2) as cluster:
        cluster.reload(2, MAIL, scheduled(other))
        await trio.sleep(5)
        skip_to(30 + DIFFERENCE_S)
        await trio.sleep(2 * TICK_S)
        assert bool(faults(cluster, 1)) == is_fault


@in_virtual_time
async def test_a_member_that_cannot_follow_the_schedule_starts_nothing_and_is_a_fault(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=2) as cluster:
        cluster.stop_schedulers(2)  # This and the patch stand for a member that has the time zone.
        with patch.object(keeper, "schedule_fault", lambda handler, wall_time: None):
            cluster.reload(2, MAIL, scheduled("1 8 * * * Nowhere/Town"))
            await trio.sleep_until(90)
        skip_to(30 + DIFFERENCE_S)
        await trio.sleep(2 * TICK_S)
        assert not starts(cluster) and "Nowhere/Town" in faults(cluster, 1)[0]


@pytest.mark.parametrize("lacking", [1, 2])
@in_virtual_time
async def test_a_member_that_lacks_its_zone_leaves_the_schedule_and_the_runs_to_the_others(tmp_path, lacking):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=2) as cluster:
        await trio.sleep_until(130)
        cluster.reload(lacking, MAIL, scheduled("*/2 * * * * Nowhere/Town"))
        await trio.sleep_until(470)
        assert due_times(cluster) == [120, 240, 360] and runners(cluster)[1:] == [f"n{3 - lacking}"] * 2
        assert state_on(cluster, lacking).schedule.text == EVERY_OTHER_MINUTE.schedule
        assert faults(cluster, lacking) == ["cannot follow the schedule of the job backup"]
        cluster.reload(lacking, MAIL, EVERY_OTHER_MINUTE)
        await trio.sleep(1)
        assert faults(cluster, 1) == faults(cluster, 2) == []


@pytest.mark.parametrize("is_edited", [False, True])
@in_virtual_time
async def test_a_new_member_follows_the_schedule_of_the_cluster(tmp_path, is_edited):
    wanted = scheduled("3 8 * * * UTC")
    async with job_cluster(tmp_path, scheduled() if is_edited else wanted, size=2) as cluster:
        for number in 1, 2:
            cluster.reload(number, MAIL, wanted)
        await trio.sleep(5)
        cluster.handlers[3] = (MAIL, scheduled("3 8 * * * Europe/Berlin"))
        cluster.boot(3)
        await trio.sleep(DIFFERENCE_S + 30)
        assert starts(cluster) == [180]
        assert [bool(faults(cluster, number)) for number in (1, 2, 3)] == [False, False, True]


@in_virtual_time
async def test_a_planner_that_loses_its_schedule_leaves_the_plan_to_another_member(tmp_path):
    async with job_cluster(tmp_path, scheduled("0 9 * * * UTC"), size=2) as cluster:
        cluster.reload(int(state_on(cluster, 1).due.member[1:]), MAIL, job())
        await trio.sleep(30)
        await cluster.kill(1, 2)
        cluster.step_clocks(3400)  # No countdown runs while all members are off.
        cluster.boot(1, 2)
        await trio.sleep_until(200 + TURN_S + 1)
        assert due_times(cluster) == [3600]


@in_virtual_time
async def test_members_that_replace_the_others_bring_their_own_schedule(tmp_path):
    async with job_cluster(tmp_path, scheduled(), candidates=1, size=3) as cluster:
        await cluster.stop(1, StopKind.NONE)
        cluster.reload(2, MAIL, EVERY_OTHER_MINUTE)
        await trio.sleep_until(310)
        assert (starts(cluster), cluster.subjects(), cluster.record(3)["Schedule"]) == ([120, 240], [], "*/2 * * * *")


@pytest.mark.parametrize("remains", [(), (job(),)], ids=["job", "schedule"])
@in_virtual_time
async def test_what_is_removed_and_added_much_later_starts_no_stale_run(tmp_path, remains):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        for number in 1, 2:
            cluster.reload(number, MAIL, *remains)
        await trio.sleep_until(90)
        skip_to(3 * DAY_S - 120)
        await trio.sleep(10)
        for number in 2, 1:
            cluster.reload(number, MAIL, DAILY)
        await trio.sleep_until(3 * DAY_S + 70)
        assert starts(cluster) == due_times(cluster) == [3 * DAY_S + 60] and not cluster.subjects()


# The choice of the member


@in_virtual_time
async def test_a_first_member_without_the_schedule_is_passed_over(tmp_path):
    async with job_cluster(tmp_path, job(), size=3) as cluster:
        cluster.reload(2, MAIL, EVERY_MINUTE)
        await trio.sleep_until(140)
        assert (starts(cluster), runners(cluster)) == ([60 + TURN_S, 120 + TURN_S], ["n2", "n2"])
        assert not cluster.subjects()


def spare(cluster, number, cause):
    engine = cluster.live[number].engine
    if cause == "drain":
        engine.run_in_core(partial(engine.node.host.local_node.replace_managed_tags, {**engine.tags, "drain": "yes"}))
    else:
        engine.node.host.rolling_runs.pending_shutdown = lambda: Shutdown(ShutdownState.SCHEDULED, EPOCH + 300)


@pytest.mark.parametrize("cause", ["drain", "shutdown"])
@in_virtual_time
async def test_a_member_in_maintenance_runs_the_job_only_if_no_other_can(tmp_path, cause):
    async with job_cluster(tmp_path, EVERY_MINUTE, size=3) as cluster:
        spare(cluster, 1, cause)
        await trio.sleep_until(80)
        spare(cluster, 2, cause)
        await trio.sleep_until(140)
        await cluster.stop(2)
        await trio.sleep_until(200)
        assert (starts(cluster), runners(cluster), cluster.subjects()) == ([60, 120, 180], ["n2", "n1", "n1"], [])


@in_virtual_time
async def test_members_beyond_the_last_turn_act_together_and_start_one_run(tmp_path):
    size = TURNS_MAX + 3
    async with job_cluster(tmp_path, DAILY, candidates=size, size=size) as cluster:
        for number in range(1, size - 1):
            cluster.stop_schedulers(number)
        await trio.sleep_until(60 + GRACE_S + 20)
        (start,) = starts(cluster)
        assert 0 <= start - 60 - TURNS_MAX * TURN_S < TURN_S
        assert (cluster.states(), cluster.subjects()) == ({"succeeded"}, [])


@in_virtual_time
async def test_a_flood_of_changes_causes_a_limited_number_of_reviews(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        table = cluster.live[1].engine.node.jobs
        with patch.object(Planner, "step", autospec=True, side_effect=Planner.step) as step:
            for _ in range(200):
                due = state_on(cluster, 1).due
                table.merge("backup", JobState(due=due._replace(order=due.order + 1)), trio.current_time())
                await trio.sleep(PAUSE_S / 10)
        assert 18 <= step.call_count <= 21


@in_virtual_time
async def test_a_due_time_that_a_wrong_clock_has_run_a_day_early_runs_when_it_comes(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=1) as cluster:
        await trio.sleep_until(70)
        for step_s in DAY_S, -DAY_S, DAY_S - 400:
            cluster.step_clocks(step_s)
            await trio.sleep(60)
        assert due_times(cluster) == [60, DAY_S + 60]
        await trio.sleep_until(600)
        assert due_times(cluster) == [60, DAY_S + 60, DAY_S + 60] and starts(cluster)[-1] == 460


@in_virtual_time
async def test_a_removal_on_one_member_keeps_a_run_that_waits(tmp_path):
    async with job_cluster(tmp_path, scheduled(catch_up=True), size=2) as cluster:
        cluster.scripts["backup"] = Script(480)
        await trio.sleep_until(750)
        cluster.reload(2, MAIL)
        await trio.sleep_until(800)
        assert due_times(cluster) == [300, 600]


@in_virtual_time
async def test_the_result_of_a_run_from_before_a_restart_counts_after_the_job_is_removed_there(tmp_path):
    async with job_cluster(tmp_path, EVERY_OTHER_MINUTE, size=2) as cluster:
        cluster.scripts["backup"] = Script(100)
        await trio.sleep_until(130)
        token = cluster.live[1].dispatcher.jobs.of(EVERY_OTHER_MINUTE).new_token(Occasion())

        async def resume(report, guard):
            report(token, None)
            await trio.sleep_until(220)
            report(token, ProcessResult(0, b"", 100, False, 0))

        await cluster.kill(1)
        cluster.boot(1)
        cluster.live[1].launcher.resume_queries = resume
        await trio.sleep(20)
        cluster.reload(1, MAIL)
        await trio.sleep_until(250)
        assert runners(cluster) == ["n1", "n2"] and cluster.record(2)["SucceededOn"] == "n1"


@in_virtual_time
async def test_a_retired_job_owes_no_run_to_a_new_member(tmp_path):
    async with job_cluster(tmp_path, DAILY, candidates=1, size=2) as cluster:
        cluster.reload(1, MAIL)
        await trio.sleep_until(300)
        cluster.handlers[3] = (MAIL, DAILY)
        cluster.boot(3)
        await trio.sleep(60)
        assert not starts(cluster) and cluster.record(2)["NextRun"] == EPOCH + DAY_S + 60


@in_virtual_time
async def test_a_member_without_the_schedule_does_not_end_the_miss_of_one_that_is_away(tmp_path):
    async with job_cluster(tmp_path, job(), size=2) as cluster:
        cluster.reload(2, MAIL, EVERY_OTHER_MINUTE)
        await trio.sleep(5)
        await cluster.stop(2)
        await trio.sleep(AUTHOR_AWAY_S + 60)
        assert cluster.states() == {"missed"}


@in_virtual_time
async def test_a_member_that_was_away_leaves_a_repetition_to_one_that_has_the_payload(tmp_path):
    async with job_cluster(tmp_path, DAILY, size=3) as cluster:
        await cluster.stop(1, StopKind.REBOOT)
        await trio.sleep_until(80)
        cluster.boot(1)
        await trio.sleep(20)
        await cluster.run_job(3)
        await trio.sleep(1)
        assert due_times(cluster) == [60, 60]


@in_virtual_time
async def test_a_member_that_replaces_the_others_can_repeat_the_last_due_time(tmp_path):
    async with job_cluster(tmp_path, DAILY, candidates=1, size=2) as cluster:
        await trio.sleep_until(80)
        await cluster.stop(1, StopKind.NONE)
        cluster.reload(2, MAIL, DAILY)
        await trio.sleep(10)
        assert await cluster.run_job(2) == ("n2", True)
        await trio.sleep(1)
        assert due_times(cluster) == [60, 60]


@in_virtual_time
async def test_a_job_without_members_is_removed_only_by_its_name(tmp_path):
    async with job_cluster(tmp_path, scheduled("10 8 * * * UTC"), size=3) as cluster:
        await cluster.kill(1, 2)
        await trio.sleep(400)
        assert (await cluster.dismiss(3, ""), cluster.states()) == ([], {"no member"})
        await trio.sleep_until(700)
        cluster.boot(1)
        await trio.sleep(JOINING_S + 10)
        assert due_times(cluster) == [600]
