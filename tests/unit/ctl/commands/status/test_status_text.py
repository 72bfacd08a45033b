"""How `gossipctl status` presents many troubles, long names, text from peers, and members that left."""

from __future__ import annotations

import json

import pytest

from gossipd.ctl.commands.status.command import NAGIOS_TEXT_BYTES_MAX
from gossipd.ctl.commands.status.troubles import SAME_CAUSE_MAX
from gossipd.ctl.text.names import NAMES_WIDTH_MAX
from tests.unit.ctl.commands.status.test_status import CRASHED

NOW = CRASHED["Since"]
NAMES = [f"web{number}" for number in range(500)]


@pytest.fixture(autouse=True)
def fixed_time(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.status.command.time", lambda: NOW)


def test_a_member_that_left_is_mentioned_without_changing_the_exit_status(ctl, daemon):
    daemon.backend.left = {"web9": NOW - 190}
    assert ctl("status") == (0, "3 members, all is well\n\nweb9 left 3m10s ago\n", "")
    assert ctl("status", "--nagios")[1].startswith("OK: 3 members, all is well; web9 left 3m10s ago | ")


def test_of_many_members_that_left_the_text_names_the_latest_and_json_all(ctl, daemon):
    daemon.backend.left = {name: NOW - 504 + number for number, name in enumerate(NAMES)}
    line = ctl("status")[1].splitlines()[-1]
    assert line.startswith("web499, web498, ") and line.endswith(" and 488 more left recently, the latest 5s ago")
    assert [entry["name"] for entry in json.loads(ctl("status", "--json")[1])["left"]] == sorted(NAMES)


@pytest.mark.parametrize("names", [NAMES, ["x" * 512, "y" * 512]], ids=["many", "long"])
def test_names_do_not_displace_the_reason(ctl, daemon, names):
    daemon.backend.troubles = [CRASHED | {"Members": names}]
    line = ctl("status")[1].splitlines()[2]
    assert line.startswith(names[0]) and len(line) < max(NAMES_WIDTH_MAX, len(names[0])) + 50
    assert line.endswith(" more: gossipd is not running")
    assert " more: gossipd is not running | " in ctl("status", "--nagios")[1]
    assert json.loads(ctl("status", "--json")[1])["troubles"][0]["members"] == names


def test_many_harmless_troubles_do_not_hide_a_real_one(ctl, daemon):
    daemon.backend.troubles = [CRASHED | {"Cause": "restart", "Members": [name], "Reason": "changed"} for name in NAMES]
    daemon.backend.troubles.append(CRASHED)
    out = ctl("status")[1]
    assert out.startswith("3 members, 1 trouble\n\nweb2: gossipd is not running\n")
    assert out.count(": changed\n") == SAME_CAUSE_MAX and '\n490 more with the cause "restart": web10, web11, ' in out
    assert ctl("status", "--nagios")[1].startswith("WARNING: 3 members, 1 trouble; web2: gossipd is not running; ")


def test_a_trouble_without_advice_takes_one_line(ctl, daemon):
    daemon.backend.troubles = [CRASHED | {"Advice": ""}]
    assert ctl("status")[1] == "3 members, 1 trouble\n\nweb2: gossipd is not running\n"


def test_text_from_peers_stays_text(ctl, daemon):
    text = "a\x1b[2J\nb|\udcff"
    daemon.backend.troubles = [CRASHED | {"Members": [text], "Reason": text, "Advice": text}]
    daemon.backend.left = {text: NOW}
    assert ctl("status")[1].count("a\\x1b[2J\\x0ab|\\xff") == 4
    line = ctl("status", "--nagios")[1].removesuffix("\n")
    assert line.isprintable() and line.count("|") == 1


def test_the_limit_of_the_nagios_line_counts_bytes(ctl, daemon):
    daemon.backend.troubles = [CRASHED | {"Reason": "語" * 66}] * 9
    text, _, performance_data = ctl("status", "--nagios")[1].removeprefix("WARNING: ").partition("... | ")
    assert NAGIOS_TEXT_BYTES_MAX - 3 < len(text.encode()) <= NAGIOS_TEXT_BYTES_MAX and performance_data


@pytest.mark.parametrize(
    ("cause", "here", "there"),
    [
        ("advertise", 2, 1),
        ("unlisted", 2, 1),
        ("rejected", 2, 1),
        ("unreachable", 2, 1),
        ("handler", 1, 1),
        ("restart", 0, 0),
    ],
)
def test_the_nagios_level_depends_on_whose_trouble_it_is(ctl, daemon, cause, here, there):
    for members, level in (([], here), (["beta"], there)):
        daemon.backend.troubles = [CRASHED | {"Cause": cause, "Members": members}]
        assert ctl("status", "--nagios")[0] == level


def test_a_terminal_that_only_counts_the_members_that_left_says_how_to_see_them(ctl, daemon, terminal):
    daemon.backend.left = dict.fromkeys(NAMES, NOW - 5)
    terminal(80, 24)
    assert ctl("status")[1].endswith("\n500 members left recently, the latest 5s ago; to see everything, add --all\n")
    assert "web[" in ctl("status", "--all")[1]
