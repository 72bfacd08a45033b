"""The cluster of one row: three gossipd and a Serf agent, encrypted, each on a machine of its own.

Every machine has a default route to a gateway that drops everything. The daemons listen on all addresses and choose
their own, as they do when installed, and their seeds are g1 and s1.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import tomli_w

from tests.support.netns import Namespace, Network
from tests.support.processes import COMMAND_S, GOSSIP_PORT, GOSSIPCTL, Agent, Gossipd, Lab, Serf
from tests.support.require import need_program

KEY, NEW_KEY = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="
DAEMONS = ("g1", "g2", "g3")
SERF = "s1"
MEMBERS = (*DAEMONS, SERF)
SPARE = "spare"  # a machine without an agent
GATEWAY = "gateway"
RUN_DAEMON = "import runpy; runpy.run_module('gossipd', run_name='__main__')"


def endpoint(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Daemon(Gossipd):
    """A gossipd that runs the code in `checkout`, and takes all its settings from a file."""

    prelude = ""  # Python code that runs first, for faults that a namespace cannot have, such as a wrong clock.

    def __init__(self, name: str, machine: Namespace, directory: Path, checkout: Path) -> None:
        super().__init__(name, machine.host, directory, machine.inside)
        self._in_checkout = ["env", "-C", str(checkout)]  # Python looks for modules in the working directory first.
        self.gossipctl = [*self._in_checkout, *GOSSIPCTL]

    def argv(self, join: Iterable[str]) -> list[str]:
        program = ["-c", f"{self.prelude}\n{RUN_DAEMON}"] if self.prelude else ["-m", "gossipd"]
        return [
            *self._in_checkout,
            f"STATE_DIRECTORY={self.directory}",
            sys.executable,
            *program,
            "--config",
            str(self.config),
        ]

    def ctl(self, *words: str, payload: str = "") -> tuple[int, str, str]:
        done = subprocess.run(
            [*self.gossipctl, *words],
            env={**os.environ, "GOSSIPCTL_RPC": self.client_address},
            input=payload,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
        return done.returncode, done.stdout, done.stderr


class SerfAgent(Serf):
    """A Serf agent on any port, with an IPv4 or IPv6 address."""

    port = GOSSIP_PORT

    @property
    def gossip(self) -> str:
        return endpoint(self.host, self.port)


class Cluster(Network):
    """The machines and their agents, which are not started yet. `agents` is keyed by machine."""

    def __init__(self, lab: Lab, checkout: Path, ipv6: bool = False, port: int = GOSSIP_PORT) -> None:
        super().__init__((*MEMBERS, SPARE, GATEWAY), ipv6)
        lab.keep(self)
        self.lab = lab
        self.port = port
        self.agents: dict[str, Agent] = lab.agents
        # A repeated action does not run while this lock is held, so that no daemon is killed while it is asked.
        self.steady = threading.Lock()
        self._checkout = checkout
        self.limits = lab.keep(ExitStack())  # Closing this lifts the limits of control groups.
        self._iptables = "ip6tables" if ipv6 else "iptables"
        self._paused: set[str] = set()
        self._stop_repeating = threading.Event()
        self._repeater = ThreadPoolExecutor(1)
        self._repeated: Future[None] | None = None
        for name in (*MEMBERS, SPARE):
            self[name].run("ip", "route", "add", "default", "via", self[GATEWAY].host)
        for name in DAEMONS:
            self.configure(name)
        self.configure_serf()

    # Agents

    def configure(
        self,
        machine: str,
        *,
        name: str = "",
        keys: Sequence[str] = (KEY,),
        advertise: str = "",
        handler: Mapping[str, Any] | None = None,
        namespace: Namespace | None = None,
        seeds: Sequence[str] = ("g1", SERF),
        prelude: str = "",
    ) -> None:
        """Replace the daemon of `machine`, which must not be running. The first of `keys` is the one that encrypts.

        The daemon is named after the machine and runs in its namespace, unless `name` or `namespace` is given.
        """
        directory = self._write_keyring(machine, keys).parent
        daemon = Daemon(name or machine, namespace or self[machine], directory, self._checkout)
        daemon.prelude = prelude
        settings = {
            "node": {"name": daemon.name},
            "network": {"bind": endpoint("::", self.port), "advertise": advertise},
            "join": {"seeds": [endpoint(self[seed].host, self.port) for seed in seeds]},
            "rpc": {"socket": str(daemon.socket)},
            "encryption": {"keyring_file": str(directory / "keyring")},
            "snapshot": {"path": str(directory / "snapshot")},
        }
        daemon.config.write_text(tomli_w.dumps({**settings, "handler": [handler]} if handler else settings))
        self.agents[machine] = daemon

    def configure_serf(self, keys: Sequence[str] = (KEY,)) -> None:
        keyring = self._write_keyring(SERF, keys)
        program = need_program("serf", "the causes of troubles")
        machine = self[SERF]
        agent = SerfAgent(SERF, machine.host, keyring.parent, machine.inside, program)
        agent.options = [f"-keyring-file={keyring}"]
        agent.port = self.port
        self.agents[SERF] = agent

    def _write_keyring(self, machine: str, keys: Sequence[str]) -> Path:
        path = self.lab.directory / machine / "keyring"
        path.parent.mkdir(exist_ok=True)
        path.touch(0o600)
        path.write_text(json.dumps(keys))
        return path

    def start(self, *machines: str) -> None:
        """Start these machines' agents one after another, and wait until each replies to requests."""
        for machine in machines:
            self.agents[machine].start()

    def stop(self, *machines: str) -> None:
        for machine in machines:
            self.agents[machine].signal(signal.SIGTERM)
            self.agents[machine].wait_for_exit()

    def restart(self, machine: str, **settings: Any) -> None:
        """Stop a daemon, and start it with `settings`, which are the arguments of `configure`."""
        self.stop(machine)
        self.configure(machine, **settings)
        self.start(machine)

    def pause(self, machine: str) -> None:
        self._paused.add(machine)
        self.agents[machine].pause()

    def resume(self, machine: str) -> None:
        self.agents[machine].resume()
        self._paused.discard(machine)

    def observers(self) -> dict[str, Agent]:
        """Return the daemons that can be asked now, by machine."""
        return {
            machine: agent
            for machine, agent in self.agents.items()
            if isinstance(agent, Daemon) and agent.running and machine not in self._paused
        }

    def gossipctl(self, machine: str, *words: str) -> None:
        """Run a gossipctl command that must succeed."""
        status, _, error = self.agents[machine].ctl(*words)
        assert status == 0, f"gossipctl {' '.join(words)} on {machine}: {error}"

    def gossipctl_in_script(self) -> str:
        """Return the shell command with which a handler runs gossipctl."""
        return shlex.join(["env", "-C", str(self._checkout), *GOSSIPCTL])

    # Faults

    def firewall(self, machine: str, rule: str) -> None:
        """Append a rule, such as "INPUT -p udp -j DROP", to a machine's firewall."""
        self[machine].run(self._iptables, "-A", *rule.split())

    def open_firewalls(self) -> None:
        for machine in MEMBERS:
            self[machine].run(self._iptables, "-F")

    def repeat(self, action: Callable[[], object], interval_s: float) -> None:
        """Call `action` in a thread after every `interval_s`, until `stop_repeating`. A cluster repeats one action."""

        def loop() -> None:
            while not self._stop_repeating.wait(interval_s):
                with self.steady:
                    action()

        self._repeated = self._repeater.submit(loop)

    def stop_repeating(self) -> None:
        """End the repeated action, and raise its exception if it failed."""
        self._stop_repeating.set()
        if self._repeated is not None:
            self._repeated.result()

    def close_repeater(self) -> None:
        """End the thread of the repeated action. The kernel then kills the daemons that it has started."""
        self._stop_repeating.set()
        self._repeater.shutdown()
