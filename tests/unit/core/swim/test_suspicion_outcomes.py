"""A node asks a live member about suspicions that stay open, and responds to such questions."""

from __future__ import annotations

import pytest

from gossipd.core.swim.suspicion_outcomes import ASKED_MAX, RESPONSES_AT_ONCE, RESPONSES_PER_S
from gossipd.core.wire.messages import Dead, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive


def asked(bench, now):
    bench.clear_broadcasts()
    bench.memberlist.outcomes.ask(now, bench.out)
    return bench.packets()


@pytest.mark.parametrize(
    ("accusers", "now", "named"),
    [(["dan"], 1.0, "dan"), (["me", "dan"], 1.0, "dan"), (["dan"], 0.99, None), (["me"], 1.0, None)],
)
def test_a_question_goes_to_a_live_member_after_a_probe_interval_and_names_another_accuser(accusers, now, named):
    bench = Bench()
    _, cal, _ = bench.add("bea", "cal", "dan")
    bench.states.on_suspect(Suspect(1, "dan", "me"), None, 0.0, bench.out)
    for accuser in accusers:
        bench.states.on_suspect(Suspect(1, "bea", accuser), None, 0.0, bench.out)
    assert asked(bench, now) == ([(cal.address, Suspect(1, "bea", named))] if named else [])


def test_each_probe_interval_asks_about_the_oldest_suspicions_only():
    bench = Bench(eager=False, gossip_interval_s=0)
    names = [f"n{number}" for number in range(ASKED_MAX + 1)]
    bench.add("cal", *"defghijklm", *names)
    for name in names:
        bench.states.on_suspect(Suspect(1, name, "cal"), None, -1.0, bench.out)
    bench.clear_broadcasts()
    bench.run(0.999)
    questions = [message for message in bench.sent(Suspect) if message.source == "cal"]
    assert sorted(question.node for question in questions) == sorted(names[:ASKED_MAX])


def responses(outcome, *, incarnation=2, now=0.5, source=None, refuted=None, **settings):
    """Apply `outcome` and the claim `refuted` at time 0, and return the responses to a question about bea."""
    bench = Bench(**settings)
    _, cal = bench.add("bea", "cal")
    bench.states.on_suspect(Suspect(2, "bea", "cal"), None, 0.0, bench.out)
    for claim in filter(None, (outcome, refuted)):
        apply = bench.states.on_dead if isinstance(claim, Dead) else bench.states.on_alive
        apply(claim, None, 0.0, bench.out)
    bench.clear_broadcasts()
    bench.memberlist.outcomes.respond(Suspect(incarnation, "bea", "cal"), source or cal.address, now, bench.out)
    assert all(to == cal.address for to, _ in bench.packets())
    return [message for _, message in bench.packets()]


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (Dead(2, "bea", "cal"), [Dead(2, "bea", "me")]),
        (Dead(2, "bea", "bea"), [Dead(2, "bea", "bea")]),
        (alive("bea", 3, b"tags"), [alive("bea", 3, b"tags")]),
        (alive("bea", 3, stopping=True), []),
        (None, []),
    ],
)
def test_the_response_is_the_death_the_leave_or_the_refutation(outcome, expected):
    assert responses(outcome) == expected


@pytest.mark.parametrize("outcome", [Dead(2, "bea", "cal"), alive("bea", 3)])
@pytest.mark.parametrize(
    "case", [{"now": 0.49}, {"incarnation": 3}, {"source": NON_MEMBER}, {"verify_suspicions": False}], ids=str
)
def test_fresh_outcomes_newer_suspicions_and_strangers_get_no_response(outcome, case):
    assert responses(outcome, **case) == []


@pytest.mark.parametrize(
    ("refuted", "outcome", "now", "count"),
    [
        (Dead(1, "me", "cal"), Dead(2, "bea", "cal"), 3.99, 0),
        (Dead(1, "me", "cal"), Dead(2, "bea", "cal"), 4.0, 1),
        (Dead(1, "me", "cal"), Dead(2, "bea", "bea"), 3.99, 1),
        (Dead(1, "me", "cal"), alive("bea", 3), 3.99, 1),
        (Dead(1, "me", "me"), Dead(2, "bea", "cal"), 3.99, 1),
        (alive("me", 5), Dead(2, "bea", "cal"), 3.99, 1),
    ],
)
def test_a_node_that_was_unreachable_withholds_only_deaths_for_a_suspicion_timeout(refuted, outcome, now, count):
    assert len(responses(outcome, refuted=refuted, now=now)) == count


def test_a_flood_of_questions_gets_a_limited_number_of_responses():
    bench = Bench()
    _, cal = bench.add("bea", "cal")
    for now in (1.0, 2.0):
        for _ in range(1000):
            bench.memberlist.outcomes.respond(Suspect(0, "bea", "cal"), cal.address, now, bench.out)
    assert len(bench.out) == RESPONSES_AT_ONCE + RESPONSES_PER_S
