"""Tests for what the origin of a query makes of the answers, and for when the query ends."""

from __future__ import annotations

import pytest

from gossipd.core.commands import QueryAnswer, QueryOutcome, ScriptResult, StartQuery
from gossipd.core.effects import PartialResult, Reply
from gossipd.core.serf.lamport import LEAD_MAX
from gossipd.core.serf.messages import PING, QueryMessage, decode, encode_query
from gossipd.core.serf.queries import sender
from gossipd.errors import CommandError
from tests.unit.core.serf.queries.crowds import TOO_MANY_NAMES, Asking, crowd

UNKNOWN_SYNTAX = {"role": r"\p{Garay}"}
DONE = ScriptResult(0, 0.1)

# What a member sends, as the arguments of `Asking.answer`
ACK: dict[str, object] = {}
DECLINE = {"no_answer": True}
RUNNING = {"running": True}
RESPONSE = {"flags": 0}
RESULT = {"flags": 0, "result": DONE}
LAST_RESULT = RESULT | DECLINE


def answers(asking: Asking) -> list[QueryAnswer]:
    return [part.value for part in asking.bench.take_effects(PartialResult)]


def kinds(answer: QueryAnswer) -> str:
    fields = ("ack", "declined", "unsupported", "running", "result")
    return "+".join(field for field in fields if getattr(answer, field)) or "response"


def has_ended_by(asking: Asking, time_s: float) -> bool:
    asking.bench.run_until(asking.began + time_s)
    return any(isinstance(effect, Reply) for effect in asking.bench.out)


def test_a_query_at_the_limits_is_sent_with_an_hour_at_most_and_nil_for_an_empty_payload():
    bench = crowd(1, protocol=4)
    bench.run_command(StartQuery("load", b"", relay_factor=255, timeout_s=3601.0))
    (sent,) = bench.drain_broadcasts()
    addr = bytes([127, 0, 47, 1])
    query = QueryMessage(1, decode(sent).id, addr, 7946, "me", "load", None, 3600 * 10**9, relay_factor=255)
    assert sent == encode_query(query)


@pytest.mark.parametrize("ltime", [1, 2 * LEAD_MAX], ids=["running", "from the future"])
def test_a_query_that_is_still_running_or_was_never_sent_cannot_be_resumed(ltime):
    with pytest.raises(CommandError, match="cannot resume"):
        Asking().bench.run_command(StartQuery("load", resumes=(ltime, 7)))


@pytest.mark.parametrize(
    ("fields", "recipients"),
    [
        ({}, 11),
        ({"tags": {"id": "^[0-3]$"}}, 4),
        ({"tags": UNKNOWN_SYNTAX}, 11),
        ({"nodes": ["n0", "n1"]}, 2),
        ({"nodes": ["nobody"], "tags": {"id": "."}}, 0),
    ],
)
def test_a_query_with_a_body_allows_2_ms_for_each_further_member_that_may_fetch_it(fields, recipients):
    query = Asking(10, results=True, signature=b"s", **fields).query
    assert query.body_spread_ms == 2 * max(recipients - 1, 0)


@pytest.mark.parametrize(
    ("fields", "sent", "reported", "ends"),
    [
        ({}, [RUNNING], ["ack"], False),
        ({}, [RUNNING, RUNNING, RUNNING], ["ack", "running"], False),
        ({}, [ACK, RUNNING], ["ack", "running"], False),
        ({"ack": False}, [RUNNING, RUNNING], ["running"], False),
        ({}, [RESPONSE], ["ack", "response"], True),
        ({}, [RESPONSE | RUNNING], ["ack", "running", "response"], False),
        ({}, [RESULT, RUNNING], ["ack", "result"], False),
        ({}, [RESULT, RESPONSE], ["ack", "result", "response"], True),
        ({}, [LAST_RESULT, LAST_RESULT], ["ack", "result"], True),
        ({"results": False}, [RUNNING, RESPONSE | RUNNING, LAST_RESULT], [], False),
        ({"name": PING, "payload": None}, [RESPONSE], ["response"], True),
        ({"signature": b"s"}, [ACK], ["ack+unsupported"], True),
        ({"signature": b"s", "ack": False}, [ACK], ["ack+unsupported"], True),
        ({"signature": b"s"}, [DECLINE], ["ack+declined"], True),
        ({"signature": b"s"}, [RUNNING, RESULT], ["ack", "result"], False),
    ],
)
def test_each_kind_of_answer_is_reported_once_and_only_a_final_one_ends_the_wait(fields, sent, reported, ends):
    asking = Asking(nodes=["n0"], early=True, **{"results": True, **fields})
    for answer in sent:
        asking.answer(**answer)
    assert [(kinds(answer), answer.ltime, answer.id) for answer in answers(asking)] == [
        (kind, 1, asking.query.id) for kind in reported
    ]
    assert has_ended_by(asking, 0.0) is ends


