"""The output and exit statuses of gossipctl status and reachability."""

from __future__ import annotations

import json
import sys

import pytest

from gossipd.core.commands import (
    QueryAnswer,
    QueryOutcome,
    StartQuery,
)
from gossipd.ctl.commands import reachability
from gossipd.text import display_width


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        ({}, "status", 0, "3 members, all is well\n", ""),
        (
            {},
            "status --nagios --warn-failed x",
            3,
            "UNKNOWN: option --warn-failed: 'x' is not an integer from 1 to 1000000\n",
            "",
        ),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


ANSWERS = [
    QueryAnswer("alpha", ack=True),
    QueryAnswer("beta", ack=True),
    QueryAnswer("beta", b"0.5\n\x1b[2J\tx\n"),
    QueryAnswer("alpha", b"\xff"),
]


def test_reachability_lists_every_member(ctl, daemon):
    daemon.backend.parts = ANSWERS[:2]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha", "beta"], [], []), ""
    code, out, err = ctl("reachability")
    assert (code, [line.split()[0] for line in out.splitlines()], err) == (0, ["NODE", "alpha", "beta"], "")
    assert daemon.backend.commands == [StartQuery("_serf_ping", ack=True, early=True)]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha", "beta"], [], ["gamma"]), ""
    code, out, err = ctl("reachability")
    assert code == 4 and out.endswith("gamma  no reply\n")
    assert err == "gossipctl: 1 of 3 live members did not respond\n"
    found = json.loads(ctl("reachability", "-o", "json")[1])
    assert ([record["node"] for record in found["reached"]], found["silent"]) == (["alpha", "beta"], ["gamma"])


DOMAIN = ".eu-central-1.compute.internal"


def fleet_names(count):
    return [f"ip-10-0-{number % 40}-{number * 7 % 251}{DOMAIN}" for number in range(count)]


@pytest.fixture
def terminal(capsys, monkeypatch):
    """Return a function that makes streams count as terminals. Progress messages and colors stay off."""

    def attach(columns=80, streams=("stdout", "stderr")):
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setenv("LINES", "24")
        monkeypatch.setenv("TERM", "dumb")
        for name in streams:
            monkeypatch.setattr(getattr(sys, name), "isatty", lambda: True, raising=False)

    return attach


def widest(text):
    return max(map(display_width, text.splitlines()))


def test_pings_that_do_not_fit_the_screen_are_summarized(terminal):
    names = fleet_names(1000)
    reached = [(name, float(number)) for number, name in enumerate(names[:997])]
    assert len(reachability._pings_text(reached, names[997:]).splitlines()) == 1001
    terminal()
    text = reachability._pings_text(reached, names[997:])
    assert text.startswith("997 of 1000 live members replied, half of them within 498.0ms\n")
    assert len(text.splitlines()) <= 14 and widest(text) <= 80 and "996.0ms" in text
    assert all(name in text for name in names[997:])
    assert len(reachability._pings_text(reached[:15], []).splitlines()) == 16
