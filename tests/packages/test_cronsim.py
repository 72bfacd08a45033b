"""The packages work without cronsim, and the advice for installing it works in the service's sandbox."""

from __future__ import annotations

import pytest

from tests.packages.conftest import INSTALL
from tests.support.booted import OLDEST, Machine
from tests.support.processes import WAIT_S

JOB = '[[job]]\nname = "backup"\nschedule = "30 4 1 1 *"\nuser = "nobody"\nrun = "touch /var/tmp/backup"\n'


def install_cronsim(machine: Machine) -> None:
    """Follow the advice of `gossipd --check` if the machine has a [[job]] and lacks cronsim, as Debian 12 does."""
    if advice := machine.output("gossipd --check").partition("run as root: ")[2]:
        machine.run(f"export PIP_NO_INDEX=1 PIP_FIND_LINKS=/root/wheels; {advice.splitlines()[0]}")


@pytest.mark.soak
def test_a_daemon_starts_without_its_user_and_cronsim_and_recovers_after_the_advice(boot, system):
    (machine,) = boot("a", layers=[system])
    machine.run(f"{INSTALL} && useradd bob")
    machine.write("/etc/gossipd/own.toml", f'rpc.read = ["bob"]\ndns.bind = "10.99.0.1"\n{JOB}')
    machine.run("userdel bob && systemctl start gossipd")
    machine.wait("gossipctl status | grep 'there is no user bob'", WAIT_S)
    machine.wait("gossipctl status | grep 'cannot listen at dns.bind'", WAIT_S)
    if system == OLDEST:
        advice = machine.wait("gossipctl status | grep -o 'apt install .*cronsim)'", WAIT_S)
        machine.run(f"export PIP_NO_INDEX=1 PIP_FIND_LINKS=/root/wheels; {advice}")
    machine.run("useradd bob && ip addr add 10.99.0.1/32 dev lo")
    machine.wait("gossipctl status", WAIT_S)
    machine.run("runuser -u bob gossipctl members")
    machine.run("systemctl restart gossipd && gossipctl status --wait 30s")


def test_a_running_daemon_accepts_a_job_after_the_advice_and_follows_the_machines_zone(boot, system):
    (machine,) = boot("a", layers=[system])
    machine.run(f"{INSTALL} && systemctl start gossipd")
    machine.write("/etc/gossipd/backup.toml", JOB)
    if system == OLDEST:
        assert "backup.toml:3: job.schedule: it needs the Python package cronsim" in machine.output("gossipctl reload")
    install_cronsim(machine)
    assert "job" in machine.run("gossipctl reload")
    machine.run("gossipctl event backup")
    assert machine.wait("stat -c %U /var/tmp/backup", WAIT_S).strip() == "nobody"

    assert "job" not in machine.run("gossipctl reload")
    machine.run("ln -sf ../usr/share/zoneinfo/Asia/Tokyo /etc/localtime")
    assert "job" in machine.run("gossipctl reload")
