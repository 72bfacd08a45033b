"""The JSON encoding, escaping and time formats of gossipctl."""

from __future__ import annotations

import io
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.ctl.text.output import COLORS, colored, elapsed_ms, json_line, json_text

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=6,
)


@settings(max_examples=40)
@given(VALUES)
def test_json_output_round_trips(value):
    assert json.loads(json_text(value)) == value
    line = json_line(value)
    assert json.loads(line) == value and line.endswith("\n") and line.count("\n") == 1


def test_bytes_that_are_not_utf8_become_escapes_in_json():
    assert json_line({"a\udc80": "é\udcff😀"}) == '{"a\\\\x80": "é\\\\xff😀"}\n'
    assert json.loads(json_line({"a\udc80": "é\udcff😀"})) == {"a\\x80": "é\\xff😀"}
    assert json.loads(json_line("é\x7f\x1b")) == "é\x7f\x1b"


@settings(max_examples=40)
@given(st.text())
def test_json_output_escapes_terminal_control_characters(text):
    """This includes control characters above ASCII, and those that reverse the direction of text."""
    assert json_line(text)[:-1].isprintable() and json.loads(json_line(text)) == text
    assert json_line("\x9b2J\u202e") == '"\\u009b2J\\u202e"\n'


def test_json_is_indented_for_documents():
    assert json_text({"a": [1, {}], "b": {"c": None}}) == json.dumps({"a": [1, {}], "b": {"c": None}}, indent=2) + "\n"


@settings(max_examples=40)
@given(st.text())
def test_text_output_escapes_terminal_control_characters(text):
    assert printable(text).isprintable()


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.4, "0s"),
        (-5, "0s"),
        (59.9, "59s"),
        (60, "1m"),
        (190, "3m10s"),
        (3600, "1h"),
        (18_120, "5h2m"),
        (86_400 * 12 + 3600 * 4 + 59, "12d4h"),
    ],
)
def test_ages_have_two_units_at_most(seconds, text):
    assert format_duration(seconds) == text


def test_timestamps_are_utc_with_milliseconds():
    assert rfc3339(1_700_000_000.0615) == "2023-11-14T22:13:20.061Z"


def test_only_the_strings_that_need_it_are_escaped_to_ascii():
    assert json_line(["é", "é\u2028", 'NaN "\\', [], {}]) == '["é", "\\u00e9\\u2028", "NaN \\"\\\\", [], {}]\n'


def test_json_is_ascii_if_standard_output_is_not_utf8(monkeypatch):
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(io.BytesIO(), encoding="latin-1"))
    assert json_line("é") == '"\\u00e9"\n'


@pytest.mark.parametrize("encoding", ["UTF-8", "utf8"])
def test_json_stays_readable_however_utf8_is_spelled(monkeypatch, encoding):
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(io.BytesIO(), encoding=encoding))
    assert json_line("é") == '"é"\n'


@pytest.mark.parametrize(("number", "text"), [("nan", "[nan]\n"), ("inf", "[inf]\n"), ("-inf", "[-inf]\n")])
def test_numbers_that_json_lacks_are_written_in_lower_case(number, text):
    assert json_line([float(number)]) == text


def test_elapsed_time_is_in_milliseconds_with_three_decimals(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.text.output.monotonic", lambda: 100.0123456)
    assert elapsed_ms(100.0) == 12.346


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (32, {"alive", "up", "ok", "member-join", "reconnected", "outage-over"}),
        (33, {"suspect", "leaving", "drained", "warning", "member-leave", "member-reap"}),
        (31, {"failed", "down", "critical", "member-failed", "isolated", "outage"}),
        (2, {"left"}),
    ],
    ids=["green", "yellow", "red", "dim"],
)
def test_the_color_of_a_word_says_how_bad_it_is(code, words):
    assert {word for word, color in COLORS.items() if colored("x", color) == f"\x1b[{code}mx\x1b[0m"} == words
