"""`gossipctl members` on a terminal."""

from __future__ import annotations

import sys

import pytest

from gossipd.client.blocking import Client, Member
from gossipd.ctl.text.output import GREEN, colored
from gossipd.model.health.incidents import GAP_MAX_S, NOTABLE_MEMBERS_MIN
from tests.support.screens import assert_screen
from tests.unit.ctl.fleet import DOMAIN, a_fleet
from tests.unit.daemon.rpc.fakes import a_member

CLEAR_SCREEN = "\x1b[H\x1b[J"


@pytest.fixture(autouse=True)
def two_minutes_later(monkeypatch):
    for module in ("command", "details"):
        monkeypatch.setattr(f"gossipd.ctl.commands.members.{module}.time", lambda: 1_700_000_120.0)


@pytest.fixture
def watch(ctl, terminal, monkeypatch):
    """Return a function that returns the screens of `members --watch`, with one poll for each size of the terminal."""

    def run(*sizes):
        terminal(*sizes[0])
        pending = list(sizes[1:])

        def sleep(seconds):
            if not pending:
                raise KeyboardInterrupt
            terminal(*pending.pop(0))

        monkeypatch.setattr("gossipd.ctl.commands.members.command.sleep", sleep)
        return ctl("members", "--watch")[1].split(CLEAR_SCREEN)[1:]

    return run


def failed(host, changed=0.0, **tags):
    tags["x"] = str(host) * 80  # keeps the table from fitting
    return a_member(f"n{host}{DOMAIN}", host, "failed", state="dead", changed=changed, tags=tags)


def first_words(text):
    return [line.split()[0] for line in text.splitlines()]


@pytest.mark.parametrize("columns", [50, 80, 120])
@pytest.mark.parametrize("output", ["table", "wide"])
def test_screen_with_a_failed_rack(ctl, daemon, terminal, columns, output):
    daemon.backend.member_list = a_fleet(15, failed_rack=1)
    terminal(columns, 12)
    assert_screen(f"members/{output}-{columns}", ctl("members", "-o", output)[1])


@pytest.mark.parametrize("output", ["table", "wide"])
def test_screen_in_a_pipe_is_complete_whatever_the_environment_says(ctl, daemon, monkeypatch, output):
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("LINES", "2")
    daemon.backend.member_list = a_fleet(6, failed_rack=1)
    assert_screen(f"members/{output}-pipe", ctl("members", "-o", output)[1])


@pytest.mark.parametrize(("columns", "output"), [(50, "table"), (60, "wide"), (200, "table")])
def test_screen_of_one_member_is_complete(ctl, daemon, terminal, machine, columns, output):
    daemon.backend.member_list = members = a_fleet(5, failed_rack=0)
    terminal(columns, 24)
    assert_screen(f"members/one-{columns}", ctl("members", members[0].name, "-o", output)[1])


def test_screen_of_a_watched_list_has_the_failures_first_and_follows_the_size(daemon, watch):
    daemon.backend.member_list = a_fleet(30, failed_rack=3)
    wide, narrow = watch((80, 12), (80, 12), (50, 10))
    assert_screen("members/watch-80", wide)
    assert_screen("members/watch-50", narrow)


@pytest.mark.parametrize(("rows", "names"), [(5, ["alpha", "beta", "gamma"]), (4, ["alpha"]), (1, ["alpha"])])
def test_a_watched_list_leaves_a_row_for_the_cursor_but_shows_at_least_one_member(watch, rows, names):
    assert [line.split()[0] for line in watch((80, rows))[0].splitlines() if ":7946" in line] == names


@pytest.mark.parametrize(
    "name", ["gke-production-europe-west3-default-pool-5f8c2a1b-highmem-{:05}.c.shop.internal", "ip-10-0-1-{}" + DOMAIN]
)
def test_each_of_300_members_with_long_names_and_ipv6_takes_one_line_with_the_tag_of_a_failed_rack(
    ctl, terminal, monkeypatch, name
):
    members = [
        Member(
            {
                "Name": name.format(number),
                "Addr": b"\xfd\x11" * 7 + number.to_bytes(2, "big"),
                "Port": 7946,
                "Tags": {"role": "search-indexer", "env": "production", "switch": f"s{number // 25}"},
                "Status": "failed" if number // 25 == 7 else "alive",
            }
        )
        for number in range(300)
    ]
    monkeypatch.setattr(Client, "members", lambda client, **filters: members)
    terminal(80, 24)
    lines = ctl("members")[1].splitlines()
    assert max(map(len, lines)) <= 80 and len({line.split()[0] for line in lines[1:301]}) == 300
    assert ["failed  switch=s7," in line for line in lines[1:301]] == [False] * 275 + [True] * 25


