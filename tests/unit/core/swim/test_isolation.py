"""Isolation is detected when no member responds, and ends with the first response."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.swim.isolation import PINGS_PER_ROUND, ROUNDS
from gossipd.core.wire.messages import Ack, Dead, IndirectPing, Nack, Ping
from tests.support.swim import NON_MEMBER, Bench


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


@pytest.mark.parametrize("can_send", [True, False])
def test_a_node_that_is_pinged_is_overloaded_rather_than_isolated_unless_it_cannot_send(can_send: bool) -> None:
    bench = Bench()
    bea, *_ = bench.add(*"bcdef")
    for at in range(100, 4500, 100):
        bench.run(at / 1000)
        bench.prober.on_ping(Ping(at, "me", bea.addr, bea.port, "b"), bea.address, at / 1000, bench.out)
        for to in () if can_send else {to for to, _ in bench.packets()}:
            bench.prober.on_send_failed(to, "ENETUNREACH", at / 1000, bench.out)
        bench.out.clear()
    assert len(isolation_events(bench)) == (0 if can_send else 1)


def test_a_search_ends_when_no_other_member_is_up() -> None:
    bench = Bench()
    bench.add("b")
    bench.run(2.2)
    assert bench.prober.isolation.next_deadline() < 3.0, "there is a search"
    bench.states.on_dead(Dead(1, "b", "c"), None, 2.2, bench.out)
    bench.run(20.0)
    assert isolation_events(bench) == []
