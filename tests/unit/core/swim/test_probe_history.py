"""The cause of death that recent probes show, and the record of outages and stalls."""

from __future__ import annotations

import pytest

from gossipd.core.swim.causes import CAUSE_TEXT, Cause
from gossipd.core.swim.probe_history import (
    AFTER_STALL_S,
    BEHIND_S,
    BEHIND_TIMERS,
    HISTORY_LENGTH,
    LATE_TIMERS_MAX,
    OUTAGE_GAP_S,
    OUTAGE_MEMBERS_MAX,
    OUTAGES_KEPT,
    REFUTATION_MEMORY_S,
    STALL_S,
    STALL_WINDOW_S,
    ProbeHistory,
    ProbeResult,
)
from gossipd.core.wire.messages import Dead
from tests.support.swim import NON_MEMBER, Bench

LETTERS = {
    ".": ProbeResult.ACKED,
    "l": ProbeResult.LATE,
    "r": ProbeResult.RELAYED,
    "t": ProbeResult.TCP_ONLY,
    "u": ProbeResult.UDP_REFUSED,
    "s": ProbeResult.STUCK,
    "k": ProbeResult.KEY_MISMATCH,
    "p": ProbeResult.REFUSED,
    "b": ProbeResult.BLOCKED,
    "n": ProbeResult.NO_EVIDENCE,
}


@pytest.mark.parametrize(
    ("probes", "cause_of_death"),
    [
        ("rtr", None),  # Blocked UDP is never a cause of death.
        ("u", None),
        ("..s", Cause.OVERLOADED),
        ("nl", Cause.OVERLOADED),
        ("l.n", None),  # The member was slow once, and now its machine is down.
        ("nnn", None),  # Its machine or its network is down.
        ("nk", Cause.KEY_MISMATCH),
        ("nb", None),  # Other nodes would blame their own firewall.
        ("np", Cause.PORT_REFUSED),
    ],
)
def test_the_cause_of_death_follows_from_the_last_probe(probes: str, cause_of_death: Cause | None) -> None:
    history = ProbeHistory()
    for letter in probes:
        history.add("bea", LETTERS[letter], 1.0)
    assert history.cause_of_death("bea") is cause_of_death


def test_this_process_is_behind_only_while_its_timers_are_late_again_and_again() -> None:
    history = ProbeHistory()
    for _ in range(BEHIND_TIMERS):
        assert not history.is_behind
        history.note_timer_delay(2 * BEHIND_S, 1.0)
        history.note_timer_delay(-1.0, 1.0)  # No probe timer was due.
    assert history.is_behind
    for _ in range(100):
        history.note_timer_delay(2 * BEHIND_S, 2.0)
    for _ in range(LATE_TIMERS_MAX - BEHIND_TIMERS + 1):
        assert history.is_behind
        history.note_timer_delay(BEHIND_S, 3.0)
    assert not history.is_behind


def test_outages_are_merged_and_limited() -> None:
    history = ProbeHistory()
    for began in (0.0, OUTAGE_GAP_S / 2, OUTAGE_GAP_S, 1.5 * OUTAGE_GAP_S):
        history.note_outage("bea", began)
    assert list(history.outages["bea"]) == [0.0, OUTAGE_GAP_S]
    for number in range(OUTAGE_MEMBERS_MAX):
        history.note_outage(f"web{number}", 10.0)
        history.note_outage("cal", 10.0 * number)
    assert len(history.outages) == OUTAGE_MEMBERS_MAX and len(history.outages["cal"]) == OUTAGES_KEPT
    assert list(history.outages)[:2] == ["web1", "web2"], "the members with the oldest outages are dropped"


