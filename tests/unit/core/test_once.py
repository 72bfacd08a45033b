"""The limits and the cost of the state machine for `once`. tests/sim/test_once.py covers who runs a handler."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core import once as once_module
from gossipd.core.events import MEMBER_FAILED, MemberEvent, UserEvent
from gossipd.core.once import EXPIRY_STEP_S, HELD_BYTES_MAX, HELD_MAX, HOLD_S, Once, OnceDecision
from gossipd.core.serf.tags import encode_tags
from gossipd.core.swim.table import ALIVE, DEAD, Member
from tests.sim.world import World

NOW = 10.0


class Standby:
    """The node "z" with a `Once`, and with other members that are added directly to its roster."""

    def __init__(self, *names: str, value: str = "yes") -> None:
        self.node = World(1).add("z", managed_tags={"once:alert": "yes"}).core
        for name in names:
            member = Member(name, bytes(4), 7946, encode_tags({"once:alert": value}, 5), bytes(6), 0.0)
            member.set_state(ALIVE, 0.0, "joined")
            self.node.serf.on_join(member, 0.0, [])
        self.once = self.node.serf.observer = Once(self.node, lambda: True, 0.0)
        self.once.set_names(["alert"])

    def fail(self, name: str, now: float = NOW) -> Member:
        member = self.node.member(name)
        assert member is not None
        member.set_state(DEAD, now, "")
        self.node.serf.on_leave(member, now, [])
        return member

    def send(self, ltime: int, payload: bytes = b"", now: float = NOW) -> list[OnceDecision]:
        return [decided.decision for decided in self.once.on_event("alert", UserEvent("", payload, ltime, False), now)]


@pytest.mark.parametrize(("payload_bytes", "kept"), [(0, HELD_MAX), (8192, HELD_BYTES_MAX // 8192)])
def test_the_oldest_held_events_make_room_and_the_others_are_taken_over_in_order(payload_bytes, kept):
    standby = Standby("a")
    decisions = [standby.send(ltime, bytes(payload_bytes)) for ltime in range(kept + 5)]
    assert decisions == [[OnceDecision.HOLD]] * kept + [[OnceDecision.HOLD, OnceDecision.OVERFLOW]] * 5
    standby.fail("a")
    assert [decided.event.ltime for decided in standby.once.advance(NOW)] == list(range(5, kept + 5))


def test_there_is_a_deadline_only_while_events_are_held_and_expiries_are_batched():
    standby = Standby("a")
    assert standby.once.next_deadline() == inf
    standby.send(1)
    standby.send(2, now=NOW + 0.1)
    assert standby.once.next_deadline() == NOW + HOLD_S
    assert standby.once.advance(NOW + HOLD_S) == []
    assert standby.once.next_deadline() == NOW + HOLD_S + EXPIRY_STEP_S
    assert standby.once.advance(NOW + HOLD_S + EXPIRY_STEP_S) == []
    assert standby.once.next_deadline() == inf


def test_the_members_of_a_held_event_are_taken_over_in_one_run():
    standby = Standby("a", "b", "c")
    event = MemberEvent(MEMBER_FAILED, [standby.fail("b"), standby.fail("c")])
    standby.once.on_event("alert", event, NOW)
    standby.fail("a")
    [decided] = standby.once.advance(NOW)
    assert (decided.event, decided.decision, decided.runner) == (event, OnceDecision.TAKE_OVER, "a")


def test_a_tag_with_another_value_makes_no_candidate():
    assert Standby("a", value="no").send(1) == [OnceDecision.RUN]


def test_events_and_failures_decode_no_tags_among_a_thousand_members(monkeypatch):
    standby = Standby(*(f"n{number:04}" for number in range(1000)))
    monkeypatch.delattr(once_module, "decode_tags")
    standby.send(1)
    standby.fail("n0000")
    assert [(decided.decision, decided.runner) for decided in standby.once.advance(NOW)] == [
        (OnceDecision.HOLD, "n0001")
    ]
    assert standby.once.first("alert") == "n0001"
