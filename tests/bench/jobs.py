"""Measures what jobs and checks cost in gossipctl, on the page and in the daemon: `python -m tests.bench.jobs`.

One real daemon runs among stand-ins (stand_in.py), whose push/pulls have the job table and the failures of their
checks. With `--starts`, the daemon instead starts many scripts at once, while other processes keep all cores busy.
"""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from http.cookiejar import CookieJar
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from unittest.mock import patch
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

from gossipd.config.checks import CHECKS_MAX
from gossipd.core.jobs.table import JOBS_MAX, JUST_NOW, JobState, Payloads, Result, Setup, Start, encode_row
from gossipd.core.serf.messages import PushPullState, encode_push_pull
from gossipd.core.serf.tags import TAGS_SINCE, decode_tags, encode_tags
from gossipd.core.verdicts.table import Verdict, VerdictTable
from gossipd.core.wire.messages import PushPullEntry
from gossipd.daemon.handlers.dispatch.executor import CHILDREN_MAX
from gossipd.model.health.checks import CheckState
from gossipd.model.services.tags import ONCE_PREFIX, YES
from tests.bench.large import RecordedGossipd
from tests.bench.outputs import make_key
from tests.bench.page import markdown_table
from tests.bench.stand_in import StandIn
from tests.support.processes import GOSSIP_PORT, GOSSIPCTL, ROOT, WAIT_S, Lab, die_with_parent, wait_until

RUNS = 5
SETTLE_S = 3.0  # By then, the daemon has sent the news of one run to each of 1,000 members.
NEWS_S = 15.0  # By then, it has stopped doing so for the settings of all its jobs.
IDLE_S = 10.0  # This is a multiple of the intervals at which the daemon reviews its jobs and its troubles.
JOBS_PER_MEMBER = 20
STARTED_JOBS = 29  # The tags of a member have room for this many.
BUSY_PER_CORE = 4
BUSY_MAX_S = 20
NIGHTLY = "30 4 * * *"
# No systemd would start the service again, so it must not exit while the benchmark waits for a due time.
SERVICE = """
import sys
from gossipd.daemon.handlers.service import server
server.IDLE_S = 600
server.main(sys.argv[1:])
"""


@dataclass(frozen=True)
class Case:
    """A cluster. Each job is on several stand-ins, and the real daemon has the first of the jobs too."""

    label: str
    members: int
    jobs: int = 0
    own_checks: int = 0
    jobs_fail: bool = False
    failing_checks: int = 0  # So many checks fail on every stand-in, each with a number of its own in the text.


CASES = {
    "small": Case("3 members, 5 jobs, 5 checks", 3, jobs=5, own_checks=5),
    "plain": Case("1,000, none", 1000),
    "well": Case("1,000, 200 jobs, 100 checks", 1000, JOBS_MAX, CHECKS_MAX),
    "jobs": Case("all jobs fail", 1000, JOBS_MAX, 5, jobs_fail=True),
    "check": Case("a check fails on all", 1000, 5, 5, failing_checks=1),
    "both": Case("all jobs and two checks fail", 1000, JOBS_MAX, 5, jobs_fail=True, failing_checks=2),
}


def job_name(number: int) -> str:
    return f"job{number:03}"