def test_refutations_are_remembered_for_a_limited_time() -> None:
    history = ProbeHistory()
    history.note_refutation("bea", 1.0)
    assert history.has_refuted_recently("bea", REFUTATION_MEMORY_S) and not history.has_refuted_recently("cal", 1.0)
    assert not history.has_refuted_recently("bea", 1.0 + REFUTATION_MEMORY_S)
    history.note_refutation("cal", 1.0 + REFUTATION_MEMORY_S)
    assert list(history._refuted_at) == ["cal"]
    for name, memories in (("dan", 1.5), ("cal", 2.0), ("eve", 2.75)):
        history.note_refutation(name, memories * REFUTATION_MEMORY_S)
    assert list(history._refuted_at) == ["cal", "eve"], "a member that keeps refuting does not keep older entries"
    history.note_refutation("fay", 4 * REFUTATION_MEMORY_S)
    assert list(history._refuted_at) == ["fay"]


def test_only_members_with_a_failed_probe_are_kept_until_they_respond_again() -> None:
    history = ProbeHistory()
    history.add("bea", ProbeResult.ACKED, 1.0)
    assert not history.recent
    history.add("bea", ProbeResult.RELAYED, 2.0)
    for second in range(HISTORY_LENGTH):
        assert "bea" in history.recent
        history.add("bea", ProbeResult.ACKED, 3.0 + second)
    assert not history.recent


def test_failed_probes_shortly_after_a_stall_of_this_process_are_not_recorded() -> None:
    history = ProbeHistory()
    history.note_timer_delay(1.2, 10.0)
    history.add("bea", ProbeResult.LATE, 10.1)
    assert not history.recent
    history.add("bea", ProbeResult.LATE, 10.1 + AFTER_STALL_S)
    history.note_timer_delay(1.2, 20.0)
    history.add("bea", ProbeResult.STUCK, 20.1)
    history.add("bea", ProbeResult.ACKED, 20.1)
    assert list(history.recent["bea"]) == [ProbeResult.LATE, ProbeResult.ACKED]


def test_a_slightly_late_timer_is_not_a_stall() -> None:
    history = ProbeHistory()
    history.note_timer_delay(STALL_S, 10.0)
    history.add("bea", ProbeResult.LATE, 10.1)
    assert history.recent


def test_a_refutation_discards_only_a_history_that_ends_with_a_refused_port() -> None:
    history = ProbeHistory()
    for name, probes in (("bea", "sp"), ("cal", "ps")):
        for letter in probes:
            history.add(name, LETTERS[letter], 1.0)
        history.note_refutation(name, 2.0)
    assert list(history.recent) == ["cal"]


def test_a_death_that_another_node_reports_without_a_reason_gets_what_our_probes_found() -> None:
    """Serf's agents send no reason, and their message may arrive before any suspicion."""
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.probe_history.add("bea", ProbeResult.STUCK, 4.0)
    bench.states.on_dead(Dead(1, "bea", "dan"), NON_MEMBER, 5.0, bench.out)
    assert (bea.cause, bea.reason) == (Cause.OVERLOADED, f"declared dead by dan: {CAUSE_TEXT[Cause.OVERLOADED]}")
    assert "bea" not in bench.states.probe_history.recent


def test_a_process_is_stalling_only_while_two_stalls_lie_within_the_window():
    history = ProbeHistory()
    history.note_timer_delay(2 * STALL_S, 100.0)
    assert not history.is_stalling(100.0)
    history.note_timer_delay(2 * STALL_S, 101.0)
    assert [history.is_stalling(100.0 + after_s) for after_s in (1.0, STALL_WINDOW_S - 0.1, STALL_WINDOW_S)] == [
        True,
        True,
        False,
    ]


@pytest.mark.parametrize(("probes", "refuses"), [("", False), ("nu", True), ("u.", False)])
def test_the_last_probe_shows_whether_a_member_refuses_only_udp(probes: str, refuses: bool) -> None:
    history = ProbeHistory()
    for letter in probes:
        history.add("bea", LETTERS[letter], 1.0)
    assert history.refuses_only_udp("bea") is refuses


def test_a_new_process_has_neither_stalled_nor_been_pinged() -> None:
    history = ProbeHistory()
    assert not history.has_just_stalled(0.0) and not history.is_stalling(0.0) and history.last_ping_received < 0.0
