"""Provides the `lab` fixture to the soak tests."""

from __future__ import annotations

from tests.support.labs import lab, pytest_runtest_makereport

__all__ = ["lab", "pytest_runtest_makereport"]
