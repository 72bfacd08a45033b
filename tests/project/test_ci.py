"""`.ci/run` runs each target once, and fails if one does. These tests run it with a stub for `make`."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

TARGETS = sorted(
    ["check", "dependencies", "test-scenarios", "test-packages", "test-debian", "test-slow", "test-oldest", "test"]
)
# If the file TARGET.fails exists, the target prints it and fails, but only once.
MAKE = """#!/bin/sh
cd "${0%/*}"
echo "$1" >>calls
if [ -e "$1.fails" ]; then cat "$1.fails"; rm "$1.fails"; exit 2; fi
"""


def run_ci(directory: Path, failures: dict[str, str]) -> tuple[int, list[str]]:
    """Return the script's exit status and the targets that it has run, sorted."""
    (directory / "make").write_text(MAKE)
    (directory / "make").chmod(0o755)
    for name, output in failures.items():
        (directory / name).write_text(output)
    environment = {"PATH": f"{directory}:/usr/bin:/bin"}
    done = subprocess.run([ROOT / ".ci/run"], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stderr == ""
    return done.returncode, sorted((directory / "calls").read_text().splitlines())


def test_a_clean_run_has_each_target_once(tmp_path):
    assert run_ci(tmp_path, {}) == (0, TARGETS)


@pytest.mark.parametrize("target", TARGETS)
def test_one_failure_fails_the_run_and_the_other_targets_still_run(tmp_path, target):
    assert run_ci(tmp_path, {f"{target}.fails": ""}) == (1, TARGETS)
