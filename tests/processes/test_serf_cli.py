"""Replays each recorded transcript of the `serf` command, with gossipd as both the client and the agent."""

from __future__ import annotations

import json
import re
import select
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import pytest

from gossipd.client.blocking import Client
from tests.support.processes import RPC_PORT, wait_until
from tests.support.transcripts import (
    END_S,
    Outcome,
    RunningAgent,
    Stage,
    Transcript,
    all_names,
    lines_of,
    read_transcript,
    shortened,
)

ALPHA, BETA, GAMMA = "192.0.2.11", "192.0.2.12", "192.0.2.13"
KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
ANSWERS = """#!/bin/sh
case "$SERF_QUERY_NAME" in
load) echo 0.10 0.20 0.30 ;;
echo) cat ;;
multi) echo line1; echo line2 ;;
slow) sleep 3; echo late ;;
esac
"""
HANDLERS = {ALPHA: ["member-join=/bin/true", "query=./answer.sh", "user:deploy=/bin/true"], BETA: ["query=./answer.sh"]}
TAGS = {ALPHA: ["role=web", "dc=east"], BETA: ["role=db"]}
NAMES = {ALPHA: "alpha", BETA: "beta", GAMMA: "gamma"}

WITHOUT_AGENT = [
    "event-badbool",
    "event-noname",
    "event-toomany",
    "flag-needs-argument",
    "force-leave-noargs",
    "help",
    "help-cmd",
    "join-noargs",
    "keys-noargs",
    "keys-two",
    "leave-norunning",
    "members-bad-rpc-addr",
    "members-badflag",
    "members-empty-rpc-addr",
    "members-env-addr",
    "members-h",
    "members-help",
    "members-norunning",
    "members-tag-bad",
    "no-args",
    "query-badtag",
    "query-badtimeout",
    "query-noname",
    "query-relay",
    "query-toomany",
    "tags-none",
    "unknown-command",
    "unknown-flag-global",
]
VERSIONS = ["version", "version-flag", "version-v", "version-anywhere"]
INTERRUPTED = {"query-interrupted": 4, "reachability-interrupted": 2}  # after how many lines
KEY_STEPS = [  # in this order: each finds the keys that those before it left
    "keys-list",
    "keys-install",
    "keys-install-again",
    "keys-install-16byte",
    "keys-list-three",
    "keys-install-badbase64",
    "keys-install-badlength",
    "keys-use",
    "keys-remove-primary",
    "keys-remove",
    "keys-remove-unknown",
    "keys-use-unknown",
]
AUTH = [
    "auth-bad",
    "auth-env",
    "auth-missing",
    "auth-missing-event",
    "auth-missing-keys",
    "auth-missing-monitor",
    "auth-missing-query",
    "auth-ok",
]
ALONE = ["members-double-dash-flags", "auth-given-but-not-set"]
FROZEN = ["reachability-missing", "keys-list-missing-node"]
FAILED = ["members-failed", "members-failed-json", "rtt-failed-node", "reachability-failed-node"]
FORGOTTEN = ["force-leave", "members-after-force-leave", "force-leave-prune", "members-after-prune"]
OTHERS = [
    "keygen",
    "info",
    "info-json",
    "info-encrypted",
    "monitor",
    "monitor-remote-ended",
    "leave",
    "query-badformat",
]  # the same error as of other commands
ELSEWHERE = {*WITHOUT_AGENT, *VERSIONS, *INTERRUPTED, *KEY_STEPS, *AUTH, *ALONE, *FROZEN, *FAILED, *FORGOTTEN, *OTHERS}
QUESTIONS = [name for name in all_names() if not name.startswith("agent-") and name not in ELSEWHERE]
"""To a cluster of three."""

DIFFERENT: dict[str, tuple[str, str]] = {
    # For each transcript: the start of the line that ends differently, and the reason.
    "join-unresolvable": ("\t* ", "Go names its resolver"),
}


def of_a_set(line: str) -> str:
    """Normalize the order of the tags in a line."""
    return "  ".join(",".join(sorted(cell.split(","))) if "=" in cell else cell for cell in line.split("  "))


def alike(transcript: Transcript, text: str) -> list[str]:
    """Normalize output: members, acks and keys come in any order, and only the first words of an error count."""
    text = re.sub(r"^(Error [^:\n]+: ).+", r"\1WHY", text, flags=re.M).replace("starting stream", "starting monitor")
    begin = DIFFERENT.get(transcript.name, ("\0",))[0]
    lines = lines_of(text)
    lines = shortened(lines, lines_of(transcript.stdout)) if lines else lines
    return sorted(begin if line.startswith(begin) else of_a_set(line.rstrip(",")) for line in lines)


def check(transcript: Transcript, outcome: Outcome) -> None:
    assert alike(transcript, outcome.stdout) == alike(transcript, transcript.stdout)
    stderr, expected = lines_of(outcome.stderr), lines_of(transcript.stderr)
    assert (shortened(stderr, expected), outcome.code) == (expected, transcript.exit)


def replay(stage: Stage, name: str, interrupt_after: int = 0) -> None:
    transcript = read_transcript(name)
    check(transcript, stage.run(transcript, interrupt_after))