def test_a_table_that_fits_is_the_same_as_in_a_pipe(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(2)
    piped = ctl("members")
    terminal(max(map(len, piped[1].splitlines())), 24)
    assert ctl("members") == piped


def test_a_long_list_ends_with_the_latest_incident_and_each_is_in_the_order_of_names(ctl, daemon, terminal):
    suspect = a_member(f"n9{DOMAIN}", 9, state="suspect", changed=GAP_MAX_S)
    daemon.backend.member_list = [failed(10), suspect, failed(20, -GAP_MAX_S - 1), a_member("z", 1)]
    terminal(80, 24)
    assert first_words(ctl("members")[1])[1:5] == ["n9…", "n10…", "n20…", "z"]
    terminal(80, 5)
    assert first_words(ctl("members")[1])[1:5] == ["z", "n20…", "n9…", "n10…"]


def test_a_watched_list_begins_with_the_latest_incident(daemon, watch):
    daemon.backend.member_list = [failed(200, -3600.0), failed(201), *a_fleet(10)]
    assert first_words(watch((100, 8))[0])[1:4] == ["n201…", "n200…", "ip-10-0-0-8…"]


@pytest.mark.parametrize(("count", "tag"), [(NOTABLE_MEMBERS_MIN, "switch=s1"), (NOTABLE_MEMBERS_MIN - 1, "team=old")])
def test_the_tag_of_the_latest_notable_incident_comes_first(ctl, daemon, terminal, count, tag):
    daemon.backend.member_list = [
        *(failed(host, -7200.0, team="old") for host in range(100, 104)),
        *(failed(host, role=f"r{host}", switch="s1") for host in range(110, 110 + count)),
        a_member("other", 99, tags={"role": "db", "team": "old", "switch": "s1"}),
        *a_fleet(30),
    ]
    terminal(60, 50)
    row = next(line for line in ctl("members")[1].splitlines() if line.startswith("other"))
    assert row.split()[-1].startswith(tag)


def test_without_an_incident_the_usual_tags_come_first(ctl, daemon, terminal):
    keys = ["role", "rack", "zone", "az", "dc", "datacenter", "region", "a", "b"]
    daemon.backend.member_list = [failed(1, **dict.fromkeys(reversed(keys), "1")), a_member("untagged", 2)]
    terminal(120, 24)
    assert ctl("members")[1].splitlines()[1].split()[-1] == "".join(f"{key}=1," for key in keys) + "…"


def test_a_filter_changes_no_short_name(ctl, daemon, terminal):
    daemon.backend.member_list = [*a_fleet(4), a_member("ip-10-0-0-8.eu-west-1.compute.internal", 99)]
    terminal(80, 24)
    assert first_words(ctl("members", "role=web")[1])[1:3] == ["ip-10-0-0-8.eu-central-1…", "ip-10-0-0-10…"]


def test_a_terminal_without_the_ellipsis_gets_dots(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(15)
    terminal(80, 24)
    sys.stdout.reconfigure(encoding="ascii")
    out = ctl("members")[1]
    assert first_words(out)[1] == "ip-10-0-0-8..." and "\\" not in out and max(map(len, out.splitlines())) <= 80


@pytest.mark.parametrize("option", ["--tag=role=web", "--name=.*central.*", "--status=alive"])
def test_a_filter_in_an_option_changes_no_short_name_either(ctl, daemon, terminal, option):
    daemon.backend.member_list = [*a_fleet(1), a_member("ip-10-0-0-8.eu-west-1.compute.internal", 99, "left")]
    terminal(80, 24)
    assert first_words(ctl("members", option)[1])[1] == "ip-10-0-0-8.eu-central-1…"


@pytest.mark.parametrize("words", [["alpha"], ["-o", "name"], ["-o", "jsonl"], ["nobody"]])
def test_one_member_that_just_fits_and_the_other_formats_are_the_same_as_in_a_pipe(ctl, machine, terminal, words):
    piped = ctl("members", *words)[1]
    terminal(len("alpha  192.0.2.11:7946  alive   dc=east,role=web"), 2)
    assert ctl("members", *words)[1] == piped


@pytest.mark.parametrize(
    ("columns", "address"), [(23, ["ADDRESS", "192.0.2.13:7946"]), (24, ["ADDRESS  192.0.2.13:7946"])]
)
def test_a_field_that_does_not_fit_moves_below_its_title_and_only_the_status_has_a_color(
    ctl, daemon, machine, terminal, monkeypatch, columns, address
):
    daemon.backend.member_list = [a_member("up", 13)]
    terminal(columns, 24)
    monkeypatch.setattr("gossipd.ctl.commands.members.details.colors_wanted", lambda: True)
    fields = ctl("members", "up")[1].partition("\n\n")[0]
    assert fields.splitlines() == ["NAME     up", *address, f"STATUS   {colored('alive', GREEN)}", "TAGS"]


def test_a_list_that_is_only_too_tall_keeps_its_cells_and_counts_the_members(ctl, daemon, terminal, watch):
    piped = ctl("members")[1]
    terminal(max(map(len, piped.splitlines())), 4)
    assert ctl("members")[1] == piped + "3 members: 3 alive\n"
    assert watch((80, 4))[0].splitlines()[2] == "3 members: 3 alive"


def test_a_watched_list_that_is_only_too_wide_keeps_its_order_and_may_fill_the_screen(ctl, daemon, terminal, watch):
    daemon.backend.member_list = [a_member("a", 1), failed(2)]
    terminal(80, 24)
    whole = ctl("members")[1]
    rows = whole.count("\n")
    assert watch((80, rows + 1)) == [whole]
    assert first_words(watch((80, rows))[0])[1] == "n2…"


def test_a_watched_list_leaves_room_for_its_warning(daemon, watch):
    daemon.backend.member_list = a_fleet(10)
    daemon.backend.numbers = {"isolated_s": "5"}
    assert watch((120, 8))[0].count("\n") == 8 - 2
