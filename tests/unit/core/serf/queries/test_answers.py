"""Tests for spreading, keeping and repeating a node's answers to queries."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.core.commands import Decline, Leave, Report, Respond, ScriptResult
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    PushPullState,
    QueryMessage,
    QueryResponse,
    encode_push_pull,
    encode_query,
)
from gossipd.core.serf.queries import answers, responder
from gossipd.core.serf.queries.answers import KEPT_MAX, KEPT_S, REPEATS_BURST, spread_s
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.core.serf.queries.repeats import COPY_MAX_S, reminder_for
from gossipd.core.serf.queries.responder import SAMPLES_BURST
from gossipd.core.wire.secure import Keyring
from tests.support.serf import SerfBench
from tests.unit.core.serf.queries.crowds import crowd

ORIGIN = ("127.1.0.0", 7946)
QUERY = QueryMessage(1, 7, bytes([127, 1, 0, 0]), 7946, "n0", "load", b"p", 10 * 10**9, flags=ACK_FLAG, results=True)
COPY = replace(QUERY, flags=ACK_FLAG | NO_BROADCAST_FLAG)
ACK = QueryResponse(1, 7, "me", ACK_FLAG)
RESULT = QueryResponse(1, 7, "me", 0, b"out", True, result=ScriptResult(0, 0.1))


def receive(bench: SerfBench, query: QueryMessage = QUERY, **fields: object) -> bool:
    return bench.receive_message(encode_query(replace(query, **fields)))


def sent(bench: SerfBench) -> list[object]:
    """Remove and return the messages that were sent to the query's origin."""
    return [message for to, message in bench.take_datagrams() if to == ORIGIN]


def delay_of_next_answer(bench: SerfBench) -> float:
    began = bench.now
    while not sent(bench):
        assert bench.now < began + 60.0
        bench.run_until(bench.serf.next_deadline())
    return bench.now - began


def delays(bench: SerfBench, count: int = 40, **fields: object) -> list[float]:
    """Return the delays of the acks to `count` queries, a second apart."""
    found = []
    for id in range(count):
        bench.run_until(bench.now + 1.0)
        receive(bench, id=id, **fields)
        found.append(delay_of_next_answer(bench))
    return found


# Spreading


@pytest.mark.parametrize(
    ("recipients", "fields", "expected_s"),
    [
        (50, {}, 0.0),
        (1000, {}, 0.19),
        (1000, {"flags": 0}, 0.09),
        (1000, {"name": "_serf_ping"}, 0.09),
        (1000, {"relay_factor": 2}, 0.59),
        (10_000, {"relay_factor": 255}, 5.0),
    ],
)
def test_the_spread_follows_the_number_of_packets(recipients, fields, expected_s):
    assert spread_s(replace(QUERY, **fields), recipients) == pytest.approx(expected_s)


def test_the_delays_of_a_large_cluster_fill_the_spread():
    found = delays(crowd(999))
    assert min(found) < 0.04 and 0.15 < max(found) <= 0.19


def test_a_short_query_is_answered_in_the_first_half_of_its_time():
    assert 0.03 < max(delays(crowd(999), timeout_ns=10**8)) <= 0.05


def test_a_query_for_a_few_names_or_one_that_came_directly_is_answered_at_once():
    assert max(delays(crowd(999), filters=encode_filters(["me", "n1"], {}))) == 0.0
    assert max(delays(crowd(999), flags=COPY.flags)) == 0.0


def test_the_spread_follows_the_share_of_members_that_pass_a_tag_filter():
    assert max(delays(crowd(999, tags={"role": "db"}), filters=encode_filters([], {"role": "db"}))) < 0.01
    assert max(delays(crowd(999, tags={"role": "web"}), filters=encode_filters([], {"role": "web"}))) > 0.15


@pytest.mark.parametrize(
    ("members", "role", "relay_factor", "is_held"),
    [(50, "web", 0, False), (51, "web", 0, True), (33, "db", 3, False), (32, "db", 3, True), (20, "db", 3, True)],
)
def test_the_recipients_are_estimated_in_a_cluster_that_is_larger_than_the_sample(members, role, relay_factor, is_held):
    bench = crowd(members - 1, tags={"role": role})
    receive(bench, filters=encode_filters([], {"role": role}), relay_factor=relay_factor)
    assert (ACK not in sent(bench)) is is_held


