"""Which instances of a service are used."""

from __future__ import annotations

import pytest

from gossipd.core.serf.tags import decode_tags
from gossipd.model.rendering.panic_threshold import TOGETHER_S
from gossipd.model.services.catalog import Catalog
from gossipd.model.services.tags import announcements
from tests.support.members import build_member

UP, DOWN, DRAINED = "80", "80:down:refused", "80:drained"


def member(number, value, status="alive", since=100.0, **attributes):
    tags = {"service:web": value} if value else {}
    attributes = {"incarnation": 1, "since": since, **attributes}
    return build_member(f"m{number}", bytes([10, 0, 0, number]), tags, status, **attributes)


def catalog_of(*members):
    return Catalog(members, lambda one: announcements(decode_tags(one.meta)))


def used(*members):
    return [int(one.member.name[1:]) for one in catalog_of(*members).instances("web") if one.used]


@pytest.mark.parametrize(
    ("instances", "expected"),
    [
        ([(UP,), (DOWN,), (DRAINED,), (UP,)], [1, 4]),
        ([(DOWN,), (DOWN,), (DRAINED,)], [1, 2]),
        ([(DRAINED,), (DRAINED,)], []),
        ([(UP, "leaving"), (UP, "left"), (DOWN,)], [3]),
        ([(UP, "failed"), (UP,)], [2]),
        ([(UP,), (DOWN, "left"), (DOWN, "leaving")], [1]),
        ([(UP, "failed"), (UP, "failed"), (UP, "left"), (DOWN,)], [1, 2, 4]),
        ([(UP, "failed"), (DOWN,)], [2]),
        ([(UP, "failed"), (DRAINED,)], [1]),
        ([(UP, "failed")], [1]),
        ([(DOWN, "failed"), (DRAINED, "failed")], [1]),
        # The panic threshold keeps members that failed together and outnumber the live ones.
        ([(UP, "failed"), (UP, "failed"), (UP,)], [1, 2, 3]),
        ([(UP, "failed"), (DOWN, "failed"), (UP,)], [1, 3]),
        ([(UP, "failed"), (UP, "failed"), (DOWN,)], [1, 2, 3]),
        ([(UP, "failed", 0.0), (UP, "failed", 1000.0), (UP,)], [3]),
        ([(UP, "failed", 0.0), (UP, "failed", 1000.0)], [2]),
    ],
)
def test_the_used_instances_follow_the_states_and_the_panic_threshold(instances, expected):
    assert used(*(member(number, *instance) for number, instance in enumerate(instances, 1))) == expected


@pytest.mark.parametrize("later", ["", DRAINED])
def test_members_that_were_dropped_long_ago_do_not_return_when_the_live_instances_become_fewer(later):
    history = {}

    def used_at(now, *members):
        catalog = Catalog(members, lambda one: announcements(decode_tags(one.meta)), history, now)
        return [one.member.name for one in catalog.instances("web") if one.used]

    dead = member(1, UP, "failed"), member(2, UP, "failed")
    assert used_at(100.0, *dead, member(3, UP), member(4, UP)) == ["m3", "m4"]
    assert used_at(101.0 + TOGETHER_S, *dead, member(3, later), member(4, UP)) == ["m4"]
    assert used_at(200.0, member(3, "")) == [] and history == {}


def test_members_without_the_service_do_not_count_for_the_threshold():
    others = [member(number, "") for number in range(4, 20)]
    assert used(member(1, UP, "failed"), member(2, UP, "failed"), member(3, UP), *others) == [1, 2, 3]


def test_a_failed_member_whose_address_another_has_taken_is_never_used():
    successor = member(1, "")
    successor.name = "new"
    assert used(member(1, UP, "failed"), successor) == []


def test_a_member_that_failed_before_the_start_is_used_only_if_no_other_is_alive():
    assert used(member(1, UP, "failed", incarnation=0)) == [1]
    assert used(member(1, UP, "failed", incarnation=0), member(2, UP, "failed", incarnation=0), member(3, DOWN)) == [3]


def test_instances_are_sorted_and_have_the_state_of_a_failed_member_unless_they_are_drained():
    instances = catalog_of(member(3, DRAINED, "failed"), member(2, DOWN, "failed"), member(1, DOWN)).instances("web")
    assert [(one.state, one.reason) for one in instances] == [("down", "refused"), ("failed", ""), ("drained", "")]


def test_a_service_whose_members_have_all_left_does_not_exist():
    catalog = catalog_of(member(1, UP, "left"))
    assert catalog.names() == [] and catalog.instances("web") == catalog.instances("db") == []


def test_one_instance_is_enough_to_list_a_service_and_one_failure_to_doubt_it():
    catalog = catalog_of(member(1, UP, "left"), member(2, UP))
    assert (catalog.names(), catalog.names_not_all_up()) == (["web"], ["web"])
    assert catalog.troubled("m1") is catalog.troubled("m1")
    assert catalog_of(member(1, UP, "failed"), member(2, UP)).names_not_all_up() == ["web"]


@pytest.mark.parametrize(("value", "doubted"), [(UP, []), (DOWN, ["web"]), (DRAINED, ["web"])])
def test_a_service_is_doubted_if_an_instance_is_down_or_drained(value, doubted):
    assert catalog_of(member(1, UP), member(2, value)).names_not_all_up() == doubted


@pytest.mark.parametrize("status", ["leaving", "left"])
def test_the_tag_of_a_member_that_leaves_is_known_but_makes_no_instance(status):
    catalog = catalog_of(member(1, UP, status))
    assert (catalog.is_empty, "web" in catalog, "db" in catalog) == (False, True, False)
    assert (catalog.names(), catalog.instances("web"), catalog_of(member(1, "")).is_empty) == ([], [], True)


@pytest.mark.parametrize(("status", "expected"), [("leaving", []), ("left", [1]), ("failed", [1])])
def test_only_a_running_member_takes_the_address_of_a_failed_one(status, expected):
    successor = member(1, "", status)
    successor.name = "new"
    assert used(member(1, UP, "failed"), successor) == expected
