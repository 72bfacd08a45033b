"""gossipctl info."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from gossipd.base.text import display_width
from gossipd.client.daemon_state import DaemonState
from gossipd.ctl.commands.info.summary import summary
from tests.support.screens import assert_screen

OWN = SimpleNamespace(address="192.0.2.1:7946", status="alive")
SERF = {
    "agent": {"name": "beta"},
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
        "invitations used": "2",
        "packet too short": "12",
        "handler runs": "9",
        "internal error": "1",
        "keeps_tags": "true",
        "query_timeout_s": "3",
    },
    "handler_failures": {"query:load": "3"},
    "runtime": {"goroutines": "1", "version": "gossipd 1.2"},
    "seeds": {"db1": "member", "db2": "joining"},
    "pending_seeds": {"db2": "joining"},
    "serf": SERF["serf"]
    | {"cluster": "shop", "encrypted": "true", "event_queue": "4", "intent_queue": "2", "query_queue": "1"},
    "tags": {"rack": "r7", "role": "web"},
}


SETTINGS = [
    {"Name": "node.name", "Value": '"x"', "Source": "a.toml:2", "Waiting": False, "Changed": ""},
    {"Name": "rpc.tcp", "Value": '""', "Source": "", "Waiting": True, "Changed": ""},
    {"Name": "tags.role", "Value": '"web"', "Source": "--tag", "Waiting": False, "Changed": "a client removed it"},
]


def row(label, stats, own=OWN):
    """Return the value beside `label` on a wide terminal, or None if there is no such row."""
    lines = summary(DaemonState(stats), own, 200).splitlines()
    return next((line.removeprefix(label).strip() for line in lines if line.startswith(f"{label} ")), None)


@pytest.mark.parametrize(
    ("name", "stats", "columns"),
    [
        ("gossipd-80", GOSSIPD, 80),
        ("gossipd-40", GOSSIPD, 40),
        ("gossipd-pipe", GOSSIPD, None),
        ("serf-80", SERF, 80),
        ("nothing-reported-80", {}, 80),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_screen_of_a_daemon(transcript, daemon, name, stats, columns):
    daemon.backend.stats = lambda with_secrets: stats
    assert_screen(f"info/{name}", transcript("info", columns=columns))


def test_json_has_all_statistics_even_on_a_terminal(ctl, daemon, terminal):
    daemon.backend.stats = lambda with_secrets: GOSSIPD
    terminal(80, 24)
    code, out, _ = ctl("info", "--json")
    assert (code, json.loads(out)) == (0, GOSSIPD)


@pytest.mark.parametrize(
    ("stats", "label", "value"),
    [
        ({"gossipd": {"isolated_s": "190"}}, "state", "isolated: no member has responded for 3m10s"),
        ({"gossipd": {"isolated_s": "0"}}, "state", "isolated: no member has responded for 0s"),
        ({"gossipd": {"waiting_for": "a network address"}}, "state", "waiting for a network address"),
        ({"gossipd": {"waiting_for": "a network address"}}, "address", "none"),
        ({"gossipd": {"name_conflict": "lost the name"}}, "state", "lost the name"),
        ({"gossipd": {"files_wait_until": "then"}}, "waiting", "generated files are not updated until then"),
        ({"gossipd": {"adding_members": "true"}}, "waiting", "more members are still being added"),
        ({"serf": {"members": "2", "left": "1"}}, "state", "alive; no other member is alive"),
        ({"serf": {"members": "2", "left": "1"}}, "members", "1 live, 1 left"),
        ({"serf": {"members": "2", "health_score": "3"}}, "state", "alive; health score 3 (0 is best)"),
        ({"tags": {"drain": "yes"}}, "state", "alive; drained"),
        ({"tags": {"drain": "no"}}, "state", "alive"),
    ],
)
def test_an_unusual_state_has_a_row_and_is_not_counted_as_an_error(stats, label, value):
    assert (row(label, stats), row("errors", stats)) == (value, None)


def test_a_status_other_than_alive_is_always_shown():
    leaving = SimpleNamespace(address="192.0.2.1:7946", status="leaving")
    assert row("state", {"gossipd": {"name_conflict": "lost the name"}}, leaving) == "leaving; lost the name"


def with_long_lists(value):
    many = {f"key{number}": value for number in range(100)}
    counters = GOSSIPD["gossipd"] | dict.fromkeys(many, "1")
    return DaemonState(GOSSIPD | {"tags": many, "seeds": many, "event_handlers": many, "gossipd": counters})


@pytest.mark.parametrize("columns", [40, 80, 160])
@pytest.mark.parametrize("value", ["x", "\x1b[2J漢字" * 40], ids=["short", "long"])
def test_long_lists_fit_the_terminal_and_count_what_is_missing(columns, value):
    text = summary(with_long_lists(value), OWN, columns)
    assert max(map(display_width, text.splitlines())) <= columns and "\x1b" not in text
    assert columns < 80 or len(text.splitlines()) < 24
    tags = text.partition("\ntags")[2].partition("\nhandlers")[0]
    assert tags.endswith(f" and {100 - tags.count('key')} more")


@pytest.mark.parametrize(
    ("columns", "tags"),
    [(33, ["tags        a=12345678 b=12345678"]), (32, ["tags        a=12345678", "            b=12345678"])],
)
def test_a_line_of_a_list_may_be_exactly_full(columns, tags):
    text = summary(DaemonState({"tags": {"a": "12345678", "b": "12345678"}}), OWN, columns)
    assert text.split("\n\n")[1].splitlines() == tags


def test_the_last_item_needs_no_room_for_a_count():
    name = "x" * 27
    assert f"handlers    {name}\n" in summary(DaemonState({"event_handlers": {name: "true"}}), OWN, 39)


def test_screen_with_long_lists():
    assert_screen("info/long-lists-80", summary(with_long_lists("x"), OWN, 80))


def test_the_json_of_the_settings_has_their_values(ctl, daemon):
    daemon.backend.set = SETTINGS
    code, out, _ = ctl("info", "--settings", "--json")
    assert code == 0 and json.loads(out)["settings"] == [
        {"name": "node.name", "value": '"x"', "source": "a.toml:2", "needs_restart": False, "changed": None},
        {"name": "rpc.tcp", "value": '""', "source": None, "needs_restart": True, "changed": None},
        {
            "name": "tags.role",
            "value": '"web"',
            "source": "--tag",
            "needs_restart": False,
            "changed": "a client removed it",
        },
    ]


def test_settings_that_just_fit_the_terminal_look_as_in_a_pipe(transcript, daemon):
    daemon.backend.set = SETTINGS
    piped = transcript("info --settings")
    width = max(map(len, piped.splitlines()))
    assert transcript("info --settings", columns=width) == piped != transcript("info --settings", columns=width - 1)


@pytest.mark.parametrize("columns", [None, 80])
def test_screen_of_the_settings(transcript, daemon, columns):
    source = "/etc/gossipd/50-from-the-playbook.toml:12"
    seeds = json.dumps([f"db{number}.example.org" for number in range(5)])
    daemon.backend.set = [
        {"Name": "join.seeds", "Value": seeds, "Source": source, "Waiting": True, "Changed": ""},
        *SETTINGS,
    ]
    assert_screen(f"info/settings-{columns or 'pipe'}", transcript("info --settings", columns=columns))


def test_a_setting_can_have_both_caveats(ctl, daemon):
    daemon.backend.set = [SETTINGS[2] | {"Waiting": True}]
    assert ctl("info", "--settings")[1].endswith("--tag, needs a restart, but a client removed it\n")
