"""The limits of a filter, and suspect members. test_commands.py covers the expressions, through requests."""

from __future__ import annotations

import pytest

from gossipd.daemon.rpc import member_filters
from gossipd.daemon.rpc.member_filters import member_filter
from gossipd.re2.parser import RegexError
from tests.unit.daemon.rpc.fakes import a_member


def test_the_limit_on_length_applies_to_all_expressions_together(monkeypatch):
    monkeypatch.setattr(member_filters, "PATTERN_CHARS_MAX", len("web" + "alive" + "ann"))
    assert member_filter({"role": "web"}, "alive", "ann", False)(a_member("ann", 1, tags={"role": "web"}))
    with pytest.raises(RegexError, match="longer than 11 characters together"):
        member_filter({"role": "web"}, "alive", "anna", False)


@pytest.mark.parametrize(
    ("own_view", "status", "expected"),
    [(True, "suspect", ["doubted"]), (False, "suspect", []), (True, "failed", []), (True, "leaving", ["going"])],
)
def test_only_in_the_own_view_is_a_member_that_is_alive_also_found_as_suspect(own_view, status, expected):
    members = [
        a_member("fine", 1, state="alive"),
        a_member("doubted", 2, state="suspect"),
        a_member("going", 3, "leaving", state="suspect"),
    ]
    assert [member.name for member in filter(member_filter({}, status, "", own_view), members)] == expected


@pytest.mark.parametrize(("expression", "matches"), [("alive", True), ("aliv", False), ("live", False)])
def test_each_kind_of_expression_must_match_from_the_start_to_the_end(expression, matches):
    member = a_member("alive", 1, tags={"mood": "alive"})
    for arguments in (({"mood": expression}, "", ""), ({}, expression, ""), ({}, "", expression)):
        assert member_filter(*arguments, own_view=False)(member) is matches
