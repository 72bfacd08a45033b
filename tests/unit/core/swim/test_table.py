"""The member table: live members can be picked and probed, however many departed ones it holds."""

from __future__ import annotations

from random import Random

from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import (
    ALIVE,
    DEAD,
    INCARNATION_LEAP,
    LEFT,
    RECENTLY_DEAD_MAX,
    SUSPECT,
    Member,
    MemberState,
    MemberTable,
    Status,
    far_apart,
)
from tests.support.swim import names

KEEP_S = 30.0


def table_of(**states: MemberState) -> MemberTable:
    table = MemberTable(Random(1))
    for name, state in states.items():
        add(table, name, state)
    return table


def add(table: MemberTable, name: str, state: MemberState) -> Member:
    member = Member(name, bytes(4), 1, b"", VERSIONS, 0.0)
    table.insert(member)
    member.set_state(ALIVE, 0.0, "")
    member.set_state(state, 0.0, "")
    return member


def test_the_list_of_members_that_are_up_follows_every_change_of_state() -> None:
    table, random = MemberTable(Random(1)), Random(2)
    members = [add(table, str(number), ALIVE) for number in range(50)]
    for _ in range(2000):
        random.choice(members).set_state(random.choice([ALIVE, SUSPECT, DEAD, LEFT]), 0.0, "")
        assert names(table.up) == names(m for m in members if m.state <= SUSPECT)
        assert [m.place for m in table.up] == list(range(len(table.up)))
        assert table.up_count_at(("0.0.0.0", 1)) == len(table.up)


def test_picking_does_not_scan_departed_members() -> None:
    table = table_of(a=ALIVE, b=ALIVE, c=SUSPECT)
    for number in range(5000):
        add(table, f"x{number}", (DEAD, LEFT)[number % 2])
    looked_at: list[str] = []

    def wanted(member: Member) -> bool:
        looked_at.append(member.name)
        return member.state <= SUSPECT

    assert names(table.pick(3, wanted)) == ["a", "b", "c"] and len(looked_at) <= 6


def test_recently_dead_members_can_be_picked_but_never_crowd_out_live_ones() -> None:
    table = table_of(**{f"n{number}": ALIVE for number in range(20)})
    for number in range(2 * RECENTLY_DEAD_MAX):
        add(table, f"x{number}", DEAD)
    picked = [table.pick(1, lambda m: True)[0].state for _ in range(1000)]
    assert 400 < picked.count(ALIVE) < 600


def test_a_member_that_returns_during_a_round_of_probes_is_in_it_once() -> None:
    table = table_of(a=ALIVE, b=SUSPECT, c=DEAD, d=LEFT)
    table.shuffle()
    assert names(table.probe_order) == ["a", "b"]
    for name in ("b", "c", "d"):
        member = table.get(name)
        assert member is not None
        for state in (LEFT, ALIVE, DEAD, ALIVE):
            member.set_state(state, 0.0, "")
    assert names(table.probe_order) == ["a", "b", "c", "d"]


def test_members_that_departed_long_ago_are_pruned() -> None:
    table = table_of(a=ALIVE, b=SUSPECT, c=DEAD, d=LEFT)
    add(table, "e", ALIVE).set_state(DEAD, 1.0, "")
    assert table.prune(KEEP_S, KEEP_S) == 0 and table.prune(KEEP_S + 1.0, KEEP_S) == 2
    assert names(table) == ["a", "b", "e"] and (len(table), table.up_count()) == (3, 2)


def test_the_index_of_addresses_follows_a_member_that_moves() -> None:
    table = MemberTable(Random(1))
    add(table, "a", ALIVE).move(bytes([192, 0, 2, 1]), 2)
    assert not table.is_up_at(("0.0.0.0", 1)) and table.is_up_at(("192.0.2.1", 2))


def test_a_member_that_returned_from_the_dead_is_picked_only_once() -> None:
    table = table_of(a=ALIVE)
    add(table, "b", DEAD).set_state(ALIVE, 0.0, "")
    assert names(table.pick(3, lambda member: True)) == ["a", "b"]


def test_picks_from_a_large_table_are_distinct_and_include_the_latest_death() -> None:
    table = table_of(a=ALIVE, b=ALIVE, c=ALIVE, old=DEAD, x=DEAD, y=DEAD, z=DEAD)
    picks = [names(table.pick(2, lambda member: True)) for _ in range(50)]
    assert all(first != second for first, second in picks)
    assert {name for pick in picks for name in pick} == set("abcxyz")


def test_an_alive_message_is_known_if_it_has_the_same_address_and_is_neither_newer_nor_far_older() -> None:
    member = add(table_of(), "a", ALIVE)
    member.incarnation = 1 + INCARNATION_LEAP
    incarnations = (0, 1, member.incarnation, member.incarnation + 1)
    assert [member.knows(incarnation, bytes(4), 1) for incarnation in incarnations] == [False, True, True, False]
    assert [far_apart(incarnation, member.incarnation) for incarnation in incarnations] == [True, False, False, False]
    assert not member.knows(1, bytes(4), 2) and not member.knows(1, bytes([192, 0, 2, 1]), 1)


def test_a_change_of_status_records_its_time() -> None:
    member = add(table_of(), "a", ALIVE)
    member.set_status(Status.LEAVING, 5.0)
    assert (member.status, member.since, member.changed) == (Status.LEAVING, 5.0, 0.0)


def test_both_forms_of_an_ipv4_address_are_the_same_place() -> None:
    plain, mapped = bytes([192, 0, 2, 1]), bytes(10) + b"\xff\xff" + bytes([192, 0, 2, 1])
    for ours, theirs in ((plain, mapped), (mapped, plain)):
        member = Member("a", ours, 1, b"", VERSIONS, 0.0)
        assert [member.is_at(*place) for place in ((theirs, 1), (theirs, 2), (bytes(4), 1))] == [True, False, False]


def test_the_order_of_probes_is_random_from_the_start_and_new_in_each_round() -> None:
    table = table_of(**dict.fromkeys("abcdefgh", ALIVE))
    orders = {tuple(table.probe_order)}
    for _ in range(2):
        table.shuffle()
        orders.add(tuple(table.probe_order))
    assert len(orders | {tuple(table)}) == 4 and table.up == list(table)


def test_a_small_table_offers_the_latest_deaths_too() -> None:
    assert names(table_of(a=ALIVE, old=DEAD, new=DEAD).pick(3, lambda member: True)) == ["a", "new"]
