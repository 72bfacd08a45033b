"""The incidents, ranges and rows of the timeline of `gossipctl web`."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.ctl.commands.web.cluster import Cluster, State
from gossipd.ctl.commands.web.episodes import Ending, Episode, Kind
from gossipd.ctl.commands.web.timeline import Range, incidents_of, ranges_of, row_tag, rows_of
from tests.support.web_readings import NOW, change, history_of, member, reading, trouble

HOUR = Range(NOW - 3600, NOW)


def episodes(names, start, end=inf, state="failed", **fields):
    """Return an episode for each letter of `names`."""
    return [Episode(name, State(state), NOW + start, NOW + end, **fields) for name in names]


def letters(items):
    return ["".join(sorted(item.names)) for item in items]


def test_an_incident_spans_its_episodes():
    parts = [("a", -90, -30, "why"), ("b", -70, -10, "other"), ("c", -60, -20, "other")]
    (one,) = incidents_of(episodes(*part, reason=reason, ending=Ending.OVER)[0] for *part, reason in parts)
    assert one == (
        "failed",
        {"a", "b", "c"},
        NOW - 90,
        NOW - 60,
        NOW - 10,
        "over",
        Kind(),
        {"why", "other"},
        None,
        NOW - 10,
    )


@pytest.mark.parametrize(
    ("first", "second", "are_together"),
    [
        ({}, {"start": 30}, True),
        ({}, {"start": 31}, False),
        ({}, {"state": "suspect"}, False),
        ({}, {"end": 50}, False),
        ({"end": 50}, {"end": 50, "ending": Ending.OVER}, False),
        ({"end": 0, "state": "left"}, {"end": 1, "state": "left", "ending": Ending.REMOVED}, True),
        ({"reason": "x"}, {"reason": "y"}, True),
        ({"reason": "x", "state": "trouble"}, {"reason": "y", "state": "trouble"}, True),
        ({"kind": Kind("check", "x")}, {"kind": Kind("check", "y")}, False),
        ({"kind": Kind("check", "x", "warning")}, {"kind": Kind("check", "x", "critical")}, False),
        ({"group_id": "x"}, {"group_id": "y"}, False),
    ],
)
def test_only_similar_episodes_that_began_together_are_one_incident(first, second, are_together):
    found = incidents_of(episodes("b", **{"start": 1} | second) + episodes("a", 0, **first))
    assert letters(found) == (["ab"] if are_together else ["a", "b"])


@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        ([("a", 0, 8), ("a", 11, 19)], [("a", 0, 8), ("a", 11, 19)]),
        ([("a", 0, 8), ("b", 11, 19)], [("a", 0, 8), ("b", 11, 19)]),
        ([("a", 0, 11), ("b", 11, 19)], [("ab", 0, 19)]),
        ([("ab", 0, 8), ("ab", 11, 19)], [("ab", 0, 8), ("ab", 11, 19)]),
        ([("a", 0, 8), ("b", 1, 15), ("a", 11, 19)], [("ab", 0, 15), ("a", 11, 19)]),
    ],
)
@pytest.mark.parametrize("state", ["failed", "suspect", "trouble"])
def test_an_incident_does_not_span_a_recovery(state, parts, expected):
    found = incidents_of(one for part in parts for one in episodes(*part, state, ending=Ending.OVER))
    assert [("".join(sorted(one.names)), one.start - NOW, one.end - NOW) for one in found] == expected


@pytest.mark.parametrize("fields", [{"ending": Ending.UNKNOWN}, {"ending": Ending.OVER, "unseen_s": 60}])
def test_failures_whose_ends_were_not_seen_stay_together(fields):
    assert letters(incidents_of(episodes("a", 0, 0, **fields) + episodes("b", 5, 5, **fields))) == ["ab"]


def ranges(*lists, period_start=NOW - 3600, changes=()):
    incidents = incidents_of(episode for episodes in lists for episode in episodes)
    found = ranges_of(history_of(reading(), changes=changes), incidents, period_start)
    return {name: (start - NOW, end - NOW) for name, (start, end) in found.items()}


@pytest.mark.parametrize(
    ("period_start", "times", "start"),
    [(NOW - 900, [-500], -900), (NOW + 900, [], -60)],
)
def test_the_period_begins_at_since(period_start, times, start):
    changes = [change(time, "member-update", "a") for time in times]
    assert ranges(period_start=period_start, changes=changes)["period"] == (start, 0)


def test_everything_includes_the_period_and_the_first_incident():
    assert ranges()["all"] == ranges(episodes("a", -60))["all"] == (-3780, 0)
    assert ranges(episodes("a", -8000), episodes("b", -60))["all"] == (-8400, 0)


@pytest.mark.parametrize(
    ("lists", "expected"),
    [
        ([], (-3600, 0)),
        ([episodes("a", -60, -60, "joined")], (-3600, 0)),
        ([episodes("a", -300)], (-400, 0)),
        ([episodes("a", -300, -290)], (-330, -260)),
        ([episodes("a", 100)], (-30, 0)),
        ([episodes("ab", -300), episodes("c", 3000)], (-400, 0)),
        ([episodes("abc", -900, -800), episodes("d", -700, -600), episodes("e", -2000)], (-1000, -500)),
        ([episodes("abc", -900, state="trouble"), episodes("d", -300)], (-400, 0)),
        ([episodes("abc", -3601), episodes("d", -300, state="suspect")], (-400, 0)),
        ([episodes("abc", -3600), episodes("d", -300)], (-4800, 0)),
        ([episodes("a", -9000)], (-12000, 0)),
        ([episodes("abcd", -3600), episodes("ef", 0)], (-30, 0)),
        ([episodes("abcd", -3300), episodes("ef", 0)], (-4400, 0)),
    ],
)
def test_the_range_of_the_incident_surrounds_the_largest_recent_failure(lists, expected):
    assert ranges(*lists)["incident"] == pytest.approx(expected, abs=1e-3)


def rows(*lists, cluster=None, shown=HOUR):
    return rows_of(cluster or Cluster(reading()), incidents_of(one for episodes in lists for one in episodes), shown)


def test_a_range_has_rows_only_for_the_incidents_that_touch_it():
    lists = [episodes("a", -900, -501), episodes("b", -800, -500), episodes("c", -200), episodes("d", -150)]
    found = rows(*lists, shown=Range(NOW - 500, NOW - 200))
    assert (letters(found), [row.is_old for row in found]) == (["c", "b"], [False, True])


def test_rows_are_sorted_by_state_and_then_the_new_large_lasting_and_latest_come_first():
    lists = [
        episodes("ab", -3600, -800),
        episodes("c", -600),
        episodes("d", -700),
        episodes("e", -100, -50),
        episodes("fgh", -9000),
        episodes("i", -50, state="suspect"),
        episodes("j", -40, state="trouble"),
        episodes("k", -30, -30, "left"),
        episodes("l", -20, -20, "joined"),
    ]
    assert letters(rows(*lists)) == ["ab", "c", "d", "e", "fgh", "i", "j", "k", "l"]


def test_all_joins_share_a_row_and_so_do_the_failures_of_a_member_that_flaps():
    joins = episodes("a", -9000, -900, "joined") + episodes("b", -600, -600, "joined")
    found = rows(joins, episodes("c", -500, -400), episodes("c", -300), episodes("d", -200, -100))
    assert letters(found) == ["c", "d", "ab"] and not found[2].is_old
    assert [(row.repeats, row.lasts) for row in found] == [(True, True), (False, False), (False, False)]


def test_the_row_of_a_member_that_flaps_keeps_the_place_of_its_first_failure():
    assert letters(rows(episodes("a", -500, -450), episodes("b", -400), episodes("a", -300))) == ["b", "a"]


def test_a_row_does_not_repeat_if_its_latest_incident_has_only_some_of_the_members():
    (row,) = rows(episodes("ab", -900, -900, "joined"), episodes("a", -600, -600, "joined"))
    assert not row.repeats


def test_a_row_does_not_repeat_if_an_earlier_incident_has_only_some_of_the_members():
    (row,) = rows(episodes("a", -900, -900, "joined"), episodes("ab", -600, -600, "joined"))
    assert not row.repeats


def test_past_troubles_share_a_row_only_if_they_are_of_one_kind():
    parts = [("a", -900, "down"), ("a", -800, "drained"), ("a", -700, "down"), ("b", -600, "full"), ("c", -500, "full")]
    found = rows(*(episodes(name, start, start + 8, "trouble", kind=Kind(cause)) for name, start, cause in parts))
    assert [([one.kind.cause for one in row.incidents], row.repeats) for row in found] == [
        (["full", "full"], False),
        (["drained"], False),
        (["down", "down"], True),
    ]


def test_small_old_failures_share_a_row_while_they_last():
    lists = [episodes("abc", -9000), episodes("de", -8000), episodes("f", -7000), episodes("g", -6000, -60)]
    assert letters(rows(*lists, episodes("h", -5000, state="suspect"))) == ["def", "abc", "g", "h"]


def test_a_failure_at_the_start_of_the_range_is_not_old():
    assert letters(rows(episodes("a", -9000), episodes("b", -3600))) == ["b", "a"]


def grouped_rows(starts):
    """Return the rows for one group, whose members have failed at these times."""
    members = [member(name, "failed", start) for start, names in starts.items() for name in names]
    past = history_of(reading(members, [trouble("key", *(one.name for one in members))]))
    return rows(past.episodes, cluster=past.cluster)


def test_only_a_notable_incident_in_the_range_has_a_row_apart_from_the_rest_of_its_group():
    assert letters(grouped_rows({-9000: "abc", -900: "de", -600: "fgh", -300: "i"})) == ["abcdei", "fgh"]


def test_the_row_of_a_whole_group_keeps_its_key_while_the_group_grows():
    assert len({grouped_rows({-60: names})[0].key for names in ("ab", "abc", "abcd")}) == 1


RACKS = [member(name, Tags={"rack": f"r{place // 4}", "env": "prod"}) for place, name in enumerate("abcdefghijklmnop")]


@pytest.mark.parametrize(
    ("names", "state", "tag"),
    [
        ("abc", "failed", "r0"),
        ("efgh", "suspect", "r1"),
        ("ab", "failed", None),
        ("abcde", "failed", None),
        ("abcz", "failed", None),
        ("abc", "joined", None),
    ],
)
def test_a_row_has_the_tag_that_sets_all_its_members_apart(names, state, tag):
    cluster = Cluster(reading(RACKS))
    found = row_tag(cluster, *rows(episodes(names, -60, -30, state), cluster=cluster))
    assert (found and found.value) == tag


@pytest.mark.parametrize(
    ("in_group", "in_row", "tag"), [("ab", "ab", "r0"), ("abcde", "abcde", None), ("abcd", "a", None)]
)
def test_the_row_of_a_whole_group_has_the_tag_of_the_group(in_group, in_row, tag):
    cluster = Cluster(reading(RACKS, [trouble("key", *in_group)]))
    found = row_tag(cluster, *rows(episodes(in_row, -60, group_id=next(iter(cluster.groups))), cluster=cluster))
    assert (found and found.value) == tag


@pytest.mark.parametrize("status", ["left", "failed"])
def test_only_live_members_count_against_the_tag_of_a_row(status):
    gone = [member(f"gone{number}", status, Tags={"rack": "r0"}) for number in range(20)]
    cluster = Cluster(reading(RACKS + gone))
    assert row_tag(cluster, *rows(episodes("abc", -60, -30), cluster=cluster)).value == "r0"
