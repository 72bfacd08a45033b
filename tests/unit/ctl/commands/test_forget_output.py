"""The output and exit statuses of gossipctl forget."""

from __future__ import annotations

import pytest

from gossipd.core.commands import Forget, ForgetOutcome
from gossipd.daemon.rpc import session
from tests.unit.daemon.rpc.fakes import a_member, three_members

OMEGA = {"member_list": [*three_members(), a_member("omega", 15, "failed")]}


@pytest.mark.parametrize(
    ("backend", "line", "code", "out", "err"),
    [
        (OMEGA, "forget nobody", 3, "", "gossipctl: no member is named 'nobody'\n"),
        (
            OMEGA | {"results": {Forget: (ForgetOutcome(["beta", "alpha"]), "")}},
            "forget omega",
            0,
            "'omega' forgotten, confirmed by 2 of 2 members\n",
            "",
        ),
        (
            OMEGA | {"results": {Forget: (ForgetOutcome(["alpha"], ["gamma"], ["beta"]), "")}},
            "forget omega",
            4,
            "'omega' forgotten, confirmed by 1 of 3 members\n",
            "gossipctl: these members run Serf, which sends no confirmation: gamma\n"
            "gossipctl: these members did not respond, and will forget it when they are back: beta\n",
        ),
        (
            {"refuse": "'beta' is alive: stop it first"},
            "forget beta",
            1,
            "",
            "gossipctl: 'beta' is alive: stop it first\n",
        ),
    ],
)
def test_output_and_exit_status_of_command_lines(ctl, daemon, backend, line, code, out, err):
    vars(daemon.backend).update(backend)
    assert ctl(*line.split()) == (code, out, err)


def test_forget_works_with_a_daemon_that_does_not_know_the_command_health(ctl, daemon, monkeypatch):
    monkeypatch.delitem(session.COMMANDS, "health")
    daemon.backend.member_list.append(a_member("omega", 15, "failed"))
    daemon.backend.results[Forget] = (ForgetOutcome(["alpha"], []), "")
    assert ctl("forget", "omega")[0] == 0
    assert ctl("forget", "omgea")[0] == 3
