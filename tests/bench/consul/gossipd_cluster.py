"""Runs gossipd with the parts that the packages have: a state directory, a source directory and the handler service."""

from __future__ import annotations

import compileall
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import tomli_w

from tests.bench.consul.cluster import EVENT, MACHINES, PATH, TIMEOUT_S, Cluster, Instance, name_of
from tests.bench.consul.handler_service import HandlerService
from tests.bench.consul.lookups import DOMAIN
from tests.support.netns import Namespace
from tests.support.processes import ROOT, Gossipd, Lab

EXEC_SETTINGS = ROOT / "packaging/examples/exec.toml"


class Daemon(Gossipd):
    """A daemon with a handler service. Its settings are in `trusted`, a directory that only root can change."""

    def __init__(self, lab: Lab, name: str, machine: Namespace, trusted: Path, state: Path) -> None:
        super().__init__(name, machine.host, lab.directory, machine.inside, options=["--log-level", "error"])
        self.config = trusted / f"{name}.toml"
        self.sources = trusted / f"{name}.sources"
        self.sources.mkdir(mode=0o755)
        self.handlers = lab.keep(HandlerService(machine, self.config, lab.directory / f"{name}-handlers.log"))
        self._state = state

    def argv(self, join: Iterable[str]) -> list[str]:
        environment = [
            f"STATE_DIRECTORY={self._state}",
            f"GOSSIPD_HANDLERS={self.handlers.socket}",
            f"GOSSIPD_SOURCES={self.sources}",
        ]
        return ["env", "-i", PATH, *environment, *super().argv(join)]


class GossipdCluster(Cluster):
    kind = "gossipd"
    members_command = ("members",)
    event_command = ("event", EVENT)
    exec_command = ("exec", "-o", "jsonl", "--", "true")
    drain_command = ("drain", "--wait", "0", "web")
    undrain_command = ("undrain", "web")
    success_pattern = r'"status": ?0'

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        # The packages come with bytecode. A process that compiles its modules starts later, and stays larger.
        compileall.compile_dir(ROOT / "gossipd", quiet=1)
        trusted = Path(lab.keep(TemporaryDirectory(prefix="gossipd-bench-", dir="/run")))
        self._signing_key = trusted / "key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self._signing_key], check=True)
        self.daemons = {
            number: Daemon(lab, name_of(number), self.machine(number), trusted, self.state_directory(number))
            for number in MACHINES
        }
        lab.agents |= {daemon.name: daemon for daemon in self.daemons.values()}

    def command(self, number: int) -> list[str]:
        environment = f"GOSSIPCTL_RPC={self.daemons[number].socket}", f"GOSSIPCTL_KEY={self._signing_key}"
        return ["env", "-i", PATH, *environment, sys.executable, "-IS", str(ROOT / "packaging/bin/gossipctl")]

    def kill(self, *numbers: int) -> None:
        super().kill(*numbers)
        for number in numbers:
            self.daemons[number].handlers.stop()

    def _write_settings(self, number: int, instances: Sequence[Instance]) -> None:
        (exec_handler,) = tomllib.loads(EXEC_SETTINGS.read_text())["handler"]
        settings = {
            "node": {"name": name_of(number)},
            "join": {"seeds": self.seeds},
            "encryption": {"key": self.key},
            "dns": {"bind": "127.0.0.1", "domain": DOMAIN},
            "api": {"bind": "127.0.0.1"},
            "handler": [
                exec_handler | {"signers": f"{self._signing_key}.pub"},
                {"on": [f"user:{EVENT}"], "run": self.event_script},
            ],
            "service": [_definition(instance) for instance in instances],
        }
        config = self.daemons[number].config
        config.touch(mode=0o600)
        config.write_text(tomli_w.dumps(settings))


def _definition(instance: Instance) -> dict[str, Any]:
    return {
        "name": instance.name,
        "port": instance.port,
        "address": instance.address,
        "http": "/",
        "interval": f"{instance.interval_s}s",
        "timeout": f"{TIMEOUT_S}s",
        "fall": instance.fall,
    }
