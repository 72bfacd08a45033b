"""A real daemon in a fleet of realistic size: long names, eight tags each, services, old crashes and fresh incidents.

    with Fleet(300) as fleet:
        names = fleet.fail_rack(ago_s=120)
        status, out, err = fleet.ctl("status")
        screen = fleet.on_terminal("members", columns=80)

`python -m tests.support.fleet --members 300` prints the lines that point a shell at such a fleet, and runs until it is
interrupted. One process plays all other members (fleet_stand_in.py), and a script replaces journalctl.
"""

from __future__ import annotations

import argparse
import base64
import json
import multiprocessing
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterable
from contextlib import ExitStack, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from gossipd.core.events import MEMBER_FAILED, MEMBER_JOIN
from gossipd.core.swim.causes import CAUSE_TEXT, Cause, describe_refusal
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Dead
from gossipd.daemon.log import member_events
from tests.support.fleet_stand_in import ZONES, Condition, FleetStandIn, Machine, uptime_of
from tests.support.processes import COMMAND_S, GOSSIP_PORT, GOSSIPCTL, ROOT, Agent, Gossipd, Lab, reserve, wait_until
from tests.support.terminal import Screen, run_on_terminal

HOUR_S = 3600.0
OLD_CRASH_AGES_S = tuple(hours * HOUR_S for hours in (22.5, 19.2, 14.7, 9.4, 6.1, 3.6, 2.2))
"""The daemon would reap a member after a day."""
FOUNDED_AGO_S = 72 * HOUR_S
INCIDENT_RACK = 7
"""Every fleet has the rack r7. All its members are healthy until it fails."""
SHORT_LIVED_RACK = 200
"""The addresses of short-lived machines begin with this third byte. Their tags name the ordinary racks."""
NETWORKS = range(20, 60)
"""Each fleet has 127.N.0.0/16 to itself, for one of these N."""
ROLES = {
    "web": ("c6i.xlarge", {"service:web": "8080"}),
    "api": ("m6i.2xlarge", {"service:api": "9000", "service:metrics": "9100"}),
    "worker": ("c6a.4xlarge", {}),
    "cache": ("r6g.large", {"service:redis": "6379"}),
    "db": ("r6i.4xlarge", {"service:postgres": "5432"}),
}
SERVICE_FAULTS = ("down:http-503", "drained", "down:refused", "down:timeout")
MARKUP_NAMES = ("<img src=x onerror=alert(1)>", "</script><b>\"bold\" & 'co'</b>")
MARKUP_TAGS = {"<i>note</i>": "<script>alert(2)</script>", "service:web": "8080:down:<b>x</b>"}


