"""The results of queries on a terminal, and that a pipe gets none of that layout."""

from __future__ import annotations

import shlex
import sys

import pytest

from gossipd.ctl.commands.query.output.member_lines import MemberLines
from gossipd.ctl.commands.query.output.summary_text import format_briefly, format_with_ranges
from gossipd.ctl.text.output import BOLD, RED, colored
from gossipd.model.ranges import expand
from tests.support.screens import assert_screen
from tests.unit.ctl.cluster import long_text

DOMAIN = ".eu-central-1.compute.internal"
UPTIME = " 04:12:40 up 12 min,  0 users,  load average: 0.21, 0.33, 0."


def fleet_names(count):
    return [f"ip-10-0-{number % 40}-{number * 7 % 251}{DOMAIN}" for number in range(count)]


@pytest.fixture
def terminal(capsys, monkeypatch):
    """Return a function that makes streams count as terminals. Progress messages and colors stay off."""

    def attach(columns=80, streams=("stdout", "stderr")):
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setenv("LINES", "24")
        monkeypatch.setenv("TERM", "dumb")
        for name in streams:
            monkeypatch.setattr(getattr(sys, name), "isatty", lambda: True, raising=False)

    return attach


@pytest.mark.parametrize(("output_format", "columns"), [("text", 80), ("text", 160), ("fold", 80)])
def test_the_screen_for_members_with_long_names_and_different_outputs(terminal, ctl, cluster, output_format, columns):
    for number, name in enumerate(fleet_names(4)):
        cluster.steps.append({"Type": "ack", "From": name})
        cluster.add(name, f"{UPTIME}{number:02}\n".encode())
    cluster.add("db1.lon.corp", b"x" * 100)
    cluster.add("db2.lon.corp", b"one\ntwo\n")
    cluster.add("lb1", b"")
    cluster.add("lb2", b"\x1b[2J")
    cluster.add("lb3", b"10%\r" * 50 + b"boom\r\n", Status=3)
    cluster.add("gke-prod-europe-west3-default-pool-5f8c2a1b-x7kq.c.shop.internal", b"oops\n", Status=1)
    terminal(columns)
    code, out, err = ctl("query", "uptime", "-o", output_format)
    assert (code, err) == (4, "")
    assert_screen(f"query/{output_format}-{columns}", out)


def test_the_screen_for_a_fleet_cuts_the_names_above_a_success_but_not_above_a_failure(terminal, ctl, cluster):
    for number, name in enumerate(fleet_names(300)):
        cluster.add(name, b"active" if number >= 6 else b"dead", Status=0 if number >= 6 else 3)
    terminal()
    assert_screen("query/fold-300-members", ctl("query", "x", "-o", "fold")[1])


def test_the_screen_of_a_summary_that_does_not_fit(terminal):
    names = fleet_names(400)
    rows = {"ok": names[:100], "failed": names[:4], "no handler": names[100:200], "no ack": names[4:9]}
    rows |= {"not alive": names[200:300], "not back": ["web1"], "not asked": names[300:]}
    terminal()
    assert_screen("query/long-summary", format_with_ranges(rows, has_shown_failures=True))


@pytest.mark.parametrize("label", ["failed", "no result", "no ack", "no reply", "not back"])
def test_members_on_which_something_may_have_gone_wrong_are_all_listed_before_the_summary(label):
    names = fleet_names(20)
    listed = format_briefly({"ok": ["a"], label: names}, 80, has_shown_failures=False).partition("\n\n")[0]
    assert sorted(name for line in listed.splitlines()[1:] for name in expand(line.strip())) == sorted(names)


def test_a_summary_that_just_fits_is_the_one_that_a_pipe_gets(terminal):
    rows = {"ok": ["web1", "web2"]}
    piped = format_with_ranges(rows, has_shown_failures=True)
    terminal(len(piped) - 1)
    assert format_with_ranges(rows, has_shown_failures=True) == piped
    terminal(len(piped) - 2)
    assert format_with_ranges(rows, has_shown_failures=True) == "ok  2\n"


