"""Tests for sending queries, responding to them, and relaying and collecting responses."""

from __future__ import annotations

import re
from random import Random

import pytest

from gossipd.core.commands import Decline, QueryAnswer, QueryOutcome, Report, Respond, ScriptResult, StartQuery
from gossipd.core.effects import PartialResult, Reply, SendDatagram
from gossipd.core.events import QueryEvent
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.serf.broadcast_queues import QUERY_SPREAD_MIN_S
from gossipd.core.serf.members.packed_names import pack_names
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    LeaveIntent,
    QueryMessage,
    QueryResponse,
    Relay,
    decode,
    encode_conflict_response,
    encode_leave,
    encode_query,
    encode_relay,
    encode_response,
)
from gossipd.core.serf.queries import responder
from gossipd.core.serf.queries.filters import encode_filters
from gossipd.core.serf.tags import decode_tags
from gossipd.core.wire.codec import unpack_map
from gossipd.errors import CommandError, WireError
from tests.support.serf import SOURCE, SerfBench, replay
from tests.unit.core.serf.vectors import load

ROBUSTNESS = {case["name"]: bytes.fromhex(case["hex"]) for case in load("robustness.json")["cases"]}


def with_peers(*names: str, **settings: object) -> SerfBench:
    bench = SerfBench(**settings)
    for name in names:
        bench.member_joins(name, {"role": name})
    bench.out.clear()
    return bench


def query_of(bench: SerfBench, asker: str, ltime: int = 1, id: int = 7, **fields: object) -> bytes:
    record = bench.memberlist.members.get(asker)
    query = QueryMessage(ltime, id, record.addr, record.port, asker, "load", None, 10**9)
    for name, value in fields.items():
        setattr(query, name, value)
    return encode_query(query)


def sent_query(bench: SerfBench) -> QueryMessage:
    return decode(bench.drain_broadcasts()[0])


def send_response(
    bench: SerfBench, query: QueryMessage, source: str, payload: bytes | None = None, ack: bool = False
) -> None:
    response = QueryResponse(query.ltime, query.id, source, ACK_FLAG if ack else 0, payload)
    bench.receive_message(encode_response(response))


# answering


def test_a_query_is_acked_before_anybody_responses_and_offered_to_users():
    bench = with_peers("bea")
    assert bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, payload=b"p"))
    assert bench.take_datagrams() == [(("127.0.47.2", 7946), QueryResponse(1, 7, "me", ACK_FLAG))]
    assert bench.events() == [QueryEvent(1, "load", b"p", 1, "bea", bench.now + 1.0)]


@pytest.mark.parametrize("may_respond", [True, False])
def test_the_ack_says_whether_anybody_may_answer(may_respond):
    bench = with_peers("bea")
    asked = []
    bench.serf.responder.may_respond = lambda query: asked.append(query) or may_respond
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG))
    assert bench.take_datagrams() == [
        (("127.0.47.2", 7946), QueryResponse(1, 7, "me", ACK_FLAG, None, not may_respond))
    ]
    assert bench.events() == asked
    bench.receive_message(query_of(bench, "bea", id=8))  # no ack is wanted
    assert bench.take_datagrams() == []


def test_internal_queries_are_answered_whoever_follows_the_others():
    bench = with_peers("bea")
    bench.serf.responder.may_respond = lambda query: False
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, name="_serf_list-keys"))
    assert [sent.no_answer for _, sent in bench.take_datagrams()] == [False, False]


@pytest.mark.parametrize("results", [True, False])
def test_the_ack_announces_scripts_only_if_their_result_is_asked_for(results):
    bench = with_peers("bea")
    bench.serf.responder.runs_scripts = lambda query: True
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, results=results))
    assert [sent for _, sent in bench.take_datagrams()] == [QueryResponse(1, 7, "me", ACK_FLAG, running=results)]


@pytest.mark.parametrize(
    ("fields", "is_acked"),
    [
        ({"name": "_serf_ping"}, True),
        ({"name": "_serf_ping", "payload": encode_leave(LeaveIntent(1, "cal", prune=True))}, False),
        ({"name": "_serf_ping", "rolling": "deploy"}, False),
        ({"name": "_serf_ping", "results": True}, False),
        ({"name": "_serf_ping", "forget": pack_names(["cal"], 100)[0]}, False),
        ({"name": "_serf_install-key", "payload": b"x"}, True),
    ],
)
def test_internal_queries_are_acked_except_for_a_ping_that_asks_for_something(fields, is_acked):
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, **fields))
    assert any(sent.is_ack for _, sent in bench.take_datagrams()) is is_acked


@pytest.mark.parametrize(
    ("fields", "to"),
    [
        ({"source_node": "former"}, [("127.0.47.1", 7946)]),
        ({"addr": bytes([127, 0, 47, 2])}, [("127.0.47.2", 7946)]),
        ({"port": 7947}, [("127.0.47.1", 7947)]),
        ({"port": 0}, []),
    ],
)
def test_a_query_with_another_name_address_or_port_than_ours_is_answered_by_packet(fields, to):
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "me", flags=ACK_FLAG, **fields))
    assert [address for address, _ in bench.take_datagrams()] == to


