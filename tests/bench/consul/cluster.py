"""Five machines that run one of the two products, and what the benchmark does with either of them.

Each machine is a network namespace on the cluster's own bridge, which has no route out. The machines are numbered from
1, and all but CLIENT have an instance of the service `web`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from abc import ABC, abstractmethod
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from tests.bench.consul import web_server
from tests.bench.consul.lookups import addresses_of
from tests.support.api_client import get
from tests.support.netns import Namespace, Network
from tests.support.processes import COMMAND_S, ROOT, TOGETHER_S, Agent, Lab, wait_until

MACHINES = (1, 2, 3, 4, 5)
SERVERS = (1, 2, 3)  # These are Consul's servers, and the seeds of both products.
PROVIDERS = (1, 2, 3, 4)
WORKER = 4  # The machine whose instances change.
CLIENT = 5  # The machine on which clients ask, and on which commands are typed.
API_PORT = 8500
WEB_PORT = 8080
TIMEOUT_S = 2  # The time limit of a check, which is gossipd's default.
EVENT = "ping"
ALIVE = 1  # The status of a live member in the API.
PATH = "PATH=/usr/bin:/bin"


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance of a service, with an HTTP check."""

    name: str
    port: int = WEB_PORT
    address: str = ""  # If this is empty, the instance has the machine's address.
    interval_s: int = 1
    fall: int = 0  # gossipd's setting. Consul always takes an instance out after one failed check.


@dataclass(frozen=True, slots=True)
class WebServer:
    process: subprocess.Popen[bytes]
    log: Path

    def request_times(self) -> list[float]:
        return [float(line) for line in self.log.read_text().split()[1:]]


class Cluster(ABC):
    """A cluster that is not running yet. Its processes and namespaces end with `lab`."""

    kind: ClassVar[str]
    # The arguments of the product's command-line program for each task:
    members_command: ClassVar[Sequence[str]]
    event_command: ClassVar[Sequence[str]]
    exec_command: ClassVar[Sequence[str]]
    drain_command: ClassVar[Sequence[str]]
    undrain_command: ClassVar[Sequence[str]]
    success_pattern: ClassVar[str]
    """Matches the line that `exec_command` prints for a machine on which it has succeeded."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.key = b64encode(os.urandom(32)).decode()
        self.network = lab.keep(Network(map(name_of, MACHINES)))
        self.seeds = [self.machine(number).host for number in SERVERS]
        self.events = lab.directory / "events"
        self.event_script = f"date +%s.%N >>{self.events}"
        for number in MACHINES:
            self.serve(number, WEB_PORT)

    @abstractmethod
    def command(self, number: int) -> list[str]:
        """Return the start of a command line for the product's command-line program on a machine."""

    @abstractmethod
    def _write_settings(self, number: int, instances: Sequence[Instance]) -> None:
        """Write all settings of a machine, with exactly these instances."""

    def machine(self, number: int) -> Namespace:
        return self.network[name_of(number)]

    def agent(self, number: int) -> Agent:
        return self.lab.agents[name_of(number)]

    def hosts(self, *numbers: int) -> set[str]:
        return {self.machine(number).host for number in numbers}

    def state_directory(self, number: int) -> Path:
        return self.lab.directory / f"{name_of(number)}.state"

    # Starting and stopping

    def renew(self) -> None:
        """Start all agents anew, without any state and with only the service `web`."""
        self.kill(*MACHINES)
        for number in MACHINES:
            shutil.rmtree(self.state_directory(number), ignore_errors=True)
            self.state_directory(number).mkdir(mode=0o700)
            self.write(number, [])
        self.launch()

    def launch(self) -> None:
        for number in MACHINES:
            self.agent(number).launch()

    def kill(self, *numbers: int) -> None:
        for number in numbers:
            self.agent(number).kill()

    def wait_until_healthy(self) -> None:
        wait_until(
            self._is_healthy, lambda: f"{self.kind} is healthy:\n{self.agent(CLIENT).log_tail()}", within_s=TOGETHER_S
        )

    def _is_healthy(self) -> bool:
        statuses = [member["Status"] for member in self.read("agent/members") or ()]
        return statuses == [ALIVE] * len(MACHINES) and self.look_up("web") == self.hosts(*PROVIDERS)

    # Services

    def serve(self, number: int, *ports: int) -> WebServer:
        """Start a process that responds to checks on these ports of a machine. Consul has several from 8300 to 8600."""
        name = f"{name_of(number)}-port{ports[0]}"
        with self.machine(number).inside():
            process = self.lab.spawn(name, [sys.executable, "-IS", web_server.__file__, *map(str, ports)])
        log = self.lab.directory / f"{name}.log"
        wait_until(lambda: log.read_text().startswith(web_server.READY), lambda: f"{name} listens:\n{log.read_text()}")
        return WebServer(process, log)

    def write(self, number: int, instances: Sequence[Instance]) -> None:
        """Put these instances into a machine's settings, beside that of `web`. The agent is not reloaded."""
        self._write_settings(number, [Instance("web"), *instances] if number in PROVIDERS else instances)

    def define(self, number: int, instances: Sequence[Instance]) -> None:
        """Give a machine these instances, beside that of `web`."""
        self.write(number, instances)
        self.run(number, ["reload"])

    # Clients

    def run(self, number: int, words: Sequence[str]) -> None:
        """Run the product's command-line program on a machine. It must succeed."""
        with self.machine(number).inside():
            done = subprocess.run(
                [*self.command(number), *words],
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=COMMAND_S,
            )
        assert done.returncode == 0, f"{self.kind}: {' '.join(words)} failed:\n{done.stdout}{done.stderr}"

    def read(self, route: str) -> Any:
        """Return CLIENT's answer for /v1/ROUTE, or None if it has none."""
        with self.machine(CLIENT).inside():
            status, body = get(API_PORT, f"/v1/{route}")
        return json.loads(body) if status == 200 else None

    def look_up(self, service: str, number: int = CLIENT) -> set[str]:
        """Return the addresses of a service in a machine's DNS."""
        return addresses_of(self.machine(number), service)

    def wait_for_addresses(self, service: str, count: int, number: int = CLIENT) -> None:
        wait_until(lambda: len(self.look_up(service, number)) == count, f"{self.kind} has {count} of {service}")


def name_of(number: int) -> str:
    return f"m{number}"
