"""The follow-up probes of a silent machine: when they declare a member dead early, and every reason why they do not."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from gossipd.core.effects import OpenExchange, SendDatagram
from gossipd.core.failures import ExchangeFailure
from gossipd.core.swim.causes import Cause
from gossipd.core.swim.config import PROFILES
from gossipd.core.swim.prober import TCP_MARGIN_S
from gossipd.core.swim.silent_machines import ATTEMPTS_PER_FOLLOW_UP, PINGS_PER_FOLLOW_UP
from gossipd.core.swim.table import ALIVE, DEAD, SUSPECT
from gossipd.core.wire.messages import Ack, IndirectPing, Nack, Ping, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive, decode_part

OTHERS = ("cal", "dan", "eve", "fay")


class SilentMember:
    """A node that starts to probe bea at time 0. bea sends nothing, and up to `nacks` helpers of each probe respond."""

    def __init__(self, others: tuple[str, ...] = OTHERS, nacks: int = 3, tcp: str = "timeout", **settings) -> None:
        self.bench = Bench(**settings)
        self.bea, *_ = self.bench.add("bea", *others)
        self.nacks = nacks
        self.tcp = tcp
        self.pings: list[tuple[float, Ping]] = []
        self.connections = 0
        self._nacked: list[int] = []
        self.bench.prober._timers.cancel(self.bench.prober._on_tick)
        self.bench.prober.verify(self.bea, 0.0, self.bench.out)
        self._respond(0.0)

    def run(self, until: float) -> None:
        prober = self.bench.prober
        while (now := prober.next_deadline()) <= until:
            prober.advance(now, self.bench.out)
            self._respond(now)

    def _respond(self, now: float) -> None:
        bench = self.bench
        while bench.out:
            effect = bench.out.pop(0)
            if isinstance(effect, OpenExchange):
                self.connections += 1
                bench.memberlist.exchanges.on_finished(effect.id, None, ExchangeFailure.parse(self.tcp), now, bench.out)
            elif isinstance(effect, SendDatagram):
                for message in map(decode_part, bench.envelope.open(effect.data)[0]):
                    if isinstance(message, Ping) and message.node == "bea":
                        self.pings.append((now, message))
                    elif isinstance(message, IndirectPing) and self._nacked.count(message.seq) < self.nacks:
                        self._nacked.append(message.seq)
                        bench.prober.on_nack(Nack(message.seq), effect.to, now, bench.out)


@pytest.mark.parametrize("profile", ["lan", "local"])
@pytest.mark.parametrize("others", [(), ("cal",), OTHERS])
@pytest.mark.parametrize("tcp", ["timeout", "connect: no route to host"])
def test_a_silent_machine_is_dead_after_four_follow_ups_whose_last_ping_follows_an_outage_of_3_s(profile, others, tcp):
    silent = SilentMember(others, tcp=tcp, **PROFILES[profile])
    silent.run(3.19)
    assert silent.bea.state == SUSPECT
    assert len({at for at, _ in silent.pings}) >= 1 + 4 * PINGS_PER_FOLLOW_UP and 3.0 < silent.pings[-1][0] < 3.1
    silent.run(3.21)
    assert (silent.bea.state, silent.bea.cause, silent.connections) == (DEAD, Cause.NO_RESPONSE, 5)


@pytest.mark.parametrize(
    "settings",
    [
        {"tcp": "no response"},  # The kernel accepted the connection, so the process is slow or stopped.
        {"tcp": "refused"},
        {"tcp": "connect: too many open files"},
        {"tcp_pings": False},
        {"nacks": 0},  # This node's own link may be down.
        {"indirect_checks": 0},
        {"silence_checks": 0},
    ],
    ids=str,
)
def test_no_follow_up_follows_a_probe_that_does_not_show_a_silent_machine(settings):
    silent = SilentMember(**settings)
    silent.run(6.0)
    assert silent.bea.state == SUSPECT and silent.connections <= 1


def probe_whose_end_overtakes_its_tcp_ping() -> Bench:
    """Probe bea in a process that runs late: at 1.1 s, the probe's timer fires before the TCP ping reports."""
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.prober._timers.cancel(bench.prober._on_tick)
    bench.prober.verify(bea, 0.0, bench.out)
    bench.run(0.5)
    bench.prober.advance(1.1, bench.out)
    return bench


