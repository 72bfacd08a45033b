"""`gossipctl events`: past events from the journal, the layout of live ones, and when it stops reconnecting."""

from __future__ import annotations

import io
import json
import os
from contextlib import redirect_stdout
from itertools import count, islice
from queue import Queue
from time import mktime
from types import SimpleNamespace

import pytest

from gossipd.client.blocking import Client, ClientError, Member
from gossipd.core.events import MemberEvent, UserEvent
from gossipd.ctl import event_lines, journal
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.events import command as events
from gossipd.ctl.since import with_date
from gossipd.ctl.text.output import RED, colored
from gossipd.daemon.log.member_events import SUMMARY_FIELDS_MAX
from gossipd.model.health.history import MARKED_AS_LEFT
from gossipd.model.health.incidents import GAP_MAX_S
from tests.support.processes import WAIT_S
from tests.support.screens import assert_screen
from tests.unit.ctl.fleet import DOMAIN, SILENT
from tests.unit.daemon.rpc.fakes import a_member

LOCAL_MORNING = mktime((2023, 11, 14, 9, 8, 7, 0, 0, -1))


def an_entry(moment: float, event: str, member: object, **more: str) -> dict[str, object]:
    return {"__REALTIME_TIMESTAMP": str(int(moment * 1e6)), "GOSSIPD_EVENT": event, "GOSSIPD_MEMBER": member, **more}


def test_a_past_event_is_one_printable_line_with_its_local_time(ctl, machine):
    machine.journal(
        an_entry(LOCAL_MORNING, "member-join", "ann"),
        an_entry(LOCAL_MORNING + 1, "trouble", ["ann", list(b"b\x1b\xff")], GOSSIPD_REASON="late"),
    )
    assert ctl("events", "--since=2h") == (
        0,
        "Nov 14 09:08:07  member-join    ann\nNov 14 09:08:08  trouble        ann, b\\x1b\\xff  late\n",
        "",
    )


def test_past_events_as_json_stop_at_the_count(ctl, machine):
    machine.journal(
        an_entry(1.7e9, "member-failed", "ann", GOSSIPD_REASON="silent"),
        *[an_entry(1.7e9 + 1, "member-join", ["bea", "cy"])] * 2,
    )
    code, out, _ = ctl("events", "--since=2h", "--json", "--count=2")
    assert code == 0
    assert list(map(json.loads, out.splitlines())) == [
        {
            "time": "2023-11-14T22:13:20.000Z",
            "event": "member-failed",
            "names": ["ann"],
            "reason": "silent",
            "services": [],
        },
        {
            "time": "2023-11-14T22:13:21.000Z",
            "event": "member-join",
            "names": ["bea", "cy"],
            "reason": None,
            "services": [],
        },
    ]


@pytest.mark.parametrize(
    ("options", "kinds"),
    [
        (["--type=member-join,isolated", "--type=trouble"], "member-join isolated trouble"),
        (
            ["--json"],
            "member-join member-leave member-failed member-update member-reap "
            "isolated reconnected trouble trouble-over",
        ),
    ],
)
def test_the_journal_is_asked_for_whole_entries_of_the_daemons_user_and_the_chosen_kinds(ctl, machine, options, kinds):
    machine.journal()
    ctl("events", "--since=@7200", *options)
    matches = [f"_UID={os.geteuid()}", *(f"GOSSIPD_EVENT={kind}" for kind in kinds.split())]
    assert machine.calls("journalctl") == [["--output=json", "--all", "--no-pager", "--since=@7200.000000", *matches]]


@pytest.mark.parametrize(
    ("script", "options", "code", "said"),
    [
        ("exit 0", [], 3, "no matching event in this machine's journal"),
        (None, [], 1, "option --since needs journalctl, which is not installed"),
        ("exit 0", ["--type=trouble,user"], 2, "the journal has no user events, only member-join, "),
    ],
)
def test_a_history_without_events_says_why(ctl, machine, script, options, code, said):
    if script:
        machine.journal(then=script)
    found, out, err = ctl("events", "--since=2h", *options)
    assert (found, out) == (code, "") and said in err


def test_a_failure_of_journalctl_exits_with_1_and_adds_no_message(ctl, machine):
    machine.journal(then="exit 1")
    assert ctl("events", "--since=2h") == (1, "", "")


