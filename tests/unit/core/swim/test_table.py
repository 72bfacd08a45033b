"""The member table: live members can be picked and probed, however many departed ones it holds."""

from __future__ import annotations

from random import Random

from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, RECENTLY_DEAD_MAX, SUSPECT, Member, MemberState, MemberTable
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
    assert table.prune(KEEP_S, KEEP_S) == 0 and table.prune(KEEP_S + 1.0, KEEP_S) == 2
    assert names(table) == ["a", "b"] and len(table) == table.up_count() == 2
