"""The times of --since and --until."""

from __future__ import annotations

import time
from datetime import datetime
from types import SimpleNamespace

import pytest

from gossipd.base.text import rfc3339
from gossipd.ctl import journal
from gossipd.ctl.commands import running
from gossipd.ctl.silences import describe_end
from gossipd.ctl.since import TIME_MAX, read_since, with_date
from gossipd.ctl.times import read_time


def utc(text):
    return datetime.fromisoformat(f"{text}Z").timestamp()


NOW = utc("2026-12-31 11:00")

pytestmark = pytest.mark.usefixtures("central_europe")


@pytest.mark.parametrize(
    ("texts", "moment"),
    [
        ("2027-01-03 18.45|2027-1-3\u00a018:45 |20270103T1845|27-01-03_18:45|2026-W53-7T18:45", "2027-01-03 17:45"),
        ("2027-01-03 9:00|2027-01-03T09|Sun 2027-01-03 09:00:00 CET|2027-01-03 8:00 utc", "2027-01-03 08:00"),
        ("2027-01-03t22:00+14|2027-01-02 20:00 -12:00|2027-01-03 13:30 +0530", "2027-01-03 08:00"),
        ("18:30 UTC|19:30|18:30:00Z|15:30 -03|Thu 19: 30|today 19:30|31 Dec 19:30|+7.5h|450m left", "2026-12-31 18:30"),
        ("2026-10-25 02:30 CEST", "2026-10-25 00:30"),
        ("2026-10-25 02:30 CET", "2026-10-25 01:30"),
        ("tomorrow|2027-01-01|2027-01-01+01:00", "2026-12-31 23:00"),
        ("yesterday UTC|35 hours ago|-1d 11h|-126000", "2026-12-30 00:00"),
        ("23:59:60 UTC", "2026-12-31 23:59:59"),
        ("2027/01/03 09:00:00|2027-01-03 03:00:00 EST (UTC-0500)|2027-01-03T03:00-05:00", "2027-01-03 08:00"),
        ("@1.5|1970-01-01T00:00:01,500Z", "1970-01-01 00:00:01.5"),
    ],
)
def test_both_options_read_these_times_alike(texts, moment):
    for text in texts.split("|"):
        found = [read_time(text, NOW), read_time(text, NOW, is_end=True), read_time(with_date(text, NOW), NOW)]
        assert found == [utc(moment)] * 3, text


@pytest.mark.parametrize(
    ("text", "start", "end"),
    [
        ("2h", "2026-12-31 09:00", "2026-12-31 13:00"),
        ("9:00", "2026-12-31 08:00", "2027-01-01 08:00"),
        ("Jan 02 09:00", "2026-01-02 08:00", "2027-01-02 08:00"),
    ],
)
def test_an_incomplete_time_lies_back_for_a_start_and_ahead_for_an_end(text, start, end):
    assert (read_time(text, NOW), read_time(text, NOW, is_end=True)) == (utc(start), utc(end))


def test_an_end_needs_all_its_units():
    assert [read_time(text, NOW, is_end=True) for text in ("1h30", "+1h30", "+30")] == [None] * 3


def test_a_start_stays_within_the_calendar():
    assert [read_since(f"{sign}{'9' * 20}y", NOW) for sign in "-+"] == [0, TIME_MAX]


def test_every_printed_time_is_read_back():
    moment = NOW + 3600
    texts = [time.strftime(module.TIME_FORMAT, time.localtime(moment)) for module in (journal, running)]
    texts += [rfc3339(moment), describe_end(SimpleNamespace(until=moment), NOW).partition(" (")[0]]
    assert {read_time(text, NOW, is_end=is_end) for text in texts for is_end in (False, True)} == {moment}


@pytest.mark.parametrize(
    "text",
    [
        *("Jan 3 2027", "tomorrow 02:00-04:00", "tomorrow 10-12", "2027-01-03 9:00-11:00"),
        *("24", "03.01", "25:00", "9:00-11:00", "6:30 pm", "18:00 Mars/Base", "Feb 30", "2027-02-30", "Mon 2027-01-03"),
        *(f"2027-01-03 {rest}" for rest in ("18.5", "18,45", "18:45.5", "09:00-12:01", "9:00+14:01", "9:00 UTC+2")),
    ],
)
def test_a_time_that_cannot_be_read_whole_is_refused_by_name(ctl, machine, text):
    past = (1, "events", "--since"), (1, "events", "--until"), (1, "web", "--since")
    for status, *words in (2, "silence", "add", "--all", "--until"), *past:
        found, _, err = ctl(*words, text)
        assert found == status and f"{text!r} is not a time" in err
