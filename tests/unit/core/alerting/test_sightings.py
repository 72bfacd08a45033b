"""When troubles are due for an alert, and when they are over."""

from __future__ import annotations

import pytest

from gossipd.core.alerting.sightings import (
    AGREEMENT_S,
    PAUSE_MAX_S,
    QUIET_S,
    REJOIN_S,
    RELAPSE_QUIET_S,
    UNSTEADY_QUIET_MAX_S,
    Sightings,
)
from gossipd.core.alerting.subjects import subject, topics_of
from gossipd.model.troubles import Trouble, TroubleCause


def trouble(cause, *members):
    return Trouble(TroubleCause(cause), members, 0.0, cause, services=("web",))


def observe(sightings, troubles, now):
    sightings.observe({topic: one for one in troubles for topic in topics_of(one, ())}, lambda *_: False, now)


def timeline(*spans):
    """Return the times of the alerts and, negated, of the all-clears. A span is (start, end, cause, member)."""
    sightings, reported, times = Sightings(), set(), []
    for now in range(3000):
        observe(sightings, [trouble(*what) for start, end, *what in spans if start <= now < end], now)
        sightings.set_reported(set(reported), now)
        if due := sightings.due(30, now):
            reported.update(seen.topic.subject for seen in due)
            times.append(now)
        elif reported and all(sightings.is_over(key, now) for key in reported):
            reported = set()
            times.append(-now)
    return times


@pytest.mark.parametrize(
    ("spans", "times"),
    [
        ([(0, 30, "down", "a")], []),
        ([(0, 31, "down", "a")], [30, -31 - QUIET_S]),
        ([(0, 90, "down", "a"), (20, 99, "crash", "b")], [30, -109]),
        ([(0, 90, "down", "a"), (20, 33, "service", "b")], [30, -100]),
        (
            [
                (0, 150, "flapping", "a"),
                *((n, n + 2, why, "a") for n in range(40, 99, 7) for why in ("crash", "outage")),
            ],
            [30, -160],
        ),
        ([(0, 29, "down", "a"), (29, 32, "unlisted", "a")], []),
        ([(0, 29, "down", "a"), (29, 90, "unlisted", "a")], [29 + REJOIN_S, -100]),
        ([(0, 20, "service", "a"), (20, 90, "down", "a")], [30, -100]),
        ([(n, n + 50, "service", "a") for n in (0, 100, 300, 600)], [30, -60, 130, -650 - 1.5 * 250]),
        ([(n, n + 50, "service", "a") for n in (0, 100)], [30, -60, 130, -150 - RELAPSE_QUIET_S]),
        ([(0, 50, "down", "a"), (100, 900, "down", "a")], [30, -60, 130, -910]),
        ([(0, 2, "down", "a"), (9, 11, "down", "a"), (300, 350, "down", "a")], [330, -350 - UNSTEADY_QUIET_MAX_S]),
        ([(0, 50, "down", "a"), (55, 200, "missing", "a")], [30, -210]),
        ([(0, 50, "loss", "a"), (50, 200, "down", "a")], [30, 80, -210]),
        ([(0, 50, "service", "a"), (50, 200, "outage", "a")], [30, 80, -210]),
        ([(0, 200, "disk", "a"), (50, 200, "handler", "a")], [30, 80, -210]),
        ([(10 * n, 10 * n + 20, "service", f"web{n}") for n in range(20)], []),
    ],
)
def test_an_incident_that_lasts_is_one_alert_until_it_gets_worse(spans, times):
    assert timeline(*spans) == times


@pytest.mark.parametrize(
    ("count", "period_s", "times"), [(4, 60, []), (9, 60, [240, -482 - 87]), (6, PAUSE_MAX_S + 3, [])]
)
def test_a_trouble_that_keeps_coming_back_is_one_alert(count, period_s, times):
    assert timeline(*((n * period_s, n * period_s + 2, "service", "a") for n in range(count))) == times


def test_a_node_gets_time_to_agree_with_the_all_clear_of_another():
    sightings = Sightings()
    observe(sightings, [trouble("loss", "a")], 0)
    sightings.set_reported({subject("a")}, 0)
    sightings.set_reported(set(), 100)
    assert not sightings.due(1, 100 + AGREEMENT_S) and sightings.due(1, 101 + AGREEMENT_S)
