"""Ranges in place of names, and the message if a command line matches nothing."""

from __future__ import annotations

import pytest

from gossipd.client.blocking import Client, Member
from tests.unit.client.troubles import trouble_record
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
        (["odd1", "odd[1,2]"], 0, ["odd1", "odd[1,2]"], ""),
        (["odd1", "dead"], 4, ["odd1"], "no member is named dead\n"),
        (["odd[1,2]", "--failed"], 3, [], "no member matches"),
        (["odd[1-999]"], 4, ["odd1"], "no member is named odd[2-999]"),
        ([RANGE, "rack=b1"], 4, WEBS[:1], f"the filters exclude {WEBS[2]}"),
        ([RANGE, "x", "rack=b1"], 4, WEBS[:1], f"exclude {WEBS[2]}\ngossipctl: no member is named x\n"),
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


@pytest.mark.parametrize(("word", "end"), [("odd[0-1]", "such as 'odd1'\n"), ("db[0-1]", "it matches no member\n")])
def test_the_example_for_a_refused_range_is_a_member(ctl, word, end):
    assert ctl("rtt", word)[2].endswith(end)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("zone=a", ""),
        ("web-1.example.com", "; did you mean 'web-01.example.com'?"),
        ("failed", "; to list failed members, run: gossipctl members --failed"),
        ("dead", "; to list failed members, run: gossipctl members --failed"),
        ("--status down", "; to list failed members, run: gossipctl members --failed"),
        ("--status failed rack=b1", ""),
    ],
)
def test_if_nothing_matches_the_message_says_what_may_be_meant(ctl, line, advice):
    assert ctl("members", *line.split()) == (3, "", f"gossipctl: no member matches{advice}\n")


def test_a_warning_is_not_followed_by_a_suggestion(ctl):
    assert ctl("members", "web-[01.example.com")[2].splitlines()[1:] == ["gossipctl: no member matches"]


@pytest.mark.parametrize(
    ("word", "hint"),
    [
        ("web-04.example.com", "web-04.example.com is missing"),
        ("web-[05-06].example.com", "web-05.example.com is missing"),
        ("web-[04-05].example.com", "web-04.example.com, web-05.example.com are missing"),
    ],
)
def test_a_member_that_status_reports_as_missing_is_not_taken_for_a_typo(ctl, daemon, word, hint):
    missing = ["web-04.example.com", "web-05.example.com"]
    daemon.backend.troubles = [trouble_record("missing", missing)]
    assert ctl("members", word) == (3, "", f"gossipctl: no member matches; {hint}; for advice, run: gossipctl status\n")


def test_a_name_in_another_kind_of_trouble_is_not_called_missing(ctl, daemon):
    daemon.backend.troubles = [trouble_record("key", ["stranger"])]
    assert ctl("members", "stranger") == (3, "", "gossipctl: no member matches\n")


def test_a_serf_agent_is_not_asked_for_missing_members(ctl, monkeypatch):
    monkeypatch.setattr(Client, "members", lambda client, **filters: [Member({"Name": "alpha", "Status": "alive"})])
    monkeypatch.setattr(Client, "health", lambda client: pytest.fail("the agent would log an error"))
    assert ctl("members", "stranger") == (3, "", "gossipctl: no member matches\n")