@pytest.mark.parametrize(("age_s", "count"), [(1.0, 1), (1.001, 0)])
def test_a_query_can_be_declined_until_its_deadline_even_if_its_timer_is_late(age_s, count):
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG))
    bench.take_datagrams()
    bench.now += age_s
    bench.run_command(Decline(1))
    assert len(bench.take_datagrams()) == count


def test_an_empty_response_has_nil_for_its_payload():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea"))
    bench.run_command(Respond(1, b""))
    assert [sent.data for sent in bench.take_effects(SendDatagram)] == [encode_response(QueryResponse(1, 7, "me"))]


def test_a_node_that_will_not_answer_after_all_says_so_by_another_ack():
    bench = with_peers("bea")
    for id in (7, 8):
        bench.receive_message(query_of(bench, "bea", id=id, flags=ACK_FLAG if id == 7 else 0))
    one, without_ack = (event.id for event in bench.events())
    bench.take_datagrams()
    bench.run_command(Decline(one))
    assert bench.take_datagrams() == [(("127.0.47.2", 7946), QueryResponse(1, 7, "me", ACK_FLAG, None, True))]
    bench.run_command(Respond(one, b"but"), 2)
    bench.take_datagrams()
    for number, id in enumerate((one, without_ack, 999), 3):
        bench.run_command(Decline(id), number)
    bench.run_until(bench.now + 1.1)
    bench.run_command(Decline(one), 6)
    assert bench.take_datagrams() == [] and [reply.id for reply in bench.replies()] == [1, 2, 3, 4, 5, 6]


def test_script_results_are_repeated_and_sent_only_if_the_query_asks_for_them():
    bench = with_peers("bea")
    for id in (7, 8):
        bench.receive_message(query_of(bench, "bea", id=id, payload=b"v2", results=id == 7))
    wanted, other = (event.token for event in bench.events())
    assert other == b""
    bench.run_command(Report(wanted))
    bench.run_until(bench.now + 10.0)
    running = QueryResponse(1, 7, "me", ACK_FLAG, running=True)
    assert [sent for _, sent in bench.take_datagrams()] == 4 * [running], "after 0.5, 1.5, 3.5 and 7.5 s"
    bench.run_command(Report(wanted, ScriptResult(1, 0.6), b"No space left"))
    bench.run_until(bench.now + 20.0)
    end = QueryResponse(1, 7, "me", 0, b"No space left", True, result=ScriptResult(1, 0.6))
    assert [sent for _, sent in bench.take_datagrams()] == 4 * [end]
    assert decode(encode_response(end)) == end


@pytest.mark.parametrize(("timeout_s", "at_once"), [(0.2, 1), (0.999, 1), (1.0, 0), (60.0, 0)])
def test_running_scripts_are_reported_at_once_only_if_the_query_is_short(timeout_s, at_once):
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", results=True, timeout_ns=int(timeout_s * 1e9)))
    (event,) = bench.events()
    bench.run_command(Report(event.token))
    running = QueryResponse(1, 7, "me", ACK_FLAG, running=True)
    bench.run_until(bench.now)
    assert [sent for _, sent in bench.take_datagrams()] == at_once * [running]
    bench.run_until(bench.now + 0.5)
    assert [sent for _, sent in bench.take_datagrams()] == [running]


def test_a_report_needs_nothing_but_the_token_so_that_a_restart_does_no_harm():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", results=True))
    (event,) = bench.events()
    again = with_peers("bea")
    again.run_command(Report(event.token, ScriptResult(0, 5.0)))
    assert again.take_datagrams() == [
        (("127.0.47.2", 7946), QueryResponse(1, 7, "me", 0, None, True, result=ScriptResult(0, 5.0)))
    ]
    for token in b"", b"x", encode_leave(LeaveIntent(1, "a")):
        with pytest.raises(CommandError, match="invalid query token"):
            again.run_command(Report(token))


def test_an_output_that_is_too_long_keeps_its_end_and_can_be_relayed():
    bench = with_peers("bea", "cal", "dan")
    bench.receive_message(query_of(bench, "bea", results=True, relay_factor=1))
    (event,) = bench.events()
    bench.take_datagrams()
    bench.run_command(Report(event.token, ScriptResult(0, 0.1), bytes(3000) + b"end"))
    (_, direct), (_, relay) = bench.take_datagrams()
    assert direct.payload.endswith(b"end") and len(direct.payload) + direct.result.left_out == 3003
    assert isinstance(relay, Relay) and decode(relay.message) == direct


