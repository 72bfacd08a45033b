"""Fixtures for the tests of signed handlers and long outputs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.daemon.handlers.signing import Machine


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    return Machine(tmp_path, monkeypatch)


@pytest.fixture(params=[False, True], ids=["local", "service"])
def with_service(request: pytest.FixtureRequest) -> bool:
    """Run a test once with a daemon that starts scripts itself, and once with the handler service."""
    return bool(request.param)
