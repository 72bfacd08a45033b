"""The tags that set the members with a problem apart."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import pytest

from gossipd.model.health.shared_tags import SHARED_TAGS_MAX, MemberIndex, SharedTag, find_shared_tags


def fleet(count, rack_size=25):
    return [
        {
            "rack": f"r{number // rack_size}",
            "zone": "abc"[number // rack_size % 3],
            "role": ("web", "api", "db", "cache", "worker")[number % 5],
            "version": "2.14" if number % 7 else "2.13",
            "env": "prod",
            "id": f"i-{number}",
            "service:web": "8080",
        }
        for number in range(count)
    ]


def find(affected, others):
    index = MemberIndex(SimpleNamespace(name=f"n{at}", status="alive", tags=tags) for at, tags in enumerate(others))
    return find_shared_tags(affected, index.live, index)


def sentences(members, is_affected):
    affected = [tags for tags in members if is_affected(tags)]
    others = [tags for tags in members if not is_affected(tags)]
    return [tag.describe(len(affected)) for tag in find(affected, others)]


@pytest.mark.parametrize(("count", "rack_size"), [(15, 3), (300, 25), (1000, 25)])
def test_a_rack_is_named_but_not_its_zone_or_what_all_members_have(count, rack_size):
    found = sentences(fleet(count, rack_size), lambda tags: tags["rack"] == "r1")
    assert found == ["all have rack=r1; no other live member has it"]


def test_two_of_three_members_are_enough():
    members = [{"rack": "r7"}, {"rack": "r7"}, {"rack": "r1"}]
    assert sentences(members, lambda tags: tags["rack"] == "r7") == ["both have rack=r7; no other live member has it"]


def test_a_part_of_a_rack_is_named_with_the_number_of_survivors():
    found = sentences(fleet(300), lambda tags: tags["id"] in {f"i-{number}" for number in range(175, 181)})
    assert found == ["all have rack=r7; so do 19 other live members"]


def test_an_unrelated_failure_at_the_same_time_does_not_hide_the_rack():
    found = sentences(fleet(300), lambda tags: tags["rack"] == "r7" or tags["id"] == "i-3")
    assert found == ["25 of them have rack=r7; no other live member has it"]


def test_two_racks_are_named_rather_than_the_zone_that_has_more():
    found = sentences(fleet(300), lambda tags: tags["rack"] in ("r7", "r10"))
    assert found == [f"25 of them have rack={rack}; no other live member has it" for rack in ("r7", "r10")]


def test_a_whole_zone_is_named_first():
    assert sentences(fleet(1000), lambda tags: tags["zone"] == "b") == ["all have zone=b; no other live member has it"]


def test_two_tags_that_select_the_members_together_are_both_named():
    found = sentences(fleet(300), lambda tags: tags["zone"] == "b" and tags["role"] == "db")
    assert found == ["all have role=db; so do 40 other live members", "all have zone=b; so do 80 other live members"]


def test_a_rack_is_found_among_a_larger_number_of_short_lived_machines():
    members = fleet(300) + [{"role": "ci", "env": "prod"} for _ in range(200)]
    found = sentences(members, lambda tags: tags["role"] == "ci" or tags["rack"] == "r7")
    assert [text.partition(";")[0] for text in found] == ["200 of them have role=ci", "25 of them have rack=r7"]


def test_in_a_small_cluster_a_rack_is_named_despite_a_survivor_or_an_unrelated_failure():
    members = fleet(15, rack_size=4)
    assert sentences(members, lambda tags: tags["id"] in ("i-4", "i-5", "i-6"))[0].startswith("all have rack=r1; so")
    assert sentences(members, lambda tags: tags["rack"] == "r1" or tags["id"] == "i-0")[0].startswith("4 of them have")


@pytest.mark.parametrize(("count", "size"), [(300, 2), (300, 3), (300, 7), (300, 25), (15, 7), (30, 5)])
def test_members_picked_by_chance_rarely_share_a_tag(count, size):
    members = fleet(count, rack_size=min(count // 5, 25))
    with_tag = 0
    for seed in range(1, 101):
        picked = {tags["id"] for tags in Random(seed).sample(members, size)}
        with_tag += bool(sentences(members, lambda tags, picked=picked: tags["id"] in picked))
    assert with_tag <= 5


def test_nothing_is_said_without_members_to_compare_with_or_about_managed_tags():
    assert find([{"rack": "r7"}] * 3, []) == []
    assert find([{"rack": "r7"}], [{"rack": "r1"}] * 9) == []
    assert (
        find([{"drain": "yes", "drain:web": "yes", "service:web": "80:drained", "once:a": "yes"}] * 3, [{}] * 9) == []
    )


def test_the_number_of_tags_is_limited_and_their_text_is_printable():
    found = find([{f"key{number}": "\x1b[2J" for number in range(30)}] * 3, [{}] * 9)
    assert len(found) == SHARED_TAGS_MAX
    assert found[0].describe(3).startswith("all have key0=\\x1b[2J;")
    assert SharedTag("rack", "r7", 3, 0, ("\x1b[2J",)).describe(3).isprintable()


def test_a_key_that_only_resembles_a_managed_one_is_named():
    assert find([{"drainage": "bad"}] * 3, [{}] * 9) == [SharedTag("drainage", "bad", 3, 0)]


def test_several_values_are_named_in_natural_order():
    found = find([{"rack": "r10"}, {"rack": "r9"}] * 2, [{}] * 2)
    assert [tag.value for tag in found] == ["r9", "r10"]


@pytest.mark.parametrize(
    ("hit", "affected", "missed", "others", "is_named"),
    [
        (2, 2, 2, 4, True),  # Half of the others may have the tag,
        (4, 4, 3, 5, False),  # but no more.
        (2, 2, 3, 9, False),  # Most members with the tag are fine, and chance explains it.
        (3, 4, 0, 4, True),  # The smallest number and the smallest share of the affected members.
        (3, 5, 0, 4, False),
        (3, 5, 0, 40, True),  # A smaller share counts if it is no coincidence.
        (2, 3, 0, 200, False),
        (3, 4, 3, 200, False),
        (3, 4, 2, 200, True),
        (50, 1000, 49, 100, False),  # The tag is rarer among the affected members than among the others.
    ],
)
def test_a_tag_is_named_only_if_it_sets_the_affected_members_apart(hit, affected, missed, others, is_named):
    def members(tagged, total):
        return [{"rack": "r7"}] * tagged + [{}] * (total - tagged)

    found = find(members(hit, affected), members(missed, others))
    assert found == [SharedTag("rack", "r7", hit, missed)] * is_named


@pytest.mark.parametrize(
    ("affected", "others", "named"),
    [
        ("1122", "99", "12"),  # In a small cluster, several values must match exactly.
        ("11223344", "99", "1234"),
        ("1122334455", "99", ""),
        ("1122", "199", ""),
        ("1122", "1" + "9" * 30, "12"),
        ("112233", "33" + "9" * 60, "12"),
    ],
)
def test_a_few_racks_are_named_together_unless_chance_explains_them(affected, others, named):
    found = find([{"rack": rack} for rack in affected], [{"rack": rack} for rack in others])
    assert "".join(tag.value for tag in found) == named


@pytest.mark.parametrize(("count", "keys"), [(2, ["rack"]), (3, ["rack", "role"])])
def test_the_members_that_a_tag_leaves_unexplained_get_their_own_if_there_are_three(count, keys):
    found = find([{"rack": "r7"}] * 20 + [{"role": "ci"}] * count, [{}] * 20)
    assert [tag.key for tag in found] == keys


@pytest.mark.parametrize(
    ("others", "rest"),
    [
        (0, "no other live member that runs db and web has it"),
        (1, "so does 1 other live member that runs db and web"),
        (2, "so do 2 other live members that run db and web"),
    ],
)
def test_the_sentence_names_the_services_of_the_members_that_were_compared(others, rest):
    assert SharedTag("rack", "r7", 3, others, ("db", "web")).describe(3) == f"all have rack=r7; {rest}"
