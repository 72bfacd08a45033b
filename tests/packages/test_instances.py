"""Several instances on one booted machine, maintained as in docs/services.md, behind HAProxy and Traefik."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path

from tests.packages.guides import follow
from tests.packages.website import TEST_RATE, UNFORGIVING, WITHIN_S
from tests.soak.balancing import REQUEST_TIMEOUT_S, Load, request
from tests.support.pages import block_of
from tests.support.processes import wait_until
from tests.support.require import need_catalog_program

APP = """[Service]
RuntimeDirectory=app%i
ExecStart=/bin/sh -c 'cd /run/app%i; printf %i >index.html; sleep 1; exec python3 -m http.server 808%i 2>/dev/null'
[Install]
WantedBy=multi-user.target
"""
ALERTS = '[[handler]]\non = ["trouble"]\nuser = "root"\nrun = "printenv GOSSIPD_REASON >>/root/alerts"\n'
RECIPES = "/usr/share/doc/gossipd/examples/render"
ROUTE_ALL = "exposedByDefault: true\n    defaultRule: PathPrefix(`/`)"


def set_up_balancers(by_dns, by_file, traefik):
    by_dns.run(
        f"cp {RECIPES}/haproxy-dns.toml /etc/gossipd/ && "
        f"sed s/_web/_app/ {RECIPES}/haproxy-dns.cfg >>/etc/haproxy/haproxy.cfg && "
        f"{UNFORGIVING} /etc/haproxy/haproxy.cfg && systemctl restart gossipd haproxy"
    )
    by_file.write("/etc/gossipd/alerts.toml", ALERTS)
    by_file.run(
        f"cp {RECIPES}/haproxy.* /etc/gossipd/ && sed -i 's/--service web/--service app/' /etc/gossipd/haproxy.toml && "
        f"{UNFORGIVING} /etc/gossipd/haproxy.j2 && systemctl start haproxy && systemctl reload gossipd"
    )
    settings = block_of("traefik.md", "Start Traefik", "yaml")
    traefik.write("/etc/traefik/traefik.yml", settings.replace("exposedByDefault: false", ROUTE_ALL))
    traefik.write("/etc/gossipd/api.toml", "[api]\n")
    traefik.copy(Path(need_catalog_program("traefik", "the test of several instances")), "/root")
    traefik.run("systemctl restart gossipd && chmod +x /root/traefik && systemd-run /root/traefik")


def wait_for_servers(balancers, names):
    def servers(balancer):
        with balancer.host.inside(), suppress(OSError, HTTPException):
            return {request(balancer.host.host, REQUEST_TIMEOUT_S) for _ in range(6)}

    wait_until(lambda: all(servers(one) == names for one in balancers), lambda: [*map(servers, balancers)], WITHIN_S)


def test_restarts_in_turn_and_a_switch_to_green_lose_no_request_and_send_no_alert(boot, installed):
    web1, *balancers = boot("web1", "lb1", "lb2", "lb3", layers=installed)
    accept = web1.run("gossipctl invite --uses 3").strip().splitlines()[-1]
    for balancer in balancers:
        balancer.run(accept)
    web1.write("/etc/systemd/system/app@.service", APP)
    follow("services.md", {"web1": web1}, ipv6=False, heading="Several instances on one machine")
    set_up_balancers(*balancers)
    wait_for_servers(balancers, {"1", "2"})
    with ExitStack() as stack:
        loads = [stack.enter_context(Load(web1.host, one.host.host, TEST_RATE)) for one in balancers]
        for heading in ("Restart them in turn", "Switch from blue to green"):
            follow("services.md", {"web1": web1}, ipv6=False, heading=heading)
        wait_for_servers(balancers, {"3"})
        wanted = {load: len(load.responses) + 2 * TEST_RATE for load in loads}
        wait_until(lambda: all(len(load.responses) >= wanted[load] for load in loads), "further responses", WITHIN_S)
    assert [load.failures for load in loads] == [[], [], []]
    assert all({name for _, _, name in load.responses} == {"1", "2", "3"} for load in loads)
    # An alert about the maintenance would precede this one.
    web1.write("/etc/gossipd/broken.toml", '[[service]]\nname = "app"\nport = 8084\n')
    web1.run("systemctl reload gossipd")
    alerts = balancers[1].wait("grep . /root/alerts", WITHIN_S)
    assert alerts.splitlines() == ["Trouble: web1: app@8084 is down: connection refused"]
