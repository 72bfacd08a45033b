"""Runs one round of fuzzing: a few thousand inputs for a new target. A seed and a number determine the round.

All limits are on CPU time, so they do not depend on the machine's load.
"""

from __future__ import annotations

import signal
import time
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from random import Random
from types import FrameType

from tests.fuzz.targets import TARGETS, WEIGHTS

SLOW = "slow"
ROUND_INPUTS = 2000
INPUT_CPU_S_MAX = 0.010  # An input that takes longer is a finding.
ENDLESS_CPU_S = 60.0  # The limit for a whole round, which normally takes about half a second.
SLOW_JUDGED = 5  # The number of slow inputs per round that are measured again.
MEASURED = 3  # The number of repeated measurements in which an input must be slow.
TAILS = (0, 1, 4, 16, 64, 256)  # The numbers of preceding inputs with which `shortened` tries a finding.


@dataclass(frozen=True, slots=True)
class Finding:
    """An exception or an excessive CPU time. The last of `inputs` caused it, after the others had set up the state."""

    mode: str
    kind: str  # "ValueError at codec.py:394", or SLOW
    details: str
    inputs: tuple[bytes, ...]


@dataclass(slots=True)
class Round:
    """The result of one round."""

    inputs: int
    slowest_s: float = 0.0  # The highest CPU time of an input. Excessive times are measured again first.
    findings: list[Finding] = field(default_factory=list)

    def recheck_slow_inputs(self, mode: str, slow: list[tuple[float, tuple[bytes, ...]]]) -> None:
        """Measure the slowest inputs again, and record a finding for each that is still too slow.

        Each is measured alone. If none is slow that way, the slowest is also measured after all its predecessors.
        """
        judged = sorted(slow, key=lambda entry: -entry[0])[:SLOW_JUDGED]
        for _, inputs in judged:
            self._recheck(mode, inputs[-1:])
        if judged and all(finding.kind != SLOW for finding in self.findings):
            self._recheck(mode, judged[0][1])

    def _recheck(self, mode: str, inputs: tuple[bytes, ...]) -> None:
        """Measure the last of `inputs`, and record a finding if it is too slow."""
        took = cpu_s(mode, inputs)
        self.slowest_s = max(self.slowest_s, took)
        if took > INPUT_CPU_S_MAX:
            self.findings.append(Finding(mode, SLOW, f"{took * 1000:.1f} ms", inputs))


class EndlessLoop(Exception):
    """Raised when a round exceeds ENDLESS_CPU_S, which indicates an endless loop."""


def run_round(mode: str, seed: int, number: int, size: int = ROUND_INPUTS) -> Round:
    """Run one round and return its result. After an exception, the round continues with a new target."""
    rng = Random(f"{seed}/{mode}/{number}")
    size //= WEIGHTS.get(mode, 1)
    result = Round(size)
    target = TARGETS[mode](rng)
    fed: list[bytes] = []
    slow: list[tuple[float, tuple[bytes, ...]]] = []
    with _time_limit():
        for _ in range(size):
            fed.append(target.draw())
            started = time.thread_time()
            try:
                target.feed(fed[-1])
            except Exception as error:  # Any exception is a finding.
                details = "".join(traceback.format_exception(error))
                result.findings.append(Finding(mode, finding_kind(error), details, tuple(fed)))
                target = TARGETS[mode](rng)
                fed = []
                continue
            took = (time.thread_time() - started) / WEIGHTS.get(mode, 1)
            if took > INPUT_CPU_S_MAX:
                slow.append((took, tuple(fed)))
            else:
                result.slowest_s = max(result.slowest_s, took)
    result.recheck_slow_inputs(mode, slow)
    return result


def feed_all(mode: str, inputs: Sequence[bytes]) -> tuple[Exception | None, float]:
    """Feed inputs to a new target. Return the exception that escapes or None, and the last input's CPU seconds."""
    target = TARGETS[mode](Random(0))
    started = 0.0
    try:
        for data in inputs:
            started = time.thread_time()
            target.feed(data)
    except Exception as error:
        return error, time.thread_time() - started
    return None, time.thread_time() - started


def cpu_s(mode: str, inputs: Sequence[bytes]) -> float:
    """Return the weighted CPU seconds of the last input. To reduce noise, a slow input gets the best of MEASURED
    runs.
    """
    least = float("inf")
    for _ in range(MEASURED):
        least = min(least, feed_all(mode, inputs)[1] / WEIGHTS.get(mode, 1))
        if least <= INPUT_CPU_S_MAX:
            break
    return least


def finding_kind(error: BaseException) -> str:
    """Return the exception's type and the line that raised it, which together identify a kind of finding."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} at {frame.filename.rpartition('/')[2]}:{frame.lineno}"


def shortened(finding: Finding) -> Finding:
    """Return the finding with the shortest tail of its inputs, among those in TAILS, that raises the same exception."""
    if finding.kind.startswith(EndlessLoop.__name__):
        return finding  # Replaying an endless loop would not return.
    *others, last = finding.inputs
    for kept in TAILS:
        inputs = (*others[len(others) - kept :], last)
        error = feed_all(finding.mode, inputs)[0] if kept < len(others) else None
        if error is not None and finding_kind(error) == finding.kind:
            return replace(finding, inputs=inputs)
    return finding


@contextmanager
def _time_limit() -> Iterator[None]:
    """Raise `EndlessLoop` inside the block once it has used ENDLESS_CPU_S of CPU time."""

    def stop(number: int, frame: FrameType | None) -> None:
        raise EndlessLoop

    before = signal.signal(signal.SIGVTALRM, stop)
    signal.setitimer(signal.ITIMER_VIRTUAL, ENDLESS_CPU_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
        signal.signal(signal.SIGVTALRM, before)
