"""Tests for forgetting a member: the command, its confirmations, and nodes that missed the prune."""

from __future__ import annotations

import pytest

from gossipd.core.commands import Forget, ForgetOutcome
from gossipd.core.effects import Reply
from gossipd.core.serf.members import roster
from gossipd.core.serf.members.forget import (
    FORGOTTEN,
    PRUNE_AGAIN_DELAY_S,
    PRUNE_AGAIN_MAX,
    REQUEST_PAUSE_S,
    REQUESTS_MAX,
)
from gossipd.core.serf.messages import (
    ACK_FLAG,
    PING,
    JoinIntent,
    LeaveIntent,
    PushPullState,
    QueryMessage,
    QueryResponse,
    decode,
    encode_join,
    encode_leave,
    encode_push_pull,
    encode_query,
    encode_response,
)
from gossipd.errors import CommandError, WireError
from tests.support.serf import SerfBench


def make_cluster(*names: str) -> SerfBench:
    """Return a node with these live members and the failed member "gone"."""
    bench = SerfBench()
    for name in (*names, "gone"):
        bench.member_joins(name)
    bench.member_goes_down("gone")
    bench.take_summaries()
    return bench


def request(bench: SerfBench) -> QueryMessage:
    """Return the query that was broadcast last."""
    return [message for message in map(decode, bench.drain_broadcasts()) if isinstance(message, QueryMessage)][-1]


def responds(bench: SerfBench, query: QueryMessage, name: str, payload: bytes | None = None, flags: int = 0) -> None:
    bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, name, flags, payload)))


def prunes(bench: SerfBench) -> list[str]:
    """Return the names in the prunes that were broadcast."""
    return [message.node for message in map(decode, bench.drain_broadcasts()) if isinstance(message, LeaveIntent)]


def peer_lists(bench: SerfBench, times: dict[str, int], left: list[str]) -> None:
    """Merge the state of a peer that has these status times and left members."""
    bench.serf.merge_remote_state(encode_push_pull(PushPullState(1, times, left, 1, 1)), False, bench.now, bench.out)


# for users


def test_every_node_says_whether_it_has_forgotten_the_member():
    bench = make_cluster("a", "serf", "silent")
    bench.run_command(Forget("gone"), 7)
    assert bench.status("gone") == "" and bench.replies() == []
    query = request(bench)
    responds(bench, query, "a", FORGOTTEN)
    responds(bench, query, "serf", flags=ACK_FLAG)
    bench.run_until(bench.now + 10.0)
    assert bench.replies() == [Reply(7, ForgetOutcome(["me", "a"], ["serf"], ["silent"]))]


def test_the_command_ends_as_soon_as_all_have_responded():
    bench = make_cluster("a")
    bench.run_command(Forget("gone"), 7)
    responds(bench, request(bench), "a", FORGOTTEN)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(7, ForgetOutcome(["me", "a"]))]


@pytest.mark.parametrize(
    ("name", "why"),
    [("a", "'a' is alive: stop it first"), ("me", "'me' is alive: stop it first"), ("x", "no member is named 'x'")],
)
def test_a_member_that_is_alive_or_unknown_is_refused(name: str, why: str):
    bench = make_cluster("a")
    with pytest.raises(CommandError, match=why):
        bench.run_command(Forget(name))
    assert bench.drain_broadcasts() == []


def test_a_member_that_stays_leaving_is_forgotten_when_it_had_time_to_refute():
    bench = make_cluster("a")
    bench.receive_message(encode_leave(LeaveIntent(9, "a")))
    bench.run_command(Forget("a"), 7)
    bench.run_until(bench.now + 5.0)
    assert bench.status("a") == "leaving" and bench.replies() == []
    bench.member_goes_down("a")
    bench.run_until(bench.now + 10.0)
    (reply,) = bench.replies()
    assert isinstance(reply.result, ForgetOutcome) and reply.result.confirmed == ["me"] and bench.status("a") == ""