@pytest.mark.parametrize(("peers", "limit"), [(1, 64), (39, 80)])
@pytest.mark.parametrize(
    ("ack", "sent", "reported"), [(True, RESPONSE, ["ack", "response"]), (False, RUNNING, ["running"])]
)
def test_answers_are_accepted_from_twice_as_many_names_as_there_are_members(peers, limit, ack, sent, reported):
    asking = Asking(peers, nodes=["n0"], ack=ack, results=True)
    for number in range(limit + 2):
        asking.answer(f"forged{number}", **sent)
    assert [kinds(answer) for answer in answers(asking)] == limit * reported


def test_a_query_without_a_timeout_gives_up_16_seconds_after_the_last_report_of_running_scripts():
    asking = Asking(nodes=["n0"], results=True, timeout_s=0.0)
    asking.answer(**RUNNING)
    assert not has_ended_by(asking, 16.0) and has_ended_by(asking, 17.0)


def test_the_scripts_of_a_member_that_has_failed_do_not_extend_the_query():
    asking = Asking(2, nodes=["n0"], results=True, timeout_s=0.0)
    asking.answer(**RUNNING)
    asking.bench.member_goes_down("n1")
    assert not has_ended_by(asking, 5.0)
    asking.bench.member_goes_down("n0")
    assert has_ended_by(asking, 5.0)


def test_queries_end_only_when_their_filters_have_been_applied_to_all_members_a_slice_at_a_time(monkeypatch):
    monkeypatch.setattr(sender, "SLICE_MEMBERS", 2)
    bench = crowd(5, now=0.0)
    for id in (1, 2):
        bench.run_command(StartQuery("load", tags={"id": f"^{id}$"}, early=True, timeout_s=0.0001), id)
    for id, end_s in ((1, 0.002), (2, 0.004)):
        bench.run_until(end_s - 0.0001)
        assert bench.replies() == []
        bench.run_until(end_s + 0.0001)
        assert bench.replies() == [Reply(id, QueryOutcome([], [], [f"n{id}"]))]


def test_no_member_is_asked_again_if_only_others_may_understand_the_filters(monkeypatch):
    monkeypatch.setattr(sender, "SLICE_MEMBERS", 2)
    asking = Asking(3, tags=UNKNOWN_SYNTAX, early=True, timeout_s=1.0)
    assert asking.requests(1.0) == []
    assert asking.bench.replies() == [Reply(3, QueryOutcome([], [], None))]


@pytest.mark.parametrize("tags", [{"role": "web"}, UNKNOWN_SYNTAX])
def test_a_split_query_is_sent_to_the_named_members_also_if_only_they_may_understand_the_filters(tags):
    asking = Asking(3, nodes=["n0", "n1", *TOO_MANY_NAMES], tags=tags, early=True, timeout_s=1.0)
    assert {host for _, host, _ in asking.requests(1.0)} == {"127.1.0.0", "127.1.0.1"}


def test_the_recipients_of_a_query_whose_expression_exceeds_the_limit_are_unknown():
    bench = crowd(1, query_bytes=1300)
    bench.run_command(StartQuery("load", tags={"role": 1025 * "x"}, early=True, timeout_s=1.0), 3)
    bench.run_until(bench.now + 1.0)
    assert bench.replies() == [Reply(3, QueryOutcome([], [], None))]


@pytest.mark.parametrize(("own_name", "events"), [([], []), (["me"], ["query:load@1"])])
def test_a_split_query_runs_here_only_if_it_names_this_node_and_its_broadcast_runs_nowhere(own_name, events):
    asking = Asking(nodes=["n0", *own_name, *TOO_MANY_NAMES], early=True)
    assert asking.bench.take_summaries() == events and asking.bench.serf.clocks.query.time == 2
    other = crowd(1, name="n1")
    assert other.receive_message(encode_query(asking.query)) and other.out == []


def test_a_resumed_query_waits_16_seconds_for_a_first_report():
    asking = Asking(nodes=["n0"], early=True, results=True, resumes=(4, 7))
    assert not has_ended_by(asking, 15.9) and has_ended_by(asking, 16.0)


def test_a_query_that_is_not_early_lasts_until_its_deadline_although_all_have_responded():
    asking = Asking(nodes=["n0"])
    asking.answer(**RESPONSE)
    assert not has_ended_by(asking, 9.9) and has_ended_by(asking, 10.0)


def test_all_scripts_that_only_a_first_ack_announced_are_reported_when_the_query_ends():
    asking = Asking(3, nodes=["n0", "n1", "n2"], results=True, timeout_s=1.0)
    for source in ("n0", "n1", "n2"):
        asking.answer(source, **RUNNING)
    asking.answer("n1", **LAST_RESULT)
    assert has_ended_by(asking, 1.0)
    assert [answer.source for answer in answers(asking) if answer.running] == ["n0", "n2"]
