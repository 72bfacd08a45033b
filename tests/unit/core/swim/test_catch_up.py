"""A node that was unreachable fetches what it has missed with a push/pull."""

from __future__ import annotations

import pytest

from gossipd.core.swim.gossiper import CATCH_UP_GAP_S
from gossipd.core.wire.messages import Dead, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive


def quiet_bench(**settings):
    bench = Bench(push_pull_interval_s=0, **settings)
    bench.add("bea")
    return bench


def syncs_until(bench, end):
    """Run only the gossiper, and return the times at which it starts push/pulls."""
    times = []
    for _ in range(1000):
        if (now := bench.gossiper.next_deadline()) > end:
            return times
        bench.out.clear()
        bench.gossiper.advance(now, bench.out)
        times += [now] * len(bench.exchanges("sync"))
    raise AssertionError("the gossiper never rests")


def suspected(bench, now):
    bench.states.on_suspect(Suspect(bench.states.incarnation, "me", "bea"), NON_MEMBER, now, bench.out)


def declared_dead(bench, now):
    bench.states.on_dead(Dead(1, "me", "bea"), NON_MEMBER, now, bench.out)


def search_answered(bench, now):
    bench.prober.isolation.on_probe_failed(now - 1.0, ping_was_sent=True, now=now)
    bench.prober.isolation.on_response(now, bench.out)


@pytest.mark.parametrize("cause", [suspected, declared_dead, search_answered])
def test_a_push_pull_follows_about_a_second_later(cause):
    bench = quiet_bench()
    cause(bench, 10.0)
    (at,) = syncs_until(bench, 100.0)
    assert 10.5 <= at <= 11.5


def test_an_ordinary_response_and_an_outdated_alive_message_cause_none():
    bench = quiet_bench()
    bench.prober.isolation.on_response(10.0, bench.out)
    bench.states.on_alive(alive("me", 5, addr=bench.config.addr), NON_MEMBER, 10.0, bench.out)
    assert bench.states.incarnation == 6 and syncs_until(bench, 100.0) == []


def test_memberlists_rules_have_none():
    bench = quiet_bench(verify_suspicions=False)
    suspected(bench, 10.0)
    assert syncs_until(bench, 100.0) == []


def test_constant_refutations_cause_one_in_each_gap_and_one_after_the_last():
    bench = quiet_bench()
    times = []
    for tenth in range(150):
        suspected(bench, tenth / 10)
        times += syncs_until(bench, (tenth + 1) / 10)
    first, *later = times + syncs_until(bench, 100.0)
    assert later == pytest.approx([first + CATCH_UP_GAP_S, first + 2 * CATCH_UP_GAP_S])


def test_members_that_only_this_node_suspects_can_refute_before_the_push_pull():
    bench = quiet_bench()
    bench.add("cal", "dan")
    for name, accuser in (("bea", "me"), ("cal", "me"), ("dan", "me"), ("dan", "bea")):
        bench.states.on_suspect(Suspect(1, name, accuser), None, 9.0, [])
    search_answered(bench, 10.0)
    assert [bench.sent(Suspect, bench.member(name).address) for name in ("bea", "cal", "dan")] == [
        [Suspect(1, "bea", "me")],
        [Suspect(1, "cal", "me")],
        [],
    ]