@pytest.mark.parametrize(
    ("notes", "output", "text"),
    [
        ([], "x" * 14, f"a     {'x' * 14}\n"),
        ([], "x" * 15, f"a\n  {'x' * 15}\n"),
        (["note"], "x" * 7, f"a     [note] {'x' * 7}\n"),
        (["note"], "x" * 8, f"a     [note]\n  {'x' * 8}\n"),
        (["n" * 12], "", f"a     [{'n' * 12}]\n"),
        (["n" * 13], "", f"a\n  [{'n' * 13}]\n"),
    ],
)
def test_what_does_not_fit_beside_a_name_moves_below_it(notes, output, text):
    names = ["a", "four", "seventh"]  # the last one takes more than a third of the line, and sticks out
    assert "".join(MemberLines(names, names, 20).format("a", notes, output, has_failed=False)) == text


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
@pytest.mark.parametrize(
    ("names", "is_as_in_a_pipe"),
    [(list("abcde"), True), (list("abcdef"), False), (["a" * 19, "b" * 19], True), (["a" * 19, "b" * 20], False)],
)
def test_few_members_with_short_names_look_as_in_a_pipe(terminal, ctl, cluster, words, names, is_as_in_a_pipe):
    for name in names:
        cluster.steps.append({"Type": "ack", "From": name})
        cluster.add(name, name.encode())
    piped = ctl("query", "x", *words)
    terminal()
    assert (ctl("query", "x", *words) == piped) == is_as_in_a_pipe


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
def test_a_member_that_runs_serf_does_not_hide_that_no_other_has_a_handler(ctl, cluster, words):
    cluster.steps += [{"Type": "ack", "From": "web1", "Declined": True}, {"Type": "ack", "From": "serf1"}]
    code, _, err = ctl("query", "kernle", *words)
    assert code == 0 and err.startswith("gossipctl: no gossipd member has a handler for this query; ")


def test_a_pipe_gets_every_name_in_full_even_if_errors_go_to_a_terminal(terminal, ctl, cluster):
    names = sorted(fleet_names(30))
    for name in names:
        cluster.steps.append({"Type": "ack", "From": name})
        cluster.add(name, b"ok\n")
    terminal(40, ["stderr"])
    everyone = ", ".join(names)
    assert ctl("query", "x")[1] == (
        "".join(f"ack     {name}\nanswer  {name}  ok\n" for name in names)
        + f"\nacked      30  {everyone}\nanswered   30  {everyone}\nno ack      0\n"
    )


def test_the_command_that_resumes_a_run_has_a_line_of_its_own(terminal, ctl, cluster):
    names = sorted(fleet_names(100))
    for name in names:
        cluster.add(name, b"", Status=1)
    terminal()
    lines = ctl("query", "x", "a;  then b", "--batch", "2")[2].splitlines()
    (command,) = [shlex.split(line) for line in lines if len(line) > 80]
    assert command[:4] == ["gossipctl", "query", "--batch", "2"] and command[-3:] == ["--", "x", "a;  then b"]
    assert sorted(expand(command[4].removeprefix("--node="))) == names
    assert " ".join(" ".join(lines).split()).endswith(" failed. The command above resumes the run")


def test_a_result_without_news_after_a_response_gets_no_line(terminal, ctl, cluster):
    cluster.steps.append({"Type": "response", "From": "a", "Payload": b"early"})
    for name in "abcdef":
        cluster.add(name, b"")
    terminal()
    assert ctl("query", "x")[1].startswith("a  early\nb  [no output]\n")


def test_a_result_after_a_response_gets_a_line_for_its_output_or_its_failure(terminal, ctl, cluster):
    cluster.steps += [{"Type": "response", "From": name, "Payload": b"early"} for name in "ab"]
    cluster.add("a", long_text("late"))
    cluster.add("b", b"", Status=1, ScriptS=None)
    for name in "cdef":
        cluster.add(name, b"")
    terminal()
    out = ctl("query", "x")[1]
    assert "\na\n  late\n" in out and "\nb  [failed, status 1 after 0.0 s]\n" in out


@pytest.mark.parametrize(
    ("output_format", "start", "counts"),
    [
        ("text", "a  [4201 bytes left out]\n", "answered  5\ndone      1\nno ack    0\n"),
        ("fold", "a (1)\n  [4201 bytes left out]\n", "ok  6\n"),
    ],
)
def test_an_output_that_stays_cut_is_marked_and_does_not_count_as_an_answer(
    terminal, ctl, cluster, output_format, start, counts
):
    cluster.add("a", long_text("a"), kept_max=0)
    cluster.add("b", long_text("b"))
    for name in "cdef":
        cluster.add(name, name.encode())
    terminal()
    out = ctl("query", "x", "-o", output_format)[1]
    assert out.startswith(start) and out.endswith(f"\n\n{counts}")


def test_lines_that_differ_only_in_the_final_newline_can_be_told_apart(terminal, ctl, cluster):
    for name, output in zip("abcdef", [b"ok", b"ok\n", b"ok\n\n", b"d", b"e", b"f"], strict=True):
        cluster.add(name, output)
    terminal()
    assert ctl("query", "x", "-o", "fold")[1].startswith(
        "a (1)\n  ok\n  [no final newline]\nb  ok\nc\n  ok\n  \nd  d\n"
    )


def test_members_that_only_acknowledge_get_a_summary_and_an_explanation(terminal, ctl, cluster):
    cluster.steps += [{"Type": "ack", "From": name} for name in "abcdef"]
    terminal()
    _, out, err = ctl("query", "x")
    assert out == "answered  0\nunknown   6  a,b,c,d,e,f\nno ack    0\n" and err.startswith("gossipctl: no answer: ")


