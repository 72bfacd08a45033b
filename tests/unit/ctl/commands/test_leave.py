"""gossipctl leave and force-leave."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import ForceLeave
from tests.support.screens import assert_screen
from tests.unit.daemon.rpc.fakes import a_member


@pytest.fixture
def omega(daemon):
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))


def test_leave_asks_the_daemon_to_leave(ctl, daemon):
    asked = []
    daemon.backend.leave = lambda done: (asked.append("leave"), done(None, ""))
    code, out, _ = ctl("leave", "--json")
    assert (code, json.loads(out), asked) == (0, {"left": True}, ["leave"])


@pytest.mark.parametrize(("options", "prune"), [([], False), (["--prune"], True)])
def test_force_leave_passes_its_arguments_to_the_daemon(ctl, daemon, omega, options, prune):
    code, out, _ = ctl("force-leave", *options, "omega", "--json")
    assert (code, json.loads(out)) == (0, {"name": "omega", "pruned": prune})
    assert daemon.backend.commands == [ForceLeave("omega", prune)]


def test_force_leave_sends_nothing_for_an_unknown_name(ctl, daemon, omega):
    assert (ctl("force-leave", "omgea")[0], daemon.backend.commands) == (3, [])


@pytest.mark.parametrize("status", ["leaving", "left"])
def test_force_leave_does_not_warn_about_a_member_that_is_on_its_way_out(ctl, daemon, status):
    daemon.backend.member_list.append(a_member("omega", 15, status))
    assert ctl("force-leave", "omega")[::2] == (0, "")


def test_screen_of_leave(transcript):
    assert_screen("leave/left", transcript("leave"))


def test_screen_of_force_leave(transcript, omega):
    lines = [f"force-leave {words}" for words in ("omega", "--prune omega", "beta", "omgea")]
    assert_screen("force-leave/members", transcript(*lines))
