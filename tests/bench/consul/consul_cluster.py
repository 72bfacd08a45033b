"""Runs Consul, with three servers and two clients. It has neither TLS nor ACLs, which would cost it time."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from tests.bench.consul.cluster import (
    EVENT,
    MACHINES,
    PATH,
    SERVERS,
    TIMEOUT_S,
    WORKER,
    Cluster,
    Instance,
    name_of,
)
from tests.support.processes import ROOT, Agent, Lab

PROGRAM = ROOT / ".venv/catalog/bin/consul"
COMMAND = ("env", "-i", PATH, str(PROGRAM))  # The user's variables could name a proxy, or another Consul.
CACHING = WORKER  # The machine whose name server uses the agent's cache.


def version() -> str:
    return subprocess.check_output([*COMMAND, "version"], text=True).split()[1].removeprefix("v")


class ConsulAgent(Agent):
    kind = "consul"

    @property
    def config(self) -> Path:
        return self.directory / f"{self.name}.json"

    def argv(self, join: Iterable[str]) -> list[str]:
        return [*COMMAND, "agent", f"-config-file={self.config}"]


class ConsulCluster(Cluster):
    kind = "Consul"
    members_command = ("members",)
    event_command = ("event", f"-name={EVENT}")
    exec_command = ("exec", "true")
    drain_command = ("maint", "-enable", "-service=web")
    undrain_command = ("maint", "-disable", "-service=web")
    success_pattern = "finished with exit code 0"

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        for number in MACHINES:
            machine = self.machine(number)
            lab.agents[name_of(number)] = ConsulAgent(name_of(number), machine.host, lab.directory, machine.inside)

    def command(self, number: int) -> list[str]:
        return list(COMMAND)

    def _write_settings(self, number: int, instances: Sequence[Instance]) -> None:
        host = self.machine(number).host
        settings = {
            "node_name": name_of(number),
            "bind_addr": host,
            "data_dir": str(self.state_directory(number)),
            "log_level": "err",
            "encrypt": self.key,
            "retry_join": self.seeds,
            "retry_interval": "1s",  # By default, an agent that starts before the servers would wait for 30 s.
            "performance": {"raft_multiplier": 1},  # HashiCorp recommends this for production. The default is slower.
            "disable_update_check": True,
            "disable_host_node_id": True,
            "disable_remote_exec": False,
            "dns_config": {"use_cache": number == CACHING},
            "watches": [{"type": "event", "name": EVENT, "args": ["/bin/sh", "-c", self.event_script]}],
            "services": [_definition(instance, host) for instance in instances],
        }
        if number in SERVERS:
            settings |= {"server": True, "bootstrap_expect": len(SERVERS)}
        (self.lab.directory / f"{name_of(number)}.json").write_text(json.dumps(settings))

    def _is_healthy(self) -> bool:
        raft = self.read("operator/raft/configuration") or {"Servers": []}
        return sum(server["Voter"] for server in raft["Servers"]) == len(SERVERS) and super()._is_healthy()


def _definition(instance: Instance, host: str) -> dict[str, Any]:
    check = {
        "http": f"http://{instance.address or host}:{instance.port}/",
        "interval": f"{instance.interval_s}s",
        "timeout": f"{TIMEOUT_S}s",
    }
    if instance.interval_s > 1:
        check["status"] = "passing"  # The first check may be a whole interval away.
    return {
        "id": f"{instance.name}-{instance.address}" if instance.address else instance.name,
        "name": instance.name,
        "port": instance.port,
        "address": instance.address,
        "check": check,
    }
