"""Runs a test that is marked `alone` only while no other worker runs one. Import the hook in a `conftest.py`."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from typing import Any

import pytest

IN_BACKGROUND = bool(os.environ.get("GOSSIPD_TEST_BACKGROUND"))
"""Whether this run gets only idle CPU time. It then disturbs no other run, and its tests may take any time."""


def runs_alone(item: Any) -> bool:
    return item.get_closest_marker("alone") is not None


@pytest.hookimpl(hookwrapper=True, tryfirst=True)  # The wait must not count towards the test's time limit.
def pytest_runtest_protocol(item: Any) -> Iterator[None]:
    if IN_BACKGROUND:
        yield
        return
    with item.config.inipath.open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if runs_alone(item) else fcntl.LOCK_SH)
        yield
        fcntl.flock(lock, fcntl.LOCK_UN)  # A forked child may still have the file open.
