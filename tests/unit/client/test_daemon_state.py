"""Decoding the daemon's state from its statistics."""

from __future__ import annotations

import pytest

from gossipd.client.daemon_state import DaemonState

NOTHING_REPORTED = {
    "name": "",
    "is_gossipd": False,
    "version": "",
    "encrypted": None,
    "tags": {},
    "members": None,
    "failed": 0,
    "left": 0,
    "health_score": 0,
    "intent_queue": 0,
    "event_queue": 0,
    "query_queue": 0,
    "handlers": [],
    "cluster": "",
    "address": "",
    "address_reason": "",
    "waiting_for": "",
    "name_conflict": "",
    "isolated_s": None,
    "files_wait_until": "",
    "is_adding_members": False,
    "is_awaiting_members": False,
    "has_unsent_events": False,
    "keeps_tags": False,
    "tags_unsaved": "",
    "query_timeout_s": None,
    "seeds": {},
    "pending_seeds": set(),
    "counters": {},
    "handler_failures": {},
    "skipped_event": "",
    "skipped_by": "",
}


@pytest.mark.parametrize("stats", [{}, {"tags": None, "event_handlers": None}, {"serf": {"members": "many"}}])
def test_what_is_missing_or_unreadable_counts_as_not_reported(stats):
    assert vars(DaemonState(stats)) == NOTHING_REPORTED


@pytest.mark.parametrize(
    ("section", "key", "text", "attribute", "value"),
    [
        ("agent", "name", "web1", "name", "web1"),
        ("runtime", "version", "go1.19.8", "version", "go1.19.8"),
        ("serf", "encrypted", "true", "encrypted", True),
        ("serf", "encrypted", "false", "encrypted", False),
        ("serf", "cluster", "shop", "cluster", "shop"),
        *(
            ("serf", key, "7", key, 7)
            for key in ("members", "failed", "left", "health_score", "intent_queue", "event_queue", "query_queue")
        ),
        ("tags", "rack", "7", "tags", {"rack": "7"}),
        ("event_handlers", "member-join:", "true", "handlers", ["member-join"]),
        ("event_handlers", "query:load", "uptime", "handlers", ["query:load"]),
        ("seeds", "db1", "member", "seeds", {"db1": "member"}),
        ("handler_failures", "deploy", "2", "handler_failures", {"deploy": 2}),
        ("jobs", "skipped_event", "nightly", "skipped_event", "nightly"),
        ("jobs", "skipped_by", "backup", "skipped_by", "backup"),
        ("gossipd", "advertise", "192.0.2.1:7946", "address", "192.0.2.1:7946"),
        ("gossipd", "advertise_reason", "address of eth0", "address_reason", "address of eth0"),
        ("gossipd", "waiting_for", "an address", "waiting_for", "an address"),
        ("gossipd", "name_conflict", "lost the name", "name_conflict", "lost the name"),
        ("gossipd", "isolated_s", "0", "isolated_s", 0),
        ("gossipd", "files_wait_until", "a member responds", "files_wait_until", "a member responds"),
        ("gossipd", "adding_members", "true", "is_adding_members", True),
        ("gossipd", "keeps_tags", "true", "keeps_tags", True),
        ("gossipd", "tags_unsaved", "cannot write", "tags_unsaved", "cannot write"),
        ("gossipd", "query_timeout_s", "3", "query_timeout_s", 3.0),
        ("gossipd", "query_timeout_s", "4.8", "query_timeout_s", 4.8),
        ("gossipd", "decrypt failed", "3", "counters", {"decrypt failed": 3}),
        ("gossipd", "status", "3 members, all is well", "counters", {}),
    ],
)
def test_each_key_sets_one_attribute(section, key, text, attribute, value):
    expected = NOTHING_REPORTED | {"is_gossipd": section == "gossipd", attribute: value}
    assert vars(DaemonState({section: {key: text}})) == expected


def test_an_empty_section_of_its_own_identifies_gossipd():
    assert DaemonState({"gossipd": {}}).is_gossipd


def test_live_members_have_neither_failed_nor_left():
    assert DaemonState({"serf": {"members": "10", "failed": "2", "left": "3"}}).live == 5
    assert DaemonState({}).live is None
