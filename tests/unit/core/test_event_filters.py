"""Tests the parsing and matching of event filters."""

from __future__ import annotations

import pytest

from gossipd.core.event_filters import FILTERS_MAX, matches_event, matches_kind_and_name, parse_filter, parse_filters
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.errors import CommandError

JOINED = MemberEvent("member-join")
DEPLOY = UserEvent("deploy", None, 1, False)
LOAD = QueryEvent(1, "load", None, 1, "beta", 9.0)
ISOLATED, RECONNECTED = MemberEvent("isolated"), MemberEvent("reconnected")


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("*", [JOINED, DEPLOY, LOAD]),
        ("", [JOINED, DEPLOY, LOAD]),
        ("member-join", [JOINED]),
        ("member-leave,user", [DEPLOY]),
        ("user:deploy", [DEPLOY]),
        ("user:other,query:load", [LOAD]),
        ("user:", [DEPLOY]),
        ("query", [LOAD]),
        ("member-failed", []),
        ("isolated", [ISOLATED]),
        ("*,reconnected", [JOINED, DEPLOY, LOAD, RECONNECTED]),
    ],
)
def test_a_filter_list_matches_the_events_that_it_names(words, expected):
    filters = parse_filters(words)
    assert [
        event for event in (JOINED, DEPLOY, LOAD, ISOLATED, RECONNECTED) if matches_event(filters, event)
    ] == expected


@pytest.mark.parametrize("words", ["bogus", "user,bogus", "user, query", "member-join:alpha", ",", "*:x", "User"])
def test_an_invalid_filter_is_rejected_with_serfs_text(words):
    with pytest.raises(CommandError, match="^Invalid event filter$"):
        parse_filters(words)


def test_a_list_is_bounded_and_repetitions_do_not_count():
    many = [f"user:{number}" for number in range(FILTERS_MAX)]
    assert len(parse_filters(",".join(many * 3))) == FILTERS_MAX
    with pytest.raises(CommandError, match="More than 256"):
        parse_filters(",".join([*many, "query"]))


def test_a_stream_cannot_ask_for_the_kind_that_only_handlers_have():
    assert parse_filter("members") == ("members", "")
    with pytest.raises(CommandError, match="^Invalid event filter$"):
        parse_filters("user,members")


def test_the_wildcard_matches_neither_checks_nor_member_lists():
    kinds = ["member-update", "member-reap", "check", "members"]
    assert [kind for kind in kinds if matches_kind_and_name(parse_filters("*"), kind, "")] == kinds[:2]


def test_a_name_may_contain_colons():
    assert parse_filters("user:a:b,member-update,member-reap") == {
        ("user", "a:b"),
        ("member-update", ""),
        ("member-reap", ""),
    }