def test_the_extra_keys_of_an_ack_do_not_change_what_serf_reads():
    plain, more = (encode_response(QueryResponse(1, 7, "me", ACK_FLAG, None, said)) for said in (False, True))
    assert b"NoAnswer" not in plain
    assert more == plain.replace(b"\x85", b"\x86").replace(b"\xa7Payload", b"\xa8NoAnswer\xc3\xa7Payload")
    assert decode(more) == QueryResponse(1, 7, "me", ACK_FLAG, None, True)


def test_a_response_goes_directly_to_the_origin_and_only_once():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea"))
    bench.run_command(Respond(bench.events()[0].id, b"1.02"), 9)
    assert bench.take_datagrams() == [(("127.0.47.2", 7946), QueryResponse(1, 7, "me", 0, b"1.02"))]
    assert bench.replies() == [Reply(9)]
    with pytest.raises(CommandError, match="response already sent"):
        bench.run_command(Respond(1, b"again"), 10)


def test_a_response_after_the_deadline_is_refused():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea"))
    bench.run_until(bench.now + 1.1)
    with pytest.raises(CommandError, match="response is past the deadline"):
        bench.run_command(Respond(1, b"late"), 9)
    assert bench.take_datagrams() == []


def test_a_response_too_large_is_refused_naming_limit_and_size_and_may_be_tried_again():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea"))
    with pytest.raises(CommandError, match="^response exceeds limit of 1024 bytes$") as refused:
        bench.run_command(Respond(1, bytes(986)), 9)
    assert refused.value.full == "response exceeds limit of 1024 bytes: 1025 bytes"
    bench.run_command(Respond(1, bytes(985)), 9)
    assert len(bench.take_datagrams()) == 1


def test_the_size_of_a_second_response_is_checked_first_as_in_serf():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea"))
    bench.run_command(Respond(1, b"first"), 9)
    for payload, complaint in ((bytes(1024), "response exceeds limit of 1024 bytes"), (b"x", "response already sent")):
        with pytest.raises(CommandError, match=f"^{complaint}$"):
            bench.run_command(Respond(1, payload), 9)


@pytest.mark.parametrize("timeout_ns", [0, -1, -(1 << 63)])
def test_without_time_to_answer_there_is_only_the_ack(timeout_ns):
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, timeout_ns=timeout_ns))
    assert len(bench.take_datagrams()) == 1 and [event.deadline for event in bench.events()] == [bench.now]
    with pytest.raises(CommandError):
        bench.run_command(Respond(1, b"late"), 9)


def test_a_query_that_waits_forever_is_forgotten_after_an_hour():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", timeout_ns=(1 << 63) - 1))
    assert bench.events()[0].deadline == bench.now + 3600.0
    bench.drain_broadcasts()
    bench.run_until(bench.now + 3600.0)
    with pytest.raises(CommandError):
        bench.run_command(Respond(1, b"late"), 9)
    assert bench.serf.next_deadline() == float("inf")


def test_among_very_many_queries_those_with_a_response_are_forgotten_first_and_then_the_oldest(monkeypatch):
    monkeypatch.setattr(responder, "PENDING_MAX", 16)
    bench = with_peers("bea")
    for id in range(16):
        bench.receive_message(query_of(bench, "bea", id=id, timeout_ns=3600 * 10**9))
    numbers = [event.id for event in bench.events()]
    bench.run_command(Respond(numbers[9], b"1"))
    for id in (1, 2):
        bench.receive_message(query_of(bench, "bea", ltime=9, id=id))
    for number in (numbers[1], *(event.id for event in bench.events())):
        bench.run_command(Respond(number, b"1"))
    with pytest.raises(CommandError, match="past the deadline"):
        bench.run_command(Respond(numbers[0], b"1"))
    assert len(bench.take_datagrams()) == 4
    bench.run_until(bench.now + 3600.0)


def test_no_user_responses_an_internal_query():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", name="_serf_conflict", payload=b"me"))
    with pytest.raises(CommandError):
        bench.run_command(Respond(1, encode_conflict_response(None)))
    assert bench.take_datagrams() == []


def test_a_query_for_others_is_rebroadcast_and_nothing_else():
    bench = with_peers("bea")
    assert bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, filters=encode_filters(["bea"], {})))
    assert not bench.receive_message(query_of(bench, "bea", flags=ACK_FLAG, filters=encode_filters(["bea"], {})))
    assert bench.take_datagrams() == [] and bench.events() == []


def test_a_query_that_was_delivered_before_a_restart_is_not_delivered_again():
    before = with_peers("bea")
    before.receive_message(query_of(before, "bea", ltime=5))
    after = with_peers("bea", restored=replay(before.serf.snapshot.serializer()()))
    for ltime in (5, 6):
        after.receive_message(query_of(after, "bea", ltime=ltime))
    assert after.take_summaries() == ["query:load@6"]


def test_tag_filters_look_at_all_our_tags_even_at_protocol_2():
    bench = with_peers("bea", protocol=2, tags={"role": "lb", "dc": "east"})
    bench.receive_message(query_of(bench, "bea", filters=encode_filters([], {"dc": "^ea"})))
    assert bench.take_summaries() == ["query:load@1"]