@pytest.mark.parametrize(("silent", "shown"), [(False, "bad time\n"), (True, "")])
def test_journalctl_prints_its_own_error_unless_it_is_silenced(machine, capfd, silent, shown):
    machine.journal(then="echo bad time >&2; exit 2")
    with pytest.raises(ValueError, match="journalctl exited with status 2"):
        list(journal.read_events(silent=silent))
    assert capfd.readouterr().err == shown


@pytest.mark.parametrize(
    ("user", "entries", "lacks"),
    [(0, [], False), (77, [], False), (1000, [], True), (1000, [{}], False)],
    ids=["root", "the daemon's user", "another user", "a reader of the system journal"],
)
def test_who_lacks_access_to_the_daemons_journal(machine, monkeypatch, user, entries, lacks):
    machine.journal(*entries)
    monkeypatch.setattr(
        journal,
        "os",
        SimpleNamespace(environ=journal.os.environ, getuid=lambda: user, stat=lambda _: SimpleNamespace(st_uid=77)),
    )
    assert journal.lacks_journal_access(parse(["events", "--rpc-socket=./rpc.sock"])) is lacks
    assert all("--system" in call for call in machine.calls("journalctl"))


def test_a_user_without_access_to_the_journal_is_told_how_to_get_it(ctl, machine, monkeypatch):
    machine.journal()
    monkeypatch.setattr("os.getuid", lambda: os.geteuid() + 1)
    assert ctl("events", "--since=2h") == (1, "", f"gossipctl: {journal.NO_ACCESS}\n")


@pytest.mark.parametrize(
    ("name", "users", "uid"), [("system", ["_gossipd"], 77), ("system", [], 1000), ("own", ["_gossipd"], 1000)]
)
def test_the_events_of_a_stopped_daemon_are_those_of_the_user_that_would_run_it(
    tmp_path, monkeypatch, name, users, uid
):
    monkeypatch.setattr(journal, "SYSTEM_SOCKET", f"{tmp_path}/system")
    monkeypatch.setattr("pwd.getpwnam", dict.fromkeys(users, SimpleNamespace(pw_uid=77)).__getitem__)
    monkeypatch.setattr("os.getuid", lambda: 1000)
    assert journal.daemon_match(parse(["events", f"--rpc-socket={tmp_path}/{name}"])) == f"_UID={uid}"


@pytest.mark.parametrize(("color", "kind"), [(False, "member-leave "), (True, "\x1b[33mmember-leave \x1b[0m")])
def test_live_events_are_aligned_with_one_line_for_each_member_or_payload(ctl, daemon, monkeypatch, color, kind):
    monkeypatch.setattr(events, "time", lambda: LOCAL_MORNING)
    monkeypatch.setattr(events, "colors_wanted", lambda: color)
    daemon.events = [
        MemberEvent("member-leave", [a_member("ann", 1, "left", reason="stopped"), a_member("bea", 2, "left")]),
        UserEvent("deploy", b"one\ntwo\n", 1, True),
        UserEvent("ping", None, 2, True),
    ]
    assert ctl("events", "--count=3")[1].splitlines() == [
        f"09:08:07  {kind}  ann  192.0.2.1:7946  stopped",
        f"09:08:07  {kind}  bea  192.0.2.2:7946",
        "09:08:07  user           deploy  one\\ntwo",
        "09:08:07  user           ping",
    ]


@pytest.mark.parametrize(
    ("lasting_s", "code", "connections"),
    [([0.9] * 12, 6, 6), ([1.0] * 12, 0, 12), ([0.0] * 5 + [1.0] + [0.0] * 6, 0, 12)],
    ids=["short", "long", "a long one among short ones"],
)
def test_events_gives_up_only_after_six_short_connections_in_a_row(
    ctl, daemon, monkeypatch, lasting_s, code, connections
):
    starts = count(0, 10)
    moments = [moment for start, span in zip(starts, lasting_s, strict=False) for moment in (start, start + span)]
    monkeypatch.setattr(events, "monotonic", iter(moments).__next__)
    monkeypatch.setattr("gossipd.client.operations.reconnection.monotonic", lambda: 0.0)
    daemon.events = [UserEvent("deploy", None, 1, True)]
    found, out, _ = ctl("events", "--count=12")
    assert (found, out.count("deploy")) == (code, connections)


