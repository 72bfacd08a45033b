"""Ranges in place of names, and the hints that follow a command line that matches nothing."""

from __future__ import annotations

import shlex

import pytest

from tests.unit.daemon.rpc.fakes import a_member

WEBS = [f"web-0{number}.example.com" for number in (1, 2, 3)]
RANGE = "web-[01,03].example.com"


@pytest.fixture(autouse=True)
def members(daemon):
    daemon.backend.member_list = [
        *(a_member(name, host, tags={"rack": f"b{host}"}) for host, name in enumerate(WEBS, start=1)),
        a_member("odd[1,2]", 4),
        a_member("odd1", 5, "failed", state="dead"),
    ]


@pytest.mark.parametrize(
    ("words", "code", "names", "message"),
    [
        ([RANGE], 0, WEBS[::2], ""),
        ([f"odd1,{RANGE}"], 0, ["odd1", *WEBS[::2]], ""),
        (["odd[1,2]"], 0, ["odd[1,2]"], ""),
        (["odd[1,2]", "--failed"], 3, [], "no member matches"),
        (["odd[1-9999]"], 4, ["odd1"], "no member is named odd[2-9999]"),
        ([RANGE, "rack=b1"], 4, WEBS[:1], f"the filters exclude {WEBS[2]}"),
        (["web-[01,03"], 3, [], "a [ is not closed"),
        (["web-[01,03]"], 3, [], f"did you mean {RANGE}?"),
    ],
)
def test_members_accepts_ranges_and_lists(ctl, words, code, names, message):
    status, out, err = ctl("members", *words, "-o", "name")
    assert (status, out.split(), bool(err)) == (code, names, bool(message))
    assert message in err and "write:" not in err


@pytest.mark.parametrize("command", ["rtt", "reachability", "force-leave"])
@pytest.mark.parametrize("word", [RANGE, "web-[01-02].example.com", ",".join(WEBS)])
def test_a_command_for_one_member_refuses_a_range(ctl, command, word):
    code, _, err = ctl(command, word)
    assert code == 3 and err.count("\n") == 1 and "needs one name" in err and f"such as {WEBS[0]!r}" in err


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("192.0.2.3", WEBS[2:]),
        ("192.0.2.3:7946 odd1", ["odd1", WEBS[2]]),
        ("192.0.2.4", ["odd[1,2]"]),
        ("rak=b2", WEBS[1:2]),
        ("--tag 'RACK=b[12]'", WEBS[:2]),
        ("'web-*'", WEBS),
        ("'web.*'", WEBS),
        ("'*.com' odd1", ["odd1", *WEBS]),
        ("'web-0[1-2]*' rack=b2", WEBS[1:2]),
    ],
)
def test_the_command_in_a_hint_finds_the_members(ctl, line, names):
    code, _, err = ctl("members", *shlex.split(line), "-o", "name")
    assert code in (3, 4)
    code, out, err = ctl(*shlex.split(err.partition("run: gossipctl ")[2]))
    assert (code, out.split(), err) == (0, names, "")


@pytest.mark.parametrize(
    ("word", "hint"),
    [
        ("zone=a", "; none has the tag 'zone'"),
        ("rack=z", ""),
        ("x*", "; patterns need --name, which takes a regular expression"),
    ],
)
def test_a_hint_has_no_command_if_none_would_help(ctl, word, hint):
    assert ctl("members", word) == (3, "", f"gossipctl: no member matches{hint}\n")


@pytest.mark.parametrize(
    ("given", "meant"),
    [("failed", "member-failed"), ("joined,left", "member-join,member-leave"), ("users:deploy", "user:deploy")],
)
def test_an_unknown_kind_of_event_gets_a_suggestion(ctl, given, meant):
    code, _, err = ctl("events", "--type", given)
    assert code == 2 and f"; did you mean --type {meant}?" in err


@pytest.mark.parametrize(
    ("word", "hint"),
    [
        ("web-04.example.com", "web-04.example.com is missing (failed long ago)"),
        ("web-[04-05].example.com", "web-04.example.com, web-05.example.com are missing"),
    ],
)
def test_a_member_that_status_reports_as_missing_is_not_taken_for_a_typo(ctl, daemon, word, hint):
    missing = ["web-04.example.com", "web-05.example.com"]
    daemon.backend.troubles = [
        {"Cause": "missing", "Members": missing, "Since": 0.0, "Reason": "failed long ago", "Advice": ""}
    ]
    assert ctl("members", word) == (3, "", f"gossipctl: no member matches; {hint}; for advice, run: gossipctl status\n")
