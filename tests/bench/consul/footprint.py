"""Measures the memory and the CPU time of agents that only run their checks."""

from __future__ import annotations

import os
import time
from pathlib import Path

from tests.bench.consul.cluster import CLIENT, SERVERS, WORKER, Instance
from tests.bench.consul.contest import Contest
from tests.bench.consul.gossipd_cluster import Daemon
from tests.bench.costs import cpu_s
from tests.support import container_engine
from tests.support.processes import Agent, wait_until

CHECKS = 10
SETTLE_S = 4.0
WINDOW_S = 20.0


def idle_costs(contest: Contest) -> None:
    """Measure WORKER with CHECKS checks a second, CLIENT without any, and the servers with one each."""
    instances = [Instance(f"app{number}", 9000 + number) for number in range(CHECKS - 1)]
    for cluster in contest.clusters:
        cluster.serve(WORKER, *(instance.port for instance in instances))
        cluster.define(WORKER, instances)
    time.sleep(SETTLE_S)
    agents = {
        (cluster, figure): cluster.agent(number)
        for cluster in contest.clusters
        for figure, number in (("cpu-idle", CLIENT), ("cpu-checks", WORKER))
    }
    before_s = {key: _cpu_s(agent) for key, agent in agents.items()}
    time.sleep(WINDOW_S)
    for key, agent in agents.items():
        contest.record(*key, 100 * (_cpu_s(agent) - before_s[key]) / WINDOW_S)
    for cluster in contest.clusters:
        contest.record(cluster, "memory", _rss_mb(cluster.agent(WORKER).pid))
        for number in SERVERS:
            contest.record(cluster, "memory-server", _rss_mb(cluster.agent(number).pid))
    _further_processes(contest)


def _further_processes(contest: Contest) -> None:
    """Measure gossipd's memory on WORKER together with the handler service, and then with gossipd-containers too."""
    cluster = contest.gossipd
    daemon = cluster.daemons[WORKER]
    cluster.run(CLIENT, cluster.exec_command)
    assert daemon.handlers.process is not None
    both_mb = _rss_mb(daemon.pid) + _rss_mb(daemon.handlers.process.pid)
    contest.record(cluster, "memory-handlers", both_mb)

    socket = cluster.lab.directory / "engine.sock"
    listed = daemon.sources / "docker.json"
    with container_engine.StandInEngine(socket), daemon.place():
        lister = cluster.lab.spawn("lister", [*container_engine.PROGRAM, f"--socket={socket}", f"--output={listed}"])
        wait_until(listed.exists, "gossipd-containers has written its list")
        contest.record(cluster, "memory-containers", both_mb + _rss_mb(lister.pid))
        lister.kill()
        lister.wait()
    listed.unlink()


def _cpu_s(agent: Agent) -> float:
    """Return the CPU time of an agent, and of its handler service if it has one."""
    service = agent.handlers.process if isinstance(agent, Daemon) else None
    return cpu_s(agent.pid) + (cpu_s(service.pid) if service else 0.0)


def _rss_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6
