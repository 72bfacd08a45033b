"""`gossipctl accept` on a machine that has the name of a departed member."""

from __future__ import annotations

import json

import pytest

from tests.support.processes import wait_until


@pytest.mark.slow
@pytest.mark.parametrize("kept", ["nothing", "address", "state"])
def test_accept_warns_only_if_another_machine_had_the_name(lab, tmp_path, monkeypatch, kept):
    def start(name, disk, host=""):
        (tmp_path / disk).mkdir(exist_ok=True)
        monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / disk))
        agent = lab.gossipd(name, host)
        agent.start()
        return agent

    def accept(agent):
        with inviter.client() as client:
            status, out, err = agent.ctl("accept", "--json", client.invite().line)
        assert status == 0, err
        assert not json.loads(out)["already"]
        return json.loads(out)["replaced"], old.gossip in err

    inviter, old = start("lb", "lb"), start("web", "old")
    assert accept(old) == (None, False)
    old.kill()
    wait_until(lambda: inviter.statuses()["web"] == "failed", "web has failed")
    inviter.ctl("keys", "rotate", "--force")  # Otherwise the old state would need no invitation.
    new = start("web", "old" if kept == "state" else "new", old.host if kept == "address" else "")
    assert accept(new) == ((old.gossip, True) if kept == "nothing" else (None, False))
