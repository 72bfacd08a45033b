"""Fixtures that the unit tests of several packages share."""

from __future__ import annotations

import pytest

from tests.support.ssh_keys import make_keys


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """Return a directory with SSH keys."""
    return make_keys(tmp_path_factory.mktemp("keys"))
