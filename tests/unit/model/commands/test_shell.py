"""The #! line of a script, and the operator &>."""

from __future__ import annotations

import pytest

from gossipd.model.commands.shell import has_bash_redirection, interpreter_of, is_command_misread


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("#!/bin/sh\n-e", ["/bin/sh"]),
        ("\n  #! /bin/bash\t-euo pipefail # strict\nls", ["/bin/bash", "-euo", "pipefail"]),
        ("#!/usr/bin/env -S A='b c' sh", ["/usr/bin/env", "-S A='b c' sh"]),
        ("ls\n#!/bin/sh", []),
        ("#!!! Careful", []),
    ],
)
def test_the_interpreter_and_its_options(script, words):
    assert interpreter_of(script) == words


@pytest.mark.parametrize(
    "script", ["a&>b", "a &>>b", 'x="$(a "b" &>c)"', 'x="`a &>b`"', "echo $# &>b", "cat <<E &>b\nE"]
)
def test_the_operator_is_found(script):
    assert has_bash_redirection(script)


@pytest.mark.parametrize(
    "script",
    [
        "sed 's/a/<&>/'",
        'echo "it\'s $(a) &>"',
        r"a \&>b",
        "a &&>b",
        "a # don't &>b",
        "bash <<-'E'\nit's &>b\n\tE",
        "a <<<b",
        "a $((1<<b))",
    ],
)
def test_the_same_characters_as_text_neither_count_nor_hide_the_operator(script):
    assert not has_bash_redirection(script) and has_bash_redirection(f"{script}\na &>b")


@pytest.mark.parametrize(("shell", "is_misread"), [("sudo /bin/sh -ec", True), ("dash -c", True), ("bash -c", False)])
def test_a_command_that_is_passed_to_another_shell(shell, is_misread):
    assert is_command_misread(f"{shell} 'a &>b'") == is_command_misread(f'{shell} "a &>b"') == is_misread
