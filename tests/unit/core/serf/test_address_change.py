"""A node whose peers know it at another address. With whole clusters: tests/sim/test_addresses.py."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import StartQuery
from gossipd.core.serf.address_change import FORMER_MAX, RECLAIMS_AT_ONCE, RECLAIMS_PER_S, RENAMED_PAUSE_S, SILENT_S
from gossipd.core.serf.messages import LeaveIntent, QueryMessage, decode
from gossipd.core.serf.snapshot import RestoredState
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.messages import Alive
from tests.support.serf import FakeLower, SerfBench

OURS, FORMER = "127.0.47.1", "10.0.0.7"


class Moving(SerfBench):
    """Its snapshot names FORMER."""

    def __init__(self) -> None:
        super().__init__(restored=RestoredState({"me": f"{FORMER}:7946"}))

    def reported(self, host: str, port: int = 7946, mapped: bool = False) -> bool:
        """A member that we connected to has this record. Whether it was ours."""
        addr = (bytes(10) + b"\xff\xff" if mapped else b"") + pack_ip(host)
        return self.serf.on_old_record(Alive(7, "me", addr, port, b"", VERSIONS), self.now, self.out)

    def leaves(self, name: str = "me") -> int:
        """How often it began to leave its old record."""
        self.runs_until(self.now + 1.0)
        return len([message for message in self.lower.own if message.node == name and not isinstance(message, Alive)])


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Moving:
    monkeypatch.setattr(FakeLower, "pings_are_answered", False)
    moving = Moving()
    moving.runs_until(moving.now + SILENT_S)
    return moving


def test_the_address_in_its_own_snapshot_is_left_for_the_new_one(bench: Moving) -> None:
    assert bench.reported(FORMER) and bench.leaves() == 1


def test_the_other_form_of_its_address_is_replaced(bench: Moving) -> None:
    assert bench.reported(OURS, mapped=True) and bench.leaves() == 1


def test_other_addresses_are_left_to_the_vote(bench: Moving) -> None:
    assert not bench.reported("10.0.0.8") and not bench.reported(FORMER, port=7947) and bench.leaves() == 0


def test_an_address_where_a_node_with_its_name_responds_is_not_its_own(bench: Moving) -> None:
    bench.lower.pings_are_answered = True
    bench.reported(FORMER)
    assert bench.leaves() == 0 and not bench.reported(FORMER)


def test_members_that_invent_old_records_do_not_make_it_leave_all_the_time(bench: Moving) -> None:
    started = bench.now
    while bench.now < started + 100.0:
        bench.reported(FORMER)
        bench.runs_until(bench.now + 0.5)
    assert bench.leaves() <= RECLAIMS_AT_ONCE + 100.0 * RECLAIMS_PER_S


def test_only_the_last_addresses_are_remembered(bench: Moving) -> None:
    for number in range(FORMER_MAX + 1):
        bench.serf.moved(bytes([10, 0, 1, number]), 7946, bench.now, bench.out)
    assert not bench.serf.move.was_at((FORMER, 7946)) and not bench.serf.move.was_at((OURS, 7946))
    assert bench.serf.move.was_at(("10.0.1.0", 7946))


def test_an_address_that_it_had_without_members_is_pinged_before_a_report_counts(bench: Moving) -> None:
    """A copied machine boots without network, with the address of the original in its snapshot."""
    bench.serf.moved(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.lower.pings_are_answered = True
    bench.reported(OURS)
    assert bench.leaves() == 0


def test_queries_ask_for_responses_to_the_new_address(bench: Moving) -> None:
    bench.joins("peer")
    bench.serf.moved(bytes([10, 0, 1, 1]), 7946, bench.now, bench.out)
    bench.asks(StartQuery("load"))
    (query,) = [message for message in map(decode, bench.gossips()) if isinstance(message, QueryMessage)]
    assert query.addr == bytes([10, 0, 1, 1])


@pytest.mark.parametrize(("host", "leaving"), [(1, ["old"]), (7, [])], ids=["at our address", "on another machine"])
def test_an_old_name_leaves_unless_another_machine_has_it_now(host, leaving):
    bench = SerfBench(restored=RestoredState(alive={"old": "127.0.47.1:7946"}))
    old = bench.lower.members.get("old") or bench.joins("old")
    old.move(bytes([127, 0, 47, host]), 7946)
    bench.joins("a")
    bench.runs_until(bench.now + RENAMED_PAUSE_S)
    assert [one.node for one in map(decode, bench.gossips()) if isinstance(one, LeaveIntent)] == leaving
