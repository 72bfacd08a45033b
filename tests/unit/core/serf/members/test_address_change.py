"""Tests for a node that its peers list at another address. tests/sim/test_addresses.py tests whole clusters."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.addresses import pack_ip, unpack_ip
from gossipd.core.commands import ForceLeave, Leave, StartQuery
from gossipd.core.effects import INFO, Notice, SendDatagram
from gossipd.core.node import Node, NodeConfig
from gossipd.core.serf.config import SerfConfig
from gossipd.core.serf.members.address_change import (
    FORMER_MAX,
    INVITED_S,
    PINGS,
    RENAMED_PAUSE_S,
    SILENCE_VALID_S,
    SYNC_ROUNDS,
)
from gossipd.core.serf.messages import LeaveIntent, QueryMessage, decode
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import ALIVE, SUSPECT
from gossipd.core.wire.messages import Alive, PushPull, PushPullEntry
from tests.support.fakenode import a_swim_config
from tests.support.serf import FakeMemberlist, SerfBench

OURS, FORMER = "127.0.47.1", "10.0.0.7"
PEER = ("10.0.0.9", 7946)


class MovedNode(SerfBench):
    """A node whose snapshot lists it at the address FORMER."""

    def __init__(self) -> None:
        super().__init__(restored=RestoredState({"me": f"{FORMER}:7946"}))
        local = self.memberlist.local
        self.memberlist.announce = lambda now, out: self.memberlist.own.append(
            Alive(8, "me", local.addr, local.port, b"", VERSIONS)
        )

    def timeline(self, seconds: float) -> list[tuple[float, str]]:
        """Run for `seconds`. Remove and return the node's broadcasts and push/pulls, each with its delay."""
        memberlist, started, steps = self.memberlist, self.now, []
        while True:
            texts = [f"alive at {unpack_ip(one.addr)}" if isinstance(one, Alive) else "left" for one in memberlist.own]
            texts += [type(decode(message)).__name__ for _, message, _ in memberlist.queued]
            texts += [f"sync with {host}" for addresses, _ in memberlist.joins for host, _ in addresses]
            steps += [(round(self.now - started, 2), text) for text in texts]
            memberlist.own, memberlist.queued, memberlist.joins = [], [], []
            if self.now >= started + seconds:
                return steps
            self.run_until(min(self.serf.next_deadline(), started + seconds))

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


def handover(old: str, new: str) -> list[tuple[float, str]]:
    """Return the timeline of a complete handover."""
    announcements = [(delay_s, text) for delay_s in (0.3, 1.3) for text in (f"alive at {new}", "JoinIntent")]
    return [(0.0, f"alive at {old}"), (0.1, "LeaveIntent"), (0.2, "left"), *announcements]


def test_the_address_in_its_own_snapshot_is_left_for_the_new_one(bench: MovedNode) -> None:
    assert bench.reported(FORMER) and bench.timeline(10.0) == handover(FORMER, OURS)
    text = "members list this node at its former address 10.0.0.7:7946: announcing its current address"
    assert bench.take_effects(Notice) == [Notice(INFO, text)]


@pytest.mark.parametrize("leaves_after_s", [0.05, 0.15, 0.25, 1.0])
def test_a_leave_ends_a_handover_at_any_step_and_none_follows(bench: MovedNode, leaves_after_s: float) -> None:
    bench.reported(FORMER)
    bench.timeline(leaves_after_s)
    bench.run_command(Leave())
    assert bench.timeline(2.0) == []
    bench.reported(FORMER)
    bench.serf.members.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    assert bench.timeline(2.0) == []


def test_a_node_does_not_refute_the_leave_intent_of_its_own_handover(bench: MovedNode) -> None:
    bench.reported(FORMER)
    bench.run_until(bench.now + 0.15)
    (intent,) = bench.drain_broadcasts()
    assert not bench.receive_message(intent) and bench.drain_broadcasts() == []


def test_an_old_record_during_a_handover_only_causes_a_search_after_it(bench: MovedNode) -> None:
    bench.reported(FORMER)
    bench.timeline(1.4)
    bench.member_joins("peer")
    bench.reported(FORMER)
    assert bench.timeline(1.0) == [(0.1, "sync with 127.0.47.2")]


def test_a_running_node_that_moves_hands_its_name_over_and_then_looks_for_old_records() -> None:
    bench = MovedNode()
    bench.member_joins("peer")
    bench.timeline(20.0)
    bench.events()
    for _ in range(2):  # The second move changes nothing.
        bench.serf.members.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    syncs = [(delay_s, "sync with 127.0.47.2") for delay_s in (1.0, 6.0, 11.0)]
    assert sorted(bench.timeline(20.0)) == sorted(handover(OURS, "10.0.1.1") + syncs)
    assert bench.take_summaries() == ["member-update:me/alive"]


def test_a_former_address_is_pinged_at_the_start() -> None:
    assert not MovedNode().serf.members.address_change.is_own_address((FORMER, 7946))  # A namesake has responded.


