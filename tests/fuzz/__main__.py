"""Feeds mutated inputs to every parser: `python -m tests.fuzz --seconds 60`, or `make fuzz SECONDS=60`.

The exit status is 1 if an exception escaped or was logged, if an input took more than 10 ms of CPU time, or if memory
grew. Each kind of finding is printed once, with a command line that reproduces it.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from tempfile import gettempdir

from tests.fuzz.rounds import SLOW, Finding, cpu_s, feed_all, run_round, shortened
from tests.fuzz.targets import TARGETS

WARM_UP_ROUNDS = 5  # Memory is measured after these rounds, which fill the caches.
RSS_GROWTH_MB_MAX = 50.0  # The limit on the growth of one process after its warm-up.
ARGUMENT_CHARS_MAX = 100_000  # Linux limits an argument to 128 KB, so longer findings go to a file.
PAGES_PER_MB = (1 << 20) / os.sysconf("SC_PAGE_SIZE")


@dataclass(slots=True)
class Result:
    """The result of fuzzing one mode in one process."""

    mode: str
    inputs: int = 0
    took_s: float = 0.0
    slowest_s: float = 0.0
    growth_mb: float = 0.0
    findings: dict[str, Finding] = field(default_factory=dict)  # The first finding of each kind.
    times: Counter[str] = field(default_factory=Counter)


def fuzz(seed: int, seconds: float, jobs: int, part: tuple[str, int]) -> Result:
    """Fuzz one mode for `seconds` in this process. `part` is (mode, job index); each job runs different rounds."""
    mode, job = part
    result = Result(mode)
    started = time.monotonic()
    number = job
    base_mb = rss_mb()
    while time.monotonic() < started + seconds:
        round_result = run_round(mode, seed, number)
        result.inputs += round_result.inputs
        result.slowest_s = max(result.slowest_s, round_result.slowest_s)
        for finding in round_result.findings:
            result.findings.setdefault(finding.kind, finding)
            result.times[finding.kind] += 1
        if number // jobs < WARM_UP_ROUNDS:
            base_mb = rss_mb()
        number += jobs
    result.took_s = time.monotonic() - started
    result.growth_mb = rss_mb() - base_mb
    return result


def rss_mb() -> float:
    return int(Path("/proc/self/statm").read_text().split()[1]) / PAGES_PER_MB


def run(seed: int, seconds: float, jobs: int) -> int:
    """Fuzz all modes on `jobs` cores, each for an equal share of `seconds`. Return the number of kinds of findings."""
    parts = [(mode, job) for mode in TARGETS for job in range(jobs)]
    shown: set[tuple[str, str]] = set()
    total = 0
    with get_context("fork").Pool(jobs, maxtasksperchild=1) as pool:
        for result in pool.imap(partial(fuzz, seed, seconds / len(TARGETS), jobs), parts, chunksize=1):
            total += result.inputs
            for kind, finding in result.findings.items():
                if (result.mode, kind) not in shown:
                    shown.add((result.mode, kind))
                    show(finding)
            if result.growth_mb > RSS_GROWTH_MB_MAX:
                shown.add((result.mode, "memory"))
            print(
                f"{result.mode:13}{result.inputs:9} inputs {result.inputs / result.took_s:7.0f}/s"
                f"   slowest {result.slowest_s * 1000:5.1f} ms   memory {result.growth_mb:+6.1f} MB"
                f"   {result.times.total()} findings",
                flush=True,
            )
    print(f"{total} inputs, {len(shown)} kinds of findings")
    return len(shown)


def show(finding: Finding) -> None:
    """Print a finding, and the command line that reproduces it with as few inputs as possible."""
    short = finding if finding.kind == SLOW else shortened(finding)
    print(f"{finding.kind}:\n{finding.details}\n  {command_line(short)}", flush=True)


def command_line(finding: Finding) -> str:
    """Return the command that replays a finding. Inputs too long for an argument are written to a temporary file."""
    text = " ".join(data.hex() for data in finding.inputs)
    if len(text) > ARGUMENT_CHARS_MAX:
        path = Path(gettempdir(), f"fuzz-{finding.mode}-{len(text)}.hex")
        path.write_text(text)
        text = f"$(cat {path})"
    return f"python -m tests.fuzz --mode {finding.mode} --inputs {text}"


def replay(mode: str, inputs: list[bytes]) -> int:
    """Feed these inputs to a new target. Raise the exception that they cause, or print their CPU time and return 0."""
    error, _ = feed_all(mode, inputs)
    if error is not None:
        raise error
    print(f"nothing escapes; {cpu_s(mode, inputs) * 1000:.1f} ms of CPU time for the last")
    return 0


def main() -> int:
    options = _parser().parse_args()
    if options.inputs is not None:
        return replay(options.mode, [bytes.fromhex(text) for text in options.inputs])
    print(f"seed {options.seed}, {options.seconds:g} s on {options.jobs} cores", flush=True)
    return 1 if run(options.seed, options.seconds, options.jobs) else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description="Feed mutated inputs to every parser.")
    parser.add_argument("--seconds", type=float, default=60.0, help="total duration for all modes (default: 60)")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"), help="default: a new one")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes; default: one for each core")
    parser.add_argument("--mode", choices=list(TARGETS), default="datagram", help="the mode to which --inputs are fed")
    parser.add_argument("--inputs", nargs="+", metavar="HEX", help="replay these inputs in order instead of fuzzing")
    return parser


if __name__ == "__main__":
    sys.exit(main())
