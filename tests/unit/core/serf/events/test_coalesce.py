from __future__ import annotations

from itertools import pairwise
from math import inf
from random import Random

import pytest

from gossipd.core.effects import Effect, Emit
from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP, MEMBER_UPDATE, UserEvent
from gossipd.core.serf.events import coalesce
from gossipd.core.serf.events.coalesce import HELD_MEMBERS_MAX, PRESENT, MemberCoalescer, UserCoalescer
from gossipd.core.serf.members.roster import ALIVE, FAILED, Change
from gossipd.core.serf.snapshot.recorder import Snapshot
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.table import Member
from gossipd.core.timers import Timers
from tests.support.serf import replay
from tests.unit.core.serf.vectors import load

RUN = load("queues.json")["member_coalescer_one_instance"]


class Bench:
    def __init__(self, period_s: float = 3.0, quiescent_s: float = 1.0) -> None:
        self.timers = Timers()
        self.snapshot = Snapshot(RestoredState())
        self.coalescer = MemberCoalescer(period_s, quiescent_s, "me", self.timers, self.snapshot)
        self.members: dict[str, Member] = {}
        self.out: list[Effect] = []

    def add_change(self, kind: str, *names: str, now: float = 0.0) -> None:
        for name in names:
            if name not in self.members:
                self.members[name] = Member(name, bytes(4), 1, b"", VERSIONS, 0.0)
            if kind == MEMBER_UPDATE:
                self.members[name].meta += b"x"
            self.coalescer.add(Change(kind, self.members[name], ALIVE), now, self.out)

    def take_summaries(self) -> list[tuple[str, list[str]]]:
        return sorted(self.take_summaries_in_order())

    def take_summaries_in_order(self) -> list[tuple[str, list[str]]]:
        delivered = [(e.event.kind, sorted(m.name for m in e.event.members)) for e in self.out if isinstance(e, Emit)]
        self.out.clear()
        return delivered


# Some steps of the reference's run come out differently here, on purpose.
OURS = {
    5: [],  # the reference tells an update again at every later flush; we forget what was delivered
    6: [],  # and a second join, although the member never went away
    7: [(MEMBER_LEAVE, ["c"]), (MEMBER_REAP, ["c"])],  # it does not tell how a reaped member ended,
    9: [(MEMBER_JOIN, ["d", "e"]), (MEMBER_LEAVE, ["a"]), (MEMBER_LEAVE, ["e"])],  # nor that e had joined
}


def test_held_events_match_serf():
    bench = Bench()
    bench.add_change(MEMBER_UPDATE, "first")  # opens the quiet period, so that all that follows is held
    bench.take_summaries()
    for number, step in enumerate(RUN):
        for event in step["in"]:
            bench.add_change(event["type"], *event["members"])
        bench.coalescer.flush(bench.out)
        theirs = sorted((e["type"], e["members"]) for e in step["flush_out"])
        assert bench.take_summaries() == OURS.get(number, theirs), f"step {number}"


def test_the_first_event_of_a_burst_passes_at_once_and_followers_gather_until_it_is_quiet():
    bench = Bench()
    bench.add_change(MEMBER_FAILED, "a", now=10.0)
    assert bench.take_summaries() == [(MEMBER_FAILED, ["a"])]
    bench.add_change(MEMBER_FAILED, "b", now=10.2)
    bench.add_change(MEMBER_FAILED, "c", now=10.9)
    assert bench.take_summaries() == []
    assert bench.timers.next_deadline() == pytest.approx(11.9)  # a second after the last
    bench.coalescer.end_burst(0.0, bench.out)
    assert bench.take_summaries() == [(MEMBER_FAILED, ["b", "c"])]


def test_after_a_quiet_period_the_next_event_is_a_first_one_again():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a", now=1.0)
    bench.timers.advance(2.0, bench.out)
    bench.take_summaries()
    assert bench.timers.next_deadline() == float("inf")
    bench.add_change(MEMBER_JOIN, "b", now=9.0)
    assert bench.take_summaries() == [(MEMBER_JOIN, ["b"])]


def test_a_steady_stream_is_delivered_every_period_and_stays_a_burst():
    bench = Bench()
    delivered = []
    for tick in range(80):
        now = tick / 10
        while bench.timers.next_deadline() <= now:
            assert bench.timers.deadline(bench.coalescer.end_burst) > now
            bench.timers.advance(now, bench.out)
        bench.add_change(MEMBER_JOIN, f"n{tick}", now=now)
        delivered += [(now, len(names)) for _, names in bench.take_summaries()]
    assert delivered == [(0.0, 1), (3.0, 29), (6.0, 30)]


def test_a_repetition_is_delivered_only_if_it_is_an_update():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_UPDATE, "b")
    bench.coalescer.flush(bench.out)
    bench.take_summaries()
    bench.add_change(MEMBER_UPDATE, "b")
    bench.add_change(MEMBER_JOIN, "a")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries() == [(MEMBER_UPDATE, ["b"])]


