"""How verdicts merge, expire and are limited."""

from __future__ import annotations

import json

import pytest

from gossipd.core.verdicts.table import KEPT_S, ROWS_BYTES_MAX, TEXT_BYTES_MAX, VERDICTS_MAX, Verdict, VerdictTable
from gossipd.model.health.checks import CheckState


def row(member="a", id="disks/1", state="warning", text="full", version=1, age_s=0):
    return json.dumps([member, id, state, text, 5, version, age_s]).encode()


def states(table):
    return {(one.member, one.id): one.state for one in table}


def copy(source, target, now):
    target.merge_rows(source.rows(bool, now), now)


def test_the_greater_version_wins_in_any_order():
    for step in 1, -1:
        table = VerdictTable("me")
        table.merge_rows([row(version=1), row(state="ok", version=2), row("b")][::step], 0)
        assert states(table) == {("a", "disks/1"): "ok", ("b", "disks/1"): "warning"}


def test_only_news_is_broadcast_and_a_new_number_travels_with_push_pulls():
    own, other = VerdictTable("a"), VerdictTable("b")
    unsent = []
    for state, text in ("warning", "91%"), ("warning", "92%"), ("critical", "97%"), ("critical", "/var"):
        own.replace("disks", [Verdict("a", "disks/1", CheckState(state), text)], CheckState.OK, 0, 0)
        unsent.append(bool(own.unsent))
        own.unsent.clear()
        copy(own, other, 0)
        assert [one.text for one in other] == [text]
    assert unsent == [True, False, True, True]


def test_a_verdict_lasts_while_its_member_confirms_it_and_does_not_circulate_afterwards():
    own, first, second = map(VerdictTable, "abc")
    own.replace("disks", [Verdict("a", "disks/1", CheckState.WARNING)], CheckState.OK, 0, 0)
    for now in range(0, 4 * int(KEPT_S), 600):
        for source, target in ([(own, first)] if now <= 2 * KEPT_S else []) + [(first, second), (second, first)]:
            source.expire(now)
            copy(source, target, now)
        assert bool(first) == bool(second) == (now < 3 * KEPT_S)


def test_a_member_overrules_what_it_has_not_found_itself():
    own, other = VerdictTable("a"), VerdictTable("b")
    own.replace("units", [Verdict("a", "units/1", CheckState.CRITICAL)], CheckState.OK, 3, 0)
    other.merge_rows([row(version=9), row(id="units/1", state="ok", version=9)], 0)
    copy(other, own, 0)
    copy(own, other, 0)
    assert states(other) == {("a", "disks/1"): "removed", ("a", "units/1"): "critical"}


@pytest.mark.parametrize(
    "invalid",
    [b"", b"[]", b"{}", row(id="a b/1"), row(id="disks"), row(state="x"), row(member=1), row(version="1")]
    + [row(age_s=int(KEPT_S)), row(version=2**60), b"[" * 5000],
)
def test_an_invalid_row_is_skipped(invalid):
    table = VerdictTable("me")
    table.merge_rows([invalid, row("b", text="\n" * 999)], 0)
    assert [(one.member, one.text.isprintable(), len(one.text)) for one in table] == [("b", True, TEXT_BYTES_MAX)]


def flood(member):
    return [row(member, f"check_{n // 20}/{n}", "critical") for n in range(VERDICTS_MAX)]


def test_a_member_that_fills_the_table_hides_no_failure_and_no_end_of_another():
    table = VerdictTable("me")
    table.merge_rows(flood("noisy"), 0)
    table.merge_rows([row("b", "raid/1"), row("b", "raid/2"), row("c", state="ok"), row("noisy", "raid/1")], 0)
    kept = states(table)
    table.merge_rows(flood("noisy"), 0)
    assert states(table) == kept
    assert (len(kept), table.is_full) == (VERDICTS_MAX, True)
    assert kept.keys() > {("b", "raid/1"), ("b", "raid/2"), ("c", "disks/1"), ("noisy", "raid/1")}


@pytest.mark.parametrize("state", ["ok", "critical"])
def test_a_fault_that_all_members_have_or_had_hides_no_rare_one(state):
    table = VerdictTable("me")
    table.merge_rows([row(f"n{n}", state=state) for n in range(VERDICTS_MAX)], 0)
    table.merge_rows([row("n7", "raid/1"), row("last", "raid/1")], 0)
    assert [one.member for one in table if one.subject == "raid"] == ["n7", "last"]


def test_a_push_pull_is_limited_and_has_the_failures_of_others_before_many_own_ones():
    table = VerdictTable("me")
    own = [Verdict("me", f"log/{n}", CheckState.WARNING, "ü" * 400) for n in range(VERDICTS_MAX)]
    table.replace("log", own, CheckState.OK, 0, 0)
    table.merge_rows([row("b")], 0)
    rows = table.rows(bool, 0)
    assert [json.loads(one)[0] for one in rows[:3]] == ["me", "b", "me"]
    assert ROWS_BYTES_MAX - 1000 < sum(map(len, rows)) <= ROWS_BYTES_MAX
    assert len(table.rows("b".__eq__, 0)) == 1