class JobStandIn(StandIn):
    """The members of a case besides the real one."""

    def __init__(self, case: Case, key: bytes) -> None:
        self._case = case
        super().__init__(case.members - 1, key)

    def _name(self, entries: list[PushPullEntry]) -> list[PushPullEntry]:
        return [replace(entry, meta=self._with_jobs(entry.meta, number)) for number, entry in enumerate(entries)]

    def _with_jobs(self, meta: bytes, number: int) -> bytes:
        jobs = range(number * JOBS_PER_MEMBER, (number + 1) * JOBS_PER_MEMBER) if self._case.jobs else ()
        tags = {ONCE_PREFIX + job_name(job % self._case.jobs): YES for job in jobs}
        return encode_tags({**decode_tags(meta), **tags}, TAGS_SINCE)

    def _serf_state(self) -> bytes:
        ltimes = {entry.name: ltime for ltime, entry in enumerate(self.entries, 1)}
        jobs = [*map(self._job_row, range(self._case.jobs))]
        return encode_push_pull(
            PushPullState(len(ltimes) + 1, ltimes, [], 1, 1, jobs=jobs, verdicts=[*self._verdicts()])
        )

    def _job_row(self, number: int) -> bytes:
        member = self.entries[number // JOBS_PER_MEMBER].name
        at = int(time.time())
        start = Start(at * 1000, at, member, 60, JUST_NOW)
        result = Result(start.order, at, member, "failed with status 1" if self._case.jobs_fail else "", JUST_NOW)
        state = JobState(Setup(1, member, 1), start, payloads=Payloads(start.order))
        state = state._replace(failure=result) if result.failure else state._replace(success=result)
        return encode_row(job_name(number), state)

    def _verdicts(self) -> Iterator[bytes]:
        table = VerdictTable("")
        for check in range(self._case.failing_checks):
            for number, entry in enumerate(self.entries):
                text = f"free space: /srv {1000 + number} MiB (3% inode=91%)"
                yield table.row(Verdict(entry.name, f"disk-{check}/a", CheckState.CRITICAL, text, version=1), 0.0)


def _add_tables(daemon: RecordedGossipd, jobs: int, checks: int, schedule: str = NIGHTLY) -> None:
    with daemon.config.open("a") as config:
        for name in map(job_name, range(jobs)):
            config.write(f'[[job]]\nname = "{name}"\nschedule = "{schedule}"\ntimezone = "UTC"\nrun = ": {name}"\n')
        for number in range(checks):
            config.write(f'[[check]]\nname = "check-{number}"\nrun = "echo OK: {number}"\ninterval = "1h"\n')


def _cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process, more exactly than /proc has it."""
    return time.clock_gettime(~pid << 3 | 2)  # This is what clock_getcpuclockid(3) returns on Linux.


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _cell(action: Callable[[], object], *clocks: Callable[[], float], runs: int) -> str:
    """Return the median time that an action takes by each of the clocks, in milliseconds."""
    times = []
    for _ in range(runs):
        before = [clock() for clock in clocks]
        action()
        times.append([clock() - start for clock, start in zip(clocks, before, strict=True)])
    return " + ".join(f"{1000 * median(column):.0f}" for column in zip(*times, strict=True))


@contextmanager
def _live_page(daemon: RecordedGossipd) -> Iterator[tuple[Callable[[], object], int]]:
    """Serve the page. Yield a function that fetches its data, and the server's process ID."""
    environment = {**os.environ, "GOSSIPCTL_RPC": daemon.client_address}
    terminal, output = os.openpty()  # The URL is not printed into a pipe.
    server = subprocess.Popen(
        [*GOSSIPCTL, "web"],
        env=environment,
        cwd=ROOT,
        stdout=output,
        stderr=subprocess.DEVNULL,
        preexec_fn=die_with_parent,
    )
    os.close(output)
    try:
        with open(terminal) as lines:
            url = lines.readline().strip()
            browser = build_opener(ProxyHandler({}), HTTPCookieProcessor(CookieJar()))
            browser.open(url, timeout=WAIT_S).read()
            yield lambda: browser.open(url.partition("?")[0] + "data", timeout=WAIT_S).read(), server.pid
    finally:
        server.kill()
        server.wait()


def measure(case: Case, runs: int = RUNS) -> dict[str, str]:
    """Return the cells of a case by the labels of their rows."""
    key = os.urandom(32)
    cluster = JobStandIn(case, key)
    with cluster.running(), Lab() as lab:
        daemon = RecordedGossipd(lab, "backup1", key)  # Its name makes it the first member of its jobs.
        _add_tables(daemon, min(case.jobs, JOBS_PER_MEMBER), case.own_checks)
        with daemon.config.open("a") as config:
            config.write('[[handler]]\non = ["trouble"]\nrun = "cat > /dev/null"\nafter = "1s"\n')
        started = time.monotonic()
        daemon.start([cluster.seed])
        with daemon.client() as client:
            wait_until(lambda: client.health().members == case.members, "the whole list")
            wait_until(lambda: all(check.last_run for check in client.checks()), "the results of the checks")
            assert len(client.jobs()) == case.jobs
        if case.jobs_fail or case.failing_checks:
            daemon.wait_for_log("trouble handler has run")
        time.sleep(NEWS_S)
        daemon_cpu_s = partial(_cpu_s, daemon.pid)

        def gossipctl(*words: str) -> str:
            def run() -> None:
                status, output, error = daemon.ctl(*words)
                assert output or not status, f"gossipctl {words[0]} exited with status {status}: {error}"

            return _cell(run, _children_cpu_s, daemon_cpu_s, runs=runs)

        names = map(job_name, range(runs))
        cells = {
            "`members`, for comparison": gossipctl("members"),
            "`jobs`": gossipctl("jobs") if case.jobs else "",
            "`checks --node`": gossipctl("checks", "--node", daemon.name) if case.own_checks else "",
            "`status`": gossipctl("status"),
            "`running`": gossipctl("running", "--key", make_key(lab.directory)),
            "`metrics`": gossipctl("metrics"),
            "`web --write`": gossipctl("web", "--write", str(lab.directory / "page.html")),
        }
        with _live_page(daemon) as (fetch, pid):
            cells["an update of the live page"] = _cell(fetch, partial(_cpu_s, pid), daemon_cpu_s, runs=runs)
        run_job = partial(_run_job, daemon, names)
        cells[f"`jobs run`, and the next {SETTLE_S:g} s"] = (
            _cell(run_job, _children_cpu_s, daemon_cpu_s, runs=runs) if case.jobs else ""
        )
        cells["a push/pull"] = _cell(partial(cluster.dial, (daemon.host, GOSSIP_PORT)), daemon_cpu_s, runs=runs)
        time.sleep(SETTLE_S)
        before_s = daemon_cpu_s()
        time.sleep(IDLE_S)
        cells["the idle daemon, per second"] = f"{1000 * (daemon_cpu_s() - before_s) / IDLE_S:.0f}"
        cells["its longest pause"] = f"{1000 * daemon.longest_pause(started)[0]:.0f}"
    return cells


def _run_job(daemon: RecordedGossipd, names: Iterator[str]) -> None:
    status, _, error = daemon.ctl("jobs", "run", next(names))
    assert status == 0, error
    time.sleep(SETTLE_S)


@contextmanager
def _handler_service(lab: Lab, settings: Path) -> Iterator[None]:
    """Run the handler service for the daemons that start in the block."""
    trusted = lab.keep(TemporaryDirectory(dir="/run"))  # It refuses settings below a directory that others can write.
    shutil.copy(settings, trusted)
    path = str(lab.directory / "handlers.sock")
    with socket.socket(socket.AF_UNIX) as listener, (lab.directory / "handlers.log").open("w") as log:
        listener.bind(path)
        listener.listen(socket.SOMAXCONN)
        argv = [sys.executable, "-c", SERVICE, trusted]
        service = subprocess.Popen(argv, cwd=ROOT, stdin=listener.fileno(), stderr=log, preexec_fn=die_with_parent)
        try:
            with patch.dict(os.environ, GOSSIPD_HANDLERS=path):
                yield
        finally:
            service.kill()
            service.wait()


@contextmanager
def _busy_cores(lab: Lab) -> Iterator[None]:
    argv = ["timeout", str(BUSY_MAX_S), "sh", "-c", "while :; do :; done"]
    loops = [lab.spawn("busy", argv) for _ in range(BUSY_PER_CORE * len(os.sched_getaffinity(0)))]
    try:
        yield
    finally:
        for loop in loops:
            loop.terminate()


def measure_starts(has_service: bool) -> dict[str, str]:
    """Return the longest pause of a daemon on a busy machine, by what it starts."""
    cells = {}
    with Lab() as lab:
        daemon = RecordedGossipd(lab, "backup1", os.urandom(32))
        ended = lab.directory / "ended"
        _add_tables(daemon, STARTED_JOBS, checks=0, schedule="* * * * *")
        with daemon.config.open("a") as config:
            for number in range(CHILDREN_MAX):
                config.write(f'[[handler]]\non = ["user:go"]\nrun = "echo {number} >> {ended}"\n')
        ended.touch()

        @contextmanager
        def row(label: str) -> Iterator[None]:
            started = time.monotonic()
            with _busy_cores(lab):
                yield
                time.sleep(1.0)  # The daemon may not have seen the end of the last script yet.
            cells[label] = "{:.0f} ms CPU, {:.0f} ms real".format(*(1000 * s for s in daemon.longest_pause(started)))

        with _handler_service(lab, daemon.config) if has_service else nullcontext():
            daemon.start()
            time.sleep(SETTLE_S)
            with daemon.client() as client:
                due = max(job.next_run for job in client.jobs())
                time.sleep(max(due - time.time() - 1.0, 0.0))
                with row(f"{STARTED_JOBS} jobs are due"):
                    time.sleep(SETTLE_S)  # Polls would cause pauses of their own.
                    wait_until(lambda: all(job.succeeded >= due for job in client.jobs()), "the results of the jobs")
                with row(f"an event has {CHILDREN_MAX} handlers"):
                    daemon.ctl("event", "go")
                    wait_until(lambda: len(ended.read_text().split()) == CHILDREN_MAX, "the ends of the handlers")
    return cells


def _table(heading: str, columns: dict[str, dict[str, str]]) -> str:
    rows = [[label, *(cells[label] for cells in columns.values())] for label in next(iter(columns.values()))]
    return markdown_table([heading, *columns], rows)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.jobs", description=__doc__.partition(":")[0])
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--cases", nargs="+", choices=CASES, default=[*CASES], help="only these clusters")
    part.add_argument("--starts", action="store_true", help="start many scripts at once instead; needs root")
    options = parser.parse_args()
    if options.starts and os.getuid():
        parser.error("--starts needs root, because the handler service trusts only root's settings")
    if options.starts:
        columns = {"without the handler service": measure_starts(False), "with it": measure_starts(True)}
        print(_table("longest pause", columns), end="")
    else:
        print(_table("CPU time in ms", {CASES[name].label: measure(CASES[name]) for name in options.cases}), end="")


if __name__ == "__main__":
    main()
