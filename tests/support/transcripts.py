"""Reads the recorded runs of Serf's command line (tests/vectors/cli), and replays them with gossipd's `serf` command.

The recordings use 192.0.2.11 to 192.0.2.13. `Stage` substitutes loopback addresses of the same length, so that table
columns keep their width.
"""

from __future__ import annotations

import os
import random
import re
import shlex
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.processes import ROOT, RPC_PORT, WAIT_S, die_with_parent, is_free, reserve, wait_until

VECTORS = ROOT / "tests" / "vectors" / "cli"
SERF = (sys.executable, "-m", "gossipd.serfcli")
RECORDED = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
# The deadline for a command to finish, or for an agent to print a line.
END_S = WAIT_S

_USAGE = re.compile(r"\[usage text: \d+ more lines\]")
_VARYING = (
    (re.compile(r"\d{4}/\d\d/\d\d \d\d:\d\d:\d\d"), "TIME"),
    (re.compile(r"\d+\.\d+ (ms|sec)"), r"N \1"),
    (re.compile(r"(client: 127\.0\.0\.1|client: 192\.0\.2\.\d+):\d+"), "client: ADDRESS"),
)


@dataclass(slots=True)
class Transcript:
    """One recorded run of `serf`."""

    name: str
    environment: dict[str, str]
    argv: list[str]  # without the program's name
    exit: int | None  # None if the command was still running when the recording ended
    stdout: str
    stderr: str


def read_transcript(name: str) -> Transcript:
    text = (VECTORS / f"{name}.txt").read_text()
    head, _, rest = text.partition("--- stdout\n")
    stdout, _, stderr = rest.partition("--- stderr\n")
    command, *others = head.splitlines()
    command = re.sub(r"<(\d+) times (\w)>", lambda match: match[2] * int(match[1]), command)
    words = _words(command.removeprefix("$ "))
    at = words.index("serf")
    environment = dict(word.split("=", 1) for word in words[:at])
    code = next(line for line in others if line.startswith("exit: ")).removeprefix("exit: ").split()[0]
    return Transcript(name, environment, words[at + 1 :], None if code == "none" else int(code), stdout, stderr)


def _words(command: str) -> list[str]:
    """Split a recorded command line. The recordings quote only empty arguments."""
    return (
        ["" if word == '""' else word for word in command.split(" ")]
        if '"' in command
        else [shlex.split(word)[0] if word[:1] == "'" else word for word in command.split(" ")]
    )


def all_names() -> list[str]:
    """Return the names of all transcripts."""
    return sorted(path.stem for path in VECTORS.glob("*.txt"))


def lines_of(text: str) -> list[str]:
    """Split output into lines, with placeholders for times and client addresses and without trailing spaces."""
    for pattern, placeholder in _VARYING:
        text = pattern.sub(placeholder, text)
    return [line.rstrip() for line in text.splitlines()]


def shortened(actual: list[str], expected: list[str]) -> list[str]:
    """Abbreviate a usage text in `actual` as `expected` does: keep its first line and replace the rest by a note."""
    for number, line in enumerate(expected):
        if _USAGE.fullmatch(line):
            assert len(actual) > number, "usage of one line only"
            return [*actual[:number], line]
    return actual


@dataclass(slots=True)
class Outcome:
    """The result of a run. `code` is None if the process is still running."""

    code: int | None
    stdout: str
    stderr: str


