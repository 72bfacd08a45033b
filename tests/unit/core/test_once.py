"""The rules, the limits and the cost of the state machine for `once`. tests/sim/test_once.py covers whole clusters."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core import once as once_module
from gossipd.core.events import (
    MEMBER_FAILED,
    MEMBER_JOIN,
    MEMBER_LEAVE,
    MEMBER_REAP,
    MEMBER_UPDATE,
    MemberEvent,
    UserEvent,
)
from gossipd.core.node import Node
from gossipd.core.once import (
    EXPIRY_STEP_S,
    HOLD_S,
    JOINING_MAX_S,
    DecidedEvent,
    Once,
    OnceDecision,
)
from gossipd.core.serf.tags import encode_tags
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT, Member, Status
from tests.sim.world import World

NOW = 10.0
DEPLOY = UserEvent("deploy", None, 1, False)
RUN = (OnceDecision.RUN, "")
WAIT = (OnceDecision.WAIT, "")


class Standby:
    """The node "z" with a `Once`, and with other members that are added directly to its roster."""

    def __init__(self, *names: str, value: str = "yes", expects_cluster: bool = True) -> None:
        self.node = World(1).add("z", managed_tags={"once:alert": "yes"}).core
        for name in names:
            self.join(name, 0.0, value)
        self.once = self.node.serf.observer = Once(self.node, lambda: expects_cluster, 0.0)
        self.once.set_names(["alert"])

    def join(self, name: str, now: float, value: str = "yes") -> Member:
        member = self.node.member(name)
        member = member or Member(name, bytes(4), 7946, encode_tags({"once:alert": value}, 5), bytes(6), now)
        member.set_state(ALIVE, now, "joined")
        self.node.serf.on_join(member, now, [])
        return member

    def update(self, name: str, now: float, value: str = "yes") -> Member:
        member = self.node.member(name)
        member.meta = encode_tags({"once:alert": value, "at": str(now)}, 5)
        self.node.serf.on_update(member, now, [])
        return member

    def decide(self, event: MemberEvent | UserEvent = DEPLOY, now: float = NOW) -> tuple[OnceDecision, str]:
        [outcome] = outcomes(self.once.on_event("alert", event, now))
        return outcome

    def fail(self, name: str, now: float = NOW) -> Member:
        member = self.node.member(name)
        assert member is not None
        member.set_state(DEAD, now, "")
        self.node.serf.on_leave(member, now, [])
        return member

    def send(self, ltime: int, payload: bytes = b"", now: float = NOW) -> list[OnceDecision]:
        return [decided.decision for decided in self.once.on_event("alert", UserEvent("", payload, ltime, False), now)]


def outcomes(decisions: list[DecidedEvent]) -> list[tuple[OnceDecision, str]]:
    return [(decided.decision, decided.runner) for decided in decisions]


def held_for(runner: str) -> tuple[OnceDecision, str]:
    return OnceDecision.HOLD, runner


@pytest.mark.parametrize(("payload_bytes", "kept"), [(0, 2048), (8192, 256)])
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
    monkeypatch.delattr(once_module, "has_once_tag")
    standby.send(1)
    standby.fail("n0000")
    assert [(decided.decision, decided.runner) for decided in standby.once.advance(NOW)] == [
        (OnceDecision.HOLD, "n0001")
    ]
    assert standby.once.first("alert") == "n0001"


def test_the_names_and_tags_of_held_members_count_towards_the_limit_until_they_are_dropped(monkeypatch):
    standby = Standby("a", "b")
    member = standby.fail("b")
    event = MemberEvent(MEMBER_FAILED, [member])
    monkeypatch.setattr(once_module, "HELD_BYTES_MAX", 2 * (len(member.name) + len(member.meta)) - 1)
    assert standby.decide(event) == held_for("a")
    assert outcomes(standby.once.on_event("alert", event, NOW)) == [held_for("a"), (OnceDecision.OVERFLOW, "a")]
    standby.once.advance(NOW + HOLD_S)
    assert standby.decide(event, NOW + HOLD_S) == held_for("a")


# Who runs the handler


@pytest.mark.parametrize(("margin_s", "runner"), [(0.001, "a"), (0.0, "m")])
@pytest.mark.parametrize(
    ("happening", "lead_s"), [("user", 0.01), ("join", 0.5), ("update", 0.01), ("failure", 0.01), ("suspicion", 0.01)]
)
def test_a_candidate_counts_only_if_it_arrived_before_the_event_happened(happening, lead_s, margin_s, runner):
    standby = Standby("m", "old")
    standby.join("a", NOW - lead_s - margin_s)
    event, delivered = DEPLOY, NOW + 3
    match happening:
        case "user":
            delivered = NOW
        case "join":
            event = MemberEvent(MEMBER_JOIN, [standby.join("new", NOW)])
            standby.update("new", NOW + 1)
        case "update":
            event = MemberEvent(MEMBER_UPDATE, [standby.update("old", NOW)])
            standby.fail("old", NOW + 1)
        case "failure":
            event = MemberEvent(MEMBER_FAILED, [standby.fail("old", NOW)])
        case "suspicion":
            standby.node.serf.on_unrefuted(standby.node.member("old"), NOW)
            event = MemberEvent(MEMBER_FAILED, [standby.fail("old", NOW + 2)])
    assert standby.decide(event, delivered) == held_for(runner)


def test_a_suspicion_from_before_a_members_return_does_not_date_its_next_failure():
    standby = Standby("m", "old")
    standby.node.serf.on_unrefuted(standby.node.member("old"), 1.0)
    standby.fail("old", 2.0)
    standby.join("old", 3.0)
    standby.join("a", 4.0)
    assert standby.decide(MemberEvent(MEMBER_FAILED, [standby.fail("old")])) == held_for("a")


@pytest.mark.parametrize(("kind", "runner"), [(MEMBER_JOIN, "b"), (MEMBER_UPDATE, "a")])
def test_a_member_is_passed_over_for_its_own_join_but_not_for_its_update(kind, runner):
    standby = Standby("a", "b")
    assert standby.decide(MemberEvent(kind, [standby.node.member("a")])) == held_for(runner)


@pytest.mark.parametrize(("kind", "runner"), [(MEMBER_FAILED, "c"), (MEMBER_LEAVE, "b"), (MEMBER_REAP, "b")])
def test_a_candidate_that_has_restarted_since_a_failure_sees_only_the_removal_of_that_member(kind, runner):
    standby = Standby("b", "c", "old")
    standby.join("a", 1.0 - 0.01)  # It is too late to learn of the member.
    event = MemberEvent(kind, [standby.fail("old", 1.0)])
    standby.fail("b", 2.0)
    standby.join("b", 3.0)
    assert standby.decide(event, 3.0) == held_for("c")
    assert standby.decide(event) == held_for(runner)


def test_a_node_counts_itself_however_recently_it_became_a_candidate():
    standby = Standby("zz")
    standby.update("z", 1.0, "no")
    assert standby.decide() == held_for("zz")
    standby.update("z", NOW)
    assert standby.decide() == RUN
    standby.fail("zz")
    assert outcomes(standby.once.advance(NOW)) == [(OnceDecision.TAKE_OVER, "zz")]  # The second event is not held.


def test_the_first_candidate_follows_tags_and_departures_and_is_this_node_if_there_is_none():
    standby = Standby("a", "b")
    for name, value, first in [("a", "yes", "a"), ("a", "no", "b"), ("a", "no", "b"), ("z", "no", "b")]:
        standby.update(name, NOW, value)
        assert standby.once.first("alert") == first
    standby.fail("b")
    assert standby.once.first("alert") == "z"
    standby.update("z", NOW)
    standby.update("a", NOW)
    assert (standby.once.first("alert"), standby.once.next_deadline()) == ("a", inf)


# Held events


def test_a_runner_that_announces_a_stop_loses_its_events_and_sees_only_those_after_its_return():
    standby = Standby("a", "b")
    runner = standby.node.member("a")
    standby.node.serf.on_restart(standby.join("bystander", 1.0, "no"), 2.0)
    assert standby.decide() == held_for("a")
    runner.back_by = NOW + 60
    standby.node.serf.on_restart(runner, NOW + 1)
    assert outcomes(standby.once.advance(NOW + 1)) == [held_for("b")]
    assert standby.decide(now=NOW + 2) == held_for("b")
    runner.back_by = -inf
    standby.node.serf.on_restart(runner, NOW + 3)
    assert [standby.decide(now=NOW + 3), standby.decide(now=NOW + 4)] == [held_for("b"), held_for("a")]


def test_held_events_pass_from_runner_to_runner_separately_and_outlast_a_reload():
    standby = Standby("a", "b", "c", "d")
    events = [MemberEvent(MEMBER_FAILED, [standby.fail(name)]) for name in "cd"]
    for event in events:
        standby.decide(event)
    standby.once.set_names(["alert", "other"])
    for name, decision in [("a", OnceDecision.HOLD), ("b", OnceDecision.TAKE_OVER)]:
        standby.once.on_member_change(MEMBER_REAP, standby.fail(name), NOW)
        assert standby.once.advance(NOW) == [DecidedEvent("alert", event, decision, "b") for event in events]
    assert standby.decide() == RUN
    assert standby.once.next_deadline() == inf


def test_with_slow_probes_each_event_is_held_for_twelve_intervals():
    standby = Standby("a")
    standby.node.configure({"swim.probe_interval_s": 5.0}, 0.0, [])
    for now in (0.0, 10.0, 20.0):
        standby.decide(now=now)
    for deadline in (60.0, 70.0, 80.0):
        assert standby.once.next_deadline() == deadline
        standby.once.advance(deadline)


@pytest.mark.parametrize("doubt", ["suspect", "leaving", "isolated"])
def test_an_event_does_not_expire_while_its_runner_is_in_doubt(doubt, monkeypatch):
    standby = Standby("a")
    standby.decide()
    if doubt == "suspect":
        standby.node.member("a").set_state(SUSPECT, NOW, "")
    elif doubt == "leaving":
        standby.node.member("a").status = Status.LEAVING
    else:
        monkeypatch.setattr(Node, "isolated_since", NOW)
    assert standby.once.advance(NOW + HOLD_S) == []
    standby.fail("a", NOW + HOLD_S)
    assert outcomes(standby.once.advance(NOW + HOLD_S)) == [(OnceDecision.TAKE_OVER, "a")]


@pytest.mark.parametrize(
    ("state", "other_arrives", "taken_over"), [(SUSPECT, NOW, True), (SUSPECT, 1.0, False), (ALIVE, NOW, False)]
)
def test_a_node_that_stops_takes_over_from_a_doubtful_runner_if_nobody_else_can(state, other_arrives, taken_over):
    standby = Standby("a")
    standby.join("b", other_arrives)
    standby.decide()
    standby.node.member("a").set_state(state, NOW, "")
    assert outcomes(standby.once.stop(NOW)) == [(OnceDecision.TAKE_OVER, "a")] * taken_over
    standby.fail("a")
    assert standby.once.advance(NOW) == []


# Joining


def test_a_node_that_expects_a_cluster_decides_alone_only_after_waiting_for_one():
    assert Standby(expects_cluster=False).decide() == RUN
    standby = Standby()
    assert standby.decide() == WAIT
    standby.once.on_peer_list(["z", "unknown"], NOW)  # This list brings no other member.
    assert standby.once.advance(NOW) == []
    assert standby.once.next_deadline() == JOINING_MAX_S
    assert outcomes(standby.once.advance(JOINING_MAX_S)) == [RUN]


def test_only_the_first_peer_prolongs_the_wait_for_a_list():
    standby = Standby()
    standby.decide()
    standby.join("a", 20.0)
    standby.join("b", 25.0)
    assert standby.once.advance(JOINING_MAX_S) == []
    assert standby.once.next_deadline() == 20.0 + JOINING_MAX_S
    assert outcomes(standby.once.advance(20.0 + JOINING_MAX_S)) == [RUN]


def test_the_running_candidates_of_the_first_list_count_for_earlier_events_once_it_is_merged(monkeypatch):
    standby = Standby(expects_cluster=False)
    stopped = standby.join("a", NOW)
    stopped.back_by = NOW + 60
    standby.node.serf.on_restart(stopped, NOW)
    standby.join("b", NOW)
    with monkeypatch.context() as patch:
        patch.setattr(Node, "is_adding_members", True)
        standby.once.on_peer_list(["a", "b"], NOW)
        standby.once.on_peer_list(["z"], NOW)
        assert standby.decide() == WAIT
        assert standby.once.advance(NOW) == []
    assert standby.once.next_deadline() == -inf
    assert outcomes(standby.once.advance(NOW)) == [held_for("b")]
    standby.once.on_peer_list(["a", "b"], NOW)
    assert standby.once.next_deadline() == NOW + HOLD_S


@pytest.mark.parametrize(
    ("tags", "outcome"),
    [({"a": "no", "b": "yes"}, (OnceDecision.SKIP, "")), ({"a": "no", "b": "no"}, RUN), ({"a": "yes"}, RUN)],
)
def test_the_joins_of_the_first_list_are_skipped_if_it_shows_a_cluster_with_a_candidate(tags, outcome):
    standby = Standby()
    first, *_ = [standby.join(name, NOW, value) for name, value in tags.items()]
    standby.once.on_peer_list([*tags, "z"], NOW)
    standby.once.advance(NOW)
    standby.update("a", NOW, tags["a"])
    assert standby.decide(MemberEvent(MEMBER_JOIN, [first])) == outcome


def test_what_happens_after_the_first_list_is_not_skipped():
    standby = Standby()
    for name in "ab":
        standby.join(name, 1.0)
    standby.once.on_peer_list(["a", "b"], 1.0)
    standby.once.advance(1.0)
    assert standby.decide(MemberEvent(MEMBER_FAILED, [standby.fail("b")])) == held_for("a")
    for name in "bc":
        assert standby.decide(MemberEvent(MEMBER_JOIN, [standby.join(name, NOW)])) == held_for("a")


def test_an_event_is_held_and_a_cluster_is_awaited_for_half_a_minute():
    for standby, deadline, next_deadline in ((Standby("a"), NOW + 30, NOW + 31), (Standby(), 30, inf)):
        standby.decide()
        assert standby.once.next_deadline() == deadline
        standby.decide(now=NOW + 0.5)
        standby.once.advance(deadline)
        assert standby.once.next_deadline() == next_deadline


def test_a_name_that_is_no_longer_followed_loses_its_events():
    standby = Standby("a")
    standby.decide()
    standby.once.set_names(["other"])
    standby.once.set_names(["alert"])
    standby.fail("a")
    assert standby.once.advance(NOW) == []


def test_a_member_that_has_failed_before_a_name_is_followed_is_no_candidate():
    standby = Standby("a", "b")
    standby.once.set_names([])
    standby.fail("a")
    standby.once.set_names(["alert"])
    assert (standby.once.first("alert"), standby.decide(now=0.0)) == ("b", held_for("b"))


def test_the_members_of_one_event_are_grouped_by_their_runners():
    standby = Standby("a", "b", "c")
    a, b, c = map(standby.node.member, "abc")
    assert standby.once.on_event("alert", MemberEvent(MEMBER_JOIN, [b, a, c]), NOW) == [
        DecidedEvent("alert", MemberEvent(MEMBER_JOIN, [b, c]), OnceDecision.HOLD, "a"),
        DecidedEvent("alert", MemberEvent(MEMBER_JOIN, [a]), OnceDecision.HOLD, "b"),
    ]


def test_a_node_that_stops_first_takes_over_from_a_runner_that_has_failed():
    standby = Standby("a")
    standby.decide()
    standby.fail("a")
    assert outcomes(standby.once.stop(NOW)) == [(OnceDecision.TAKE_OVER, "a")]