def test_queries_without_tag_filters_do_not_count_towards_the_limit_on_estimates():
    bench = crowd(60, tags={"role": "db"})
    for id in range(int(SAMPLES_BURST)):
        receive(bench, id=100 + id)
    receive(bench, filters=encode_filters([], {"role": "db"}))
    assert sent(bench) == [ACK]


def test_beyond_the_limit_on_estimates_all_members_are_assumed_to_pass():
    bench = crowd(999, tags={"role": "db"})
    for id in range(50):
        receive(bench, id=id, filters=encode_filters([], {"role": "db"}))
    assert len(sent(bench)) == SAMPLES_BURST


def test_all_members_are_assumed_to_pass_if_the_estimate_takes_too_much_work(monkeypatch):
    monkeypatch.setattr(responder, "SAMPLE_WORK_MAX", 10)
    assert max(delays(crowd(999, tags={"role": "db"}), filters=encode_filters([], {"role": "db"}))) > 0.15


def test_held_answers_keep_their_order():
    bench = crowd(999)
    receive(bench)
    (event,) = bench.events()
    bench.run_command(Respond(event.id, b"client"))
    bench.run_command(Report(event.token, RESULT.result, b"out"))
    assert sent(bench) == []
    bench.run_until(bench.now + 0.2)
    assert sent(bench) == [ACK, QueryResponse(1, 7, "me", 0, b"client"), RESULT]


def test_each_answer_to_a_query_is_held_for_the_same_time():
    bench = crowd(60)
    receive(bench)
    bench.run_until(bench.now + 1e-6)
    bench.run_command(Respond(1, b"client"))
    bench.run_until(bench.now + 2e-6)
    bench.run_command(Report(responder.report_token(QUERY), RESULT.result, b"out"))
    assert delay_of_next_answer(bench) > 0.0
    assert [delay_of_next_answer(bench) for _ in range(2)] == pytest.approx([1e-6, 2e-6])


def test_a_response_at_the_deadline_does_not_overtake_a_held_ack():
    bench = crowd(60)
    receive(bench)
    bench.now += 10.0  # The process was stalled, so no timer has fired.
    bench.run_command(Respond(1, b"client"))
    bench.run_until(bench.now)
    assert sent(bench) == [ACK, QueryResponse(1, 7, "me", 0, b"client")]


def test_a_held_result_is_not_lost_if_its_query_arrives_again_after_a_restart():
    bench = crowd(60)
    bench.run_command(Report(responder.report_token(QUERY), RESULT.result, b"out"))
    assert sent(bench) == []
    receive(bench)
    bench.run_until(bench.now + 0.5)
    assert sent(bench) == [RESULT, ACK]


def test_a_response_just_before_the_deadline_is_not_held_beyond_it():
    bench = crowd(999)
    receive(bench)
    bench.run_until(bench.now + 9.99)
    sent(bench)
    bench.run_command(Respond(1, b"late"))
    assert delay_of_next_answer(bench) <= 0.005


def test_a_result_after_the_deadline_is_spread_too():
    bench = crowd(999)
    receive(bench)
    (event,) = bench.events()
    first = delay_of_next_answer(bench)
    bench.run_until(bench.now + 20.0)
    bench.run_command(Report(event.token, RESULT.result, b"out"))
    assert delay_of_next_answer(bench) == pytest.approx(first) and first > 0


@pytest.mark.parametrize("end", ["leave", "flush"])
def test_nothing_is_held_once_the_node_leaves_or_stops(end):
    bench = crowd(60)
    receive(bench)
    bench.run_command(Decline(1))
    receive(bench, id=8)
    assert sent(bench) == []
    if end == "leave":
        bench.run_command(Leave())
    else:
        bench.serf.flush(bench.out)
    assert sent(bench) == [ACK, replace(ACK, no_answer=True), replace(ACK, id=8)]
    bench.run_command(Respond(1, b"bye"), 2)
    assert len(sent(bench)) == 1
    bench.run_until(bench.now + 1.0)
    assert sent(bench) == []


# Repeating


