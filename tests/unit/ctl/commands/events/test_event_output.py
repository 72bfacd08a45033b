"""What gossipctl events prints, and how it reconnects."""

from __future__ import annotations

import json
import os

import pytest

from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.ctl.commands.events import command as events
from tests.unit.daemon.rpc.fakes import a_member


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("failed", "member-failed"),
        ("joined,left", "member-join,member-leave"),
        ("users:deploy", "user:deploy"),
        ("MEMBER_JOIN", "member-join"),
        ("querys:a b", "'query:a b'"),
    ],
)
def test_an_unknown_kind_of_event_gets_a_suggestion(ctl, given, meant):
    code, _, err = ctl("events", "--type", given)
    assert code == 2 and f"; did you mean --type {meant}?" in err


@pytest.mark.parametrize("kind", ["bogus", "failed:web1"])
def test_an_unknown_kind_of_event_is_a_usage_error(ctl, kind):
    error = f"gossipctl: option --type: {kind}: unknown kind of event (see: gossipctl events --help)\n"
    assert ctl("events", "--type", kind) == (2, "", error)


HAPPENED = [
    MemberEvent("member-failed", [a_member("gamma", 13, "failed")]),
    UserEvent("deploy", b"v1 \xc3\xa9", 7, True),
    UserEvent("raw", b"\xff\x00", 8, False),
    QueryEvent(77, "load", None, 3, "beta", 9.0),
]


def test_each_event_is_one_line(ctl, daemon):
    daemon.events = HAPPENED
    code, out, _ = ctl("events", "--count", "4")
    assert code == 0
    assert [line.split()[1:] for line in out.splitlines()] == [
        ["member-failed", "gamma", "192.0.2.13:7946"],
        ["user", "deploy", "v1", "é"],
        ["user", "raw", "\\xff\\x00"],
        ["query", "load"],
    ]


def test_events_show_previous_values_and_why_a_member_is_gone(ctl, daemon):
    daemon.events = [
        MemberEvent(
            "member-failed", [a_member("gamma", 13, "failed", reason="no answer", previous={"status": "alive"})]
        ),
        MemberEvent("member-update", [a_member("gamma", 13, reason="joined", previous={"tags": {"v": "1"}})]),
        MemberEvent(
            "member-update",
            [a_member("gamma", 13, tags={"v": "2"}, previous={"address": ("192.0.2.1", 7946), "tags": {}})],
        ),
        MemberEvent("member-join", [a_member("gamma", 13, reason="joined", previous={})]),
    ]
    _, out, _ = ctl("events", "--count", "4")
    assert [line.partition("7946")[2] for line in out.splitlines()] == [
        "  was alive, no answer",
        "  tags were v=1",
        "  was at 192.0.2.1:7946, tags were none",
        "",
    ]


def test_events_as_json_lines(ctl, daemon):
    daemon.events = HAPPENED
    failed, deploy, raw, load = map(json.loads, ctl("events", "-o", "jsonl", "--count", "4")[1].splitlines())
    assert failed["event"] == "member-failed" and failed["members"][0]["status"] == "failed"
    assert {key: deploy[key] for key in deploy if key != "time"} == {
        "event": "user",
        "name": "deploy",
        "payload": "v1 é",
        "payload_base64": None,
        "ltime": 7,
        "coalesce": True,
    }
    assert (raw["payload"], raw["payload_base64"]) == (None, "/wA=")
    assert (load["payload"], load["payload_base64"], load["id"]) == (None, None, 1)
    assert (load["query"], load["ltime"], load["source"], raw["coalesce"]) == (77, 3, "beta", False)


def test_the_json_of_an_event_has_each_member_with_its_previous_values(ctl, daemon):
    members = [a_member("a", 1, previous={"status": "failed"}), a_member("b", 2, previous={"tags": {"v": "1"}})]
    daemon.events = [MemberEvent("member-join", members)]
    assert [member["previous"] for member in json.loads(ctl("events", "--json", "--count=1")[1])["members"]] == [
        {"status": "failed", "address": None, "tags": None},
        {"status": None, "address": None, "tags": {"v": "1"}},
    ]


def test_events_can_be_limited_by_count_and_type(ctl, daemon):
    daemon.events = HAPPENED
    code, out, _ = ctl("events", "--type", "user:raw", "--type", "query", "--count", "2")
    assert code == 0 and [line.split()[1] for line in out.splitlines()] == ["user", "query"]


def test_events_resume_after_a_restart_of_the_daemon(ctl, daemon, monkeypatch):
    daemon.events = HAPPENED
    command = ("events", "--type", "user:deploy", "--count", "2")
    code, out, err = ctl(*command)
    assert code == 0 and [line.split()[2] for line in out.splitlines()] == ["deploy", "deploy"]
    assert err == "gossipctl: reconnected after a restart of the daemon\n"
    assert ctl(*command, "--json")[2] == ""


def test_events_exits_if_the_daemon_does_not_come_back(ctl, daemon, monkeypatch):
    monkeypatch.setattr(events, "SHORT_CONNECTION_S", 0.0)
    monkeypatch.setattr("gossipd.client.operations.reconnection.RETRY_S", 0.01)
    monkeypatch.setattr(events, "RECONNECT_TIMEOUT_S", 0.05)
    connect = events.connect

    def connect_once(arguments):
        client = connect(arguments)
        os.unlink(daemon.path)
        return client

    monkeypatch.setattr(events, "connect", connect_once)
    code, _, err = ctl("events")
    assert code == 6 and "closed the connection" in err and err.count("\n") == 1