@pytest.mark.parametrize("columns", [50, 80])
def test_screen_with_a_failed_rack_in_the_journal(ctl, machine, terminal, columns):
    rack = [f"ip-10-0-7-{number}{DOMAIN}" for number in range(1, 26)]
    machine.journal(
        an_entry(LOCAL_MORNING - 3600, "member-failed", "ann", GOSSIPD_REASON="late"),
        an_entry(LOCAL_MORNING - 600, "member-failed", f"db{DOMAIN}", GOSSIPD_REASON=SILENT),
        *(an_entry(LOCAL_MORNING, "member-failed", name, GOSSIPD_REASON=SILENT) for name in rack[:20]),
        an_entry(LOCAL_MORNING + 5, "member-failed", rack[20:]),
        an_entry(LOCAL_MORNING + 6, "member-join", "ann"),
    )
    terminal(columns, 24)
    assert_screen(f"events/past-{columns}", ctl("events", "--since=2h")[1])


@pytest.mark.parametrize(
    ("gap_s", "counts"), [(GAP_MAX_S, [30, 6]), (GAP_MAX_S + 1, [6] * 6), (-1, [6] * 6)], ids=["near", "far", "earlier"]
)
def test_events_are_combined_if_they_are_one_incident(gap_s, counts):
    formatter = event_lines.ChangeFormatter("%H:%M")
    changes = [
        event_lines.Change(LOCAL_MORNING + step * gap_s, "member-join", [f"r{step}n{n}" for n in range(6)], "", "")
        for step in range(6)
    ]
    text = "".join(formatter.add(change, 80) for change in changes) + formatter.flush(80)
    assert [int(line.split()[2]) for line in text.splitlines()[::2]] == counts


@pytest.mark.parametrize(("count", "lines"), [(5, 5), (6, 2)])
def test_more_than_five_members_are_combined_even_if_their_lines_fit(count, lines):
    formatter = event_lines.ChangeFormatter("%H:%M")
    for number in range(count):
        formatter.add(event_lines.Change(LOCAL_MORNING, "member-join", [f"n{number}"], "", ""), 80)
    assert (formatter.flush(80).count("\n"), formatter.has_cut) == (lines, False)


def test_screen_with_the_history_of_one_member(ctl, machine, terminal):
    machine.journal(
        an_entry(LOCAL_MORNING, "member-failed", ["alpha", "beta"], GOSSIPD_REASON=SILENT),
        an_entry(LOCAL_MORNING + 60, "member-join", "alpha"),
    )
    terminal(80, 24)
    assert_screen("events/history-80", ctl("members", "alpha")[1].rpartition("\n\n")[2])


def test_a_full_entry_of_the_journal_gives_only_a_lower_bound_and_takes_few_lines(ctl, machine, terminal):
    machine.journal(
        an_entry(LOCAL_MORNING, "member-join", [f"n{7**number % 10**9:x}" for number in range(SUMMARY_FIELDS_MAX)])
    )
    terminal(80, 24)
    heading, *ranges, note = ctl("events", "--since=2h")[1].splitlines()
    assert heading.endswith("at least 200 members") and sum("," in line for line in ranges) == 8
    assert ranges[-1].endswith(" more") and note.startswith("details are cut")


def test_screen_with_live_events_that_do_not_fit(ctl, daemon, monkeypatch, terminal):
    monkeypatch.setattr(events, "time", lambda: LOCAL_MORNING)
    monkeypatch.setattr(events, "QUIET_S", 60.0)
    monkeypatch.setattr(events, "DELAY_MAX_S", 60.0)
    rack = [a_member(f"ip-10-0-7-{host}{DOMAIN}", host, "failed", reason=SILENT) for host in range(1, 4)]
    updated = a_member(f"db{DOMAIN}", 9, tags={"v": "2", "x": "y" * 40}, previous={"tags": {"v": "1", "x": "y" * 40}})
    daemon.events = [
        *(MemberEvent("member-failed", [member]) for member in rack),
        UserEvent("ping", None, 2, True),
        MemberEvent("member-update", [updated]),
    ]
    terminal(80, 24)
    assert_screen("events/live-80", ctl("events", "--count=5")[1])


