"""Command lines, settings, programs and stored state of earlier versions still work. See tests/vectors/earlier."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys

import pytest

from gossipd.ctl.main import main as gossipctl
from gossipd.main import main as gossipd
from tests.support.jsondocs import SCHEMAS
from tests.support.processes import ROOT
from tests.support.serf import replay

EARLIER = ROOT / "tests/vectors/earlier"
FIRST_KEY, SECOND_KEY = "AAECAwQFBgcICQoLDA0ODw==", "EBESExQVFhcYGRobHB0eHw=="
AUTH_KEY = "secret"


def exit_status(line: str) -> int:
    program, *words = shlex.split(line)
    try:
        return {"gossipctl": gossipctl, "gossipd": gossipd}[program](words)
    except SystemExit as end:
        return end.code
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0.0)  # it would have ended with the process


def test_command_lines_are_accepted(monkeypatch, tmp_path, capfd):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nonexistent/rpc.sock")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "empty.json").write_text("{}")
    expected = (EARLIER / "commands.txt").read_text().splitlines()
    assert len(expected) > 100
    assert [f"{exit_status(line.partition(' ')[2])} {line.partition(' ')[2]}" for line in expected] == expected


def test_settings_are_accepted(capfd):
    assert exit_status(f"gossipd --check --config {EARLIER}/settings.toml") == 0, capfd.readouterr().err


def test_json_documents_keep_their_keys_and_types():
    expected = json.loads((EARLIER / "json.json").read_text())
    found = {
        name: {key: SCHEMAS[name][key][0] for key in keys if key in SCHEMAS[name]} for name, keys in expected.items()
    }
    assert found == expected


def test_a_program_that_uses_the_clients_runs(lab):
    agent = lab.gossipd("web1", key=SECOND_KEY, settings={"rpc": {"auth_key": AUTH_KEY}})
    agent.start()
    done = subprocess.run(
        [sys.executable, EARLIER / "program", agent.socket, agent.rpc, AUTH_KEY],
        text=True,
        capture_output=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        timeout=60,
    )
    assert done.stdout == (EARLIER / "program.out").read_text(), done.stderr


@pytest.mark.parametrize(
    ("version", "tags", "keys"),
    [
        ("0.1.20261123160215", {"role": "web"}, [FIRST_KEY]),  # it stored no tags and keys without settings for them
        ("0.1.20261222230425", {"role": "web", "zone": "b", "note": "Zo\u00eb's"}, [FIRST_KEY, SECOND_KEY]),
    ],
)
def test_the_state_of_a_node_is_restored(lab, monkeypatch, version, tags, keys):
    state = lab.directory / "state"
    shutil.copytree(EARLIER / "state" / version, state)
    state.chmod(0o700)
    monkeypatch.setenv("STATE_DIRECTORY", str(state))
    agent = lab.gossipd("web1", key=FIRST_KEY, tags={"role": "web"})
    agent.start()
    with agent.client() as client:
        assert client.members()[0].tags == tags
        assert sorted(client.list_keys().keys) == keys
        assert int(client.stats()["serf"]["member_time"]) > 5, "older messages are known"
    assert "members=2 failed=1 clock=5 event_clock=1 query_clock=3" in agent.log_text()


WITH_TAGS = {"web2": ("failed", "web"), "db3": ("failed", "db")}


@pytest.mark.parametrize(
    ("number", "others"),
    [
        (2, WITH_TAGS),
        (3, {**WITH_TAGS, "off5": ("left", "off")}),
        (4, {**WITH_TAGS, "off5": ("left", "off"), "old4": ("left", "old")}),
    ],
)
def test_the_members_of_each_format_are_restored_and_stored_again(lab, monkeypatch, number, others):
    original = EARLIER / f"state/format-{number}"
    state = shutil.copytree(original, lab.directory / "state")
    state.chmod(0o700)
    monkeypatch.setenv("STATE_DIRECTORY", str(state))
    agent = lab.gossipd("web1", key=FIRST_KEY, tags={"role": "web"})
    agent.start()
    with agent.client() as client:
        members = {member.name: member for member in client.members(unlisted=True)}
        assert members.pop("web1").tags == {"role": "web", "zone": "b", "note": "Zo\u00eb's"}
        assert {member.name: (member.status, member.tags["role"]) for member in members.values()} == others
        assert sorted(client.list_keys().keys) == [FIRST_KEY, SECOND_KEY]
        assert list(client.failure_ages()) == ["db3"]
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    before, after = (replay((folder / "snapshot").read_bytes()) for folder in (original, state))
    assert (after.failed, after.left, after.stopped) == (before.failed, before.left, before.stopped)
    times = {name: pytest.approx(time.since, abs=1.0) for name, time in before.times.items()}
    assert {name: time.since for name, time in after.times.items()} == times


def test_a_member_of_which_only_the_address_is_stored_can_be_forgotten(lab):
    snapshot = shutil.copy(EARLIER / "state/format-2/snapshot", lab.directory)
    agent = lab.gossipd("web1", settings={"snapshot": {"path": snapshot}})
    agent.start()
    assert [agent.ctl("forget", "off5")[0] for _ in range(2)] == [0, 3]
