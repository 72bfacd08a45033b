"""The results of queries on a terminal, and that a pipe gets none of that layout."""

from __future__ import annotations

import shlex
import sys

import pytest

from gossipd.ctl.commands.query.member_lines import FEW_MEMBERS_MAX
from gossipd.ctl.commands.query.terminal_summary import ROW_LINES_MAX, format_summary
from gossipd.model.ranges import expand
from gossipd.text import display_width

DOMAIN = ".eu-central-1.compute.internal"
UPTIME = " 04:12:40 up 12 min,  0 users,  load average: 0.21, 0.33, 0.18"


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


def widest(text):
    return max(map(display_width, text.splitlines()))


@pytest.mark.parametrize("words", [[], ["-o", "fold"], ["--batch", "7"]])
@pytest.mark.parametrize("columns", [80, 160])
def test_each_member_has_one_line_and_is_named_once(terminal, ctl, cluster, words, columns):
    names = fleet_names(15)
    for number, name in enumerate(names):
        cluster.steps.append({"Type": "ack", "From": name})
        cluster.add(name, f"{UPTIME[:-2]}{number:02}\n".encode())
    terminal(columns)
    code, out, _ = ctl("query", "uptime", *words)
    answers, _, summary = out.partition("\n\n")
    shown = {line.split()[0] for line in answers.splitlines()}
    assert code == 0 and widest(out) <= columns and len(answers.splitlines()) == len(shown) == 15
    assert (shown == set(names)) == (columns == 160)
    assert len(summary.splitlines()) <= 2 and " 15" in summary and "ip-" not in summary


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
@pytest.mark.parametrize("others", [[], ["10.1.2.3", "lb1"], ["elasticsearch", "prometheus", "loadbalancer"]])
def test_long_names_that_share_too_little_keep_their_ends_to_stay_on_one_line(terminal, ctl, cluster, words, others):
    pools = ("default-pool-standard-3f2a1b9c", "highmem-pool-n2d-77aa01bc", "spot-workers-batch-5f8c2a1b")
    names = [f"gke-prod-europe-west4-main-{pools[number % 3]}-x{number:02}q" for number in range(12)]
    for number, name in enumerate(names + others):
        cluster.add(name, f"{number:071}".encode())
    terminal()
    lines = ctl("query", "x", *words)[1].splitlines()
    assert {(f"…x{number:02}q", f"{number:071}") for number in range(12)} <= {tuple(line.split()) for line in lines}
    assert max(map(display_width, lines)) <= 80


def test_a_name_that_fits_beside_the_others_keeps_its_domain(terminal, ctl, cluster):
    for name in ["db1.lon.corp", "db2.lon.corp", *fleet_names(6)]:
        cluster.add(name, b"ok")
    terminal()
    assert "db1.lon.corp   ok" in ctl("query", "x")[1].splitlines()


def test_one_output_that_cannot_fit_does_not_make_the_others_wrap(terminal, ctl, cluster):
    for number, name in enumerate(fleet_names(15)):
        cluster.add(name, f"{number:076}".encode() if number == 0 else f"{number:068}".encode())
    terminal()
    answers = ctl("query", "x", "-o", "fold")[1].partition("\n\n")[0]
    assert widest(answers) <= 80 and len(answers.splitlines()) == 16 and f"\n  {0:076}\n" in answers