def test_tag_filters_look_at_managed_tags_too_also_at_the_origin():
    bench = with_peers("bea", managed_tags={"managed": "yes"})
    bench.run_command(StartQuery("load", tags={"managed": "yes"}, early=True, timeout_s=1.0), 3)
    bench.run_until(bench.now + 1.0)
    assert bench.take_summaries() == ["query:load@1"] and bench.replies() == [Reply(3, QueryOutcome([], [], ["me"]))]


def test_many_expensive_filters_use_up_an_allowance_and_are_then_rebroadcast_unmatched():
    bench = with_peers("bea", tags={"role": "web"})
    expensive = encode_filters([], {f"t{number}": "((a|b|c|)?){100}" for number in range(8)})
    honest, by_name = encode_filters([], {"role": "^(web|db)$"}), encode_filters(["me"], {})
    asked = [bench.receive_message(query_of(bench, "bea", id=id, filters=expensive)) for id in range(200)]
    assert all(asked) and 1 < len(bench.events()) < 100
    assert bench.receive_message(query_of(bench, "bea", id=1000, filters=honest)) and bench.events() == []
    assert bench.receive_message(query_of(bench, "bea", id=1001, filters=by_name)) and len(bench.events()) == 1
    bench.now += 2.0
    assert bench.receive_message(query_of(bench, "bea", id=1002, filters=honest)) and len(bench.events()) == 1


def test_a_query_may_ask_not_to_be_rebroadcast():
    bench = with_peers("bea")
    assert not bench.receive_message(query_of(bench, "bea", flags=NO_BROADCAST_FLAG))
    assert bench.take_summaries() == ["query:load@1"]


def test_queries_of_one_time_are_bounded():
    bench = with_peers("bea")
    fresh = [bench.receive_message(query_of(bench, "bea", id=id)) for id in range(1030)]
    assert fresh == [True] * 1024 + [False] * 6


# what strangers send


@pytest.mark.parametrize("case", ["filter_of_zero_bytes", "addr_of_3_bytes"])
def test_nothing_is_sent_for_a_query_that_cannot_be_answered(case):
    bench = SerfBench()
    assert bench.receive_message(ROBUSTNESS[case])
    assert bench.take_datagrams() == []


@pytest.mark.parametrize(
    "case",
    [
        "str8_and_bin_encodings",
        "bin_for_a_string_field",
        "unknown_extra_field",
        "missing_fields",
        "trailing_bytes",
        "nil_string",
        "timeout_zero",
        "timeout_negative",
        "addr_v4_mapped",
        "unknown_internal_query",
        "list_keys_with_empty_payload",
    ],
)
def test_what_serf_acks_is_acked(case):
    bench = SerfBench()
    assert bench.receive_message(ROBUSTNESS[case])
    to, ack = bench.take_datagrams()[0]
    assert to == ("127.0.22.99", 7946) and ack.is_ack


def test_internal_queries_are_never_shown_to_users():
    bench = with_peers("bea")
    for ltime, name in enumerate(("_serf_ping", "_serf_zzz", "_serf_conflict", "_serf_list-keys"), 1):
        bench.receive_message(query_of(bench, "bea", ltime=ltime, name=name))
    assert bench.events() == []


def test_responses_to_non_members_are_few():
    bench = with_peers("bea")
    for ltime in range(1, 201):
        bench.receive_message(query_of(bench, "bea", ltime=ltime, addr=bytes([127, 0, 99, 9]), flags=ACK_FLAG))
    assert len(bench.take_datagrams()) == 50
    bench.receive_message(query_of(bench, "bea", ltime=201, flags=ACK_FLAG))
    assert len(bench.take_datagrams()) == 1  # members are always answered


# relays


def test_responses_go_through_as_many_relays_as_were_asked_for():
    bench = with_peers("bea", "cal", "dan", "eve")
    bench.member_goes_down("eve")
    bench.member("bea").move(bytes([127, 0, 47, 2]), 7000)
    bench.receive_message(query_of(bench, "bea", relay_factor=2, flags=ACK_FLAG))
    (to, ack), *relays = bench.take_datagrams()
    assert to == ("127.0.47.2", 7000) and len({to for to, _ in relays}) == 2
    assert {to[0] for to, _ in relays} <= {"127.0.47.2", "127.0.47.3", "127.0.47.4"}
    assert all(relay == Relay(bytes([127, 0, 47, 2]), 7000, "bea", encode_response(ack)) for _, relay in relays)


def test_there_are_no_relays_in_a_cluster_too_small_for_them():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", relay_factor=2, flags=ACK_FLAG))
    assert len(bench.take_datagrams()) == 1


def test_members_that_cannot_relay_are_not_asked_to():
    bench = with_peers("bea", "old")
    bench.memberlist.members.get("old").vsn = bytes([1, 4, 2, 2, 4, 4])
    bench.receive_message(query_of(bench, "bea", relay_factor=2, flags=ACK_FLAG))
    assert [to[0] for to, _ in bench.take_datagrams()] == ["127.0.47.2", "127.0.47.2"]


