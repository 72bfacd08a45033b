"""Chooses the parameters and sizes that only the longer suites run."""

from __future__ import annotations

import os

import pytest


def slow(*values: object) -> object:
    """Return a set of parameters that only `make test-all` runs."""
    return pytest.param(*values, marks=pytest.mark.slow)


def sized(usual: int, soak: int) -> int:
    """Return the size of a simulation, which is larger in `make soak`."""
    return soak if os.environ.get("GOSSIPD_TEST_SOAK") else usual


def seeds(count: int) -> list[object]:
    """Return the seeds from 1 to `count`, of which `make test` runs only the first."""
    return [1, *map(slow, range(2, count + 1))]