@pytest.mark.parametrize(("port", "search_at"), [(7946, inf), (7947, 101.0)])
def test_a_node_that_restarts_on_the_same_host_looks_for_old_records_only_if_its_port_is_new(port, search_at) -> None:
    bench = SerfBench(restored=RestoredState({"me": f"{OURS}:{port}"}))
    assert bench.serf.next_deadline() == search_at


def test_reports_share_one_round_of_pings_whose_silence_stays_valid_for_a_while(bench: MovedNode) -> None:
    pings = []
    bench.memberlist.ping = lambda name, to, done, now, out: pings.append(done)
    bench.reported(FORMER)
    bench.reported(FORMER)
    assert len(pings) == PINGS
    while pings:
        assert bench.memberlist.own == []
        pings.pop()(False, bench.now, bench.out)
    assert bench.timeline(SILENCE_VALID_S - 0.1) == handover(FORMER, OURS)
    bench.reported(FORMER)
    assert pings == [] and bench.timeline(2.0) == handover(FORMER, OURS)


def test_the_other_form_of_its_address_is_replaced(bench: MovedNode) -> None:
    assert bench.reported(OURS, mapped=True) and bench.count_leaves() == 1
    assert "another form of its address" in bench.take_effects(Notice)[0].text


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
    for name, host, stopping in (("me", FORMER, False), ("a", FORMER, False), ("a", "10.0.0.8", True)):
        former = Alive(7, name, pack_ip(host), 7946, b"", VERSIONS, stopping=stopping)
        bench.serf.on_conflict(bench.serf.roster.table[name], former, bench.now, bench.out)
    assert bench.serf.name_conflict.conflicting_hosts(bench.now) == {}
    assert [notice.text for notice in bench.take_effects(Notice)] == [
        f"name conflict name='a' known=127.0.47.2:7946 other={host}:7946" for host in (FORMER, "10.0.0.8")
    ]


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
    handovers = []
    for elapsed_s in range(0, 36, 3):
        bench.reported(FORMER)
        handovers += [elapsed_s for _, text in bench.timeline(3.0) if text == "left"]
    assert handovers[:5] == [0, 3, 6, 12, 21] and len(handovers) == 6  # Three at once, and then one in ten seconds.


def test_only_the_last_addresses_are_remembered(bench: MovedNode) -> None:
    for number in range(FORMER_MAX + 1):
        bench.serf.members.move_to(bytes([10, 0, 1, number]), 7946, bench.now, bench.out)
    assert not bench.serf.members.address_change.is_own_address(
        (FORMER, 7946)
    ) and not bench.serf.members.address_change.is_own_address((OURS, 7946))
    assert bench.serf.members.address_change.is_own_address(("10.0.1.0", 7946))


def test_an_address_that_it_had_without_members_is_pinged_before_a_report_counts(bench: MovedNode) -> None:
    """A copied machine boots without network, with the address of the original in its snapshot."""
    bench.serf.members.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.memberlist.acks_pings = True
    bench.reported(OURS)
    assert bench.count_leaves() == 0


