"""The descriptor of a process, with and without the function of the standard library."""

from __future__ import annotations

import os
import select
import subprocess

import pytest

from gossipd.base.pidfd import pidfd_open


@pytest.mark.parametrize("is_missing", [False, True])
def test_the_descriptor_is_readable_after_the_exit_and_cannot_be_opened_later(monkeypatch, is_missing):
    if is_missing:
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process, open(pidfd_open(process.pid), "rb") as file:
        assert not os.get_inheritable(file.fileno())
        assert select.select([file], [], [], 0)[0] == []
        process.stdin.close()
        assert select.select([file], [], [], 30)[0] == [file]
    with pytest.raises(ProcessLookupError):
        pidfd_open(process.pid)
