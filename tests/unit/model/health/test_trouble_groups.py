"""How troubles are sorted, counted and combined."""

from __future__ import annotations

from collections import UserDict

import pytest

from gossipd.model.health.advice import advice_text, advise, command
from gossipd.model.health.trouble_groups import DOWN_ADVICE, by_importance, count_troubles, group_troubles
from gossipd.model.health.troubles import SPLIT_ADVICE, SPLIT_REASON
from tests.unit.client.troubles import HOUR, NOW, OLD_CRASHES, RACK, Cluster, host, outages


@pytest.fixture
def cluster():
    return Cluster()


def groups(cluster):
    return group_troubles(cluster.troubles, list(cluster.members.values()), NOW)


def summary(cluster):
    return [(one.cause, len(one.members), [tag.value for tag in one.shared_tags]) for one in groups(cluster)]


def sizes(cluster):
    return [len(group.members) for group in groups(cluster)]


def advice_of(group):
    return [advice_text(sentence) for sentence in group.advice]


def forgetting(cluster):
    """Return each group's advice on forgetting its members, or "" for a group without any."""
    return ["".join(text for text in advice_of(group) if "forget" in text) for group in groups(cluster)]


def test_outages_are_the_most_important_troubles_and_harmless_ones_the_least(cluster):
    for cause in ("restart", "tcp", "outage", "crash"):
        cluster.add(cause)
    assert [trouble.cause for trouble in by_importance(cluster.troubles)] == ["outage", "tcp", "crash", "restart"]


def test_a_trouble_that_stands_for_several_services_counts_once_for_each(cluster):
    cluster.records = outages(50)
    cluster.add("split", ["a", "b"])
    assert (len(cluster.troubles), count_troubles(cluster.troubles)) == (33, 51)


@pytest.mark.parametrize("cause", ["crash", "down", "split"])
def test_a_rack_that_has_just_failed_comes_before_old_crashes(cluster, cause):
    cluster.fail("crash", OLD_CRASHES)
    cluster.fail(cause, {number: 120 + number % 25 for number in RACK})
    assert summary(cluster) == [("crash" if cause == "crash" else "split", 25, ["r7"]), ("crash", 7, [])]
    rack = groups(cluster)[0]
    assert (rack.members, rack.since, rack.latest) == ([host(number) for number in RACK], NOW - 144, NOW - 120)


@pytest.mark.parametrize("cause", ["tcp", "service"])
def test_the_tags_of_a_member_are_not_read_again_for_each_group(cluster, cause):
    reads = []

    class Tags(UserDict):
        def __getitem__(self, key):
            reads.append(key)
            return super().__getitem__(key)

    bystander = cluster.members[host(299)]
    for member in cluster.members.values():
        member.tags["service:web"] = "80"
    bystander.tags = Tags(bystander.tags)
    for number in range(0, 200, 2):
        cluster.add(cause, [host(number), host(number + 1)], reason=f"reason {number}")
    assert sizes(cluster) == [2] * 100
    assert 0 < len(reads) < 10


def test_a_rack_stays_one_group_if_the_daemon_reports_it_in_pieces(cluster):
    cluster.fail("split", {number: 600 - (number - 175) * 3 for number in range(175, 190)})
    cluster.fail("split", {number: 555 - (number - 190) for number in range(190, 199)})
    cluster.fail("down", {199: 550})
    cluster.records[-1]["Since"] = NOW - 1  # A test has just confirmed the failure.
    assert summary(cluster) == [("split", 25, ["r7"])]


def test_a_trouble_dates_from_a_failure_only_if_the_member_may_be_gone(cluster):
    cluster.fail("crash", {1: 50, 2: 50})
    cluster.records = []
    cluster.add("crash", [host(1)], 70)
    cluster.add("key", [host(2)], 10)
    cluster.add("crash", [host(3)], 2 * HOUR)
    dates = [(group.cause, NOW - group.since, NOW - group.latest) for group in groups(cluster)]
    assert dates == [("key", 10, 10), ("crash", 70, 50), ("crash", 2 * HOUR, 2 * HOUR)]


def test_steady_turnover_is_one_group_and_no_incident(cluster):
    cluster.fail("down", {number * 5: 10 + number * 17 for number in range(50)})
    assert summary(cluster) == [("down", 50, [])]


def test_a_rack_that_fails_amid_steady_turnover_stays_apart_and_is_not_to_be_forgotten(cluster):
    cluster.fail("down", {number: 10 + number * 25 for number in range(8)})
    cluster.fail("split", dict.fromkeys(RACK, 60))
    assert summary(cluster)[0] == ("split", 25, ["r7"])
    assert (sizes(cluster), forgetting(cluster)) == ([25, 8], ["", ""])
    cluster.fail("split", dict.fromkeys(range(250, 255), 170))
    assert (sizes(cluster), forgetting(cluster)) == ([30, 8], ["", ""])


