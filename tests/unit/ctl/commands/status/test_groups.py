"""Groups of troubles, and how they fit on a screen."""

from __future__ import annotations

from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from gossipd import core
from gossipd.client.blocking import Trouble
from gossipd.ctl.commands.status import groups as limits
from gossipd.ctl.commands.status.groups import group_json, group_troubles
from gossipd.ctl.commands.status.screen import REASONS_MAX, groups_text
from gossipd.ctl.commands.status.troubles import troubles_text
from gossipd.ctl.text.wrapping import rows_needed
from gossipd.model.ranges import expand
from gossipd.text import display_width

NOW = 1.8e9
HOUR = 3600
REASONS = {"crash": "gossipd is not running", "down": "its machine or its network is down"}


def host(number):
    return f"ip-10-0-{number // 25}-{number % 25 * 3}.eu-central-1.compute.internal"


class Cluster:
    """Members in racks of 25, and their troubles."""

    def __init__(self, count=300):
        self.members = {
            host(number): SimpleNamespace(
                name=host(number), status="alive", since=NOW - 99 * HOUR, tags={"rack": f"r{number // 25}"}
            )
            for number in range(count)
        }
        self.troubles = []

    def add(self, cause, names, ago_s, reason="", advice=""):
        record = {"Cause": cause, "Members": names, "Since": NOW - ago_s, "Reason": reason or cause, "Advice": advice}
        self.troubles.append(Trouble(record))

    def fail(self, cause, ages):
        """Let the members with these numbers fail, with a trouble for each or, for a split, one for all."""
        for number, ago_s in ages.items():
            self.members[host(number)].status = "failed"
            self.members[host(number)].since = NOW - ago_s
            if cause != "split":
                self.add(
                    cause, [host(number)], ago_s, REASONS[cause], f"on {host(number)}, run: systemctl start gossipd"
                )
        if cause == "split":
            self.add(cause, [host(number) for number in ages], max(ages.values()), limits.SPLIT_REASON)

    def groups(self):
        return group_troubles(self.troubles, list(self.members.values()), NOW)

    def summary(self):
        return [(one.cause, len(one.members), [tag.value for tag in one.shared_tags]) for one in self.groups()]

    def text(self, columns=80, rows=21):
        return groups_text(self.groups(), NOW, columns, rows, "add --all")


RACK = range(175, 200)
OLD_CRASHES = {number * 25: (2 + number * 3) * HOUR for number in range(7)}


@pytest.mark.parametrize("cause", ["crash", "down", "split"])
def test_a_rack_that_has_just_failed_comes_before_old_crashes(cause):
    cluster = Cluster()
    cluster.fail("crash", OLD_CRASHES)
    cluster.fail(cause, {number: 120 + number % 25 for number in RACK})
    assert cluster.summary() == [("crash" if cause == "crash" else "split", 25, ["r7"]), ("crash", 7, [])]


def test_a_rack_stays_one_group_if_the_daemon_reports_it_in_pieces():
    cluster = Cluster()
    cluster.fail("split", {number: 600 - (number - 175) * 2 for number in range(175, 190)})
    cluster.fail("split", {number: 565 - (number - 190) for number in range(190, 199)})
    cluster.fail("down", {199: 560})
    cluster.troubles[-1].since = NOW - 1  # A test has just confirmed the failure.
    assert cluster.summary() == [("split", 25, ["r7"])]


def test_a_rack_stands_out_from_steady_turnover():
    cluster = Cluster(1000)
    cluster.fail("down", {200 + number * 4: 10 + number * 17 for number in range(200)})
    cluster.fail("down", {number: 300 + number % 9 for number in RACK})
    (turnover_cause, _, no_tags), (cause, size, tags) = cluster.summary()
    assert (turnover_cause, no_tags, cause, tags) == ("down", [], "split", ["r7"]) and 25 <= size <= 27


def test_the_latest_and_the_largest_burst_stay_separate():
    cluster = Cluster()
    cluster.fail("crash", dict.fromkeys(RACK, 2000))
    for batch in range(5):
        cluster.fail("crash", {batch + 25 * rack: 100 + 200 * batch for rack in range(limits.BURST_MEMBERS_MIN)})
    cluster.fail("crash", {299: 5, 274: 2 * HOUR})
    assert [size for _, size, _ in cluster.summary()] == [25, 13, 3, 1]


@pytest.mark.parametrize(("gap_s", "sizes"), [(limits.BURST_GAP_S, [6]), (limits.BURST_GAP_S + 1, [3, 3])])
def test_a_gap_ends_a_burst(gap_s, sizes):
    cluster = Cluster()
    cluster.fail("crash", dict.fromkeys(range(3), 10) | dict.fromkeys(range(3, 6), 10 + gap_s))
    assert [size for _, size, _ in cluster.summary()] == sizes