@contextmanager
def cluster(
    directory: Path, hosts: list[str], *flags: str, tags: bool = True
) -> Iterator[tuple[Stage, dict[str, RunningAgent]]]:
    """Start agents at these addresses, and join them into one cluster."""
    # The invalid name fails without a name server, and the longer timeout lets a busy machine run the handlers.
    stage = Stage(directory, words={"no-such-host.invalid": "no..such.host", "-timeout=1s": "-timeout=3s"})
    script = directory / "answer.sh"
    script.write_text(ANSWERS)
    script.chmod(0o755)
    agents: dict[str, RunningAgent] = {}
    try:
        for host in hosts:
            argv = ["agent", f"-node={NAMES[host]}", f"-bind={host}", f"-rpc-addr={host}:7373", *flags]
            argv += [word for tag in TAGS.get(host, ()) for word in ("-tag", tag) if tags]
            argv += [f"-event-handler={handler}" for handler in HANDLERS.get(host, ())]
            argv += [f"-retry-join={hosts[0]}", "-retry-interval=1s"] if host != hosts[0] else []
            agents[host] = stage.agent([stage.here(word) for word in argv])
        for host in hosts:
            wait_until(lambda host=host: count(stage, "alive", host) == len(hosts), f"{NAMES[host]} lists all", END_S)
        yield stage, agents
    finally:
        for agent in agents.values():
            agent.kill()


def count(stage: Stage, status: str, host: str = ALPHA) -> int:
    """Return how many members the agent at `host` lists with this status."""
    listing = stage.run(Transcript("", {}, ["members", f"-rpc-addr={host}:{RPC_PORT}"], 0, "", "")).stdout
    return len([line for line in lines_of(listing) if f" {status}" in line])


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with cluster(tmp_path_factory.mktemp("three"), [ALPHA, BETA, GAMMA]) as (stage, _):
        wait_until(lambda: stage.run(read_transcript("rtt-two")).code == 0, "alpha has probed both", END_S)
        yield stage


# without an agent


@pytest.mark.parametrize("name", WITHOUT_AGENT)
def test_transcripts_without_an_agent(name, tmp_path):
    replay(Stage(tmp_path), name)


@pytest.mark.parametrize("name", VERSIONS)
def test_the_version_flag_works_in_any_position(name, tmp_path):
    """The first line is our own, of course."""
    outcome = Stage(tmp_path).run(read_transcript(name))
    first, second = outcome.stdout.splitlines()
    assert re.fullmatch(r"\d+\.\d+\.\d+ \(gossipd \d+\.\d+\.\d+\)", first)
    assert (second, outcome.stderr, outcome.code) == (read_transcript(name).stdout.splitlines()[1], "", 0)


def test_a_new_key_has_32_bytes(tmp_path):
    outcome = Stage(tmp_path).run(read_transcript("keygen"))
    assert re.fullmatch(r"[A-Za-z0-9+/]{43}=\n", outcome.stdout) and outcome.code == 0
    assert re.fullmatch(r"[A-Za-z0-9+/]{43}=\n", read_transcript("keygen").stdout)


# with three members


@pytest.mark.slow
@pytest.mark.parametrize("name", QUESTIONS)
def test_transcripts_with_three_members(three, name):
    replay(three, name)
    if name.startswith("tags-"):
        three.run(Transcript("", {}, ["tags", "-set", "role=web", "-delete", "a", "-delete", "b"], 0, "", ""))


@pytest.mark.slow
@pytest.mark.parametrize("name", INTERRUPTED)
def test_an_interrupt_ends_the_wait(three, name):
    replay(three, name, INTERRUPTED[name])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["info", "info-json"])
def test_info_has_the_recorded_sections_and_figures(three, name):
    """The values and the runtime may differ from the recording, and only gossipd has the section `gossipd`."""
    transcript = read_transcript(name)
    outcome = three.run(transcript)
    assert (outcome.code, outcome.stderr) == (0, "")
    assert figures(outcome.stdout) == figures(transcript.stdout)


def figures(text: str) -> dict[str, object]:
    if text.startswith("{"):
        sections = json.loads(text)
    else:
        sections, section = {}, ""
        for line in text.splitlines():
            key, separator, value = line.strip().partition(" = ")
            if separator:
                sections[section][key] = value
            else:
                section = line.rstrip(":")
                sections[section] = {}
    sections.pop("gossipd", None)
    for varies in ("runtime", "serf"):
        sections[varies] = sorted(sections[varies])
    return sections


# other clusters


@pytest.mark.slow
def test_keys_step_by_step(tmp_path):
    with cluster(tmp_path, [ALPHA, BETA], f"-encrypt={KEY}") as (stage, _):
        for name in KEY_STEPS:
            replay(stage, name)
        info = figures(stage.run(read_transcript("info-encrypted")).stdout)
        recorded = figures(read_transcript("info-encrypted").stdout)
        assert info["serf"] == recorded["serf"]
        assert "\tencrypted = true\n" in stage.run(read_transcript("info-encrypted")).stdout


