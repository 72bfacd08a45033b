"""Tests for pruned members that a peer still lists."""

from __future__ import annotations

import pytest

from gossipd.core.effects import INFO, Notice
from gossipd.core.serf.members import roster
from gossipd.core.serf.members.missed_prunes import PRUNE_AGAIN_DELAY_S, PRUNE_AGAIN_MAX
from gossipd.core.serf.messages import LeaveIntent, PushPullState, decode, encode_leave, encode_push_pull
from tests.support.serf import SerfBench


def prunes(bench: SerfBench) -> list[str]:
    """Return the names in the prunes that were broadcast."""
    return [message.node for message in map(decode, bench.drain_broadcasts()) if isinstance(message, LeaveIntent)]


def peer_lists(bench: SerfBench, times: dict[str, int], left: list[str]) -> None:
    """Merge the state of a peer that has these status times and left members."""
    bench.serf.merge_remote_state(encode_push_pull(PushPullState(1, times, left, 1, 1)), False, bench.now, bench.out)


def forgotten(*names: str, seed: int = 1) -> SerfBench:
    bench = SerfBench(seed)
    bench.member_joins("a")
    for name in names:
        bench.member_joins(name)
        bench.member_goes_down(name)
        bench.receive_message(encode_leave(LeaveIntent(9, name, prune=True)))
    bench.drain_broadcasts()
    return bench


@pytest.mark.parametrize(
    ("ltime", "left", "again"),
    [(9, [], True), (10, [], False), (20, ["gone"], True), (10, ["other"], False)],
    ids=["failed before", "failed since", "left", "another has left"],
)
def test_a_member_that_a_peer_still_lists_is_pruned_again(ltime: int, left: list[str], again: bool):
    bench = forgotten("gone")
    peer_lists(bench, {"gone": ltime, "a": 1}, left)
    assert prunes(bench) == []
    bench.run_until(bench.now + 2 * PRUNE_AGAIN_DELAY_S)
    assert prunes(bench) == (["gone"] if again else [])


def test_nodes_prune_again_after_different_delays_that_further_lists_do_not_extend():
    deadlines = set()
    for seed in range(1, 4):
        bench = forgotten("gone", seed=seed)
        peer_lists(bench, {"a": 1}, [])
        bench.run_until(bench.now + 1.9)
        peer_lists(bench, {"gone": 1}, [])
        deadline = bench.now + PRUNE_AGAIN_DELAY_S
        bench.run_until(deadline)
        peer_lists(bench, {"gone": 1}, [])
        assert prunes(bench) == []
        deadlines.add(bench.serf.next_deadline())
        bench.run_until(deadline + PRUNE_AGAIN_DELAY_S)
        assert prunes(bench) == ["gone"] and [notice.level for notice in bench.take_effects(Notice)] == [INFO]
    assert len(deadlines) == 3


def test_it_is_not_pruned_again_if_it_has_joined_meanwhile_or_another_node_was_first():
    bench = forgotten("back", "done")
    peer_lists(bench, {"back": 3, "done": 3}, [])
    bench.member_joins("back")
    bench.receive_message(encode_leave(LeaveIntent(30, "done", prune=True)))
    bench.drain_broadcasts()
    bench.run_until(bench.now + 2 * PRUNE_AGAIN_DELAY_S)
    assert prunes(bench) == [] and bench.status("back") == "alive"


def test_a_peer_that_lists_many_causes_a_few_broadcasts_at_a_time():
    names = [f"n{number}" for number in range(PRUNE_AGAIN_MAX + 8)]
    bench = forgotten(*names)
    for _ in range(2):
        peer_lists(bench, dict.fromkeys(names, 1), names)
    bench.run_until(bench.now + 2 * PRUNE_AGAIN_DELAY_S)
    assert sorted(prunes(bench)) == sorted(names[:PRUNE_AGAIN_MAX])
    peer_lists(bench, dict.fromkeys(names[PRUNE_AGAIN_MAX:], 1), [])
    bench.run_until(bench.now + 2 * PRUNE_AGAIN_DELAY_S)
    assert sorted(prunes(bench)) == sorted(names[PRUNE_AGAIN_MAX:])


def test_pruned_members_are_remembered_for_four_days_and_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(roster, "PRUNED_MAX", 2)
    bench = forgotten("x", "y", "z")
    assert list(bench.serf.roster.pruned) == ["y", "z"]
    bench.run_until(bench.now + 4 * 24 * 3600 - 1)
    assert bench.serf.roster.pruned
    bench.run_until(bench.now + 20.0)
    assert not bench.serf.roster.pruned


def test_a_pruned_member_that_joins_again_is_alive_and_not_leaving():
    bench = forgotten("gone")
    bench.receive_message(encode_leave(LeaveIntent(9, "gone", prune=True)))  # late copies
    bench.receive_message(encode_leave(LeaveIntent(10, "gone")))
    bench.member_joins("gone")
    assert bench.status("gone") == "alive"
