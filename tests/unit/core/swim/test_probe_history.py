"""From the outcomes of probes to a cause."""

from __future__ import annotations

import pytest

from gossipd.core.swim.probe_history import (
    AFTER_STALL_S,
    BLOCKED,
    OTHER_KEY,
    OVERLOADED,
    PORT_REFUSED,
    RECENT,
    UDP_HERE,
    UDP_THERE,
    ProbeHistory,
    ProbeResult,
    cause,
)
from gossipd.core.wire.messages import Dead
from tests.support.swim import STRANGER, Bench

LETTERS = {
    ".": ProbeResult.ACKED,
    "l": ProbeResult.LATE,
    "r": ProbeResult.RELAYED,
    "t": ProbeResult.TCP,
    "s": ProbeResult.STUCK,
    "k": ProbeResult.KEY,
    "p": ProbeResult.REFUSED,
    "b": ProbeResult.BLOCKED,
    "n": ProbeResult.NONE,
}


@pytest.mark.parametrize(
    ("probes", "pings_us", "up", "dead"),
    [
        ("r", True, "", ""),  # one lost packet
        ("rr.", True, "", ""),
        ("rtr", True, UDP_THERE, ""),  # not why it died
        ("rtr", False, UDP_HERE, ""),
        ("l.s", False, OVERLOADED, OVERLOADED),
        ("..s", False, "", OVERLOADED),
        ("l.n", False, "", ""),  # it was slow once, and now its machine is down
        ("nnn", False, "", ""),  # its machine or its network is down
        ("nk", False, OTHER_KEY, OTHER_KEY),
        ("nb", False, BLOCKED, ""),  # others would take it for their own firewall
        ("np", False, PORT_REFUSED, PORT_REFUSED),
    ],
)
def test_a_cause_follows_from_the_last_probes(probes: str, pings_us: bool, up: str, dead: str) -> None:
    outcomes = [LETTERS[letter] for letter in probes]
    assert (cause(outcomes, pings_us, dead=False), cause(outcomes, pings_us, dead=True)) == (up, dead)


def test_only_members_with_a_failed_probe_are_kept_until_they_respond_again() -> None:
    outcomes = ProbeHistory()
    outcomes.add("bea", ProbeResult.ACKED, 1.0)
    assert not outcomes.recent
    outcomes.add("bea", ProbeResult.RELAYED, 2.0)
    for second in range(RECENT):
        assert "bea" in outcomes.recent
        outcomes.add("bea", ProbeResult.ACKED, 3.0 + second)
    assert not outcomes.recent


def test_after_a_stall_of_this_process_nobody_else_is_blamed() -> None:
    outcomes = ProbeHistory()
    outcomes.woke(1.2, 10.0)
    outcomes.add("bea", ProbeResult.LATE, 10.1)
    assert not outcomes.recent
    outcomes.add("bea", ProbeResult.LATE, 10.1 + AFTER_STALL_S)
    assert outcomes.recent


def test_a_death_that_another_node_reports_without_a_reason_gets_what_our_probes_found() -> None:
    """Serf's agents send none, and the message may come before any suspicion."""
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.swim.outcomes.add("bea", ProbeResult.STUCK, 4.0)
    bench.swim.on_dead(Dead(1, "bea", "dan"), STRANGER, 5.0, bench.out)
    assert bea.reason == f"declared dead by dan: {OVERLOADED}"
