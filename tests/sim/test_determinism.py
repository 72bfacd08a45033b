"""Tests that a seed always gives the same trace, regardless of the hash seed and the versions of Python and msgpack."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.sim.run import Settings
from tests.sim.scenarios import play
from tests.sim.trace import Trace
from tests.support.require import ROOT, find_program, need
from tests.support.slow import sized

pytestmark = pytest.mark.slow

SCENARIOS = ("mess", *sized((), ("events", "rotation", "all-down", "namesakes-meet")))
ARGUMENTS = ("-m", "tests.sim", "--seed", "1", "--nodes", "8", "--seconds", "30", "--scenario")
PYTHONS = (
    "python3",
    "python3.11",
    "python3.12",
    "python3.13",
    "python3.14",
    "/usr/bin/python3",
    str(ROOT / ".venv/bin/python"),
)
VERSIONS = "import sys, msgpack; print(sys.version_info[:3], msgpack.version)"
CPU_S_MAX = 60


def _limit_cpu() -> None:
    """End a child process that loops forever. Unlike a timeout, this limit does not depend on the machine's load."""
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S_MAX, CPU_S_MAX))


def digest_by(python: str, scenario: str, hash_seed: str = "random") -> str:
    """Run a scenario in a new process of the interpreter `python`, and return its trace hash."""
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    done = subprocess.run(
        [python, *ARGUMENTS, scenario], cwd=ROOT, env=environment, capture_output=True, text=True, preexec_fn=_limit_cpu
    )
    words = [line.split() for line in done.stdout.splitlines()]
    digests = [line[1] for line in words if line[:1] == ["trace"]]
    assert len(digests) == 1, done.stdout + done.stderr
    return digests[0]


@cache
def digest_here(scenario: str) -> str:
    """Return the reference hash of a scenario, from this interpreter with a fixed hash seed."""
    return digest_by(sys.executable, scenario, "0")


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_order_of_hashes_changes_nothing(scenario: str) -> None:
    assert digest_by(sys.executable, scenario, "1") == digest_here(scenario)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_another_python_or_msgpack_changes_nothing(scenario: str) -> None:
    others = _other_pythons()
    need(others, "the same trace on another Python: no second one with msgpack here")
    digests = {versions: digest_by(python, scenario) for versions, python in others.items()}
    assert set(digests.values()) == {digest_here(scenario)}, digests


@pytest.mark.soak
@pytest.mark.parametrize("name", ["joins", "crashes", "corruption", "query-relays", "clocks-kept"])
def test_a_run_can_be_repeated_within_a_process(name: str) -> None:
    def digest(seed: int) -> str:
        trace = Trace()
        play(name, Settings(seed=seed, nodes=10, trace=trace))
        return trace.hexdigest()

    assert digest(1) == digest(1) != digest(2)


@cache
def _other_pythons() -> dict[str, str]:
    """Find other interpreters of Python 3.11 or later that have msgpack, and return them by their versions."""
    found: dict[str, str] = {}
    mine = _versions(sys.executable)
    for name in PYTHONS:
        program = find_program(name)
        versions = _versions(program) if program else ""
        if program and versions not in ("", mine) and not versions.startswith(("(3, 9", "(3, 10")):
            found.setdefault(versions, program)
    return found


def _versions(program: str) -> str:
    """Return the versions of Python and msgpack that `program` runs, or "" if it is missing or lacks msgpack."""
    if not Path(program).exists():
        return ""
    done = subprocess.run([program, "-c", VERSIONS], capture_output=True, text=True, preexec_fn=_limit_cpu)
    return done.stdout.strip() if done.returncode == 0 else ""
