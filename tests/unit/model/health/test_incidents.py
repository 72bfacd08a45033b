"""Tests the definition of "failed together"."""

import pytest

from gossipd.model.health.incidents import continues_incident, distinct_incidents, find_incidents


@pytest.mark.parametrize(
    ("times", "incidents"),
    [
        ([], []),
        ([5], [[5]]),
        ([0, 30, 60], [[0, 30, 60]]),
        ([0, 30.1], [[0], [30.1]]),
        ([70, 0, 60, 10], [[0, 10], [60, 70]]),
        ([0, 30, 60, 90, 100, 120, 120.1, 130], [[0, 30, 60, 90, 100, 120], [120.1, 130]]),
    ],
)
def test_an_incident_ends_after_a_pause_of_30_s_or_a_length_of_120_s(times, incidents):
    assert find_incidents(times, float) == incidents


def test_items_with_the_same_time_keep_their_order():
    assert find_incidents(["b", "c", "a"], lambda name: 7.0) == [["b", "c", "a"]]


def test_a_moment_before_the_start_does_not_continue_an_incident():
    assert continues_incident(first=100, latest=110, moment=100)
    assert not continues_incident(first=100, latest=110, moment=99.9)


@pytest.mark.parametrize(
    ("times", "distinct"),
    [
        ([], []),
        ([0, 10, 100], [[0, 10], [100]]),
        ([0, 30, 60, 90, 120, 150], []),
        ([0, 30, 60, 90, 120, 150.1], [[0, 30, 60, 90, 120], [150.1]]),
        ([-99, *range(0, 300, 20), 999], [[-99], [999]]),
    ],
)
def test_incidents_that_follow_each_other_without_a_pause_are_turnover(times, distinct):
    assert distinct_incidents(times) == distinct