def test_on_a_terminal_the_last_events_are_shown_before_a_lost_connection(ctl, daemon, monkeypatch, terminal):
    monkeypatch.setattr(events, "SHORT_CONNECTIONS_MAX", -1)
    daemon.events = [MemberEvent("member-failed", [a_member(f"db{DOMAIN}", 1, "failed", reason=SILENT)])]
    terminal(80, 24)
    code, out, _ = ctl("events")
    assert code == 6 and f"db{DOMAIN}  no response\n" in out


def test_on_a_terminal_the_changes_of_one_member_stay_in_order(ctl, daemon, monkeypatch, terminal):
    monkeypatch.setattr(events, "QUIET_S", 60.0)
    monkeypatch.setattr(events, "DELAY_MAX_S", 60.0)
    daemon.events = [
        MemberEvent("member-update", [a_member(f"db{DOMAIN}", 9, tags={"v": new}, previous={"tags": {"v": old}})])
        for old, new in ("12", "21", "12")
    ]
    terminal(72, 24)
    changes = [line.rpartition("  ")[2] for line in ctl("events", "--count=3")[1].splitlines() if "(was" in line]
    assert changes == ["v=2 (was 1)", "v=1 (was 2)", "v=2 (was 1)"]


class Reader(io.BytesIO):
    """The other end of a pipe or terminal, at which text arrives only when it is flushed."""

    def __init__(self, is_terminal):
        self.arrivals = Queue()
        self.isatty = lambda: is_terminal

    def write(self, data):
        if data:
            self.arrivals.put(bytes(data).decode())
        return len(data)


@pytest.mark.parametrize(
    ("columns", "quiet_s", "delay_max_s"),
    [(None, 60, 60), (300, 60, 60), (80, 0.001, 60), (80, 60, 0.001), (80, 60, -1)],
    ids=["pipe", "fits", "quiet", "longest delay", "overdue"],
)
def test_an_event_is_shown_although_no_other_follows(ctl, daemon, monkeypatch, columns, quiet_s, delay_max_s):
    daemon.events = [MemberEvent("member-failed", [a_member(name, 1, "failed", reason=SILENT)]) for name in "ab"]
    reader = Reader(is_terminal=bool(columns))
    shown = []

    def follow_one_by_one(arguments, follow=events._follow_events):
        for event in islice(follow(arguments), len(daemon.events)):
            yield event
            shown.append(reader.arrivals.get(timeout=WAIT_S))

    monkeypatch.setattr(events, "_follow_events", follow_one_by_one)
    monkeypatch.setattr(events, "QUIET_S", quiet_s)
    monkeypatch.setattr(events, "DELAY_MAX_S", delay_max_s)
    monkeypatch.setenv("COLUMNS", str(columns))
    with redirect_stdout(io.TextIOWrapper(reader)):
        code = ctl("events")[0]
    assert (code, [text.split()[2] for text in shown]) == (0, ["a", "b"])


@pytest.mark.parametrize(
    ("kind", "fields", "gist"),
    [
        ("member-join", {"reason": "joined", "previous": {"status": "failed"}}, "was failed"),
        ("member-leave", {"status": "left", "reason": "", "previous": {"status": "alive"}}, "was alive"),
        ("member-leave", {"status": "left", "reason": "stopped", "previous": {"status": "alive"}}, "stopped"),
        (
            "member-update",
            {"previous": {"address": ("192.0.2.1", 7946)}},
            "moved from 192.0.2.1:7946 to 192.0.2.9:7946",
        ),
        (
            "member-update",
            {"tags": {"b": "2", "c": "3"}, "previous": {"tags": {"a": "1", "c": "3"}}},
            "a=1 removed, b=2 added",
        ),
    ],
)
def test_a_line_that_is_too_long_keeps_the_gist_of_the_change(ctl, daemon, terminal, kind, fields, gist):
    daemon.events = [MemberEvent(kind, [a_member("n" * 33, 9, **fields)])]
    terminal(58, 24)
    assert ctl("events", "--count=1")[1].splitlines()[1] == f"    {gist}"