@pytest.mark.parametrize("columns", [60, 80, 160])
def test_a_failure_among_mixed_names_does_not_wrap(terminal, ctl, cluster, columns):
    names = ["lb1", *fleet_names(3), "gke-prod-europe-west3-default-pool-5f8c2a1b-x7kq.c.shop.internal"]
    for name in names:
        cluster.add(name, b"6.1.0-18-amd64\n")
    for name in ("db1", "gke-test-us-east1-highmem-nodes-77aa01bc-m2zp.c.shop.internal"):
        cluster.add(name, b"oops\n", Status=1)
    terminal(columns)
    answers = ctl("query", "kernel")[1].partition("\n\n")[0]
    assert widest(answers) <= columns and answers.count("[failed, status 1 after 0.1 s]") == 2
    assert all(name in answers for name in names) == (columns == 160)


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
def test_a_member_that_runs_serf_does_not_hide_that_no_other_has_a_handler(ctl, cluster, words):
    cluster.steps += [{"Type": "ack", "From": "web1", "Declined": True}, {"Type": "ack", "From": "serf1"}]
    code, _, err = ctl("query", "kernle", *words)
    assert code == 0 and err.startswith("gossipctl: no gossipd member has a handler for this query; ")


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
def test_names_of_no_member_are_not_left_to_the_member_list(terminal, ctl, cluster, words):
    cluster.add("web1", b"ok")
    terminal()
    out = ctl("query", "x", "--node", ",".join(["web1", *fleet_names(100)]), *words)[1]
    assert "not in the member list:" in out and "gossipctl members" not in out


def test_outputs_are_never_cut_and_failures_are_marked(terminal, ctl, cluster):
    outputs = [b"x" * 300, b"one\ntwo\n", b"", b"\x1b[2J", b"ok", b"boom\n"]
    for number, output in enumerate(outputs):
        cluster.add(f"web{number}", output, Status=3 if output == b"boom\n" else 0)
    terminal()
    assert ctl("query", "x")[1].splitlines() == [
        *("web0  " + "x" * 300, "web1", "  one", "  two", "web2  [no output]", "web3  \\x1b[2J", "web4  ok"),
        *("web5  [failed, status 3 after 0.1 s] boom", ""),
        *("answered  4", "done      1", "failed    1  web5", "no ack    0"),
    ]


@pytest.mark.parametrize("words", [[], ["-o", "fold"]])
def test_few_members_with_short_names_look_as_in_a_pipe(terminal, ctl, cluster, words):
    for number in range(FEW_MEMBERS_MAX):
        cluster.steps.append({"Type": "ack", "From": f"web{number}"})
        cluster.add(f"web{number}", b"%d" % number)
    piped = ctl("query", "x", *words)
    terminal()
    assert ctl("query", "x", *words) == piped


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


def test_the_folded_view_cuts_the_names_above_a_success_but_not_above_a_failure(terminal, ctl, cluster):
    names = fleet_names(300)
    for number, name in enumerate(names):
        cluster.add(name, b"active" if number >= 20 else b"dead", Status=0 if number >= 20 else 3)
    terminal()
    out = ctl("query", "x", "-o", "fold")[1]
    active, _, rest = out.partition(" more (280)\n  active\n")
    failed = rest.partition("(20) failed, status 3")[0]
    assert widest(out) <= 80 and len(active.splitlines()) <= 4 and "-o json" in rest
    assert sorted(name for word in failed.split() for name in expand(word)) == sorted(names[:20])


@pytest.mark.parametrize("columns", [40, 80, 160])
def test_the_summary_is_a_few_lines_and_says_how_to_see_the_rest(columns):
    names = fleet_names(1000)
    rows = {"answered": names[:400], "no handler": names[400:800], "no ack": [], "not alive": names[800:]}
    text = format_summary(rows, columns, shown=[])
    command = "gossipctl members --status 'failed|left|leaving'"  # it stays whole, even if it does not fit
    assert widest(text.replace(command, "")) <= columns and len(text.splitlines()) <= 2 + 2 * (ROW_LINES_MAX + 2) + 4
    assert command in text and "-o json" in text


def test_members_that_did_not_acknowledge_are_all_listed_before_the_summary():
    names = fleet_names(100)
    listed, _, summary = format_summary({"ok": ["a"], "no ack": names}, 80, shown=[]).partition("\n\n")
    assert sorted(name for line in listed.splitlines()[1:] for name in expand(line.strip())) == sorted(names)
    assert summary.endswith(" more, listed above\n")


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
