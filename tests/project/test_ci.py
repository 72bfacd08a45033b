"""`.ci/run` runs each target once, and sums them up at the end. These tests run it with a stub for `make`."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

TARGETS = sorted(
    ["check", "dependencies", "test-scenarios", "test-packages", "test-debian", "test-slow", "test-newest", "test"]
)
# If the file TARGET.fails exists, the target prints it and fails, but only once.
MAKE = """#!/bin/sh
cd "${0%/*}"
echo "$1" >>calls
if [ -e "$1.fails" ]; then cat "$1.fails"; rm "$1.fails"; exit 2; fi
"""


def run_ci(directory: Path, failures: dict[str, str]) -> tuple[int, list[str], list[str]]:
    """Return the script's exit status, its lines of output, and the targets that it has run, sorted."""
    (directory / "make").write_text(MAKE)
    (directory / "make").chmod(0o755)
    for name, output in failures.items():
        (directory / name).write_text(output)
    environment = {"PATH": f"{directory}:/usr/bin:/bin"}
    done = subprocess.run([ROOT / ".ci/run"], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stderr == ""
    return (
        done.returncode,
        re.sub(r"\d+ s$", "N s", done.stdout, flags=re.MULTILINE).splitlines(),
        sorted((directory / "calls").read_text().splitlines()),
    )


def test_a_clean_run_ends_with_the_duration_of_each_target(tmp_path):
    status, lines, calls = run_ci(tmp_path, {})
    assert (status, calls) == (0, TARGETS)
    assert sorted(lines) == sorted(f"== make {target}: passed in N s" for target in TARGETS)


def test_the_slow_tests_leave_out_only_the_files_that_the_scenarios_have_run():
    (ignored,) = re.findall(r"--ignore-glob='(.*)'", (ROOT / ".ci/run").read_text())
    recipe = (ROOT / "Makefile").read_text().partition("\ntest-scenarios:\n")[2].partition("\n\n")[0]
    assert f" -m slow {ignored} " in recipe


@pytest.mark.parametrize("target", TARGETS)
def test_one_failure_fails_the_run_and_the_other_targets_still_run(tmp_path, target):
    status, lines, calls = run_ci(tmp_path, {f"{target}.fails": "FAILED tests/a.py::test_a\n"})
    assert (status, calls) == (1, TARGETS)
    assert f"== make {target}: failed after N s" in lines


def test_the_errors_are_repeated_at_the_end(tmp_path):
    errors = ["___ test_a ___", "E   assert 4 == 0", "tests/a.py:7: AssertionError", "FAILED a.py - assert 4"]
    _, lines, _ = run_ci(tmp_path, {"test.fails": "\n".join([*errors, "a captured log", ""])})
    assert lines[-5:] == ["== make test: failed after N s", *errors]


def test_a_target_that_runs_out_of_time_is_reported_as_such(tmp_path):
    (tmp_path / "timeout").write_text('#!/bin/sh\nshift\n"$@" || exit 124\n')
    (tmp_path / "timeout").chmod(0o755)
    status, lines, calls = run_ci(tmp_path, {"test.fails": ""})
    assert (status, calls, lines[-1]) == (1, TARGETS, "== make test: stopped after 45 minutes")
