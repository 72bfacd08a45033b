"""Stops a runaway template. The limits protect against mistakes, and are no sandbox for a hostile template.

A timer polls the CPU time and memory, which covers every operator, filter and macro, and the constants that Jinja2
computes when it compiles. Both limits hold for one pass only, so the commands of --check and --reload inherit neither.
Python handles no signal inside a built-in function such as `sum`, so `ranges.py` hands out long ranges in pieces.

The kernel refuses a single huge allocation, for which a poll would come too late. Its limit is higher than the polled
one, because Python 3.11 can hang if it has no memory left to handle a MemoryError.
"""

from __future__ import annotations

import resource
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TypeVar

MIB = 1024 * 1024

OUTPUT_BYTES_MAX = 64 * MIB  # This is 1 KiB for each member at the default of `swim.members_max`.
MEMORY_BYTES_MAX = 512 * MIB  # The process may grow by this much during one pass.
MEMORY_RESERVE_BYTES = 128 * MIB  # This is more than small objects can fill between two polls.
RANGE_ITEMS_MAX = 250_000  # A member's tag may cause this many steps through a range. All ports fit several times.
CPU_BASE_S = 5.0
CPU_PER_PAIR_S = 20e-6  # A template may compare each member with every other.
CPU_MAX_S = 300.0
POLL_S = 0.01
SIGNAL_REPEAT_S = 1.0  # Python discards an exception that happens to be raised in a finalizer.

_Result = TypeVar("_Result")


class Overrun(BaseException):
    """A pass has exceeded a limit. This is no Exception, because Jinja2 ignores those while it computes constants."""


def join_output(pieces: Iterable[str]) -> str:
    """Join the pieces of a template's output. Raises Overrun as soon as they are too long."""
    output = bytearray()
    for piece in pieces:
        output += piece.encode(errors="surrogatepass")
        if len(output) > OUTPUT_BYTES_MAX:
            raise Overrun(f"the output exceeds the limit of {OUTPUT_BYTES_MAX / MIB:g} MiB")
    return output.decode(errors="surrogatepass")


def cpu_limit_s(member_count: int) -> float:
    return min(CPU_BASE_S + CPU_PER_PAIR_S * member_count**2, CPU_MAX_S)


def run_limited(work: Callable[[], _Result], member_count: int = 0) -> _Result:
    """Return the result of `work`, or raise Overrun. Only the main thread is limited, because it gets the signals."""
    if threading.current_thread() is not threading.main_thread():
        return work()
    limit_s = cpu_limit_s(member_count)
    deadline = time.process_time() + limit_s
    size_max = _process_bytes() + MEMORY_BYTES_MAX
    memory_limit = f"limit of {MEMORY_BYTES_MAX / MIB:g} MiB of memory"
    is_running = True

    def poll(*_: object) -> None:
        is_late = time.process_time() > deadline
        if is_running and (is_late or _process_bytes() > size_max):
            signal.setitimer(signal.ITIMER_PROF, SIGNAL_REPEAT_S, POLL_S)
            limit = f"limit of {limit_s:.0f} s of CPU time" if is_late else memory_limit
            raise Overrun(f"the template exceeds the {limit}")

    hook = sys.unraisablehook  # It would print the traceback of an Overrun that a finalizer discards.
    sys.unraisablehook = lambda error: None if error.exc_type is Overrun else hook(error)
    handler = signal.signal(signal.SIGPROF, poll)
    before = resource.getrlimit(resource.RLIMIT_AS)
    is_lowered = _lower_memory_limit(*before)
    try:
        signal.setitimer(signal.ITIMER_PROF, POLL_S, POLL_S)
        return work()
    except MemoryError:
        pass  # Leaving this block frees the template's values.
    finally:
        is_running = False
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.unraisablehook = hook
        if is_lowered:
            resource.setrlimit(resource.RLIMIT_AS, before)
        signal.signal(signal.SIGPROF, handler or signal.SIG_DFL)
    raise Overrun(f"the template exceeds the {memory_limit if is_lowered else 'memory limit of the process'}")


def _process_bytes() -> int:
    """Return the size of this process's address space, or 0 without /proc."""
    with suppress(OSError), open("/proc/self/statm", "rb") as sizes:
        return int(sizes.read().split()[0]) * resource.getpagesize()
    return 0


def _lower_memory_limit(soft: int, hard: int) -> bool:
    """Limit the growth of this process. Return False if its limit is lower already, or if a sandbox prevents it."""
    size = _process_bytes()
    wanted = size + MEMORY_BYTES_MAX + MEMORY_RESERVE_BYTES
    if size and (soft == resource.RLIM_INFINITY or wanted < soft):
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_AS, (wanted, hard))
            return True
    return False
