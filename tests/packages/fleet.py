"""The machines of docs/commands.md and deploys.md, and the user who types the commands with a forwarded agent."""

from __future__ import annotations

import re
import shlex
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from gossipd.client.services import list_instances
from gossipd.model.services.tags import ServiceState
from tests.packages.guides import OMITTED
from tests.packages.website import BY_DNS, Site
from tests.support.booted import Booted
from tests.support.pages import BLOCK, text_of

NAMES = [BY_DNS, "web1", "web2", "web3", "laptop"]
USER = "ann"
AGENT = f"/home/{USER}/agent"
SITE_BYTES = 300_000  # The deployed directory has a file of this size, which cannot be compressed.
RUN_S = 300.0  # for one command, which may reboot all servers
POLL_S = 0.1
# The pages show a terminal, which has a transient progress message instead of these lines.
PROGRESS = re.compile(r"^gossipctl: waiting up to .*\n", re.MULTILINE)
COMMAND = re.compile(r"^(\w+[#$]) (.*<<END\n(?:.*\n)*?END|.*)\n((?:(?!\w+[#$] ).*\n)*)", re.MULTILINE)


def commands_under(heading: str) -> list[tuple[str, str, str]]:
    """Return (prompt, command, output) for each command in a section of the page. A prompt looks like "lb$"."""
    pages = text_of("commands.md") + text_of("deploys.md")
    (section,) = re.findall(rf"^#+ {heading}\n(.*?)(?=^#+ |\Z)", pages, re.MULTILINE | re.DOTALL)
    return [found for block in BLOCK.findall(section) for found in COMMAND.findall(block)]


def recipe(heading: str) -> str:
    """Return the only command in a section of the page."""
    ((_, command, _),) = commands_under(heading)
    return command


class Fleet:
    """A web site whose members accept the user's commands. The private key exists only on the laptop.

    `reboots` has the servers that rebooted themselves during the last command, each with the names of the members
    that were out of use at that time: not alive, or with a service that was not up.
    """

    def __init__(self, network: Booted) -> None:
        self.site = Site(network)
        self.laptop = network.machines["laptop"]
        self.reboots: list[tuple[str, set[str]]] = []
        self._login = ""  # the page's ssh command
        for server in self.site.servers:
            server.write("/etc/gossipd/role.toml", '[node]\ntags = { role = "web" }\n')
        self.site.set_up_quickly()
        self._create_user()
        for _, command, output in commands_under("Allow commands"):
            for machine in self.site.machines.values():
                assert machine.run(f"cd /root; {command}") == output
        self.follow("Sign a command")

    def _create_user(self) -> None:
        """Create the user with a key, an empty agent, a login and sudo on the balancer, and a directory to deploy."""
        laptop, lb = self.laptop, self.site.lb
        for machine in (laptop, lb):
            machine.run(f"useradd --create-home --shell /bin/bash {USER}")
            machine.run("mkdir -m 700 ~/.ssh", USER)
        laptop.run(f"ssh-keygen -q -t ed25519 -N '' -C {USER}@laptop -f ~/.ssh/id_ed25519", USER)
        laptop.run(f"systemd-run --uid={USER} -p Type=forking ssh-agent -a {AGENT}")
        public_key = laptop.run("cat ~/.ssh/id_ed25519.pub", USER)
        for machine in self.site.machines.values():
            machine.write(f"/root/{USER}.pub", public_key)
        lb.write(f"/home/{USER}/.ssh/authorized_keys", public_key)
        lb.write(f"/etc/sudoers.d/{USER}", f"{USER} ALL=(ALL:ALL) NOPASSWD: ALL\n", 0o440)
        lb.run(f"echo '{lb.host.host} {lb.name}' >>/etc/hosts; systemctl enable --now ssh")
        lb.run(f"mkdir ~/site; head -c {SITE_BYTES} /dev/urandom >~/site/picture", USER)
        laptop.run(f"echo '{lb.host.host} {lb.name}' >>/etc/hosts")
        laptop.write("/etc/ssh/ssh_known_hosts", f"{lb.name} {lb.run('cat /etc/ssh/ssh_host_ed25519_key.pub')}")

    def follow(self, heading: str) -> None:
        """Type the commands of a section, and compare their output with the page."""
        for prompt, command, output in commands_under(heading):
            if command.startswith("ssh "):
                self._login = command
                continue
            if command == "exit":  # Each command has a login of its own.
                continue
            if prompt.endswith("#"):
                status, actual = 0, self.site.machines[prompt[:-1]].run(command)
            elif prompt == "laptop$":
                status, actual = self._on_laptop(command)
            else:
                status, actual = self.type(command)
            actual = PROGRESS.sub("", actual)
            assert status == (4 if "failed" in output or "stopped" in output else 0), f"{prompt} {command}\n{actual}"
            assert output.strip() == OMITTED or actual == output, f"{prompt} {command}\n{actual}"

    def type(self, command: str) -> tuple[int, str]:
        """Run a command as the user on the balancer, and return its exit status and output."""
        return self._on_laptop(f"{self._login} {shlex.quote(command)}")

    def _on_laptop(self, command: str) -> tuple[int, str]:
        self.reboots = []
        deadline = time.monotonic() + RUN_S
        with self.laptop.start(f"export SSH_AUTH_SOCK={AGENT}; {command}", USER) as process:
            try:
                while time.monotonic() < deadline:
                    with suppress(subprocess.TimeoutExpired):
                        output, _ = process.communicate(timeout=POLL_S)
                        return process.returncode, output
                    for server in self.site.servers:
                        if server.awaits_boot():
                            self.reboots.append((server.name, self.out_of_use()))
                            server.boot()
            finally:
                process.kill()
        raise AssertionError(f"not within {RUN_S:g} s: {command}")

    def upgrade(self, packages: list[Path]) -> None:
        """Upgrade gossipd on all members as the page says, and check that each daemon has restarted."""
        members = self.site.machines.values()
        self.site.lb.run("mkdir ~/debs", USER)
        for package in packages:
            self.site.lb.copy(package, f"/home/{USER}/debs")
        before = {machine: machine.run("systemctl show -P InvocationID gossipd") for machine in members}
        self.follow("Upgrade")
        for machine in members:
            assert machine.run("systemctl show -P InvocationID gossipd") != before[machine]

    def reboot(self) -> None:
        """Reboot the servers as the page says, and check that all others are in use while each one is away."""
        self.follow("Reboot")
        assert self.reboots == [(server.name, {server.name}) for server in self.site.servers]

    def reboot_without_nginx(self) -> None:
        """Start the page's reboot with a shorter wait, and check that it stops at a server whose nginx is disabled."""
        web1 = self.site.web1
        web1.run("systemctl disable nginx")
        status, output = self.type(recipe("Reboot").replace("--wait 10m", "--wait 30s"))
        assert (status, self.reboots, self.out_of_use()) == (4, [("web1", {"web1"})], {"web1"}), output
        web1.run("systemctl enable --now nginx")

    def out_of_use(self) -> set[str]:
        """Return the names of the members that are not alive, or have a service that is not up."""
        with self.site.lb.client() as client:
            members = client.members()
        down = {instance.member for instance in list_instances(members, []) if instance.state != ServiceState.UP}
        return down | {member.name for member in members if member.status != "alive"}
