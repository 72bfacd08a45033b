"""Tests for a node that its peers list at another address. tests/sim/test_addresses.py tests whole clusters."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import StartQuery
from gossipd.core.effects import SendDatagram
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.members.address_change import (
    FORMER_MAX,
    RECLAIMS_BURST,
    RECLAIMS_PER_S,
    RENAMED_PAUSE_S,
    SILENCE_VALID_S,
    SYNC_ROUNDS,
)
from gossipd.core.serf.messages import JoinIntent, LeaveIntent, QueryMessage, decode
from gossipd.core.serf.snapshot import RestoredState
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import ALIVE
from gossipd.core.wire.messages import Alive, PushPull, PushPullEntry
from tests.support.fakenode import a_swim_config
from tests.support.serf import FakeMemberlist, SerfBench

OURS, FORMER = "127.0.47.1", "10.0.0.7"
PEER = ("10.0.0.9", 7946)


class MovedNode(SerfBench):
    """A node whose snapshot lists it at the address FORMER."""

    def __init__(self) -> None:
        super().__init__(restored=RestoredState({"me": f"{FORMER}:7946"}))

    def reported(self, host: str, port: int = 7946, mapped: bool = False) -> bool:
        """Report that a peer lists this node at `host`. Return True if the node accepts the record as its own."""
        addr = (bytes(10) + b"\xff\xff" if mapped else b"") + pack_ip(host)
        return self.serf.on_old_record(Alive(7, "me", addr, port, b"", VERSIONS), self.now, self.out)

    def count_leaves(self, name: str = "me") -> int:
        """Run for a second, and return the number of leave messages that the node has sent for its old record."""
        self.run_until(self.now + 1.0)
        return len(
            [message for message in self.memberlist.own if message.node == name and not isinstance(message, Alive)]
        )


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> MovedNode:
    monkeypatch.setattr(FakeMemberlist, "acks_pings", False)
    moving = MovedNode()
    moving.run_until(moving.now + SILENCE_VALID_S)
    return moving


def test_the_address_in_its_own_snapshot_is_left_for_the_new_one(bench: MovedNode) -> None:
    assert bench.reported(FORMER) and bench.count_leaves() == 1


def test_the_other_form_of_its_address_is_replaced(bench: MovedNode) -> None:
    assert bench.reported(OURS, mapped=True) and bench.count_leaves() == 1


def test_other_addresses_are_left_to_the_vote(bench: MovedNode) -> None:
    assert not bench.reported("10.0.0.8") and not bench.reported(FORMER, port=7947) and bench.count_leaves() == 0


def test_an_address_where_a_node_with_its_name_responds_is_not_its_own(bench: MovedNode) -> None:
    bench.memberlist.acks_pings = True
    bench.reported(FORMER)
    assert bench.count_leaves() == 0 and not bench.reported(FORMER)


def test_a_former_address_that_leads_to_this_node_itself_is_still_its_own(bench: MovedNode) -> None:
    bench.memberlist.acks_pings = True
    bench.memberlist.listens_at = lambda address: address == (FORMER, 7946)
    assert bench.reported(FORMER) and bench.count_leaves() == 1 and bench.reported(FORMER)


def test_the_messages_of_a_handover_are_not_taken_for_another_machine(bench: MovedNode) -> None:
    bench.member_joins("a")
    for name, stopping in (("me", False), ("a", True)):
        former = Alive(7, name, pack_ip(FORMER), 7946, b"", VERSIONS, stopping=stopping)
        bench.serf.on_conflict(bench.serf.roster.table[name], former, bench.now, bench.out)
    assert bench.serf.name_conflict.conflicting_hosts(bench.now) == {}


def test_a_node_that_moves_while_alone_replaces_its_queued_alive_message() -> None:
    config = NodeConfig(a_swim_config("me", (FORMER, 7946), compress=False), SerfConfig())
    node = Node(config, rng=Random(1), entropy=Random(1).randbytes)
    node.start(0.0)
    node.move(pack_ip("10.0.0.8"), 7946, 1.0)
    node.receive_stream(
        PushPull(False, [PushPullEntry("a", pack_ip(PEER[0]), PEER[1], b"", 1, ALIVE, VERSIONS)], b""), PEER, 1.0
    )
    effects = node.advance(2.0)
    sent = b"".join(effect.data for effect in effects if isinstance(effect, SendDatagram))
    assert pack_ip("10.0.0.8") in sent and pack_ip(FORMER) not in sent


def test_members_that_invent_old_records_do_not_make_it_leave_all_the_time(bench: MovedNode) -> None:
    started = bench.now
    while bench.now < started + 100.0:
        bench.reported(FORMER)
        bench.run_until(bench.now + 0.5)
    assert bench.count_leaves() <= RECLAIMS_BURST + 100.0 * RECLAIMS_PER_S


def test_only_the_last_addresses_are_remembered(bench: MovedNode) -> None:
    for number in range(FORMER_MAX + 1):
        bench.serf.move_to(bytes([10, 0, 1, number]), 7946, bench.now, bench.out)
    assert not bench.serf.address_change.is_own_address(
        (FORMER, 7946)
    ) and not bench.serf.address_change.is_own_address((OURS, 7946))
    assert bench.serf.address_change.is_own_address(("10.0.1.0", 7946))


def test_an_address_that_it_had_without_members_is_pinged_before_a_report_counts(bench: MovedNode) -> None:
    """A copied machine boots without network, with the address of the original in its snapshot."""
    bench.serf.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.memberlist.acks_pings = True
    bench.reported(OURS)
    assert bench.count_leaves() == 0


def test_queries_ask_for_responses_to_the_new_address(bench: MovedNode) -> None:
    bench.member_joins("peer")
    bench.serf.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.run_command(StartQuery("load"))
    (query,) = [message for message in map(decode, bench.drain_broadcasts()) if isinstance(message, QueryMessage)]
    assert query.addr == bytes([10, 0, 1, 1])


@pytest.mark.parametrize(("host", "leaving"), [(1, ["old"]), (7, [])], ids=["at our address", "on another machine"])
def test_an_old_name_leaves_unless_another_machine_has_it_now(host, leaving):
    bench = SerfBench(restored=RestoredState(alive={"old": "127.0.47.1:7946"}))
    old = bench.memberlist.members.get("old") or bench.member_joins("old")
    old.move(bytes([127, 0, 47, host]), 7946)
    bench.member_joins("a")
    bench.run_until(bench.now + RENAMED_PAUSE_S)
    assert [one.node for one in map(decode, bench.drain_broadcasts()) if isinstance(one, LeaveIntent)] == leaving


def test_a_handover_announces_the_new_address_twice(bench: MovedNode) -> None:
    bench.reported(FORMER)
    bench.run_until(bench.now + 10.0)
    assert [type(decode(message)) for _, message, _ in bench.memberlist.queued] == [LeaveIntent, JoinIntent, JoinIntent]


def test_the_search_for_old_records_ends_after_a_few_rounds(bench: MovedNode) -> None:
    peer = bench.member_joins("peer")
    bench.run_until(bench.now + 100.0)
    assert [addresses for addresses, _ in bench.memberlist.joins] == [[peer.address]] * SYNC_ROUNDS