@pytest.mark.parametrize(("tcp", "follow_ups"), [("timeout", 1), ("no response", 0)])
def test_a_process_that_runs_late_still_uses_the_result_of_the_tcp_ping(tcp, follow_ups):
    bench = probe_whose_end_overtakes_its_tcp_ping()
    (ping,) = bench.exchanges("ping")
    bench.memberlist.exchanges.on_finished(ping.id, None, ExchangeFailure.parse(tcp), 1.1, bench.out)
    bench.run(1.1)
    assert bench.member("bea").state == SUSPECT and len(bench.exchanges("ping")) == 1 + follow_ups


def test_a_probe_waits_only_once_for_the_result_of_its_tcp_ping():
    bench = probe_whose_end_overtakes_its_tcp_ping()
    assert bench.member("bea").state == ALIVE
    bench.run(1.1 + TCP_MARGIN_S)
    assert bench.member("bea").state == SUSPECT and len(bench.exchanges("ping")) == 1


def test_the_wan_profile_has_no_follow_ups():
    silent = SilentMember(**PROFILES["wan"])
    silent.run(29.0)
    assert silent.bea.state == SUSPECT and silent.connections == 1


def test_follow_ups_with_too_few_nacks_are_repeated_a_limited_number_of_times():
    silent = SilentMember(nacks=1)
    silent.bench.prober.verify = lambda *_: None  # Otherwise the silent helpers would be probed too.
    silent.run(20.0)
    assert silent.bea.state == SUSPECT and silent.connections == 1 + ATTEMPTS_PER_FOLLOW_UP * 4


def test_a_follow_up_with_too_few_nacks_only_delays_the_death_and_leaves_the_health_score_alone():
    silent = SilentMember()
    silent.run(1.1)
    silent.nacks = 1
    silent.run(1.6)
    silent.nacks = 3
    silent.run(3.7)
    assert silent.bea.state == SUSPECT
    silent.run(3.8)
    assert silent.bea.state == DEAD and silent.bench.states.health == 0


def test_a_single_follow_up_has_evenly_spaced_pings_and_is_not_recorded_as_a_probe():
    silent = SilentMember(silence_checks=1)
    results = []
    silent.bench.prober.listeners.append(lambda probe, result, now: results.append(now))
    silent.run(1.6)
    assert [at for at, _ in silent.pings] == pytest.approx([0.0, 1.0, 1.1375, 1.275, 1.4125])
    assert silent.bea.state == DEAD and results == [1.0]


def test_the_ack_of_a_follow_up_reports_no_round_trip():
    silent = SilentMember()
    silent.run(1.2)
    ack(silent, 1.2)
    assert silent.bench.delegate.pings == [] and silent.bench.states.suspicions["bea"].acked


def test_the_pings_and_acks_of_other_members_are_no_sign_of_life():
    silent = SilentMember()
    silent.run(1.2)
    silent.bench.prober.on_ping(Ping(7, "me", source_node="cal"), NON_MEMBER, 1.2, [])
    silent.bench.prober.on_ack(Ack(7), NON_MEMBER, 1.2, [])
    silent.run(3.21)
    assert silent.bea.state == DEAD


def test_a_refused_port_is_a_sign_of_life_even_if_refusals_are_ignored():
    silent = SilentMember(refusal_witnesses=0)
    refusal(silent, 0.1)
    silent.run(6.0)
    assert silent.bea.state == SUSPECT and silent.connections == 1


