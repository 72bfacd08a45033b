"""Wrapping at words, and the size of the terminal."""

from __future__ import annotations

import os
import sys

import pytest

from gossipd.base.text import display_width
from gossipd.ctl.text import wrapping
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import rows_needed, wrap


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("", ["> "]),
        ("a  b  cd", ["> a  b  cd"]),
        ("abc defg hi jk lmn", ["> abc defg", " hi jk lmn"]),
        ("abc defgh", ["> abc", " defgh"]),
        ("abcdefghijkl m", ["> abcdefghijkl", " m"]),
        ("東京 東京", ["> 東京", " 東京"]),
        (" " * 20, ["> "]),
    ],
)
def test_text_is_broken_between_words_only_if_it_does_not_fit(text, lines):
    assert wrap(text, 10, " ", first="> ") == lines


def test_a_line_is_not_measured_again_for_each_word(monkeypatch):
    measured = []
    monkeypatch.setattr(wrapping, "display_width", lambda text: measured.append(text) or display_width(text))
    text = "● unit failed " * 100
    assert len(wrap(text, 400)) == 4
    assert sum(map(len, measured)) < 4 * len(text)


def test_the_first_line_is_indented_like_the_others_by_default():
    assert wrap("abc def", 6, "  ") == ["  abc", "  def"]
    assert wrap("abc def", 6, "  ", first="") == ["abc", "  def"]


@pytest.mark.parametrize(
    ("text", "command", "lines"),
    [
        ("run:", "a  b", [" run: a  b"]),
        ("run:", "a b c d", [" run:", "   a b c d"]),
        ("to see it, run:", "a b", [" to see", " it, run:", "   a b"]),
        ("first of a:", "b c", [" first of", " a: b c"]),
        ("run:", "a b c de", [" run:", "a b c de"]),
        ("run:", "a b c d ef", [" run:", "a b c d ef"]),
        ("run:", "a b c d e f", [" run:", "   a b c d e f"]),
        ("", "a b c d e f", [" a b c d e f"]),
    ],
)
def test_a_command_is_never_broken_and_loses_its_indentation_only_if_it_then_fits(text, command, lines):
    assert wrap(text, 10, " ", command=command) == lines


@pytest.mark.parametrize(("width", "rows"), [(0, 1), (10, 1), (11, 2), (21, 3)])
def test_a_line_that_the_terminal_wraps_takes_several_rows(width, rows):
    assert rows_needed(["x" * width, "y"], 10) == rows + 1
    assert rows_needed(["東" * width], 20) == rows


@pytest.mark.parametrize(
    ("variables", "expected"),
    [({}, (80, 24)), ({"COLUMNS": "100", "LINES": "50"}, (100, 50)), ({"COLUMNS": "wide", "LINES": "-1"}, (80, 24))],
)
def test_a_terminal_without_a_size_has_the_usual_one_unless_variables_say_otherwise(variables, expected, monkeypatch):
    for name in ("COLUMNS", "LINES"):
        monkeypatch.setenv(name, variables.get(name, ""))
    ours, theirs = os.openpty()
    with open(ours, "rb"), open(theirs, "w") as terminal:
        assert terminal_size(terminal) == expected
    with open(os.devnull, "w") as file:
        monkeypatch.setattr(sys, "stdout", file)
        assert terminal_size() is None
