"""Checks for what a test needs from the machine, such as root or a program.

A test whose requirement is missing is skipped, and `tests/conftest.py` lists at the end what was not tested. With
GOSSIPD_TEST_REQUIRE=all, as in CI, the test fails instead.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent.parent
# The prefix of every skip reason.
MARK = "NOT TESTED: "
EXTRA_PATH = ":".join(
    [
        "/usr/sbin",
        "/sbin",
        "/lib/systemd",
        *(
            str(ROOT / ".venv" / directory)
            for directory in (
                "serf/usr/bin",
                "avahi/usr/sbin",
                "nscd/usr/sbin",
                "resolved/lib/systemd",
                "resolved/usr/lib/systemd",
                "recipes/usr/sbin",
                "recipes/usr/bin",
                "recipes/ansible/bin",
            )
        ),
    ]
)
"""Directories with programs that are not on every user's PATH, or that `prepare` has unpacked."""
ROUNDS = int(os.environ.get("GOSSIPD_TEST_ROUNDS", "1"))
"""The number of rounds in tests that depend on chance. `make soak` raises it."""
QUICK_PROGRAMS = ("bash", "git", "serf", "ssh-agent", "ssh-keygen")
"""The only optional programs that a test in `make test` may need."""

in_quick_test = False
"""True while a test runs that is not marked as slow. `tests/conftest.py` sets it."""


def need(condition: object, what: str) -> None:
    """Skip or fail the test unless `condition` is true.

    `what` names the untested subject and the reason, as in "mixed clusters: no serf".
    """
    if condition:
        return
    if os.environ.get("GOSSIPD_TEST_REQUIRE") == "all":
        pytest.fail(MARK + what, pytrace=False)
    pytest.skip(MARK + what, allow_module_level=True)


def need_program(name: str, what: str) -> str:
    """Return the path of a program that is required to test `what`."""
    if name not in QUICK_PROGRAMS:
        _refuse_in_quick_test(name)
    path = find_program(name)
    need(path, f"{what}: no program {name}")
    assert path is not None
    return path


def need_catalog_program(name: str, what: str) -> str:
    """Return the path of a program from `prepare catalog`. A Prometheus on PATH may lack Consul discovery."""
    return need_program(str(ROOT / ".venv/catalog/bin" / name), what)


def need_root(what: str) -> None:
    _refuse_in_quick_test("root")
    need(os.geteuid() == 0, f"{what}: not root")


def _refuse_in_quick_test(requirement: str) -> None:
    if in_quick_test:
        pytest.fail(f"this test needs {requirement}, which `make test` does not provide; mark it as slow")


def need_netns(what: str) -> None:
    """Require root, `ip`, and a kernel that permits new network namespaces."""
    need_root(what)
    need_program("ip", what)
    need(can_make_netns(), f"{what}: no network namespaces here")


def need_iptables(what: str) -> None:
    """Require network namespaces in which iptables works."""
    need_netns(what)
    need_program("iptables", what)
    need(_works("unshare", "--net", "iptables", "-S"), f"{what}: iptables does not work here")


@cache
def can_make_netns() -> bool:
    return _works("unshare", "--net", "true")


@cache
def find_program(name: str) -> str | None:
    """Return the path of a program on PATH or in EXTRA_PATH, or None."""
    return shutil.which(name, path=f"{os.environ.get('PATH', '')}:{EXTRA_PATH}")


@cache
def _works(*argv: str) -> bool:
    """Return True if the command can be run and exits with status 0."""
    try:
        return subprocess.run(argv, capture_output=True, timeout=60).returncode == 0
    except (OSError, subprocess.TimeoutExpired):
        return False