@pytest.mark.parametrize("request_", [COPY, reminder_for(QUERY)], ids=["copy", "reminder"])
def test_a_request_gets_the_latest_answers_and_runs_no_script(request_):
    bench = crowd(3)
    receive(bench)
    (event,) = bench.events()
    assert not receive(bench, request_)
    assert sent(bench) == [ACK, ACK]
    bench.run_command(Report(event.token, RESULT.result, b"out"))
    assert not receive(bench, request_)
    assert sent(bench) == [RESULT, RESULT] and bench.events() == []


def test_a_duplicate_from_gossip_is_no_request():
    bench = crowd(3)
    receive(bench)
    bench.drain_broadcasts()
    receive(bench)
    assert sent(bench) == [ACK]


def test_a_request_learns_that_no_response_will_follow_even_without_acks():
    bench = crowd(3)
    receive(bench, flags=0)
    bench.run_command(Decline(1))
    assert sent(bench) == []
    receive(bench, reminder_for(QUERY))
    assert sent(bench) == [replace(ACK, no_answer=True)]


def test_repeats_go_only_to_the_origin_without_relays_and_at_a_limited_rate():
    bench = crowd(5)
    receive(bench, relay_factor=2)
    bench.take_datagrams()
    for _ in range(1000):
        receive(bench, COPY, addr=bytes([127, 1, 0, 3]), source_node="n3", relay_factor=2)
    assert bench.take_datagrams() == int(REPEATS_BURST) * [(ORIGIN, ACK)]


def test_answers_are_kept_for_a_limited_time():
    bench = crowd(3)
    receive(bench)
    for pause_s, expected in ((10.0 + KEPT_S - 1.0, [ACK]), (2.0, [])):
        bench.run_until(bench.now + pause_s)
        sent(bench)
        receive(bench, COPY)
        assert sent(bench) == expected


def test_a_late_result_keeps_itself_and_the_response_for_a_minute_after_its_last_copy():
    bench = crowd(3, now=0.0)
    receive(bench)
    (event,) = bench.events()
    bench.run_command(Respond(event.id, b"client"))
    bench.run_until(50.0)
    bench.run_command(Report(event.token, RESULT.result, b"out"))
    for now, expected in ((117.0, [QueryResponse(1, 7, "me", 0, b"client"), RESULT]), (117.1, [])):
        bench.run_until(now)
        sent(bench)
        receive(bench, COPY)
        assert sent(bench) == expected


def test_the_query_that_has_had_no_new_answer_for_the_longest_is_dropped_first(monkeypatch):
    monkeypatch.setattr(answers, "KEPT_MAX", 2)
    bench = crowd(3)
    receive(bench, id=1)
    receive(bench, id=2)
    bench.run_command(Respond(1, b"client"))
    receive(bench, id=3)
    sent(bench)
    for id in (1, 2, 3):
        receive(bench, COPY, id=id)
    assert [answer.id for answer in sent(bench)] == [1, 3]


@pytest.mark.parametrize(("last_byte", "count"), [(99, 50), (0, 61)], ids=["no member's", "another member's"])
def test_repeats_count_towards_the_limit_for_an_address_that_no_member_has(last_byte, count):
    bench = crowd(3)
    receive(bench, source_node="stranger", addr=bytes([127, 1, 0, last_byte]))
    for _ in range(60):
        receive(bench, COPY)
    assert len(bench.take_datagrams()) == count


@pytest.mark.parametrize(("last_byte", "port", "count"), [(0, 7947, 50), (1, 7946, 61)], ids=["port", "member"])
def test_a_members_name_lifts_the_limit_only_with_the_whole_address_of_any_member(last_byte, port, count):
    bench = crowd(3)
    receive(bench, addr=bytes([127, 1, 0, last_byte]), port=port)
    for _ in range(60):
        receive(bench, COPY)
    assert len(bench.take_datagrams()) == count


def test_an_answer_without_keys_is_repeated_in_plaintext_too():
    bench = crowd(3)
    bench.memberlist.config.keys = (bytes(16),)
    bench.memberlist.config.verify_outgoing = False
    receive(bench)
    receive(bench, COPY)
    assert sent(bench) == [ACK, ACK]


