"""A rolling run waits for a shutdown that lies ahead, which the sandboxed daemon has to find out from systemd."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

import pytest

from tests.packages.conftest import wait_until_whole
from tests.support.booted import RUN_S, Booted
from tests.support.processes import wait_until

SLOW_UNIT = """\
[Unit]
After=gossipd.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/rm -f /root/go
ExecStop=/bin/sh -c 'until test -e /root/go; do sleep 0.2; done'
TimeoutStopSec=2min
"""


@pytest.fixture(scope="module")
def whole_network(installed) -> Iterator[Booted]:
    """Yield lb, web1 and web2, which accept the commands of root on lb."""
    with Booted(["lb", "web1", "web2"], layers=installed) as network:
        lb, *servers = network.machines.values()
        key = lb.run("ssh-keygen -qN '' -C ann -t ed25519 -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
        for machine in network.machines.values():
            machine.write("/etc/gossipd/signers", key)
            machine.run("cp /usr/share/gossipd/examples/exec.toml /etc/gossipd/")
        line = lb.run("gossipctl invite --uses 2").strip().splitlines()[-1]
        for server in servers:
            server.run(line)
        yield network


@pytest.fixture
def network(whole_network: Booted) -> Booted:
    wait_until_whole(whole_network)
    whole_network.machines["web2"].run("rm -f /root/ran")
    return whole_network


def rolling(on_web1: str, wait: str) -> str:
    """Return a command line that runs a command on web1, and then creates /root/ran on web2."""
    script = f"if [ $SERF_SELF_NAME = web1 ]; then {on_web1}; else touch /root/ran; fi"
    return f"gossipctl exec --node web1,web2 --batch 1 --wait {wait} -- {shlex.quote(script)}"


def test_the_next_machine_waits_until_a_scheduled_reboot_is_over(network):
    lb, web1, web2 = network.machines.values()
    with lb.start(rolling("/sbin/shutdown -r +1", "10m")) as run:
        wait_until(lambda: web1.awaits_boot() or run.poll() is not None, "web1 reboots", RUN_S)
        assert run.poll() is None, run.communicate()[0]
        web2.run("test ! -e /root/ran")
        web1.boot()
        output, _ = run.communicate(timeout=RUN_S)
    assert run.returncode == 0 and "for web1: its shutdown is scheduled for " in output, output
    web2.run("test -e /root/ran")


def test_a_member_is_ready_again_when_its_shutdown_is_cancelled(network):
    lb, web1, web2 = network.machines.values()
    try:
        status, output = lb.finish(rolling("/sbin/shutdown -r +10", "2s"))
    finally:
        web1.run("shutdown -c")
    assert status == 4 and "web1 is not back after 2s: its shutdown is scheduled for " in output, output
    web2.run("test ! -e /root/ran")
    lb.run(rolling("true", "2s"))
    web2.run("test -e /root/ran")


def test_a_restart_or_stop_of_the_daemon_is_no_shutdown(network):
    web1 = network.machines["web1"]
    for command in ("restart gossipd", "stop gossipd", "start gossipd"):
        web1.run(f"systemctl {command}")
        web1.wait("systemctl is-active gossipd-shutdown && test ! -e /run/gossipd.shutdown", 20)


def test_a_member_is_not_ready_while_a_slow_unit_keeps_its_daemon_running_during_a_reboot(network):
    lb, web1, web2 = network.machines.values()
    web1.write("/etc/systemd/system/slow.service", SLOW_UNIT)
    web1.run("systemctl daemon-reload && systemctl start slow")
    status, output = lb.finish(rolling("systemctl reboot", "10s"))
    web1.run("touch /root/go")
    wait_until(web1.awaits_boot, f"web1 reboots after: {output}", RUN_S)
    web1.boot()
    assert status == 4 and "web1 is not back after 10s: it is shutting down" in output, output
    web2.run("test ! -e /root/ran")
    wait_until_whole(network)
    lb.run(rolling("true", "1m"))
