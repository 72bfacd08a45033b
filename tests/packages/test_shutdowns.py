"""A shutdown takes a machine's instances out before systemd stops their servers, however those were started."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.packages.conftest import installed_layers, wait_until_whole
from tests.packages.test_container_services import wait_for_states
from tests.packages.test_instances import ALERTS
from tests.packages.website import WITHIN_S
from tests.support.booted import BASE, OLDEST, Booted, Machine
from tests.support.processes import wait_until
from tests.support.slow import sized

FOLLOW_S = 5.0  # the time that clients have
# The services use the gossip ports, so that they need no server.
SERVICES = """[[service]]
name = "web"
port = 7946
[[service]]
name = "db"
port = 7946
address = "10.47.0.1"
"""
WITNESS = """trap 'echo >/root/stopped.$1; exit' TERM
rm -f /root/stopped.$1
touch /run/started.$1
sleep 1000 &
wait
"""
# With nofail, a mount is not ordered before local-fs.target or remote-fs.target, and so not before any service.
FSTAB = """/root/disk /srv/disk none bind,nofail
/root/share /srv/share none bind,nofail,_netdev
"""
VOLUMES = ("disk", "share")
UPLOADS = """for _ in $(seq 1000); do
    mktemp -p /srv/disk && mktemp -p /srv/share && touch /run/started.uploads
    sleep 0.2
done
"""
STOPPING_ONCE = """#!/bin/sh
if [ "$1" = is-system-running ] && rm /run/stopping; then echo stopping; else exec /bin/systemctl "$@"; fi
"""
HANG = "[Service]\nType=oneshot\nExecStart=sleep 1000\n[Install]\nWantedBy=multi-user.target\n"
# A container has no device units, so the mount waits for a service that never finishes its start.
ABSENT_DEVICE = "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=sleep 1000\n"
ABSENT_VOLUME = "/root/absent /srv/absent none bind,nofail,x-systemd.requires=absent.service\n"


@pytest.fixture(scope="module", params=sized([BASE], [BASE, OLDEST]), ids=lambda system: system.name)
def whole_network(request, packages) -> Iterator[Booted]:
    with Booted(["lb", "web1"], layers=installed_layers(packages, request.param)) as network:
        lb, web1 = network.machines.values()
        lb.write("/etc/gossipd/alerts.toml", ALERTS)
        web1.write("/etc/gossipd/services.toml", SERVICES)
        web1.write("/root/witness", WITNESS)
        web1.write("/root/uploads", UPLOADS)
        web1.write("/etc/fstab", FSTAB)
        web1.run("mkdir /{root,srv}/{disk,share} && systemctl daemon-reload && systemctl start /srv/disk /srv/share")
        web1.run(lb.run("gossipctl invite").strip().splitlines()[-1])
        yield network


@pytest.fixture
def machines(whole_network: Booted) -> list[Machine]:
    wait_until_whole(whole_network)
    wait_for_states(whole_network.machines["lb"], web="up", db="up")
    return [*whole_network.machines.values()]


def reboot_and_witness(lb: Machine, web1: Machine) -> None:
    """Reboot, and check that a service, a scope and mounts that nothing else orders stop only after their time."""
    web1.run("systemd-run sh /root/witness service")
    web1.run("systemd-run systemd-run --scope sh /root/witness scope")  # Docker and Podman use scopes.
    web1.run("systemd-run sh /root/uploads")
    web1.wait("ls /run/started.{service,scope,uploads}", WITHIN_S)
    began_at = time.time()
    web1.output("systemctl reboot")
    wait_for_states(lb, web="shutdown", db="up")
    wait_until(web1.awaits_boot, "web1 shuts down", WITHIN_S)
    for kind in ("service", "scope"):
        assert (web1.root / f"root/stopped.{kind}").stat().st_mtime > began_at + FOLLOW_S
    for volume in VOLUMES:
        assert any((web1.root / "root" / volume).iterdir())
        hidden_at = [upload.stat().st_mtime for upload in (web1.root / "srv" / volume).iterdir()]
        assert not [at for at in hidden_at if began_at < at < began_at + FOLLOW_S], f"{volume} was unmounted early"


def test_a_reboot_takes_local_instances_out_first_and_they_return_without_an_alert(machines):
    lb, web1 = machines
    reboot_and_witness(lb, web1)
    web1.boot()
    wait_for_states(lb, web="up", db="up")
    lb.run("test ! -s /root/alerts")
    assert "ordering cycle" not in web1.run("journalctl _PID=1")


@pytest.mark.soak
def test_so_does_a_reboot_during_a_boot_that_never_finishes(machines, monkeypatch):
    lb, web1 = machines
    web1.write("/etc/systemd/system/hang.service", HANG)
    web1.run("systemctl enable hang")
    web1.power_off()
    with monkeypatch.context() as patch:
        patch.setattr(web1, "BOOTED_STATES", ("starting",))
        web1.boot()
    wait_for_states(lb, web="up", db="up")
    web1.run("systemctl restart gossipd; systemctl disable hang; systemctl is-system-running | grep starting")
    reboot_and_witness(lb, web1)
    web1.boot()


@pytest.mark.soak
def test_an_absent_volume_neither_delays_the_boot_nor_cancels_the_wait(machines, monkeypatch):
    lb, web1 = machines
    web1.write("/etc/systemd/system/absent.service", ABSENT_DEVICE)
    web1.write("/etc/fstab", FSTAB + ABSENT_VOLUME)
    web1.power_off()
    with monkeypatch.context() as patch:
        patch.setattr(web1, "BOOTED_STATES", ("starting",))
        web1.boot()
    web1.write("/etc/fstab", FSTAB)
    web1.wait("systemctl is-active multi-user.target", WITHIN_S)
    wait_for_states(lb, web="up", db="up")
    web1.run("systemctl list-jobs | grep 'srv-absent.mount *start *waiting'")
    reboot_and_witness(lb, web1)
    web1.boot()


@pytest.mark.soak
def test_the_instances_return_if_the_machine_does_not_go_down_after_all(machines):
    """A stand-in says once that the system is stopping. A late cancel and a soft reboot both leave the marker."""
    lb, web1 = machines
    web1.write("/usr/local/bin/systemctl", STOPPING_ONCE, 0o755)
    web1.run("touch /run/stopping; systemctl stop --no-block gossipd-shutdown")
    wait_for_states(lb, web="shutdown", db="up")
    wait_for_states(lb, web="up", db="up")
    web1.run("rm /usr/local/bin/systemctl")

    web1.run("systemctl stop gossipd-shutdown && touch /run/gossipd.shutdown")
    wait_for_states(lb, web="shutdown", db="up")
    assert "systemctl restart gossipd" in web1.output("gossipctl status")
    web1.run("systemctl restart gossipd")
    wait_for_states(lb, web="up", db="up")


@pytest.mark.soak
def test_nothing_waits_if_no_instance_is_up_or_only_the_daemon_stops(machines):
    lb, web1 = machines
    drop_ins = "/run/systemd/system/gossipd-shutdown.service.d"
    wait = "[Service]\nEnvironment=DRAIN_SECONDS=1000\nTimeoutStopSec=infinity\n"
    for machine in machines:
        machine.run(f"mkdir {drop_ins} && echo '{wait}' >{drop_ins}/wait.conf && systemctl daemon-reload")
    web1.run("systemctl restart gossipd && systemctl stop gossipd && systemctl start gossipd")
    web1.run("test ! -e /run/gossipd.shutdown && gossipctl drain --wait 0")
    for machine in (web1, lb):
        machine.power_off()
        machine.boot()
    web1.run("gossipctl undrain")