def test_the_latest_and_the_largest_incident_stay_separate(cluster):
    cluster.fail("crash", dict.fromkeys(RACK, 2000))
    for batch in range(5):
        cluster.fail("crash", {batch + 25 * rack: 100 + 200 * batch for rack in range(3)})
    cluster.fail("crash", {299: 5, 298: 5, 274: 2 * HOUR})
    assert [(len(one.members), NOW - one.latest) for one in groups(cluster)] == [
        (25, 2000),
        (3, 100),
        (14, 5),
        (1, 2 * HOUR),
    ]


def test_an_incident_is_not_divided_when_it_becomes_old(cluster):
    cluster.fail("crash", {0: HOUR - 5, 1: HOUR, 2: HOUR + 5})
    assert sizes(cluster) == [3]


@pytest.mark.parametrize(("age_s", "expected"), [(HOUR, [2]), (HOUR + 1, [1, 1])])
def test_other_troubles_are_divided_into_recent_and_old_ones(cluster, age_s, expected):
    cluster.fail("crash", {0: 10, 1: age_s})
    assert sizes(cluster) == expected


@pytest.mark.parametrize(
    ("gap_s", "expected"),
    [
        (30, ("split", SPLIT_REASON, [SPLIT_ADVICE])),
        (31, ("down", "their machines or their networks are down", [DOWN_ADVICE])),
    ],
)
def test_only_an_incident_is_said_to_have_happened_at_the_same_time(cluster, gap_s, expected):
    cluster.fail("down", {0: 10, 25: 10 + gap_s})
    assert [(group.cause, group.reason, group.advice) for group in groups(cluster)] == [expected]


def test_a_single_trouble_keeps_its_own_words(cluster):
    cluster.fail("down", {0: 10})
    (group,) = groups(cluster)
    assert (group.cause, group.reason, group.shared_tags) == ("down", "its machine or its network is down", [])
    assert group.advice == [advise(f"on {host(0)}, run:", command("systemctl start gossipd"))]


def test_this_machine_and_outages_come_first_then_recent_groups_by_size_and_age_and_harmless_ones_last(cluster):
    cluster.add("drained", [host(number) for number in range(50)], 5)
    cluster.add("tcp", [host(1)], 50)
    cluster.add("udp here", [host(2)], 10)
    cluster.add("disk", [host(number) for number in range(9)], HOUR + 1)
    cluster.add("missing", ["a", "b", "c"], 5)
    cluster.add("handler", [host(3), host(4)], HOUR)
    cluster.add("settings", [], 9 * HOUR)
    cluster.add("outage", [host(5)], 9 * HOUR)
    causes = ["settings", "outage", "handler", "udp here", "tcp", "disk", "missing", "drained"]
    assert [(group.cause, group.is_harmless) for group in groups(cluster)] == [(c, c == "drained") for c in causes]


@pytest.mark.parametrize(("second", "reason"), [("10% loss", "10% loss"), ("20% loss", "packets are lost")])
def test_a_group_has_a_reason_that_is_true_of_all(cluster, second, reason):
    cluster.add("loss", ["web10"], 60, "10% loss")
    cluster.add("loss", ["web9"], 60, second)
    assert [(group.members, group.reason) for group in groups(cluster)] == [(["web9", "web10"], reason)]


@pytest.mark.parametrize("troubles", [[["a"]], [["a", "b"]], [["a"], ["b"]], [["a", "b"], ["c"]]])
def test_the_reason_of_a_group_agrees_with_the_number_of_its_members(cluster, troubles):
    for names in troubles:
        cluster.add("unlisted", names, 9, "does not list" if len(names) == 1 else "do not list", plural="do not list")
    assert [group.reason for group in groups(cluster)] == ["does not list" if troubles == [["a"]] else "do not list"]


def test_troubles_of_this_machine_between_two_others_and_with_other_causes_are_not_combined(cluster):
    cluster.add("handler", [], 9, "handler 1 fails")
    cluster.add("handler", [], 9, "handler 1 fails")
    cluster.add("unreachable", ["a", "b"], 9, "a does not reach b")
    cluster.add("unreachable", ["c", "d"], 9, "c does not reach d")
    cluster.add("disk", ["e"], 9, "fails")
    cluster.add("a cause of a later version", ["f"], 9, "fails")
    assert len(groups(cluster)) == 6