@pytest.mark.parametrize(("excess", "packets"), [(0, 2), (1, 1)])
def test_a_response_too_large_to_be_relayed_still_goes_straight(excess, packets):
    relay = Relay(bytes([127, 0, 47, 2]), 7946, "bea", encode_response(QueryResponse(1, 7, "me", 0, bytes(50))))
    bench = with_peers("bea", "cal", query_response_bytes=len(encode_relay(relay)) - excess)
    bench.receive_message(query_of(bench, "bea", relay_factor=1))
    bench.run_command(Respond(1, bytes(50)), 9)
    assert len(bench.take_datagrams()) == packets and bench.replies() == [Reply(9)]


def test_a_relayed_response_is_forwarded_unchanged():
    bench = with_peers("bea")
    inner = encode_response(QueryResponse(1, 7, "cal", 0, b"x")) + b"trailing"
    bench.receive_message(encode_relay(Relay(bytes([127, 0, 47, 2]), 7946, "bea", inner)))
    assert [(sent.to, sent.data) for sent in bench.out] == [(("127.0.47.2", 7946), inner)]


@pytest.mark.parametrize(
    "relay",
    [
        Relay(bytes([127, 0, 47, 2]), 7946, "bea", b"hello"),
        Relay(bytes([127, 0, 47, 2]), 7946, "bea", b""),
        Relay(bytes([127, 0, 47, 2]), 7946, "bea", encode_relay(Relay(bytes(4), 1, "bea", b"\x05\x80"))),
        Relay(bytes([127, 0, 47, 99]), 7946, "bea", b"\x05\x80"),
        Relay(bytes([127, 0, 47, 2]), 7947, "bea", b"\x05\x80"),
        Relay(bytes([127, 0, 47]), 7946, "bea", b"\x05\x80"),
    ],
    ids=["any bytes", "nothing", "a relay", "a stranger", "another port", "a short address"],
)
def test_nothing_else_is_relayed(relay):
    bench = with_peers("bea")
    with pytest.raises(WireError):
        bench.receive_message(encode_relay(relay))
    assert bench.out == []


def test_relaying_is_limited_in_rate():
    bench = with_peers("bea")
    relay = encode_relay(Relay(bytes([127, 0, 47, 2]), 7946, "bea", b"\x05\x80"))
    with pytest.raises(WireError, match="relay refused"):
        for _ in range(5000):
            bench.receive_message(relay)
    assert len(bench.out) == 2000
    bench.now += 0.25
    with pytest.raises(WireError, match="relay refused"):
        for _ in range(5000):
            bench.receive_message(relay)
    assert len(bench.out) == 2125


# asking


def test_a_query_goes_out_with_our_address_and_responses_come_back_as_parts():
    bench = with_peers("bea", "cal")
    bench.run_command(
        StartQuery("load", b"p", nodes=["bea", "me"], tags={"role": "b"}, ack=True, relay_factor=1, timeout_s=2.0), 3
    )
    query = sent_query(bench)
    assert query == QueryMessage(
        1,
        query.id,
        bytes([127, 0, 47, 1]),
        7946,
        "me",
        "load",
        b"p",
        2 * 10**9,
        encode_filters(["bea", "me"], {"role": "b"}),
        ACK_FLAG,
        1,
    )
    assert 0 <= query.id < 1 << 31 and bench.serf.clocks.query.time == 2
    send_response(bench, query, "bea", ack=True)
    send_response(bench, query, "bea", b"0.5")
    assert [part.value for part in bench.take_effects(PartialResult)] == [
        QueryAnswer("bea", None, True, 1, query.id),
        QueryAnswer("bea", b"0.5", False, 1, query.id),
    ]
    bench.run_until(bench.now + 1.9)
    assert bench.replies() == []
    bench.run_until(bench.now + 0.2)
    assert bench.replies() == [Reply(3, QueryOutcome(["bea"], ["bea"], None))]


def test_we_ack_and_answer_our_own_query_without_packets():
    bench = with_peers("bea")
    bench.run_command(StartQuery("load", ack=True, relay_factor=1), 3)
    bench.run_command(Respond(bench.events()[0].id, b"mine"), 4)
    assert [(part.value.source, part.value.payload, part.value.ack) for part in bench.take_effects(PartialResult)] == [
        ("me", None, True),
        ("me", b"mine", False),
    ]
    assert bench.take_datagrams() == []


def test_repeated_late_foreign_and_unwanted_responses_are_dropped():
    bench = with_peers("bea", "cal")
    bench.run_command(StartQuery("load", timeout_s=1.0), 3)
    query = sent_query(bench)
    send_response(bench, query, "bea", b"1")
    send_response(bench, query, "bea", b"2")
    send_response(bench, query, "bea", ack=True)  # nobody asked for acks
    send_response(bench, QueryMessage(1, query.id + 1, b"", 0, "", "", None, 0), "cal", b"3")
    bench.run_until(bench.now + 1.0)
    send_response(bench, query, "cal", b"4")
    assert [part.value.payload for part in bench.take_effects(PartialResult)] == [b"1"]


