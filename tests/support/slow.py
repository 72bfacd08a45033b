"""Marks some of a test's parameters as slow, so that `make test` runs only the others."""

from __future__ import annotations

import pytest


def slow(*values: object) -> object:
    """Return a set of parameters that only `make test-all` runs."""
    return pytest.param(*values, marks=pytest.mark.slow)


def seeds(count: int) -> list[object]:
    """Return the seeds from 1 to `count`, of which `make test` runs only the first."""
    return [1, *map(slow, range(2, count + 1))]
