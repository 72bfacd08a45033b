"""`gossipctl reachability NAME`."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import CheckPaths, PathResult, PathTest
from gossipd.ctl.commands.completion import candidates
from tests.unit.ctl.commands.status.test_status import CRASHED
from tests.unit.daemon.rpc.fakes import a_member


def set_results(daemon, name, *passed, observed="seen"):
    """Make the daemon report these results for `name`, after those of a control that fails."""
    tests = tuple(PathTest(test, value, observed) for test, value in zip(("ping", "loss", "tcp"), passed, strict=False))
    control = PathResult("gamma", ("192.0.2.13", 7946), (PathTest("ping", False, "control"),), False, "")
    daemon.backend.results[CheckPaths] = [control, PathResult(name, ("fd00::2", 7946), tests, True, "fd00::1")], ""


def test_each_result_is_followed_by_the_troubles_of_the_member_and_of_this_machine(ctl, daemon, monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.reachability.time", lambda: CRASHED["Since"])
    set_results(daemon, "beta", True, None, False)
    daemon.backend.troubles = [
        CRASHED,
        CRASHED | {"Cause": "tcp", "Members": ["beta"], "Reason": "TCP fails", "Advice": "open the port"},
        CRASHED | {"Cause": "disk", "Members": [], "Reason": "the disk is full", "Advice": ""},
    ]
    code, out, err = ctl("reachability", "beta")
    assert (code, err, daemon.backend.commands) == (4, "", [CheckPaths(("beta",))])
    assert out.splitlines() == [
        "beta at [fd00::2]:7946: 1 passed, 1 failed, 1 skipped",
        "",
        "TEST  RESULT   OBSERVED",
        "ping  passed   seen",
        "loss  skipped  seen",
        "tcp   failed   seen",
        "",
        "beta: TCP fails",
        "    open the port",
        "",
        "this machine: the disk is full",
    ]


@pytest.mark.parametrize(
    ("passed", "code"), [((True, True), 0), ((True, None), 0), ((True, False), 4), ((None, None), 4)]
)
def test_success_needs_a_test_that_passed_and_none_that_failed(ctl, daemon, passed, code):
    set_results(daemon, "beta", *passed)
    found, out, _ = ctl("reachability", "beta", "--json")
    assert (found, json.loads(out)["ok"]) == (code, code == 0)


def test_an_inconclusive_test_has_not_passed(ctl, daemon):
    tests = PathTest("ping", True, "acknowledged"), PathTest("loss", None, "3 of 90 pings lost", inconclusive=True)
    daemon.backend.results[CheckPaths] = [PathResult("beta", ("192.0.2.12", 7946), tests, True, "")], ""
    code, out, _ = ctl("reachability", "beta")
    assert code == 4 and out.startswith("beta at 192.0.2.12:7946: 1 passed, 1 inconclusive\n")


def test_a_member_without_results_is_an_error(ctl):
    assert ctl("reachability", "beta")[:2] == (1, "")


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("betta", "no member is named 'betta'; did you mean 'beta'?"),
        ("", "no member is named ''"),
        ("alpha", "'alpha' is this node"),
        ("delta", "'delta' has left the cluster"),
        ("omega", "'omega' has not been seen since this node started"),
    ],
)
def test_a_name_that_cannot_be_tested_is_explained(ctl, daemon, name, message):
    daemon.backend.member_list.append(a_member("delta", 14, "left"))
    daemon.backend.not_found.append(a_member("omega", 15, "failed"))
    code, out, err = ctl("reachability", name)
    assert (code, out, daemon.backend.commands) == (3, "", []) and err.startswith(f"gossipctl: {message}")


def test_a_failed_member_with_any_name_can_be_tested_and_its_text_stays_text(ctl, daemon):
    name = "-x\x1b[2J\udcff"
    daemon.backend.member_list.append(a_member(name, 14, "failed"))
    set_results(daemon, name, False, observed="a\nb\x9b")
    code, out, _ = ctl("reachability", "--", name)
    assert code == 4 and out.startswith("-x\\x1b[2J\\xff at ") and out.endswith("a\\x0ab\\x9b\n")


@pytest.mark.parametrize("server", ["serf", "earlier gossipd"])
def test_a_daemon_that_cannot_test_is_told_apart(ctl, daemon, server):
    if server == "serf":
        daemon.backend.stats = lambda: {"agent": {"name": "alpha"}}
    else:
        daemon.backend.health_body = lambda: {"Cluster": "", "Node": "", "Members": 3, "Failed": [], "Troubles": []}
    code, _, err = ctl("reachability", "beta")
    assert code == 1 and err.endswith("to ping all members, run: gossipctl reachability\n")


def test_the_name_is_completed(ctl):
    assert "beta" in candidates(["gossipctl", "reachability", "b"])
    assert candidates(["gossipctl", "reachability", "beta", ""]) == {}
