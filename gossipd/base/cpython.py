"""The C halves of four standard modules, for commands that must start quickly.

`socket`, `signal`, `threading` and `collections` each wrap a private C module of CPython in Python code that is slow to
import. `socket` alone would add 50 % to the CPU time of `gossipctl members`, and `collections.abc` 20 %. The C modules
have everything that the command-line clients need.

This is the only module that imports those private modules, so it is the one to change if CPython changes them. Add only
modules that are built into the interpreter, or that `gossipctl members` loads anyway.

    from gossipd.base.cpython import signal, socket

`signal` and `socket` are used like the public modules, but their constants are plain integers instead of enums, and
helpers written in Python (such as `socket.create_connection` and `signal.Signals`) are missing.
"""

from __future__ import annotations

import _socket as socket
from _thread import RLock, allocate_lock, get_ident, start_new_thread
from _thread import _local as ThreadLocal

TYPE_CHECKING = False
if TYPE_CHECKING:  # type checkers have no stubs for the other two private modules
    import signal
    from collections import deque
else:
    import _signal as signal
    from _collections import deque

__all__ = ["RLock", "ThreadLocal", "allocate_lock", "deque", "get_ident", "signal", "socket", "start_new_thread"]
