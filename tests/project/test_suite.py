"""The rules of the test suite itself: time limits, and what the quick tests may need."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.conftest import SLOW_LIMIT_S
from tests.support.paths import ROOT
from tests.support.require import need_program, need_root

pytestmark = pytest.mark.library

HANGING = """
import signal, time
import pytest

def test_loop():
    signal.setitimer(signal.ITIMER_REAL, 0.0)
    for _ in range(10**10):
        try:
            sum(range(100))
        except Exception:
            pass

def test_sleep():
    time.sleep(60)

def test_next():
    pass
"""
SHARING = """
import time
import pytest

@pytest.mark.parametrize("name", ["a", pytest.param("alone", marks=pytest.mark.alone), "b", "c", "d"])
def test_record(name):
    for _ in range(2):
        with open("log", "a") as log:
            print(name, file=log)
        time.sleep(0.2)
"""


@pytest.mark.slow
def test_no_other_test_runs_beside_one_that_is_marked_alone(tmp_path):
    (tmp_path / "test_sharing.py").write_text(SHARING)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = alone\n")
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.alone", "-n", "2"]
    subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": str(ROOT)}, check=True)
    before, during, _ = (tmp_path / "log").read_text().split("alone\n")
    assert during == "" and all(before.count(name) in (0, 2) for name in "abcd")


@pytest.mark.slow
def test_a_test_that_hangs_fails_under_its_name_and_the_run_goes_on(tmp_path):
    (tmp_path / "test_hanging.py").write_text(HANGING)
    options = ["-p", "pytest_timeout", "-p", "tests.support.time_limit", "--timeout=0.5", "-rf"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options],
        cwd=tmp_path,
        env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    assert re.findall(r"^FAILED test_hanging.py::(\w+)", done.stdout, re.MULTILINE) == ["test_loop", "test_sleep"]
    assert "2 failed, 1 passed" in done.stdout and "has not ended within 0.5 s" in done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("is_soak", [False, True])
def test_only_make_soak_selects_the_tests_with_its_marker(is_soak):
    command = [
        sys.executable,
        "-m",
        "pytest",
        "--collect-only",
        "-qm",
        "soak and slow",
        "tests/sim/test_determinism.py",
    ]
    done = subprocess.run(command, cwd=ROOT, env={"GOSSIPD_TEST_SOAK": "1"} if is_soak else {})
    assert done.returncode == (pytest.ExitCode.OK if is_soak else pytest.ExitCode.NO_TESTS_COLLECTED)


def test_a_quick_test_has_the_default_limit(request):
    assert 0 < float(request.config.getini("timeout")) < SLOW_LIMIT_S
    assert request.node.get_closest_marker("timeout") is None


@pytest.mark.slow
def test_a_slow_test_has_a_longer_limit(request):
    assert request.node.get_closest_marker("timeout").args == (SLOW_LIMIT_S,)


@pytest.mark.parametrize("need", [lambda: need_root("users"), lambda: need_program("chromium", "pages")])
def test_a_quick_test_may_need_neither_root_nor_a_browser(need):
    with pytest.raises(pytest.fail.Exception, match="mark it as slow"):
        need()