def test_a_service_is_one_group_and_its_instances_are_compared_only_with_each_other(cluster):
    for number in range(0, 300, 10):
        version = "2" if number % 50 == 0 else "1"
        cluster.members[host(number)].tags |= {"role": "web", "service:web": "80", "version": version}
    cluster.members[host(0)].tags["service:ssh"] = "22"
    cluster.add("service", map(host, (0, 50, 100)), 9, "web is down: connection refused", services=["web"])
    cluster.add("service", map(host, (150, 200, 250)), 9, "web is down: HTTP status 503", services=["web"])
    cluster.add("service", [host(1)], 9, "db is down: connection refused", services=["db"])
    assert summary(cluster) == [("service", 6, ["2"]), ("service", 1, [])]
    web = groups(cluster)[0]
    assert (web.reason, web.shared_tags[0].services) == ("web is down", ("web",))


def test_the_services_that_the_affected_members_share_are_sorted(cluster):
    for number in (0, 1, 25):
        cluster.members[host(number)].tags |= {"service:web": "80", "service:db": "5432"}
    cluster.add("service", [host(0), host(1)], services=["web"])
    assert groups(cluster)[0].shared_tags == [("rack", "r0", 2, 0, ("db", "web"))]


def test_the_summary_of_further_services_is_not_combined_with_the_first_of_them(cluster):
    cluster.add("outage", ["a"], 9, "web is down", services=["web"])
    cluster.add("outage", ["a"], 9, "further services are down", services=["web", "db"])
    assert [group.reason for group in groups(cluster)] == ["further services are down", "web is down"]


def test_two_members_can_share_a_tag(cluster):
    for number in (0, 25):
        cluster.members[host(number)].tags["host"] = "h1"
    cluster.add("tcp", [host(0), host(25)])
    assert summary(cluster) == [("tcp", 2, ["h1"])]


def test_a_trouble_is_recent_as_long_as_its_last_failure_is(cluster):
    cluster.fail("split", {0: HOUR - 5, 25: HOUR + 5})
    cluster.fail("split", {50: 10, 75: 10})
    assert sizes(cluster) == [4]


def test_only_other_live_members_count_against_a_shared_tag(cluster):
    cluster.fail("crash", {199: 9})
    cluster.add("tcp", map(host, range(175, 198)), 9)
    assert [(tag.value, tag.affected, tag.others) for tag in groups(cluster)[0].shared_tags] == [("r7", 23, 1)]


@pytest.mark.parametrize("status", ["leaving", "left"])
def test_a_member_that_leaves_counts_neither_as_live_nor_as_failed(cluster, status):
    cluster.fail("crash", dict.fromkeys(range(175, 199), 2 * HOUR))
    cluster.members[host(199)].status = status
    (group,) = groups(cluster)
    assert [(tag.value, tag.affected, tag.others) for tag in group.shared_tags] == [("r7", 24, 0)]
    assert forgetting(cluster) == ["if they are gone for good, run: gossipctl forget --failed-for 2h"]


def test_the_advice_of_a_group_is_that_of_the_latest_trouble_with_the_most_common_reason(cluster):
    cluster.fail("crash", {0: 20, 1: 18, 2: 19})
    cluster.add("crash", [host(9)], 10, "gossipd was stopped", advise("start it"))
    assert advice_of(groups(cluster)[0]) == [f"for example, on {host(1)}, run: systemctl start gossipd"]


def test_advice_that_differs_between_the_members_is_marked_as_an_example(cluster):
    cluster.add("tcp", ["a"], 20, advice=advise("open port 1"))
    cluster.add("tcp", ["b"], 10, advice=advise("open port 2"))
    assert advice_of(groups(cluster)[0]) == ["for example, open port 2"]


@pytest.mark.parametrize(("example", "expected"), [("a", "for example, look"), ("", "look")])
def test_advice_that_names_one_of_several_members_is_marked_as_an_example(cluster, example, expected):
    cluster.add("drained", ["a", "b"], 10, advice=advise("look"), example=example)
    assert advice_of(groups(cluster)[0]) == [expected]


def test_no_advice_is_no_example(cluster):
    cluster.add("drained", ["a", "b"], example="a")
    assert groups(cluster)[0].advice == []


@pytest.mark.parametrize(
    ("ages", "expected"),
    [
        ([HOUR, HOUR], ""),
        ([HOUR + 1], ""),
        ([HOUR + 1, HOUR + 1], "1h"),
        ([23.9 * HOUR, 30 * HOUR], "23h"),
        ([24 * HOUR, 30 * HOUR], "1d"),
        ([71 * HOUR, 99 * HOUR], "2d"),
    ],
)
def test_forgetting_is_advised_for_several_old_failures_with_their_age_rounded_down(cluster, ages, expected):
    cluster.fail("crash", dict(enumerate(ages)))
    sentence = f"if they are gone for good, run: gossipctl forget --failed-for {expected}"
    assert forgetting(cluster) == [expected and sentence]


