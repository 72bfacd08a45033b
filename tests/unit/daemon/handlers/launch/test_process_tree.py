"""Only a process that holds a package manager's write lock is in a transaction."""

from __future__ import annotations

import fcntl
import os
import struct

import pytest

from gossipd.daemon.handlers.launch.process_tree import Process, package_transaction


def lock_description(file, operation):
    kind = {fcntl.LOCK_SH: fcntl.F_RDLCK, fcntl.LOCK_EX: fcntl.F_WRLCK, fcntl.LOCK_UN: fcntl.F_UNLCK}[operation]
    fcntl.fcntl(file, fcntl.F_OFD_SETLK, struct.pack("h62x", kind))


def is_transaction(program):
    return bool(package_transaction([Process(os.getpid(), 0, 0, program)]))


@pytest.mark.parametrize("lock", [fcntl.lockf, fcntl.flock, lock_description])
@pytest.mark.parametrize(("program", "name"), [(b"dnf", ".rpm.lock"), (b"dpkg", "lock"), (b"apt", "lock-frontend")])
def test_only_a_held_write_lock_is_a_transaction(tmp_path, lock, program, name):
    with open(tmp_path / name, "w+") as file, open(tmp_path / "other", "w") as other:
        lock(other, fcntl.LOCK_EX)
        assert not is_transaction(program)
        for operation in (fcntl.LOCK_SH, fcntl.LOCK_EX, fcntl.LOCK_UN):
            lock(file, operation)
            assert is_transaction(program) == (operation == fcntl.LOCK_EX)


def test_apt_is_in_a_transaction_while_it_leaves_the_inner_lock_to_dpkg(tmp_path):
    with open(tmp_path / "lock-frontend", "w") as outer, open(tmp_path / "lock", "w") as inner:
        fcntl.lockf(outer, fcntl.LOCK_EX)
        assert is_transaction(b"apt")
        fcntl.lockf(inner, fcntl.LOCK_EX)
        assert not is_transaction(b"apt")
