"""Measures one real daemon in a large cluster: `python -m tests.bench.large [--members 10000]`.

The other members are a stand-in (stand_in.py). The daemon encrypts, keeps a snapshot, has handlers for `members` and
`member-join`, and has a client that follows its events. pauses.py records the pauses of its event loop.
"""

from __future__ import annotations

import argparse
import base64
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress

import msgpack

from gossipd.client.blocking import ClientError
from tests.bench.stand_in import StandIn
from tests.support.crowd import CROWD_MAX
from tests.support.processes import GOSSIP_PORT, RPC_PORT, WAIT_S, Gossipd, Lab, free_host, wait_until

MEMBERS = 10_000
SETTLE_S = 2.0  # Work that an operation leaves behind, such as events and the snapshot, is done within this time.
HANDLER_WAIT_S = 15.0  # The longest wait for the `members` handler to see the whole list.


class RecordedGossipd(Gossipd):
    """A daemon with a snapshot and handlers, whose pauses are recorded."""

    def __init__(self, lab: Lab, name: str, key: bytes, serves_dns: bool = False) -> None:
        host = free_host()
        self._pauses = lab.directory / f"{name}.pauses"
        self._counts = lab.directory / f"{name}.counts"
        self._counts.touch()
        settings = {"snapshot": {"path": str(lab.directory / f"{name}.snapshot")}}
        if serves_dns:
            settings["dns"] = {"bind": host}
        super().__init__(name, host, lab.directory, nullcontext, key=base64.b64encode(key).decode(), settings=settings)
        with self.config.open("a") as config:
            config.write(f'[[handler]]\non = ["members"]\nrun = "wc -l >> {self._counts}"\ninterval = "1s"\n')
            config.write('[[handler]]\non = ["member-join"]\nrun = "cat > /dev/null"\n')
        lab.agents[name] = self

    def argv(self, join: Iterable[str]) -> list[str]:
        python, _, _, *flags = super().argv(join)
        return [python, "-m", "tests.bench.pauses", str(self._pauses), *flags]

    def handler_counts(self) -> list[int]:
        """Return the number of members that each run of the `members` handler received."""
        return [int(line) for line in self._counts.read_text().split()]

    def longest_pause(self, since: float) -> tuple[float, float]:
        """Return the most CPU time and the most real time that an iteration of the loop has taken, in seconds."""
        pauses = [[float(word) for word in line.split()] for line in self._pauses.read_text().splitlines()]
        recent = [(cpu_s, real_s) for ended, cpu_s, real_s in pauses if ended >= since] or [(0.0, 0.0)]
        return max(cpu_s for cpu_s, _ in recent), max(real_s for _, real_s in recent)


