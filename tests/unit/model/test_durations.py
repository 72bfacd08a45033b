"""The grammar of durations on the command line."""

from __future__ import annotations

import pytest

from gossipd.config.value_types import read_duration
from gossipd.model.durations import parse_duration


@pytest.mark.parametrize(
    ("units", "length_s"),
    [
        ("ns nsec", 1e-9),
        ("us µs μs usec", 1e-6),
        ("ms msec", 0.001),
        ("s sec secs second seconds", 1),
        ("m min mins minute minutes", 60),
        ("h hr hrs hour hours", 60 * 60),
        ("d day days", 24 * 3600),
        ("w week weeks", 7 * 86400),
        ("month months", 365.25 * 86400 / 12),
        ("y year years", 365.25 * 86400),
    ],
)
def test_each_unit_has_its_length(units, length_s):
    for unit in units.split():
        assert parse_duration(f"2{unit}") == parse_duration(f" 2 {unit} ", require_unit=True) == 2 * length_s


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("1h30m", 5400), ("1 h 30 min", 5400), ("30m1h", 5400), ("+.5h", 1800), ("2.m", 120), ("1001ms", 1.001), ("0", 0)],
)
@pytest.mark.parametrize("require_unit", [False, True])
def test_the_parts_are_added(text, seconds, require_unit):
    assert parse_duration(text, require_unit=require_unit) == seconds


@pytest.mark.parametrize(
    ("text", "seconds"), [("24", 24), ("1.5", 1.5), ("1m30", 90), ("1e-03", 0.001), ("1E+2", 100), ("1_000", 1000)]
)
def test_a_last_number_without_a_unit_is_seconds_unless_a_unit_is_required(text, seconds):
    assert (parse_duration(text), parse_duration(text, require_unit=True)) == (seconds, None)


@pytest.mark.parametrize(
    "text",
    [
        *("", " ", "+", "s", ".", "1.2.3", "1,5", "1 2", "1x", "1hh", "1M", "1e", "soon", "2h ago", "10:30", "1\0"),
        *("nan", "inf", "1e999", "9" * 5000, "-1", "-1m", "1h-30m", "1h+30m", "٣", "３s", "²"),
    ],
    ids=lambda text: ascii(text[:10]),
)
def test_anything_else_is_not_a_duration(text):
    assert parse_duration(text) is None


@pytest.mark.parametrize("text", ["0", "+1.5s", "1h2m3s4ms5us6ns", "1µs", ".25h", "3.m", "0.1s0.2s"])
def test_a_duration_of_the_settings_means_the_same(text):
    assert parse_duration(text) == read_duration(text)


def test_a_last_number_without_a_unit_may_follow_only_minutes():
    assert {parse_duration(text) for text in ("1h30", "1 hour 30", "2d12", "1s500", "1w2")} == {None}
    assert [parse_duration(text) for text in ("1h30m15", "2min 5", "1h00")] == [5415, 125, 3600]
