"""Calls functions in forked processes, one for each call.

`acquaint` freezes the garbage collector, so only the end of a process returns the memory of a world. A fork also gives
each call its own copy of a world that was built before. `multiprocessing.Pool` would wait forever for a worker that
the kernel has killed.
"""

from __future__ import annotations

import resource
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any, TypeVar

Key = TypeVar("Key")


@dataclass(frozen=True, slots=True)
class Outcome:
    """The value that a call returned, or the reason why it returned none."""

    value: Any = None
    error: str = ""
    cpu_s: float = 0.0


def in_forks(
    calls: Iterable[tuple[Key, Callable[[], object]]], jobs: int, cpu_s_max: int | None = None
) -> Iterator[tuple[Key, Outcome]]:
    """Run up to `jobs` calls at once, and yield the key and the outcome of each when it ends."""
    context = get_context("fork")
    waiting = iter(calls)
    running: dict[Any, tuple[Key, BaseProcess]] = {}  # By the pipe on which the outcome arrives.
    try:
        while True:
            for key, call in islice(waiting, jobs - len(running)):
                reader, writer = context.Pipe(duplex=False)
                child = context.Process(target=_call, args=(call, writer, cpu_s_max))
                child.start()
                writer.close()
                running[reader] = key, child
            if not running:
                return
            for pipe in wait(list(running)):
                key, process = running.pop(pipe)
                yield key, _collect(pipe, process)
    finally:
        for _, process in running.values():
            process.kill()
            process.join()


def _call(call: Callable[[], object], pipe: Connection, cpu_s_max: int | None) -> None:
    if cpu_s_max is not None:
        resource.setrlimit(resource.RLIMIT_CPU, (cpu_s_max, cpu_s_max))
    try:
        pipe.send(Outcome(call(), cpu_s=time.process_time()))
    except Exception:
        pipe.send(Outcome(error=traceback.format_exc(), cpu_s=time.process_time()))


def _collect(pipe: Any, process: BaseProcess) -> Outcome:
    """Read a call's outcome, and wait for its process to end."""
    with pipe:
        try:
            outcome: Outcome | None = pipe.recv()
        except EOFError:
            outcome = None
    process.join()
    return outcome or Outcome(error=f"the process ended with status {process.exitcode}; it may lack memory or CPU time")