def test_the_longest_delay_counts_from_the_first_event_that_waits(ctl, daemon, monkeypatch, terminal):
    monkeypatch.setattr(events, "QUIET_S", 60.0)
    monkeypatch.setattr(events, "DELAY_MAX_S", 4.0)
    moments = {"a": 0.0, "b": 3.0, "c": 4.0, "d": 5.0, "e": 5.0}
    clock = SimpleNamespace(now=0.0)

    def arrive(timeout):
        if not moments:
            return None
        name = min(moments)
        clock.now = moments.pop(name)
        member = Member({"Name": name, "Status": "failed", "Reason": SILENT})
        return SimpleNamespace(kind="member-failed", members=[member])

    monkeypatch.setattr(events, "time", lambda: LOCAL_MORNING + clock.now)
    monkeypatch.setattr(events, "_read_in_background", lambda _: SimpleNamespace(get=arrive))
    terminal(60, 24)
    assert [line.strip() for line in ctl("events")[1].splitlines() if line.startswith(" ")][-2:] == ["a,b,c", "d,e"]


def test_on_a_terminal_each_member_of_an_event_is_shown(ctl, daemon, terminal):
    daemon.events = [MemberEvent("member-join", [a_member("ann", 1), a_member("bea", 2)])]
    terminal(80, 24)
    assert [line.split()[2] for line in ctl("events", "--count=1")[1].splitlines()] == ["ann", "bea"]


def test_json_is_the_same_on_a_terminal(ctl, daemon, terminal):
    daemon.events = [UserEvent("deploy", None, 1, True)]
    terminal(40, 24)
    assert json.loads(ctl("events", "--json", "--count=1")[1])["name"] == "deploy"


def test_past_events_that_fit_a_terminal_look_as_in_a_pipe(ctl, machine, terminal):
    machine.journal(an_entry(LOCAL_MORNING, "member-failed", "ann", GOSSIPD_REASON=SILENT))
    piped = ctl("events", "--since=2h")
    terminal(len(piped[1]) - 1, 24)
    assert ctl("events", "--since=2h") == piped


def failure(names, details="", gist=""):
    return event_lines.Change(LOCAL_MORNING, "member-failed", list(names), details, gist)


HEAD = "09:08  member-failed  "
LONG = "a reason that does not fit on the line"


@pytest.mark.parametrize(
    ("changes", "width", "lines", "has_cut"),
    [
        ([failure("a", "late", "x")], 29, [f"{HEAD}a  late"], False),
        ([failure("a", "late", "lost")], 28, [f"{HEAD}a", "    lost"], True),
        ([failure("a", "late", "gap")], 28, [f"{HEAD}a  gap"], True),
        ([failure("a", "late", "late")], 28, [f"{HEAD}a", "    late"], False),
        ([failure("a", "late")], 22, [HEAD.rstrip(), "    a"], True),
        ([failure("a", "late")], 23, [f"{HEAD}a"], True),
        ([failure("a", "late", "late")], 23, [f"{HEAD}a", "    late"], False),
        ([failure("a", LONG, "x"), failure("b", "late", "y")], 40, [f"{HEAD}a  x", f"{HEAD}b  late"], True),
        (
            [failure("a", LONG, "x"), failure("b", LONG, LONG)],
            50,
            [f"{HEAD}a  x", f"{HEAD}b", f"    {LONG}"],
            True,
        ),
        ([failure("a", LONG, "x"), failure("b", "x", "x")], 40, [f"{HEAD}2 members: x", "    a,b"], True),
        ([failure("a", "x", "x"), failure("b", LONG, "x")], 40, [f"{HEAD}2 members: x", "    a,b"], True),
        ([failure("a"), failure("bc", LONG, "x")], 50, [f"{HEAD}3 members: x (2 of them)", "    a,b,c"], True),
    ],
)
def test_a_line_loses_its_details_before_it_is_broken(changes, width, lines, has_cut):
    formatter = event_lines.ChangeFormatter("%H:%M")
    text = "".join(formatter.add(change, width) for change in changes) + formatter.flush(width)
    assert (text.splitlines(), formatter.has_cut) == (lines, has_cut)


def test_members_of_an_earlier_incident_can_be_part_of_the_next():
    formatter = event_lines.ChangeFormatter("%H:%M")
    text = "".join(formatter.add(failure(name), 80) for name in "abcdef" * 2) + formatter.flush(80)
    assert text == f"{HEAD}6 members\n    a,b,c,d,e,f\n" * 2


