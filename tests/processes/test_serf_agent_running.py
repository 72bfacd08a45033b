"""A running `serf agent`: reloads, logging, RPC access and name conflicts."""

from __future__ import annotations

import json
import signal
import stat
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from gossipd.client.blocking import Client
from gossipd.serfcli.agent.settings import OPEN_RPC_WARNING
from tests.support.netns import Namespace
from tests.support.processes import spawn, wait_until
from tests.support.require import need_netns
from tests.support.transcripts import END_S, RunningAgent, Stage

ALPHA, BETA = "192.0.2.11", "192.0.2.12"
Start = Callable[..., RunningAgent]


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path)


@pytest.fixture
def start(stage: Stage) -> Iterator[Start]:
    agents: list[RunningAgent] = []

    def start(*flags: str, host: str = ALPHA) -> RunningAgent:
        here = stage.hosts[host]
        agents.append(stage.agent(["agent", f"-node=at-{host}", f"-bind={here}", f"-rpc-addr={here}:7373", *flags]))
        agents[-1].wait_for("EventMemberJoin")
        return agents[-1]

    yield start
    for agent in agents:
        agent.kill()


def client(stage: Stage, host: str = ALPHA) -> Client:
    return Client(f"{stage.hosts[host]}:7373", timeout_s=END_S)


def tags(stage: Stage) -> dict[str, str]:
    with client(stage) as asking:
        return asking.members()[0].tags


def hang_up(agent: RunningAgent, count: int = 1) -> None:
    agent.process.send_signal(signal.SIGHUP)
    agent.wait_for("Reloading configuration...", count)


@pytest.mark.slow
def test_a_reload_keeps_a_tags_file(stage, start):
    file = stage.directory / "tags.json"
    agent = start(f"-tags-file={file}")
    with client(stage) as asking:
        asking.change_tags({"b": "2", "a": "1"})
    assert file.read_text() == '{\n  "a": "1",\n  "b": "2"\n}'
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    hang_up(agent)
    assert tags(stage) == {"a": "1", "b": "2"}
    agent.kill()
    start(f"-tags-file={file}")
    assert tags(stage) == {"a": "1", "b": "2"}


def test_an_agent_without_handlers_gets_some_by_a_reload(stage, start):
    file, out = stage.directory / "serf.json", stage.directory / "out"
    file.write_text("{}")
    agent = start(f"-config-file={file}")
    file.write_text(json.dumps({"event_handlers": [f"query=echo hello; echo > {out}"]}))
    hang_up(agent)
    with client(stage) as asking:
        wait_until(lambda: asking.stats()["event_handlers"], "handlers are there", END_S)
        answers = [answer.payload for answer in asking.query("who", ack=False, timeout_s=10.0)]
    assert answers == [b"hello\n"]


@pytest.mark.slow
def test_an_agent_that_other_hosts_can_ask_without_a_key_starts_and_warns(tmp_path):
    """Many Serf configurations are like this, although `gossipd` itself refuses them."""
    need_netns("RPC on all addresses")
    host, log = Namespace(), tmp_path / "log"
    words = [sys.executable, "-m", "gossipd.serfcli"]
    agent = spawn([*words, "agent", "-node=open", "-bind=127.0.0.1", "-rpc-addr=0.0.0.0:7373"], log, host.inside)
    try:
        wait_until(lambda: "EventMemberJoin: open" in log.read_text(), log.read_text, END_S)
        assert host.run(*words, "members").startswith("open ")
        wait_until(lambda: f"[WARN] agent: -rpc-addr: {OPEN_RPC_WARNING}" in log.read_text(), log.read_text, END_S)
    finally:
        agent.kill()
        agent.wait()
        host.close()


@pytest.mark.slow
def test_the_initial_join_is_printed_before_the_log_begins(stage, start):
    start()
    agent = start(f"-join={stage.hosts[ALPHA]}", host=BETA)
    agent.wait_for("EventMemberJoin: at-192.0.2.11")
    agent.wait_for("agent: joined: ")
    lines = agent.stdout.splitlines()
    at = lines.index("==> Joining cluster...(replay: false)")
    assert lines[at + 1 : at + 4] == [
        "    Join completed. Synced with 1 initial agents",
        "",
        "==> Log data will now stream in as it occurs:",
    ]
    assert any(line.endswith("[INFO] agent: joined: 1 nodes") for line in lines[at + 4 :])


@pytest.mark.slow
def test_the_loser_of_a_name_conflict_exits_with_0(stage, start):
    """The members that knew the first agent vote for it."""
    start("-node=same")
    start("-node=other", f"-join={stage.hosts[ALPHA]}", host=BETA)
    late = start("-node=same", host="192.0.2.13")
    with client(stage, "192.0.2.13") as asking:
        asking.join([f"{stage.hosts[BETA]}:7946"])
    assert late.end().code == 0


@pytest.mark.slow
def test_script_output_is_logged_at_debug_level_and_failures_as_errors(stage, start):
    agent = start(
        "-log-level=debug", "-event-handler=user=echo no such disk >&2; exit 3", "-event-handler=user=kill -9 $$"
    )
    with client(stage) as asking:
        asking.send_event("x")
        list(asking.query("load", timeout_s=0.2))
    agent.wait_for("[INFO] agent: Received event: user-event: x")
    agent.wait_for("[INFO] agent: Received event: query: load")
    agent.wait_for("[DEBUG] agent: Event 'user' script output: no such disk")
    agent.wait_for("[ERR] agent: Error invoking script 'echo no such disk >&2; exit 3': exit status 3")
    agent.wait_for("[ERR] agent: Error invoking script 'kill -9 $$': signal: killed")