def test_queries_ask_for_responses_to_the_new_address(bench: MovedNode) -> None:
    bench.member_joins("peer")
    bench.serf.members.move_to(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.run_command(StartQuery("load"))
    (query,) = [message for message in map(decode, bench.drain_broadcasts()) if isinstance(message, QueryMessage)]
    assert query.addr == bytes([10, 0, 1, 1])


@pytest.mark.parametrize(
    ("host", "port", "leaving"),
    [(1, 7946, ["old"]), (7, 7946, []), (1, 7947, [])],
    ids=["at our address", "on another machine", "at another port"],
)
def test_an_old_name_leaves_unless_another_node_has_it_now(host, port, leaving):
    bench = SerfBench(restored=RestoredState(alive={"old": "127.0.47.1:7946"}))
    old = bench.memberlist.members.get("old") or bench.member_joins("old")
    old.move(bytes([127, 0, 47, host]), port)
    bench.member_joins("a")
    bench.run_until(bench.now + RENAMED_PAUSE_S)
    intents = [one for one in map(decode, bench.drain_broadcasts()) if isinstance(one, LeaveIntent)]
    assert intents == [LeaveIntent(1, name) for name in leaving]


@pytest.mark.parametrize("is_leaving", [False, True])
def test_an_old_name_in_the_cluster_leaves_once_after_a_pause_unless_this_node_leaves(is_leaving):
    bench = MovedNode()
    bench.member_joins("old").move(pack_ip(OURS), 7946)
    bench.member_joins("old")
    if is_leaving:
        bench.run_command(Leave())
    assert [delay_s for delay_s, text in bench.timeline(2.0) if text == "LeaveIntent"] == [0.0 if is_leaving else 1.0]
    assert bench.status("old") == ("alive" if is_leaving else "leaving")
    bench.member_joins("a")
    assert bench.timeline(2.0) == []


def test_the_search_for_old_records_waits_for_a_live_member_and_ends_with_a_leave(bench: MovedNode) -> None:
    bench.member_joins("gone")
    bench.run_command(ForceLeave("gone"))
    bench.member_goes_down("gone")
    bench.timeline(1.5)
    bench.member_joins("peer")
    assert bench.timeline(2.0) == [(0.5, "sync with 127.0.47.3")]
    bench.run_command(Leave())
    assert bench.timeline(20.0) == [(0.0, "LeaveIntent")]


def test_the_search_for_old_records_ends_after_a_few_rounds(bench: MovedNode) -> None:
    peer = bench.member_joins("peer")
    bench.run_until(bench.now + 100.0)
    assert [addresses for addresses, _ in bench.memberlist.joins] == [[peer.address]] * SYNC_ROUNDS


@pytest.mark.parametrize("acks", [(False, False, False), (True, False, False), (False, False, True)], ids=str)
def test_after_a_restart_an_old_record_counts_only_when_all_pings_have_gone_unanswered(monkeypatch, acks):
    pings = []
    monkeypatch.setattr(FakeMemberlist, "ping", lambda self, name, to, done, now, out: pings.append((name, to, done)))
    bench = MovedNode()
    assert bench.reported(FORMER)
    for (name, to, done), acked in zip(pings, acks, strict=True):
        assert (name, to, bench.memberlist.own) == ("me", (FORMER, 7946), [])
        done(acked, bench.now, bench.out)
    assert bench.timeline(2.0) == ([] if any(acks) else handover(FORMER, OURS))


@pytest.mark.parametrize(("after_s", "leaves"), [(4.9, 1), (5.0, 0)])
def test_an_address_that_it_has_just_given_up_among_members_needs_no_ping(after_s: float, leaves: int) -> None:
    bench = MovedNode()  # Every ping is acknowledged.
    bench.member_joins("peer")
    bench.serf.members.move_to(pack_ip(OURS), 7000, bench.now, bench.out)
    assert bench.memberlist.own == [Alive(0, "me", pack_ip(OURS), 7946, bench.serf.node_meta(), VERSIONS)]
    bench.timeline(after_s)
    bench.reported(OURS)
    assert (bench.memberlist.local.address, bench.count_leaves()) == ((OURS, 7000), leaves)
    assert sum(f"former address {OURS}:7946" in notice.text for notice in bench.take_effects(Notice)) == leaves


def test_an_address_that_it_has_had_twice_is_remembered_from_the_second_time(bench: MovedNode) -> None:
    for number in (0, 1, 0, *range(2, 18)):
        bench.serf.members.move_to(bytes([10, 0, 1, number]), 7946, bench.now, bench.out)
    is_own = bench.serf.members.address_change.is_own_address
    assert [number for number in range(18) if not is_own((f"10.0.1.{number}", 7946))] == [1]


def test_a_round_of_the_search_for_old_records_asks_sixteen_live_members(bench: MovedNode) -> None:
    suspect, *others = (bench.member_joins(f"n{number}") for number in range(18))
    suspect.set_state(SUSPECT, bench.now, "")
    bench.run_until(bench.now + 20.0)
    asked = [set(addresses) for addresses, _ in bench.memberlist.joins]
    assert list(map(len, asked)) == [16, 16, 16] and set.union(*asked) <= {member.address for member in others}


def test_an_old_record_waits_for_the_pings_to_its_own_address(monkeypatch):
    pings = []
    monkeypatch.setattr(FakeMemberlist, "ping", lambda self, name, to, done, now, out: pings.append((to[0], done)))
    node = MovedNode()
    node.serf.members.move_to(bytes([10, 0, 1, 1]), 7946, node.now, node.out)
    node.memberlist.own.clear()
    node.reported(OURS)

    def time_out(is_of_snapshot):
        for host, done in pings:
            if (host == FORMER) is is_of_snapshot:
                done(False, node.now, node.out)

    time_out(is_of_snapshot=True)
    assert node.memberlist.own == []
    time_out(is_of_snapshot=False)
    assert node.memberlist.own != []


def test_all_old_names_leave_but_not_those_of_other_nodes_on_the_same_host():
    alive = {"old": f"{OURS}:7946", "neighbor": f"{OURS}:7947", "older": f"{OURS}:7946"}
    bench = SerfBench(restored=RestoredState(alive))
    bench.member_joins("a")
    bench.run_until(bench.now + RENAMED_PAUSE_S)
    assert sorted(decode(message).node for message in bench.drain_broadcasts()) == ["old", "older"]


@pytest.mark.parametrize(
    ("is_dead", "responds", "after_s", "leaves"),
    [(True, False, INVITED_S - 1, 1), (True, False, INVITED_S, 0), (True, True, 0, 0), (False, False, 0, 0)],
)
def test_a_new_invitee_takes_over_only_a_failed_and_silent_member(bench, is_dead, responds, after_s, leaves):
    bench.serf.members.address_change.on_invited(bench.now)
    bench.run_until(bench.now + after_s)
    bench.memberlist.acks_pings = responds
    bench.serf.on_old_record(Alive(7, "me", pack_ip("10.0.0.8"), 7946, b"", VERSIONS), bench.now, bench.out, is_dead)
    assert bench.count_leaves() == leaves
