"""Tests how tables fit a terminal, and that they are complete everywhere else."""

from __future__ import annotations

import shlex
import sys
from random import Random

import pytest

from gossipd.core.swim.causes import CAUSE_TEXT, Cause
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.keys import _summarize_outcomes
from gossipd.ctl.text.reasons import gist_of, shows_daemon_ended
from gossipd.ctl.text.table_columns import NameColumn, cut_end
from gossipd.ctl.text.tables import KEEP, MINOR, NAMES, PATH, TEXT, WHOLE, natural_order, note_on_cuts, table
from gossipd.text import display_width
from tests.unit.daemon.rpc.fakes import a_member

DOMAIN = ".eu-central-1.compute.internal"
SILENT = f"declared dead by ip-10-0-1-1{DOMAIN}: no response for 4.1 s, suspected by ip-10-0-1-2{DOMAIN}"


def a_fleet(count, failed_rack=None):
    """Return members in racks of five, with eight tags each."""
    members = []
    for number in range(count):
        rack = number // 5
        tags = {
            "role": ("web", "db")[number % 2],
            "pdu": f"p{rack}",
            "zone": f"eu-central-1{'ab'[number % 2]}",
            "env": "prod",
            "id": f"i-{number:017x}",
            "type": ("c6i.xlarge", "r6i.4xlarge")[number % 2],
            "a": f"v{number % 3}",
            "service:web": "80",
        }
        state = {"status": "failed", "state": "dead", "reason": SILENT} if rack == failed_rack else {}
        members.append(a_member(f"ip-10-0-{rack}-{number + 8}{DOMAIN}", number + 8, tags=tags, **state))
    return members


