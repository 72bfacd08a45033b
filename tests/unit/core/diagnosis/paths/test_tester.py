"""The trials that the tester sends, what it records of their results, and how results become findings."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.diagnosis.paths.messages import PathReport, decode_request, encode_report
from gossipd.core.diagnosis.paths.path import Grade, Result, Test
from gossipd.core.diagnosis.paths.tester import until_first_failure
from gossipd.core.failures import FailureKind
from gossipd.core.wire.codec import decode
from gossipd.core.wire.messages import Ack, Err, Ping, Suspect
from gossipd.model.health.troubles import Reason, TroubleCause
from tests.unit.core.diagnosis.rig import ELSEWHERE, OWN_TEXT, REFUSED, START, Rig, failed


def result(test, outcome, **fields):
    return Result(Test(test), Grade[outcome], Reason(""), **fields)


def test_a_path_starts_afresh_at_another_address():
    rig = Rig("ann", "bea")
    path, _ = rig.path("ann"), rig.path("bea")
    assert rig.path("ann") is path and rig.tester.paths_at(path.address) == [path]
    assert (
        rig.tester.path("ann", (path.address[0], 8000), START) is not path and rig.tester.paths_at(path.address) == []
    )


def test_only_the_ack_of_a_small_direct_ping_is_a_round_trip():
    rig, out = Rig("ann", "bea"), []
    path = rig.path("ann")
    rig.now += 1
    rig.tester.ping(path, rig.now, out)
    rig.tester.ping_padded(path, rig.now, out)
    rig.tester.ping_through_helpers(path, 3, rig.now, out)
    rig.tester.request_ping(path, rig.now, out)
    rig.apply(out)
    rig.run_until(START + 2)
    assert rig.kinds("ann") == ["ping", "padded", "relay", "request"] and path.touched == START + 1
    assert all(one.passed_since(START + 1) for one in (path.pings, path.padded, path.relayed, path.incoming_udp))
    assert list(path.round_trips) == list(path.pings.all) and path.report.listed_at == OWN_TEXT


def test_a_ping_notes_the_latest_sign_of_life_and_is_acknowledged_only_once():
    rig, out = Rig("ann"), []
    path = rig.path("ann")
    rig.signs.note_packet(path.address, 99.0)
    rig.tester.ping(path, START, out)
    ping = decode(rig.envelope.open(out[0].data)[0][0])
    assert (ping.node, ping.source_node, path.pings.all[0].sign.at) == ("ann", "me", 99.0)
    assert [rig.tester.on_ack(Ack(ping.seq), START) for _ in range(2)] == [True, False]


def test_a_padded_ping_is_50_bytes_below_the_size_of_a_packet():
    rig, out = Rig("ann"), []
    rig.tester.ping_padded(rig.path("ann"), START, out)
    assert 1340 <= len(out[0].data) <= 1350


def test_helpers_are_live_members_other_than_both_ends():
    rig, out = Rig("ann", "bea", "cal", "dan"), []
    rig.fail("dan")
    rig.tester.ping_through_helpers(rig.path("ann"), 9, START, out)
    assert sorted(effect.to for effect in out) == [rig.peers["bea"].address, rig.peers["cal"].address]
    stranger = rig.tester.path("stranger", ELSEWHERE, START)
    rig.tester.ping_through_helpers(stranger, 9, START, out)
    assert len(out) == 2 and stranger.relayed.last_sent == START


def connect(rig, reply, failure=None):
    """Return the path after a TCP ping that has ended in this way."""
    path, out = rig.path("ann"), []
    rig.tester.connect(path, START + 5, START + 1, out, call_back=True)
    (exchange,) = out
    assert decode_request(decode(exchange.request).check).call_back and path.touched == START + 1
    rig.node.exchange_done(exchange.id, reply, failure, START + 2)
    assert path.connections.all[-1].ended == START + 2
    return path


@pytest.mark.parametrize(
    ("reply", "failure", "kind"),
    [
        (None, REFUSED, FailureKind.REFUSED),
        (Err("no"), None, FailureKind.REMOTE_ERROR),
        (Ping(1, "me"), None, FailureKind.BAD_REPLY),
        (Ack(1, cluster="other"), None, FailureKind.BAD_REPLY),
        (Ack(1, cluster="shop", check=b"\xc1"), None, FailureKind.BAD_REPLY),
    ],
)
def test_a_connection_fails_unless_a_member_of_this_cluster_acknowledges_it(reply, failure, kind):
    assert connect(Rig("ann", cluster="shop"), reply, failure).connections.all[-1].failure.kind is kind


@pytest.mark.parametrize(
    ("listed_at", "calls_back"), [(OWN_TEXT, False), ("10.7.7.7:7946", True), ("10.0.0.100:8000", False)]
)
def test_a_report_is_a_trial_of_the_listing_and_may_announce_a_connection(listed_at, calls_back):
    rig = Rig("ann")
    path = connect(rig, Ack(1, check=encode_report(PathReport(listed_at=listed_at, calls_back=calls_back))))
    assert (path.report_at, path.listings.last_sent) == (START + 2, START + 1)
    assert path.listings.passed_since(START) == (listed_at == OWN_TEXT)
    assert len(path.incoming_tcp.unanswered()) == calls_back
    assert connect(rig, Ack(1)).report is None


def test_a_connection_that_arrives_before_its_announcement_is_not_awaited():
    rig = Rig("ann")
    rig.path("ann").incoming_tcp.pass_all(START + 1.5)
    assert connect(rig, Ack(1, check=encode_report(PathReport(calls_back=True)))).incoming_tcp.unanswered() == []


def test_the_judge_is_lenient_with_a_new_node_and_never_waits_longer_than_a_probe():
    rig = Rig("ann")
    judges = [rig.tester.judge(rig.path("ann"), 0.0, now, 3, timeout_s) for now, timeout_s in ((2.9, 0.2), (3.0, 9.0))]
    assert [(judge.is_new_member, judge.timeout_s) for judge in judges] == [(True, 0.2), (False, 0.5)]


@pytest.mark.parametrize(
    ("results", "finding", "is_confirmed"),
    [
        ([result("size", "OPEN")], ("size", 50.0), False),
        ([result("ping", "PASSED")], ("size", 50.0), False),
        ([result("size", "PASSED")], None, False),
        ([result("size", "SKIPPED")], None, False),
        ([failed("size", since=60.0)], ("size", 50.0), True),
        ([failed("size", since=40.0)], ("size", 40.0), True),
        ([failed("ping", since=60.0), failed("loss")], ("ping", 60.0), True),
        ([failed("ping", since=60.0), result("size", "PASSED")], ("ping", 60.0), True),
        ([result("size", "OPEN"), failed("tcp", since=60.0)], ("size", 50.0), False),
        ([result("size", "PASSED"), failed("tcp", since=60.0)], ("tcp", 60.0), True),
    ],
)
def test_an_earlier_finding_stays_until_its_test_ends_or_an_earlier_test_fails(results, finding, is_confirmed):
    rig = Rig("ann")
    path = rig.find("ann", "size", since=50.0)
    rig.tester.conclude(path, results, START + 1)
    assert (path.finding and (path.finding.test, path.finding.since)) == finding
    assert path.confirmed_at == START + is_confirmed


def test_a_failure_withdraws_the_passes_of_its_own_and_later_tests_and_a_weak_pass_is_no_control():
    rig = Rig("ann")
    rig.passes("ann", "ping", "size", "tcp")
    rig.tester.conclude(rig.path("ann"), [result("loss", "PASSED", is_control=False), result("delay", "OPEN")], START)
    assert rig.find("ann", "size").passed_at == {Test.PING: START}


@pytest.mark.parametrize(
    ("outcome", "cause", "lossy_at"), [("OPEN", "loss", START), ("OPEN", "unknown", -inf), ("PASSED", "loss", -inf)]
)
def test_a_path_that_nearly_fails_for_loss_is_marked(outcome, cause, lossy_at):
    rig = Rig("ann")
    rig.tester.conclude(rig.path("ann"), [result("loss", outcome, cause=TroubleCause(cause))], START)
    assert rig.path("ann").lossy_at == lossy_at


def test_a_control_is_another_member_that_has_passed_the_same_test_since_the_finding_began():
    rig = Rig("ann", "bea")
    rig.passes("bea", "tcp")
    has_control = rig.tester.has_control
    assert has_control("ann", failed("tcp", since=START)) and rig.find("ann", "tcp").has_control
    assert not has_control("ann", failed("tcp", since=START + 0.1))
    assert not has_control("ann", failed("size")) and not has_control("bea", failed("tcp"))


def test_a_timely_probe_is_a_control_for_the_ping_and_the_delay_unless_its_member_has_failed_since():
    rig = Rig("ann", "bea", "cal")
    rig.tester.note_timely_ack("bea", 60.0)

    def controls(name="ann", since=50.0):
        return [test for test in Test if rig.tester.has_control(name, failed(test, since=since))]

    assert controls() == ["ping", "delay"] and controls(since=60.0) == controls("bea") == []
    rig.find("bea", since=60.0)
    assert controls() == ["ping", "delay"]
    rig.path("bea").finding = failed(since=61.0)
    assert controls() == []


def test_the_last_two_members_with_timely_probes_are_remembered():
    rig = Rig("ann", "bea", "cal")
    for name in ("ann", "bea", "ann", "cal"):
        rig.tester.note_timely_ack(name, 60.0)
    rig.find("cal", since=70.0)
    assert rig.tester.has_control("bea", failed(since=50.0)) and not rig.tester.has_control("ann", failed(since=50.0))


def test_results_end_with_the_first_failure():
    class Judge:
        def result(self, test):
            return failed(test) if test is Test.DELAY else result(test, "OPEN")

    assert [one.test for one in until_first_failure(Judge())] == ["ping", "loss", "delay"]


def test_a_suspect_member_is_neither_a_helper_nor_a_control_of_a_round():
    rig, out = Rig("ann", "bea", "cal"), []
    rig.memberlist.states.on_suspect(Suspect(1, "cal", "bea"), None, START, [])
    rig.tester.ping_through_helpers(rig.path("ann"), 9, START, out)
    assert [effect.to for effect in out] == [rig.peers["bea"].address]
    assert list(rig.round("ann")) == ["ann", "bea"]


def test_a_request_for_a_ping_has_the_address_of_the_member_that_is_to_be_pinged():
    rig, out = Rig("ann", "bea"), []
    rig.tester.ping_through_helpers(rig.path("ann"), 1, START, out)
    rig.tester.request_ping(rig.path("ann"), START, out)
    requests = [decode(rig.envelope.open(effect.data)[0][0]) for effect in out]
    assert [(one.node, one.target, one.port, one.source_node) for one in requests] == [
        ("ann", bytes([10, 0, 0, 1]), 7946, ""),
        ("me", bytes([10, 0, 0, 100]), 7946, "me"),
    ]


def test_paths_that_share_an_address_are_all_found():
    rig = Rig()
    paths = [rig.tester.path(name, ELSEWHERE, START) for name in ("old", "new")]
    assert rig.tester.paths_at(ELSEWHERE) == paths
