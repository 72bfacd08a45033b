"""When troubles are due for an alert, and when they are over."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.alerting.sightings import GATHER_S, SIGHTINGS_MAX, Shown, Sightings, due_news
from gossipd.core.alerting.topics import IMPAIRED, INSTANCE, LOST, Topic
from gossipd.model.health.episodes import MEMORY_S, QUIET_S, RELAPSE_QUIET_S, UNSTEADY_QUIET_MAX_S

A, B, PATH_TO_A = Topic("a", LOST), Topic("b", LOST), Topic("a", IMPAIRED)
WEB_ON_A, WEB_ON_B = Topic("a", INSTANCE, "web"), Topic("b", INSTANCE, "web")


def observe(sightings, topics, now, after_s=30):
    """Return the topics that are due."""
    sightings.observe({topic: Shown({topic.member: None}) for topic in topics}, lambda _: False, now)
    sightings.note_ends(lambda _: True, now)
    return {seen.topic for seen in due_news(sightings.unrecorded(now), after_s, now)}


def timeline(*spans, step_s=1):
    """Return the times of the alerts and, negated, of the all-clears. A span is (start, end, topic)."""
    sightings, recorded, times = Sightings(), set(), []
    for now in range(0, int(spans[-1][1]) + 700, step_s):
        if due := observe(sightings, [topic for start, end, topic in spans if start <= now < end], now):
            recorded |= due
            times.append(now)
        elif recorded and all(seen.episodes.is_over(now) for seen in sightings.of(recorded)):
            recorded = set()
            times.append(-now)
        sightings.set_recorded(recorded, now)
    return times


@pytest.mark.parametrize(
    ("spans", "times"),
    [
        ([(0, 30, A)], []),
        ([(0, 31, A)], [30, -31 - QUIET_S]),
        ([(0, 90, A), (20, 99, B)], [30, -109]),
        ([(0, 90, A), (21, 33, WEB_ON_B)], [30, -100]),
        ([(0, 29, A), (29, 32, PATH_TO_A)], []),
        ([(0, 29, A), (29, 90, PATH_TO_A)], [29 + QUIET_S, -100]),
        ([(0, 20, WEB_ON_A), (20, 90, A)], [30, -100]),
        ([(n, n + 50, A) for n in (0, 100, 300, 600)], [30, -60, 130, -650 - 1.5 * 250]),
        ([(n, n + 50, A) for n in (0, 100)], [30, -60, 130, -150 - RELAPSE_QUIET_S]),
        ([(n, n + 50, A) for n in (0, 90, 180, 270, 370)], [30, -60, 120, -420 - 1.5 * 50]),
        ([(n, n + 50, A) for n in (0, 90, 180, 270, 371)], [30, -60, 120, -421 - RELAPSE_QUIET_S]),
        ([(0, 50, A), (100, 900, A)], [30, -60, 130, -910]),
        ([(0, 2, A), (9, 11, A), (300, 350, A)], [330, -350 - UNSTEADY_QUIET_MAX_S]),
        ([(n, n + 2, A) for n in (0, 20, 40, 60, 80, 200)], [80, -82 - 27]),
        ([(0, 50, A), (55, 200, A)], [30, -210]),
        ([(0, 200, PATH_TO_A), (50, 200, A)], [30, 80, -210]),
        ([(10 * n, 10 * n + 20, Topic(f"web{n}", INSTANCE, "web")) for n in range(20)], []),
    ],
)
def test_an_incident_that_lasts_is_one_alert_until_it_gets_worse(spans, times):
    assert timeline(*spans) == times


@pytest.mark.parametrize(
    ("count", "period_s", "times"), [(4, 60, []), (9, 60, [240, -482 - 87]), (6, MEMORY_S + 3, [])]
)
def test_a_trouble_that_keeps_coming_back_is_one_alert(count, period_s, times):
    assert timeline(*((n * period_s, n * period_s + 2, WEB_ON_A) for n in range(count))) == times


def irregular_failures(seed, mean_pause_s, down_s=50):
    rng, start = Random(seed), 0
    while start < 3600:
        yield start, start + down_s, WEB_ON_A
        start += down_s + 5 + 5 * int(rng.expovariate(5 / mean_pause_s))


@pytest.mark.parametrize(("mean_pause_s", "count_of_0_2"), [(30, 40), (120, 66), (240, 96)])
def test_irregular_flapping_sends_no_more_than_in_version_0_2(mean_pause_s, count_of_0_2):
    counts = [len(timeline(*irregular_failures(seed, mean_pause_s), step_s=5)) for seed in range(1, 11)]
    assert all(counts) and sum(counts) <= count_of_0_2


def test_a_node_gets_time_to_agree_with_the_all_clear_of_another():
    sightings = Sightings()
    observe(sightings, [PATH_TO_A], 0)
    sightings.set_recorded({PATH_TO_A}, 0)
    sightings.set_recorded((), 100)
    assert [observe(sightings, [PATH_TO_A], now + GATHER_S, after_s=1) for now in (99, 100)] == [set(), {PATH_TO_A}]


def test_brief_troubles_of_ever_new_members_take_bounded_memory():
    sightings = Sightings()
    for now in range(8):
        observe(sightings, [Topic(f"{now}-{number}", LOST) for number in range(500)], now)
    observe(sightings, [], 8)
    assert len([*sightings]) == SIGHTINGS_MAX