@pytest.mark.parametrize(
    ("length_s", "cause"), [(limits.BURST_LENGTH_MAX_S, "split"), (limits.BURST_LENGTH_MAX_S + 9, "down")]
)
def test_only_a_burst_is_said_to_have_happened_at_the_same_time(length_s, cause):
    cluster = Cluster()
    cluster.fail("down", {number * 25: 10 + length_s * number / 9 for number in range(10)})
    assert cluster.summary() == [(cause, 10, [])]


def test_outages_and_this_machine_come_first_then_recent_groups_by_size_and_age_and_harmless_ones_last():
    cluster = Cluster()
    cluster.add("drained", [host(number) for number in range(50)], 5)
    cluster.add("tcp", [host(1)], 50)
    cluster.add("loss", [host(2)], 10)
    cluster.add("disk", [host(number) for number in range(9)], limits.RECENT_S + 1)
    cluster.add("handler", [host(3), host(4)], limits.RECENT_S)
    cluster.add("settings", [], 9 * HOUR)
    cluster.add("outage", [host(5)], 9 * HOUR)
    causes = ["outage", "settings", "handler", "loss", "tcp", "disk", "drained"]
    assert [group.cause for group in cluster.groups()] == causes


def test_a_group_has_a_reason_that_is_true_of_all_and_a_few_keep_their_own():
    cluster = Cluster()
    for number in range(REASONS_MAX):
        cluster.add("loss", [f"web{number}"], 60, f"{number + 10}% loss")
    assert "web0, web1, web2: packets are lost (for 1m)\n    web0: 10% loss\n" in cluster.text()
    cluster.add("loss", ["web3"], 60, "50% loss")
    assert "% loss" not in cluster.text() and "add --all" in cluster.text()
    assert "    web3: 50% loss\n" in cluster.text(rows=None)


def test_a_service_is_one_group_and_its_instances_are_compared_only_with_each_other():
    cluster = Cluster()
    for number in range(0, 300, 10):
        version = "2" if number % 50 == 0 else "1"
        cluster.members[host(number)].tags |= {"role": "web", "service:web": "80", "version": version}
    cluster.add("service", [host(number) for number in (0, 50, 100)], 9, "web is down: connection refused")
    cluster.add("service", [host(number) for number in (150, 200, 250)], 9, "web is down: HTTP status 503")
    cluster.add("service", [host(1)], 9, "db is down: connection refused")
    assert cluster.summary() == [("service", 6, ["2"]), ("service", 1, [])]
    assert cluster.groups()[0].reason == "web is down"


def test_a_tag_of_a_service_is_not_said_to_be_missing_from_members_without_that_service():
    cluster = Cluster()
    for number in (*range(3), *range(100, 130)):
        cluster.members[host(number)].tags["service:web"] = "80"
    cluster.add("service", [host(number) for number in range(3)], 9, "web is down: connection refused")
    assert "    all have rack=r0; no other live member that runs web has it" in cluster.text().splitlines()
    cluster.members[host(3)].tags["service:web"] = "80"
    assert "    all have rack=r0; so does 1 other live member that runs web" in cluster.text().splitlines()


def test_troubles_of_this_machine_and_between_two_others_are_not_combined():
    cluster = Cluster()
    cluster.add("handler", [], 9, "handler 1 fails", "look at a")
    cluster.add("handler", [], 9, "handler 1 fails", "look at b")
    cluster.add("unreachable", ["a", "b"], 9, "a does not reach b")
    cluster.add("unreachable", ["c", "d"], 9, "c does not reach d")
    assert len(cluster.groups()) == 4


def test_forgetting_is_advised_for_old_failures_but_not_for_a_fresh_incident():
    cluster = Cluster()
    cluster.fail("crash", OLD_CRASHES)
    cluster.fail("down", {1: 30 * HOUR, 2: 1.9 * HOUR})
    cluster.fail("split", dict.fromkeys(RACK, 120))
    rack, crashes, _ = map(group_json, cluster.groups())
    assert "forget" not in str(rack)
    assert crashes["advice"][-2:] == [
        {"text": "to forget them and 1 other failed member, run:", "command": False},
        {"text": "gossipctl forget --failed-for 2h", "command": True},
    ]


@pytest.mark.parametrize("count", [limits.FORGET_MEMBERS_MIN - 1, limits.FORGET_MEMBERS_MIN])
def test_forgetting_recent_failures_is_advised_only_if_there_are_many(count):
    cluster = Cluster()
    cluster.fail("down", {number: 310 + 100 * number for number in range(count)})
    assert ("--failed-for 5m" in cluster.text()) == (count >= limits.FORGET_MEMBERS_MIN)


def test_the_advice_of_a_group_is_that_for_its_most_common_reason():
    cluster = Cluster()
    cluster.fail("crash", dict.fromkeys(range(5), 20))
    cluster.add("crash", [host(9)], 10, "gossipd was stopped", "start it")
    assert cluster.groups()[0].advice == [f"for example, on {host(4)}, run: systemctl start gossipd"]


