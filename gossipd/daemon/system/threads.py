"""Runs blocking work, such as disk writes and slow imports, in threads, so that it does not stall the event loop."""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable
from importlib import import_module
from typing import Any, TypeVar

import trio

import gossipd.daemon.system.startup_imports  # noqa: F401 - This loads whatever `preload_cryptography` does not.

PRELOAD_DELAY_S = 0.5  # This delay lets the clients that were waiting for the daemon be served first.
IMPORT_RETRY_S = 5.0  # This is the pause after a failed import.
CRYPTOGRAPHY_MODULES = (
    "cryptography.exceptions",
    "cryptography.hazmat.primitives.ciphers.aead",
    "cryptography.hazmat.primitives.hashes",
    "cryptography.hazmat.primitives.kdf.hkdf",
    "cryptography.hazmat.primitives.asymmetric.x25519",
)
"""The modules for encryption and invitations. They are too slow to import at every start."""

T = TypeVar("T")
# The argument of `trio.to_thread.run_sync` that abandons the thread has a different name in trio 0.22.
_ABANDON_KEYWORD = "cancellable" if trio.__version__.startswith("0.22.") else "abandon_on_cancel"
_ABANDON_ON_CANCEL: dict[str, Any] = {_ABANDON_KEYWORD: True}

log = logging.getLogger("gossipd.app")


async def in_thread(work: Callable[..., T], *arguments: Any) -> T:
    """Call `work(*arguments)` in a thread and return its result.

    This bypasses trio's shared limit on threads, because all of those may be stuck in name lookups. If the caller is
    cancelled, the thread is abandoned and keeps running. Raises OSError if no thread can be started.
    """
    has_started = False

    def run_work() -> T:
        """Note that the thread has started, so that a RuntimeError is known to come from `work`, and call it."""
        nonlocal has_started
        has_started = True
        return work(*arguments)

    try:
        return await trio.to_thread.run_sync(run_work, limiter=trio.CapacityLimiter(1), **_ABANDON_ON_CANCEL)
    except RuntimeError:
        if has_started:
            raise
        raise OSError(errno.EAGAIN, f"cannot start a thread: {os.strerror(errno.EAGAIN)}") from None


async def preload_cryptography(encrypts: bool) -> None:
    """Import the CRYPTOGRAPHY_MODULES in the background soon after the start, if this node `encrypts` its traffic.

    They must be loaded before they are needed, for the reasons given in startup_imports.py.
    """
    await trio.sleep(PRELOAD_DELAY_S)
    if encrypts:
        for module in CRYPTOGRAPHY_MODULES:
            await import_in_thread(module)
    log.debug("modules loaded")


async def import_in_thread(module: str) -> None:
    """Import `module` in a thread. After a failure, such as "too many open files", log it and retry until it works."""
    while True:
        try:
            await in_thread(import_module, module)
            return
        except (ImportError, OSError) as error:
            log.warning(
                "cannot load a module, retrying in %.0f s module=%s error=%r", IMPORT_RETRY_S, module, str(error)
            )
            await trio.sleep(IMPORT_RETRY_S)
