"""One round: a fresh target and a few thousand inputs. The same seed and number give the same round again."""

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
INPUT_CPU_S_MAX = 0.010  # longer is a finding
ENDLESS_CPU_S = 60.0  # of a round, which takes about half a second
SLOW_JUDGED = 5  # inputs of a round
MEASURED = 3  # times that a slow input must be slow again
TAILS = (0, 1, 4, 16, 64, 256)  # as many inputs before the last one are tried first


@dataclass(frozen=True, slots=True)
class Finding:
    """An input that must not do what it did, after others where they matter."""

    mode: str
    what: str  # "ValueError at codec.py:394", or SLOW
    details: str
    inputs: tuple[bytes, ...]


@dataclass(slots=True)
class Round:
    inputs: int
    slowest_s: float = 0.0  # CPU time, measured again if it was too much
    findings: list[Finding] = field(default_factory=list)

    def judge_time(self, mode: str, slow: list[tuple[float, tuple[bytes, ...]]]) -> None:
        """Measure the slowest inputs again, alone; if they are quick then, the first once more after all before it."""
        judged = sorted(slow, key=lambda one: -one[0])[:SLOW_JUDGED]
        for _, inputs in judged:
            self._judge(mode, inputs[-1:])
        if judged and all(finding.what != SLOW for finding in self.findings):
            self._judge(mode, judged[0][1])

    def _judge(self, mode: str, inputs: tuple[bytes, ...]) -> None:
        took = cpu_s(mode, inputs)
        self.slowest_s = max(self.slowest_s, took)
        if took > INPUT_CPU_S_MAX:
            self.findings.append(Finding(mode, SLOW, f"{took * 1000:.1f} ms", inputs))


class Endless(Exception):
    """This round takes far too long."""


def play(mode: str, seed: int, number: int, size: int = ROUND_INPUTS) -> Round:
    """After an exception a new target goes on."""
    rng = Random(f"{seed}/{mode}/{number}")
    size //= WEIGHTS.get(mode, 1)
    result = Round(size)
    target, taken = TARGETS[mode](rng), list[bytes]()
    slow: list[tuple[float, tuple[bytes, ...]]] = []
    with _time_limit():
        for _ in range(size):
            taken.append(target.draw())
            started = time.thread_time()
            try:
                target.take(taken[-1])
            except Exception as error:  # whatever it is: that is what we look for
                details = "".join(traceback.format_exception(error))
                result.findings.append(Finding(mode, place_of(error), details, tuple(taken)))
                target, taken = TARGETS[mode](rng), []
                continue
            took = (time.thread_time() - started) / WEIGHTS.get(mode, 1)
            if took > INPUT_CPU_S_MAX:
                slow.append((took, tuple(taken)))
            else:
                result.slowest_s = max(result.slowest_s, took)
    result.judge_time(mode, slow)
    return result


def take_all(mode: str, inputs: Sequence[bytes]) -> tuple[Exception | None, float]:
    """What escapes when a fresh target takes these, and the CPU time of the last one, in seconds."""
    target = TARGETS[mode](Random(0))
    started = 0.0
    try:
        for data in inputs:
            started = time.thread_time()
            target.take(data)
    except Exception as error:
        return error, time.thread_time() - started
    return None, time.thread_time() - started


def cpu_s(mode: str, inputs: Sequence[bytes]) -> float:
    """CPU time of the last of these inputs: the least of some measurements, as a machine is never quiet."""
    least = float("inf")
    for _ in range(MEASURED):
        least = min(least, take_all(mode, inputs)[1] / WEIGHTS.get(mode, 1))
        if least <= INPUT_CPU_S_MAX:
            break
    return least


def place_of(error: BaseException) -> str:
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} at {frame.filename.rpartition('/')[2]}:{frame.lineno}"


def shortened(finding: Finding) -> Finding:
    """The same exception from the last input, after as few others as it takes."""
    *others, last = finding.inputs
    for kept in TAILS if not finding.what.startswith(Endless.__name__) else ():
        inputs = (*others[len(others) - kept :], last)
        error = take_all(finding.mode, inputs)[0] if kept < len(others) else None
        if error is not None and place_of(error) == finding.what:
            return replace(finding, inputs=inputs)
    return finding


@contextmanager
def _time_limit() -> Iterator[None]:
    def stop(number: int, frame: FrameType | None) -> None:
        raise Endless

    before = signal.signal(signal.SIGVTALRM, stop)
    signal.setitimer(signal.ITIMER_VIRTUAL, ENDLESS_CPU_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
        signal.signal(signal.SIGVTALRM, before)