def test_a_leaving_member_that_refutes_stays():
    bench = make_cluster("a")
    bench.receive_message(encode_leave(LeaveIntent(9, "a")))
    bench.run_command(Forget("a"), 7)
    bench.receive_message(encode_join(JoinIntent(99, "a")))
    bench.run_until(bench.now + 10.0)
    assert bench.replies() == [Reply(7, error="'a' is alive: stop it first")] and bench.status("a") == "alive"


def test_a_node_that_never_forgets_is_asked_a_few_times():
    bench = make_cluster("a")
    bench.run_command(Forget("gone"), 7)
    asked = 0
    while not (replies := bench.replies()):
        responds(bench, request(bench), "a")
        asked += 1
        bench.run_until(bench.now + REQUEST_PAUSE_S)
        assert asked <= REQUESTS_MAX
    assert asked == REQUESTS_MAX and replies == [Reply(7, ForgetOutcome(["me"], ["a"]))]


# requests of other nodes


def make_request(bench: SerfBench, payload: bytes | None) -> bytes:
    return encode_query(QueryMessage(5, 1, bytes([127, 0, 47, 2]), 7946, "a", PING, payload, 10**9, flags=ACK_FLAG))


def test_a_request_is_a_prune_that_is_rebroadcast_and_confirmed():
    bench = make_cluster("a")
    prune = encode_leave(LeaveIntent(9, "gone", prune=True))
    bench.receive_message(make_request(bench, prune))
    assert bench.status("gone") == "" and prune in bench.drain_broadcasts()
    ((_, response),) = bench.take_datagrams()
    assert isinstance(response, QueryResponse) and (response.payload, response.flags) == (FORGOTTEN, 0)


def test_a_ping_without_payload_is_only_acknowledged():
    bench = make_cluster("a")
    bench.receive_message(make_request(bench, None))
    ((_, response),) = bench.take_datagrams()
    assert isinstance(response, QueryResponse) and (response.payload, response.flags) == (None, ACK_FLAG)


@pytest.mark.parametrize("payload", [b"x", encode_leave(LeaveIntent(9, "gone")), encode_join(JoinIntent(9, "gone"))])
def test_a_ping_with_anything_else_is_refused(payload: bytes):
    bench = make_cluster("a")
    with pytest.raises(WireError):
        bench.receive_message(make_request(bench, payload))
    assert bench.status("gone") == "failed" and bench.take_datagrams() == []


# nodes that were cut off


def forgotten(*names: str) -> SerfBench:
    bench = SerfBench()
    bench.member_joins("a")
    for name in names:
        bench.member_joins(name)
        bench.member_goes_down(name)
        bench.receive_message(encode_leave(LeaveIntent(9, name, prune=True)))
    bench.drain_broadcasts()
    return bench


@pytest.mark.parametrize(
    ("ltime", "left", "again"),
    [(9, [], True), (10, [], False), (20, ["gone"], True)],
    ids=["failed before", "failed since", "left"],
)
def test_a_member_that_a_peer_still_lists_is_pruned_again(ltime: int, left: list[str], again: bool):
    bench = forgotten("gone")
    peer_lists(bench, {"gone": ltime, "a": 1}, left)
    assert prunes(bench) == []
    bench.run_until(bench.now + 2 * PRUNE_AGAIN_DELAY_S)
    assert prunes(bench) == (["gone"] if again else [])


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


def test_pruned_members_are_remembered_for_a_day_and_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(roster, "PRUNED_MAX", 2)
    bench = forgotten("x", "y", "z")
    assert list(bench.serf.roster.pruned) == ["y", "z"]
    bench.run_until(bench.now + 24 * 3600 - 1)
    assert bench.serf.roster.pruned
    bench.run_until(bench.now + 20.0)
    assert not bench.serf.roster.pruned


def test_a_pruned_member_that_joins_again_is_alive_and_not_leaving():
    bench = forgotten("gone")
    bench.receive_message(encode_leave(LeaveIntent(9, "gone", prune=True)))  # late copies
    bench.receive_message(encode_leave(LeaveIntent(10, "gone")))
    bench.member_joins("gone")
    assert bench.status("gone") == "alive"
