"""The size of the terminal."""

from __future__ import annotations

import os
import termios

import pytest

from gossipd.ctl.text.terminal import terminal_size


@pytest.mark.parametrize(
    ("columns", "lines", "reported", "size"),
    [
        ("", "", (100, 30), (100, 30)),
        ("60", "-1", (100, 30), (60, 30)),
        ("x", "9", (100, 30), (100, 9)),
        ("", "", (0, 0), (80, 24)),
    ],
)
def test_the_size_comes_from_the_variables_or_else_from_the_terminal(monkeypatch, columns, lines, reported, size):
    monkeypatch.setenv("COLUMNS", columns)
    monkeypatch.setenv("LINES", lines)
    master, slave = os.openpty()
    with open(master, "rb"), open(slave, "w") as stream:
        termios.tcsetwinsize(slave, reported[::-1])
        assert terminal_size(stream) == size
