"""What remains of lines with carriage returns."""

from __future__ import annotations

from time import process_time

import pytest

from gossipd.ctl.text.redrawn_lines import compact, flatten, flatten_unfinished
from tests.support.slow import first_is_quick

LINES = [
    (
        "(Reading database ... \r(Reading database ... 5%\r(Reading database ... 9 files)\r",
        "(Reading database ... 9 files)",
    ),
    ("\x1b[33m\r0% [Working]\x1b[0m\r            \rHit:1\r", "Hit:1"),
    ("\x1b7\x1b[24;0f\x1b[42mProgress: [ 20%]\x1b[49m [#....] \x1b8Unpacking\r", "Unpacking"),
    ("\x1b7\x1b[0;24r\x1b8\x1b[1A\x1b[J\x1b[?25h", ""),
    ("abcdef\rxy", "xycdef"),
    ("a\tb \r\r", "a\tb "),
    ("abcdef\r\x1b[Kxy", "xy"),
    ("abcdef\rxy\x1b[0K", "xy"),
    ("abcdef\rxy\x1b[1K", "   def"),
    ("abcdef\rxy\x1b[2Kz", "  z"),
    ("abcdef\x1b[2K\rz", "z"),
    ("0123456789\ra\tb\tc", "a1234567b9      c"),
    ("日本語\rabc", "abc 語"),
    ("abc\r語", "語c"),
    ("1234567語\r\tx", "1234567 x"),
    ("abc\re\u0301", "e\u0301bc"),
    ("\r\x1b[2J\x08\udcff", "\x1b[2J\x08\udcff"),
    ("\x1b[31mno carriage return\x1b[K", "\x1b[31mno carriage return\x1b[K"),
]


@pytest.mark.parametrize(("line", "shown"), LINES)
def test_a_line_ends_up_as_on_a_terminal_and_leaves_the_others_alone(line, shown):
    assert flatten(f"before\n{line}\nafter") == f"before\n{shown}\nafter"


@pytest.mark.parametrize(("line", "shown"), LINES)
def test_a_line_can_be_compacted_anywhere(line, shown):
    assert {flatten(compact(line[:cut]) + line[cut:]) for cut in range(len(line) + 1)} == {shown}


@pytest.mark.parametrize(
    "unit", first_is_quick("\rx", "x\x1b[2K", "x\x1b[1K", "\u0301", "\x1b7", "\x1b[1", "\t", "\r語")
)
def test_the_cost_is_linear(unit):
    def cost_s(count):
        line = "x" * count + "\r" + unit * count + "."
        started = process_time()
        flatten_unfinished(line)
        return process_time() - started

    assert cost_s(100_000) < 4 * sum(cost_s(2000) for _ in range(50))
