"""Replays each recorded transcript of Serf's agent with gossipd's `serf agent` and the same command line."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossipd.client.blocking import Client
from tests.support.processes import reserve_port, wait_until
from tests.support.transcripts import (
    END_S,
    Outcome,
    RunningAgent,
    Stage,
    Transcript,
    all_names,
    lines_of,
    read_transcript,
)

pytestmark = pytest.mark.slow

RE_JSON = {"tags": {"a": "1"}}
FILES: dict[str, str] = {
    # The files that the recordings expect in /etc/serf/cfg.
    "arr.json": "[]",
    "baddur.json": '{"reconnect_interval": "10"}',
    "badtags.json": '{"tags": ["a"]}',
    "badtype.json": '{"node_name": 5}',
    "broken.json": "{bad",
    "case.json": '{"NODE_NAME": "upper", "Bind": "HOST"}',
    "d1/a.json": '{"tags": {"a": "1", "b": "1"}}',
    "d1/b.json": '{"tags": {"b": "2"}, "log_level": "err"}',
    "d1/c.txt": "not read",
    "empty.json": "",
    "nocomp.json": '{"enable_compression": false}',
    "null.json": "null",
    "strbool.json": '{"leave_on_terminate": "true"}',
    "strint.json": '{"protocol": "4"}',
    "strlist.json": '{"event_handlers": "x.sh"}',
    "tagint.json": '{"tags": {"a": 1, "b": true}}',
    "two.json": '{"tags": {"a": "1"}} {"tags": {"b": "2"}}',
    "unknown.json": '{"bogus": 1}',
    "unknown2.json": '{"unknown1": 1, "unknown2": 2}',
    "lot.json": '{"leave_on_terminate": true}',
    "sli.json": '{"skip_leave_on_interrupt": true}',
    "re.json": json.dumps(RE_JSON),
    "onlytags.json": '{"tags": {"a": "b"}}',
    "tags.json": '{"role": "web"}',
    "tags-bad.json": '["a"]',
    "kr-ok.json": '["AAECAwQFBgcICQoLDA0ODw=="]',
    "kr-bad.json": '["zzz!"]',
    "kr-empty.json": "[]",
    "kr-len.json": '["YWJj"]',
    "kr-obj.json": "{}",
}

ELSEWHERE = {
    "agent-bind-wildcard": "whether a machine has a private address is for tests/unit/config/test_advertise.py",
    "agent-mdns-iface": "0.9.4 did not know the flag, later ones and gossipd do: tests/unit/serfcli",
    "agent-sighup-badlevel": "a reload with an error changes nothing (docs/from-serf.md)",
    "agent-syslog": "whether a machine has syslog is for tests/unit/serfcli",
}
STEPS = {
    # The actions that the recorder took while the agent ran.
    "agent-cfg-nocomp": "INT",
    "agent-sigint": "INT",
    "agent-sigint-skip": "INT",
    "agent-sigint-twice": "INT INT",
    "agent-sigint-then-hup": "INT HUP",
    "agent-sigterm": "TERM",
    "agent-sigterm-leave": "TERM",
    "agent-sigusr1": "USR1 TERM",
    "agent-sighup": "reload TERM",
    "agent-sighup-broken": "break TERM",
}
RUNS, LOG_BEGINS = "Serf agent running!", "Log data will now stream in"
LOG = re.compile(
    r"agent: Serf agent starting|serf: Event|agent: Received event: (user|query)|agent: (joined|Error invoking)"
)
"""Log lines that scripts wait for. The others are gossipd's own."""
OUTPUT = re.compile(
    "==> (Starting Serf|Serf agent|Joining cluster|Log data|Caught signal|Gracefully|Reloading|Failed to reload)"
)
WARNING = re.compile("==> (Deprecation warning|Warning|Using interface)")
ERROR = "==> ERROR"
NAMES = [name for name in all_names() if name.startswith("agent-") and name not in ELSEWHERE]
# For the agents that cannot bind one of the stage's addresses.
PORT = reserve_port()


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    stage = Stage(tmp_path)
    directory = tmp_path / "cfg"
    (directory / "d1").mkdir(parents=True)
    (tmp_path / "run").mkdir()
    for name, text in FILES.items():
        (directory / name).write_text(text.replace("HOST", stage.hosts["192.0.2.11"]))
    stage.words = {
        "/etc/serf/cfg": str(directory),
        "/etc/serf/run": str(tmp_path / "run"),
        "-discover=test": f"-discover=t{stage.hosts['192.0.2.11'].replace('.', '')}",
    }
    yield stage


