"""Aligned tables, and the notes below them."""

from __future__ import annotations

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.text.tables import count_states, is_taller_than_screen, note_on_cuts, table
from gossipd.ctl.text.wrapping import fill_lines

ROW = ["key", "one two three four five six seven eight nine ten eleven twelve"]


def test_column_widths_follow_the_display_width():
    assert table(["A", "B"], [["日本", "x"], ["n", "y"]]) == "A     B\n日本  x\nn     y\n"


def test_a_table_that_fits_has_no_note(terminal):
    terminal(len("  ".join(ROW)), 24)
    assert table(["K", "V"], [ROW], footer="end\n") == f"K    V\nkey  {ROW[1]}\nend\n"


def test_by_default_the_last_column_is_cut_and_the_note_follows_the_footer(terminal):
    terminal(len("  ".join(ROW)) - 1, 24)
    assert table(["K", "V"], [ROW], footer="end\n", arguments=parse(["info"])).splitlines()[1:] == [
        "key  one two three four five six seven eight nine ten eleven…",
        "end",
        "V is cut; to see all, run: gossipctl info | cat",
    ]


def test_by_default_no_other_column_is_cut_for_as_long_as_the_last_has_room(terminal):
    terminal(60, 24)
    lines = table(["A", "K", "V"], [["a", "k" * 33, ROW[1]]]).splitlines()
    assert lines[1] == f"a  {'k' * 33}  one two three four…"


@pytest.mark.parametrize(
    ("words", "width", "advice"),
    [
        (["members"], 23, "run: gossipctl members | cat"),
        (["members"], 22, "add '| cat' to the command"),
        (["members", "--rpc-auth", "secret"], 80, "add '| cat' to the command"),
    ],
)
def test_the_note_repeats_only_a_command_that_fits_and_is_not_secret(words, width, advice):
    assert note_on_cuts("A is cut", width, parse(words)).split() == f"A is cut; to see all, {advice}".split()


def test_no_line_of_a_colored_table_ends_with_spaces(terminal, monkeypatch):
    terminal(80, 24)
    monkeypatch.delenv("NO_COLOR")
    monkeypatch.setenv("TERM", "xterm")
    assert table(["STATE", "REASON"], [["up", ""], ["down", "refused"], ["odd", ""]], 0).splitlines() == [
        "\x1b[1mSTATE\x1b[0m  \x1b[1mREASON\x1b[0m",
        "\x1b[32mup\x1b[0m",
        "\x1b[31mdown\x1b[0m   refused",
        "odd",
    ]
    assert note_on_cuts("A is cut", 80, None).startswith("\x1b[2mA is cut")


def test_the_heading_and_the_prompt_count_towards_the_height(terminal):
    assert not is_taller_than_screen(1000)
    terminal(80, 24)
    assert (is_taller_than_screen(22), is_taller_than_screen(23)) == (False, True)


def test_states_are_counted_in_order_with_unknown_ones_last():
    assert count_states("web", ["odd", "down", "up", "up"], ["up", "failed", "down"]) == "web: 2 up, 1 down, 1 odd"


def test_items_are_aligned_below_the_first_unless_that_leaves_them_no_room():
    lines = fill_lines(["a b", "cde", "f", "g" * 7, "h" * 8], 10, "T: ")
    assert lines == ["T: a b cde", "   f", "   ggggggg", "hhhhhhhh"]
    assert fill_lines(["aaaa", "bbb", "c", "d"], 9, "T: ", ", ") == ["T: aaaa", "   bbb, c", "   d"]
