"""Creates files without a name, through which data is passed to another program."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

SHARED_MEMORY = "/dev/shm"


@contextmanager
def memory_file(content: bytes) -> Iterator[int]:
    """Yield the descriptor of a file with `content`, which works even if the disks are full. Raises OSError."""
    with _create() as file:
        file.write(content)
        file.flush()
        file.seek(0)
        yield file.fileno()


def _create() -> IO[bytes]:
    try:
        return open(os.memfd_create("gossipd"), "w+b")
    except (AttributeError, OSError):  # conda-forge's Python lacks the function, and a sandbox may forbid the call.
        from tempfile import TemporaryFile  # It would add a tenth to the start of `gossipctl exec`.

        return TemporaryFile(dir=SHARED_MEMORY if os.access(SHARED_MEMORY, os.W_OK) else None)