def test_a_second_change_of_any_of_its_members_ends_an_incident():
    formatter = event_lines.ChangeFormatter("%H:%M")
    texts = [formatter.add(failure(names), 80) for names in ("abc", "def", "xby")]
    assert texts == ["", "", f"{HEAD}6 members\n    a,b,c,d,e,f\n"]


def test_one_full_entry_makes_the_count_of_an_incident_a_lower_bound():
    formatter = event_lines.ChangeFormatter("%H:%M")
    formatter.add(failure(f"n{number}" for number in range(SUMMARY_FIELDS_MAX)), 80)
    formatter.add(failure("a"), 80)
    assert formatter.flush(80).splitlines()[0] == f"{HEAD}at least 201 members"


@pytest.mark.parametrize(("kind", "shown"), [("member-failed", colored("member-failed", RED)), ("trouble", "trouble")])
def test_only_some_kinds_of_event_have_a_color(monkeypatch, kind, shown):
    monkeypatch.setattr(event_lines, "colors_wanted", lambda: True)
    line = event_lines.history_lines(event_lines.Change(LOCAL_MORNING, kind, ["a"], "", ""), 80)
    assert line.split()[3:] == [shown, "a"]


def test_the_history_of_a_member_mentions_no_others_if_it_was_alone():
    text = event_lines.history_lines(failure(["n" * 40], "late", "late"), 60)
    assert text == "Nov 14 09:08:07  member-failed  late\n"


@pytest.mark.parametrize(
    ("options", "only_watches"),
    [
        ("--json --type=user --type=query:load", False),
        ("--json --type=query", False),
        ("--json --type=user", True),
        ("--json", True),
        ("--type=query", True),
    ],
)
def test_queries_wait_only_for_a_client_that_selects_them_and_can_respond(ctl, monkeypatch, options, only_watches):
    def refuse(client, *kinds, watch):
        raise ClientError(f"watch={watch}")

    monkeypatch.setattr(Client, "events", refuse)
    assert f"watch={only_watches}" in ctl("events", *options.split())[2]


def test_a_payload_wraps_at_words_only_on_a_terminal(ctl, daemon, monkeypatch, terminal):
    monkeypatch.setattr(events, "time", lambda: LOCAL_MORNING)
    payload = "release 2.14.1 of the checkout service, built from main; run: deploy; then  wait"
    daemon.events = [UserEvent("deploy", payload.encode(), 1, True)]
    assert ctl("events", "--count=1")[1] == f"09:08:07  user           deploy  {payload}\n"
    terminal(80, 24)
    assert ctl("events", "--count=1")[1].splitlines() == [
        "09:08:07  user           deploy  release 2.14.1 of the checkout service, built",
        "                         from main; run: deploy; then  wait",
    ]


@pytest.mark.parametrize(
    ("typed", "dated"),
    [
        ("Nov 14 08:08:07", "2023-11-14 08:08:07"),
        ("Nov 14 23:30", "2023-11-14 23:30"),
        ("nov  3", "2023-11-03"),
        ("9:05:07", "2023-11-14 09:05:07"),
        ("Dec 26 23:30", "2022-12-26 23:30"),
        ("Feb 29 00:00", "2020-02-29"),
        ("2h", "2h"),
    ],
)
def test_a_time_without_a_year_is_on_the_latest_such_date(typed, dated):
    assert with_date(typed, LOCAL_MORNING) == dated


def test_since_accepts_the_time_that_the_command_prints(ctl, machine, monkeypatch):
    monkeypatch.setattr(events, "time", lambda: LOCAL_MORNING)
    passed = []
    monkeypatch.setattr(journal, "read_events", lambda since, *_, **__: passed.append(since) or [])
    ctl("events", "--since", event_lines.change_line(LOCAL_MORNING, {"event": "", "member": ""}).strip())
    assert passed == [f"--since=@{LOCAL_MORNING:.6f}"]


@pytest.mark.parametrize(("was", "reason"), [("failed", MARKED_AS_LEFT), ("alive", "port refused")])
def test_a_leave_does_not_repeat_the_reason_of_a_failure(ctl, daemon, was, reason):
    member = a_member("bea", 9, status="left", reason="port refused", previous={"status": was})
    daemon.events = [MemberEvent("member-leave", [member])]
    assert ctl("events", "--count=1")[1].endswith(f"  was {was}, {reason}\n")
