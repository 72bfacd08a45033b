"""`gossipctl apply` with real daemons, signatures, checks and reloads."""

from __future__ import annotations

import json
import os
import shlex
import sys

import pytest

from tests.processes import test_rolling
from tests.support.jsondocs import schema_problems
from tests.support.processes import wait_until_all_alive
from tests.unit.apply.conftest import put

pytestmark = pytest.mark.slow
ctl = test_rolling.ctl
example = test_rolling.example


def test_members_are_changed_in_batches_and_grouped_by_their_drift(lab, ctl, example, monkeypatch):
    monkeypatch.setenv("PATH", f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}")
    agents = [lab.gossipd(name) for name in ("lb", "web1", "web2")]
    for agent in agents:
        agent.config = lab.directory / agent.name / "etc"
        put(agent.config, {"exec.toml": f"[[handler]]\n{example}"})
        monkeypatch.setenv("HOME", str(agent.config.parent))
        monkeypatch.setenv("STATE_DIRECTORY", str(agent.config.parent))
        agent.launch([agents[0].gossip] if agent is not agents[0] else [])
        agent.ready()
    wait_until_all_alive(*agents)
    check = '[[check]]\nname = "a"\nrun = "true"\n'
    put(common := lab.directory / "common", {"a.toml": check, "tags.toml": 'node.tags = { site = "one" }'})
    put(agents[1].config, {"own.toml": check})

    status, out, err = ctl("apply", "--batch=1", str(common), "~/etc")
    assert status == 4 and "another check has this name" in out
    assert [(agent.config / "a.toml").exists() for agent in agents] == [True, False, False]
    (agents[1].config / "own.toml").unlink()
    assert ctl(*shlex.split(err.partition("To resume: gossipctl ")[2]))[::2] == (0, "")
    assert [agent.members()[agent.name].tags for agent in agents] == [{"site": "one"}] * 3

    for agent in agents[1:]:
        put(agent.config, {"a.toml": check + "# by hand\n"})
    status, out, _ = ctl("apply", "--dry-run", str(common), "~/etc")
    assert status == 7 and out.endswith("ok             1  lb\ndiffers        2  web[1-2]\n")
    status, out, _ = ctl("apply", "--dry-run", "--json", "--exclude=lb", str(common), "~/etc")
    document = json.loads(out)
    assert status == 7 and sorted(document.pop("differs")) == ["web1", "web2"]
    (group,) = document.pop("differences")
    assert group == {"members": ["web1", "web2"], "files": [{"path": "a.toml", "change": "replace"}]}
    assert schema_problems(document, "QUERY") == schema_problems(group, "DIFFERENCE") == []
