"""The job table: its rows, its merge and its limits."""

from __future__ import annotations

from itertools import permutations

import pytest

from gossipd.core.jobs.table import (
    JOBS_MAX,
    JUST_NOW,
    ORDER_MAX,
    ROW_BYTES_MAX,
    SAME_TIME_S,
    SECONDS_MAX,
    Dismissal,
    Due,
    JobState,
    JobTable,
    Result,
    Setup,
    Start,
    encode_row,
    succeeded,
    time_of,
)

ACTIVE = JobState(Setup(1, "a", 1, 100))


def merged(*states, now=0.0):
    table = JobTable()
    table.merge_rows([encode_row("x", state) for state in states], 0.0)
    return table.get("x", now)


def test_the_format_of_a_row():
    state = ACTIVE._replace(start=Start(2, 3, "é\udc80", 4)).with_waited(5.9)
    assert encode_row("x", state) == '["x",[1,"a",1,100],[2,3,"é'.encode() + b'\x80",4],[],[],[],[0,"",5]]'
    assert merged(state) == state.with_waited(5)


def test_a_dismissal_does_not_cover_a_later_failure_in_any_order():
    changes = JobState(failure=Result(2)), JobState(dismissal=Dismissal(2)), JobState(failure=Result(3))
    assert not merged(*changes[:2]).has_failed
    assert all(merged(*order).has_failed for order in permutations(changes))


def test_a_late_success_ends_its_own_lost_run_but_no_later_failure():
    lost = JobState(start=Start(2), failure=Result(2))
    assert not merged(lost, succeeded(Result(2))).has_failed
    assert merged(lost, JobState(failure=Result(3)), succeeded(Result(2))).has_failed


def test_the_longest_wait_since_the_last_success_counts_while_the_job_exists():
    assert [merged(ACTIVE.with_waited(60), ACTIVE, now=now).is_overdue for now in (40, 41)] == [False, True]
    assert merged(ACTIVE.with_waited(60), succeeded(Result(2)), now=41).wait.waited_s == 41
    assert merged(ACTIVE.with_waited(60), JobState(Setup(2)), now=41).wait.waited_s == 60


@pytest.mark.parametrize(("waited_s", "off_s", "after_s"), [(90, 100, 90), (90, 101, 0), (101, 101, 101)])
def test_a_wait_begins_anew_after_a_pause_beyond_its_limit(waited_s, off_s, after_s):
    table = JobTable()
    table.merge_rows([encode_row("x", ACTIVE.with_waited(waited_s))], 0.0, off_s)
    assert table.get("x", 0.0).wait.waited_s == after_s


def test_a_full_table_makes_room_only_by_dropping_a_removed_job_for_an_active_one():
    table = JobTable()
    for number in range(JOBS_MAX):
        table.merge(f"j{number}", ACTIVE, 0.0)
    assert not table.merge("x", ACTIVE, 0.0)
    table.merge("j7", JobState(Setup(2)), 0.0)
    assert not table.merge("y", JobState(Setup(2)), 0.0) and table.merge("x", ACTIVE, 0.0)
    assert len(table.rows(0.0)) == JOBS_MAX and "j7" not in table


def test_values_are_limited_and_further_ones_ignored():
    table = JobTable()
    table.merge_rows(
        [b'["x",[1,"\\ud800",1,-5,"new"],[%d,%d],[],[],[],[],[],[],[],[],[],[],["new"]]' % (2**70, 2**70)], 0.0
    )
    assert table.get("x", 0.0) == JobState(Setup(1, "\ufffd", 1, 0), Start(ORDER_MAX, SECONDS_MAX))


@pytest.mark.parametrize(
    "row",
    [b"", b"{}", b'["X y",[1,"a",1]]', b'["x",[1.5]]', b'["x",[1,2]]', b'["x",[1]%b]' % (b" " * ROW_BYTES_MAX)],
    ids=len,
)
def test_an_invalid_row_is_skipped(row):
    table = JobTable()
    table.merge_rows([row, encode_row("y", ACTIVE)], 0.0)
    assert table.rows(0.0) == [encode_row("y", ACTIVE)]


def test_a_run_grows_older_during_a_suspension_but_nothing_is_waited_for():
    suspended = [5.0]
    table = JobTable(lambda: suspended[0])
    table.merge("x", ACTIVE._replace(start=Start(1, 1000, "a", 0, JUST_NOW), due=Due(1, 1060, lead_s=60)), 0.0)
    suspended[0] += 3600
    state = table.get("x", 10.0)
    assert (time_of(state.start, 9000.0), state.wait.waited_s, state.due.late_s) == (9000 - 3610, 10, -50)


@pytest.mark.parametrize(("step_s", "time"), [(SAME_TIME_S, 1000), (SAME_TIME_S + 1, 1006), (-100, 900)])
def test_a_recorded_time_counts_while_it_agrees_with_its_age(step_s, time):
    assert time_of(Result(1, 1000, age_s=JUST_NOW + 20), 1020 + step_s) == time


def test_the_age_of_a_stored_run_is_unknown_until_a_peer_sends_it():
    rows, table = [encode_row("x", JobState(success=Result(1, 1000, age_s=JUST_NOW + 20)))], JobTable()
    table.merge_rows(rows, 0.0, off_s=0.0)
    assert time_of(table.get("x", 0.0).success, 5000) == 1000
    table.listeners.append(pytest.fail)  # A greater age is no change.
    table.merge_rows(rows, 0.0)
    assert time_of(table.get("x", 0.0).success, 5000) == 4980
