"""`.ci/run` repeats failed tests once, and names them at the end. These tests run it with a stub for `make`."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

SUITES = ("test-packages", "test-debian", "test-slow", "test")
REPEAT = "WORKERS=0 PYTEST_ARGS=--last-failed --last-failed-no-failures none"
# If the file TARGET.first or TARGET.second exists, that try prints the file and fails.
MAKE = """#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >>calls
if [ $# = 1 ]; then output=$1.first; else output=$1.second; fi
if [ -e "$output" ]; then cat "$output"; exit 2; fi
echo "=== 7 passed: $1 ==="
"""


def summary(*lines: str) -> str:
    """Return the end of a pytest run that lists these failures."""
    return "\n".join(["ERROR in a captured log", "=== short test summary info ===", *lines, "=== 1 failed ===", ""])


def run_ci(directory: Path, failures: dict[str, str]) -> tuple[int, list[str], list[str]]:
    """Return the script's exit status, its lines of output, and the arguments of each call of `make`."""
    (directory / "make").write_text(MAKE)
    (directory / "make").chmod(0o755)
    for name, output in failures.items():
        (directory / name).write_text(output)
    environment = {"PATH": f"{directory}:/usr/bin:/bin"}
    done = subprocess.run([ROOT / ".ci/run"], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stderr == ""
    return done.returncode, done.stdout.splitlines(), (directory / "calls").read_text().splitlines()


def test_a_clean_run_says_that_no_test_was_repeated(tmp_path):
    status, lines, calls = run_ci(tmp_path, {})
    assert (status, calls) == (0, ["check", *SUITES])
    assert lines[-2:] == ["=== 7 passed: test ===", "== no test needed a second try"]


def test_the_repeated_tests_of_all_suites_are_listed_at_the_end(tmp_path):
    failures = {
        "test-packages.first": summary("FAILED tests/a.py::test_a - AssertionError: x - y [1]"),
        "test-debian.first": summary("ERROR tests/b.py::test_b[x - y] - OSError", "FAILED tests/b.py::test_c"),
        "test-slow.first": summary("FAILED tests/c.py::test_slow"),
        "test.first": summary("FAILED tests/d.py::test_d@tests/d.py - assert 0", "ERROR tests/d.py::test_d@tests/d.py"),
    }
    status, lines, calls = run_ci(tmp_path, failures)
    assert status == 0
    assert calls == ["check", *(call for suite in SUITES for call in (suite, f"{suite} {REPEAT}"))]
    assert lines[-7:] == [
        "=== 7 passed: test ===",
        "== failed at the first try:",
        "make test-packages (second try passed): tests/a.py::test_a",
        "make test-debian (second try passed): tests/b.py::test_b[x - y]",
        "make test-debian (second try passed): tests/b.py::test_c",
        "make test-slow (second try passed): tests/c.py::test_slow",
        "make test (second try passed): tests/d.py::test_d",
    ]


@pytest.mark.parametrize("suite", SUITES)
def test_a_test_that_fails_twice_fails_the_run(tmp_path, suite):
    output = summary("FAILED tests/a.py::test_a")
    status, lines, calls = run_ci(tmp_path, {f"{suite}.first": output, f"{suite}.second": output})
    assert (status, lines[-1]) == (1, f"make {suite} (second try failed): tests/a.py::test_a")
    assert set(SUITES) <= set(calls)


def test_the_errors_of_a_second_try_are_at_the_end(tmp_path):
    errors = ["___ test_a ___", "E   assert 4 == 0", "tests/a.py:7: AssertionError"]
    output = "\n".join([*errors, summary("FAILED tests/a.py::test_a")])
    status, lines, _ = run_ci(tmp_path, {"test-slow.first": output, "test-slow.second": output})
    assert (status, lines[-3:]) == (1, errors)


def test_a_suite_that_fails_without_naming_a_test_is_not_repeated(tmp_path):
    status, lines, calls = run_ci(tmp_path, {"test-debian.first": "Terminated\n"})
    assert (status, calls) == (1, ["check", *SUITES])
    assert lines[-1] == "make test-debian: failed without naming a test, and was not repeated"


def test_a_suite_that_runs_out_of_time_is_reported_as_such(tmp_path):
    (tmp_path / "timeout").write_text('#!/bin/sh\nshift\n"$@" || exit 124\n')
    (tmp_path / "timeout").chmod(0o755)
    status, lines, calls = run_ci(tmp_path, {"test-slow.first": summary("FAILED tests/a.py::test_a")})
    assert (status, calls) == (1, ["check", *SUITES])
    assert lines[-1] == "make test-slow: stopped after 30 minutes, and was not repeated"


def test_a_failed_check_fails_the_run_after_all_suites_have_run(tmp_path):
    status, _, calls = run_ci(tmp_path, {"check.first": "Found 1 error.\n"})
    assert (status, calls) == (1, ["check", *SUITES])
