"""A database behind a host name, as in docs/services.md, with dnsmasq and the packaged sandbox."""

from __future__ import annotations

import time
from shlex import quote

import pytest

from tests.packages.test_instances import ALERTS, RECIPES
from tests.packages.website import WITHIN_S
from tests.support.pages import block_of

NAME = "shop.db.example.com"
FAILOVER_S = 15
MAIL = ALERTS.replace("GOSSIPD_REASON", "GOSSIPD_REASON GOSSIPD_TEXT") + 'after = "5s"\n'


@pytest.mark.alone
def test_clients_follow_a_failover_and_the_database_is_not_confused_with_its_checkers(boot, installed):
    lb, web1, web2, old, new = boot("lb", "web1", "web2", "old", "new", layers=installed)
    checkers = web1, web2

    def fail_over(to):
        old.write("/srv/hosts", f"{to.host.host} {NAME}\n")
        old.run("systemctl kill -s HUP names")
        began_at = time.monotonic()
        dig = "dig -p 8600 @127.0.0.1 +short db.service.internal"
        servers = "grep '^ *server ' /etc/haproxy/haproxy.cfg"
        lb.wait(f'test "$({dig})" = {to.host.host} && {servers} && ! {servers} | grep -vF {to.host.host}', WITHIN_S)
        return time.monotonic() - began_at

    def status_with(words):
        return lb.wait(f's=$(gossipctl status); echo "$s"; echo $s | grep -qF {quote(words)}', WITHIN_S)

    old.write("/srv/hosts", "")
    old.run("systemd-run -u names dnsmasq -k -R -h -H /srv/hosts --local=/example.com/ -z -a " + old.host.host)
    for server in old, new:
        server.run("systemctl stop gossipd; systemd-run -u db python3 -m http.server -b :: 5432")
    lb.write("/etc/gossipd/alerts.toml", f'[dns]\nbind = "127.0.0.1"\n{MAIL}')
    lb.run(f"cp {RECIPES}/haproxy.* /etc/gossipd/ && sed -i 's/--service web/--service db/' /etc/gossipd/haproxy.toml")
    lb.run("systemctl restart gossipd")
    accept = lb.run("gossipctl invite --uses 2").strip().splitlines()[-1]
    for machine in checkers:
        machine.run(f"rm -f /etc/resolv.conf; echo nameserver {old.host.host} >/etc/resolv.conf; {accept}")
        machine.write("/etc/gossipd/db.toml", block_of("services.md", "A database outside the cluster", "toml"))
        machine.run("systemctl reload gossipd")
    status_with(f"cannot resolve {NAME}, so there is no address for db: no such host")
    assert fail_over(old) < FAILOVER_S
    assert fail_over(new) < FAILOVER_S
    status_with("all is well")

    web1.run(f"ip route add unreachable {new.host.host}")
    assert "check the route and the firewalls between web1 and" in status_with("; web2 can reach it")
    web1.run(f"ip route del unreachable {new.host.host}")

    new.run("systemctl stop db")
    advice = f"check the server at {NAME} ({new.host.host})"
    lb.wait(f"grep -F '{advice}' /root/alerts", WITHIN_S)
    assert all(advice in one.output("gossipctl status") for one in (lb, *checkers))
    new.run("systemd-run python3 -m http.server -b :: 5432")
    lb.wait("grep 'All clear: db is available' /root/alerts", WITHIN_S)

    # A member whose name server is gone starts with the addresses that it had.
    old.run("systemctl kill -s STOP names")
    web1.run("systemctl restart gossipd")
    assert lb.run("gossipctl services db").count(" up") == 2

    old.run(f"systemctl start gossipd; {lb.run('gossipctl invite').strip().splitlines()[-1]}")
    for machine in checkers:
        machine.power_fails()
    status_with("2 failed, 1 service not checked")
    lb.wait("grep 'Trouble: db may be unavailable; web1, web2: ' /root/alerts", WITHIN_S)
