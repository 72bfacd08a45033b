"""gossipctl members."""

from __future__ import annotations

import json
import os
import sys

import pytest

from gossipd.client.blocking import Member
from gossipd.ctl.cli.arguments import parse
from gossipd.ctl.commands.members.details import format_details
from tests.support.members import build_member
from tests.unit.daemon.rpc.fakes import a_member, three_members

SUSPECT = a_member("delta", 14, state="suspect", incarnation=7, changed=-3600.0, reason="beta: no ack", rtt_s=0.00042)
ISOLATED = "gossipctl: alpha is isolated: no member has responded for 3m12s; the list may be out of date\n"


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        (
            {"member_list": three_members()[::-1]},
            "members",
            0,
            (
                "NAME   ADDRESS          STATUS  TAGS\n"
                "alpha  192.0.2.11:7946  alive   dc=east,role=web\n"
                "beta   192.0.2.12:7946  alive   role=db\n"
                "gamma  192.0.2.13:7946  alive\n"
            ),
            "",
        ),
        ({}, "members alpha typo -o name", 4, "alpha\n", "gossipctl: no member is named typo\n"),
        ({}, "members --status alive --name (x", 1, "", "gossipctl: expression '(x': missing closing )\n"),
        ({"numbers": {"isolated_s": "192"}}, "members --name beta -o name", 0, "beta\n", ISOLATED),
        (
            {"numbers": {"isolated_s": "192"}},
            "members --status failed",
            3,
            "",
            ISOLATED + "gossipctl: no member matches\n",
        ),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


def test_a_suspect_is_shown_and_found_as_suspect(ctl, daemon):
    daemon.backend.member_list.append(SUSPECT)
    assert "delta  192.0.2.14:7946  suspect\n" in ctl("members")[1]
    assert ctl("members", "--status", "suspect", "-o", "name") == (0, "delta\n", "")


def test_wide_output_adds_the_columns_that_only_gossipd_provides(ctl, daemon):
    daemon.backend.member_list[:] = [SUSPECT]
    heading, row = ctl("members", "-o", "wide")[1].splitlines()
    assert heading.split() == ["NAME", "ADDRESS", "STATUS", "SINCE", "INCARNATION", "RTT", "PROTOCOL", "TAGS", "REASON"]
    assert row.split()[:3] == ["delta", "192.0.2.14:7946", "suspect"]
    assert row.split()[4:] == ["7", "0.4ms", "5", "-", "beta:", "no", "ack"]


def test_zeros_are_shown_as_values_and_each_protocol_version_has_its_own_key(ctl, daemon):
    versions = bytes((1, 5, 2, 2, 5, 4))
    daemon.backend.member_list[:] = [build_member("a", bytes(4), versions=versions, incarnation=0, rtt_s=0.0)]
    assert ctl("members", "-o", "wide")[1].splitlines()[1].split()[4:7] == ["0", "0.0ms", "4"]
    record = json.loads(ctl("members", "-o", "jsonl")[1])
    assert (record["protocol"], record["rtt_ms"]) == ({"min": 2, "max": 5, "version": 4}, 0.0)


@pytest.mark.parametrize("option", ["--status=(", "--tag=role=("])
def test_an_invalid_expression_is_named_whichever_option_has_it(ctl, option):
    assert ctl("members", option) == (1, "", "gossipctl: expression '(': missing closing )\n")


def test_filters_are_sent_to_the_daemon(ctl):
    assert ctl("members", "--tag", "role=web|db", "--tag=dc=.*", "-oname")[1] == "alpha\nbeta\n"
    assert ctl("-o", "name", "members")[0] == 2
    assert ctl("members", "--name", "g.*", "-o=name")[1] == "gamma\n"
    assert ctl("members", "--name", "alph|eta", "-o=name")[0] == ctl("members", "--tag=role=we|b", "-o=name")[0] == 3


def test_no_match_exits_with_3_and_still_prints_json(ctl):
    assert ctl("members", "--name", "nobody") == (3, "", "gossipctl: no member matches\n")
    assert ctl("members", "--name", "") == ctl("members", "--name=") == ctl("members"), "an empty variable of a script"
    code, out, _ = ctl("members", "--name", "nobody", "-o", "json")
    assert (code, json.loads(out)) == (3, {"members": []})


def test_json_has_every_key_with_serf_and_gossipd(ctl, daemon):
    daemon.backend.member_list[:] = [SUSPECT]
    assert json.loads(ctl("members", "-o", "json")[1]) == {
        "members": [
            {
                "name": "delta",
                "host": "192.0.2.14",
                "port": 7946,
                "address": "192.0.2.14:7946",
                "status": "alive",
                "tags": {},
                "protocol": {"min": 2, "max": 5, "version": 5},
                "state": "suspect",
                "since": "2023-11-14T21:13:20.000Z",
                "may_be_older": True,
                "reason": "beta: no ack",
                "stop": None,
                "incarnation": 7,
                "rtt_ms": 0.42,
                "previous": None,
            }
        ]
    }
    assert [json.loads(line)["name"] for line in ctl("members", "-o", "jsonl")[1].splitlines()] == ["delta"]


