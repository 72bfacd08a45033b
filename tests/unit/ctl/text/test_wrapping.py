"""Wrapping of messages, and the commands in advice."""

from __future__ import annotations

import os
import shlex
import sys

import pytest

from gossipd.core.diagnosis.rules import advice
from gossipd.ctl.text.terminal import terminal_size
from gossipd.ctl.text.wrapping import rows_needed, split_commands, wrap
from gossipd.text import display_width

LONG = "ip-10-0-12-142.eu-central-1.compute.internal"
PROGRAMS = {"df", "gossipctl", "ip", "journalctl", "nft", "ping", "ss", "systemctl", "tracepath", "uptime"}
TEMPLATES = sorted(
    {
        text
        for name, value in vars(advice).items()
        if name.isupper()
        for text in (value.values() if isinstance(value, dict) else [value])
    }
)


def commands(text):
    return [part.text for part in split_commands(text) if part.is_command]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("on web2, run: journalctl -eu gossipd; ip a  # if it runs, look", ["journalctl -eu gossipd; ip a"]),
        ("run: ping 10.0.0.1; if that is as slow, set it; otherwise wait", ["ping 10.0.0.1"]),
        (
            "run: systemctl status x; if it is active, run: systemctl enable y",
            ["systemctl status x", "systemctl enable y"],
        ),
        ("check this machine's link, and the service's log; run: ip -s link", ["ip -s link"]),
        ('run "gossipctl invite" here, then run its output on web2', ["gossipctl invite"]),
        ("stopped: web3 failed. To resume: gossipctl query deploy", ["gossipctl query deploy"]),
        ("run: gossipctl leave. Then try again", ["gossipctl leave"]),
        ("not run: 64 queries are waiting", []),
        ("the script is 'echo run: reboot'; raise its timeout", []),
        ("run:", []),
        ("", []),
    ],
)
def test_commands_are_found_without_the_words_around_them(text, expected):
    assert commands(text) == expected


@pytest.mark.parametrize("template", TEMPLATES)
def test_each_command_in_the_advice_of_the_diagnosis_consists_of_programs(template):
    text = advice.fill(template, LONG, ("10.0.12.142", 7946), 7946)
    found = commands(text)
    assert len(found) == text.count("run:") + text.count('run "')
    assert {shlex.split(one)[0] for command in found for one in command.split(";")} <= PROGRAMS


@pytest.mark.parametrize(
    "name",
    ["x, run: reboot", "a; if b", "it's", "a # b", 'run "gossipctl leave" x', "a'; then b", "a\\", "a  b", "a. Then"],
)
def test_a_name_can_neither_begin_nor_end_a_command(name):
    assert [shlex.split(one) for one in commands(advice.fill(advice.FORGET, name))] == [["gossipctl", "forget", name]]
    assert commands(advice.fill(advice.ASK_MEMBER, name)) == ["gossipctl status"]
    assert any(
        line.endswith(f"gossipctl forget {shlex.quote(name)}") for line in wrap(advice.fill(advice.FORGET, name), 50)
    )


@pytest.mark.parametrize("columns", [50, 80])
@pytest.mark.parametrize("template", TEMPLATES)
def test_advice_fits_and_no_command_is_broken(template, columns):
    text = advice.fill(template, "web2.example.com", ("10.0.12.142", 7946), 7946)
    lines = wrap(text, columns, "    ")
    assert max(map(len, lines)) <= columns
    for command in commands(text):
        assert all(any(one in line for line in lines) for one in command.split("; "))


def test_a_command_that_does_not_fit_after_its_prose_gets_a_line_of_its_own():
    assert wrap(advice.fill(advice.START, LONG, ("10.0.0.1", 7946)), 80, "    ") == [
        f"    on {LONG}, run:",
        "      journalctl -eu gossipd; systemctl start gossipd",
        "    if it runs, a firewall rejects port 7946",
    ]


def test_a_command_that_is_wider_than_the_terminal_stays_on_one_line():
    lines = wrap(f"if it is gone, run: gossipctl forget {LONG}", 40)
    assert lines == ["if it is gone, run:", f"  gossipctl forget {LONG}"]
    assert rows_needed(lines, 40) == 3


def test_wide_characters_count_as_two_columns():
    assert [display_width(line) for line in wrap("東京 " * 9 + "東京", 20)] == [19, 19, 9]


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
