"""`Diagnosis` as a whole: what it observes of a node's traffic, whom it tests, and what it tells other members."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.diagnosis.paths.messages import (
    Hint,
    PathReport,
    Request,
    decode_hints,
    decode_report,
    encode_hints,
    encode_request,
)
from gossipd.core.diagnosis.paths.path import Trial
from gossipd.core.failures import ExchangeFailure
from gossipd.core.serf.members.departures import Departure, Stage
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.swim.table import Status
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import Ack, Err, Nack, Ping, PushPull, Suspect
from gossipd.core.wire.reasons import CLOSED, DECRYPT_FAILED, NO_KEY, RESET, WRONG_LABEL
from gossipd.errors import CommandError, WireError
from gossipd.model.health.troubles import Trouble, TroubleCause
from tests.support.swim import alive
from tests.unit.core.diagnosis.rig import ELSEWHERE, OWN, OWN_TEXT, REFUSED, START, Rig

ANN = ("10.0.0.1", 7946)
MANY = [f"n{number}" for number in range(12)]
FULL = Hint("ann", TroubleCause.DISK, "full")


def receive(rig, message, source=ANN):
    return rig.node.receive_datagram(encode(message), source, rig.now)


def report_for(rig, asker, call_back=False):
    ping = Ping(1, "me", source_node=asker, check=encode_request(Request(call_back)))
    reply, _ = rig.node.receive_stream(ping, ANN, rig.now)
    return decode_report(decode(reply).check)


def hints_sent(rig):
    """Return the hints that travel with an ack."""
    (packet,) = receive(rig, Ping(1, "me"), ELSEWHERE)
    messages = [decode(part) for part in rig.envelope.open(packet.data)[0] if part[0] == encode(Nack(0))[0]]
    return {(hint.name, hint.cause) for nack in messages for hint in decode_hints(nack.hints)}


# Starting


def test_a_node_asks_its_first_member_for_a_ping_at_once_and_is_starting_until_it_arrives():
    rig = Rig()
    rig.tick()
    assert (rig.troubles(), rig.diagnosis.next_deadline()) == ([], inf)
    rig.add("ann")
    assert (rig.troubles(), rig.diagnosis.next_deadline()) == (["starting"], 0.0)
    rig.run_until(START + 0.1)
    assert rig.sent("ann", "request") == [0.0] and rig.troubles() == [] and rig.node.is_confirmed


def test_a_node_that_no_member_reaches_asks_for_three_seconds_and_then_runs_all_tests():
    rig = Rig()
    rig.add("ann").pings_back = False
    rig.tick_for(3)
    assert rig.sent("ann", "request") == [0, 1, 2] and rig.sent("ann", "padded") == []
    rig.tick_for(90)
    assert rig.sent("ann", "padded")[0] == 3.001 and rig.troubles() == ["unreachable"]


def test_a_new_node_that_every_report_omits_is_starting_for_a_limited_time():
    rig = Rig("ann", "bea")
    rig.tester.first_contact = START - 17.9
    assert rig.troubles() == []
    rig.path("ann").report = PathReport()
    assert rig.troubles() == ["starting"]
    rig.path("bea").report = PathReport(listed_at=OWN_TEXT)
    assert rig.troubles() == []
    rig.path("bea").report = None
    rig.tester.first_contact = START - 18
    assert rig.troubles() == []


@pytest.mark.parametrize(
    ("target", "sender", "is_confirmed"),
    [("me", "ann", True), ("", "ann", False), ("me", "bea", False), ("me", "me", False), ("me", "stranger", False)],
)
def test_only_a_live_members_ping_that_names_this_node_confirms_it(target, sender, is_confirmed):
    rig = Rig("ann", "bea")
    rig.fail("bea")
    rig.diagnosis.is_confirmed = False
    receive(rig, Ping(1, target, source_node=sender))
    assert rig.node.is_confirmed == is_confirmed and rig.signs.pinged_at(sender) == START


def test_a_move_discards_all_observations():
    rig = Rig("ann")
    rig.find("ann", "tcp", "tcp")
    rig.node.move(pack_ip("10.0.0.101"), 7946, START)
    assert (rig.troubles(), rig.tester.paths, rig.diagnosis.next_deadline()) == (["starting"], {}, 0.0)


# Ticks and hints


def test_an_idle_node_skips_ticks_and_reads_its_own_troubles_rarely():
    rig, reads = Rig("ann", background_checks=False), []
    rig.node.share_troubles(lambda: reads.append(rig.now - START) or [])
    rig.tick_for(21)
    assert reads == [0, 10, 20] and rig.signs.now == START + 20


def test_received_hints_are_passed_on_from_the_next_tick_until_they_expire():
    rig = Rig("ann", background_checks=False)
    rig.tick_for(1)
    receive(rig, Nack(0, hints=encode_hints([FULL])))
    rig.tick_for(59)
    assert hints_sent(rig) == {("ann", "disk")} and rig.troubles() == ["disk ann"]
    rig.tick()
    assert hints_sent(rig) == set() and rig.troubles() == []


def test_own_troubles_and_members_with_findings_become_hints():
    rig = Rig("ann", "bea")
    rig.node.share_troubles(lambda: [Trouble(TroubleCause.DISK, (), 1.0, "full")])
    rig.passes("bea", "tcp")
    rig.find("ann", "tcp", "tcp")
    rig.tick()
    assert hints_sent(rig) == {("me", "disk"), ("ann", None)}


def test_a_node_that_is_behind_says_so_at_once():
    rig = Rig("ann")
    rig.tick_for(1)
    rig.history.late_timers = 3
    rig.tick()
    assert hints_sent(rig) == {("me", "own overload")}


@pytest.mark.parametrize(
    ("change", "is_tested"),
    [
        (lambda rig: None, True),
        (lambda rig: setattr(rig.config, "background_checks", False), False),
        (lambda rig: setattr(rig.node.serf.roster, "leaving", True), False),
        (lambda rig: setattr(rig.history, "late_timers", 1), False),
        (lambda rig: rig.ask(), False),
    ],
    ids=["usual", "turned off", "leaving", "late", "round"],
)
def test_background_tests_pause_when_they_could_do_harm(change, is_tested):
    rig = Rig("ann")
    rig.end_probe("ann", ProbeResult.RELAYED)
    change(rig)
    rig.run_until(START)
    rig.trials.clear()
    rig.now += 1
    rig.tick()
    current = rig.diagnosis._rounds._round
    assert bool(current and not current.commands) == is_tested


# Probes


@pytest.mark.parametrize("result", ProbeResult)
def test_only_a_probe_that_shows_a_lost_ping_starts_tests_and_it_ends_the_idle_time(result):
    rig = Rig("ann")
    rig.tick_for(1)
    rig.end_probe("ann", result)
    rig.tick_for(7)
    was_lost = result.value in ("relayed", "tcp only", "udp refused", "key mismatch", "blocked")
    assert rig.sent("ann", "ping") == ([1, 1.001] if was_lost else [])


def test_a_member_that_is_not_watched_is_tested_after_three_such_probes_in_a_row():
    rig = Rig(*"abcdefg")
    for result in (ProbeResult.RELAYED, ProbeResult.ACKED, ProbeResult.RELAYED, ProbeResult.RELAYED):
        rig.end_probe("b", result)
    rig.tick_for(1)
    assert rig.tested() == []
    rig.end_probe("b", ProbeResult.RELAYED)
    rig.tick_for(1)
    assert rig.tested() == ["a", "b", "e", "g"]


@pytest.mark.parametrize(
    ("late_timers", "stall_end", "expected"), [(0, 0.0, ["slow ann"]), (3, 0.0, []), (0, 200.0, [])]
)
def test_late_probes_show_a_slow_path_unless_this_process_is_late_itself(late_timers, stall_end, expected):
    rig = Rig("ann")
    rig.history.late_timers = late_timers
    rig.history.stall_ends.append(stall_end)
    for _ in range(3):
        rig.now += 1
        rig.end_probe("ann", ProbeResult.LATE, rtt_s=0.7)
    assert rig.troubles() == expected


@pytest.mark.parametrize(("test", "is_ended"), [("ping", True), ("delay", True), ("tcp", False)])
def test_a_timely_probe_ends_a_finding_of_the_ping_or_the_delay_and_is_a_control(test, is_ended):
    rig = Rig("ann", "bea")
    path = rig.find("ann", test)
    rig.now += 1
    rig.end_probe("ann", ProbeResult.ACKED)
    assert (path.finding is None) == is_ended and rig.find("bea", since=START).has_control


def test_a_probe_counts_as_a_ping_only_if_it_ends_a_run_of_lost_ones():
    rig = Rig("ann", "bea")
    path = rig.path("ann")
    path.pings.add(Trial(START - 1))
    for name in ("ann", "ann", "bea"):
        rig.end_probe(name, ProbeResult.ACKED)
    assert (len(path.pings.all), len(path.round_trips), list(rig.tester.paths)) == (2, 2, ["ann"])


def test_a_probe_with_a_lost_ping_confirms_a_finding():
    rig = Rig("ann")
    path = rig.find("ann", cause="udp there")
    rig.now += 5
    rig.end_probe("ann", ProbeResult.TCP_ONLY)
    assert path.confirmed_at == rig.now


# Commands


@pytest.mark.parametrize(
    ("names", "message"),
    [(["me"], "is this node"), (["nobody"], "no member named"), (["n0"], "has left"), (MANY[1:10], "at most 8")],
)
def test_a_command_for_the_wrong_members_is_rejected(names, message):
    rig = Rig(*MANY)
    rig.leave("n0")
    with pytest.raises(CommandError, match=message):
        rig.ask(*names)


def targets(rig, *names):
    return [name for name, _ in rig.diagnosis._choose_targets(names, rig.now)]


def test_named_members_are_tested_once_each_and_with_two_controls():
    rig = Rig(*MANY)
    rig.fail("n0")
    tested = list(rig.round(*MANY[:8], "n0"))
    assert tested[:8] == MANY[:8] and len(tested) == 10
    assert len(targets(rig, "n1")) == 3


def test_a_healthy_round_tests_six_members_but_none_that_restarts_or_has_left():
    assert len(targets(Rig(*MANY))) == 6
    rig = Rig("ann", "bea", "cal")
    rig.find("ann")
    rig.find("bea")
    rig.leave("ann")
    rig.member("bea").back_by = START + 0.1
    rig.member("cal").back_by = START
    assert targets(rig) == ["cal"] and targets(rig, "bea") == ["bea", "cal"]


def test_the_most_unusual_nodes_are_tested_first_up_to_a_limit():
    rig = Rig(*MANY)
    for name in ("n0", "n1", "n2"):
        rig.fail(name)
    rig.hints.add(FULL._replace(name="n3"), START)
    rig.history.add("n4", ProbeResult.LATE, START)
    rig.memberlist.states.on_suspect(Suspect(1, "n5", "n11"), None, START, [])
    rig.hints.add(Hint("n6", None), START)
    rig.find("n7").confirmed_at = START
    rig.find("n8").confirmed_at = START - 1
    rig.memberlist.claim_verifier.unanswered["new"] = ELSEWHERE, START - 1
    rig.signs.note_sender("new", ELSEWHERE, START)
    chosen = targets(rig)
    assert chosen[:8] == ["new", "n8", "n7", "n6", "n5", "n4", "n3", "n2"]
    assert len(chosen) == 10 and set(chosen[8:]) < {"n9", "n10", "n11"}


# Reports


def test_a_report_has_the_first_trouble_of_three_causes_with_harmless_ones_last():
    rig = Rig("ann")
    causes = ["restart", "disk", "disk", "handler", "name"]
    own = [Trouble(TroubleCause(cause), (), START - 7, str(number)) for number, cause in enumerate(causes)]
    rig.node.share_troubles(lambda: own)
    first = (Hint("", "disk", "1", 7), Hint("", "handler", "3", 7), Hint("", "name", "4", 7))
    assert report_for(rig, "ann").troubles == first
    own.clear()
    rig.now += 0.9
    assert report_for(rig, "ann").troubles == first
    rig.now = START + 1
    assert report_for(rig, "ann").troubles == ()


def test_a_report_describes_the_asker_and_this_process():
    rig = Rig("ann", "bea", "cal")
    rig.signs.note_ping("ann", ANN, START - 2)
    rig.passes("cal", "ping")
    rig.find("bea", cause="udp there")
    expected = PathReport(ANN[0], "10.0.0.1:7946", 2.0, calls_back=True, unreached=(Hint("bea", "udp there"),))
    assert report_for(rig, "ann", call_back=True) == expected and not report_for(rig, "ann").calls_back
    rig.history.late_timers = 3
    rig.history.stall_ends.extend([START, START])
    report = report_for(rig, "ann", call_back=True)
    assert (report.is_behind, report.is_stalling, report.calls_back) == (True, True, False)


def test_neither_a_failed_member_nor_a_node_without_tcp_pings_is_called_back():
    rig = Rig("ann")
    rig.fail("ann")
    report = report_for(rig, "ann", call_back=True)
    assert (report.listed_at, report.calls_back) == ("", False)
    assert not report_for(Rig("ann", tcp_pings=False), "ann", call_back=True).calls_back


def test_a_node_that_many_ask_for_connections_is_behind_until_it_can_open_another():
    rig = Rig("ann")
    assert sum(report_for(rig, "ann", call_back=True).calls_back for _ in range(21)) == 20
    rig.now += 0.49
    assert report_for(rig, "ann").is_behind
    rig.now = START + 0.5
    report = report_for(rig, "ann", call_back=True)
    assert (report.is_behind, report.calls_back) == (False, True)


@pytest.mark.parametrize(("listed_at", "expected"), [(OWN_TEXT, ["disk ann"]), ("", [])])
def test_only_the_report_of_a_member_that_lists_this_node_has_its_troubles(listed_at, expected):
    rig = Rig("ann", "bea")
    rig.peers["ann"].report = PathReport(OWN[0], listed_at, troubles=(FULL,))
    rig.round()
    assert [one for one in rig.troubles() if one.startswith("disk")] == expected


def test_what_members_report_about_this_node_counts_for_a_limited_time():
    rig = Rig("ann", "bea", "cal")
    for name, report in (("ann", PathReport("10.7.7.7", namesake_host="10.8.8.8")), ("bea", PathReport())):
        rig.path(name).report, rig.path(name).report_at = report, START
    rig.path("cal")
    rig.now += 14.9
    assert rig.troubles() == ["name me"]
    rig.now = START + 15
    assert rig.troubles() == []
    assert (rig.node.observed_hosts(START + 59.9), rig.node.observed_hosts(START + 60)) == (["10.7.7.7"], [])


def test_a_claim_to_a_name_counts_once_its_host_shows_life_and_until_the_member_has_moved_there():
    rig = Rig("ann", "bea")
    rig.memberlist.states.on_alive(alive("ann", 5, addr=pack_ip(ELSEWHERE[0])), None, START, [])
    assert rig.troubles() == []
    rig.signs.note_packet(ELSEWHERE, START)
    rig.member("ann").since = START
    assert rig.troubles() == ["name ann"]
    rig.member("ann").since = 0.0
    assert (report_for(rig, "ann").namesake_host, report_for(rig, "bea").namesake_host) == (ELSEWHERE[0], "")
    rig.member("ann").move(pack_ip(ELSEWHERE[0]), 7946)
    assert report_for(rig, "ann").namesake_host == ELSEWHERE[0]
    rig.member("ann").since = START
    assert report_for(rig, "ann").namesake_host == ""


# Other traffic


@pytest.mark.parametrize(
    ("target", "sender", "leads_back"), [("ann", "me", True), ("ann", "bea", False), ("", "me", False)]
)
def test_this_nodes_own_ping_for_another_member_shows_that_the_address_leads_back(target, sender, leads_back):
    rig = Rig("ann")
    receive(rig, Ping(1, target, source_node=sender))
    assert rig.signs.leads_back(ANN) == leads_back


def test_a_failed_member_that_probes_this_node_is_known_to_run():
    rig = Rig("ann", "bea")
    rig.fail("ann")
    assert rig.troubles() == ["down ann"]
    receive(rig, Ping(1, "me", source_node="ann"))
    assert rig.troubles() == ["unreachable ann"]


@pytest.mark.parametrize(
    ("message", "is_named", "is_reached"),
    [
        (Ping(1, "me", source_node="ann"), True, True),
        (Ping(1, "bea", source_node="ann"), True, False),
        (PushPull(False, [], b"", sender="ann"), True, False),
        (Ack(1), False, False),
    ],
)
def test_a_stream_is_a_sign_of_life_and_a_ping_for_this_node_shows_that_tcp_arrives(message, is_named, is_reached):
    rig = Rig("ann")
    path = rig.path("ann")
    rig.diagnosis.on_stream(message, ELSEWHERE, START)
    assert rig.signs.has_heard_host(ELSEWHERE[0], START)
    assert (rig.signs.by_name("ann").at == START, path.incoming_tcp.passed_since(START)) == (is_named, is_reached)


def test_errors_of_the_socket_are_recorded_for_the_paths_to_their_address():
    rig = Rig("ann", "bea")
    paths = rig.path("ann"), rig.tester.path("former", ANN, START), rig.path("bea")
    rig.node.port_refused(ANN, 101.0)
    rig.node.send_failed(ANN, "EPERM", 102.0)
    observed = [(path.refused_at, path.send_error, path.send_error_at) for path in paths]
    assert observed == [(101.0, "EPERM", 102.0), (101.0, "EPERM", 102.0), (-inf, "", -inf)]


def test_a_missing_member_is_not_to_be_forgotten_for_a_minute_after_a_sign_of_life():
    rig = Rig("ann")
    rig.node.serf.roster.departures.put(Departure("old", Stage.MISSING, ELSEWHERE, b"", 5.0, inf))
    rig.signs.note_packet(ELSEWHERE, START)
    troubles = [trouble for now in (START + 59.9, START + 60) for trouble in rig.node.troubles({}, now)]
    assert [(one.cause, one.since, one.advice_parts[-1].text) for one in troubles] == [
        ("missing", 5.0, "gossipctl status"),
        ("missing", 5.0, "gossipctl forget old"),
    ]


# Keys


@pytest.mark.parametrize(
    ("reason", "is_sign", "expected"),
    [(NO_KEY, True, ["stranger 10.9.9.9"]), ("garbage", True, []), (CLOSED, False, []), (RESET, False, [])],
)
def test_a_host_whose_stream_is_rejected_for_its_key_is_a_stranger(reason, is_sign, expected):
    rig = Rig("ann")
    rig.node.stream_failed(WireError(reason), ELSEWHERE)
    assert (rig.signs.has_heard_host(ELSEWHERE[0], START, reason), rig.troubles()) == (is_sign, expected)


def test_only_a_packet_that_no_key_decrypts_makes_a_stranger():
    for keys, expected in (((), []), ((bytes(16),), ["stranger 10.9.9.9"])):
        rig = Rig("ann", keys=keys)
        rig.node.receive_datagram(b"\x01" + Random(1).randbytes(60), ELSEWHERE, START)
        assert rig.troubles() == expected and rig.signs.latest("new", ELSEWHERE).rejection
        rig.now += 60
        assert rig.troubles() == []


def dial(rig, reply, failure):
    rig.memberlist.exchanges.open(ELSEWHERE, b"", inf, "sync", lambda *result: None, out := [])
    rig.node.exchange_done(out[0].id, reply, failure, rig.now)


@pytest.mark.parametrize(
    ("reply", "failure", "expected"),
    [
        (None, ExchangeFailure.bad_reply(WireError(DECRYPT_FAILED)), ["own key"]),
        (Err(DECRYPT_FAILED), None, ["own key"]),
        (Err("busy"), None, []),
        (None, REFUSED, []),
    ],
)
def test_a_lone_node_that_dials_a_host_with_another_key_has_the_wrong_one(reply, failure, expected):
    rig = Rig()
    dial(rig, reply, failure)
    assert rig.troubles() == expected and rig.signs.has_heard_host(ELSEWHERE[0], START) == bool(reply)


def test_another_label_is_not_taken_for_another_key():
    rig = Rig(label="shop")
    dial(rig, Err(DECRYPT_FAILED), None)
    assert (
        rig.node.troubles({}, START)[0].reason == "encryption key or encryption.label does not match that of 10.9.9.9"
    )
    rig.diagnosis.on_packet_rejected(ELSEWHERE, WRONG_LABEL, START)
    assert rig.troubles() == []


def test_a_member_that_has_joined_with_the_right_key_is_not_blamed_for_its_old_one_when_it_fails():
    rig = Rig("ann")
    rig.node.stream_failed(WireError(NO_KEY), ELSEWHERE)
    rig.now += 1
    rig.add("new", ELSEWHERE)
    rig.tick_for(1)
    rig.fail("new")
    assert rig.troubles() == ["down new"]


def test_a_program_can_add_mismatches_of_its_own():
    (trouble,) = Rig("ann").node.troubles({"10.7.7.7": (90.0, False)}, START)
    assert (trouble.cause, trouble.members, trouble.since) == ("stranger", ("10.7.7.7",), 90.0)


@pytest.mark.parametrize("respond", ["ack", "ping", "stream"])
def test_the_last_response_that_a_round_awaits_brings_its_next_step_forward(respond):
    rig = Rig("ann")
    rig.ask()
    rig.diagnosis.advance(START, out := [])
    ping = decode(rig.envelope.open(out[-1].data)[0][0])
    assert rig.diagnosis.next_deadline() == START + 0.02 and not rig.diagnosis.on_ack(Ack(ping.seq + 1), START)
    if respond == "ack":
        assert rig.diagnosis.on_ack(Ack(ping.seq), START)
    else:
        rig.tester.on_ack(Ack(ping.seq), START)
        observe = rig.diagnosis.on_ping if respond == "ping" else rig.diagnosis.on_stream
        observe(Ping(1, "me", source_node="ann"), ANN, START)
    assert rig.diagnosis.next_deadline() == START


def test_a_connection_in_return_has_two_seconds():
    ping = Ping(1, "me", source_node="ann", check=encode_request(Request(call_back=True)))
    _, (exchange,) = Rig("ann").node.receive_stream(ping, ELSEWHERE, START)
    back = decode(exchange.request)
    assert (exchange.to, exchange.deadline, back.node, back.source_node) == (ANN, START + 2, "ann", "me")


def test_names_of_nodes_that_are_no_longer_members_are_ignored():
    rig = Rig("ann")
    rig.history.add("gone", ProbeResult.LATE, START)
    assert targets(rig) == ["ann"]


@pytest.mark.parametrize("members", [["ann"], []])
def test_a_node_that_is_confirmed_or_alone_works_only_on_every_tenth_tick(members):
    rig, worked = Rig(*members), []
    rig.diagnosis._background.advance = lambda now: None
    rig.hints.expire = lambda now: worked.append(now - START)
    rig.tick_for(21)
    assert worked == [0, 10, 20]


def test_a_new_node_stops_asking_for_pings_once_one_has_arrived():
    rig = Rig()
    rig.add("ann")
    rig.tick_for(3)
    assert set(rig.sent("ann", "request")) == {0.0}


def test_regaining_the_same_address_discards_no_observation():
    rig = Rig("ann")
    path = rig.find("ann", "tcp", "tcp")
    rig.node.move(pack_ip(OWN[0]), OWN[1], START)
    assert rig.node.is_confirmed and rig.tester.paths == {"ann": path}


def test_a_member_that_is_leaving_is_not_tested_but_one_that_has_failed_is():
    rig = Rig("ann", "bea", "cal")
    rig.find("ann")
    rig.member("ann").status = Status.LEAVING
    rig.fail("bea")
    assert targets(rig) == ["bea", "cal"]


def test_the_member_whose_probe_has_failed_last_is_tested_first():
    rig = Rig("ann", "bea")
    for name in ("ann", "bea"):
        rig.history.add(name, ProbeResult.LATE, START)
    assert targets(rig) == ["bea", "ann"]


@pytest.mark.parametrize(("source", "is_trouble"), [(ELSEWHERE, False), (ANN, True)])
def test_only_a_wrong_label_from_the_same_host_explains_a_key_mismatch_and_only_for_a_minute(source, is_trouble):
    rig = Rig("ann")
    rig.diagnosis.on_packet_rejected(source, WRONG_LABEL, START)
    foreign = {ELSEWHERE[0]: (START, False)}
    assert [bool(rig.node.troubles(foreign, START + age_s)) for age_s in (60, 60.1)] == [is_trouble, True]


def test_a_member_whose_address_leads_to_this_node_loses_its_name_to_a_claim_from_elsewhere():
    rig = Rig("ann")
    rig.node.set_listening_check(lambda address: address in (OWN, ANN))
    rig.add("ann", ELSEWHERE, incarnation=2)
    assert rig.member("ann").address == ELSEWHERE
