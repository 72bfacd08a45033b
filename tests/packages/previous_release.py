"""Tests an upgrade from the previous release, and a rollback: `python -m tests.packages.previous_release DIR`.

DIR has the Debian packages of that release, and dist/ the current ones. Four booted machines change their version one
at a time, as docs/install.md says. Meanwhile, two balancers get requests, events flow, an alert is open, and a job and
a signed command are running. Nothing of that may be lost or repeated, and the stored data must stay the same. The alert
handler is edited before each change, without a reload. Before that, a cluster without a key has to stay together
through the same changes, and to admit a new machine.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from tests.packages.conftest import INSTALL, UNENCRYPTED, built_packages, wait_until_whole
from tests.packages.restarts import describe_load
from tests.packages.website import BY_DNS, BY_RENDER, WITHIN_S, Site
from tests.support.booted import Booted, Machine
from tests.support.pages import block_of
from tests.support.processes import wait_until

SETTINGS = """
[[handler]]
on = ["trouble"]
once = "mail"
after = "5s"
user = "root"
run = "cat >>/root/alerts"

[[handler]]
on = ["user:tick"]
user = "root"
run = "cat >>/root/ticks"

[[handler]]
on = ["user:backup"]
once = "backup"
unique = true
timeout = "10m"
user = "root"
run = 'read -r payload; echo $payload >>/root/runs; until test -e /root/end-$payload; do sleep 0.2; done'
"""
DATABASE = '[[service]]\nname = "db"\nport = 5432\nrun = "test -e /var/lib/db-works"\n'
TICKS = "for n in $(seq 9999); do gossipctl event --no-coalesce tick {name}-$n || exit; echo {name}-$n; "
TICKS += "test -e /root/enough && break; sleep 0.5; done"
COPY_BYTES = 3_000_000


class Cluster:
    def __init__(self, network: Booted) -> None:
        self.site = Site(network)
        self.machines = [*self.site.servers, *self.site.balancers]
        self._numbers = count(1)
        self.site.set_up_quickly()
        lb = self.site.lb
        public_key = lb.run("mkdir -p ~/.ssh; cd ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cat *.pub")
        for machine in self.machines:
            machine.write("/root/.ssh/id_ed25519", lb.run("cat ~/.ssh/id_ed25519"), 0o600)
            machine.write("/root/.ssh/id_ed25519.pub", public_key)
            machine.write("/etc/gossipd/signers", public_key)
            machine.write("/etc/gossipd/work.toml", SETTINGS)
            machine.run("cp /usr/share/gossipd/examples/exec.toml /etc/gossipd; touch /root/{alerts,ticks,runs}")
            machine.run(f"gossipctl reload && gossipctl tags set note={machine.name}")
        self.site.web2.write("/etc/gossipd/db.toml", DATABASE)
        self.site.web2.run("touch /var/lib/db-works && gossipctl reload")
        lb.run("gossipctl keys rotate && gossipctl silence add --service web --for 1d --reason 'new disk'")
        lb.run("gossipctl status --wait 1m")

    def lines(self, file: str) -> list[str]:
        """Return the lines that the handlers of all machines have written to a file."""
        return [line for machine in self.machines for line in machine.run(f"cat /root/{file}").splitlines()]

    def stored(self, machine: Machine) -> object:
        """Return what a machine must remember."""
        with machine.client() as client:
            tags = {member.name: (member.status, member.tags.get("note")) for member in client.members()}
            return tags, client.list_keys().keys, [(one.id, one.service, one.reason) for one in client.silences()]

    @contextmanager
    def open_alert(self) -> Iterator[None]:
        """Keep a service down during the block, which must cause one alert, and one all-clear with the same ID."""
        earlier = self.lines("alerts")

        def alerts() -> list[tuple[str, str]]:
            new = [json.loads(line) for line in self.lines("alerts") if line not in earlier]
            return sorted((alert["state"], alert["id"]) for alert in new)

        self.site.web2.run("rm /var/lib/db-works")
        [(_, id)] = wait_until(alerts, "the alert is sent", WITHIN_S)
        yield
        assert alerts() == [("begun", id)], self.lines("alerts")
        self.site.web2.run("touch /var/lib/db-works")
        wait_until(lambda: alerts() == [("begun", id), ("over", id)], lambda: str(self.lines("alerts")), 2 * WITHIN_S)

    @contextmanager
    def events(self, sender: Machine) -> Iterator[None]:
        """Send events during the block, each of which must run once on every machine."""
        name = f"t{next(self._numbers)}"
        sender.run("rm -f /root/enough")
        with sender.start(TICKS.format(name=name)) as process:
            try:
                yield
            finally:
                sender.run("touch /root/enough")
            output, _ = process.communicate(timeout=WITHIN_S)
        assert process.returncode == 0, output
        sent = re.findall(rf"(?m)^{name}-\d+$", output)
        for machine in self.machines:
            machine.wait(f"grep -x {sent[-1]} /root/ticks", WITHIN_S)
            assert sorted(machine.run(f"grep ^{name}- /root/ticks").split()) == sorted(sent), machine.name

    @contextmanager
    def running_job(self) -> Iterator[None]:
        """Let a job run during the block. It must run once and succeed, although its event is sent again."""
        payload = str(next(self._numbers))
        send = f"gossipctl event --no-coalesce backup {payload}"
        self.site.lb.run(send)
        wait_until(lambda: payload in self.lines("runs"), "the job starts", WITHIN_S)
        yield
        for machine in self.machines:
            machine.run(f"touch /root/end-{payload}")
        for machine in self.machines:
            machine.wait("""gossipctl jobs --json | grep '"state": *"succeeded"'""", WITHIN_S)
            machine.run(send)

    @contextmanager
    def running_command(self, sender: Machine, target: Machine) -> Iterator[None]:
        """Let a signed command run during the block, and then cancel it."""
        script = f"sleep {1000 + next(self._numbers)}"
        advice = sender.output(f"gossipctl exec --node {target.name} --timeout 2s -- '{script}; true'")
        cancel = advice.partition("To cancel: ")[2].strip()
        assert cancel, advice
        yield
        assert script in sender.run("gossipctl running")
        target.run(f"pgrep -xf '{script}'")
        assert "cancelled" in sender.run(cancel)
        assert not target.output(f"pgrep -xf '{script}'")

    def switch(self, command: str) -> None:
        """Run the command that changes the version on one machine after another."""
        for machine, other in zip(self.machines, [*self.machines[1:], self.machines[0]], strict=True):
            before = self.stored(machine)
            earlier = version_of(machine)
            edit_alert_handler(machine)
            with self.events(other), self.running_job(), self.running_command(other, machine):
                machine.run(f"set -e; cd /root; {command}", within_s=2 * WITHIN_S)
                machine.wait(
                    f"test $(gossipctl members --status alive | grep -c 10.47) = {len(self.machines)}", WITHIN_S
                )
            assert version_of(machine) != earlier and self.stored(machine) == before
            with self.running_command(machine, other):
                for sender, target in (machine, other), (other, machine):
                    digest = sender.run(f"head -c {COPY_BYTES} /dev/urandom | tee /root/file | sha256sum")
                    sender.run(f"gossipctl copy --node {target.name} /root/file /root/copy")
                    assert target.run("sha256sum </root/copy") == digest
            print(f"{machine.name}: {earlier} to {version_of(machine)}, beside {version_of(other)}", flush=True)
        runs = self.lines("runs")
        assert len(runs) == len(set(runs)), runs


def edit_alert_handler(machine: Machine) -> None:
    machine.run("sed -i 's|>>/root/alerts|& # edited|' /etc/gossipd/work.toml")


def version_of(machine: Machine) -> str:
    """Return the version of the running daemon."""
    return re.findall(r"\b\d+\.\d+\.\d{14}\b", machine.run("gossipctl info"))[0]


def install_previous(machine: Machine) -> None:
    """Install the previous release, and put the packages of both versions into /root/previous and /root/new."""
    machine.write("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
    machine.run(f"{INSTALL} && cd /root && mkdir previous new && mv *.deb previous")
    for package in built_packages():
        machine.copy(package, "/root/new")


def check_unencrypted_cluster(previous: Path, upgrade: str, go_back: str) -> None:
    """Switch a cluster without a key forth and back. web3 first starts with the new version, and generates a key."""
    with Booted(["web1", "web2", "web3"], previous.glob("*gossipd_*.deb")) as network:
        web1, web2, web3 = machines = [*network.machines.values()]
        for machine in machines:
            install_previous(machine)
            machine.write("/etc/gossipd/cluster.toml", 'join.seeds = ["10.47.0.1"]\n')
        for machine in web1, web2:
            machine.run("systemctl enable --now gossipd")
        for machine in web1, web2:
            machine.run("gossipctl status --wait 1m --members 2")
            machine.run(f"cd /root; {upgrade} && gossipctl status --wait 1m --members 2")
            machine.run("test ! -e /var/lib/gossipd/keyring")
        web3.run(f"cd /root; {upgrade} && systemctl enable --now gossipd")
        web3.wait("gossipctl status | grep verify_outgoing", WITHIN_S)
        web3.write("/etc/gossipd/encryption.toml", UNENCRYPTED)
        web3.run("systemctl reload gossipd && gossipctl status --wait 2m --members 3")
        for machine in machines:
            machine.run(f"set -e; cd /root; {go_back}", within_s=2 * WITHIN_S)
            wait_until_whole(network)
    print("an unencrypted cluster stays together", flush=True)


def main(previous: Path) -> int:
    go_back = block_of("install.md", "Go back to the previous version", "")
    switches = {
        "the upgrade": "apt install ./new/*.deb",
        "the rollback": go_back.replace("gossipctl status --wait 1m", ""),  # The open alert would make that fail.
    }
    check_unencrypted_cluster(previous, switches["the upgrade"], go_back)
    has_failures = False
    with Booted([BY_DNS, "web1", "web2", BY_RENDER], previous.glob("*gossipd_*.deb")) as network:
        for machine in network.machines.values():
            install_previous(machine)
        cluster = Cluster(network)
        for title, command in switches.items():
            with cluster.site.under_load() as loads, cluster.open_alert():
                cluster.switch(command)
            wait_until_whole(network)
            cluster.site.lb.run("gossipctl status --wait 1m")
            if title == "the upgrade":
                for machine in cluster.machines:
                    edit_alert_handler(machine)
                    machine.run("gossipctl alert test")
            print(f"failed requests in {title}: {' and '.join(map(describe_load, loads.values()))}", flush=True)
            has_failures |= any(load.failures for load in loads.values())
    return int(has_failures)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])) if len(sys.argv) == 2 else __doc__)
