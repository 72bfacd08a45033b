"""Containers that remove themselves, with Podman on booted machines: a crash alerts, and a requested end does not."""

from __future__ import annotations

import pytest

from tests.packages import podman
from tests.packages.test_container_services import AT_BOOT, QUADLET, wait_for_states
from tests.packages.test_instances import ALERTS
from tests.packages.website import WITHIN_S

RUN = "podman --remote run -d --rm --replace --name {0} -p 8080 -l gossipd.service={0} shop"
QUADLETS = "/etc/containers/systemd"
CRASH_HANDLER = '[[handler]]\non = ["query:crash"]\nuser = "root"\nrun = "podman exec web busybox touch /crash"\n'


@pytest.fixture
def machines(boot, installed):
    web1, lb = boot("web1", "lb", layers=installed)
    lb.write("/etc/gossipd/alerts.toml", ALERTS)
    web1.write("/etc/gossipd/crash.toml", CRASH_HANDLER)
    lb.run(web1.run("gossipctl invite").strip().splitlines()[-1])
    podman.set_up(web1)
    podman.build(web1, "0", podman.FRAGILE_SERVER)
    web1.run("systemctl enable --now gossipd-containers@podman")
    return web1, lb


def start_quadlets(web1, **rest):
    for name, lines in rest.items():
        web1.write(f"{QUADLETS}/{name}.container", QUADLET.format(name=name, rest=lines))
    web1.run(f"systemctl daemon-reload; systemctl start {' '.join(rest)}")


def suspend_crash_loops(web1, *units):
    """Let the units wait for their next restart for good, unless they have reached their start limit.

    If a unit ends while it starts, systemd kills Podman midway. That leaves a container behind, or damages the storage.
    """
    for unit in units:
        web1.write(f"/etc/systemd/system/{unit}.service.d/wait.conf", "[Service]\nRestartSec=1h\n")
    web1.run("systemctl daemon-reload")
    for unit in units:
        web1.wait(f"systemctl show -P SubState {unit} | grep -xE 'auto-restart|failed'", WITHIN_S)


def test_a_bad_update_of_a_quadlet_alerts_and_ordinary_work_does_not(machines):
    web1, lb = machines
    updated = {"web": "", "always": "[Service]\nRestart=always", "slowly": "[Service]\nRestart=always\nRestartSec=5"}
    start_quadlets(web1, **updated, stopped="", restarted="")
    plain = "stop", "remove", "kill", "restart", "replace"
    web1.run("; ".join(map(RUN.format, plain)))
    wait_for_states(lb, **dict.fromkeys([*updated, "stopped", "restarted", *plain], "up"))

    # An alert about any of these would precede that about the update.
    web1.run("systemctl stop stopped; systemctl restart restarted")
    web1.run(f"podman stop stop; podman rm -f remove; podman kill kill; {RUN.format('replace')}")
    web1.run("podman --remote restart restart")
    web1.run("podman --remote run --rm -p 8080 -l gossipd.service=preview shop busybox sleep 1")
    left = dict.fromkeys(["restarted", "restart", "replace"], "up")
    wait_for_states(lb, **dict.fromkeys(updated, "up"), **left)

    podman.build(web1, "broken", "echo no database; exit 1")
    web1.output(f"systemctl restart {' '.join(updated)}")
    alert = lb.wait("grep . /root/alerts", WITHIN_S + 30).splitlines()[0]
    assert alert.startswith("Trouble: always, slowly, web are unavailable; web1: "), alert
    assert "web (web.service) is down" in lb.output("gossipctl status --json")
    assert "journalctl -eu web.service" in web1.output("gossipctl status --json")
    assert "no database" in web1.run("journalctl -eu web.service")

    # Neither a restart of the programs nor a mistake in the repair ends the outage.
    web1.run("systemctl restart gossipd-containers@podman gossipd")
    suspend_crash_loops(web1, "always", "slowly")
    web1.run("systemctl stop slowly")
    web1.run(f"echo Mistake=1 >>{QUADLETS}/web.container; rm {QUADLETS}/always.container; systemctl daemon-reload")
    wait_for_states(lb, web="exited", **left)
    podman.build(web1, "1")
    start_quadlets(web1, web="")
    wait_for_states(lb, web="up", **left)


@pytest.mark.soak
def test_a_deleted_quadlet_is_not_missing_after_a_boot_and_a_dismissal_ends_all_waiting(machines):
    web1, lb = machines
    start_quadlets(web1, web=AT_BOOT, deleted=AT_BOOT)
    web1.run(RUN.format("plain"))
    wait_for_states(lb, web="up", deleted="up", plain="up")
    with lb.start("gossipctl query crash --node web1 --batch 1 --wait 10m") as rolling_run:
        wait_for_states(lb, web="exited", deleted="up", plain="up")
        web1.wait("gossipctl status | grep 'reset-failed web'", WITHIN_S)  # It is down before it counts as crashed.
        assert rolling_run.poll() is None and web1.run("gossipctl reset-failed web") == "reset: web\n"
        text, _ = rolling_run.communicate(timeout=WITHIN_S)
        assert rolling_run.returncode == 0, text

    web1.run(f"rm {QUADLETS}/deleted.container; sync")
    web1.power_fails()
    web1.boot()
    wait_for_states(lb, web="up", plain="exited")
    lb.wait("grep 'plain is down: it is not running' /root/alerts", WITHIN_S + 30)
    assert web1.run("gossipctl reset-failed") == "reset: plain\n"
    lb.wait("tail -n 1 /root/alerts | grep '^All clear'", WITHIN_S + 30)
