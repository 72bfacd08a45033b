"""The tag with a member's host names, and what other members conclude from it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from gossipd.core.serf.tags import encode_map
from gossipd.core.services.name_agreement import OTHERS_MAX, NameAgreement, answers_of
from gossipd.core.services.name_tags import instance_label, name_tag, resolved_names
from gossipd.core.services.recurrence import Recurrence
from gossipd.model.services.packing import shortened

A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"
TAGS = {"service:db": f"81:::81,81@{A},81@{B},81@{C}", "resolved:db": "a.example/1/3,?b.example/2"}


def names(tags):
    found = resolved_names(encode_map(tags), "db")
    return [(one.name, one.is_current, [instance.host for instance in one.instances]) for one in found]


def member(name, tags):
    return SimpleNamespace(name=name, status="alive", meta=encode_map(tags))


def test_the_positions_hold_in_packed_tags_too():
    assert name_tag(["", "a.example", "b.example", "a.example"], {"b.example"}) == TAGS["resolved:db"]
    expected = [("a.example", True, [A, C]), ("b.example", False, [B])]
    assert names(TAGS) == names(shortened(TAGS, TAGS, 0)) == expected


@pytest.mark.parametrize("value", ["", "a", "a/0", "a/4", "a/-1", "a/²", "$(a)/1", "a b/1", "/1", "a/1/"])
def test_a_malformed_item_is_skipped(value):
    assert names(TAGS | {"resolved:db": f"{value},b/2"}) == [("b", True, [B])]


def test_only_so_many_members_are_compared():
    members = [member(f"n{number:02}", TAGS) for number in range(OTHERS_MAX + 1)]
    assert answers_of(reversed(members), "a.example", ["db"]) == {one.name: {A, C} for one in members[:-1]}
    assert answers_of(members, "example", ["db"]) == answers_of(members, "b.example", ["db"]) == {}


def test_a_member_without_an_answer_follows_the_majority_and_then_the_first():
    agreement = NameAgreement()
    agreement.note_lookup(0.0)
    agreement.note_failure()
    others = {"n1": frozenset([A]), "n2": frozenset([B])}
    assert agreement.follow(others, 0.0) == {A}
    assert (agreement.follow(others | {"n3": frozenset([B])}, 0.0), agreement.followed) == ({B}, "n2")


def test_an_instance_that_keeps_failing_is_given_with_its_name():
    recurrence = Recurrence(1.0)
    for now in range(0, 100, 5):
        value = f"0:::81@{A}" if now % 10 else f"0:down:refused:81@{A}/refused"
        one = member("n1", {"service:db": value, "resolved:db": "a.example/0"})
        recurrence.note_change("n1", one, now)
    [trouble] = recurrence.troubles(now)
    assert trouble.reason.startswith(f"db@{A}:81 (a.example) keeps failing")
    assert instance_label(one.meta, f"db@{A}:82") == f"db@{A}:82"
