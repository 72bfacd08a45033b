"""A model of a cluster in virtual time, behind the calls of the blocking client that rolling runs make.

As in a real cluster, the member list lags what is true on a member, and a ping is answered from the member's own tags.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from gossipd.client.blocking import ClientError, ConnectionLost, Member, Query, RollingRun, Unreachable
from gossipd.client.records import Job
from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown

EPOCH = 1_700_000_000.0
PING_TIMEOUT_S = 3.2
TIME_MAX_S = 100_000.0  # a test that runs for longer hangs


@dataclass
class Machine:
    """One member. `tags` and `is_running` are the truth, and the `listed_` fields are what the member list shows."""

    tags: dict[str, str]
    is_running: bool = True
    listed_tags: dict[str, str] = field(default_factory=dict)
    listed_status: str = "alive"  # may also be "suspect"
    listed_stop: str | None = None
    outcome: str = "ok"  # or "failed", "no handler", "unsupported", "unknown" or "running"
    shutdown: Shutdown | None = NO_SHUTDOWN  # None if the member only acknowledges pings


@dataclass
class Sent:
    """A query that is not a ping."""

    at: float
    name: str
    payload: bytes | None
    nodes: list[str]
    tags: dict[str, str]
    signature: bytes


class Cluster:
    """The members, the clock and the local daemon, whose node is "lb"."""

    def __init__(self) -> None:
        self.now = 0.0
        self.machines: dict[str, Machine] = {}
        self.sent: list[Sent] = []
        self.pings: list[tuple[list[str] | None, dict[str, str]]] = []
        self.script: Callable[[str], None] = lambda name: None  # called with the name of each member that runs it
        self.announcements: list[float] = []
        self.other_runs: list[dict[str, Any]] = []
        self.jobs: dict[str, dict[str, Any]] = {}  # the daemon's records, by name
        self.runs_serf = False
        self.daemon_starts = 1
        self.daemon_is_up = True
        self._events: list[tuple[float, Callable[[], object]]] = []
        self.add("lb", {})

    def connect(self) -> ClusterClient:
        return ClusterClient(self)

    def add(self, name: str, tags: dict[str, str]) -> None:
        self.machines[name] = Machine(dict(tags), listed_tags=dict(tags))

    def after(self, delay_s: float, action: Callable[[], object]) -> None:
        self._events.append((self.now + delay_s, action))
        self._events.sort(key=lambda event: event[0])

    def sleep(self, seconds: float) -> None:
        end = self.now + seconds
        assert end < TIME_MAX_S
        while self._events and self._events[0][0] <= end:
            self.now, action = self._events.pop(0)
            action()
        self.now = end

    def set_tag(self, name: str, key: str, value: str | None, after_s: float = 0.0, lag_s: float = 0.2) -> None:
        """Change or, with None, remove a tag. The member list follows after `lag_s`."""

        def change(tags: dict[str, str]) -> None:
            tags.pop(key, None)
            tags.update({} if value is None else {key: value})

        self.after(after_s, lambda: change(self.machines[name].tags))
        self.after(after_s + lag_s, lambda: change(self.machines[name].listed_tags))

    def set_status(self, name: str, status: str, after_s: float = 0.0, lag_s: float = 0.2) -> None:
        """Stop or start a member, or make it suspect. The member list follows after `lag_s`."""
        machine = self.machines[name]
        self.after(after_s, lambda: setattr(machine, "is_running", status in ("alive", "suspect")))
        self.after(after_s + lag_s, lambda: setattr(machine, "listed_status", status))

    def set_job(self, name: str, after_s: float = 0.0, **fields: Any) -> None:
        """Add a job, or change these fields of its record."""
        new = {"Name": name, "State": "not run", "Members": 1, "Overdue": 0, "Started": 0, "StartedOn": ""}
        new |= {"Succeeded": 0, "SucceededOn": "", "Failed": 0, "FailedOn": "", "Failure": ""}
        new |= {"RunningOn": "", "Schedule": "", "Timezone": "", "NextRun": 0, "PausedUntil": 0}
        self.after(after_s, lambda: self.jobs.setdefault(name, new).update(fields))
        self.sleep(0)

    def run_job(self, name: str, member: str, for_s: float, after_s: float = 0.0, **fields: Any) -> None:
        """Run a job on a member. The `fields` of its record change at the start."""
        start = {"State": "running", "Started": EPOCH + self.now + after_s, "StartedOn": member, "RunningOn": member}
        self.set_job(name, after_s, **(start | fields))
        self.set_job(name, after_s + for_s, State="succeeded", RunningOn="")

    def restart_daemon(self, after_s: float, down_s: float) -> None:
        def stop() -> None:
            self.daemon_is_up = False
            self.daemon_starts += 1

        self.after(after_s, stop)
        self.after(after_s + down_s, lambda: setattr(self, "daemon_is_up", True))

    def interrupt(self, after_s: float) -> None:
        def press() -> None:
            raise KeyboardInterrupt

        self.after(after_s, press)

    def batches(self) -> list[list[str]]:
        return [query.nodes for query in self.sent]


class ClusterClient:
    """One connection to the cluster's local daemon."""

    address = "/run/gossipd/rpc.sock"

    def __init__(self, cluster: Cluster) -> None:
        if not cluster.daemon_is_up:
            raise Unreachable("connection refused", address=self.address)
        self._cluster = cluster
        self._daemon_start: int | None = cluster.daemon_starts

    def close(self) -> None:
        self._daemon_start = None

    def greet(self) -> None:
        if self._daemon_start != self._cluster.daemon_starts:
            raise ConnectionLost("the daemon closed the connection")

    def _require_gossipd(self) -> None:
        self.greet()
        if self._cluster.runs_serf:
            self.close()
            raise ClientError("Serf does not support this")

    def stats(self) -> dict[str, dict[str, str]]:
        self.greet()
        return {"agent": {"name": "lb"}, "serf": {"cluster": "shop"}, "gossipd": {}}

    def outputs(self, answers: list[object]) -> list[object]:
        self._require_gossipd()
        return []

    def announce_rolling_run(self, name: str, label: str) -> list[RollingRun]:
        self._require_gossipd()
        self._cluster.announcements.append(self._cluster.now)
        return [RollingRun(run) for run in self._cluster.other_runs]

    def jobs(self) -> list[Job]:
        self._require_gossipd()
        return [Job(record) for record in self._cluster.jobs.values()]

    def members(self, status: str = "", unlisted: bool = False, missing: bool = False) -> list[Member]:
        self.greet()
        members = [
            Member(
                {
                    "Name": name,
                    "Tags": dict(machine.listed_tags),
                    "Status": machine.listed_status.replace("suspect", "alive"),
                    "State": machine.listed_status,
                    "Stop": machine.listed_stop,
                }
            )
            for name, machine in self._cluster.machines.items()
        ]
        return [member for member in members if status in ("", member.status)]

    def query(self, name: str, payload: bytes | None = None, **options: Any) -> Query:
        self.greet()
        cluster = self._cluster
        nodes, tags = options["nodes"], options["tags"]
        reached = [
            node
            for node in nodes or cluster.machines
            if (machine := cluster.machines.get(node))
            and machine.is_running
            and all(re.fullmatch(expression, machine.tags.get(key, "")) for key, expression in tags.items())
        ]
        if name == "_serf_ping":
            cluster.pings.append((nodes, tags))
            return Query(self._ping(reached))
        cluster.sent.append(Sent(cluster.now, name, payload, nodes, tags, options["signature"]))
        return Query(self._run_scripts(reached))

    def _ping(self, reached: list[str]) -> Iterator[dict[str, Any]]:
        for node in reached:
            shutdown = self._cluster.machines[node].shutdown
            yield {"From": node} | ({"Type": "response", "Payload": shutdown.encode()} if shutdown else {"Type": "ack"})
        self._cluster.sleep(PING_TIMEOUT_S)
        yield {"Type": "done"}

    def _run_scripts(self, reached: list[str]) -> Iterator[dict[str, Any]]:
        for node in reached:
            outcome = self._cluster.machines[node].outcome
            flags = {"Declined": outcome == "no handler", "Unsupported": outcome == "unsupported"}
            yield {"Type": "ack", "From": node, "LTime": 1, "ID": 1, **flags}
            if outcome == "running":
                yield {"Type": "running", "From": node}
            elif outcome in ("ok", "failed"):
                self._cluster.script(node)
                yield {"Type": "result", "From": node, "Status": int(outcome == "failed"), "ScriptS": 0.1}
        self._cluster.sleep(0.1)
        yield {"Type": "done", "Silent": []}


def virtual_cluster(monkeypatch: Any) -> Cluster:
    """Return a new cluster, whose clock the operations use. It has the balancer lb and the web servers web1 to web3."""
    cluster = Cluster()
    for number in (1, 2, 3):
        cluster.add(f"web{number}", {"role": "web", "service:web": "80"})
    for module in ("reconnection", "rolling", "readiness"):
        monkeypatch.setattr(f"gossipd.client.operations.{module}.monotonic", lambda: cluster.now)
        monkeypatch.setattr(f"gossipd.client.operations.{module}.sleep", cluster.sleep)
    for module in ("signing", "pending_shutdowns", "pending_jobs"):
        monkeypatch.setattr(f"gossipd.client.operations.{module}.time", lambda: EPOCH + cluster.now)
    return cluster


def install_cluster(monkeypatch: Any) -> Cluster:
    """Return a `virtual_cluster` to which gossipctl connects."""
    cluster = virtual_cluster(monkeypatch)
    monkeypatch.setattr("gossipd.ctl.connection.Client", lambda *words, **options: cluster.connect())
    return cluster
