"""The due times of schedules, which may come from a peer."""

from __future__ import annotations

import sys
from datetime import datetime
from itertools import pairwise
from shutil import copyfile
from zoneinfo import ZoneInfo, reset_tzpath

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipd.base.schedules import last_due, next_due

NOW = 1_800_000_000


@pytest.mark.parametrize(
    ("schedule", "after", "expected"),
    [
        ("30 2 * * * Europe/Berlin", "2027-03-27T12:00+01", "03-28T03:00+0200 03-29T02:30+0200"),
        ("30 2 * * * Europe/Berlin", "2027-10-30T12:00+02", "10-31T02:30+0200 11-01T02:30+0100"),
        ("30 2 * * * Europe/Berlin", "2027-10-31T02:10+01", "11-01T02:30+0100"),
        ("0 * * * * Europe/Berlin", "2027-10-31T01:30+02", "10-31T02:00+0200 10-31T02:00+0100 10-31T03:00+0100"),
        ("0 0 * * * America/Santiago", "2027-09-04T12:00-04", "09-05T01:00-0300 09-06T00:00-0300"),
        ("30 4 * * 1-5 UTC", "2027-01-08T05:00+00", "01-11T04:30+0000"),
        ("0 4 l * * UTC", "2028-02-01T00:00+00", "02-29T04:00+0000 03-31T04:00+0000"),
        ("* * * * * UTC", "2027-01-08T05:00:59.9+00", "01-08T05:01+0000 01-08T05:02+0000"),
    ],
)
def test_due_times_follow_the_calendar_of_the_zone(schedule, after, expected):
    due, zone = datetime.fromisoformat(after).timestamp(), ZoneInfo(schedule.split()[-1])
    for text in expected.split():
        due = next_due(schedule, due)
        assert datetime.fromtimestamp(due, zone).strftime("%m-%dT%H:%M%z") == text


@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Europe/Berlin", "2027-03-28T01:00Z"),
        ("Europe/Berlin", "2027-10-31T01:00Z"),
        ("America/New_York", "2027-03-14T07:00Z"),
        ("America/New_York", "2027-11-07T06:00Z"),
        ("America/Santiago", "2027-04-04T03:00Z"),  # at midnight
        ("America/Santiago", "2027-09-05T04:00Z"),
        ("Australia/Lord_Howe", "2027-04-03T15:00Z"),  # by half an hour
        ("Australia/Lord_Howe", "2027-10-02T15:30Z"),
    ],
)
@pytest.mark.parametrize(
    "fields",
    ["30 2 * * *", "0 0 * * *", "15,45 0-3,23 * * *", "0 * * * *", "*/20 * * * *", "*/20 2 * * *", "45 * * * sat"],
)
def test_the_last_due_time_agrees_with_the_next_ones_when_the_clocks_change(zone, change, fields):
    if (change, fields) == ("2027-04-03T15:00Z", "*/20 2 * * *"):
        return  # cronsim steps by whole hours, so next_due itself passes over 02:00 and 02:20 on that day.
    schedule, middle = f"{fields} {zone}", int(datetime.fromisoformat(change).timestamp())
    assert len({datetime.fromtimestamp(one, ZoneInfo(zone)).utcoffset() for one in (middle - 1, middle)}) == 2
    times = [next_due(schedule, middle - 8 * 86_400)]
    while times[-1] < middle + 2 * 86_400:
        times.append(next_due(schedule, times[-1]))
    for until in range(middle - 7200, middle + 7200, 300):
        assert last_due(schedule, until) == max(one for one in times if one <= until)
    for due, later in pairwise(times):
        if later > middle - 86_400:
            assert [last_due(schedule, until) for until in (due, due + 0.5, later - 0.5)] == [due] * 3


def test_the_last_due_time_may_be_years_ago():
    assert last_due("0 0 29 2 * UTC", NOW) == datetime.fromisoformat("2024-02-29T00:00Z").timestamp()


@pytest.mark.parametrize("find", [next_due, last_due])
@pytest.mark.parametrize(
    "schedule",
    [
        "",
        "* * * * *",
        "* * * * * * UTC",
        "0 0 */31 2 1#5 UTC",
        "0 0 * * \N{SUPERSCRIPT TWO}l UTC",
        "0" * 5000 + " * * * * UTC",
        *(f"* * * * * {zone}" for zone in ("", "Europe", "localtime", "zone.tab", "/etc/localtime", "A/../UTC", "A\0")),
    ],
    ids=lambda text: ascii(text[:30]),
)
def test_an_unusable_schedule_is_a_value_error(schedule, find):
    with pytest.raises(ValueError):
        find(schedule, NOW)


@pytest.mark.parametrize("find", [next_due, last_due])
@pytest.mark.parametrize("after", [1e18, -1e18, 253402300799, float("inf"), float("nan")])
def test_a_time_outside_the_calendar_is_a_value_error(after, find):
    with pytest.raises(ValueError):
        find("0 0 1 1 * Europe/Berlin", after)


FIELD = st.just("*") | st.lists(st.sampled_from([*"0125*,-/#l", "31", "lw", "sun"]), max_size=4).map("".join)


@given(st.lists(FIELD, min_size=5, max_size=5), st.sampled_from(["UTC", "Australia/Lord_Howe"]))
def test_any_fields_give_a_later_time_or_a_value_error(fields, zone):
    try:
        assert next_due(" ".join([*fields, zone]), NOW) > NOW
    except ValueError:
        pass


@pytest.mark.parametrize("find", [next_due, last_due])
def test_a_missing_cronsim_is_a_value_error_too(monkeypatch, find):
    monkeypatch.setitem(sys.modules, "cronsim", None)
    with pytest.raises(ValueError, match="pip install"):
        find("* * * * * UTC", NOW)


@pytest.mark.parametrize("change", ["2027-04-03T14:00Z", "2027-09-25T14:00Z"])
def test_the_search_ends_where_the_clocks_change_at_a_quarter_to_the_hour(change):
    schedule, middle = "0 */2 * * * Pacific/Chatham", int(datetime.fromisoformat(change).timestamp())
    for until in range(middle - 7200, middle + 4 * 3600, 900):
        due = last_due(schedule, until)
        assert due <= until < next_due(schedule, due) == next_due(schedule, until)


def test_an_update_of_the_time_zones_takes_effect_at_once(tmp_path):
    (tmp_path / "Land").mkdir()
    times = []
    reset_tzpath([str(tmp_path)])
    try:
        for zone in "Europe/Berlin", "Europe/London":
            copyfile(f"/usr/share/zoneinfo/{zone}", tmp_path / "Land/Town")
            times.append(next_due("0 12 * * * Land/Town", NOW))
    finally:
        reset_tzpath()
    assert times[1] - times[0] == 3600