def test_forged_names_cannot_fill_the_memory():
    bench = with_peers("bea")
    bench.run_command(StartQuery("load"), 3)
    query = sent_query(bench)
    for number in range(500):
        send_response(bench, query, f"forged{number}", b"x")
    assert len(bench.take_effects(PartialResult)) == 64


@pytest.mark.parametrize(("members", "timeout_s"), [(1, 3.2), (9, 3.2), (10, 6.4), (99, 6.4), (100, 9.6)])
def test_the_default_timeout_follows_the_live_members(members, timeout_s):
    bench = SerfBench()
    for number in range(members + 1):
        bench.member_joins(f"n{number}")
    for number in range(2):
        bench.member_goes_down(f"n{number}")
    assert bench.serf.queries.default_timeout_s() == pytest.approx(timeout_s)


def test_an_early_query_ends_when_everybody_asked_has_answered():
    bench = with_peers("bea", "cal", "dan", "eve")
    bench.member_goes_down("dan")
    bench.run_command(StartQuery("load", nodes=["bea", "cal", "dan"], early=True), 3)
    query = sent_query(bench)
    send_response(bench, query, "bea", b"1")
    bench.run_until(bench.now + 0.1)
    assert bench.replies() == []
    send_response(bench, query, "cal", b"1")
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3, QueryOutcome([], ["bea", "cal"], []))]


def test_an_early_query_does_not_wait_for_a_member_that_says_that_nobody_will_answer():
    bench = with_peers("bea", "cal")
    bench.run_command(StartQuery("load", nodes=["bea", "cal"], ack=True, early=True, timeout_s=1.0), 3)
    query = sent_query(bench)
    send_response(bench, query, "bea", ack=True)
    bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, "cal", ACK_FLAG, None, True)))
    bench.run_until(bench.now + 0.1)
    assert bench.replies() == []
    bench.receive_message(
        encode_response(QueryResponse(query.ltime, query.id, "bea", ACK_FLAG, None, True))
    )  # after all
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3, QueryOutcome(["bea", "cal"], [], []))]
    assert [part.value.source for part in bench.take_effects(PartialResult)] == ["bea", "cal"]


def test_a_query_for_results_waits_only_for_running_scripts():
    bench = with_peers("bea", "cal", "dan", "eve")
    bench.run_command(StartQuery("load", ack=True, early=True, results=True, nodes=["bea", "cal", "dan", "eve"]), 3)
    query = sent_query(bench)
    assert query.results
    send_response(bench, query, "cal", ack=True)  # runs Serf
    bench.receive_message(
        encode_response(QueryResponse(query.ltime, query.id, "eve", ACK_FLAG, None, True))
    )  # no handler
    began = bench.now
    while bench.now < began + 30.0:
        for name in ("bea", "dan") if bench.now < began + 10.0 else ("bea",):
            bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, name, ACK_FLAG, running=True)))
        bench.run_until(bench.now + 5.0)
    assert bench.replies() == []
    end = QueryResponse(query.ltime, query.id, "bea", 0, b"1", True, False, ScriptResult(0, 30.0))
    bench.receive_message(encode_response(end))
    bench.run_until(bench.now + 2.0)
    assert bench.replies() == [Reply(3, QueryOutcome(["cal", "eve", "bea", "dan"], [], []))]
    parts = [part.value for part in bench.take_effects(PartialResult)]
    assert [part.source for part in parts if part.running] == ["bea", "dan"]
    assert [part.source for part in parts if part.declined] == ["eve"]
    assert [(part.source, part.payload, part.result) for part in parts if part.result] == [
        ("bea", b"1", ScriptResult(0, 30.0))
    ]


def test_the_response_of_a_client_does_not_end_the_wait_for_scripts_on_the_same_member():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", results=True))
    (event,) = bench.events()
    bench.run_command(Report(event.token))
    bench.run_command(Respond(event.id, b"from a client"))
    ((_, response),) = bench.take_datagrams()
    assert response.running
    bench.run_command(StartQuery("load", ack=True, early=True, results=True, nodes=["bea"]), 3)
    query = sent_query(bench)
    response.ltime, response.id, response.source = query.ltime, query.id, "bea"
    bench.receive_message(encode_response(response))
    bench.run_until(bench.now + 1.0)
    assert bench.replies() == [Reply(1), Reply(1)]


