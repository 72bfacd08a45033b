"""Runs the commands of docs/encryption.md on three nodes, and checks their output and that the nodes stay connected."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess

import pytest

from gossipd.client.blocking import JoinFailed
from tests.support.pages import commands_in, text_of
from tests.support.processes import GOSSIPCTL, ROOT, Agent, Gossipd, Lab, alive, wait_until, wait_until_all_alive

pytestmark = pytest.mark.slow

RESTART = "systemctl restart gossipd"
RELOAD = "systemctl reload gossipd"
CHANGES = (RELOAD, RESTART)
KEY = re.compile(r"[\w+/]{43}=")
FINGERPRINT = re.compile(r"\b[0-9a-f]{16}\b")
WITHIN_S = 60.0


class Machine:
    """A node, and a shell with directories of its own in place of those on the page."""

    def __init__(self, name: str, lab: Lab) -> None:
        home = lab.directory / f"{name}.home"
        self.places = {"/etc/gossipd": str(home / "etc"), "/var/lib/gossipd": str(home / "lib")}
        for place in self.places.values():
            os.makedirs(place)
        (home / "etc/gossipd.toml").touch()  # the package has one
        self.node: Gossipd = lab.gossipd(name, options=["--config", self.places["/etc/gossipd"]])
        self._environment = {**os.environ, "GOSSIPCTL_RPC": self.node.client_address, "PYTHONPATH": str(ROOT)}

    def type(self, command: str) -> str:
        if command == RESTART:
            self.node.signal(signal.SIGTERM)
            self.node.wait_for_exit(WITHIN_S)
            self.start()
            return ""
        command = command.replace(RELOAD, "gossipctl reload >/dev/null")
        for there, here in self.places.items():
            command = command.replace(there, here)
        command = command.replace(" -g _gossipd ", " ")  # that group need not exist here
        shell = f'gossipctl() {{ {shlex.join(GOSSIPCTL)} "$@"; }}\n{command}'
        done = subprocess.run(["sh", "-c", shell], env=self._environment, capture_output=True, text=True, timeout=60)
        assert (done.returncode, done.stderr) == (0, ""), (command, done)
        return done.stdout

    def start(self) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STATE_DIRECTORY", self.places["/var/lib/gossipd"])
            self.node.start()


def shape(output: str) -> str:
    return FINGERPRINT.sub("FINGERPRINT", KEY.sub("KEY", output))


def reached(agent: Agent) -> set[str]:
    with agent.client() as client:
        pings = client.query("_serf_ping")
        return {answer.node for answer in pings}


def follow(section: str, machines: list[Machine]) -> None:
    """Run the commands of a section, and check after each change that all members can still reach each other."""
    made: dict[str, str] = {}  # maps each key on the page to the real one
    agents = [machine.node for machine in machines]
    text = text_of("encryption.md").partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    assert text, section
    for prompt, command, output in commands_in(text):
        for shown, key in made.items():
            command = command.replace(shown, key)
        for machine in machines if prompt == "each" else machines[:1]:
            said = machine.type(command)
            assert shape(said) == shape(output), command
            made |= dict(zip(KEY.findall(output), KEY.findall(said), strict=True))
            if command in CHANGES:
                for agent in agents:
                    wait_until(
                        lambda agent=agent: reached(agent) == alive(agents).keys(),
                        f"{agent} reaches all after {command!r} on {machine.node}",
                        WITHIN_S,
                    )


def test_the_commands_on_the_page_print_what_it_shows(lab):
    machines = [Machine(name, lab) for name in ("web1", "web2", "web3")]
    outsider = lab.gossipd("outsider")
    for machine in machines:
        machine.start()
    for machine in machines[1:]:
        machine.node.join(machines[0].node.gossip)
    wait_until_all_alive(*(machine.node for machine in machines))
    outsider.start()
    follow("From plain to encrypted", machines)
    follow("Change the key", machines)
    with pytest.raises(JoinFailed):
        outsider.join(machines[0].node.gossip)
    follow("Back to plain", machines)
    assert outsider.join(machines[0].node.gossip) == 1
