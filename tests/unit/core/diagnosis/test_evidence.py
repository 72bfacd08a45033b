"""Evidence beyond lost packets: clocks, shortages of CPU, and push/pulls that break off."""

from __future__ import annotations

import pytest

from gossipd.core.diagnosis.evidence.failed_exchanges import FAILURES_MIN
from gossipd.core.diagnosis.paths.judge import CLOCK_DIFFERENCE_MAX_S
from gossipd.core.diagnosis.paths.messages import TCP_PADDING_BYTES_MAX, ClockReading, Hint
from gossipd.core.diagnosis.paths.tester import BEHIND_FRESH_S
from gossipd.core.diagnosis.rules.troubles import UNDECIDED_KEPT_S
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim.probe_history import BEHIND_TIMERS
from gossipd.model.health.troubles import TroubleCause
from tests.unit.core.diagnosis.rig import REFUSED, START, TIMEOUT, Rig

NO_REPLY = ExchangeFailure(FailureKind.READ_TIMEOUT)


@pytest.mark.parametrize(
    ("wrong", "by_s", "verifier", "troubles"),
    [
        ("a", CLOCK_DIFFERENCE_MAX_S - 2, "a", []),
        ("a", CLOCK_DIFFERENCE_MAX_S + 2, "a", ["clock a"]),
        ("a", -900, "me", ["clock a"]),
        ("me", 900, "me", ["clock"]),
        ("a", 900, "", []),
    ],
)
def test_clocks_are_compared_where_commands_are_signed(wrong, by_s, verifier, troubles):
    def reading(name):
        return ClockReading(1e9 + (by_s if name == wrong else 0), name == verifier)

    rig = Rig(*"abc")
    rig.diagnosis.compare_clocks(lambda now: reading("me"))
    for name, peer in rig.peers.items():
        peer.report.clock = reading(name)
    assert (rig.round()["a"].tests[-1].test == "clock") == bool(verifier)
    assert rig.troubles() == troubles


@pytest.mark.parametrize(
    ("behaviour", "age_s", "cause"),
    [
        ({"udp": False}, 0, "overload"),
        ({"rtt_s": 0.6}, 0, "overload"),
        ({"tcp": NO_REPLY}, 0, "overload"),
        ({"tcp": NO_REPLY}, BEHIND_FRESH_S, "tcp"),
        ({"tcp": TIMEOUT}, 0, "tcp"),
        ({"tcp": TIMEOUT, "udp": False, "relayed": False}, 0, "down"),
    ],
)
def test_a_member_that_is_short_of_cpu_has_a_network_fault_only_if_its_kernel_is_silent_too(behaviour, age_s, cause):
    rig = Rig(*"abc")
    vars(rig.peers["a"]).update(behaviour)
    rig.hints.add(Hint("a", TroubleCause.OWN_OVERLOAD, age_s=age_s), START)
    rig.round()
    assert rig.troubles() == [f"{cause} a"]


@pytest.mark.parametrize(("tcp", "troubles"), [(None, []), (TIMEOUT, ["own overload"]), (REFUSED, ["tcp a"])])
def test_a_node_that_is_short_of_cpu_blames_no_member_for_a_timeout(tcp, troubles):
    rig = Rig(*"abc")
    rig.peers["a"].tcp = tcp
    rig.history.late_timers = BEHIND_TIMERS
    rig.round()
    assert rig.troubles() == troubles
    rig.now += UNDECIDED_KEPT_S
    assert "own overload" not in rig.troubles()


@pytest.mark.parametrize(("relayed", "advice"), [(True, "other members reach a"), (False, "allow UDP port")])
def test_the_path_is_blamed_if_others_reach_the_member(relayed, advice):
    rig = Rig(*"abc")
    vars(rig.peers["a"]).update(udp=False, relayed=relayed)
    rig.round()
    assert rig.node.troubles({}, rig.now)[0].advice.startswith(advice)


@pytest.mark.parametrize(("peers", "troubles"), [("aba", ["tcp"]), ("ab", []), ("a" * FAILURES_MIN, []), ("abaC", [])])
def test_push_pulls_that_keep_breaking_off_are_a_trouble_although_every_test_passes(peers, troubles):
    rig = Rig(*"abc")
    for name in peers:  # A capital letter stands for a success.
        rig.memberlist.push_pulls.read_state(rig.peers[name.lower()].address, lambda *_: None, START, out := [])
        rig.node.exchange_done(out[0].id, None, NO_REPLY if name.islower() else None, START)
    rig.round()
    assert rig.troubles() == troubles


@pytest.mark.parametrize(("state_bytes", "padding"), [(3000, 3000), (10**6, TCP_PADDING_BYTES_MAX)])
def test_a_tcp_ping_is_as_long_as_a_push_pull_up_to_a_limit(state_bytes, padding):
    rig = Rig("a")
    rig.memberlist.push_pulls.state_bytes = state_bytes
    rig.tester.connect(rig.path("a"), START + 1, START, out := [], call_back=False)
    assert padding < len(out[0].request) < padding + 100


@pytest.mark.parametrize(("tcp", "cause"), [(NO_REPLY, "overload"), (TIMEOUT, "unreachable")])
def test_a_failed_member_that_still_sends_is_overloaded_if_its_kernel_accepts_connections(tcp, cause):
    rig = Rig(*"abc")
    vars(rig.peers["a"]).update(udp=False, relayed=False, tcp=tcp)
    rig.fail("a")
    rig.round()
    rig.now += 1
    rig.signs.note_packet(rig.peers["a"].address, rig.now)
    assert rig.troubles() == [f"{cause} a"]
