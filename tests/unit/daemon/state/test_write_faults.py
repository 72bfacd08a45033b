"""The faults of the files in which the daemon keeps its state."""

from __future__ import annotations

import errno

import pytest

from gossipd.daemon.state.write_faults import write_fault
from gossipd.model.health.troubles import TroubleCause


@pytest.mark.parametrize(
    ("path", "error", "directory"),
    [("/my state/tags", OSError(errno.ENOSPC, "full"), "'/my state'"), ("tags", OSError("full"), ".")],
)
def test_a_failed_write_is_a_fault_of_the_disk_that_holds_the_directory(path, error, directory):
    fault = write_fault(path, error)
    assert (fault.cause, fault.reason) == (TroubleCause.DISK, f"cannot write {path}: full")
    assert fault.advice[-1].text == f"df -h {directory}; df -i {directory}; ls -la {directory}"


def test_a_lack_of_descriptors_is_not_blamed_on_the_disk():
    assert write_fault("tags", OSError(errno.EMFILE, "")).cause == TroubleCause.RESOURCES