def test_advice_that_names_one_of_several_members_is_marked_as_an_example():
    cluster = Cluster()
    cluster.add("drained", ["a", "b", "c"], 10, "web is drained", "on a, run: gossipctl undrain")
    assert cluster.groups()[0].advice == ["for example, on a, run: gossipctl undrain"]


def test_the_advice_to_forget_spares_a_fresh_incident():
    cluster = Cluster()
    cluster.fail("down", {number: 70 + 100 * number for number in range(20)})
    cluster.fail("crash", dict.fromkeys(RACK, 120))
    assert "forget" not in cluster.text(rows=None)


def test_a_short_trouble_looks_the_same_on_a_terminal_as_in_a_pipe():
    cluster = Cluster(0)
    cluster.add("split", ["web2", "web3"], 70, limits.SPLIT_REASON, limits.SPLIT_ADVICE)
    cluster.add("crash", ["web4"], 60, "gossipd was stopped", "on web4, run: systemctl start gossipd")
    cluster.add("restart", [], 0, "dns.bind: changed")
    assert cluster.text() == troubles_text(cluster.troubles, NOW)


def test_without_a_limit_every_name_is_shown_in_valid_ranges():
    cluster = Cluster(1000)
    numbers = Random(1).sample(range(1000), 400)
    cluster.fail("split", dict.fromkeys(numbers, 60))
    lines = [line.strip() for line in cluster.text(rows=None).splitlines() if "internal" in line]
    assert {name for line in lines for name in expand(line)} == set(map(host, numbers))


@pytest.mark.parametrize("seed", range(1, 31))
def test_any_troubles_fit_on_any_screen_and_the_first_is_shown(seed):
    rng = Random(seed)
    cluster = Cluster()
    for _ in range(rng.choice((1, 3, 10, 200))):
        cause = rng.choice(("crash", "down", "loss", "service", "handler", "unknown", "restart"))
        names = [host(number) for number in rng.sample(range(300), rng.choice((0, 1, 1, 2, 30)))]
        reason = "東京 \x1b[2J reason " * rng.randint(1, 4)
        cluster.add(cause, names, rng.uniform(0, 3 * HOUR), reason, f"on {host(1)}, run: gossipctl status; ip -s link")
    columns, rows = rng.choice((50, 80, 160)), rng.choice((10, 21, 60))
    lines = cluster.text(columns, rows).splitlines()
    assert rows_needed(lines, columns) <= rows and max(map(display_width, lines)) <= columns
    assert all(line.isprintable() for line in lines)
    assert lines[1] == cluster.text(columns, None).splitlines()[1]


@pytest.mark.parametrize(
    ("cause", "singular", "plural"),
    [
        ("missing", "failed long ago and has not returned", "failed long ago and have not returned"),
        ("outage", "db is down: its member has failed", "db is down: these members have failed"),
        ("flapping", "has stopped responding 3 times", "have stopped responding 3 times"),
        ("udp here", "responds by TCP, but not by UDP", "respond by TCP, but not by UDP"),
        ("unlisted", "cannot join: does not list this node", "cannot join: do not list this node"),
        ("crash", "gossipd is not running", "gossipd is not running"),
    ],
)
@pytest.mark.parametrize("troubles", [[["a"]], [["a", "b"]], [["a"], ["b"]]])
def test_the_reason_of_a_group_agrees_with_the_number_of_its_members(cause, singular, plural, troubles):
    cluster = Cluster(0)
    for names in troubles:
        cluster.add(cause, names, 9, singular)
    assert [group.reason for group in cluster.groups()] == [singular if troubles == [["a"]] else plural]


def test_each_phrase_that_has_a_plural_is_one_that_the_daemon_uses():
    source = "".join(path.read_text() for path in Path(core.__file__).parent.rglob("*.py"))
    assert [phrase for phrase in limits.PLURAL_PHRASES if phrase not in source] == []


@pytest.mark.parametrize(("rows", "empty_lines"), [(21, 6), (16, 2)])
def test_small_groups_are_named_and_forgetting_is_advised_before_other_details_and_empty_lines(rows, empty_lines):
    cluster = Cluster(1000)
    cluster.fail("split", dict.fromkeys(RACK, 120))
    cluster.fail("down", {200 + number * 4: 2 * HOUR + number * 17 for number in range(200)})
    cluster.fail("crash", OLD_CRASHES)
    for service, numbers in (("web", (1, 27)), ("db", (53, 79))):
        cluster.add("service", [host(number) for number in numbers], 9, f"{service} is down", "look at it")
    text = cluster.text(rows=rows)
    assert all(host(number).partition(".")[0] in text for number in (1, 27, 53, 79))
    assert text.count("gossipctl forget --failed-for 2h") == 1 and "\n7 members: " in text
    assert text.splitlines().count("") == empty_lines