def test_a_node_that_restarted_gets_the_results_that_its_query_still_misses():
    bench = with_peers("bea")
    bench.run_command(StartQuery("", ack=True, early=True, results=True, nodes=["bea"], resumes=(4, 7)), 3)
    assert bench.drain_broadcasts() == []
    bench.receive_message(encode_response(QueryResponse(4, 7, "bea", 0, b"v2", True, False, ScriptResult(0, 30.0))))
    bench.run_until(bench.now + 1.0)
    assert bench.replies() == [Reply(3, QueryOutcome([], [], []))]
    assert [(part.value.source, part.value.payload) for part in bench.take_effects(PartialResult)] == [("bea", b"v2")]
    bench.run_command(StartQuery("next"))
    assert sent_query(bench).ltime > 4


def test_a_time_limit_holds_for_scripts_too():
    bench = with_peers("bea")
    bench.run_command(StartQuery("load", ack=True, early=True, results=True, nodes=["bea"], timeout_s=7.0), 3)
    query = sent_query(bench)
    bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, "bea", ACK_FLAG, running=True)))
    bench.run_until(bench.now + 7.0)
    assert bench.replies() == [Reply(3, QueryOutcome(["bea"], [], []))]


def test_an_early_query_does_not_wait_for_a_member_that_fails_meanwhile_and_says_so():
    bench = with_peers("bea", "cal")
    for id in (3, 4):
        bench.run_command(StartQuery("load", tags={"role": "."}, early=True), id)
        send_response(bench, sent_query(bench), "bea", b"1")
    bench.member_goes_down("cal")
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(id, QueryOutcome([], ["bea"], ["cal"])) for id in (3, 4)]


def test_a_node_that_only_acked_is_not_silent():
    bench = with_peers("bea", "cal")
    bench.run_command(StartQuery("load", nodes=["bea", "cal"], ack=True, early=True, timeout_s=1.0), 3)
    send_response(bench, sent_query(bench), "bea", ack=True)
    bench.run_until(bench.now + 1.0)
    assert bench.replies() == [Reply(3, QueryOutcome(["bea"], [], ["cal"]))]


def test_a_ping_ends_when_everybody_has_acked():
    bench = with_peers("bea")
    bench.run_command(StartQuery("_serf_ping", ack=True, early=True), 3)
    send_response(bench, sent_query(bench), "bea", ack=True)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3, QueryOutcome(["me", "bea"], [], []))]


def test_an_early_query_to_nobody_ends_at_once():
    bench = with_peers("bea")
    bench.run_command(StartQuery("load", tags={"role": "nosuch"}, early=True), 3)
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3, QueryOutcome([], [], []))]


@pytest.mark.parametrize(
    "tags",
    [{"role": r"\p{Garay}"}, {"role": "b{1000}?" * 11}, {f"t{n}": "" for n in range(9)}],
    ids=["another engine's", "too large", "too many"],
)
def test_an_early_query_that_only_others_may_understand_lasts_until_its_deadline(tags):
    bench = with_peers("bea")
    bench.run_command(StartQuery("load", tags=tags, early=True, timeout_s=1.0), 3)
    send_response(bench, sent_query(bench), "bea", b"1")
    bench.run_until(bench.now + 0.9)
    assert bench.replies() == [] and len(bench.take_effects(PartialResult)) == 1
    bench.run_until(bench.now + 0.2)
    assert bench.replies() == [Reply(3, QueryOutcome([], ["bea"], None))]


def test_an_early_query_whose_expression_takes_work_waits_for_all_that_match():
    bench, digits = SerfBench(), Random(1)
    for number in range(250):
        bench.member_joins(f"n{number}", {"id": f"{digits.getrandbits(256):064x}"})
    ids = {name: decode_tags(member.meta) for name, member in bench.serf.roster.table.items()}
    for expression in ("^[0-7]", "[0-9].{16}[a-c]{2}7", "[a-f].*[0-9]{4}.{6}[a-f]{3}"):
        matching = {name for name, tags in ids.items() if re.search(expression, tags.get("id", ""))}
        bench.run_command(StartQuery("load", tags={"id": expression}, early=True), 3)
        asked = list(bench.serf.queries._running.values())[-1].recipients
        assert matching and (asked is None or matching <= set(asked))


def test_an_early_query_waits_for_a_member_that_is_leaving_until_it_has_gone():
    bench = with_peers("bea", "cal")
    for name in ("bea", "cal"):
        bench.receive_message(encode_leave(LeaveIntent(5, name)))
    bench.drain_broadcasts()
    bench.run_command(StartQuery("load", nodes=["bea", "cal"], early=True), 3)
    query = next(q for q in map(decode, bench.drain_broadcasts()) if isinstance(q, QueryMessage))
    send_response(bench, query, "bea", b"1")
    bench.run_until(bench.now + 0.1)
    assert bench.replies() == []
    bench.member_goes_down("cal")
    bench.run_until(bench.now)
    assert bench.replies() == [Reply(3, QueryOutcome([], ["bea"], ["cal"]))]


