"""The sentences in `Dead.why` are protocol: nodes of other versions recognize a cause by their first words."""

from __future__ import annotations

import pytest

from gossipd.core.swim.causes import CAUSE_TEXT, Cause, classify
from gossipd.core.swim.probe_history import ProbeResult
from gossipd.core.wire.messages import Dead, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive

SILENCE = "no response for 4.0 s, suspected by cal"


def test_the_sentences_keep_their_bytes() -> None:
    assert CAUSE_TEXT == {
        Cause.KEY_MISMATCH: "has another encryption key, or none",
        Cause.OVERLOADED: "gossipd there responds late or not at all, but its machine does",
        Cause.PORT_REFUSED: "port refused",
        Cause.STOPPED: "gossipd there was stopped",
        Cause.NO_RESPONSE: "no response",
        Cause.MISSED_DEPARTURE: "not seen since this node started",
    }


@pytest.mark.parametrize("cause", CAUSE_TEXT)
def test_only_the_first_words_decide_the_cause(cause: Cause) -> None:
    assert classify(f"{CAUSE_TEXT[cause]}; {SILENCE}") is cause
    assert classify(f"something new; {CAUSE_TEXT[cause]}") is Cause.UNKNOWN


@pytest.mark.parametrize(
    ("last_probe", "stopping", "cause", "prefix"),
    [
        (ProbeResult.NO_EVIDENCE, False, Cause.NO_RESPONSE, ""),
        (ProbeResult.BLOCKED, False, Cause.NO_RESPONSE, ""),
        (ProbeResult.KEY_MISMATCH, False, Cause.KEY_MISMATCH, "has another encryption key, or none; "),
        (ProbeResult.NO_EVIDENCE, True, Cause.STOPPED, "gossipd there was stopped; "),
        (ProbeResult.REFUSED, True, Cause.PORT_REFUSED, "port refused; "),
    ],
)
def test_our_dead_message_begins_with_the_cause(
    last_probe: ProbeResult, stopping: bool, cause: Cause, prefix: str
) -> None:
    bench = Bench(verify_suspicions=False)
    bea, _ = bench.add("bea", "cal")
    bench.states.on_alive(alive("bea", 2, stopping=stopping), NON_MEMBER, 0.0, bench.out)
    bench.states.on_suspect(Suspect(2, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    bench.states.probe_history.add("bea", last_probe, 7.0)
    bench.states.advance(10.0, bench.out)
    bench.gossiper.advance(10.0, bench.out)
    assert bench.sent(Dead)[0] == Dead(2, "bea", "me", f"{prefix}no response for 9.0 s, suspected by cal")
    assert bea.cause is cause


@pytest.mark.parametrize(
    ("why", "cause", "shown"),
    [
        (SILENCE, Cause.KEY_MISMATCH, f"has another encryption key, or none; {SILENCE}"),
        ("port refused, seen by cal", Cause.PORT_REFUSED, "port refused, seen by cal"),
        ("something new", Cause.UNKNOWN, "something new"),
    ],
)
def test_our_own_evidence_overrides_only_a_report_of_silence(why: str, cause: Cause, shown: str) -> None:
    bench = Bench()
    bea, _ = bench.add("bea", "cal")
    bench.states.probe_history.add("bea", ProbeResult.KEY_MISMATCH, 1.0)
    bench.states.on_dead(Dead(1, "bea", "cal", why), NON_MEMBER, 2.0, bench.out)
    assert (bea.cause, bea.reason) == (cause, f"declared dead by cal: {shown}")
    bench.gossiper.advance(2.0, bench.out)
    assert bench.sent(Dead)[0].why == why, "the message is forwarded unchanged"


def test_a_member_that_returns_has_no_cause_any_more() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.states.on_dead(Dead(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    assert bea.cause is Cause.NO_RESPONSE
    bench.states.on_alive(alive("bea", 2), NON_MEMBER, 2.0, bench.out)
    assert bea.cause is None
