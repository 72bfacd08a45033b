"""Fixtures for the tests that run real gossipd processes."""

from __future__ import annotations

from tests.support.labs import lab, pytest_runtest_makereport

__all__ = ["lab", "pytest_runtest_makereport"]
