"""Suggestions for a name that matches no member."""

from __future__ import annotations

from time import process_time

import pytest

from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.member_names import (
    CLOSE_CANDIDATES_MAX,
    GUESSED_NAMES_MAX,
    NAME_LENGTH_MAX,
    require_member,
    suggest_members,
)
from gossipd.ctl.text.output import CommandFailed

DOMAIN = ".eu-central-1.compute.internal"
KNOWN = [*(f"ip-10-0-12-{number}{DOMAIN}" for number in (7, 14, 140, 142, 143)), "db1", "Cache", "api.east", "api.west"]


@pytest.mark.parametrize(
    ("unknown", "suggested"),
    [
        (["ip-10-0-12-14"], f"'ip-10-0-12-14{DOMAIN}' or ip-10-0-12-[140,142-143]{DOMAIN}"),
        (["ip-10-0-12-1"], f"ip-10-0-12-[14,140,142-143]{DOMAIN}"),
        (["ip-10-0-12-14"] * 2, f"'ip-10-0-12-14{DOMAIN}' or ip-10-0-12-[140,142-143]{DOMAIN}"),
        (["db1.corp", "", "cac", "api.e"], "'db1' or Cache,api.east"),
        (["a…w…st"], "'api.west'"),
        (["IP-10-0-12-7"], f"'ip-10-0-12-7{DOMAIN}'"),
        (["ip-10-0-12-142.ec2.internal"], f"'ip-10-0-12-142{DOMAIN}'"),
        (["ip-10-0-12-7", "ip-10-0-12-14"], f"ip-10-0-12-[7,14]{DOMAIN}"),
        (["…12-142…"], f"'ip-10-0-12-142{DOMAIN}'"),
        (["ip-10-0-12-7..."], f"'ip-10-0-12-7{DOMAIN}'"),
        (["ip-…-143.eu…"], f"'ip-10-0-12-143{DOMAIN}'"),
        (["a…st"], "api.east,api.west"),
        (["d…1…"], "'db1'"),
        (["…e"], "'Cache'"),
        (["db1.example.org."], "'db1'"),
        (["cache"], "'Cache'"),
        (["api"], "api.east,api.west"),
        (["api.wset"], "'api.west'"),
        (["bd1"], "'db1'"),
    ],
)
def test_a_name_suggests_the_members_that_it_may_stand_for(unknown, suggested):
    assert suggest_members(unknown, KNOWN) == f"; did you mean {suggested}?"


@pytest.mark.parametrize("name", ["", "…", "zzz", "\x1b", "d" * (NAME_LENGTH_MAX + 1)], ids=range(5))
def test_a_name_that_resembles_none_suggests_nothing(name):
    assert suggest_members([name], KNOWN) == ""


@pytest.mark.parametrize(
    ("name", "member", "is_suggested"),
    [
        ("db1.lon.corp", "app21.lon.corp", False),
        ("db1.lon.corp", "web1.lon.corp", False),
        ("shop-production-cache", "shop-production-worker", False),
        ("frankfurt-abc", "frankfurt-xyz", True),
        ("frankfurt-abcd", "frankfurt-wxyz", False),
        ("frankfurt-a", "frankfurt-wxyz", False),
        ("frankfurt-abcd", "frankfurt-w", False),
        ("webab", "webyz", True),
        ("webab.lon.corp", "webxyz.lon.corp", False),
        ("web1.lon.corp", "web2.frankfurt", False),
        ("web1.lon.corp", "web2.lon.example", False),
        ("apq21.lon.corp", "app21.lon.corp", True),
        ("app21-lon.corp", "app21.lon.corp", True),
    ],
)
def test_what_all_names_share_does_not_make_two_similar(name, member, is_suggested):
    assert suggest_members([name], [member]) == (f"; did you mean {member!r}?" if is_suggested else "")


@pytest.mark.parametrize(
    ("unknown", "known", "suggested"),
    [
        (["WEB1", "web2"], ["web1", "web1.lon", "web2.lon", "web2.fra"], "web1,web2.fra,web2.lon"),
        (["web1.lon"], ["web1", "web2.lon"], "'web1'"),
        (["web1.lon.corp"], ["web1", "web1.lon"], "'web1.lon'"),
        (["web1"], ["WEB1", "Web1"], "WEB1,Web1"),
        (["frnakfurt1"], ["frankfurt1", "frankfurt22"], "'frankfurt1'"),
        (["web-1"], ["web-1-backup", "web-2"], "'web-1-backup'"),
    ],
)
def test_a_typo_is_assumed_only_if_no_member_has_the_host_name_or_begins_with_it(unknown, known, suggested):
    assert suggest_members(unknown, known) == f"; did you mean {suggested}?"


def test_suggestions_are_printable_and_bounded():
    assert suggest_members(["a"], ["a\x1b"]) == "; did you mean 'a\\x1b'?"
    text = suggest_members(["i-"], [f"i-{number * 2654435761:017x}x" for number in range(1000)])
    assert len(text) < 270 and text.endswith(" more?")


def test_the_closest_name_is_found_among_more_members_than_difflib_sees():
    known = [f"ip-10-0-{number // 100}-{number % 100}{DOMAIN}" for number in range(10 * CLOSE_CANDIDATES_MAX)]
    assert suggest_members([f"pi-10-0-7-53{DOMAIN}"], known) == f"; did you mean 'ip-10-0-7-53{DOMAIN}'?"


def test_only_the_first_names_are_compared_with_every_member():
    known = ["alpha", "bravo", "charlie", "delta"]
    assert suggest_members([f"x{name}" for name in known], known).count(",") == GUESSED_NAMES_MAX - 1


def test_a_thousand_unknown_names_among_ten_thousand_members_take_little_time():
    known = [f"ip-10-0-{number // 250}-{number % 250}{DOMAIN}" for number in range(10_000)]
    started = process_time()
    assert suggest_members([f"ip-10-9-{number}-1{DOMAIN}" for number in range(1000)], known)
    assert process_time() - started < 3


@pytest.mark.parametrize(
    "line",
    [
        "forget NAME zzz",
        "members NAME",
        "rtt NAME",
        "rtt NAME alpha",
        "forget NAME",
        "force-leave NAME",
        "query x --node NAME",
    ],
)
def test_commands_suggest_a_member_but_do_not_act_on_the_beginning_of_its_name(ctl, daemon, line):
    daemon.backend.unknown_names = {"BET"}
    code, out, err = ctl(*line.replace("NAME", "BET").split())
    assert code == 3 and "; did you mean 'beta'?\n" in err and "beta" not in out


def test_a_member_that_a_filter_excludes_gets_no_suggestion(ctl):
    assert ctl("members", "beta", "--failed") == (3, "", "gossipctl: no member matches\n")


def test_a_range_gets_suggestions_only_if_it_matches_no_member(ctl, cluster):
    for number in (1, 3):
        cluster.add(f"web{number}.example.org", b"")
    assert ctl("query", "x", "--node", "web[1-3].example.org")[2] == ""
    assert "; did you mean web[1,3].example.org?\n" in ctl("query", "x", "--node", "web[1-3]")[2]


@pytest.mark.parametrize(
    ("word", "end"), [("web[1-4]", "such as 'web2'"), ("web[3]", "such as 'web3'"), ("web[4-5]", "matches no member")]
)
def test_a_range_in_place_of_one_name_is_refused_with_its_first_member_as_an_example(word, end):
    with pytest.raises(CommandFailed, match=f"^rtt needs one name.* {end}$"):
        require_member(word, ["db1", "web3", "web2"], parse(["rtt", word]))