def test_a_reap_is_not_delivered_if_the_join_never_was():
    bench = Bench()
    bench.add_change(MEMBER_LEAVE, "first")
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_REAP, "a")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries() == [(MEMBER_LEAVE, ["first"])]


def test_a_member_that_is_reaped_and_rejoins_within_a_burst_causes_no_event():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_REAP, "a")
    del bench.members["a"]
    bench.add_change(MEMBER_JOIN, "a")
    bench.take_summaries()
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries() == []


def test_a_member_that_left_and_joined_at_another_address_within_a_burst_is_updated():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_LEAVE, "a")
    bench.members["a"].move(bytes(4), 2)
    bench.add_change(MEMBER_JOIN, "a")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries() == [(MEMBER_JOIN, ["a"]), (MEMBER_UPDATE, ["a"])]


@pytest.mark.parametrize("periods_s", [(0.0, 1.0), (3.0, 0.0)], ids=str)
def test_without_periods_every_event_passes_at_once(periods_s):
    bench = Bench(*periods_s)
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_FAILED, "a")
    bench.add_change(MEMBER_JOIN, "a")
    assert len(bench.take_summaries()) == 3


def test_what_happens_to_this_node_itself_opens_no_burst():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "me")
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_UPDATE, "me")
    assert bench.take_summaries() == [(MEMBER_JOIN, ["a"]), (MEMBER_JOIN, ["me"]), (MEMBER_UPDATE, ["me"])]


def test_each_join_and_each_end_is_delivered_once_and_in_this_order():
    bench = Bench()
    bench.add_change(MEMBER_UPDATE, "busy")  # from now on everything is held
    delivered = []
    for burst in (
        [MEMBER_JOIN, MEMBER_UPDATE],
        [MEMBER_UPDATE],
        [MEMBER_LEAVE, MEMBER_JOIN],
        [MEMBER_FAILED, MEMBER_REAP],
        [MEMBER_JOIN, MEMBER_FAILED],
    ):
        for kind in burst:
            bench.add_change(kind, "web")
        bench.coalescer.flush(bench.out)
        delivered.append([e.event.kind for e in bench.out if isinstance(e, Emit) and e.event.members[0].name == "web"])
        bench.out.clear()
    assert delivered == [[MEMBER_JOIN], [MEMBER_UPDATE], [], [MEMBER_FAILED, MEMBER_REAP], [MEMBER_JOIN, MEMBER_FAILED]]


HERE = (MEMBER_UPDATE, MEMBER_FAILED, MEMBER_LEAVE)
NEXT = {
    MEMBER_JOIN: HERE,
    MEMBER_UPDATE: HERE,
    MEMBER_FAILED: (MEMBER_JOIN, MEMBER_LEAVE, MEMBER_REAP),
    MEMBER_LEAVE: (MEMBER_JOIN, MEMBER_REAP),
    MEMBER_REAP: (MEMBER_JOIN,),
    "": (MEMBER_JOIN,),
}
"""The changes that may follow each change of a member, both in the table and in events."""


@pytest.mark.parametrize("seed", range(50))
def test_random_changes_always_give_a_possible_sequence_of_events(seed):
    rng, bench, now, happened, delivered = Random(seed), Bench(), 0.0, "", [""]
    for _ in range(100):
        now += rng.choice((0.01, 0.3, 2.0))
        bench.timers.advance(now, bench.out)
        if happened == MEMBER_REAP:
            del bench.members["web"]
        happened = rng.choice(NEXT[happened])
        bench.add_change(happened, "web", now=now)
        delivered += [kind for kind, _ in bench.take_summaries_in_order()]
    bench.coalescer.flush(bench.out)
    delivered += [kind for kind, _ in bench.take_summaries_in_order()]
    assert all(after in NEXT[before] for before, after in pairwise(delivered)), delivered
    assert (delivered[-1] in PRESENT) == (happened in PRESENT), "users know in the end whether it is a member"


def test_departures_are_delivered_before_joins_because_a_new_member_may_reuse_an_address():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "old")
    bench.take_summaries()
    bench.add_change(MEMBER_JOIN, "new")
    bench.add_change(MEMBER_JOIN, "brief")
    bench.add_change(MEMBER_FAILED, "brief")
    bench.add_change(MEMBER_LEAVE, "old")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries_in_order() == [
        (MEMBER_LEAVE, ["old"]),
        (MEMBER_JOIN, ["brief", "new"]),
        (MEMBER_FAILED, ["brief"]),
    ]


