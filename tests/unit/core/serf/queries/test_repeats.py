"""Tests for asking again the members whose answers to a query are missing."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from gossipd.core.commands import ChangeKeys, QueryOutcome, ScriptResult, StartQuery
from gossipd.core.effects import PartialResult, Reply
from gossipd.core.serf.messages import (
    ACK_FLAG,
    NO_BROADCAST_FLAG,
    QueryMessage,
)
from gossipd.core.serf.queries import sender
from gossipd.core.serf.queries.filters import Filters, encode_filters
from gossipd.core.serf.queries.repeats import (
    BATCH_PAUSE_S,
    BATCH_SIZE,
    PATIENCE_MAX_S,
    QUICK_REQUESTS,
    QUIET_S,
    REPORT_OVERDUE_S,
    RETRY_MAX_S,
    RETRY_S,
    reminder_for,
)
from gossipd.core.serf.queries.sender import SLICE_MEMBERS
from tests.unit.core.serf.queries.crowds import TOO_MANY_NAMES, Asking


@pytest.mark.parametrize("early", [True, False])
def test_only_the_missing_members_are_asked_again(early):
    asking = Asking(4, early=early, nodes=["n0", "n1", "n2"])
    asking.answer("n0", 0)
    asking.answer("n1")
    (first_at, acked, reminder), (_, silent, copy) = asking.requests(QUIET_S + 0.01)
    assert first_at == pytest.approx(QUIET_S) and (acked, silent) == ("127.1.0.1", "127.1.0.2")
    assert reminder == reminder_for(asking.query)
    assert copy.timeout_ns / 1e9 == pytest.approx(10.0 - QUIET_S)
    assert copy == replace(asking.query, flags=ACK_FLAG | NO_BROADCAST_FLAG, timeout_ns=copy.timeout_ns)


def test_a_reminder_is_a_query_that_no_node_passes():
    query = Asking().query
    reminder = reminder_for(query)
    assert reminder.id != query.id and reminder.id < 1 << 32 and reminder.payload is None
    assert not Filters(reminder.filters).match("n0", {})


def test_the_requests_wait_while_further_members_answer_but_not_beyond_half_of_the_time():
    asking = Asking(20)
    for number in range(10):
        asking.answer(f"n{number}", 0)
        assert asking.requests(0.49 * (number + 1)) == []
    assert [at for at, _, _ in asking.requests(5.1)] == pytest.approx(10 * [5.0])


def test_neither_a_second_answer_nor_that_of_a_non_recipient_puts_off_the_first_requests():
    asking = Asking(2, nodes=["n0", "n1"])
    asking.answer("n0")
    asking.requests(0.3)
    asking.answer("n0", 0)
    asking.answer("stranger")
    assert [at for at, _, _ in asking.requests(0.7)] == pytest.approx([QUIET_S])


def test_once_the_requests_have_begun_an_answer_puts_off_only_those_to_its_sender():
    asking = Asking(2)
    asking.requests(0.7)
    asking.answer("n1")
    assert [(round(at, 3), to) for at, to, _ in asking.requests(1.1)] == [(0.8, "127.1.0.0"), (1.0, "127.1.0.0")]


@pytest.mark.parametrize(
    ("fields", "running", "answered_s", "asked_s"),
    [
        ({"timeout_s": 600.0}, False, 15.0, 22.5),  # Half of the query's age, though a later request was planned.
        ({"timeout_s": 0.0}, False, 2.3, 2.75),  # Half of what remains of the default 3.2 s.
        ({"timeout_s": 10.0, "ack": False}, True, 2.3, 6.15),  # Half of what remains.
        ({"timeout_s": 0.0, "ack": False}, True, 2.3, 8.3),  # The next report is overdue.
        ({"timeout_s": 10.0}, True, 2.3, 3.45),  # A first ack does not count as a report.
    ],
)
def test_a_member_that_answers_is_left_alone_for_a_while_and_then_asked_quickly(fields, running, answered_s, asked_s):
    asking = Asking(nodes=["n0"], results=True, **fields)
    asking.requests(answered_s)
    asking.answer(running=running)
    assert [at for at, _, _ in asking.requests(asked_s + 0.3)] == pytest.approx([asked_s, asked_s + RETRY_S])


def test_a_member_that_answers_while_its_request_waits_for_a_batch_is_not_asked():
    asking = Asking(BATCH_SIZE + 3)
    assert len(asking.requests(1.0, first_only=True)) == BATCH_SIZE
    asking.answer(f"n{BATCH_SIZE}", 0)
    asking.answer(f"n{BATCH_SIZE + 1}")
    ((at, to, _),) = asking.requests(QUIET_S + 0.1)
    assert (at, to) == (pytest.approx(QUIET_S + BATCH_PAUSE_S), f"127.1.0.{BATCH_SIZE + 2}")


def test_the_requests_that_are_still_queued_end_with_their_query():
    asking = Asking(3 * BATCH_SIZE, timeout_s=0.03)
    assert len(asking.requests(1.0)) == 2 * BATCH_SIZE


@pytest.mark.parametrize("tags", [{}, {"role": "web"}])
def test_each_member_of_a_split_query_gets_a_packet_of_its_own_at_once_and_until_it_answers(tags):
    asking = Asking(3, nodes=["n0", "n2", *TOO_MANY_NAMES], tags=tags, early=True)
    requests = asking.requests(0.1)
    assert [(at, to, packet.filters, packet.age_ms) for at, to, packet in requests] == [
        (0.0, "127.1.0.0", encode_filters(["n0"], tags), 1),
        (0.0, "127.1.0.2", encode_filters(["n2"], tags), 1),
    ]
    asking.answer("n0", 0, id=requests[0][2].id)
    ((_, to, packet),) = asking.requests(0.3)
    assert (to, packet.payload, packet.age_ms) == ("127.1.0.2", b"p", 201)


def test_a_short_query_has_time_for_requests():
    assert len(Asking(timeout_s=0.4).requests(0.4)) >= QUICK_REQUESTS


def test_a_member_that_never_answers_requests_gets_few_in_ten_minutes():
    asking = Asking(timeout_s=600.0)
    asking.answer()
    times = [at for at, _, _ in asking.requests(600.0)]
    pauses = [later - earlier for earlier, later in pairwise(times)]
    assert times[-1] == pytest.approx(600.0 - 2 * RETRY_S)
    assert pauses[: QUICK_REQUESTS - 1] == pytest.approx((QUICK_REQUESTS - 1) * [RETRY_S])
    assert max(pauses) == pytest.approx(RETRY_MAX_S) and len(pauses) < 25


def test_a_member_that_is_still_at_work_is_asked_rarely_but_also_shortly_before_the_deadline():
    asking = Asking(timeout_s=600.0)
    asking.answer()
    times = []
    while found := asking.requests(600.0, first_only=True):
        times.append(found[0][0])
        asking.answer()
    assert len(times) < 60 and times[-1] > 599.5
    assert max(later - earlier for earlier, later in pairwise(times)) == pytest.approx(PATIENCE_MAX_S)


def test_a_member_that_reports_on_its_scripts_is_asked_only_when_a_report_is_overdue():
    asking = Asking(timeout_s=0.0, early=True, results=True, nodes=["n0"])
    asking.answer(running=True)  # The first ack precedes the reports.
    for at in range(0, 600, 5):
        assert asking.requests(at) == []
        asking.answer(running=True)
    ((at, _, request),) = asking.requests(700.0, first_only=True)
    assert at == pytest.approx(595 + REPORT_OVERDUE_S) and request == reminder_for(asking.query)
    asking.answer(flags=0, no_answer=True, result=ScriptResult(0, 598.0))
    assert asking.requests(700.0) == [] and asking.bench.replies() == [Reply(3, QueryOutcome(["n0"], [], []))]


def running_reports(asking):
    parts = [effect.value for effect in asking.bench.out if isinstance(effect, PartialResult)]
    return [answer.source for answer in parts if answer.running]


@pytest.mark.parametrize(
    ("then", "reported"),
    [
        ({"flags": 0, "no_answer": True, "result": ScriptResult(0, 0.1)}, []),
        ({"no_answer": True}, []),  # It has declined the query after all.
        ({"running": True}, ["n0"]),
        (None, ["n0"]),  # Its daemon has died, so the result is missing.
    ],
)
def test_scripts_that_the_first_ack_announces_are_reported_only_if_they_do_not_end_at_once(then, reported):
    asking = Asking(timeout_s=2.0, early=True, results=True, nodes=["n0"])
    asking.answer(running=True)
    assert running_reports(asking) == []
    if then is not None:
        asking.answer(**then)
    asking.bench.run_until(asking.began + 3.0)
    assert running_reports(asking) == reported


def test_a_member_without_a_response_is_asked_rarely_while_the_script_of_another_extends_the_query():
    asking = Asking(2, timeout_s=0.0, early=True, results=True, nodes=["n0", "n1"])
    asked = 0
    for tenth in range(600):
        if tenth % 50 == 0:
            asking.answer("n1", running=True)
        if asking.requests(tenth / 10):
            asking.answer("n0")
            asked += 1
    assert not asking.bench.replies() and 5 < asked < 30


@pytest.mark.parametrize(("timeout_s", "copies_s"), [(2.0, 1.5), (600.0, 30.0)])
def test_a_query_is_not_copied_late(timeout_s, copies_s):
    requests = Asking(timeout_s=timeout_s).requests(timeout_s)
    assert [request.name == "load" for _, _, request in requests] == [at <= copies_s for at, _, _ in requests]
    assert requests[0][0] < copies_s < requests[-1][0]


def test_a_query_without_acks_is_never_copied_because_a_silent_member_may_have_run_it():
    asking = Asking(ack=False)
    requests = [request for _, _, request in asking.requests(10.0)]
    assert requests and all(request == reminder_for(asking.query) for request in requests)


def test_a_key_query_is_copied_but_not_in_plaintext():
    asking = Asking(nodes=["nobody"])
    asking.bench.run_command(ChangeKeys("install", bytes(16)))
    assert asking.requests(1.0, first_only=True)[0][2].name == "_serf_install-key"
    asking.bench.memberlist.config.keys = (bytes(16),)
    asking.bench.memberlist.config.verify_outgoing = False
    assert asking.requests(2.0, first_only=True)[0][2].payload is None


def test_a_query_without_keys_is_copied_in_plaintext_too():
    asking = Asking()
    asking.bench.memberlist.config.keys = (bytes(16),)
    asking.bench.memberlist.config.verify_outgoing = False
    assert asking.requests(1.0, first_only=True)[0][2].payload == b"p"


def test_a_resumed_query_does_not_ask_a_member_that_had_failed_before():
    asking = Asking(nodes=["nobody"])
    asking.bench.member_goes_down("n0")
    asking.bench.run_command(StartQuery("load", nodes=["n0"], results=True, resumes=(4, 7)))
    assert asking.requests(5.0) == []


def test_a_resumed_query_asks_for_the_results_that_were_sent_during_the_restart():
    asking = Asking(nodes=["n0", "unknown"], early=True, results=True, resumes=(4, 7))
    ((_, to, request),) = asking.requests(1.0, first_only=True)
    assert to == "127.1.0.0" and request == reminder_for(replace(request, ltime=4, id=7))


def test_a_member_that_has_failed_is_not_asked_even_if_it_comes_back():
    asking = Asking()
    asking.bench.member_goes_down("n0")
    asking.bench.member_joins("n0")
    assert asking.requests(10.0) == []


def test_the_requests_of_all_queries_share_one_rate_and_take_turns():
    asking = Asking(1000)
    asking.bench.run_command(StartQuery("other", ack=True, nodes=["n5"], timeout_s=10.0), 4)
    requests = asking.requests(QUIET_S + 0.52)
    times = [at for at, _, _ in requests]
    assert all(
        later - earlier > 0.99 * BATCH_PAUSE_S for earlier, later in zip(times, times[BATCH_SIZE:], strict=False)
    )
    assert len({to for _, to, _ in requests}) == 1000
    assert "other" in [request.name for _, _, request in requests[: 3 * BATCH_SIZE]]


def test_a_response_stands_for_a_lost_ack_and_neither_is_reported_twice():
    asking = Asking(nodes=["n0"])
    for flags in (0, ACK_FLAG, 0):
        asking.answer(flags=flags)
    assert [part.value.ack for part in asking.bench.take_effects(PartialResult)] == [True, False]
    assert asking.requests(10.0) == []


def test_tag_filters_are_applied_in_slices_while_answers_arrive():
    peers = 3 * SLICE_MEMBERS
    asking = Asking(peers, early=True, tags={"id": f"^(0|1|{peers - 1})$"}, timeout_s=1.0)
    (running,) = asking.bench.serf.queries._running.values()
    assert len(running.unfiltered) == peers + 1 - SLICE_MEMBERS
    asking.answer("n0", 0)
    asking.answer(f"n{peers - 1}", 0)
    assert {to for _, to, _ in asking.requests(1.0)} == {"127.1.0.1"}
    assert asking.bench.replies()[0].result.silent == ["n1"]


def test_a_slice_of_tag_filters_ends_early_if_they_take_much_work(monkeypatch):
    monkeypatch.setattr(sender, "SLICE_WORK", 10)
    asking = Asking(20, early=True, tags={"id": "^1$"}, timeout_s=1.0)
    (running,) = asking.bench.serf.queries._running.values()
    assert len(running.unfiltered) == 20
    asking.requests(1.0)
    assert asking.bench.replies()[0].result.silent == ["n1"]


def test_a_silent_member_gets_eight_quick_requests_and_then_ones_with_pauses_that_double_up_to_a_minute():
    requests = Asking(timeout_s=600.0).requests(200.0)
    pauses = [later - earlier for earlier, later in pairwise([0.0, *(at for at, _, _ in requests)])]
    assert pauses == pytest.approx([0.6, *7 * [0.2], 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 51.2, 60.0])


def test_the_requests_of_a_short_query_begin_after_a_quarter_of_its_time_and_are_closer():
    assert [at for at, _, _ in Asking(timeout_s=1.6).requests(0.55)] == pytest.approx([0.4, 0.5])


def test_the_id_of_a_reminder_is_that_of_its_query_with_the_highest_bit_set():
    query = replace(Asking().query, id=0x7FFFFFFE)
    assert reminder_for(query) == QueryMessage(
        1, 0xFFFFFFFE, query.addr, 7946, "me", "", None, 0, [b"\x00\x90"], NO_BROADCAST_FLAG
    )


def test_the_requests_of_a_short_query_begin_at_half_of_its_time_although_members_still_answer():
    asking = Asking(3, timeout_s=1.6)
    for name, answered_s in (("n0", 0.3), ("n1", 0.6)):
        assert asking.requests(answered_s) == []
        asking.answer(name, 0)
    assert [at for at, _, _ in asking.requests(0.85)] == pytest.approx([0.8])


def test_of_several_members_that_are_left_alone_each_is_asked_when_its_own_pause_ends():
    asking = Asking(3, nodes=["n0", "n1", "n2"], timeout_s=600.0)
    for name, answered_s in (("n1", 2.0), ("n0", 2.1), ("n2", 2.3)):
        asking.requests(answered_s)
        asking.answer(name)
    ((at, to, _),) = asking.requests(4.0, first_only=True)
    assert (at, to) == (pytest.approx(3.0), "127.1.0.1")
