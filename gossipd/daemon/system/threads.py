"""Work that would block the event loop, in threads: writing to disks, importing modules."""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable
from importlib import import_module
from typing import Any, TypeVar

import trio

PRELOAD_DELAY_S = 0.5  # clients that waited for the daemon come first
PRELOAD_RETRY_S = 5.0
ALWAYS = (
    "gossipd.core.wire.lzw",
    "ipaddress",
    "hashlib",
    "hmac",
    "json",
    "binascii",
    "unicodedata",
    "difflib",
    "encodings.idna",
    "tomllib",
    "pwd",
    "grp",
    "gossipd.re2.unicode_tables",
)
TO_ENCRYPT = (
    "cryptography.exceptions",
    "cryptography.hazmat.primitives.ciphers.aead",
    "cryptography.hazmat.primitives.hashes",
    "cryptography.hazmat.primitives.kdf.hkdf",
    "cryptography.hazmat.primitives.asymmetric.x25519",
)

T = TypeVar("T")
# trio 0.22 calls it by another name
_ABANDON: dict[str, Any] = {"cancellable" if trio.__version__.startswith("0.22.") else "abandon_on_cancel": True}

log = logging.getLogger("gossipd.app")


async def in_thread(work: Callable[..., T], *arguments: Any) -> T:
    """Run `work` in a thread of its own: those that trio hands out may all hang in name look-ups.

    If the caller is cancelled, the thread is abandoned. Raises OSError if the process may have no more threads.
    """
    begun = False

    def begin() -> T:
        nonlocal begun
        begun = True
        return work(*arguments)

    try:
        return await trio.to_thread.run_sync(begin, limiter=trio.CapacityLimiter(1), **_ABANDON)
    except RuntimeError:
        if begun:
            raise
        raise OSError(errno.EAGAIN, f"cannot start a thread: {os.strerror(errno.EAGAIN)}") from None


async def preload(encrypts: bool) -> None:
    """Import what is needed later: an upgrade may replace the program's files while the daemon runs.

    Not at the start, as that would take longer. `tests/unit/daemon/system/test_preload.py` finds what is missing here.
    """
    await trio.sleep(PRELOAD_DELAY_S)
    for module in ALWAYS + (TO_ENCRYPT if encrypts else ()):
        await load(module)
    log.debug("modules loaded")


async def load(module: str) -> None:
    """Import it in a thread, again until that succeeds."""
    while True:
        try:
            await in_thread(import_module, module)
            return
        except (ImportError, OSError) as error:  # such as "too many open files"
            log.warning(
                "cannot load a module, next attempt in %.0f s module=%s error=%r", PRELOAD_RETRY_S, module, str(error)
            )
            await trio.sleep(PRELOAD_RETRY_S)
