"""The text of `gossipctl status`."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.base.text import display_width
from gossipd.ctl.commands.status.screen import Room, headline, status_text
from gossipd.ctl.text.wrapping import rows_needed
from gossipd.model.health.advice import advise, command
from gossipd.model.ranges import expand
from tests.support.screens import assert_screen
from tests.unit.client.troubles import (
    HOUR,
    NOW,
    OLD_CRASHES,
    RACK,
    Cluster,
    a_report,
    host,
    outages,
    trouble_record,
)

TERMINAL = Room(80, 22)
CUT = "some details are left out; to see everything, add --all"
START = advise(
    "on web2, run:",
    command("journalctl -eu gossipd; systemctl start gossipd"),
    "if it runs, a firewall rejects port 7946",
)


def lines(*records, room=TERMINAL, **health):
    """Return the lines below the headline and the empty line after it."""
    return status_text(a_report(*records, **health), NOW, room).splitlines()[2:]


def troubled_fleet():
    cluster = Cluster()
    cluster.fail("crash", OLD_CRASHES)
    cluster.fail("split", dict.fromkeys(RACK, 122))
    cluster.fail("down", {201 + number * 4: 2 * HOUR + number * 170 for number in range(24)})
    for number, reason in ((1, "connection refused"), (27, "HTTP status 503")):
        advice = advise(f"on {host(number)}, run:", command("gossipctl status"))
        cluster.add(
            "service", [host(number)], 9, f"web is down: {reason}", advice, services=["web"], example=host(number)
        )
    cluster.add("stranger", [f"192.0.2.{number}" for number in range(4)], 70, "encryption keys do not match")
    return cluster.report(left={host(300 + number): NOW - 40 * number for number in range(1, 6)})


@pytest.mark.parametrize(("name", "room"), [("80x24", TERMINAL), ("all-80", Room(80)), ("pipe", Room())])
def test_screen_of_a_fleet_with_a_failed_rack(name, room):
    assert_screen(f"status/fleet-{name}", status_text(troubled_fleet(), NOW, room))


def test_screen_of_a_small_cluster():
    records = [
        trouble_record("restart", [], 0, "dns.bind: changed"),
        trouble_record("crash", ["web2"], 192, "gossipd is not running", START, example="web2"),
        trouble_record(
            "outage", ["web2"], 190, "db is down: its member has failed; no instance is up", services=["db"]
        ),
    ]
    report = a_report(*records, failed=["web2"], cluster="shop", left={"web9": NOW - 190})
    assert_screen("status/small", status_text(report, NOW, TERMINAL))


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (a_report(members=1), "1 member, all is well"),
        (a_report(trouble_record("stranger", ["x"]), cluster="a\nb"), "a\\x0ab cluster: 3 members, all is well"),
        (a_report(trouble_record("disk")), "3 members, 1 trouble"),
        (a_report(trouble_record("starting"), members_needed=2), "3 members, still starting, 2 more needed"),
        (a_report(trouble_record("starting"), trouble_record("disk")), "3 members, 2 troubles"),
        (a_report(*outages(1), failed=["a", "b"]), "3 members, 2 failed, 1 service down"),
        (a_report(*outages(50)), "3 members, 50 troubles, 50 services down"),
    ],
)
def test_the_headline_counts_what_is_wrong(report, expected):
    assert headline(report) == expected


@pytest.mark.parametrize(
    ("cause", "ages", "duration"),
    [
        ("disk", [0.9], ""),
        ("disk", [1], " (for 1s)"),
        ("own overload", [25], " (25s ago)"),
        ("disk", [10, 130], " (for 2m10s)"),
        ("disk", [10, 131], " (for 10s to 2m11s)"),
    ],
)
def test_a_title_says_how_long_its_troubles_have_lasted(cause, ages, duration):
    assert lines(*(trouble_record(cause, ["a"], age_s) for age_s in ages)) == [f"a: {cause}{duration}"]


@pytest.mark.parametrize(("age_s", "duration"), [(20, "20s"), (131, "10s to 2m11s")])
def test_a_title_says_at_least_if_one_of_its_troubles_may_be_older(age_s, duration):
    found = trouble_record("disk", ["a"], 10) | {"MayBeOlder": True}
    assert lines(found, trouble_record("disk", ["a"], age_s)) == [f"a: disk (for at least {duration})"]


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["a", "b", "c"], ["a, b, c: disk"]),
        (["a", "b", "c", "d"], ["4 members: disk", "    a,b,c,d"]),
        (["a" * 36, "b" * 36], [f"{'a' * 36}, {'b' * 36}: disk"]),
        (["a" * 36, "b" * 37], ["2 members: disk", f"    {'a' * 36},{'b' * 37}"]),
        (["a" * 76], [f"{'a' * 76}:", "    disk"]),
    ],
)
def test_a_title_names_one_member_or_a_few_that_fit(names, expected):
    assert lines(trouble_record("disk", names)) == expected


@pytest.mark.parametrize(("columns", "expected"), [(16, ["a: disk (for 5s)"]), (15, ["a: disk", "    (for 5s)"])])
def test_the_duration_is_not_broken(columns, expected):
    assert lines(trouble_record("disk", ["a"], 5), room=Room(columns))[-len(expected) :] == expected


@pytest.mark.parametrize(("columns", "expected"), [(19, ["    run: ls  # wait"]), (18, ["    run: ls", "    wait"])])
def test_a_command_ends_its_line_unless_all_of_the_advice_fits(columns, expected):
    record = trouble_record("disk", ["a"], advice=advise("run:", command("ls"), "wait"))
    assert lines(record, room=Room(columns))[-len(expected) :] == expected


def test_reasons_that_differ_are_listed_in_place_of_the_names_unless_they_are_too_many():
    records = [trouble_record("loss", [name], 0, f"{number}% loss") for number, name in enumerate("abcd")]
    reasons = [f"    {name}: {number}% loss" for number, name in enumerate("abcd")]
    assert lines(*records[:3]) == ["a, b, c: packets are lost", *reasons[:3]]
    assert lines(*records) == ["4 members: packets are lost", "    a,b,c,d", "", CUT]
    assert lines(*records, room=Room()) == ["4 members: packets are lost", *reasons]


def test_the_note_is_shown_if_any_group_is_cut():
    cut = [trouble_record("loss", [name], 0, f"{number}% loss") for number, name in enumerate("abcd")]
    assert lines(trouble_record("crash", ["e"]), *cut, left={"f": NOW})[-1] == CUT


def test_a_reason_of_several_members_does_not_replace_their_names():
    records = [trouble_record("service", names, 0, names[0], services=["db"]) for names in ("abc", "d")]
    assert lines(*records) == ["4 members: db is down", "    a,b,c,d", "    3 members: a", "    d: d"]


def test_the_note_names_each_omitted_cause_once():
    records = [trouble_record("service", ["a"], 0, name, services=[name]) for name in ("db", "dns", "web")]
    assert lines(*records, room=Room(80, 0))[-1] == "and 2 more (service); to see everything, add --all"


def test_a_few_members_that_left_are_named_in_order():
    assert lines(left={"web10": NOW - 5, "web9": NOW - 60}) == ["web9, web10 left recently, the latest 5s ago"]


@pytest.mark.parametrize("cause", ["down", "split"])
def test_the_reasons_of_silent_members_are_not_listed(cause):
    records = [trouble_record(cause, [name], 0, f"nothing arrives from {name}") for name in "ab"]
    assert [line for line in lines(*records) if "arrives" in line] == []


def test_long_lists_of_names_are_cut_only_if_the_rows_are_limited():
    names = [host(number) for number in Random(1).sample(range(1000), 400)]
    for arguments, health in (([trouble_record("disk", names)], {}), ([], {"left": dict.fromkeys(names, NOW)})):
        cut = lines(*arguments, **health)
        assert (sum("internal" in line for line in cut), cut[-1]) == (3, CUT)
        complete = lines(*arguments, **health, room=Room(80))[1:]
        assert {name for line in complete for name in expand(line.strip())} == set(names)


@pytest.mark.parametrize(
    ("rows", "titles", "note"),
    [
        (16, 5, None),
        (15, 4, "and 1 more (e); to see everything, add --all"),
        (14, 3, "and 2 more (d, e); to see everything, add --all"),
        (0, 1, "and 4 more (b, c, d and 1 more); to see everything, add --all"),
    ],
)
def test_whole_groups_are_shown_in_order_until_the_rows_are_used_up(rows, titles, note):
    shown = lines(*(trouble_record(cause, advice=advise("look")) for cause in "abcde"), room=Room(80, rows))
    groups = [line for cause in "abcde"[:titles] for line in ("", f"this machine: {cause}", "    look")]
    assert shown == groups[1:] + (["", note] if note else [])


def test_text_from_peers_stays_text():
    text = "a\x1b[2J\nb\udcff"
    record = trouble_record("disk", [text], 0, text, advise(text, command(text)))
    assert "\n".join(lines(record, left={text: NOW})).count("a\\x1b[2J\\x0ab\\xff") == 5


def test_only_the_titles_are_bold(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.status.screen.colors_wanted", lambda: True)
    assert lines(trouble_record("disk", advice=advise("look"))) == ["\x1b[1mthis machine: disk\x1b[0m", "    look"]


@pytest.mark.parametrize("seed", range(1, 13))
def test_any_troubles_fit_a_terminal_and_the_first_is_shown(seed):
    rng = Random(seed)
    cluster = Cluster()
    for _ in range(rng.choice((1, 3, 10, 30))):
        cause = rng.choice(("crash", "down", "loss", "service", "handler", "unknown", "restart"))
        names = [host(number) for number in rng.sample(range(300), rng.choice((0, 1, 1, 2, 30)))]
        cluster.add(cause, names, rng.uniform(0, 3 * HOUR), "東京 \x1b[2J reason " * rng.randint(1, 4), START)
    columns, rows = rng.choice((50, 80, 160)), rng.choice((22, 60))
    shown = status_text(cluster.report(), NOW, Room(columns, rows)).splitlines()
    assert rows_needed(shown, columns) <= rows and max(map(display_width, shown)) <= columns
    assert all(line.isprintable() for line in shown)
    assert shown[:3] == status_text(cluster.report(), NOW, Room(columns)).splitlines()[:3]


def rack_with_services(count):
    cluster = Cluster()
    cluster.fail("split", dict.fromkeys(RACK, 122))
    for number in range(count):
        cluster.add("outage", [host(175 + number), host(199)], 120, services=[f"db{number}"])
    return cluster.report()


def test_screen_of_a_rack_that_held_the_only_instances_of_services():
    assert_screen("status/rack-with-services-80x24", status_text(rack_with_services(4), NOW, TERMINAL))


@pytest.mark.parametrize(("count", "room", "shown"), [(8, TERMINAL, 8), (9, TERMINAL, 8), (9, Room(80), 9)])
def test_a_terminal_shows_eight_of_the_services_that_a_group_took_down(count, room, shown):
    text = status_text(rack_with_services(count), NOW, room)
    assert (text.count("db"), CUT in text) == (shown, shown < count)