def test_only_the_selected_members_decide_the_layout(terminal, ctl, cluster):
    for name in "abcdef":
        cluster.add(name, b"ok")
    piped = ctl("query", "x", "--node=a")
    terminal()
    assert ctl("query", "x", "--node=a") == piped


def test_a_short_name_differs_from_those_of_members_that_are_not_selected_too(terminal, ctl, cluster):
    names = [f"{host}.{site}{DOMAIN}" for host, site in (("db", "a"), ("web", "a"), ("web", "b"))]
    for name in names:
        cluster.add(name, b"ok")
    terminal()
    labels = [
        [line.split()[0] for line in ctl("query", "x", *words)[1].splitlines()[:2]]
        for words in ([], [f"--node={name}" for name in names[:2]])
    ]
    assert labels[0] == labels[1] and labels[1][1].startswith("web.a")


def test_a_name_of_a_third_of_the_line_does_not_stick_out():
    names = ["a", "sixsix"]
    assert "".join(MemberLines(names, names, 18).format("a", ["note"], "", has_failed=False)) == "a       [note]\n"


def test_a_failed_name_is_red_and_a_name_above_its_output_is_bold(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.query.output.member_lines.colors_wanted", lambda: True)
    lines = MemberLines(["a"], ["a"], 20)
    cases = [("x", True), ("x\ny", False), ("x", False)]
    starts = [next(lines.format("a", [], output, has_failed)) for output, has_failed in cases]
    assert starts == [colored("a", RED), colored("a", BOLD), "a"]


@pytest.mark.parametrize(("columns", "separator"), [(23, " "), (22, "\n")])
def test_the_count_of_a_group_moves_to_the_next_line_if_it_does_not_fit(terminal, ctl, cluster, columns, separator):
    for number in range(1, 7):
        cluster.add(f"frankfurt-web-{number}", b"")
    terminal(columns)
    assert ctl("query", "x", "-o", "fold")[1].startswith(f"frankfurt-web-[1-6]{separator}(6)\n")


def test_the_reason_for_a_stop_only_counts_members_that_do_not_fit_a_line(terminal, ctl, cluster):
    for name in fleet_names(3):
        cluster.add(name, b"", Status=1)
    terminal()
    assert "gossipctl: stopped: 3 members failed. To resume:\n" in ctl("query", "x", "--batch=3")[2]


def test_the_reason_for_a_stop_names_members_that_fit_a_line(terminal, ctl, cluster):
    for name in "ab":
        cluster.add(name, b"", Status=1)
    terminal()
    assert ctl("query", "x", "--batch=2")[2].startswith("gossipctl: stopped: a, b failed. To resume:")


@pytest.mark.parametrize(
    ("names", "streams", "reason"),
    [
        (["a" * 19, "b" * 19], ("stdout", "stderr"), f"{'a' * 19}, {'b' * 19}"),
        (["a" * 19, "b" * 20], ("stdout", "stderr"), "2 members"),
        (["a" * 19, "b" * 20], ("stderr",), f"{'a' * 19}, {'b' * 20}"),
        (["a" * 41], ("stdout", "stderr"), "a" * 41),
    ],
    ids=["just fit", "too wide", "summary in a pipe", "one member"],
)
def test_the_reason_for_a_stop_counts_only_several_members_that_the_screen_names(
    terminal, ctl, cluster, names, streams, reason
):
    for name in names:
        cluster.add(name, b"", Status=1)
    terminal(40, streams)
    err = " ".join(ctl("query", "x", "--batch=2")[2].split())
    assert err.startswith(f"gossipctl: stopped: {reason} failed. To resume:") and "The command above" not in err


@pytest.mark.parametrize(("length", "nodes"), [(18, "--node={0}1 --node={0}2"), (19, "'--node={0}[1-2]'")])
def test_on_a_terminal_the_command_that_resumes_has_ranges_for_a_wide_list(terminal, ctl, cluster, length, nodes):
    stem = "n" * length
    for number in (1, 2):
        cluster.add(f"{stem}{number}", b"", Status=1)
    terminal()
    assert f"gossipctl query --batch 2 {nodes.format(stem)} -- x\n" in ctl("query", "x", "--batch=2")[2]


def test_the_heading_of_a_failure_is_red_and_any_other_is_bold(ctl, cluster, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.query.output.fold_view.colors_wanted", lambda: True)
    cluster.add("a", b"")
    cluster.add("b", b"", Status=1)
    headings = ctl("query", "x", "-o", "fold")[1].splitlines()[:2]
    assert headings == [colored("a (1)", BOLD), colored("b (1) failed, status 1", RED)]


def test_the_command_that_resumes_repeats_the_flags_and_escapes_only_what_is_not_printable(ctl, cluster):
    cluster.add("a", b"", Status=1)
    err = ctl("query", "x", "--batch=1", "--require-handler", "\x1f ~\x7f")[2]
    assert err.endswith(" gossipctl query --batch 1 --require-handler --node=a -- x $'\\x1f ~\\x7f'\n")
