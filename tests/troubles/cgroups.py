"""Limits one process with a control group, of version 1 or 2."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

TOP = Path("/sys/fs/cgroup")


@contextmanager
def limited(pid: int, controller: str, limit: int) -> Iterator[None]:
    """Allow a process `limit` tasks with the controller "pids", or 1 ms in every `limit` ms with "cpu"."""
    paths = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    hierarchy = next((names for names in paths if controller in names.split(",")), "")
    home = TOP / hierarchy / paths[hierarchy].lstrip("/")
    # In version 2, a group that has processes cannot pass controllers on.
    group = Path(tempfile.mkdtemp(prefix="gossipd-", dir=home if hierarchy else TOP))
    try:
        if controller == "pids":
            (group / "pids.max").write_text(str(limit))
        elif hierarchy:
            (group / "cpu.cfs_period_us").write_text(f"{limit}000")
            (group / "cpu.cfs_quota_us").write_text("1000")
        else:
            (group / "cpu.max").write_text(f"1000 {limit}000")
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (home / "cgroup.procs").write_text(member)
        group.rmdir()
