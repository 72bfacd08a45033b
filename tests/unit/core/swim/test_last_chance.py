"""The end of a suspicion: a member is asked directly before it is declared dead, and a slow node doubts itself."""

from __future__ import annotations

import pytest

from gossipd.core.swim.state import WITHOUT_EVIDENCE_S
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT, Member
from gossipd.core.wire.messages import Ack, Ping, PushPull, PushPullEntry, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive

MIN_S = 4.0
MAX_S = 24.0


def suspected_by(*accusers: str) -> tuple[Bench, Member]:
    """Return a node that makes no probes, and its member bea, which the accusers have suspected since time 0."""
    bench = Bench(push_pull_interval_s=0.0)
    bea, *_ = bench.add("bea", "cal", "dan", "eve")
    bench.prober._timers.cancel(bench.prober._on_tick)
    bench.states.on_suspected_by_other = lambda member, now, out: None
    for accuser in accusers:
        bench.states.on_suspect(Suspect(1, "bea", accuser), NON_MEMBER, 0.0, bench.out)
    return bench, bea


def acknowledge(bench: Bench, member: Member, now: float) -> None:
    bench.prober.on_ack(Ack(bench.sent(Ping, member.address)[-1].seq), member.address, now, bench.out)


def test_a_member_that_only_others_suspect_is_pinged_for_a_while_before_it_is_declared_dead():
    bench, bea = suspected_by("cal", "dan", "eve")
    bench.run(MIN_S + WITHOUT_EVIDENCE_S - 0.01)
    assert bench.sent(Ping) == [], "an accuser's dead message normally arrives by now"
    bench.run(2 * MIN_S)
    assert bea.state == SUSPECT and len(bench.sent(Ping, bea.address)) == 4
    bench.run(2 * (MIN_S + WITHOUT_EVIDENCE_S) + 0.01)
    assert bea.state == DEAD


@pytest.mark.parametrize(("third", "pinged_at"), [("eve", MIN_S + WITHOUT_EVIDENCE_S), ("me", MIN_S - 0.5)])
def test_a_suspect_that_keeps_acknowledging_is_spared_and_asked_for_its_record(third: str, pinged_at: float):
    bench, bea = suspected_by("cal", "dan", third)
    bench.run(pinged_at + 0.01)
    acknowledge(bench, bea, pinged_at + 0.01)
    assert bench.exchanges("sync") == [], "the refutation usually follows the ack"
    bench.run(2 * pinged_at + 0.02)
    acknowledge(bench, bea, 2 * pinged_at + 0.02)
    (fetch,) = bench.exchanges("sync")
    assert fetch.to == bea.address and bea.state == SUSPECT
    entry = PushPullEntry("bea", bea.addr, bea.port, b"", 2, ALIVE, bea.vsn)
    bench.memberlist.exchanges.on_finished(fetch.id, PushPull(False, [entry], b""), None, 9.0, bench.out)
    assert bea.state == ALIVE


def test_a_suspect_that_acknowledged_once_and_then_falls_silent_is_declared_dead():
    bench, bea = suspected_by("cal", "dan", "me")
    bench.run(MIN_S - 0.4)
    acknowledge(bench, bea, MIN_S - 0.4)
    bench.run(2 * MIN_S)
    assert bea.state == DEAD


@pytest.mark.parametrize("refuted", [False, True])
def test_the_pings_of_a_last_chance_end_with_an_ack_or_a_refutation(refuted: bool):
    bench, bea = suspected_by("cal", "dan", "eve")
    bench.run(MIN_S + 1.5)
    if refuted:
        bench.states.on_alive(alive("bea", 2), NON_MEMBER, MIN_S + 1.5, bench.out)
    else:
        acknowledge(bench, bea, MIN_S + 1.5)
    bench.run(2 * MIN_S)
    assert len(bench.sent(Ping, bea.address)) == 2


def test_a_suspicion_of_a_later_incarnation_starts_afresh_instead_of_confirming_the_old_one():
    bench, bea = suspected_by("cal")
    bench.states.on_suspect(Suspect(2, "bea", "dan"), NON_MEMBER, 6.0, bench.out)
    suspicion = bench.states.suspicions["bea"]
    assert (bea.incarnation, suspicion.started, list(suspicion.accusers)) == (2, 6.0, ["dan"])
    assert bench.states.probe_history.has_refuted_recently("bea", 6.0)


@pytest.mark.parametrize(
    ("accusers", "verify", "repeated"),
    [
        (["me"], True, True),
        (["me"], False, False),
        (["me", "cal"], True, False),
        (["cal", "me"], True, False),
        (["cal"], True, False),
    ],
)
def test_a_suspicion_that_only_this_node_holds_is_sent_to_the_member_again(accusers, verify: bool, repeated: bool):
    bench, bea = suspected_by(*accusers)
    bench.config.verify_suspicions = verify
    bench.clear_broadcasts()
    bench.prober.verify(bea, 0.5, [])
    for probe in bench.prober._probes.values():
        probe.scheduled = True  # While this probe runs, the tick starts no other.
    bench.prober._on_tick(1.0, bench.out)
    assert bench.sent(Suspect, bea.address) == ([Suspect(1, "bea", "me")] if repeated else [])


@pytest.mark.parametrize(
    ("accusers", "health", "pinged", "state"),
    [
        (["me"], 1, True, SUSPECT),
        (["me"], 0, True, DEAD),  # The others may have declared it dead already, and then they confirm nothing.
        (["me"], 7, False, DEAD),  # This node may be the only one left.
        (["me", "cal"], 7, True, DEAD),
    ],
)
def test_an_unhealthy_node_does_not_act_on_a_suspicion_that_no_other_confirms(accusers, health, pinged, state):
    bench, bea = suspected_by(*accusers)
    bench.states.health = health
    if pinged:
        bench.states.probe_history.last_ping_received = 5.0
    bench.run(MAX_S + 1.0)
    assert bea.state == state
    bench.states.health = 0
    bench.run(MAX_S + 1.0 + MIN_S)
    assert bea.state == DEAD


@pytest.mark.parametrize(("probe_timeout_s", "pings"), [(0.5, 4), (2.0, 2)])
def test_each_ping_of_a_last_chance_carries_the_suspicion_and_gets_an_interval_or_a_timeout(probe_timeout_s, pings):
    bench, bea = suspected_by("cal", "dan", "eve")
    bench.config.probe_timeout_s = probe_timeout_s
    bench.clear_broadcasts()
    bench.run(2 * MIN_S)
    assert bench.sent(Suspect, bea.address) == [Suspect(1, "bea", "me")] * pings


def test_the_pings_of_a_last_chance_end_with_it_although_the_member_has_time_to_restart():
    bench, bea = suspected_by("cal", "dan", "eve")
    bench.run(MIN_S + 0.5)
    bea.back_by = 60.0
    bench.states.on_suspect(Suspect(1, "bea", "cal", ("cal", "dan", "eve", "me")), NON_MEMBER, MIN_S + 0.5, bench.out)
    bench.run(20.0)
    assert bea.state == SUSPECT and len(bench.sent(Ping, bea.address)) == 4


def test_a_ping_of_a_last_chance_that_a_flood_displaces_is_not_repeated(monkeypatch):
    monkeypatch.setattr("gossipd.core.swim.pings.PINGS_MAX", 1)
    bench, bea = suspected_by("cal", "dan", "eve")
    bench.run(MIN_S + 0.5)
    bench.memberlist.ping("x", NON_MEMBER, lambda acked, now, out: None, MIN_S + 0.5, bench.out)
    assert len(bench.sent(Ping, bea.address)) == 1
