"""A parsed command line, written for a shell again."""

from __future__ import annotations

import shlex

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.cli.quoting import command_line


@pytest.mark.parametrize(
    "line",
    [
        "members 'role=web|db' --tag rack=r1 --tag \"it=it's\" --failed -o wide",
        "members --rpc-socket '/run/a b' --name=--failed --status '' -- -odd",
    ],
)
def test_the_command_line_has_the_same_arguments(line):
    given = parse(shlex.split(line))
    again = parse(shlex.split(command_line(given))[1:])
    assert (again.name, again.words, again.values) == (given.name, given.words, given.values)


@pytest.mark.parametrize(
    "line",
    [
        "members a-b c --name x-y -o wide",
        "members a --name=-x --tag a=1 --tag=-b=2",
        "members --failed -- a -b c",
        "members 'a*' 'b?' 'c;' '$d' '~e' '#f' 'g[1]' 'h|i' '' A_1.b,c:d/e@f+g",
    ],
)
def test_only_the_words_that_a_shell_or_the_parser_could_misread_are_protected(line):
    assert command_line(parse(shlex.split(line))) == f"gossipctl {line}"


def test_options_can_be_left_out():
    assert (
        command_line(parse(["members", "--watch", "--failed", "a"]), ["tag", "watch"]) == "gossipctl members a --failed"
    )


@pytest.mark.parametrize("words", [["--rpc-auth", "secret"], ["a\x1bb"]])
def test_a_command_line_that_is_secret_or_cannot_be_copied_is_not_repeated(words):
    assert command_line(parse(["members", *words])) == ""
