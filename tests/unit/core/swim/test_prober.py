"""The prober: which pings are sent when, and what follows from the responses or their absence."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.addresses import Address
from gossipd.core.effects import Notice, Rejected
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.causes import Cause
from gossipd.core.swim.pings import PINGS_MAX
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.swim.prober import STRAY_REFUSAL_GAP_S, VERIFICATIONS_MAX
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT, Member, MemberState
from gossipd.core.wire.messages import Ack, Dead, Err, IndirectPing, Nack, Ping, Suspect
from gossipd.core.wire.reasons import DECRYPT_FAILED
from tests.support.swim import NON_MEMBER, Bench, addr_for, alive


def probe_of(bench: Bench, name: str) -> tuple[Ping, float]:
    """Run until the member `name` is pinged, and return the ping and the time when it was sent."""
    target = bench.member(name)
    for _ in range(1000):
        now = bench.prober.next_deadline()
        bench.out.clear()
        bench.prober.advance(now, bench.out)
        for ping in bench.sent(Ping, target.address):
            return ping, now  # type: ignore[return-value]
        for _, ping in bench.packets():
            if isinstance(ping, Ping):
                bench.prober.on_ack(Ack(ping.seq), NON_MEMBER, now, bench.out)
    raise AssertionError(f"{name} was never probed")


def probing(*others: str, **settings: object) -> tuple[Bench, Member, Ping, float]:
    """Return a bench that has just pinged its member bea, with that member, the ping, and the time of the ping."""
    bench = Bench(**settings)  # type: ignore[arg-type]
    bea, *_ = bench.add("bea", *others)
    return bench, bea, *probe_of(bench, "bea")


def advance_to(bench: Bench, now: float) -> None:
    """Advance the prober through each of its deadlines up to `now`."""
    while bench.prober.next_deadline() <= now:
        bench.prober.advance(bench.prober.next_deadline(), bench.out)


def helpers_of(bench: Bench) -> list[Address]:
    return [to for to, m in bench.packets() if isinstance(m, IndirectPing)]


def test_a_ping_names_its_target_and_where_to_answer() -> None:
    bench, _, ping, _ = probing()
    assert (ping.node, ping.source_addr, ping.source_port, ping.source_node) == ("bea", bench.config.addr, 7946, "me")


def test_an_ack_in_time_ends_the_probe_and_reports_the_round_trip() -> None:
    bench, bea, ping, sent = probing()
    bench.prober.on_ack(Ack(ping.seq, b"coordinate"), bea.address, sent + 0.02, bench.out)
    assert bench.delegate.pings == [("bea", pytest.approx(0.02), b"coordinate")]
    advance_to(bench, sent + 0.9)
    assert bench.sent(IndirectPing) == [] and bench.exchanges("ping") == []


def test_the_sequence_number_of_one_ping_does_not_reveal_the_next() -> None:
    bench, bea, seen, sent = probing()
    bench.prober.on_ack(Ack(seen.seq), bea.address, sent, bench.out)
    _, sent = probe_of(bench, "bea")
    for ahead in range(1, 100):
        bench.prober.on_ack(Ack((seen.seq + ahead) % 2**32), NON_MEMBER, sent, bench.out)
    advance_to(bench, sent + 1.1)
    assert bea.state == SUSPECT


def test_a_late_ping_is_relayed_by_three_others_and_tried_by_tcp() -> None:
    bench, _, ping, sent = probing("cal", "dan", "eve", "fay")
    advance_to(bench, sent + 0.5)
    asked = bench.sent(IndirectPing)
    assert len(set(helpers_of(bench))) == 3 and {m.seq for m in asked} == {ping.seq}
    assert all(m.nack and m.node == "bea" for m in asked)
    assert [(e.to, e.deadline) for e in bench.exchanges("ping")] == [(bench.member("bea").address, sent + 1.0 - 0.05)]


def test_a_relayed_ack_keeps_the_target_alive_but_reports_no_round_trip() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve")
    advance_to(bench, sent + 0.5)
    bench.prober.on_ack(Ack(ping.seq), helpers_of(bench)[0], sent + 0.7, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == ALIVE and "bea" not in [name for name, _, _ in bench.delegate.pings]


def test_silence_makes_a_suspect_and_then_a_dead_member() -> None:
    bench, bea, _, sent = probing("cal")
    advance_to(bench, sent + 1.0)
    assert bea.state == SUSPECT and "no ack" in bea.reason
    advance_to(bench, sent + 5.0)  # three nodes: the shortest countdown, 4 s
    assert bea.state == DEAD and "no response for 4.0 s, suspected by me" in bea.reason
    assert bench.delegate.events[-1] == "leave bea"


def test_a_probe_that_ends_after_the_death_of_its_target_is_not_kept_for_its_return() -> None:
    bench, bea, _, sent = probing("cal")
    bench.states.on_dead(Dead(bea.incarnation, "bea", "cal"), bench.member("cal").address, sent + 0.1, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == DEAD and "bea" not in bench.states.probe_history.recent


def test_a_member_that_crashed_and_runs_again_is_in_no_trouble() -> None:
    bench, bea, _, sent = probing("cal", "dan", "eve")
    bench.prober.on_port_refused(bea.address, sent + 0.01, bench.out)
    advance_to(bench, sent + 1.0)
    assert bench.states.probe_history.cause_of_death("bea") is Cause.PORT_REFUSED
    restarted = alive("bea", bea.incarnation + 1, addr=bea.addr)
    bench.states.on_alive(restarted, bea.address, sent + 1.5, bench.out)
    assert bea.state == ALIVE and bench.states.probe_history.cause_of_death("bea") is None


def test_a_tcp_ack_from_another_cluster_does_not_prevent_the_suspicion() -> None:
    for cluster, state in ("shop", ALIVE), ("", SUSPECT), ("bakery", SUSPECT):
        bench, bea, ping, sent = probing("cal", cluster="shop", admit_unnamed=False)
        advance_to(bench, sent + 0.5)
        exchange = bench.exchanges("ping")[0]
        bench.memberlist.exchanges.on_finished(exchange.id, Ack(ping.seq, cluster=cluster), None, sent + 0.6, bench.out)
        advance_to(bench, sent + 1.0)
        assert bea.state == state


def test_missing_nacks_lower_our_own_health_and_full_ones_do_not() -> None:
    for answered, score in ((0, 3), (3, 0)):
        bench, _, ping, sent = probing("cal", "dan", "eve", "fay")
        advance_to(bench, sent + 0.5)
        for helper in helpers_of(bench)[:answered]:
            bench.prober.on_nack(Nack(ping.seq), helper, sent + 0.9, bench.out)
        advance_to(bench, sent + 1.0)
        assert bench.states.health == score


def test_the_reason_of_a_failure_counts_who_replied_and_names_who_did_not() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve")
    advance_to(bench, sent + 0.5)
    *replied, silent = helpers_of(bench)
    for helper in replied:
        bench.prober.on_nack(Nack(ping.seq), helper, sent + 0.9, bench.out)
    advance_to(bench, sent + 1.0)
    name = next(member.name for member in bench.states.members if member.address == silent)
    others = f"2 of 3 other members got no ack either, {name} did not respond"
    assert bea.reason == f"no ack for our ping, {others}"
    advance_to(bench, sent + 30.0)
    assert bea.state == DEAD and bea.reason.endswith(f"; {others}")


def test_no_helper_is_reported_silent_if_it_may_have_responded_from_another_address() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve")
    advance_to(bench, sent + 0.5)
    bench.prober.on_nack(Nack(ping.seq), NON_MEMBER, sent + 0.9, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.reason == "no ack for our ping, 1 of 3 other members got no ack either"


def test_an_unhealthy_node_waits_longer_before_it_accuses() -> None:
    bench = Bench()
    bea, *_ = bench.add("bea", "cal")
    bench.states.change_health(+2)
    _, sent = probe_of(bench, "bea")
    health = bench.states.health
    advance_to(bench, sent + health + 0.9)
    assert bea.state == ALIVE
    advance_to(bench, sent + health + 1.0)
    assert bea.state == SUSPECT


def test_every_member_is_probed_once_a_round() -> None:
    bench = Bench()
    members = bench.add(*"abcdefgh")
    probed = []
    for _ in range(16):
        now = bench.prober.next_deadline()
        bench.out.clear()
        bench.prober.advance(now, bench.out)
        for ping in bench.sent(Ping):
            probed.append(ping.node)
            bench.prober.on_ack(Ack(ping.seq), NON_MEMBER, now, bench.out)
    assert sorted(probed[:8]) == sorted(m.name for m in members) == sorted(probed[8:])


def test_a_member_that_departs_during_a_round_is_not_probed() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bea.set_state(LEFT, 0.0, "")
    advance_to(bench, 2.0)
    assert bench.out == []


def test_a_late_tick_keeps_the_schedule_but_missed_ticks_are_not_made_up_for() -> None:
    bench, ticks = Bench(), []
    bench.prober.tick_listeners.append(lambda now, out: ticks.append(now))
    first = bench.prober.next_deadline()
    bench.prober.advance(first + 0.25, bench.out)
    assert bench.prober.next_deadline() == first + 1.0
    bench.prober.advance(10.0, bench.out)
    assert bench.prober.next_deadline() == 11.0 and ticks == [first + 0.25, 10.0]
    assert bench.states.probe_history.last_stall_s == 10.0 - (first + 1.0)


def test_helpers_are_asked_even_if_the_probe_timeout_exceeds_the_interval() -> None:
    bench, _, _, sent = probing("cal", probe_timeout_s=2.0)
    advance_to(bench, sent + 1.0)
    assert helpers_of(bench) == [bench.member("cal").address]


@pytest.mark.parametrize(("protocol_max", "tcp_pings", "nack"), [(2, 0, False), (3, 1, False), (4, 1, True)])
def test_old_members_are_asked_only_for_what_their_protocol_has(protocol_max: int, tcp_pings: int, nack: bool) -> None:
    bench, _, _, sent = probing("cal", "dan")
    for member in bench.states.members:
        member.vsn = bytes([1, protocol_max, 2, 2, 5, 5])
    advance_to(bench, sent + 1.0)
    assert len(bench.exchanges("ping")) == tcp_pings and [m.nack for m in bench.sent(IndirectPing)] == [nack] * 2
    assert bench.states.health == (2 if nack else 1), "each missing nack counts, and otherwise the failure itself"


def test_the_failed_probe_of_a_restarting_member_is_not_recorded() -> None:
    bench, bea, _, sent = probing()
    bea.back_by = sent + 6.0
    advance_to(bench, sent + 1.0)
    assert bea.reason == "no ack for our ping" and bench.states.probe_history.recent == {}


@pytest.mark.parametrize("by_tcp", [False, True])
def test_the_ack_of_a_probe_ends_the_search_for_a_member_that_responds(by_tcp: bool) -> None:
    bench, bea, ping, sent = probing()
    advance_to(bench, sent + 0.5)
    bench.prober.isolation.on_probe_failed(sent, ping_was_sent=True, now=sent + 0.5)
    if by_tcp:
        bench.memberlist.exchanges.on_finished(bench.exchanges("ping")[0].id, Ack(ping.seq), None, sent + 0.6, [])
    else:
        bench.prober.on_ack(Ack(ping.seq), bea.address, sent + 0.6, bench.out)
    assert bench.prober.isolation.next_deadline() == float("inf")


def test_the_probe_of_a_suspect_carries_the_accusation_so_that_it_can_refute() -> None:
    bench = Bench(verify_suspicions=False)
    bea, *_ = bench.add("bea", "cal")
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 0.0, bench.out)
    _, _ = probe_of(bench, "bea")
    kinds = [type(m) for _, m in bench.packets(bea.address)]
    assert kinds == [Ping, Suspect]


# answering


def test_a_ping_for_us_is_acked_to_the_address_it_names() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    for node in ("me", ""):
        bench.prober.on_ping(Ping(7, node, bea.addr, bea.port, "bea"), ("10.8.8.8", 999), 1.0, bench.out)
    assert bench.packets() == [(bea.address, Ack(7, b"payload"))] * 2


def test_a_ping_for_another_is_dropped() -> None:
    bench = Bench()
    bench.prober.on_ping(Ping(7, "somebody"), NON_MEMBER, 1.0, bench.out)
    assert bench.packets() == [] and isinstance(bench.out[-1], Rejected)


def test_a_ping_that_comes_back_to_its_sender_is_not_answered() -> None:
    bench, results = Bench(), []
    bench.memberlist.ping("me", ("10.8.8.8", 7946), lambda answered, now, out: results.append(answered), 1.0, bench.out)
    (ping,) = bench.sent(Ping)
    assert isinstance(ping, Ping)
    bench.out.clear()
    bench.prober.on_ping(ping, bench.states.local.address, 1.0, bench.out)
    advance_to(bench, 2.0)
    assert bench.sent(Ack) == [] and results == [False], "a namesake would have answered"


@pytest.mark.parametrize(
    ("addr", "port", "name", "to"),
    [
        (bytes([192, 0, 2, 1]), 53, "nobody", NON_MEMBER),
        (bytes([192, 0, 2, 1]), 53, "bea", NON_MEMBER),
        (addr_for("bea"), 53, "bea", NON_MEMBER),
        (bytes([10, 9, 9, 9]), 7000, "nobody", ("10.9.9.9", 7000)),
        (bytes([10, 9, 9, 9]), 0, "nobody", NON_MEMBER),
        (b"abc", 7000, "nobody", NON_MEMBER),
    ],
)
def test_an_ack_is_not_sent_to_a_third_party_that_the_ping_names(
    addr: bytes, port: int, name: str, to: Address
) -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bea.set_state(DEAD, 0.0, "")  # Its dead message is only for the member's own address.
    bench.prober.on_ping(Ping(7, "me", addr, port, name), NON_MEMBER, 1.0, bench.out)
    assert bench.packets() == [(to, Ack(7, b"payload"))]


def test_only_the_ping_of_another_member_shows_that_this_node_can_be_reached() -> None:
    bench = Bench()
    bench.add("bea")
    for now, name in ((1.0, "bea"), (2.0, "me"), (3.0, "nobody")):
        bench.prober.on_ping(Ping(7, "me", source_node=name), NON_MEMBER, now, bench.out)
    assert bench.states.probe_history.last_ping_received == 1.0


def indirect(bench: Bench, target: Member, seq: int = 9) -> None:
    request = IndirectPing(seq, target.addr, target.port, target.name, nack=True)
    bench.prober.on_indirect_ping(request, NON_MEMBER, 1.0, bench.out)


def test_a_relayed_ping_is_answered_by_ack_or_by_nack() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    indirect(bench, bea)
    (ping,) = bench.sent(Ping, bea.address)
    bench.prober.on_ack(Ack(ping.seq), bea.address, 1.1, bench.out)
    indirect(bench, bea)  # at 1.0: with the defaults the requester's probe ends half a second later
    advance_to(bench, 1.45)
    assert [m for to, m in bench.packets(NON_MEMBER)] == [Ack(9), Nack(9)]


def test_an_indirect_ping_goes_only_to_a_member_at_its_known_address() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    for seq, addr, port in ((8, bea.addr, 53), (9, bytes([192, 0, 2, 1]), bea.port)):
        bench.prober.on_indirect_ping(IndirectPing(seq, addr, port, "bea", nack=True), NON_MEMBER, 1.0, bench.out)
    bench.prober.on_indirect_ping(IndirectPing(10, bea.addr, bea.port, "nobody", nack=True), NON_MEMBER, 1.0, bench.out)
    bench.prober.on_indirect_ping(IndirectPing(11, bea.addr, bea.port, "nobody"), NON_MEMBER, 1.0, bench.out)
    bench.prober.on_indirect_ping(IndirectPing(12, bea.addr, 1, "new", source_node="new"), NON_MEMBER, 1.0, bench.out)
    assert bench.sent(Ping) == []
    assert [m for _, m in bench.packets(NON_MEMBER)] == [Nack(8), Nack(9), Nack(10)], "silence would harm their health"
    rejections = [effect for effect in bench.out if isinstance(effect, Rejected)]
    assert rejections == [Rejected("relay refused", NON_MEMBER, name) for name in ("bea", "bea", "nobody", "nobody")]


@pytest.mark.parametrize(("port", "bind_port"), [(7946, 7000), (0, 7946)])
def test_port_zero_in_an_indirect_ping_means_our_own_bind_port(port: int, bind_port: int) -> None:
    bench = Bench(bind_port=bind_port)
    (bea,) = bench.add("bea")
    bench.prober.on_indirect_ping(IndirectPing(9, bea.addr, port, "bea"), NON_MEMBER, 1.0, bench.out)
    assert len(bench.sent(Ping, bea.address)) == 1


def test_pings_in_progress_are_limited() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    for seq in range(PINGS_MAX + 5):
        indirect(bench, bea, seq)
    assert [m.seq for _, m in bench.packets(NON_MEMBER)] == list(range(5)), "the oldest end with a nack"


def test_a_returning_member_gets_its_dead_or_leave_message_with_the_ack() -> None:
    for state, accuser in ((DEAD, "me"), (LEFT, "bea")):
        bench = Bench()
        bea, *_ = bench.add("bea", "cal")
        bea.set_state(state, 1.0, "")
        bea.incarnation = 9
        bench.prober.on_ping(Ping(7, "me", bea.addr, bea.port, "bea"), bea.address, 2.0, bench.out)
        assert [m for _, m in bench.packets(bea.address)] == [Ack(7, b"payload"), Dead(9, "bea", accuser)]


def test_our_own_suspect_is_sent_the_suspicion_once_more_before_it_is_declared_dead() -> None:
    bench = Bench(probe_interval_s=1000)
    bea, *_ = bench.add("bea", "cal")
    bench.states.on_suspect(Suspect(1, "bea", "me"), None, 0.0, bench.out)
    bench.clear_broadcasts()
    end = 4000.0
    bench.prober._timers.cancel(bench.prober._on_tick)  # Only the suspicion timer is to run.
    advance_to(bench, end - 0.501)
    assert bench.packets(bea.address) == []
    advance_to(bench, end - 0.5)
    assert [type(m) for _, m in bench.packets(bea.address)] == [Ping, Suspect] and bea.state == SUSPECT
    advance_to(bench, end)
    assert bea.state == DEAD


# refused ports


def refuse_by(bench: Bench, ping: Ping, count: int, now: float) -> None:
    for helper in helpers_of(bench)[:count]:
        bench.prober.on_nack(Nack(ping.seq, refused=True), helper, now, bench.out)


def refuse_udp_and_tcp(bench: Bench, member: Member, now: float) -> None:
    bench.prober.on_port_refused(member.address, now, bench.out)
    (tcp_ping,) = bench.exchanges("ping")
    bench.memberlist.exchanges.on_finished(tcp_ping.id, None, ExchangeFailure(FailureKind.REFUSED), now, bench.out)


@pytest.mark.parametrize("others", [(), ("cal", "dan", "eve", "fay")])
def test_a_member_that_refuses_udp_but_acknowledges_by_tcp_stays_alive(others: tuple[str, ...]) -> None:
    bench, bea, ping, sent = probing(*others)
    bench.prober.on_port_refused(bea.address, sent + 0.001, bench.out)
    (tcp_ping,) = bench.exchanges("ping")
    bench.memberlist.exchanges.on_finished(tcp_ping.id, Ack(ping.seq), None, sent + 0.002, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == ALIVE and results_of(bench, "bea") == [ProbeResult.UDP_REFUSED]
    assert helpers_of(bench) == [], "their pings would be refused too, and make each of them start a probe"


@pytest.mark.parametrize("verify", [True, False])
def test_a_suspect_that_acknowledges_only_by_tcp_gets_the_suspicion_in_a_push_pull(verify: bool) -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay", verify_suspicions=verify)
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, sent, bench.out)
    advance_to(bench, sent + 0.5)
    bench.memberlist.exchanges.on_finished(bench.exchanges("ping")[0].id, Ack(ping.seq), None, sent + 0.5, bench.out)
    advance_to(bench, sent + 1.0)
    assert [exchange.to for exchange in bench.exchanges("sync")] == ([bea.address] if verify else [])
    assert bench.states.suspicions["bea"].acked


def test_refusals_that_helpers_report_do_not_count_while_the_tcp_ping_is_open() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    bench.prober.on_port_refused(bea.address, sent + 0.001, bench.out)
    advance_to(bench, sent + 0.5)
    refuse_by(bench, ping, 3, sent + 0.51)
    assert bea.state == ALIVE and len(bench.exchanges("ping")) == 1
    advance_to(bench, sent + 3.5)
    assert bea.state == SUSPECT, "the whole suspicion timeout applies"


def test_without_tcp_pings_the_refused_udp_port_decides() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay", tcp_pings=False)
    bench.prober.on_port_refused(bea.address, sent + 0.001, bench.out)
    refuse_by(bench, ping, 2, sent + 0.002)
    assert bea.state == SUSPECT


def test_refused_gossip_starts_no_probe_of_a_member_that_is_known_to_refuse_only_udp() -> None:
    bench = Bench()
    bea, *_ = bench.add("bea", "cal")
    bench.states.probe_history.add("bea", ProbeResult.UDP_REFUSED, 0.0)
    bench.prober.on_port_refused(bea.address, 0.0, bench.out)
    assert bench.sent(Ping) == []


def test_a_refused_port_seen_by_three_nodes_means_dead_after_the_grace() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    assert len(helpers_of(bench)) == 3, "the others are asked at once"
    refuse_by(bench, ping, 2, sent + 0.002)
    assert bea.state == SUSPECT and bea.reason.startswith("port refused, seen by me, ")
    advance_to(bench, sent + 1.001)
    assert bea.state == SUSPECT
    advance_to(bench, sent + 1.003)
    assert bea.state == DEAD
    bench.run(sent + 1.1)
    dead, *_ = bench.sent(Dead)
    assert dead.why.startswith("port refused, seen by me, ")


def test_the_refused_port_of_a_member_that_announced_its_stop_is_no_evidence() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    bea.back_by = sent + 1.0
    bench.prober.on_port_refused(bea.address, sent + 0.001, bench.out)
    assert helpers_of(bench) == [] and bench.exchanges("ping") == [] and bea.state == ALIVE


def test_two_witnesses_are_not_enough_among_many() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    refuse_by(bench, ping, 1, sent + 0.002)
    refuse_by(bench, ping, 1, sent + 0.003)  # the same one again does not count
    advance_to(bench, sent + 2.5)
    assert bea.state == SUSPECT, "Lifeguard's full path"


def test_a_forged_witness_does_not_count() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    for i in range(5):
        bench.prober.on_nack(Nack(ping.seq, refused=True), ("10.66.0.1", 1000 + i), sent + 0.002, bench.out)
    assert bea.state == ALIVE


def test_a_port_that_is_refused_only_to_this_node_causes_no_suspicion() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", "fay")
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    bench.prober.on_ack(Ack(ping.seq), helpers_of(bench)[0], sent + 0.002, bench.out)  # others reach it
    advance_to(bench, sent + 1.0)
    assert bea.state == ALIVE and bench.states.suspicions == {}


def test_in_a_pair_the_only_other_node_is_witness_enough() -> None:
    bench, bea, _, sent = probing()
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    advance_to(bench, sent + 1.002)
    assert bea.state == DEAD


def test_a_refused_tcp_connection_is_evidence_too_but_never_the_only_one() -> None:
    for others, state in (((), SUSPECT), (("cal",), DEAD)):
        bench, bea, ping, sent = probing(*others)
        advance_to(bench, sent + 0.5)
        bench.memberlist.exchanges.on_finished(
            bench.exchanges("ping")[0].id, None, ExchangeFailure.parse("refused"), sent + 0.5, bench.out
        )
        refuse_by(bench, ping, 1, sent + 0.51)
        advance_to(bench, sent + 2.0)
        assert bea.state == state


def test_a_restart_within_the_grace_period_causes_no_event() -> None:
    bench, bea, _, sent = probing()
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    bench.states.on_alive(alive("bea", 2), None, sent + 0.9, bench.out)
    advance_to(bench, sent + 3.0)
    assert bench.delegate.events == ["join me", "join bea"]


def test_with_the_setting_at_zero_refusals_are_ignored() -> None:
    bench, bea, _, sent = probing(refusal_witnesses=0)
    bench.prober.on_port_refused(bea.address, sent + 0.001, bench.out)
    assert bench.exchanges("ping") == []
    advance_to(bench, sent + 0.9)
    assert bea.state == ALIVE


def test_a_helper_reports_a_refused_port_at_once() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    for seq in (9, 10):
        indirect(bench, bea, seq)
    for elsewhere in (NON_MEMBER, (bea.address[0], 7000)):
        bench.prober.on_port_refused(elsewhere, 1.0, bench.out)
    assert bench.packets(NON_MEMBER) == []
    bench.prober.on_port_refused(bea.address, 1.01, bench.out)
    assert [m for _, m in bench.packets(NON_MEMBER)] == [Nack(9, refused=True), Nack(10, refused=True)]


def test_a_refused_gossip_packet_starts_a_probe_outside_the_schedule() -> None:
    bench = Bench()
    bea, *_ = bench.add("bea", "cal")
    bench.prober.on_port_refused(bea.address, 0.0, bench.out)
    assert [p.node for p in bench.sent(Ping)] == ["bea"]


def test_refused_gossip_starts_no_probe_of_a_suspect_or_of_this_node() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bea.set_state(SUSPECT, 0.0, "")
    bench.prober.on_port_refused(bea.address, 0.0, bench.out)
    bench.prober.on_port_refused(bench.states.local.address, 1.0, bench.out)
    assert bench.out == []


@pytest.mark.parametrize(("witnesses", "helpers", "state"), [(1, 1, SUSPECT), (3, 2, ALIVE)])
def test_a_refused_port_makes_us_ask_enough_helpers_for_the_witnesses(witnesses: int, helpers: int, state) -> None:
    bench, bea, _, sent = probing("cal", "dan", "eve", indirect_checks=1, refusal_witnesses=witnesses)
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    assert len(helpers_of(bench)) == helpers and bea.state == state


def test_further_helpers_are_asked_about_a_refused_port_but_none_twice() -> None:
    bench, bea, _, sent = probing("cal", "dan", "eve", "fay")
    refuse_udp_and_tcp(bench, bea, sent + 0.001)
    advance_to(bench, sent + 0.5)
    assert len(helpers_of(bench)) == len(set(helpers_of(bench))) == 4


def test_refusals_that_only_helpers_see_cause_no_early_suspicion() -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve", tcp_pings=False)
    advance_to(bench, sent + 0.5)
    refuse_by(bench, ping, 3, sent + 0.51)
    assert bea.state == ALIVE


# packets that cannot leave


@pytest.mark.parametrize(("acked", "state"), [(True, ALIVE), (False, SUSPECT)])
def test_if_our_ping_cannot_leave_others_are_asked_at_once_and_decide(acked: bool, state: MemberState) -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve")
    bench.prober.on_send_failed(bea.address, "EPERM", sent, bench.out)
    assert len(helpers_of(bench)) == 3
    if acked:
        bench.prober.on_ack(Ack(ping.seq), helpers_of(bench)[0], sent + 0.01, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == state and "bea" not in [name for name, _, _ in bench.delegate.pings]


def test_a_probe_whose_packets_cannot_be_sent_warns_instead_of_suspecting() -> None:
    bench, bea, _, sent = probing("cal", "dan", "eve", "fay")
    for now in (sent, sent + 0.5):  # the ping and what is sent for want of it, then those asked later
        advance_to(bench, now)
        for member in bench.states.members:
            bench.prober.on_send_failed(member.address, "EPERM", now, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == ALIVE and bench.states.health == 0
    assert [e.text for e in bench.out if isinstance(e, Notice)] == [
        "cannot send probes by UDP, no member is suspected error=EPERM"
    ]


def test_the_warning_about_probes_that_cannot_be_sent_is_repeated_only_after_an_ack() -> None:
    bench = Bench(probe_interval_s=0)  # There is no schedule, and a probe ends at once.
    (bea,) = bench.add("bea")
    warned = []
    for now, error in enumerate(["EPERM", "EPERM", "", "EPERM", "ENOBUFS"]):
        out = []
        bench.prober.verify(bea, now, bench.out)
        if error:
            bench.prober.on_send_failed(bea.address, error, now, out)
        else:
            bench.prober.on_ack(Ack(bench.sent(Ping)[-1].seq), bea.address, now, out)
        bench.prober.advance(now, out)
        warned.append(any(isinstance(effect, Notice) for effect in out))
    assert warned == [True, False, False, True, True]


def test_another_packet_that_cannot_be_sent_does_not_affect_a_probe() -> None:
    bench, bea, _, sent = probing()
    for elsewhere in (NON_MEMBER, (bea.address[0], 7000)):
        bench.prober.on_send_failed(elsewhere, "EPERM", sent, bench.out)
    advance_to(bench, sent + 1.0)
    assert (bea.state, bea.reason) == (SUSPECT, "no ack for our ping")


def test_probes_of_each_others_helpers_that_cannot_leave_come_to_an_end() -> None:
    bench = Bench()
    bea, cal = bench.add("bea", "cal")
    for member in (bea, cal):
        bench.prober.verify(member, 0.0, bench.out)
    failed = 0
    while failed < len(bench.packets()):
        to, _ = bench.packets()[failed]
        failed += 1
        assert failed < 10
        bench.prober.on_send_failed(to, "EPERM", 0.0, bench.out)


@pytest.mark.parametrize("replied_first", [True, False])
def test_gossip_that_cannot_leave_to_a_helper_does_not_miscount_replies(replied_first: bool) -> None:
    bench, bea, ping, sent = probing("cal", "dan", "eve")
    advance_to(bench, sent + 0.5)
    first, *others = helpers = helpers_of(bench)
    if replied_first:
        bench.prober.on_nack(Nack(ping.seq), first, sent + 0.6, bench.out)
    bench.prober.on_send_failed(first, "send buffer full", sent + 0.7, bench.out)
    for helper in others if replied_first else helpers:
        bench.prober.on_nack(Nack(ping.seq), helper, sent + 0.8, bench.out)
    advance_to(bench, sent + 1.0)
    count = len(helpers) if replied_first else len(others)
    assert f"{count} of {count} other members got no ack either" in bea.reason


# verifying


@pytest.mark.parametrize(
    ("suspect", "incarnation", "suspicion_mult", "expected"),
    [("a", 1, 4, "de"), ("a", 3, 4, "bf"), ("b", 1, 4, "ae"), ("a", 1, 2, "e"), ("a", 1, 6, "bdef")],
)
def test_all_nodes_agree_on_the_few_that_verify_a_suspicion(suspect, incarnation, suspicion_mult, expected) -> None:
    """The choice must stay the same across versions, because the nodes of a cluster make it independently."""
    everybody = "abcdefgh"
    verifiers = ""
    for name in everybody.replace(suspect, ""):
        bench = Bench(name=name, addr=bytes([10, 1, 1, 1]), suspicion_mult=suspicion_mult)
        bench.add(*everybody.replace(name, ""))
        bench.states.on_suspect(Suspect(incarnation, suspect, "h"), NON_MEMBER, 0.0, bench.out)
        verifiers += name * len(bench.sent(Ping))
    assert verifiers == expected


def test_neither_the_accuser_nor_a_suspect_takes_the_place_of_a_verifier() -> None:
    """Only cal and this node are left, so this node verifies whatever the ranks are."""
    for incarnation in range(1, 21):
        bench = Bench()
        bea, _, *suspects, _ = bench.add("bea", "cal", "dan", "eve", "fay")
        for member in suspects:
            member.set_state(SUSPECT, 0.0, "")
        bench.states.on_suspect(Suspect(incarnation, "bea", "fay"), NON_MEMBER, 0.0, bench.out)
        assert len(bench.sent(Ping, bea.address)) == 1


def test_a_nack_that_the_network_doubles_counts_once() -> None:
    bench, _, ping, sent = probing("cal", "dan", "eve", "fay")
    advance_to(bench, sent + 0.5)
    for _ in range(5):
        bench.prober.on_nack(Nack(ping.seq), helpers_of(bench)[0], sent + 0.6, bench.out)
    advance_to(bench, sent + 1.0)
    assert bench.states.health == 2


def test_probes_outside_the_schedule_are_limited_and_never_doubled() -> None:
    bench, bea, _, _ = probing()  # The scheduled probe does not count towards the limit.
    members = bench.add(*[f"n{number}" for number in range(VERIFICATIONS_MAX + 1)])
    for member in (bea, members[0], *members):
        bench.prober.verify(member, 0.0, bench.out)
    assert [ping.node for ping in bench.sent(Ping)] == [member.name for member in members[:VERIFICATIONS_MAX]]


def test_a_ping_is_not_repeated_for_every_refused_gossip_packet() -> None:
    bench = Bench()
    bea, cal, dan = bench.add("bea", "cal", "dan")
    for member, now in ((bea, 0.0), (cal, STRAY_REFUSAL_GAP_S / 2), (dan, STRAY_REFUSAL_GAP_S)):
        bench.prober.on_port_refused(member.address, now, bench.out)
    assert [ping.node for ping in bench.sent(Ping)] == ["bea", "dan"]


# The results of probes


def results_of(bench: Bench, name: str) -> list[ProbeResult]:
    return list(bench.states.probe_history.recent[name])


def test_an_ack_improves_the_health_score_by_one() -> None:
    bench, bea, ping, sent = probing()
    bench.states.change_health(+2)
    bench.prober.on_ack(Ack(ping.seq), bea.address, sent + 0.01, bench.out)
    assert bench.states.health == 1


def test_a_direct_ack_after_the_probe_timeout_is_late_and_reports_no_round_trip() -> None:
    bench, bea, ping, sent = probing()
    advance_to(bench, sent + 0.6)
    bench.prober.on_ack(Ack(ping.seq), bea.address, sent + 0.6, bench.out)
    assert results_of(bench, "bea") == [ProbeResult.LATE] and bench.delegate.pings == []


@pytest.mark.parametrize(
    ("reply", "failure", "result"),
    [
        (None, ExchangeFailure(FailureKind.READ_TIMEOUT), ProbeResult.STUCK),
        (None, ExchangeFailure(FailureKind.CONNECT_TIMEOUT), ProbeResult.NO_EVIDENCE),
        (None, ExchangeFailure(FailureKind.BAD_REPLY, reason=DECRYPT_FAILED), ProbeResult.KEY_MISMATCH),
        (Err("cannot decrypt"), None, ProbeResult.KEY_MISMATCH),
        (Ack(7), None, ProbeResult.NO_EVIDENCE),  # This is the ack of another ping.
    ],
)
def test_the_failure_of_the_tcp_ping_becomes_the_result_of_the_probe(
    reply: Err | Ack | None, failure: ExchangeFailure | None, result: ProbeResult
) -> None:
    bench, bea, _, sent = probing()
    advance_to(bench, sent + 0.5)
    bench.memberlist.exchanges.on_finished(bench.exchanges("ping")[0].id, reply, failure, sent + 0.9, bench.out)
    advance_to(bench, sent + 1.0)
    assert results_of(bench, "bea") == [result] and bea.state == SUSPECT


def test_listeners_get_the_result_of_a_probe_and_no_further_probe_follows() -> None:
    bench = Bench(probe_interval_s=1000)
    bea, cal = bench.add("bea", "cal")
    results = []
    bench.prober.listeners.append(lambda probe, result, now: results.append((probe.member, result, now)))
    bench.prober.verify(bea, 0.0, bench.out)
    advance_to(bench, 0.5)
    bench.prober.on_ack(Ack(bench.sent(Ping, bea.address)[-1].seq), cal.address, 0.5, bench.out)
    assert results == [(bea, ProbeResult.RELAYED, 0.5)] and len(bench.sent(Ping, bea.address)) == 1


def test_a_tcp_ack_improves_the_health_score() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    ping, sent = probe_of(bench, "bea")
    bench.states.change_health(+2)
    advance_to(bench, sent + 0.5)
    bench.memberlist.exchanges.on_finished(bench.exchanges("ping")[0].id, Ack(ping.seq), None, sent + 0.6, bench.out)
    advance_to(bench, sent + 1.0)
    assert results_of(bench, "bea") == [ProbeResult.TCP_ONLY] and bench.states.health == 1
    assert bench.exchanges("sync") == []


@pytest.mark.parametrize(("error", "result"), [("EPERM", ProbeResult.BLOCKED), ("ENOBUFS", ProbeResult.NO_EVIDENCE)])
def test_only_a_permission_error_blames_the_local_firewall(error: str, result: ProbeResult) -> None:
    bench, bea, _, sent = probing()
    bench.prober.on_send_failed(bea.address, error, sent, bench.out)
    advance_to(bench, sent + 1.0)
    assert results_of(bench, "bea") == [result]


def test_a_relayed_ack_reports_no_round_trip_even_within_the_probe_timeout() -> None:
    bench, bea, ping, sent = probing("cal")
    bench.delegate.pings.clear()
    bench.prober.on_send_failed(bea.address, "EPERM", sent, bench.out)
    bench.prober.on_ack(Ack(ping.seq), bench.member("cal").address, sent + 0.01, bench.out)
    assert results_of(bench, "bea") == [ProbeResult.RELAYED] and bench.delegate.pings == []


def test_a_sequence_number_that_is_in_use_is_not_drawn_again(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    bea, cal = bench.add("bea", "cal")
    draws = iter([7, 7, 8, 8, 7, 9])
    monkeypatch.setattr(Random, "getrandbits", lambda self, bits: next(draws) << bits - 4)
    bench.prober.verify(bea, 0.0, bench.out)
    indirect(bench, bea)
    bench.prober.verify(cal, 1.0, bench.out)
    assert [ping.seq for ping in bench.sent(Ping)] == [0x70000000, 0x80000000, 0x90000000]


def test_a_helper_sends_its_nack_after_half_of_the_timeout_to_the_port_that_the_request_names() -> None:
    bench = Bench(probe_interval_s=0)
    (bea,) = bench.add("bea")
    request = IndirectPing(9, bea.addr, bea.port, "bea", True, bytes(15) + b"\x01", 7000, "cal")
    bench.prober.on_indirect_ping(request, ("::1", 40000), 1.0, bench.out)
    assert bench.prober.next_deadline() == 1.25
    advance_to(bench, 2.0)
    assert bench.packets()[1:] == [(("::1", 7000), Nack(9))]


@pytest.mark.parametrize(
    ("is_refused", "at", "expected"),
    [
        (False, 1.24, [Ack(9)]),
        (False, 1.49, [Nack(9), Ack(9)]),
        (False, 1.51, [Nack(9)]),
        (True, 1.24, [Nack(9, refused=True)]),
        (True, 1.49, [Nack(9), Nack(9, refused=True)]),
    ],
)
def test_a_helper_passes_on_an_ack_or_a_refusal_for_the_whole_timeout(is_refused: bool, at: float, expected) -> None:
    bench = Bench(probe_interval_s=0)
    (bea,) = bench.add("bea")
    indirect(bench, bea)
    advance_to(bench, at)
    if is_refused:
        bench.prober.pings.on_port_refused(bea.address, at, bench.out)
    else:
        bench.prober.on_ack(Ack(bench.sent(Ping)[0].seq), bea.address, at, bench.out)
    advance_to(bench, 3.0)
    assert [message for _, message in bench.packets(NON_MEMBER)] == expected


@pytest.mark.parametrize(("interval_s", "next_tick"), [(0.25, 10.25), (5.0, 11.0)])
def test_a_new_probe_interval_only_brings_the_next_probe_forward(interval_s: float, next_tick: float) -> None:
    bench = Bench()
    bench.prober.advance(10.0, bench.out)
    bench.config.probe_interval_s = interval_s
    bench.prober.reschedule(10.0)
    assert bench.prober.next_deadline() == next_tick


def test_a_refusal_at_another_port_of_a_members_host_is_no_evidence_and_starts_no_probe() -> None:
    bench = Bench()
    bea, cal = bench.add("bea", "cal")
    bench.prober.verify(bea, 0.0, bench.out)
    bench.out.clear()
    for now, member in enumerate((bea, cal)):
        bench.prober.on_port_refused((member.address[0], 7000), now, bench.out)
    assert bench.out == []


def test_an_indirect_ping_has_the_addresses_of_its_target_and_of_this_node() -> None:
    bench = Bench(port=7001)
    bea, cal = bench.add("bea", "cal")
    bea.move(bea.addr, 7002)
    bench.prober.verify(bea, 0.0, bench.out)
    bench.prober.on_send_failed(bea.address, "EPERM", 0.0, bench.out)
    (ping,) = bench.sent(Ping, bea.address)
    assert ping == Ping(ping.seq, "bea", bench.config.addr, 7001, "me")
    request = IndirectPing(ping.seq, bea.addr, 7002, "bea", True, bench.config.addr, 7001, "me")
    assert bench.sent(IndirectPing, cal.address) == [request]


def test_a_probe_that_began_before_a_refutation_causes_no_suspicion() -> None:
    bench, bea, _, sent = probing()
    bench.states.on_alive(alive("bea", 2), NON_MEMBER, sent + 0.1, bench.out)
    advance_to(bench, sent + 1.0)
    assert bea.state == ALIVE


def test_an_open_verification_does_not_hold_up_the_scheduled_probe() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    tick = bench.prober.next_deadline()
    bench.prober.verify(bea, tick, bench.out)
    advance_to(bench, tick)
    assert len(bench.sent(Ping, bea.address)) == 2
