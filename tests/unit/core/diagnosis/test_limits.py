"""The messages of path tests, and the limits on what peers can make the diagnosis store or send."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.diagnosis.evidence.hints import HINT_BYTES_MAX, HINTS_MAX, HOP_S, KEPT_INTERVALS, TROUBLES_MAX, Hints
from gossipd.core.diagnosis.evidence.signs import SENDERS_MAX, Signs
from gossipd.core.diagnosis.paths import messages
from gossipd.core.diagnosis.paths.messages import REASON_BYTES_MAX, Hint, PathReport, Request
from gossipd.core.diagnosis.paths.responder import CALL_BACKS_AT_ONCE, PathResponder
from gossipd.core.diagnosis.paths.tester import AWAITED_MAX, PATHS_MAX, Tester
from gossipd.core.effects import OpenExchange
from gossipd.core.swim.claim_verification import UNANSWERED_MAX
from gossipd.core.wire.codec import encode, pack
from gossipd.core.wire.messages import Ack, Alive, Ping
from gossipd.errors import WireError
from gossipd.model.health.troubles import TroubleCause
from tests.support.swim import NON_MEMBER, Bench

FAILING = Hint("bea", TroubleCause.HANDLER, "it fails", 5, 0)


def responder_of(bench: Bench) -> PathResponder:
    def add_troubles(report, asker, now):
        report.troubles = (FAILING,)

    return PathResponder(bench.memberlist, Signs(bench.states), Random(1), add_troubles)


def test_a_report_survives_the_wire():
    report = PathReport(
        "fd00::1", "[fd00::2]:7946", 1.5, True, True, True, (FAILING,), (Hint("c\udcff", None),), "fd00::3"
    )
    assert messages.decode_report(messages.encode_report(report, b"padding")) == report


def test_a_reason_is_cut_between_characters_and_a_new_cause_is_unknown():
    (hint,) = messages.decode_hints(pack({b"Hints": ["bea", "gremlins", "a" + "é" * REASON_BYTES_MAX, -1, 2**63]}))
    assert hint == Hint("bea", TroubleCause.UNKNOWN, "a" + "é" * 99, 0, messages.SECONDS_MAX)


@pytest.mark.parametrize(
    "values", [["bea"], ["bea", "disk", "x", "1", 0], [1, 2, 3, 4, 5], ["b" * 513, "", "", 0, 0], 7]
)
def test_malformed_hints_are_rejected(values):
    with pytest.raises(WireError):
        messages.decode_hints(pack({b"Hints": values}))


def test_a_hint_that_nobody_confirms_expires_however_often_it_is_passed_on():
    bench = Bench()
    bench.add("bea")
    hints = Hints(bench.states, Random(1))
    hints.on_received([FAILING], 0.0)
    for second in range(KEPT_INTERVALS - HOP_S):
        hints.expire(float(second))
        hints.on_received(messages.decode_hints(hints.encode_sample(second + 0.9)), second + 1.89)
        assert hints.troubles_of_others()
    hints.expire(float(KEPT_INTERVALS))
    assert not hints and hints.encode_sample(KEPT_INTERVALS) == b""


def test_an_old_copy_does_not_bring_back_a_trouble_that_has_ended():
    bench = Bench()
    bench.add("bea")
    hints = Hints(bench.states, Random(1))
    hints.on_received([FAILING], 0.0)
    hints.replace_troubles("bea", [], 5.0)
    hints.on_received([FAILING._replace(age_s=2)], 6.0)
    assert hints.troubles_of_others() == []


def test_hints_are_limited_in_number_and_size_and_need_a_member():
    bench = Bench()
    names = [f"web{number}" for number in range(30)]
    bench.add(*names)
    hints = Hints(bench.states, Random(1))
    hints.on_received([FAILING._replace(name=name) for name in ("nobody", bench.config.name)], 0.0)
    assert hints.names() == []
    hints.replace_troubles("web0", [Hint("", cause, "x") for cause in TroubleCause], 0.0)
    assert len(hints.troubles_of_others()) == TROUBLES_MAX
    hints.on_received([Hint(name, cause, "x" * 150) for name in names for cause in TroubleCause], 1.0)
    assert len(hints.troubles_of_others()) == 2 * HINTS_MAX - 1 and len(hints.encode_sample(1.0)) <= HINT_BYTES_MAX


@pytest.mark.parametrize("padding", [0, 100, 300, 1300, 60000])
def test_the_ack_of_a_padded_ping_is_never_larger_than_the_ping_or_a_packet(padding):
    bench = Bench()
    (bea,) = bench.add("bea")
    ping = Ping(7, bench.config.name, source_node="bea", check=messages.encode_request(Request(padding=bytes(padding))))
    out = []
    responder_of(bench).on_padded_ping(ping, bea.address, 1.0, out)
    (packet,) = out
    limit = min(len(encode(ping)), bench.config.packet_bytes)
    assert len(packet.data) <= limit and (padding < 300 or len(packet.data) > limit - 10)


def test_only_members_get_a_tcp_ping_or_learn_of_troubles_and_only_at_a_limited_rate():
    bench = Bench()
    (bea,) = bench.add("bea")
    responder = responder_of(bench)
    out = []

    def ask(name: str) -> PathReport:
        ping = Ping(7, bench.config.name, source_node=name, check=messages.encode_request(Request(call_back=True)))
        return messages.decode_report(responder.on_tcp_ping(ping, NON_MEMBER, 0.0, out))

    report = ask("nobody")
    assert (report.listed_at, report.troubles, report.calls_back, out) == ("", (), False, [])
    reports = [ask("bea") for _ in range(CALL_BACKS_AT_ONCE + 1)]
    assert [(type(effect), effect.to) for effect in out] == [(OpenExchange, bea.address)] * CALL_BACKS_AT_ONCE
    assert reports[0].troubles == (FAILING,) and reports[-1].is_behind and not reports[-1].calls_back


def test_signs_of_forged_senders_displace_only_the_oldest():
    signs = Signs(Bench().states)
    for number in range(SENDERS_MAX + 1):
        signs.note_sender(f"n{number}", NON_MEMBER, float(number))
    assert signs.by_name("n0").host == "" and signs.by_name(f"n{SENDERS_MAX // 2}").host == NON_MEMBER[0]


def test_a_packet_from_an_address_is_no_sign_of_life_if_another_member_or_this_node_has_sent_it():
    bench = Bench()
    (bea,) = bench.add("bea")
    signs = Signs(bench.states)
    for address in (bea.address, NON_MEMBER):
        signs.note_packet(address, 1.0)
    assert (signs.latest("bea", bea.address).at, signs.latest("cal", NON_MEMBER).at) == (1.0, 1.0)
    signs.note_echo(NON_MEMBER, 1.0)
    assert (signs.latest("cal", bea.address).host, signs.latest("cal", NON_MEMBER).host) == ("", "")


def test_paths_and_awaited_acks_are_limited():
    bench = Bench()
    tester = Tester(bench.memberlist, Signs(bench.states), Hints(bench.states, Random(1)), Random(1))
    for number in range(PATHS_MAX + 1):
        path = tester.path(f"n{number}", NON_MEMBER, float(number))
    assert len(tester.paths) == PATHS_MAX == 64 and "n0" not in tester.paths
    for _ in range(AWAITED_MAX + 1):
        tester.ping(path, 100.0, bench.out)
    first, second, *_ = bench.sent(Ping, NON_MEMBER)
    assert not tester.on_ack(Ack(first.seq), 101.0) and tester.on_ack(Ack(second.seq), 101.0)


def test_only_so_many_nodes_without_an_ack_are_remembered():
    bench = Bench(probe_interval_s=0)
    for number in range(UNANSWERED_MAX + 1):
        alive = Alive(1, f"n{number}", pack_ip("192.0.2.77"), 1000 + number, b"", bench.config.versions)
        bench.memberlist.claim_verifier.on_alive(alive, NON_MEMBER, 0.0, bench.out)
    for step in range(1, 10):
        bench.prober.advance(0.5 * step, bench.out)
    assert len(bench.memberlist.claim_verifier.unanswered) == UNANSWERED_MAX


@pytest.mark.parametrize("flag", ["calls_back", "is_behind", "is_stalling"])
def test_each_flag_of_a_report_travels_on_its_own(flag):
    report = PathReport(**{flag: True})
    assert messages.decode_report(messages.encode_report(report)) == report


def test_the_keys_of_requests_reports_and_hints_are_those_that_other_versions_read():
    report = PathReport("a", "b", 1.5, True, False, True, (FAILING,), (Hint("cal", None, age_s=2.9),), "10.0.0.3")
    assert messages.encode_report(report, b"pad") == pack(
        {
            "Behind": False,
            "CallsBack": True,
            "Clock": 0,
            "ListedAt": "b",
            "Namesake": bytes([10, 0, 0, 3]),
            "Padding": b"pad",
            "PingedAgoMs": 1500,
            "SeenFrom": "a",
            "Signed": False,
            "Stalling": True,
            "Troubles": ["bea", "handler", "it fails", 5, 0],
            "Unreached": ["cal", "", "", 0, 2],
        }
    )
    assert messages.encode_request(Request(True, b"pad")) == pack({"CallBack": True, "Padding": b"pad"})
    longest = Hint("n" * 512, None, "r" * 200, 2**31)
    data = messages.encode_hints([longest._replace(reason="r" * 201, lasted_s=2**32)])
    assert data == pack({"Hints": [longest.name, "", longest.reason, 2**31, 0]})
    assert messages.decode_hints(data) == [longest]


@pytest.mark.parametrize("field", ["seen_from", "listed_at"])
def test_an_address_in_a_report_has_at_most_80_bytes(field):
    longest = PathReport(**{field: "x" * 80})
    assert messages.decode_report(messages.encode_report(longest)) == longest
    with pytest.raises(WireError):
        messages.decode_report(messages.encode_report(PathReport(**{field: "x" * 81})))
