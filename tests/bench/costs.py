"""Measures three costs that must not grow with the cluster or the settings: disk writes, broadcasts and checks."""

from __future__ import annotations

import base64
import os
import socket
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import trio

from gossipd.config.services import Service
from gossipd.core.swim.broadcasts import BroadcastQueue
from gossipd.daemon.handlers.dispatch.service_launcher import ServiceLauncher
from tests.bench.stand_in import StandIn
from tests.support.paths import ROOT
from tests.support.processes import GOSSIP_PORT, Lab, die_with_parent, wait_until

WINDOW_S = 30.0
SETTLE_S = 12.0  # The writes that follow a join are done within this time.
CHANGES_PER_S = 4
PACKET_BYTES = 1400
COPIES = 12  # Both depths get the same retransmit limit, so that only the queue differs.
ENTRIES_TOTAL = 100_000  # Each depth does the same work in all, so that a busy machine disturbs them alike.
REPEATS = 7
CHECKS = 100

SCRIPTS = {
    "": "",
    "member-update": '[[handler]]\non = ["member-update"]\nrun = "wc -c >> {inputs}"\n',
    "members": '[[handler]]\non = ["members"]\nrun = "wc -c >> {inputs}"\n',
    "check": '[[service]]\nname = "own"\nport = 80\nrun = "true"\n',
}


class DiskBytes(NamedTuple):
    busy: int  # The mean for 30 s with four tag changes a second.
    idle: int  # In 30 s without changes.
    file: int  # The size of the snapshot.


def disk_bytes(members: int = 1000, services: int = 0, script: str = "", busy_s: float = 120.0) -> DiskBytes:
    """Return what a real daemon writes among `members` others with `services` each. `script` is a key of SCRIPTS.

    The figures are `wchar`, which includes the log, less the input of scripts, which reaches no disk.
    `busy_s` should span several writes of the snapshot.
    """
    key = os.urandom(32)
    cluster = StandIn(members, key, {f"service:app{number}": str(8000 + number) for number in range(services)})
    with cluster.running(), Lab() as lab:
        snapshot = lab.directory / "snapshot"
        inputs = lab.directory / "inputs"
        inputs.touch()
        daemon = lab.gossipd("ann", key=base64.b64encode(key).decode(), settings={"snapshot": {"path": str(snapshot)}})
        daemon.config.write_text(daemon.config.read_text() + SCRIPTS[script].format(inputs=inputs))
        daemon.start()
        daemon.join(cluster.seed)
        wait_until(lambda: snapshot.read_bytes().count(b"alive: ") > members, "the whole list is saved")
        time.sleep(SETTLE_S)
        at_start = _written_bytes(daemon.pid, inputs)
        time.sleep(WINDOW_S)
        after_idle = _written_bytes(daemon.pid, inputs)
        changes = round(busy_s * CHANGES_PER_S)
        for number in range(changes):
            cluster.change_tags((daemon.host, GOSSIP_PORT), number % members, {"load": str(number)})
            time.sleep(1 / CHANGES_PER_S)
        busy = _written_bytes(daemon.pid, inputs) - after_idle
        assert sum("load" in member.tags for member in daemon.members().values()) == min(changes, members)
        return DiskBytes(round(busy * WINDOW_S / busy_s), after_idle - at_start, snapshot.stat().st_size)


def _written_bytes(pid: int, inputs: Path) -> int:
    wchar = int(Path(f"/proc/{pid}/io").read_text().partition("wchar:")[2].split()[0])
    return wchar - sum(map(int, inputs.read_text().split()))


def queue_cpu_s(entries: int) -> float:
    """Return the CPU time to queue this many broadcasts, replace each, and send all copies. It is the mean of many."""
    runs = max(1, ENTRIES_TOTAL // entries)
    return sum(_queue_once(entries) for _ in range(runs)) / runs


def _queue_once(entries: int) -> float:
    queue = BroadcastQueue(lambda: COPIES, (0.0, 0.02, 0.05))
    peers = (("127.0.0.1", port) for port in range(2 * entries * COPIES))
    started = time.thread_time()
    for number in [*range(entries)] * 2:
        queue.add(bytes(100 + number % 20), 0.0, f"member-{number}")
    while due := queue.take_eager(1.0, PACKET_BYTES):
        queue.eager_copies(due, next(peers))
        queue.requeue(due, 1.0)
    while queue:
        queue.select(2, PACKET_BYTES, 1.0, to=next(peers))
    return time.thread_time() - started


def check_cpu_s(handlers: int = 0, drop_ins: bool = False) -> float:
    """Return the real handler service's CPU time for one `run` check, as the mean in the best of a few batches.

    The `handlers` are in the check's file, or in one file each. This needs root, whose files alone the service trusts.
    """
    with (
        TemporaryDirectory(prefix="gossipd-bench-", dir="/run") as directory,
        socket.socket(socket.AF_UNIX) as listener,
    ):
        texts = [f'[[handler]]\non = ["user:job{number}"]\nrun = "echo {number}"\n' for number in range(handlers)]
        texts.append(SCRIPTS["check"])
        for number, text in enumerate(texts if drop_ins else ["".join(texts)]):
            file = Path(directory, f"{number:03}.toml")
            file.write_text(text)
            file.chmod(0o644)
        listener.bind(f"{directory}/handlers.sock")
        listener.listen()
        argv = [sys.executable, str(ROOT / "packaging/bin/gossipd-handlers"), directory]
        with subprocess.Popen(argv, stdin=listener, cwd=ROOT, preexec_fn=die_with_parent) as service:
            try:
                return trio.run(_run_checks, ServiceLauncher(listener.getsockname(), ""), service.pid)
            finally:
                service.kill()


async def _run_checks(launcher: ServiceLauncher, pid: int) -> float:
    check = Service("own", 80, run="true").script
    await launcher.accept_settings()
    batches = []
    for _ in range(REPEATS):
        started = cpu_s(pid)
        for _ in range(CHECKS):
            finish = await launcher.start(check, {b"SERF_EVENT": b"check"}, b"")
            assert (await finish(check.timeout_s, lambda: None)).succeeded
        batches.append(cpu_s(pid) - started)
    return min(batches) / CHECKS


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process. /proc counts only whole ticks."""
    return time.clock_gettime(~pid << 3 | 2)  # This is what clock_getcpuclockid(3) returns on Linux.