class Measurement:
    """Runs the operations, and collects a row of the table for each."""

    def __init__(self, members: int, progress: Callable[[str], None]) -> None:
        self.rows: list[str] = []
        self._members = members
        self._progress = progress
        self._key = os.urandom(32)
        self._cluster = StandIn(members, self._key)

    def run(self) -> None:
        with self._cluster.running(), Lab() as lab:
            daemon = RecordedGossipd(lab, "joining", self._key)
            daemon.start()
            daemon.watch("member-join")
            with self._row("join", daemon) as results, self._handler_runs(daemon, results):
                daemon.join(self._cluster.seed)
                results.append(_change_tags(daemon))
            self._measure_member(daemon)
            daemon.kill()
            with self._row("restart from the snapshot", daemon) as results, self._handler_runs(daemon, results):
                daemon.start()
                with daemon.client() as client:
                    client.members(unlisted=True)
                self._wait_for_list(daemon)
                results.append(_change_tags(daemon))
            daemon.kill()
            daemon = RecordedGossipd(lab, "joined", self._key)
            daemon.start()
            with self._row("be joined by the cluster", daemon) as results, self._handler_runs(daemon, results):
                self._cluster.dial((daemon.host, GOSSIP_PORT))
                self._wait_for_list(daemon)
                results.append(_change_tags(daemon))

    def _measure_member(self, daemon: RecordedGossipd) -> None:
        """Measure the operations of a daemon that has the whole list."""
        with self._row("serve a push/pull", daemon):
            self._cluster.dial((daemon.host, GOSSIP_PORT))
        with self._row("start a push/pull", daemon):
            daemon.join(self._cluster.seed)
        with self._row("RPC `members` and its handler, after changes", daemon) as results:
            for _ in range(2):
                _change_tags(daemon)
                listed = _count_members_as_serf_does(daemon)
            results.append(f"{listed:,} members")
        with self._row("RPC `members-filtered`", daemon) as results, daemon.client() as client:
            selected = client.members(name=".*[.]com", tags={"role": "web|cache"}, status="alive")
            results.append(f"{len(selected):,} of {len(client.members()):,} members")
        with self._row("`gossipctl status`, `metrics` and `info`", daemon):
            for command in ("status", "metrics", "info"):
                status, _, error = daemon.ctl(command)
                assert not error, f"gossipctl {command} exited with status {status}: {error}"
        with self._row("a query", daemon) as results, daemon.client() as client:
            acks = {answer.node for answer in client.query("uptime", timeout_s=5.0)}
            results.append(f"{len(acks):,} acks")
        with self._row("a full garbage collection", daemon):
            daemon.signal(signal.SIGUSR2)

    @contextmanager
    def _row(self, operation: str, daemon: RecordedGossipd) -> Iterator[list[str]]:
        """Add a row for the operation in the block, which may append its results to the list."""
        self._progress(operation)
        started = time.monotonic()
        results: list[str] = []
        yield results
        time.sleep(SETTLE_S)
        cpu_s, real_s = daemon.longest_pause(started)
        self.rows.append(
            f"| {operation} | {'; '.join(results)} | {cpu_s * 1000:.0f} ms | {real_s * 1000:.0f} ms "
            f"| {daemon.rss_bytes() / 1e6:.0f} MB |"
        )

    @contextmanager
    def _handler_runs(self, daemon: RecordedGossipd, results: list[str]) -> Iterator[None]:
        """Report the sizes of the lists with other members that the handler gets, up to the first whole one."""
        earlier = len(daemon.handler_counts())
        yield
        with suppress(AssertionError):  # The result shows that the handler has not seen the whole list.
            wait_until(lambda: self._members + 1 in daemon.handler_counts()[earlier:], "a run", HANDLER_WAIT_S)
        counts = dict.fromkeys(count for count in daemon.handler_counts()[earlier:] if count > 1)
        results.append(f"the `members` handler saw {' and '.join(f'{count:,}' for count in counts) or 'none'}")

    def _wait_for_list(self, daemon: RecordedGossipd) -> None:
        """Wait until the daemon lists all members, or until it is clear that it has lost some."""
        with suppress(AssertionError), daemon.client() as client:
            wait_until(lambda: client.health().members > self._members, "the whole list", HANDLER_WAIT_S)


def _change_tags(daemon: Gossipd) -> str:
    """Change a tag, and describe how that ended."""
    started = time.monotonic()
    try:
        daemon.set_tags({"changed": str(started)})
    except ClientError:
        return f"changing tags **failed** after {time.monotonic() - started:.1f} s"
    return f"tags changed in {time.monotonic() - started:.1f} s"


def _count_members_as_serf_does(daemon: Gossipd) -> int:
    """Send the request `members`, which gossipd's own clients do not use, and return the length of the list."""
    requests = {"Command": "handshake", "Seq": 1}, {"Version": 1}, {"Command": "members", "Seq": 2}
    with socket.create_connection((daemon.host, RPC_PORT), WAIT_S) as connection:
        connection.sendall(b"".join(map(msgpack.packb, requests)))
        with connection.makefile("rb", buffering=0) as stream:
            return next(len(reply["Members"]) for reply in msgpack.Unpacker(stream) if "Members" in reply)


def large_cluster_table(members: int = MEMBERS, progress: Callable[[str], None] = lambda operation: None) -> str:
    """Measure a daemon among `members` others, and return a Markdown table. `progress` gets each operation's name."""
    measurement = Measurement(members, progress)
    measurement.run()
    header = f"| with {members:,} other members | result | longest pause, CPU time | real time | memory afterwards |"
    return "\n".join([header, "|---|---|--:|--:|--:|", *measurement.rows]) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.large", description="gossipd in a large cluster")
    parser.add_argument("--members", type=int, default=MEMBERS, help="the number of other members")
    members = parser.parse_args().members
    if not 1 <= members <= CROWD_MAX:
        parser.error(f"--members must be from 1 to {CROWD_MAX}")
    print("this takes about a minute", file=sys.stderr)
    print(large_cluster_table(members, lambda operation: print(f"measuring: {operation}", file=sys.stderr)), end="")


if __name__ == "__main__":
    main()
