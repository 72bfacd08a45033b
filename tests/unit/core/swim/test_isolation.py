"""Isolation is detected when no member responds, and ends with the first response."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.swim.isolation import DOUBTS_MAX, PINGS_PER_ROUND, RETURN_S, ROUNDS
from gossipd.core.swim.probe_history import BEHIND_TIMERS
from gossipd.core.wire.messages import Ack, Dead, IndirectPing, Nack, Ping
from tests.support.swim import NON_MEMBER, Bench, alive, names


def isolation_events(bench: Bench) -> list[str]:
    return [event for event in bench.delegate.events if event.startswith(("isolated", "reconnected"))]


@pytest.mark.parametrize("others", ["b", "bc", "bcdefghijkl"])
def test_a_node_without_responses_is_isolated_before_it_declares_any_member_dead(others: str) -> None:
    bench = Bench()
    bench.add(*others)
    bench.run(4.0)
    assert isolation_events(bench) == ["isolated 3.0"]
    bench.run(60.0)
    events = [event.split()[0] for event in bench.delegate.events if not event.startswith("join")]
    assert events[0] == "isolated" and set(events[1:]) == {"leave"}


def test_each_round_pings_several_members() -> None:
    bench = Bench()
    bench.add(*"bcdefghijkl")
    bench.run(4.0)
    searching = [m for _, m in bench.packets() if isinstance(m, Ping)]
    assert len(searching) >= ROUNDS * PINGS_PER_ROUND
    assert len({ping.node for ping in searching}) > PINGS_PER_ROUND


@pytest.mark.parametrize("isolated", [False, True])
def test_one_ack_is_enough(isolated: bool) -> None:
    bench = Bench()
    bench.add(*"bcdef")
    end = 4.1 if isolated else 2.5
    bench.run(end)
    ping = bench.sent(Ping)[-1]
    assert isinstance(ping, Ping)
    bench.prober.on_ack(Ack(ping.seq), NON_MEMBER, end, bench.out)
    assert [event.split()[0] for event in isolation_events(bench)] == (["isolated", "reconnected"] if isolated else [])
    assert bench.prober.isolation.next_deadline() == inf, "nobody is searched any more"


def test_the_end_of_an_isolation_is_reported_with_its_duration() -> None:
    bench = Bench()
    bench.add(*"bcdef")
    bench.run(4.1)
    since = bench.prober.isolation.since
    bench.prober.isolation.on_response(since + 7.0, bench.out)
    assert isolation_events(bench) == ["isolated 3.0", "reconnected 7.0"]
    assert not bench.prober.isolation.isolated and list(bench.states.probe_history.outages["me"]) == [since]


def test_every_search_has_all_its_rounds_and_needs_a_probe_that_began_after_the_last_response() -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add("b")
    isolation = bench.prober.isolation
    for started in (10.0, 20.0):
        isolation.on_probe_failed(started, ping_was_sent=True, now=started + 1.0)
        bench.run(started + 5.0)
        isolation.on_response(started + 5.0, bench.out)
        isolation.on_probe_failed(started + 5.0, ping_was_sent=True, now=started + 6.0)
        assert isolation.next_deadline() == inf
    assert isolation_events(bench) == ["isolated 3.0", "reconnected 5.0"] * 2


def test_an_isolated_node_keeps_searching_after_it_has_declared_all_members_dead() -> None:
    bench = Bench()
    bench.add("b")
    bench.run(10.0)
    assert bench.delegate.events[-1] == "leave b" and 10.0 < bench.prober.isolation.next_deadline() <= 11.0


def test_a_nack_is_a_response_too() -> None:
    bench = Bench()
    bench.add(*"bcdef")
    for at in range(100, 5000, 100):
        bench.run(at / 1000)
        for helper, request in bench.packets():
            if isinstance(request, IndirectPing):
                bench.prober.on_nack(Nack(request.seq), helper, at / 1000, bench.out)
        bench.out.clear()
    assert isolation_events(bench) == []


def test_a_refused_port_is_no_response_as_our_own_firewall_may_refuse_it() -> None:
    bench = Bench()
    bench.add(*"bcdef")
    for at in range(100, 5000, 100):
        bench.run(at / 1000)
        for to in {to for to, _ in bench.packets()}:
            bench.prober.on_port_refused(to, at / 1000, bench.out)
        bench.out.clear()
    assert len(isolation_events(bench)) == 1


@pytest.mark.parametrize(
    ("late_s", "can_send", "is_isolated"),
    [(0.0, True, True), (0.1, True, False), (0.6, True, False), (0.1, False, True)],
)
def test_a_node_that_is_pinged_is_isolated_too_unless_it_is_overloaded_and_can_send(late_s, can_send, is_isolated):
    bench = Bench()
    bea, *_ = bench.add(*"bcdef")
    for at in range(100, 4500, 100):
        bench.run(at / 1000)
        for _ in range(BEHIND_TIMERS if late_s else 0):
            bench.states.probe_history.note_timer_delay(late_s, at / 1000)
        bench.prober.on_ping(Ping(at, "me", bea.addr, bea.port, "b"), bea.address, at / 1000, bench.out)
        for to in () if can_send else {to for to, _ in bench.packets()}:
            bench.prober.on_send_failed(to, "ENETUNREACH", at / 1000, bench.out)
        bench.out.clear()
    assert len(isolation_events(bench)) == is_isolated


def test_a_search_ends_when_no_other_member_is_up() -> None:
    bench = Bench()
    bench.add("b")
    bench.run(2.2)
    assert bench.prober.isolation.next_deadline() < 3.0, "there is a search"
    bench.states.on_dead(Dead(1, "b", "c"), None, 2.2, bench.out)
    bench.run(20.0)
    assert isolation_events(bench) == []


def fail(bench: Bench, name: str, now: float) -> None:
    bench.states.on_dead(Dead(1, name, "me"), None, now, bench.out)


def isolate(bench: Bench, started: float) -> None:
    bench.prober.isolation.on_probe_failed(started, ping_was_sent=True, now=started + 1.0)
    bench.run(started + 3.0)
    assert bench.prober.isolation.isolated


def doubtful(bench: Bench, now: float) -> list[str]:
    return names(bench.prober.isolation.doubtful([member for member in bench.states.members if not member.is_up], now))


def test_only_unannounced_failures_during_an_isolation_are_doubtful_and_only_for_a_while() -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add("before", "during", "stopped", "after", "well")
    fail(bench, "before", 9.0)
    assert doubtful(bench, 9.0) == []
    isolate(bench, 10.0)
    bench.states.on_alive(alive("stopped", 2, stopping=True), None, 14.0, bench.out)
    bench.states.on_dead(Dead(2, "stopped", "me"), None, 20.0, bench.out)
    fail(bench, "during", 20.0)
    assert doubtful(bench, 500.0) == ["during"]
    bench.prober.isolation.on_response(500.0, bench.out)
    fail(bench, "after", 501.0)
    assert doubtful(bench, 499.9 + RETURN_S) == ["during"] and doubtful(bench, 500.0 + RETURN_S) == []


@pytest.mark.parametrize(("gap_s", "expected"), [(5.0, ["b", "c"]), (RETURN_S, ["c"])])
def test_a_link_that_fails_again_soon_keeps_the_earlier_doubts(gap_s: float, expected: list[str]) -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add(*"bcd")
    isolate(bench, 10.0)
    fail(bench, "b", 20.0)
    bench.prober.isolation.on_response(30.0, bench.out)
    isolate(bench, 30.0 + gap_s)
    fail(bench, "c", 100.0)
    assert doubtful(bench, 200.0) == expected


def test_a_flapping_link_neither_renews_a_doubt_nor_extends_it_to_failures_in_between() -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add("during", "between", "c", "d")
    seen = []
    for start in (100.0, 200.0, 300.0):
        isolate(bench, start)
        fail(bench, "during", start + 5.0)
        bench.prober.isolation.on_response(start + 80.0, bench.out)
        fail(bench, "between", start + 81.0)
        seen.append(doubtful(bench, start + 89.0))
    assert seen == [["during"], ["during"], []]


@pytest.mark.parametrize(("isolations", "expected"), [(DOUBTS_MAX, ["b"]), (DOUBTS_MAX + 1, [])])
def test_the_number_of_remembered_isolations_is_limited(isolations: int, expected: list[str]) -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add(*"bcd")
    for number in range(isolations):
        isolate(bench, 5.0 * number)
        fail(bench, "b", 5.0 * number + 4.0)
        bench.prober.isolation.on_response(5.0 * number + 4.9, bench.out)
    assert doubtful(bench, 5.0 * isolations) == expected


@pytest.mark.parametrize(("others", "expected"), [("b", []), ("bc", ["b", "c"])])
def test_the_failure_of_a_single_peer_is_believed(others: str, expected: list[str]) -> None:
    bench = Bench()
    bench.add(*others)
    bench.run(20.0)
    assert bench.prober.isolation.isolated and doubtful(bench, 20.0) == expected


@pytest.mark.parametrize(
    ("others", "stopped", "is_outage"), [("b", "b", False), ("bc", "bc", False), ("bc", "b", True)]
)
def test_an_isolation_is_no_outage_if_all_others_announced_a_stop(others: str, stopped: str, is_outage: bool) -> None:
    bench = Bench(probe_interval_s=1000)
    bench.add(*others)
    for name in stopped:
        bench.states.on_alive(alive(name, 2, stopping=True), None, 9.0, bench.out)
    isolate(bench, 10.0)
    bench.states.on_alive(alive("b", 3), None, 20.0, bench.out)
    bench.prober.isolation.on_response(20.0, bench.out)
    assert ("me" in bench.states.probe_history.outages) == is_outage
    isolate(bench, 30.0)
    bench.prober.isolation.on_response(40.0, bench.out)
    assert bench.states.probe_history.outages["me"][-1] == 30.0
