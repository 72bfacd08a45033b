"""The layout of the help of gossipctl and gossipd."""

from __future__ import annotations

import re
import shlex

import pytest

from gossipd.config.flags import parser
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.cli.command_texts import GROUPS, TEXTS
from gossipd.ctl.cli.help import DESCRIPTION_WIDTH_MIN, command_help, general_help
from gossipd.ctl.cli.spec import COMMANDS
from tests.support.screens import assert_screen


def wider_than(columns, text):
    return [line for line in text.splitlines() if len(line) > columns]


@pytest.mark.parametrize("size", [None, (300, 50)], ids=["pipe", "wide terminal"])
def test_all_help_fits_80_columns(monkeypatch, size):
    monkeypatch.setattr("gossipd.ctl.cli.help.terminal_size", lambda: size)
    monkeypatch.setenv("COLUMNS", "300" if size else "")
    text = "".join([general_help(), *map(command_help, COMMANDS.values()), parser().format_help()])
    assert wider_than(80, text) == [] and text.isascii() and " \n" not in text
    assert [line for line in text.splitlines() if line.count("`") % 2] == [], "commands stay on one line"


def test_screen_of_the_general_help():
    assert_screen("help/general", general_help())


@pytest.mark.parametrize("columns", [50, 80])
def test_screen_of_the_help_of_a_command(terminal, columns):
    terminal(columns, 24)
    assert_screen(f"help/members-{columns}", command_help(COMMANDS["members"]))


def test_the_help_follows_a_narrow_terminal_but_its_examples_stay_whole(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.cli.help.terminal_size", lambda: (40, 24))
    examples = [f"  {line}" for line, _ in TEXTS["members"].examples]
    assert wider_than(40, command_help(COMMANDS["members"])) == wider_than(40, "\n".join(examples)) != []


def test_the_general_help_has_each_command_on_one_line_of_one_group():
    assert sorted(name for names in GROUPS.values() for name in names) == sorted(COMMANDS)
    paragraphs = [paragraph.splitlines() for paragraph in general_help().split("\n\n")]
    listed = {lines[0]: tuple(line.split()[0] for line in lines[1:]) for lines in paragraphs}
    assert {title: listed[f"{title}:"] for title in GROUPS} == GROUPS


@pytest.mark.parametrize("name", COMMANDS)
def test_the_examples_are_valid_as_printed(name):
    printed = command_help(COMMANDS[name]).partition("\nExamples:\n")[2].replace("\\\n", "")
    lines = [line.strip() for line in printed.splitlines() if not line.startswith("  # ")]
    assert len(lines) == len(TEXTS[name].examples)
    for line in lines:
        if line.startswith("gossipctl "):
            words = shlex.split(line)
            end = next((index for index, word in enumerate(words) if re.match("[|<>&]", word)), len(words))
            assert parse(words[1:end]).name == name


@pytest.mark.parametrize(("spare", "is_beside"), [(0, True), (-1, False)])
def test_a_description_moves_below_its_option_if_it_has_too_little_room(terminal, spare, is_beside):
    def lines():
        return command_help(COMMANDS["members"]).partition("\nOptions:\n")[2].splitlines()

    term, description = re.fullmatch(r"(  \S.*?  +)(\S+).*", lines()[0]).groups()
    terminal(len(term) + DESCRIPTION_WIDTH_MIN + spare, 24)
    assert "\n".join(lines()).startswith(term + description if is_beside else f"{term.rstrip()}\n      {description}")