@pytest.mark.parametrize(
    ("command", "settings", "complaint"),
    [
        (StartQuery("q", bytes(1024)), {}, "^query exceeds limit of 1024 bytes$"),
        (StartQuery("q"), {"protocol": 3}, "^Feature not supported$"),
        (StartQuery("_serf_list-keys"), {}, "cannot contain the '_serf_' prefix"),
        (StartQuery("_serf_ping", b"x"), {}, "cannot contain the '_serf_' prefix"),
        (StartQuery("q", relay_factor=256), {}, "relay factor"),
        (StartQuery("q", relay_factor=-1), {}, "relay factor"),
    ],
    ids=["too large", "old protocol", "internal", "ping with payload", "relay factor", "negative relay factor"],
)
def test_queries_that_cannot_be_asked(command, settings, complaint):
    bench = SerfBench(**settings)
    with pytest.raises(CommandError, match=complaint):
        bench.run_command(command)
    assert bench.drain_broadcasts() == [] and bench.serf.next_deadline() == float("inf")


def test_a_query_too_large_names_its_size_besides():
    with pytest.raises(CommandError) as refused:
        SerfBench().run_command(StartQuery("q", bytes(1024)))
    assert refused.value.detail.removesuffix(" bytes").isdigit() and "limit of 1024 bytes: 11" in refused.value.full


def test_each_query_has_its_own_time():
    bench = SerfBench()
    for number in range(3):
        bench.run_command(StartQuery("load"), number)
    assert sorted(decode(message).ltime for message in bench.drain_broadcasts()) == [1, 2, 3]


# queries with a body

BODY = reference_to(b"body")


def test_a_query_with_a_body_is_a_ping_without_a_payload_on_the_wire():
    query = QueryMessage(1, 7, bytes(4), 7946, "bea", "exec", None, 10**9, results=True, body=BODY, body_spread_ms=9)
    fields = unpack_map(encode_query(query)[1:])
    assert (fields[b"Name"], fields[b"Payload"]) == (b"_serf_ping", None)
    assert (fields[b"Body"], fields[b"BodyName"], fields[b"BodySpread"]) == (BODY, b"exec", 9)
    assert decode(encode_query(query)) == query


@pytest.mark.parametrize(
    "reference", [BODY[:-1], bytes(36), b"\x00\x10\x00\x01" + bytes(32)], ids=["short", "0", "big"]
)
def test_a_malformed_reference_drops_the_message(reference):
    query = query_of(with_peers("bea"), "bea", results=True, body=reference)
    response = encode_response(QueryResponse(1, 7, "bea", result=ScriptResult(0, 1.0, reference=reference)))
    for message in (query, response):
        with pytest.raises(WireError, match="not a reference"):
            decode(message)


def test_a_body_cannot_carry_an_internal_query_past_serfs_agents():
    bench = with_peers("bea")
    bench.receive_message(query_of(bench, "bea", name="_serf_list-keys", flags=ACK_FLAG, results=True, body=BODY))
    assert bench.take_datagrams() == [] and bench.events() == []


def test_a_member_that_is_leaving_is_not_asked_to_relay():
    bench = with_peers("bea", "cal")
    bench.receive_message(encode_leave(LeaveIntent(5, "cal")))
    bench.receive_message(query_of(bench, "bea", relay_factor=2, flags=ACK_FLAG))
    assert [to[0] for to, _ in bench.take_datagrams()] == ["127.0.47.2", "127.0.47.2"]


@pytest.mark.parametrize("fields", [{}, {"name": "_serf_ping"}, {"flags": ACK_FLAG | NO_BROADCAST_FLAG}])
@pytest.mark.parametrize(
    ("timeout_s", "waited_s", "runs"),
    [(2, 2, True), (2, 2.01, False), (0, responder.USUAL_WAIT_S, True), (0, responder.USUAL_WAIT_S + 0.01, False)],
)
def test_a_query_that_has_waited_for_longer_than_its_timeout_has_no_effect(fields, timeout_s, waited_s, runs):
    bench = with_peers("a")
    query = query_of(bench, "a", timeout_ns=timeout_s * 10**9, **{"flags": ACK_FLAG} | fields)
    bench.serf.on_user_message(query, SOURCE, bench.now, bench.out, waited_s=lambda: waited_s)
    bench.receive_message(query)  # This duplicate has not waited.
    assert bool(bench.events() or bench.take_datagrams() or bench.drain_broadcasts()) == runs


@pytest.mark.parametrize("is_own", [True, False])
@pytest.mark.parametrize(
    ("timeout_s", "later_s", "count"),
    [(9, 9, 1), (9, 9.1, 0), (1, QUERY_SPREAD_MIN_S, 1), (1, QUERY_SPREAD_MIN_S + 0.1, 0)],
)
def test_a_query_that_has_ended_is_not_gossiped_any_longer(is_own, timeout_s, later_s, count):
    bench = with_peers("a")
    if is_own:
        bench.run_command(StartQuery("load", timeout_s=timeout_s))
    else:
        bench.receive_message(query_of(bench, "a", timeout_ns=timeout_s * 10**9))
    bench.now += later_s
    assert len(bench.drain_broadcasts()) == count