@pytest.mark.parametrize(
    ("environment", "colored"),
    [({"TERM": "xterm"}, True), ({"TERM": "xterm", "NO_COLOR": "1"}, False), ({"TERM": "dumb"}, False)],
)
def test_colors_are_used_only_on_terminals_that_allow_them(ctl, daemon, monkeypatch, environment, colored):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    monkeypatch.delenv("NO_COLOR", raising=False)
    for key, value in environment.items():
        monkeypatch.setenv(key, value)
    shown = ctl("members")[1]
    assert ("\x1b[31mfailed" in shown) == ("\x1b" in shown) == colored


def test_a_watched_list_is_shown_again_when_it_changes_but_not_because_time_passes(ctl, daemon, monkeypatch):
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        daemon.backend.numbers = {"isolated_s": str(10 + len(slept))}
        daemon.backend.member_list[0].rtt_s = 0.001 * len(slept)
        if len(slept) == 4:
            daemon.backend.member_list.append(SUSPECT)
            daemon.backend.members_version += 1
        elif len(slept) == 6:
            raise KeyboardInterrupt

    daemon.backend.numbers = {"isolated_s": "0"}
    monkeypatch.setattr("gossipd.ctl.commands.members.command.sleep", sleep)
    monkeypatch.setattr("gossipd.ctl.commands.members.command.time", lambda: 1.8e9 + len(slept))
    code, out, err = ctl("members", "--watch", "-o", "wide")
    assert (code, out.count("NAME"), out.count("delta"), err.count("alpha is isolated")) == (0, 2, 1, 2)
    assert slept == [1.0] * 6


def test_a_watched_list_ends_only_if_the_first_poll_fails(ctl, daemon, monkeypatch):
    def sleep(seconds):
        if not os.path.exists(daemon.path):
            raise KeyboardInterrupt
        os.unlink(daemon.path)

    monkeypatch.setattr("gossipd.ctl.commands.members.command.sleep", sleep)
    code, out, _ = ctl("members", "--watch", "nobody")
    assert (code, out) == (0, f"no member matches\n{daemon.path}: No such file or directory\n")
    assert ctl("members", "--watch")[0] == 6


def test_filters_have_short_forms(ctl, daemon):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    assert [ctl("members", word, "-o", "name")[1] for word in ("role=web", "--failed")] == ["alpha\n", "omega\n"]
    assert ctl("members", "role=web|db", "dc=east", "-o", "name")[1] == "alpha\n"
    assert ctl("members", "role=db", "dc=east")[0] == 3


def test_the_last_ten_events_of_one_member_are_read_with_a_match_for_its_name(ctl, machine):
    machine.journal({"__REALTIME_TIMESTAMP": "0", "GOSSIPD_EVENT": "member-join", "GOSSIPD_MEMBER": "beta"})
    code, out, _ = ctl("members", "beta")
    assert (code, out.split()[-2:]) == (0, ["member-join", "beta"])
    assert {"GOSSIPD_MEMBER=beta", "--lines=10"} <= set(machine.calls("journalctl")[0])


@pytest.mark.parametrize("words", [["beta", "nobody"], ["--name=beta"], ["role=db"], ["alpha", "beta"]])
def test_details_are_shown_only_if_a_single_member_is_named(ctl, machine, words):
    assert ctl("members", *words)[1].splitlines()[-1].startswith("beta ")


def test_a_member_without_a_reason_or_a_history_ends_with_its_state(ctl, daemon, machine):
    machine.journal()
    daemon.backend.member_list[:] = [a_member("beta", 12, reason="")]
    assert ctl("members", "beta")[1].endswith(": no reason known\n")
    assert ctl("members", "beta", "-o", "wide")[1].split()[-2:] == ["-", "-"]


def test_a_journal_that_cannot_be_read_leaves_out_only_the_history(ctl, machine):
    machine.journal(then="exit 1")
    code, out, _ = ctl("members", "beta")
    assert code == 0 and out.splitlines()[-1].startswith("alive for ")


def test_the_local_journal_is_not_read_for_a_member_of_a_remote_daemon(machine):
    machine.journal()
    member = Member({"Name": "beta", "Status": "alive"})
    text = format_details(member, parse(["members", "--rpc-addr=127.0.0.1:7373"]))
    assert (text, machine.calls("journalctl")) == ("\nalive: no reason known\n", [])
