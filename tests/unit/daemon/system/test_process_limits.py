"""The limit on open files."""

from __future__ import annotations

import resource
from resource import RLIM_INFINITY, RLIMIT_NOFILE

import pytest

from gossipd.daemon.system.process_limits import raise_file_limit


@pytest.mark.parametrize(
    ("soft", "hard", "raised"),
    [
        (1024, 524288, 8192),
        (1024, 4096, 4096),
        (1024, RLIM_INFINITY, 8192),
        (65536, 524288, 65536),
        (RLIM_INFINITY, RLIM_INFINITY, RLIM_INFINITY),
    ],
)
def test_the_soft_limit_is_raised_within_the_hard_one_and_never_lowered(monkeypatch, soft, hard, raised):
    limits = {RLIMIT_NOFILE: (soft, hard)}
    monkeypatch.setattr(resource, "getrlimit", limits.__getitem__)
    monkeypatch.setattr(resource, "setrlimit", limits.__setitem__)
    raise_file_limit()
    assert limits == {RLIMIT_NOFILE: (raised, hard)}
