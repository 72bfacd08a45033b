"""The services, the tags and the orders of the members on the page of `gossipctl web`."""

from __future__ import annotations

import pytest

from gossipd.ctl.commands.web.cluster import Cluster
from gossipd.ctl.commands.web.inventory import Inventory
from tests.support.web_readings import member, reading, trouble


def inventory(members, troubles=()):
    return Inventory(Cluster(reading(members, troubles)))


def order(column, members, troubles=()):
    ranks = inventory(members, troubles).ranks()
    return "".join(sorted(ranks, key=lambda name: ranks[name][column]))


def test_instances_are_counted_by_state_and_their_tags_are_not_shown_as_tags():
    found = inventory(
        [
            member("a", Tags={"service:s10": "80", "service:s9": "81:down", "service:bad": "x"}),
            member("b", "failed", Tags={"service:s10": "80"}),
            member("c", Tags={"service:s10": "80"}),
        ]
    )
    assert list(found.service_states().items()) == [("s9", {"down": 1}), ("s10", {"up": 2, "failed": 1})]
    assert found.tags == {"a": {"service:bad": "x"}, "b": {}, "c": {}}


def test_tags_that_divide_the_cluster_come_first_and_short_ones_before_long_ones():
    def tags(number):
        return {
            "e": "p",
            "id": f"{number}",
            "ab": f"long{number % 2}",
            "rack": f"r{number % 5 + 8}",
            "zz": f"{number % 2}",
        } | ({"gpu": "y"} if number == 3 else {})

    found = inventory([member(f"m{number}", Tags=tags(number)) for number in range(10)])
    assert list(found.holders) == list(found.tags["m3"]) == ["zz", "gpu", "rack", "ab", "id", "e"]
    assert list(found.holders["rack"]) == ["r8", "r9", "r10", "r11", "r12"]
    assert found.holders["rack"]["r9"] == ["m1", "m6"]


@pytest.mark.parametrize(("count", "first"), [(3, "id"), (4, "role")])
def test_three_values_divide_even_a_small_cluster(count, first):
    members = [member(f"m{number}", Tags={"id": f"{number}", "role": f"{number % 2}"}) for number in range(count)]
    assert next(iter(inventory(members).holders)) == first


def test_the_latest_failures_come_first_but_the_members_of_a_group_stay_together():
    members = [
        member("a", "alive", -9),
        member("b", "alive", -1),
        member("c", "left", None),
        member("d", "left", -5),
        member("e", "leaving"),
        member("f"),
        member("g", "suspect", -9),
        member("h", "suspect", -1),
        member("i", "failed", -500),
        member("j", "failed", -60),
        member("k", "failed", -50),
        member("l", "failed", -55),
    ]
    troubles = [trouble("loss", "f"), trouble("crash", "j", since=-60), trouble("crash", "k", since=-50)]
    troubles.append(trouble("outage", "j", since=-900))  # not what explains its state
    assert order("state", members, troubles) == "jklighfedcab"


def test_addresses_and_tags_are_sorted_naturally_and_empty_cells_last():
    members = [
        member("a", Addr=bytes((10, 0, 0, 10))),
        member("b", Addr=bytes((10, 0, 0, 9)), Tags={"rack": "r10", "service:web": "80"}),
        member("c", Addr=bytes((9, 0, 0, 1)), Tags={"rack": "r9", "service:web": "80:down"}),
        member("d", Addr=bytes((10, 0, 0, 9)), Tags={"rack": "r10", "service:api": "80"}),
    ]
    assert [order(column, members) for column in ("address", "tags", "services")] == ["cbda", "cbda", "dcba"]