@dataclass
class Stage:
    """The environment for a replay: reserved loopback addresses and a directory, which replace the recorded ones."""

    directory: Path
    # These two map recorded addresses, and other recorded text, to their replacements.
    hosts: dict[str, str] = field(init=False)
    words: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.hosts, claim = _reserve_hosts()
        weakref.finalize(self, claim.close)

    @property
    def rpc(self) -> str:
        """The RPC address of alpha, the agent that the recorded commands connect to."""
        return f"{self.hosts['192.0.2.11']}:{RPC_PORT}"

    def here(self, text: str) -> str:
        """Replace recorded addresses and paths in `text` with those of this stage."""
        for recorded, replacement in {**self.words, **self.hosts, f"127.0.0.1:{RPC_PORT}": self.rpc}.items():
            text = text.replace(recorded, replacement)
        return text

    def recorded(self, text: str) -> str:
        """Replace this stage's addresses and paths in `text` with the recorded ones."""
        text = text.replace(self.rpc, f"127.0.0.1:{RPC_PORT}") if "RPC addr" in text else text
        for recorded, replacement in {**self.words, **self.hosts}.items():
            text = text.replace(replacement, recorded)
        return text

    def run(self, transcript: Transcript, interrupt_after: int = 0) -> Outcome:
        """Replay a transcript. If `interrupt_after` is not 0, send SIGINT after that many lines of output."""
        environment = {
            "SERF_RPC_ADDR": self.rpc,
            **{key: self.here(value) for key, value in transcript.environment.items()},
        }
        process = self.popen([self.here(word) for word in transcript.argv], environment)
        assert process.stdout is not None
        first = "".join(process.stdout.readline() for _ in range(interrupt_after))
        if interrupt_after:
            process.send_signal(signal.SIGINT)
        stdout, stderr = process.communicate(timeout=END_S)
        return Outcome(process.returncode, self.recorded(first + stdout), self.recorded(stderr))

    def popen(self, argv: Sequence[str], environment: Mapping[str, str] | None = None) -> subprocess.Popen[str]:
        """Start `serf` with these arguments, and with pipes for its output."""
        return subprocess.Popen(
            [*SERF, *argv],
            cwd=ROOT,
            env={**os.environ, "PYTHONUNBUFFERED": "1", **(environment or {})},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="surrogateescape",
            preexec_fn=die_with_parent,
        )

    def agent(self, argv: Sequence[str]) -> RunningAgent:
        return RunningAgent(self, argv)


class RunningAgent:
    """A `serf agent` process whose output goes to files."""

    def __init__(self, stage: Stage, argv: Sequence[str]) -> None:
        self._stage = stage
        self._out = stage.directory / f"agent-{random.getrandbits(48):x}.out"
        self._err = self._out.with_suffix(".err")
        with self._out.open("wb") as out, self._err.open("wb") as err:
            self.process = subprocess.Popen(
                [*SERF, *argv],
                cwd=stage.directory,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                preexec_fn=die_with_parent,
                env={**os.environ, "PYTHONPATH": str(ROOT), "XDG_RUNTIME_DIR": str(stage.directory)},
            )

    @property
    def stdout(self) -> str:
        return self._stage.recorded(self._out.read_text(errors="surrogateescape"))

    @property
    def stderr(self) -> str:
        return self._stage.recorded(self._err.read_text(errors="surrogateescape"))

    def wait_for(self, text: str, count: int = 1) -> None:
        """Wait until stdout contains `text` at least `count` times. Fail at once if the agent exits before that."""

        def seen() -> bool:
            # Check for the exit first, as the agent may print the text and exit between the two checks.
            running = self.process.poll() is None
            printed = self.stdout.count(text) >= count
            assert printed or running, self.stdout + self.stderr
            return printed

        wait_until(seen, lambda: f"{text!r} in\n{self.stdout}\n{self.stderr}", END_S)

    def end(self) -> Outcome:
        """Wait until the agent exits, and return its result."""
        code = self.process.wait(END_S)
        return Outcome(code, self.stdout, self.stderr)

    def kill(self) -> None:
        with suppress(ProcessLookupError):
            self.process.kill()
        self.process.wait(END_S)


def _reserve_hosts() -> tuple[dict[str, str], socket.socket]:
    """Return a loopback address for each recorded one, and the socket that reserves them until it is closed.

    Only a few thousand addresses have the right length, so parallel tests would sometimes pick the same ones.
    """
    rng = random.Random()
    for _ in range(1000):
        network = f"127.{rng.randint(1, 9)}.{rng.randint(1, 9)}."
        first = rng.randrange(10, 98, len(RECORDED))
        hosts = {recorded: network + str(last) for last, recorded in enumerate(RECORDED, first)}
        claim = reserve(f"hosts/{network}{first}") if all(map(is_free, hosts.values())) else None
        if claim is not None:
            return hosts, claim
    raise RuntimeError("no loopback address has its ports free")