def test_no_follow_up_follows_if_the_member_has_acknowledged_during_the_suspicion():
    silent = SilentMember()
    silent.bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 0.1, [])
    silent.bench.states.on_ack(silent.bea)
    silent.run(6.0)
    assert silent.bea.state == SUSPECT and silent.connections == 1


def test_several_machines_are_followed_up_at_the_same_time():
    silent = SilentMember()
    for name in ("cal", "dan"):
        silent.bench.prober.verify(silent.bench.member(name), 0.0, silent.bench.out)
    silent.run(3.21)
    assert [member.state for member in silent.bench.states.members].count(DEAD) == 3


@pytest.mark.parametrize(
    ("settings", "probed"), [({"nacks": 2}, 1), ({"nacks": 3}, 0), ({"nacks": 2, "silence_checks": 0}, 0)]
)
def test_a_helper_that_is_silent_in_a_follow_up_is_probed_at_once(settings, probed: int):
    silent = SilentMember(**settings)
    verified = []
    silent.bench.prober.verify = lambda member, now, out: verified.append(member)
    silent.run(1.54)
    health = silent.bench.states.health
    expected = [
        helper
        for probe in silent.bench.prober._probes.values()
        for address, helper in probe.helpers.items()
        if address not in probe.nacked_by
    ]
    silent.run(1.56)
    assert verified == expected and len(verified) == probed
    assert silent.bench.states.health == health - probed


def test_no_helper_is_probed_if_none_responds_because_the_fault_may_be_here():
    silent = SilentMember()
    silent.run(0.99)
    silent.nacks = 0
    silent.run(10.0)
    assert silent.connections == 2


def late_ack(silent: SilentMember, now: float) -> None:
    silent.bench.prober.on_ack(Ack(silent.pings[0][1].seq), NON_MEMBER, now, silent.bench.out)


def ack(silent: SilentMember, now: float) -> None:
    silent.bench.prober.on_ack(Ack(silent.pings[-1][1].seq), silent.bea.address, now, silent.bench.out)


def ping(silent: SilentMember, now: float) -> None:
    bea = silent.bea
    silent.bench.prober.on_ping(Ping(7, "me", bea.addr, bea.port, "bea"), bea.address, now, silent.bench.out)


def refusal(silent: SilentMember, now: float) -> None:
    silent.bench.prober.on_port_refused(silent.bea.address, now, silent.bench.out)


def send_error(silent: SilentMember, now: float) -> None:
    silent.bench.prober.on_send_failed(silent.bea.address, "ENETUNREACH", now, silent.bench.out)


def stall(silent: SilentMember, now: float) -> None:
    silent.bench.states.probe_history.note_timer_delay(1.0, now)


def announced_restart(silent: SilentMember, now: float) -> None:
    silent.bea.back_by = now + 6.0


@pytest.mark.parametrize("doubt", [late_ack, ack, ping, refusal, send_error, stall, announced_restart])
def test_any_doubt_in_the_last_follow_up_leaves_the_decision_to_the_suspicion_timeout(
    doubt: Callable[[SilentMember, float], None],
):
    silent = SilentMember()
    silent.run(3.1)
    doubt(silent, 3.1)
    silent.run(6.0)
    assert silent.bea.state == SUSPECT


def test_a_member_that_has_refuted_gets_the_whole_suspicion_timeout_next_time():
    silent = SilentMember()
    silent.run(2.0)
    silent.bench.states.on_alive(alive("bea", 2), NON_MEMBER, 2.0, silent.bench.out)
    silent.run(5.0)
    assert silent.bea.state == ALIVE
    silent.bench.prober.verify(silent.bea, 5.0, silent.bench.out)
    silent.run(12.0)
    assert silent.bea.state == SUSPECT


def test_a_second_failed_probe_starts_no_second_series_of_follow_ups():
    silent = SilentMember()
    silent.run(1.1)
    silent.bench.prober._start_probe(silent.bea, 1.1, silent.bench.out, scheduled=True)
    silent.run(3.3)
    assert silent.bea.state == DEAD and silent.connections == 6
