"""Chooses the parameters and sizes that only the longer suites run."""

from __future__ import annotations

import os
from typing import TypeVar

import pytest

T = TypeVar("T")

IS_SOAK = bool(os.environ.get("GOSSIPD_TEST_SOAK"))


def slow(*values: object) -> object:
    """Return a set of parameters that only `make test-all` runs."""
    return pytest.param(*values, marks=pytest.mark.slow)


def sized(usual: T, soak: T) -> T:
    """Return the size or the list of variants of an expensive test. `make soak` gets the larger one."""
    return soak if IS_SOAK else usual


def first_is_quick(*cases: object) -> list[object]:
    """Return the values of one parameter, of which `make test` runs only the first."""
    return [cases[0], *map(slow, cases[1:])]


def seeds(count: int) -> list[object]:
    """Return the seeds from 1 to `count`, of which `make test` runs only the first."""
    return first_is_quick(*range(1, count + 1))
