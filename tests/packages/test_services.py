"""Services on booted machines: docs/services.md, maintenance without a failed request, and checks in the sandbox.

`make restarts` does more of the same, and measures the delays.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.packages.guides import follow
from tests.packages.website import BY_DNS, TEST_RATE, WITHIN_S, Site
from tests.support.booted import Booted, Machine
from tests.support.processes import wait_until

ENABLE = "systemctl enable --now gossipd-drain@app"
AS_NOBODY = """[[service]]
name = "db"
port = 5432
run = "id -un >>/tmp/checks; test -e /tmp/ready || { echo not ready; exit 3; }"
user = "nobody"
interval = "200ms"
"""


@pytest.fixture(scope="module")
def site(installed) -> Iterator[Site]:
    with Booted([BY_DNS, "web1", "web2"], layers=installed) as network:
        site = Site(network)
        site.set_up()
        yield site


@contextmanager
def no_request_fails(site: Site) -> Iterator[None]:
    with site.under_load(rate=TEST_RATE) as loads:
        yield
    assert loads[BY_DNS].responses and loads[BY_DNS].failures == []


def wait_for_state(observer: Machine, service: str, state: str, reason: str | None = None) -> None:
    """Wait until the only instance of the service has this state and reason."""

    def found() -> list[tuple[str, str | None]]:
        output = observer.output(f"gossipctl services {service} -o json 2>/dev/null")
        return [(one["state"], one["reason"]) for one in json.loads(output)["services"]]

    wait_until(lambda: found() == [(state, reason)], lambda: f"{service}: {found()}", WITHIN_S)


def test_no_request_fails_during_a_stop_and_restarts(site):
    with no_request_fails(site):
        site.stop()
        site.restart([site.web2])


def test_no_request_fails_during_a_reboot(site):
    with no_request_fails(site):
        site.reboot()


def test_no_request_fails_during_a_drain(site):
    with no_request_fails(site):
        site.drain()


def test_no_request_fails_while_gossipd_is_upgraded_or_interrupted(site, newer):
    with no_request_fails(site):
        site.upgrade(newer)
        site.interrupt_balancers(stopped_s=3.0)


def test_requests_fail_if_nginx_crashes_unnoticed_and_gossipd_then_takes_it_out(site):
    """The failures show that the other tests would notice a mistake."""
    pid = site.web1.run("systemctl show -P MainPID gossipd").strip()
    with site.under_load() as loads:
        site.web1.run(f"kill -STOP {pid}; kill -9 $(cat /run/nginx.pid)")
        wait_until(lambda: loads[BY_DNS].failures, "a request fails", WITHIN_S)
        site.web1.run(f"kill -CONT {pid}")
        wait_until(lambda: site.addresses("web") == {site.web2.host.host}, "web1 is out", WITHIN_S)
        site.web1.run("systemctl start nginx")


def test_a_unit_without_its_drain_instance_is_down_and_each_command_says_how_to_enable_it(site):
    web2 = site.web2
    web2.write("/etc/systemd/system/app.service", "[Service]\nExecStart=/bin/sleep 1000\n")
    web2.write("/etc/gossipd/app.toml", '[[service]]\nname = "app"\nport = 80\nunit = "app"\n')
    # gossipd-resume still polls after the restarts of earlier tests, and would start the instance once it is enabled.
    web2.run("systemctl stop gossipd-resume; systemctl start app")
    for preparation in ("true", "systemctl enable gossipd-drain@app"):
        web2.run(preparation)
        assert ENABLE in web2.run("gossipd --check")
        assert ENABLE in web2.run("gossipctl reload")
        web2.run("systemctl reload gossipd")
        web2.wait(f"journalctl -u gossipd -t gossipctl -n 3 | grep -F '{ENABLE}'", WITHIN_S)
        wait_for_state(site.lb, "app", "down", "stopped")
        assert ENABLE in web2.output("gossipctl status")
    web2.run(ENABLE)
    wait_for_state(site.lb, "app", "up")
    assert "gossipd-drain" not in web2.output("gossipd --check; gossipctl reload; gossipctl status")
    web2.run("rm /etc/gossipd/app.toml; systemctl reload gossipd")


def test_a_command_runs_as_its_user_and_an_edit_counts_only_after_a_reload(site):
    web2 = site.web2
    web2.write("/etc/gossipd/db.toml", AS_NOBODY)
    web2.run("systemctl reload gossipd")
    wait_for_state(site.lb, "db", "down", "exit-3")
    assert "not ready" in web2.output("gossipctl status")
    web2.run("touch /tmp/ready")
    wait_for_state(site.lb, "db", "up")
    assert set(web2.run("cat /tmp/checks").split()) == {"nobody"}

    web2.write("/etc/gossipd/db.toml", AS_NOBODY.replace("test -e /tmp/ready", "false"))
    web2.run(": >/tmp/checks")
    web2.wait("test $(wc -l </tmp/checks) -ge 3", WITHIN_S)
    site.lb.run("gossipctl services db | grep -w up")
    web2.run("systemctl reload gossipd")
    wait_for_state(site.lb, "db", "down", "exit-3")
    web2.run("rm /etc/gossipd/db.toml; systemctl reload gossipd")


def test_the_https_page_is_accurate(site):
    follow("https.md", site.machines, ipv6=False)
    assert site.addresses("shop") == {server.host.host for server in site.servers}