def test_the_advice_to_forget_says_how_many_other_members_it_selects(cluster):
    cluster.fail("crash", OLD_CRASHES)
    cluster.fail("down", {1: 2 * HOUR})
    cluster.fail("split", dict.fromkeys(RACK, 120))
    cluster.add("missing", ["old"], 99 * HOUR)
    rack, crashes, *_ = groups(cluster)
    assert rack.advice == [SPLIT_ADVICE]
    assert crashes.advice[-1] == advise(
        "to forget them and 2 other failed members, run:", command("gossipctl forget --failed-for 2h")
    )


@pytest.mark.parametrize(
    ("cause", "count", "age_s", "expected"),
    [("down", 9, 310, ""), ("down", 10, 310, "5m"), ("down", 10, 20, "1m"), ("crash", 10, 310, "")],
)
def test_forgetting_recent_failures_is_advised_only_if_many_machines_have_vanished(
    cluster, cause, count, age_s, expected
):
    cluster.fail(cause, {number: age_s + 100 * number for number in range(count)})
    assert [text.rpartition(" ")[2] for text in forgetting(cluster)] == [expected]


def test_the_advice_to_forget_spares_a_fresh_incident(cluster):
    cluster.fail("down", {number: 70 + 100 * number for number in range(20)})
    cluster.fail("crash", dict.fromkeys(RACK, 120))
    assert forgetting(cluster) == ["", ""]


def test_forgetting_is_not_advised_for_members_that_run_or_that_the_command_would_not_select(cluster):
    cluster.fail("crash", {1: 2 * HOUR, 2: 2 * HOUR})
    cluster.records = []
    cluster.add("key", [host(1), host(2)], 2 * HOUR)
    cluster.add("split", [host(3), host(4)], 2 * HOUR)
    assert forgetting(cluster) == ["", ""]


def add_outage(cluster, numbers, *services, ago_s=600):
    cluster.add("outage", map(host, numbers), ago_s, f"{services} down", services=services)


def consequences(cluster):
    return [(group.cause, len(group.members), group.services_down) for group in groups(cluster)]


@pytest.mark.parametrize("cause", ["crash", "split"])
def test_this_machine_comes_first_then_members_that_failed_together_and_then_outages(cluster, cause):
    cluster.add("tcp", map(host, range(50, 99)))
    add_outage(cluster, range(40), "web")
    cluster.fail(cause, dict.fromkeys(RACK, 60))
    cluster.add("own firewall", [], 2 * HOUR)
    assert [group.cause for group in groups(cluster)] == ["own firewall", cause, "outage", "tcp"]


def test_a_failure_that_keeps_a_service_down_precedes_other_outages_unless_only_they_are_recent(cluster):
    cluster.fail("split", dict.fromkeys(RACK, 2 * HOUR))
    add_outage(cluster, range(40), "old", ago_s=2 * HOUR)
    assert sizes(cluster) == [40, 25]
    add_outage(cluster, [175], "db", ago_s=2 * HOUR)
    add_outage(cluster, range(4), "web")
    cluster.fail("crash", {99: 600})
    add_outage(cluster, [99], "cache")
    assert sizes(cluster) == [1, 4, 25, 40]


@pytest.mark.parametrize(("later_s", "services"), [(120, ["db"]), (121, [])])
def test_an_outage_that_began_long_after_a_failure_is_not_blamed_on_it(cluster, later_s, services):
    cluster.fail("split", dict.fromkeys(RACK, 600))
    add_outage(cluster, [175], "db", ago_s=600 - later_s)
    assert groups(cluster)[0].services_down == services


def test_an_outage_belongs_to_the_members_that_failed_last(cluster):
    cluster.fail("split", dict.fromkeys(RACK, 600))
    cluster.fail("crash", {1: 5})
    cluster.add("handler", [host(1)])
    add_outage(cluster, [1, 175], "db", ago_s=5)
    add_outage(cluster, [175, 176], "s10", "s9")
    assert consequences(cluster) == [("split", 25, ["s9", "s10"]), ("crash", 1, ["db"]), ("handler", 1, [])]


@pytest.mark.parametrize(
    ("numbers", "services"),
    [([175, 2], ["a", "b"]), ([175, 1], ["a", "b"]), ([175], []), ([3], ["a"])],
    ids=["summary with a live member", "summary of two groups", "no services", "not yet failed"],
)
def test_an_outage_that_no_group_is_known_to_explain_stays_apart(cluster, numbers, services):
    cluster.fail("split", dict.fromkeys(RACK, 600))
    cluster.fail("crash", {1: 5})
    cluster.add("down", [host(3)])
    add_outage(cluster, numbers, *services)
    assert consequences(cluster)[:2] == [("split", 25, []), ("outage", len(numbers), [])]
