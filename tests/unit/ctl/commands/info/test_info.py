"""What `gossipctl info` shows on a terminal. test_commands.py has its output in a pipe."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.commands.info import summary as layout
from gossipd.ctl.commands.info.summary import FOOTER
from gossipd.text import display_width

OWN = SimpleNamespace(address="192.0.2.1:7946", status="alive")
SERF = {
    "agent": {"name": "web1"},
    "event_handlers": {},
    "runtime": {"goroutines": "23", "version": "go1.19.8"},
    "serf": {"encrypted": "false", "event_queue": "0", "failed": "2", "health_score": "0", "left": "0", "members": "5"},
    "tags": {},
}
GOSSIPD = SERF | {
    "event_handlers": {"member-join:": "true", "query:load": "uptime"},
    "gossipd": {
        "advertise": "[2001:db8::1]:7946",
        "advertise_reason": "address of eth0",
        "decrypt failed": "7",
        "flaps": "0",
        "handler runs": "9",
        "internal error": "1",
        "keeps_tags": "true",
        "query_timeout_s": "3",
    },
    "runtime": {"goroutines": "1", "version": "gossipd 1.2"},
    "seeds": {"db1": "member", "db2": "joining"},
    "serf": SERF["serf"] | {"cluster": "shop", "encrypted": "true", "event_queue": "4"},
    "tags": {"rack": "r7", "role": "web"},
}


def summary(stats, own, columns):
    return layout.summary(DaemonState(stats), own, columns)


def test_the_essentials_come_first_and_only_useful_details_follow():
    assert summary(GOSSIPD, OWN, 80).splitlines() == [
        "name        web1",
        "address     [2001:db8::1]:7946 (address of eth0)",
        "state       alive",
        "encryption  on",
        "version     gossipd 1.2",
        "",
        "cluster     shop",
        "members     3 live, 2 failed",
        "seeds       db2: joining; db1: member",
        "tags        rack=r7 role=web",
        "handlers    member-join, query:load",
        "queued      events: 4",
        "errors      internal error: 1, decrypt failed: 7",
        "",
        FOOTER,
    ]


def test_serfs_agent_gets_its_address_from_the_member_list_and_no_empty_rows():
    assert summary(SERF, OWN, 80).splitlines()[1:-2] == [
        "address     192.0.2.1:7946",
        "state       alive",
        "encryption  off",
        "version     Serf agent, built with go1.19.8",
        "",
        "members     3 live, 2 failed",
    ]


@pytest.mark.parametrize(
    ("daemon", "expected"),
    [
        ({"isolated_s": "190"}, "state       isolated: no member has responded for 3m10s\n"),
        ({"waiting_for": "a network address"}, "address     none\nstate       waiting for a network address\n"),
        ({"name_conflict": "lost the name"}, "state       lost the name\n"),
        ({"files_wait_until": "a member responds"}, "generated files are not updated until a member responds\n"),
    ],
)
def test_a_node_that_is_cut_off_or_waiting_says_so(daemon, expected):
    text = summary(SERF | {"gossipd": daemon}, OWN, 80)
    assert expected in text and "errors" not in text


def test_the_state_says_if_a_node_is_alone_drained_or_slow():
    stats = {"serf": {"members": "2", "left": "1", "health_score": "3"}, "tags": {"drain": "yes"}}
    assert "alive; no other member is alive; drained; health score 3 (0 is best)\n" in summary(stats, OWN, 80)


@pytest.mark.parametrize("columns", [40, 80, 160])
@pytest.mark.parametrize("value", ["x", "\x1b[2J漢字" * 40], ids=["short", "long"])
def test_long_lists_fit_the_screen_and_count_what_is_missing(columns, value):
    many = {f"key{number}": value for number in range(100)}
    counters = GOSSIPD["gossipd"] | dict.fromkeys(many, "1")
    text = summary(GOSSIPD | {"tags": many, "seeds": many, "event_handlers": many, "gossipd": counters}, OWN, columns)
    assert max(map(display_width, text.splitlines())) <= columns and "\x1b" not in text
    assert columns < 80 or len(text.splitlines()) < 24
    tags = text.partition("\ntags")[2].partition("\nhandlers")[0]
    assert tags.endswith(f" and {100 - tags.count('key')} more")


def test_a_terminal_gets_the_summary_unless_json_is_asked_for(ctl, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.info.command.terminal_size", lambda: (80, 24))
    code, out, _ = ctl("info")
    assert code == 0 and out.startswith("name        alpha\naddress     192.0.2.")
    assert json.loads(ctl("info", "--json")[1])["agent"] == {"name": "alpha"}


def test_the_settings_fit_the_terminal_and_keep_their_names_and_warnings(ctl, daemon, monkeypatch):
    for module in ("text.tables", "commands.info.command"):
        monkeypatch.setattr(f"gossipd.ctl.{module}.terminal_size", lambda: (80, 24))
    source = "/etc/gossipd/50-from-the-playbook.toml:12"
    daemon.backend.set = [
        {"Name": "join.seeds", "Value": "seed " * 50, "Source": source, "Waiting": True, "Changed": ""}
    ]
    lines = ctl("info", "--settings")[1].splitlines()
    assert max(map(display_width, lines)) <= 80 and "| cat" in lines[-1]
    assert lines[1].startswith("join.seeds  seed") and lines[1].endswith("/50-from-the-playbook.toml:12")
    assert lines[2] == "join.seeds needs a restart"