def test_members_take_one_line_each_with_the_tags_that_say_most(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(15)
    terminal(72, 24)
    lines = ctl("members")[1].splitlines()
    assert lines[:4] == [
        "NAME           ADDRESS          STATUS  TAGS",
        "ip-10-0-0-8…   192.0.2.8:7946   alive   role=web,zone=eu-central-1a,…",
        "ip-10-0-0-9…   192.0.2.9:7946   alive   role=db,zone=eu-central-1b,…",
        "ip-10-0-0-10…  192.0.2.10:7946  alive   role=web,zone=eu-central-1a,…",
    ]
    assert lines[16:] == ["NAME and TAGS are cut; to see all, run: gossipctl members | cat"]


def test_a_narrow_terminal_hides_the_address_and_keeps_the_tag_that_explains_the_failures(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(15, failed_rack=1)
    terminal(34, 24)
    assert ctl("members", "--failed")[1].splitlines()[:2] == [
        "NAME           STATUS  TAGS",
        "ip-10-0-1-13…  failed  pdu=p1,…",
    ]


def test_the_tag_of_the_latest_incident_comes_first(ctl, daemon, terminal):
    def failed(host, changed, **tags):
        return a_member(f"n{host}{DOMAIN}", host, "failed", state="dead", changed=changed, tags=tags)

    daemon.backend.member_list = [
        *(failed(host, -7200.0, role="spot", switch=f"s{host}") for host in range(100, 104)),
        *(failed(host, 0.0, role=f"r{host}", switch="s1") for host in range(110, 113)),
        *a_fleet(15),
    ]
    terminal(28, 40)
    assert "n110…  failed  switch=s1,…" in ctl("members", "--failed")[1].splitlines()


def test_a_complete_table_has_no_note(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(2)
    piped = ctl("members")
    terminal(300, 24)
    assert ctl("members") == piped


def test_a_filter_changes_no_short_name(ctl, daemon, terminal):
    daemon.backend.member_list = [*a_fleet(4), a_member("ip-10-0-9-9.eu-west-1.compute.internal", 99)]
    terminal(80, 24)
    assert ctl("members", "--name", "ip-10-0-0-8.*")[1].splitlines()[1].startswith("ip-10-0-0-8.eu-central-1…  ")


def test_a_long_list_ends_with_the_failures_and_a_count(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(30, failed_rack=1)
    terminal(80, 24)
    lines = ctl("members", "-o", "wide")[1].splitlines()
    assert [line.endswith("no response…") for line in lines[1:31]] == [False] * 25 + [True] * 5
    assert lines[31] == "30 members: 25 alive, 5 failed; latest failures last"


def test_a_watched_list_stays_on_the_screen_and_follows_its_size(ctl, daemon, terminal, monkeypatch):
    sizes = [(40, 10)]

    def sleep(seconds):
        if not sizes:
            raise KeyboardInterrupt
        terminal(*sizes.pop())

    daemon.backend.member_list = a_fleet(30, failed_rack=3)
    monkeypatch.setattr("gossipd.ctl.commands.members.command.sleep", sleep)
    terminal(100, 12)
    _, first, second = (screen.splitlines() for screen in ctl("members", "--watch")[1].split("\x1b[H\x1b[J"))
    assert len(first) == 11 and "failed" in first[1]
    assert first[-1] == "22 more not shown; NAME and TAGS are cut; to see all, run: gossipctl members | cat"
    assert len(second) <= 9 and max(map(len, second)) <= 40 and "failed" in second[1]


def test_one_member_is_shown_completely(ctl, daemon, terminal, machine):
    member = (members := a_fleet(5, failed_rack=0))[0]
    daemon.backend.member_list = members
    terminal(60, 24)
    out = ctl("members", member.name)[1]
    assert max(map(len, out.splitlines())) <= 60 and "…" not in out
    assert {member.name, "192.0.2.8:7946", "env=prod", "id=i-00000000000000000", *SILENT.split()} <= set(out.split())


def test_a_long_list_of_services_ends_with_the_instances_that_are_not_up(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(30, failed_rack=1)
    terminal(60, 24)
    assert ctl("services", "web")[1].splitlines()[-3:] == [
        "web      ip-10-0-1-17…  192.0.2.17:80  failed",
        "web: 25 up, 5 failed",
        "MEMBER is cut; to see all, run: gossipctl services web | cat",
    ]


def test_a_pipe_gets_every_cell_in_the_order_of_the_daemon_whatever_the_environment_says(ctl, daemon, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("LINES", "2")
    daemon.backend.member_list = a_fleet(3)[1:]
    tags = "a=v{},env=prod,id=i-0000000000000000{},pdu=p0,role={},service:web=80,type={},zone=eu-central-1{}"
    assert ctl("members")[1].splitlines() == [
        "NAME                                        ADDRESS          STATUS  TAGS",
        f"ip-10-0-0-10{DOMAIN}  192.0.2.10:7946  alive   " + tags.format(2, 2, "web", "c6i.xlarge", "a"),
        f"ip-10-0-0-9{DOMAIN}   192.0.2.9:7946   alive   " + tags.format(1, 1, "db", "r6i.4xlarge", "b"),
    ]
    assert ctl("services")[1].splitlines() == [
        "SERVICE  MEMBER                                      ADDRESS        STATE  REASON",
        f"web      ip-10-0-0-10{DOMAIN}  192.0.2.10:80  up",
        f"web      ip-10-0-0-9{DOMAIN}   192.0.2.9:80   up",
    ]


@pytest.mark.parametrize(
    "line",
    [
        "members 'role=web|db' --tag rack=r1 --tag \"it=it's\" --failed -o wide",
        "members --rpc-socket '/run/a b' --name=-x --status '' -- -odd",
    ],
)
def test_the_command_in_the_note_has_the_same_arguments(line):
    given = parse(shlex.split(line))
    command = note_on_cuts("NAME is cut", 300, given).partition("run: gossipctl ")[2].removesuffix(" | cat\n")
    again = parse(shlex.split(command))
    assert (again.name, again.words, again.values) == (given.name, given.words, given.values)


@pytest.mark.parametrize("words", [["--rpc-auth", "secret"], ["a\x1bb"], ["x" * 80]])
def test_a_command_that_is_secret_or_cannot_be_copied_is_not_repeated(words):
    note = note_on_cuts("NAME is cut", 80, parse(["members", *words]))
    assert note == "NAME is cut; to see all, add '| cat' to the command\n"


def test_one_long_name_does_not_take_the_room_of_all_rows(terminal):
    terminal(60, 24)
    names = [f"web{number}" for number in range(20)] + ["x" * 255]
    lines = table(["NAME", "ADDRESS"], [[name, "[2001:db8::1]:7946"] for name in names], roles=[NAMES, WHOLE])
    assert all(line.endswith(":7946") and len(line) <= 60 for line in lines.splitlines()[1:22])


def test_text_is_cut_between_words_and_never_inside_an_address():
    assert cut_end("packets from here are lost", 20, "…") == "packets from here…"
    assert cut_end("10.0.0.1:7946,10.0.0.123:7946", 23, "…") == "10.0.0.1:7946…"
    assert cut_end("to [2001:db8::123]:7946", 16, "…") == "to…"


def test_a_terminal_without_the_ellipsis_gets_dots(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(15)
    terminal(80, 24)
    sys.stdout.reconfigure(encoding="ascii")
    out = ctl("members")[1]
    assert "ip-10-0-0-8...  " in out and "\\" not in out and max(map(len, out.splitlines())) <= 80


@pytest.mark.parametrize("seed", range(1, 4))
def test_any_table_fits_with_distinct_names_and_whole_states_and_addresses(terminal, seed):
    rng = Random(seed)
    words = ["web", "production", "1", "22", "東京", "e\u0301", "x" * 60, "internal"]

    def phrase(separators):
        return "".join(rng.choice(words) + rng.choice(separators) for _ in range(rng.randrange(5)))

    for _ in range(15):
        width = rng.choice([40, 60, 80, 160])
        terminal(width, 24)
        start, end = phrase("-."), phrase("-.")
        rows = [
            [
                f"{start}{phrase('-.')}n{number}-{end}",
                f"[2001:db8::{number}]:7946",
                "failed",
                "5",
                phrase("/"),
                phrase(" "),
            ]
            for number in range(rng.randint(1, 12))
        ]
        heading = ["NAME", "ADDRESS", "STATUS", "N", "FROM", "REASON"]
        lines = table(heading, rows, 2, roles=[NAMES, WHOLE, KEEP, MINOR, PATH, TEXT]).splitlines()
        shown = [line.split() for line in lines[1 : len(rows) + 1]]
        assert max(map(display_width, lines)) <= width
        assert len({cells[0] for cells in shown}) == len(rows)
        assert all("failed" in cells and cells[1] in ("failed", row[1]) for cells, row in zip(shown, rows, strict=True))
        assert (len(lines) > len(rows) + 1) == (shown != [" ".join(row).split() for row in rows])


def test_the_results_of_a_key_change_name_only_the_members_that_did_not_succeed():
    outcomes = {f"web{number}": "done" if number > 25 else "no reply" for number in range(1, 301)}
    assert _summarize_outcomes(outcomes, 80) == "275 of 300 members: done\n25 of 300 members: no reply\n  web[1-25]\n"


def test_numbers_in_names_are_sorted_by_value():
    names = ["a-pool-9z", "a-pool-x1", "b", "web-a", "web2", "web10"]
    assert sorted(["web10", "web2", "a-pool-x1", "web-a", "b", "a-pool-9z"], key=natural_order) == names


@pytest.mark.parametrize(
    ("reason", "gist"),
    [
        (SILENT, "no response"),
        ("declared dead by a: port refused, seen by a, b", "port refused"),
        ("declared dead by a: has another encryption key, or none; no response for 1 s", "key mismatch"),
        ("declared dead by a", "declared dead"),
        ("suspected by a", "suspected"),
        ("something new, and more", "something new, and more"),
    ],
)
def test_the_gist_of_a_reason_has_no_witnesses(reason, gist):
    assert gist_of(reason) == gist


def test_a_tag_that_scattered_old_failures_happen_to_share_does_not_displace_the_usual_ones(ctl, daemon, terminal):
    def member(host, team, **state):
        return a_member(f"n{host}{DOMAIN}", host, tags={"role": f"r{host % 3}", "team": team}, **state)

    daemon.backend.member_list = [
        *(member(host, "a", status="failed", state="dead", changed=-3600.0 * host) for host in range(1, 4)),
        *(member(host, "ab"[host > 4]) for host in range(4, 9)),
    ]
    terminal(24, 40)
    assert ctl("members")[1].splitlines()[1] == "n1…   failed  role=r1,…"


def test_no_line_of_a_colored_table_ends_with_spaces(terminal, monkeypatch):
    terminal(80, 24)
    monkeypatch.delenv("NO_COLOR")
    monkeypatch.setenv("TERM", "xterm")
    lines = table(["STATE", "REASON"], [["up", ""], ["down", "refused"]], 0).splitlines()
    assert lines[1:] == ["\x1b[32mup\x1b[0m", "\x1b[31mdown\x1b[0m   refused"]


def test_the_name_of_an_instance_cannot_be_taken_for_a_member_without_the_service(ctl, daemon, terminal):
    names = ["db1.fra.production.example.com", "db2.fra.production.example.com"]
    daemon.backend.member_list = [
        *(a_member(name, host, tags={"service:db": "5432"}) for host, name in enumerate(names, start=1)),
        a_member("db1.ams.production.example.com", 3, tags={}),
    ]
    terminal(60, 24)
    assert [line.split()[1] for line in ctl("services")[1].splitlines()[1:3]] == ["db1.fra…", "db2.fra…"]


def test_identifiers_that_share_a_character_by_chance_keep_their_start():
    names = ["c4b2883df2770147995db67cbebb36fa", "caa69d87fa24c9f5a1b42672315b8afa", "350cd2f9b330047d3c5cacb3456fa655"]
    assert NameColumn("NAME", names).within(14) == ["c4b2883…bb36fa", "caa69d8…5b8afa", "350cd2f…6fa655"]


MIXED_NAMES = [
    "pg-replica-01.db.fra1.prod.example.com",
    "web-01.fra1.prod.example.com",
    f"ip-10-0-12-142{DOMAIN}",
    "gke-prod-europe-west3-default-pool-5f8c2a1b-x7kq-canary",
    "lb1",
]


@pytest.mark.parametrize(("columns", "reason"), [(50, "exit 1…"), (80, "the check exited with status 1")])
def test_names_and_addresses_give_way_to_the_reason_of_an_instance(ctl, daemon, terminal, columns, reason):
    daemon.backend.member_list = [
        a_member(name, host, tags={"service:postgres": "5432:down:exit-1" if host == 1 else "5432"})
        for host, name in enumerate(MIXED_NAMES, start=1)
    ]
    terminal(columns, 24)
    out = ctl("services")[1]
    assert f"down   {reason}\n" in out and max(map(display_width, out.splitlines())) <= columns


def test_an_empty_column_of_reasons_is_the_first_to_give_way(ctl, daemon, terminal):
    daemon.backend.member_list = a_fleet(3)
    terminal(76, 24)
    out = ctl("services")[1]
    assert "REASON" not in out and "…" not in out and "ADDRESS" in out


@pytest.mark.parametrize("cause", CAUSE_TEXT)
def test_each_cause_of_a_failure_is_readable_at_80_columns(ctl, daemon, terminal, cause):
    reason = f"declared dead by lb2: {CAUSE_TEXT[cause]}; no response for 4.1 s, suspected by lb2"
    daemon.backend.member_list = [
        a_member(name, host, "failed", state="dead", reason=reason, tags={"role": "database"})
        for host, name in enumerate(MIXED_NAMES, start=1)
    ]
    terminal(80, 24)
    assert ctl("members", "--failed", "-o", "wide")[1].count(f"  {gist_of(reason)}…\n") == len(MIXED_NAMES)
    assert len({gist_of(text).split()[0] for text in CAUSE_TEXT.values()}) == len(CAUSE_TEXT)
    assert shows_daemon_ended(reason) == (cause in (Cause.PORT_REFUSED, Cause.STOPPED))


@pytest.mark.parametrize("width", [28, 55])
def test_a_name_that_fits_its_column_stays_whole(width):
    short = ["10.1.2.3", "10.1.2.4", "db1.lon.corp", "app21.lon.corp"]
    long = [f"gke-prod-europe-west3-default-pool-5f8c2a1b-{node}.c.shop.internal" for node in ("x7kq", "m2zp")]
    cells = NameColumn("NAME", short + long).within(width)
    assert cells[:4] == short and max(map(display_width, cells)) <= width