@pytest.mark.slow
def test_transcripts_with_rpc_authentication(tmp_path):
    stage = Stage(tmp_path)
    (tmp_path / "auth.json").write_text('{"rpc_auth": "s3cret"}')
    agent = stage.agent(
        ["agent", "-node=authy", f"-bind={stage.hosts[GAMMA]}", f"-rpc-addr={stage.rpc}", "-config-file=auth.json"]
    )
    try:
        agent.wait_for("EventMemberJoin")
        for name in AUTH:
            replay(stage, name)
    finally:
        agent.kill()


def test_transcripts_with_one_member(tmp_path):
    with cluster(tmp_path, [ALPHA], tags=False) as (stage, _):
        for name in ALONE:
            replay(stage, name)


@pytest.mark.slow
def test_members_that_freeze_fail_and_are_forgotten(tmp_path):
    with cluster(tmp_path, [ALPHA, BETA, GAMMA]) as (stage, agents):
        gamma = agents[GAMMA].process
        wait_until(lambda: stage.run(read_transcript("rtt-failed-node")).code == 0, "gamma was measured", END_S)
        gamma.send_signal(signal.SIGSTOP)
        at_once(stage, FROZEN)
        gamma.kill()
        wait_until(lambda: count(stage, "failed") == 1, "gamma has failed", END_S)
        at_once(stage, FAILED)
        for name in FORGOTTEN:
            replay(stage, name)


def at_once(stage: Stage, names: list[str]) -> None:
    """Replay the transcripts concurrently, before the cluster's state changes."""
    outcomes: dict[str, Outcome] = {}
    threads = [
        Thread(target=lambda name=name: outcomes.update({name: stage.run(read_transcript(name))})) for name in names
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(END_S)
    for name in names:
        check(read_transcript(name), outcomes[name])


@pytest.mark.slow
def test_a_leave_is_answered_and_ends_the_agent(tmp_path):
    with cluster(tmp_path, [ALPHA, BETA]) as (stage, agents):
        replay(stage, "leave")
        assert agents[ALPHA].process.wait(END_S) == 0
        agents[BETA].wait_for("EventMemberLeave: alpha")
        assert "[INFO] serf: EventMemberLeave: alpha 192.0.2.11" in agents[ALPHA].stdout


@pytest.mark.slow
def test_monitor_shows_log_and_events(tmp_path):
    with cluster(tmp_path, [ALPHA, BETA]) as (stage, _):
        monitor = stage.popen(["monitor", f"-rpc-addr={stage.rpc}"])
        assert monitor.stdout is not None
        shown: list[str] = []
        reader = Thread(target=lambda: shown.extend(iter(monitor.stdout.readline, "")))  # type: ignore[union-attr]
        reader.start()
        wait_until(lambda: any("EventMemberJoin: beta" in line for line in shown), "the log", END_S)
        beta = f"-rpc-addr={stage.hosts[BETA]}:7373"
        for words in (
            ["event", beta, "-coalesce=false", "deploy", "v1.2.3"],
            ["query", beta, "-timeout=300ms", "load"],
            ["tags", beta, "-set", "x=1", "-delete", "role"],
        ):
            assert stage.popen(words).wait(END_S) == 0
        expected = monitor_lines(read_transcript("monitor").stdout)
        wait_until(lambda: len(monitor_lines("".join(shown))) >= len(expected), lambda: "".join(shown), END_S)
        monitor.send_signal(signal.SIGINT)
        assert monitor.wait(END_S) == 0
        reader.join(END_S)
        host = ", ".join(hex(int(part)) for part in stage.hosts[BETA].split("."))
        text = stage.recorded("".join(shown)).replace(host, "0xc0, 0x0, 0x2, 0xc")
    assert monitor_lines(text) == expected


def monitor_lines(text: str) -> list[str]:
    """Return the events and their log lines, without the event numbers and the formatting of values."""
    text = re.sub(r"(LTime|ID): \d+", r"\1: N", text)
    text = re.sub(r"(Payload|Members): .*", r"\1: VALUE", text)
    return sorted(
        line
        for line in lines_of(text)
        if re.match(r"Event Info:|\t", line) or re.search(r"serf: Event|event: (user|query)", line)
    )


@pytest.mark.slow
def test_monitor_says_when_the_agent_is_gone(tmp_path):
    with cluster(tmp_path, [ALPHA]) as (stage, agents):
        transcript = read_transcript("monitor-remote-ended")
        monitor = stage.popen(transcript.argv, {"SERF_RPC_ADDR": stage.rpc})

        def shows_an_event() -> bool:
            with Client(stage.rpc, timeout_s=END_S) as client:
                client.send_event("probe", coalesce=False)
            readable, _, _ = select.select([monitor.stdout], [], [], 0.2)
            return bool(readable)

        # At this log level, an event is the only sign that the monitor has connected.
        wait_until(shows_an_event, "the monitor has connected", END_S)
        agents[ALPHA].kill()
        stdout, stderr = monitor.communicate(timeout=END_S)
    without_events = re.sub(r"Event Info:\n(\t.*\n)+", "", stdout)
    assert (without_events, stderr, monitor.returncode) == (transcript.stdout, "", 1)
