"""The kinds of stops on booted machines under load: HAProxy, three web servers, and one database that they all need."""

from __future__ import annotations

import json
import time

import pytest

from tests.packages.website import BY_DNS, STOPPED_S, TEST_RATE, WITHIN_S, Site
from tests.support.booted import Booted
from tests.support.processes import wait_until

SHORT_REBOOT = '[leave]\nreboot_timeout = "3s"\n'
PROXY = """server { listen 80; resolver 127.0.0.1:8600 valid=1s ipv6=off; set $db db.service.internal;
location / { proxy_pass http://$db/$hostname; } }
"""
ALERTS = """[[handler]]
on = ["trouble"]
once = "file"
after = "10s"  # This must exceed the 5 s for which gossipd-drain@ keeps the service down before a shutdown.
user = "root"
run = 'echo "$GOSSIPD_REASON" >>/root/alerts'
"""
FILE = """[[handler]]
on = ["members"]
user = "root"
run = "gossipctl render --service db /etc/gossipd/db.j2 /root/db"
"""


@pytest.fixture(scope="module")
def site(installed):
    with Booted([BY_DNS, "web1", "web2", "web3", "db1"], layers=installed) as network:
        site = Site(network)
        site.db = network.machines["db1"]
        site.db.write("/etc/gossipd/db.toml", '[[service]]\nname = "db"\nport = 80\n')
        site.db.run("systemctl start nginx; " + site.lb.run("gossipctl invite").strip().splitlines()[-1])
        site.lb.write("/etc/gossipd/db.j2", "{% for member in members %}{{ member.name }}\n{% endfor %}")
        site.lb.write("/etc/gossipd/file.toml", FILE)
        for web in site.servers:
            site.db.write(f"/var/www/html/{web.name}", web.name)
            web.write("/etc/nginx/sites-available/default", PROXY)
            web.write("/etc/systemd/system/nginx.service.d/names.conf", "[Unit]\nAfter=gossipd.service\n")
            web.write("/etc/gossipd/dns.toml", '[dns]\nbind = "127.0.0.1"\n')
            web.run("systemctl daemon-reload && systemctl restart gossipd nginx")
        site.set_up_quickly()
        yield site


def stops(observer):
    members = json.loads(observer.run("gossipctl members -o json"))["members"]
    return {member["name"]: member["stop"] for member in members if member["status"] != "alive"}


def begin_reboot(machine):
    machine.output("systemctl reboot")
    wait_until(machine.awaits_boot, f"{machine.name} shuts down", WITHIN_S)


def test_no_request_fails_while_the_daemon_of_the_only_database_is_stopped_and_a_server_reboots(site):
    with site.under_load(rate=TEST_RATE) as loads:
        site.db.run("systemctl stop gossipd && test ! -e /run/gossipd.jobs")
        begin_reboot(site.web1)
        assert stops(site.lb) == {"db1": "daemon", "web1": "reboot"}
        site.web1.boot()
        site.web2.run("systemctl restart gossipd")
        time.sleep(STOPPED_S)
    assert loads[BY_DNS].responses and loads[BY_DNS].failures == []
    assert site.lb.run("cat /root/db") == "db1\n"
    assert "db still gets traffic, but gossipd is stopped" in site.lb.output("gossipctl status")
    assert "db is no longer checked" in site.lb.output("timeout 3 gossipctl events --since 10m")

    site.lb.run("gossipctl force-leave db1")
    site.lb.wait("! grep db1 /root/db", WITHIN_S)
    assert site.addresses("db") == set()
    site.db.run("systemctl start gossipd")
    site.lb.run(f"gossipctl status --wait {WITHIN_S}")
    site.wait_until_balanced()


def test_a_reboot_that_hangs_sends_one_alert_and_a_power_off_sends_none(site):
    """The power-off comes first, so its alert would precede the other one."""
    for machine, settings in (site.lb, ALERTS), (site.db, ALERTS), (site.web1, SHORT_REBOOT), (site.web2, SHORT_REBOOT):
        machine.write("/etc/gossipd/stops.toml", settings)
        machine.run("touch /root/alerts; systemctl reload gossipd")

    def alerts():
        return (site.db.run("cat /root/alerts") + site.lb.run("cat /root/alerts")).splitlines()

    with site.under_load(rate=TEST_RATE) as loads:
        site.web2.power_off()
        begin_reboot(site.web1)
        assert stops(site.lb) == {"web1": "reboot", "web2": "poweroff"}
        wait_until(alerts, "the alert", WITHIN_S)
        site.web1.boot()
        site.web2.boot()
    assert loads[BY_DNS].responses and loads[BY_DNS].failures == []
    wait_until(lambda: len(alerts()) > 1, "the all-clear", WITHIN_S)
    subjects = sorted(line.partition(";")[0] for line in alerts())
    assert subjects == ["All clear: web1 is back", "Trouble: web1: has not returned from a reboot"]