def test_the_answers_to_a_limited_number_of_queries_are_kept_and_none_that_is_held_is_lost():
    bench = crowd(999)
    for number in range(KEPT_MAX + 1):
        receive(bench, ltime=1 + number // 100, id=7 + number)
    bench.events()
    assert sent(bench) == [ACK]
    receive(bench, COPY)
    assert sent(bench) == [] and bench.events() == []
    bench.run_until(bench.now + 1.0)
    assert len(sent(bench)) == KEPT_MAX


def test_a_list_of_keys_is_not_repeated_in_plaintext():
    bench = crowd(3, keyring=Keyring([bytes(16)]))
    receive(bench, name="_serf_list-keys", flags=0)
    receive(bench, reminder_for(QUERY))
    assert len(sent(bench)) == 2
    bench.memberlist.config.keys = (bytes(16),)
    bench.memberlist.config.verify_outgoing = False
    receive(bench, reminder_for(QUERY))
    assert sent(bench) == []


def test_a_reminder_neither_delivers_nor_hides_a_query_that_has_not_arrived():
    bench = crowd(3)
    assert not receive(bench, reminder_for(QUERY))
    assert bench.out == []
    assert receive(bench) and len(bench.events()) == 1


def test_a_copy_of_a_query_from_before_the_join_is_ignored():
    bench = crowd(0)
    receive(bench, COPY)
    assert bench.out == []
    bench.member_joins("n0")
    sync(bench, query_ltime=1)  # This peer has just restarted too.
    sync(bench, query_ltime=2)
    bench.run_until(bench.now + COPY_MAX_S)
    sync(bench, query_ltime=9)  # By now, no query from before the start is copied any more.
    bench.events()
    receive(bench, COPY)
    receive(bench, COPY, ltime=2)
    assert bench.take_summaries() == ["query:load@2"]


def test_a_new_process_ignores_a_copy_from_a_member_that_its_last_push_pull_did_not_know():
    bench = crowd(0)
    sync(bench, query_ltime=1)
    bench.run_until(bench.now + 1.0)
    bench.member_joins("n0")
    bench.events()
    receive(bench, COPY)
    assert bench.events() == []
    sync(bench, query_ltime=1)
    receive(bench, COPY)
    assert bench.take_summaries() == ["query:load@1"]


@pytest.mark.parametrize(("age_ms", "events"), [(3999, ["query:load@1"]), (4000, []), (0, [])])
def test_a_new_process_runs_a_split_query_that_began_over_a_second_after_its_start(age_ms, events):
    bench = crowd(0)
    bench.run_until(bench.now + 5.0)
    bench.member_joins("n0")
    bench.events()
    receive(bench, COPY, age_ms=age_ms)
    assert bench.take_summaries() == events


def sync(bench, query_ltime):
    state = PushPullState(1, {}, [], 1, query_ltime)
    bench.serf.merge_remote_state(encode_push_pull(state), True, bench.now, bench.out)


def test_a_result_that_was_reported_after_a_restart_is_repeated():
    before, after = crowd(3), crowd(3)
    receive(before)
    after.run_command(Report(before.events()[0].token, RESULT.result, b"out"))
    receive(after, COPY)
    assert sent(after) == [RESULT, RESULT] and after.events() == []


@pytest.mark.parametrize(("last_byte", "burst", "per_s"), [(0, 200, 200), (99, 49, 10)], ids=["member", "stranger"])
def test_the_limits_on_repeats_recover_at_their_rates(last_byte, burst, per_s):
    bench = crowd(1)
    receive(bench, addr=bytes([127, 1, 0, last_byte]))
    bench.out.clear()
    for count in (burst, per_s // 2):
        for _ in range(count + 2):
            receive(bench, COPY)
        assert len(bench.take_datagrams()) == count
        bench.now += 0.5


def test_a_token_has_neither_the_content_nor_the_filters_nor_the_age_of_its_query():
    query = replace(QUERY, filters=encode_filters(["me"], {}), body=b"reference", age_ms=5)
    assert responder.report_token(query) == encode_query(replace(QUERY, payload=None))


def test_a_response_is_repeated_before_the_result_even_if_it_came_later():
    bench = crowd(1)
    receive(bench)
    bench.run_command(Report(bench.events()[0].token, RESULT.result, b"out"))
    bench.run_command(Respond(1, b"client"))
    sent(bench)
    receive(bench, COPY)
    assert [answer.payload for answer in sent(bench)] == [b"client", b"out"]


def test_an_answer_is_held_for_half_of_the_remaining_time_at_most():
    assert 0.0003 < max(delays(crowd(60), timeout_ns=10**6)) <= 0.0005