def plan_machines(count: int, network: int) -> list[Machine]:
    """Return `count` healthy machines, in racks of 25, or of 3 in a small fleet. Only the addresses vary by call."""
    rng = Random(count)
    rack_size = 25 if count >= 100 else 3
    racks = -(-count // rack_size)
    first_rack = max(1, INCIDENT_RACK + 1 - racks)
    machines: list[Machine] = []
    for rack in range(first_rack, first_rack + racks):
        slot = rng.randint(4, 140)
        for _ in range(min(rack_size, count - len(machines))):
            slot += rng.choice((1, 1, 1, 2, 4))
            role = list(ROLES)[len(machines) % len(ROLES)]
            machines.append(_machine(network, rack, slot, rack, role, rng))
    return machines


def _machine(network: int, subnet: int, slot: int, rack: int, role: str, rng: Random) -> Machine:
    instance_type, services = ROLES[role]
    tags = {
        "role": role,
        "rack": f"r{rack}",
        "zone": f"eu-central-1{'abc'[rack % ZONES]}",
        "env": "prod",
        "version": rng.choice(("2.14.1", "2.14.1", "2.14.1", "2.13.7")),
        "type": instance_type,
        "id": f"i-0{rng.getrandbits(64):016x}",
        "team": rng.choice(("checkout", "search", "platform")),
    }
    name = f"ip-10-0-{subnet}-{slot}.eu-central-1.compute.internal"
    return Machine(name, f"127.{network}.{subnet}.{slot}", tags | services)


class _Daemon(Gossipd):
    """A daemon that backdates the failures of the members in `ages_file`."""

    @property
    def ages_file(self) -> Path:
        return self.directory / "ages.json"

    def argv(self, join: Iterable[str]) -> list[str]:
        python, _, _, *flags = super().argv(join)
        return [python, "-m", "tests.support.fleet_daemon", str(self.ages_file), *flags]


class Fleet:
    """A context in which `daemon` lists `members` members, including itself and those that have crashed.

    Unless it is `healthy`, seven members have crashed hours ago, and a few service instances are down or drained.
    With `markup`, two live members have HTML in their names, tags and check reasons. Further real agents are created
    in `lab`, with the encryption key `key`, and passed to `start_agents`.
    """

    def __init__(self, members: int = 15, *, healthy: bool = False, markup: bool = False) -> None:
        self._count = members
        self._healthy = healthy
        self._markup = markup
        self._cleanup = ExitStack()
        self.key = base64.b64encode(os.urandom(32)).decode()
        self.machines: dict[str, Machine] = {}  # All members but the daemon, by name.
        self.old_crashes: list[str] = []  # The oldest comes first.

    def __enter__(self) -> Fleet:
        with ExitStack() as cleanup:
            self._network = _claim_network(cleanup)
            self.lab = cleanup.enter_context(Lab())
            own, *others = plan_machines(self._count, self._network)
            self._install_programs()
            self._launch_daemon(own)
            self._start_stand_in(own, cleanup)
            self._found(others)
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *exception: Any) -> None:
        self._cleanup.__exit__(*exception)

    def start_agents(self, *agents: Agent) -> None:
        """Start real agents, and wait until all real agents list them.

        Each joins all that came before it. The stand-in members swallow the gossip that they receive, so an agent could
        otherwise miss a newcomer until it happens to choose a real one for a push/pull.
        """
        earlier = self._running_agents()
        self.lab.start(*agents)
        for agent in agents:
            agent.join(*(peer.gossip for peer in earlier))
            earlier.append(agent)
        self._wait_for([agent.name for agent in earlier], "alive")

    # Commands

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which gossipctl finds the daemon and the journal. The PATH also has gossipctl."""
        return {"GOSSIPCTL_RPC": self.daemon.client_address, "PATH": f"{self._programs}:{os.environ['PATH']}"}

    def ctl(self, *words: str) -> tuple[int, str, str]:
        """Run gossipctl with pipes. Return its exit status, stdout and stderr."""
        done = subprocess.run(
            [*GOSSIPCTL, *words],
            env=os.environ | self.environment,
            cwd=ROOT,
            input="",
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
        return done.returncode, done.stdout, done.stderr

    def on_terminal(self, *words: str, columns: int = 80, rows: int = 24) -> Screen:
        """Run gossipctl on a terminal of this size."""
        return run_on_terminal([*GOSSIPCTL, *words], columns, rows, self.environment)

    # Incidents. Each method returns when the real agents list the result.

    def rack(self, rack: str = f"r{INCIDENT_RACK}") -> list[str]:
        """Return the names of the machines in a rack."""
        return [name for name, machine in self.machines.items() if machine.tags["rack"] == rack]

    def fail_rack(self, rack: str = f"r{INCIDENT_RACK}", *, crash: bool = False, ago_s: float = 0.0) -> list[str]:
        """Let the live machines of a rack fail as in `fail`, and return their names."""
        names = [name for name in self.rack(rack) if self.machines[name].condition is Condition.UP]
        self.fail(names, crash=crash, ago_s=ago_s)
        return names

    def fail(self, names: Collection[str], *, crash: bool = False, ago_s: float = 0.0) -> None:
        """Let machines fall silent, or with `crash` lose their daemon. The failure is dated `ago_s` seconds back."""
        self._fail(dict.fromkeys(names, ago_s), Condition.CRASHED if crash else Condition.SILENT)

    def bring_back(self, names: Collection[str]) -> None:
        """Let failed machines return."""
        machines = [self.machines[name] for name in names]
        self._join([replace(one, condition=Condition.UP, incarnation=one.incarnation + 100) for one in machines], 0.0)

    def add_short_lived(self, count: int = 200, *, ago_s: float = 2 * HOUR_S, over_s: float = HOUR_S) -> list[str]:
        """Let workers join and fall silent, one after another during `over_s` until `ago_s` ago. Return their names."""
        rng = Random(len(self.machines))
        racks = sorted({int(machine.tags["rack"][1:]) for machine in self.machines.values()} - {INCIDENT_RACK})
        numbers = range(len(self.machines), len(self.machines) + count)
        machines = [
            _machine(
                self._network, SHORT_LIVED_RACK + number // 250, 1 + number % 250, rng.choice(racks), "worker", rng
            )
            for number in numbers
        ]
        machines = [replace(machine, tags=machine.tags | {"type": "spot"}) for machine in machines]
        self._join(machines, ago_s + over_s + 600)
        ages = {machine.name: ago_s + over_s * (count - index) / count for index, machine in enumerate(machines, 1)}
        self._fail(ages, Condition.SILENT)
        return list(ages)

    def _join(self, machines: list[Machine], ago_s: float) -> None:
        self._direct(machines, [encode(machine.alive()) for machine in machines])
        names = [machine.name for machine in machines]
        self._wait_for(names, "alive")
        self._record(MEMBER_JOIN, names, ago_s)

    def _fail(self, ages: dict[str, float], condition: Condition) -> None:
        """Put machines into `condition`, and announce their failures as the members that noticed them would."""
        up = [name for name, one in self.machines.items() if one.condition is Condition.UP and name not in ages]
        witnesses = tuple(up[:2])
        why = f"{CAUSE_TEXT[Cause.NO_RESPONSE]} for 4.1 s, suspected by {', '.join(witnesses)}"
        if condition is Condition.CRASHED:
            why = describe_refusal(witnesses)
        draft = self.daemon.ages_file.with_suffix(".new")
        draft.write_text(json.dumps(ages))
        draft.replace(self.daemon.ages_file)
        # The higher incarnation overrides any refutation that the stand-in has sent.
        machines = [self.machines[name] for name in ages]
        machines = [replace(one, condition=condition, incarnation=one.incarnation + 100) for one in machines]
        self._direct(machines, [encode(Dead(one.incarnation, one.name, witnesses[0], why)) for one in machines])
        self._wait_for(ages, "failed")
        for age_s in dict.fromkeys(ages.values()):
            names = [name for name in ages if ages[name] == age_s]
            self._record(MEMBER_FAILED, names, age_s, f"declared dead by {witnesses[0]}: {why}")

    def _direct(self, machines: list[Machine], messages: list[bytes]) -> None:
        self.machines |= {machine.name: machine for machine in machines}
        self._control.send((machines, messages, [(agent.host, GOSSIP_PORT) for agent in self._running_agents()]))
        assert self._control.poll(COMMAND_S), "the stand-in does not respond"
        self._control.recv()

    def _wait_for(self, names: Collection[str], status: str) -> None:
        expected = dict.fromkeys(names, status).items()
        wait_until(
            lambda: all(expected <= agent.statuses().items() for agent in self._running_agents()),
            f"{len(names)} members are {status}",
        )

    def _running_agents(self) -> list[Agent]:
        return [agent for agent in self.lab.agents.values() if agent.running]

    def _record(self, kind: str, names: list[str], ago_s: float, reason: str = "") -> None:
        """Append an event to the journal. As in the daemon's log, only its first members get an entry each."""
        singles = member_events.FAILURE_LINES_MAX if kind == MEMBER_FAILED else member_events.OTHER_LINES_MAX
        entries: list[dict[str, object]] = [
            {"GOSSIPD_MEMBER": name} | ({"GOSSIPD_REASON": reason} if reason else {}) for name in names[:singles]
        ]
        for start in range(singles, len(names), member_events.SUMMARY_FIELDS_MAX):
            entries.append({"GOSSIPD_MEMBER": names[start : start + member_events.SUMMARY_FIELDS_MAX]})
        time_us = int((time.time() - ago_s) * 1e6)
        shared = {"__REALTIME_TIMESTAMP": str(time_us), "_UID": str(os.getuid()), "GOSSIPD_EVENT": kind}
        with self._journal.open("a") as journal:
            journal.writelines(f"{json.dumps(shared | entry)}\n" for entry in entries)

    # Starting

    def _install_programs(self) -> None:
        self._journal = self.lab.directory / "journal.json"
        self._journal.touch()
        self._programs = self.lab.directory / "bin"
        self._programs.mkdir()
        journalctl = [sys.executable, "-IS", str(Path(__file__).with_name("fleet_journal.py")), str(self._journal)]
        gossipctl = ["env", f"PYTHONPATH={ROOT}", GOSSIPCTL[0], "-P", *GOSSIPCTL[1:]]
        for name, argv in (("journalctl", journalctl), ("gossipctl", gossipctl)):
            (self._programs / name).write_text(f'#!/bin/sh\nexec {shlex.join(argv)} "$@"\n')
            (self._programs / name).chmod(0o755)

    def _launch_daemon(self, own: Machine) -> None:
        tags = {key: value for key, value in own.tags.items() if not key.startswith("service:")}
        options = ["--event-handler", f"query:uptime=echo '{uptime_of(own.name)}'"]
        self.daemon = _Daemon(
            own.name, own.host, self.lab.directory, nullcontext, tags=tags, key=self.key, options=options
        )
        self.lab.agents[own.name] = self.daemon
        self.daemon.socket = self.lab.directory / "rpc.sock"
        self.daemon.ages_file.write_text("{}")
        self.daemon.launch()

    def _start_stand_in(self, own: Machine, cleanup: ExitStack) -> None:
        self._control, theirs = multiprocessing.Pipe()
        cleanup.enter_context(self._control)
        stand_in = FleetStandIn(base64.b64decode(self.key), own.address, theirs)
        process = multiprocessing.get_context("fork").Process(target=stand_in.serve)
        with theirs:
            process.start()
        cleanup.callback(process.join)
        cleanup.callback(process.kill)

    def _found(self, machines: list[Machine]) -> None:
        """Give the machines their faults, let the daemon join them, and let the old crashes happen."""
        candidates = [machine for machine in machines[1:] if machine.tags["rack"] != f"r{INCIDENT_RACK}"]
        Random(1).shuffle(candidates)
        changed = []
        if self._markup:
            for name in MARKUP_NAMES:
                machine = candidates.pop()
                machines = [other for other in machines if other is not machine]
                changed.append(replace(machine, name=name, tags=machine.tags | MARKUP_TAGS))
        if not self._healthy:
            self.old_crashes = [candidates.pop().name for _ in OLD_CRASH_AGES_S if len(candidates) > 2]
            serving = [machine for machine in candidates if ROLES[machine.tags["role"]][1]]
            for machine, fault in zip(serving, SERVICE_FAULTS[: max(2, self._count // 25)], strict=False):
                tag = next(iter(ROLES[machine.tags["role"]][1]))
                changed.append(replace(machine, tags=machine.tags | {tag: f"{machine.tags[tag]}:{fault}"}))
        self._direct(list({machine.name: machine for machine in machines + changed}.values()), [])
        self.daemon.ready()
        self.daemon.join(f"{machines[0].host}:{GOSSIP_PORT}")
        self._wait_for(self.machines, "alive")
        self._record(MEMBER_JOIN, [self.daemon.name, *self.machines], FOUNDED_AGO_S)
        if self.old_crashes:
            self._fail(dict(zip(self.old_crashes, OLD_CRASH_AGES_S, strict=False)), Condition.CRASHED)


def _claim_network(cleanup: ExitStack) -> int:
    for network in NETWORKS:
        if claim := reserve(f"network/{network}"):
            cleanup.enter_context(claim)
            return network
    raise RuntimeError("too many fleets are running")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.support.fleet", description="Run a fleet until interrupted.")
    parser.add_argument("--members", type=int, default=15)
    parser.add_argument("--healthy", action="store_true", help="no old crashes, failed rack or failing services")
    parser.add_argument("--markup", action="store_true", help="HTML in names, tags and check reasons")
    parser.add_argument("--short-lived", type=int, default=0, metavar="COUNT", help="machines that joined and died")
    parser.add_argument("--crash", action="store_true", help="the rack's daemons crash instead of falling silent")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), Fleet(options.members, healthy=options.healthy, markup=options.markup) as fleet:
        if options.short_lived:
            fleet.add_short_lived(options.short_lived)
        if not options.healthy:
            fleet.fail_rack(crash=options.crash, ago_s=120.0)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        for name, value in fleet.environment.items():
            print(f"export {name}={shlex.quote(value)}")
        print(f"# The daemon has pid {fleet.daemon.pid}.")
        print(f"# To let rack r{INCIDENT_RACK} fail or return: kill -USR1 {os.getpid()}", flush=True)
        while signal.sigwaitinfo([signal.SIGUSR1]):
            if not fleet.fail_rack(crash=options.crash):
                fleet.bring_back(fleet.rack())


if __name__ == "__main__":
    main()
