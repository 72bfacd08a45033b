"""docs/containers.md on booted machines, with Podman, Compose and Traefik."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from tests.packages import podman
from tests.packages.guides import follow
from tests.packages.test_instances import ALERTS
from tests.packages.website import TEST_RATE, WITHIN_S
from tests.soak.balancing import Load
from tests.support.pages import block_of
from tests.support.processes import wait_until
from tests.support.require import need_catalog_program

ROLLOUT = "cd /root; /usr/share/gossipd/examples/compose-rollout podman web"
SITE = "www.example.com"


def test_the_guide_loses_no_request_in_three_redeploys_and_only_a_crash_sends_an_alert(boot, installed):
    web1, lb = boot("web1", "lb", layers=installed)

    def read(heading):
        follow("containers.md", {"web1": web1, "lb": lb}, ipv6=False, heading=heading)

    lb.write("/etc/gossipd/api.toml", f"[api]\n{ALERTS}")
    lb.run(web1.run("gossipctl invite").strip().splitlines()[-1])
    lb.write("/etc/traefik/traefik.yml", block_of("traefik.md", "Start Traefik", "yaml"))
    lb.copy(Path(need_catalog_program("traefik", "the guide to containers")), "/root")
    lb.run("chmod +x /root/traefik && systemd-run /root/traefik")
    podman.set_up(web1)
    podman.build(web1, "0")
    read("Announce a container")
    read("Route to it")
    with Load(lb.host, lb.host.host, TEST_RATE, SITE) as load:
        for version in "123":
            podman.build(web1, version)
            read("Redeploy")
        podman.build(web1, "broken", "echo no database; trap 'exit 0' TERM; busybox sleep 99 & wait")
        status, text = web1.finish(f"{ROLLOUT} --timeout 2 --drain 0")
        assert status == 1 and "no database" in text, text
        web1.run("systemctl restart gossipd-containers@podman podman")
        wanted = len(load.responses) + 2 * TEST_RATE
        wait_until(lambda: len(load.responses) >= wanted, "further responses", WITHIN_S)
    assert load.failures == []
    assert [*dict.fromkeys(page for _, _, page in load.responses)] == [*"0123"]
    assert web1.run("podman ps --all --format '{{.Names}}'").split() == ["shop-web-4"]

    # An alert about the redeploys or the removal would precede that about the crash.
    read("Stop it")
    web1.run("podman --remote run -d --name db -p 5432 -l gossipd.service=db shop busybox false")
    [alert] = lb.wait("grep . /root/alerts", WITHIN_S + 30).splitlines()
    assert alert == "Trouble: db is unavailable; web1: db is down: it is not running; no instance is up"
    web1.run("podman rm -f db; podman --remote run -d --name closed -l gossipd.service=closed shop")
    lb.wait("gossipctl status | grep 'container closed is not announced: it publishes no TCP port'", WITHIN_S)
    lb.wait("gossipctl services 2>&1 | grep 'there are no services'", WITHIN_S)
    assert "Permission denied" in web1.output("cat /run/gossipd-sources/podman.json", user="nobody")
    podman.build(web1, "4", options="--change 'VOLUME /data'")
    status, text = web1.finish(f"cd /root; podman compose create && {ROLLOUT}")
    assert status == 1 and '- "web-data:/data"' in text, text
    web1.run("systemctl stop gossipd-containers@podman && test ! -e /run/gossipd-sources/podman.json")


QUADLET = """[Container]
Image=shop
ContainerName={name}
PublishPort=8080
Label=gossipd.service={name}
CgroupsMode=disabled
{rest}
"""
AT_BOOT = "[Install]\nWantedBy=multi-user.target"
SLOW_STOP = """[Unit]
After=gossipd.service
[Service]
RemainAfterExit=yes
ExecStop=sleep 4
[Install]
WantedBy=multi-user.target
"""


def wait_for_states(machine, **states):
    """Wait until there are only these services, each with this state or, if it is down, this reason."""

    def listed():
        with machine.client() as client:
            return {one.name: one.reason or one.state for one in client.services()}

    wait_until(lambda: listed() == states, listed, WITHIN_S)


def test_only_the_containers_that_a_boot_has_lost_send_an_alert(boot, installed):
    web1, lb = boot("web1", "lb", layers=installed)
    wait_for = partial(wait_for_states, lb)
    lb.write("/etc/gossipd/alerts.toml", ALERTS)
    lb.run(web1.run("gossipctl invite").strip().splitlines()[-1])
    podman.set_up(web1)
    podman.build(web1, "0")
    for name, rest in {"back": AT_BOOT, "lost": "", "retired": ""}.items():
        web1.write(f"/etc/containers/systemd/{name}.container", QUADLET.format(name=name, rest=rest))
    # With this unit, the shutdown has removed Quadlet's containers before it stops the daemon.
    web1.write("/etc/systemd/system/slow.service", SLOW_STOP)
    web1.run("systemctl daemon-reload; systemctl enable --now slow gossipd-containers@podman")
    web1.run("systemctl start back lost retired; podman --remote run -d --rm -p 8080 -l gossipd.service=plain shop")
    wait_for(back="up", lost="up", retired="up", plain="up")
    web1.run("systemctl stop retired")
    wait_for(back="up", lost="up", plain="up")

    web1.output("systemctl reboot")
    wait_until(web1.awaits_boot, "web1 shuts down", 2 * WITHIN_S)
    assert all(name in lb.output("gossipctl status") for name in ("back", "lost", "plain"))
    web1.boot()
    wait_for(back="up", lost="exited", plain="exited")
    assert lb.wait("grep . /root/alerts", WITHIN_S + 30).startswith("Trouble: lost, plain are unavailable; web1: ")
    assert "gossipctl reset-failed lost" in web1.output("gossipctl status")

    assert web1.run("gossipctl reset-failed plain") == "reset: plain\n"
    web1.power_fails()
    web1.boot()
    wait_for(back="up", lost="exited")
    web1.run("systemctl start lost")
    wait_for(back="up", lost="up")