def test_an_event_has_the_status_of_its_change_and_what_the_event_before_it_showed():
    bench = Bench(period_s=0.0)
    member = Member("a", bytes(4), 1, b"", VERSIONS, 0.0)
    for kind, status, meta in ((MEMBER_JOIN, ALIVE, b"1"), (MEMBER_FAILED, FAILED, b"2"), (MEMBER_JOIN, ALIVE, b"3")):
        member.meta = meta
        bench.coalescer.add(Change(kind, member, status), 0.0, bench.out)
    assert [(one.status, one.shown) for emit in bench.out for one in emit.event.members] == [
        (ALIVE, (ALIVE, member.address, b"1")),
        (FAILED, (ALIVE, member.address, b"1")),
        (ALIVE, (FAILED, member.address, b"2")),
    ]


def test_the_held_changes_are_delivered_as_soon_as_they_fill_an_event():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "first", *(f"n{number}" for number in range(HELD_MEMBERS_MAX)))
    assert [len(names) for _, names in bench.take_summaries_in_order()] == [1, HELD_MEMBERS_MAX]


def test_a_departure_that_is_repeated_within_a_burst_is_delivered_once():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a")
    bench.add_change(MEMBER_FAILED, "a", "a")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries_in_order() == [(MEMBER_JOIN, ["a"]), (MEMBER_FAILED, ["a"])]


def test_only_known_members_whose_departure_is_held_are_pinned_and_only_until_it_is_delivered():
    bench = Bench()

    def pinned() -> list[str]:
        return sorted(replay(bench.snapshot.serializer()()).alive)

    bench.add_change(MEMBER_JOIN, "departs", "changes")
    bench.coalescer.flush(bench.out)
    bench.snapshot.pin("queued", ("10.0.0.1", 7946), b"")  # A handler for an earlier departure has yet to start.
    bench.add_change(MEMBER_JOIN, "brief", "queued")
    bench.add_change(MEMBER_UPDATE, "changes")
    bench.add_change(MEMBER_FAILED, "departs", "brief")
    bench.add_change(MEMBER_LEAVE, "departs")
    assert pinned() == ["departs", "queued"]
    bench.coalescer.flush(bench.out)
    assert pinned() == ["queued"]


# User events. test_user_events.py tests them in a node.


def add_events(coalescer: UserCoalescer, text: str) -> list[int]:
    """Add events like "deploy@3", which may not coalesce if ! follows. Return the times of those that are delivered."""
    out: list[Effect] = []
    for word in text.split():
        name, ltime = word.rstrip("!").split("@")
        coalescer.add(UserEvent(name, None, int(ltime), not word.endswith("!")), 0.0, out)
    return [emit.event.ltime for emit in out]


@pytest.mark.parametrize(
    ("settings", "events", "at_once", "at_the_end"),
    [
        ({"period_s": 0.0}, "a@1 a@2", [1, 2], []),
        ({"quiescent_s": 0.0}, "a@1 a@2", [1, 2], []),
        ({}, "a@1 a@5 b@3!", [1, 3], [5]),
        ({}, "a@1 a@5 b@5!", [1, 5], [5]),
        ({}, "a@1 a@5 a@3!", [1, 3], [5]),
        ({}, "a@1 a@5 a@5!", [1, 5], [5]),
        ({}, "a@1 b@2 c@3 c@4 c@5 b@6", [1, 2, 3, 4, 5], [6]),
        ({}, "a@1 b@2 a@3 b@4 a@5", [1, 2], [4, 5]),
        ({"first_at_once": False}, "a@1 b@2!", [2], [1]),
    ],
    ids=str,
)
def test_which_user_events_wait_for_the_end_of_a_burst(monkeypatch, settings, events, at_once, at_the_end):
    monkeypatch.setattr(coalesce, "BURST_NAMES_MAX", 2)
    timers, out = Timers(), []
    coalescer = UserCoalescer(**{"period_s": 3.0, "quiescent_s": 1.0} | settings, timers=timers)
    assert add_events(coalescer, events) == at_once
    timers.advance(1.0, out)
    assert [emit.event.ltime for emit in out] == at_the_end and timers.next_deadline() == inf


def test_each_period_of_a_burst_of_user_events_starts_afresh():
    timers, out = Timers(), []
    coalescer = UserCoalescer(3.0, 1.0, timers)
    add_events(coalescer, "a@5 a@6")
    coalescer.end_period(3.0, out)
    assert add_events(coalescer, "a@2") == [] and timers.deadline(coalescer.end_period) == 6.0
    coalescer.end_period(6.0, out)
    assert [emit.event.ltime for emit in out] == [6, 2]


def test_failures_come_before_leaves_whichever_member_changed_first():
    bench = Bench()
    bench.add_change(MEMBER_JOIN, "a", "b")
    bench.coalescer.flush(bench.out)
    bench.take_summaries()
    bench.add_change(MEMBER_LEAVE, "a")
    bench.add_change(MEMBER_FAILED, "b")
    bench.add_change(MEMBER_LEAVE, "b")
    bench.coalescer.flush(bench.out)
    assert bench.take_summaries_in_order() == [(MEMBER_FAILED, ["b"]), (MEMBER_LEAVE, ["a", "b"])]