def agent_argv(stage: Stage, transcript: Transcript) -> list[str]:
    """Return the agent's command line, without default addresses, which may be in use on this machine."""
    argv = [stage.here(word) for word in transcript.argv[1:]]
    if not any(word.startswith("-rpc-addr") for word in argv):
        argv.insert(0, f"-rpc-addr={stage.rpc}")
    if "-iface=eth0" in argv:
        argv = ["-iface=lo" if word == "-iface=eth0" else word for word in argv] + [f"-bind=0.0.0.0:{PORT}"]
        stage.words |= {
            "'192.0.2.11:7946'": f"'127.0.0.1:{PORT}'",
            "address '192.0.2.11'": "address '127.0.0.1'",
            "alpha 192.0.2.11": "alpha 127.0.0.1",
            "'eth0'": "'lo'",
        }
    if "-bind=[2001:db8::11]" in argv:
        argv[argv.index("-bind=[2001:db8::11]")] = f"-bind=[::1]:{PORT}"
        stage.words |= {"[2001:db8::11]:7946": f"[::1]:{PORT}", "alpha 2001:db8::11": "alpha ::1"}
    if "-bind=localhost:7946" in argv:
        argv[argv.index("-bind=localhost:7946")] = f"-bind=localhost:{PORT}"
        stage.words |= {"127.0.0.1:7946": f"127.0.0.1:{PORT}"}
    return ["agent", *argv]


def compared(text: str) -> list[str]:
    """Return the parts that must match: the output, the log lines in LOG, and whether there was an error."""
    kept: list[str] = []
    for line in lines_of(text):
        if line.startswith("==> ") and not WARNING.match(line):
            kept.append(line if OUTPUT.match(line) else ERROR)
        elif LOG.search(line) or (line.startswith("    ") and not any(LOG_BEGINS in one for one in kept)):
            kept.append(line.strip())
    return kept if RUNS in text else kept[-1:]


def actual_lines(outcome: Outcome) -> list[str]:
    return compared(outcome.stdout.replace(f"mDNS cluster: {transcript_cluster(outcome.stdout)}", "mDNS cluster: test"))


def transcript_cluster(text: str) -> str:
    found = re.search(r"mDNS cluster: (\S+)", text)
    return found[1] if found else "?"


def play(agent: RunningAgent, steps: str, stage: Stage) -> None:
    """Wait for the agent's start-up output, and then repeat the recorder's actions."""
    agent.wait_for("EventMemberJoin")
    for number, step in enumerate(steps.split()):
        if number and steps != "USR1 TERM" and step in ("INT", "HUP"):
            agent.wait_for("Gracefully shutting down agent")
        if step in ("reload", "break"):
            rewrite(stage, step)
            agent.process.send_signal(signal.SIGHUP)
            if step == "break":
                agent.wait_for("Failed to reload")
            else:
                wait_for_reload(stage)
        else:
            agent.process.send_signal(getattr(signal, "SIG" + step))


def wait_for_reload(stage: Stage) -> None:
    """Wait for the handler that `rewrite` adds. The log is no guide, because tags change before the other settings."""
    with Client(stage.rpc, timeout_s=END_S) as client:
        wait_until(lambda: "true" in client.stats()["event_handlers"].values(), "the new handler is in effect")


def rewrite(stage: Stage, step: str) -> None:
    changed = {
        "tags": {"a": "2"},
        "log_level": "debug",
        "node_name": "other",
        "leave_on_terminate": step == "reload",
        "event_handlers": ["user=true"],
    }
    text = "{broken" if step == "break" else json.dumps(changed)
    (stage.directory / "cfg" / "re.json").write_text(text)


@pytest.mark.parametrize("name", NAMES)
def test_an_agent_prints_what_serf_printed(name, stage):
    transcript = read_transcript(name)
    agent = stage.agent(agent_argv(stage, transcript))
    try:
        if name in STEPS:
            play(agent, STEPS[name], stage)
        expected = compared(transcript.stdout)
        if transcript.exit is None:
            agent.wait_for(LOG_BEGINS)
            wait_until(
                lambda: actual_lines(Outcome(None, agent.stdout, "")) == expected,
                lambda: f"{expected}\n{actual_lines(Outcome(None, agent.stdout, ''))}",
                END_S,
            )
        else:
            outcome = agent.end()
            assert (outcome.code, actual_lines(outcome)) == (transcript.exit, expected), outcome.stdout + outcome.stderr
            assert lines_of(outcome.stderr) == lines_of(transcript.stderr)
    finally:
        agent.kill()
