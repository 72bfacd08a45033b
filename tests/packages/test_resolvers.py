"""The recipes of the guides for resolvers and for HAProxy, with the real programs."""

from __future__ import annotations

import re
import time
from base64 import b64encode
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest

from tests.bench.stand_in import StandIn
from tests.packages.conftest import INSTALL, invocation, share_key
from tests.support.paths import ROOT
from tests.support.processes import wait_until
from tests.support.slow import sized

WITHIN_S = 30.0
KEY = bytes(32)
MANUAL = dict(re.findall(r"^# (/etc/\S+)\n(.*?)^```", (ROOT / "docs/dns.md").read_text(), re.M | re.S))
# The machine is an instance too, which is the one that glibc prefers.
NODE = f"""node.tags."service:web" = "8080"
network.bind = "127.0.0.1"
encryption.key = "{b64encode(KEY).decode()}"
"""
# This is the site's own name server.
UPSTREAM = (
    "systemd-run dnsmasq -k --conf-file=/dev/null --pid-file --no-resolv --bind-interfaces --port 5300 --local=/#/ "
    "--host-record=db.internal,192.0.2.1 --host-record=db.example,192.0.2.2"
)
UNBOUND_OUTAGE_S = 95
INSTALL_RESOLVED = "dpkg -i /root/systemd-resolved_*.deb"
ENABLE_RESOLVED = "systemctl restart systemd-resolved && systemctl enable --now gossipd-resolved"
OWN_UNIT = "/etc/systemd/system/gossipd-resolved.service"
# This application prints the result of each lookup, and needs a second to stop.
SHOP = """import signal, socket, time
signal.signal(signal.SIGTERM, lambda *_: signal.alarm(1))
for _ in range(10000):
    try:
        print(socket.getaddrinfo("db.service.internal", 5432)[0][4][0], flush=True)
    except OSError as error:
        print(error, flush=True)
    time.sleep(0.02)
"""
SHOP_UNIT = """[Service]
ExecStart=python3 -IS /root/shop.py
SuccessExitStatus=SIGALRM
StandardOutput=append:/root/lookups
[Install]
WantedBy=multi-user.target
"""
# The machine loses its address at shutdown, and gets it back late in the next boot, as with slow DHCP.
LATE_NETWORK_UNITS = {
    "release": """[Unit]
Before=gossipd.service
[Service]
RemainAfterExit=yes
ExecStop=ip address delete 10.47.0.1/24 dev eth0
""",
    "lease": """[Unit]
Before=network-online.target
[Service]
Type=oneshot
ExecStart=sleep 5
ExecStart=ip address add 10.47.0.1/24 dev eth0
[Install]
WantedBy=network-online.target
""",
}


@pytest.fixture
def machine(boot, installed):
    [machine] = boot("lb", layers=installed)
    machine.run(UPSTREAM)
    machine.write("/etc/gossipd/node.toml", NODE)
    machine.write("/etc/nginx/sites-available/default", r'server { listen 8080; return 200 "$server_addr\n"; }')
    machine.run("rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf")
    copy_from_manual(machine, "/etc/gossipd/dns.toml")
    machine.run("systemctl enable --now gossipd nginx")
    return machine


def copy_from_manual(machine, path):
    machine.write(path, MANUAL[path])


@contextmanager
def joined(machine, cluster):
    with ExitStack() as stack:
        with machine.host.inside():
            stack.enter_context(cluster.running())
        with machine.client() as client:
            client.join([cluster.seed])
        yield


@contextmanager
def instances(machine, count):
    """Give the service web this many instances, which are all served by the machine's nginx."""
    with joined(machine, StandIn(count - 1, KEY, {"service:web": "8080"})):
        machine.wait(f"test $(dig +short +tcp -p 8600 @127.0.0.1 web.service.internal SRV | wc -l) = {count}", WITHIN_S)
        yield


def requests(machine, count=150):
    return Counter(machine.run(f"for i in $(seq {count}); do curl -sS web.service.internal:8080; done").splitlines())


def assert_curl_uses_all_instances(machine):
    served = requests(machine)
    assert len(served) == 6 and all(address.startswith("127.") for address in served) and max(served.values()) < 75


def resolve(machine, name):
    return machine.run(f"getent ahostsv4 {name}").split()[0]


def test_dnsmasq_spreads_requests_and_keeps_other_names_working(machine):
    copy_from_manual(machine, "/etc/dnsmasq.d/gossipd.conf")
    machine.write("/etc/dnsmasq.d/site.conf", "no-resolv\nserver=127.0.0.1#5300\nserver=/consul/127.0.0.1#8600\n")
    machine.run("systemctl restart dnsmasq")
    with instances(machine, 6):
        assert_curl_uses_all_instances(machine)
        assert resolve(machine, "db.internal") == "192.0.2.1"

        machine.run("sed -i /addresses_max/d /etc/gossipd/dns.toml; systemctl restart gossipd")
        machine.wait("test $(dig +short web.service.internal | wc -l) = 6", WITHIN_S)
        assert requests(machine, 20) == {"127.0.0.1": 20}

        machine.run("""echo 'domain = "consul"' >>/etc/gossipd/dns.toml; systemctl restart gossipd""")
        machine.run("echo search service.consul node.consul consul example >>/etc/resolv.conf")
        assert (resolve(machine, "lb.node"), resolve(machine, "db")) == ("127.0.0.1", "192.0.2.2")


def test_unbound_resolves_names_right_after_a_long_stop_of_gossipd(machine):
    copy_from_manual(machine, "/etc/unbound/unbound.conf.d/gossipd.conf")
    site = 'forward-zone:\n  name: "."\n  forward-addr: 127.0.0.1@5300\n'
    machine.write("/etc/unbound/unbound.conf.d/site.conf", site)
    machine.run("systemctl restart unbound")
    assert (resolve(machine, "web.service.internal"), resolve(machine, "db.internal")) == ("127.0.0.1", "192.0.2.1")
    machine.run("systemctl stop gossipd")
    machine.output(f"timeout {UNBOUND_OUTAGE_S} sh -c 'while sleep 1; do dig +time=1 web.service.internal; done'")
    machine.run("systemctl start gossipd")
    assert resolve(machine, "lb.node.internal") == "127.0.0.1"
    machine.wait("getent ahostsv4 web.service.internal", 15.0)  # unbound caches a failure for 5 s.


def test_systemd_resolved_sends_only_the_two_zones_to_gossipd(machine):
    machine.write("/etc/systemd/resolved.conf.d/site.conf", "[Resolve]\nDNS=127.0.0.1:5300\n")
    machine.run(f"{INSTALL_RESOLVED} && {ENABLE_RESOLVED}")
    started = invocation(machine, "gossipd-resolved")
    machine.run("systemctl restart systemd-resolved")
    assert resolve(machine, "lb.node.internal") == "127.0.0.1"
    assert invocation(machine, "gossipd-resolved") == started
    with instances(machine, 6):
        assert_curl_uses_all_instances(machine)

    def queued_bytes():
        return int(machine.run("ss -Huln sport = 8600").split()[1])

    machine.run("systemctl kill -s STOP gossipd")
    assert (resolve(machine, "db.internal"), resolve(machine, "db.example")) == ("192.0.2.1", "192.0.2.2")
    machine.run("! getent hosts unknown.example 192.0.2.9")
    assert queued_bytes() == 0
    machine.output("dig +time=1 +tries=1 web.service.internal")
    assert queued_bytes() > 0


@pytest.mark.parametrize("resolver", ["systemd-resolved", *sized([], ["dnsmasq", "unbound"])])
def test_an_application_loses_no_lookup_through_reboots_and_a_restart_of_gossipd(boot, installed, resolver):
    app, db = boot("app", "db", layers=installed)
    share_key(app, db)
    db.write("/etc/gossipd/node.toml", 'node.tags."service:db" = "5432"')
    db.run("systemctl enable --now gossipd")
    copy_from_manual(app, "/etc/gossipd/dns.toml")
    app.run("systemctl enable --now gossipd && gossipctl join 10.47.0.2")
    app.run("rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf")
    if resolver == "systemd-resolved":
        app.run(f"{INSTALL_RESOLVED} && {ENABLE_RESOLVED}")
    else:
        # systemd-nspawn replaces this file at each boot.
        app.write("/etc/tmpfiles.d/resolv.conf", "f+ /etc/resolv.conf - - - - nameserver 127.0.0.1\n")
        [recipe] = (path for path in MANUAL if resolver in path)
        copy_from_manual(app, recipe)
        app.run(f"systemctl enable --now {resolver}")
    app.write("/root/shop.py", SHOP)
    app.write("/etc/systemd/system/shop.service", SHOP_UNIT)
    copy_from_manual(app, "/etc/systemd/system/shop.service.d/override.conf")
    for name, unit in LATE_NETWORK_UNITS.items():
        app.write(f"/etc/systemd/system/{name}.service", unit)

    def lookups():
        return Counter((app.root / "root/lookups").read_text().splitlines())

    def assert_no_lookup_is_lost():
        before = lookups().total()
        wait_until(lambda: lookups().total() > before + 20, "the application resolves names", WITHIN_S)
        assert set(lookups()) == {"10.47.0.2"}, lookups()

    app.write("/root/lookups", "")
    app.run("systemctl enable --now shop && systemctl restart gossipd")
    assert_no_lookup_is_lost()
    for preparation in ("true", "systemctl start release && systemctl enable lease"):
        app.run(preparation)
        app.output("systemctl reboot")
        wait_until(app.awaits_boot, "the machine shuts down", WITHIN_S)
        app.boot()
        assert_no_lookup_is_lost()
    assert "ordering cycle" not in app.run("journalctl")


def test_the_packages_manage_their_unit_for_systemd_resolved_but_not_a_copy(machine):
    machine.run(f"{INSTALL_RESOLVED} && ! systemctl is-enabled gossipd-resolved")
    machine.write("/etc/gossipd/dns.toml", '[dns]\nbind = "127.0.0.1:8601"\ndomain = "consul"\n')
    copy_from_manual(machine, f"{OWN_UNIT}.d/override.conf")
    machine.run(f"systemctl restart gossipd && {ENABLE_RESOLVED}")
    started = invocation(machine, "gossipd-resolved")
    machine.run(f"{INSTALL} --reinstall")
    assert invocation(machine, "gossipd-resolved") == started

    machine.run("dpkg --remove gossipd && ! ip link show gossipd")
    machine.run(INSTALL)
    assert resolve(machine, "lb.node.consul") == "127.0.0.1"
    machine.run("dpkg --purge gossipd && ! ls /etc/systemd/system/*.wants/gossipd*")

    machine.copy(ROOT / "systemd/gossipd-resolved.service", "/etc/systemd/system")
    machine.run(ENABLE_RESOLVED)
    started = invocation(machine, "gossipd-resolved")
    machine.run(f"{INSTALL} && dpkg --purge gossipd && systemctl is-enabled gossipd-resolved")
    assert invocation(machine, "gossipd-resolved") == started


@pytest.mark.parametrize("edit", ["", "s/payload_size .*/payload_size 8192/"], ids=["complete", "truncated"])
def test_haproxy_keeps_its_servers_among_300_instances(machine, edit):
    def servers():
        return set(machine.output("curl -s 'localhost/[1-128]'").splitlines())

    machine.run(f"sed '{edit}' /usr/share/doc/gossipd/examples/render/haproxy-dns.cfg >>/etc/haproxy/haproxy.cfg")
    with instances(machine, 300):
        machine.run("systemctl restart haproxy")
        wait_until(lambda: sum(line.startswith("127.") for line in servers()) == 64, "all slots are used", WITHIN_S)
        first = servers()
        for _ in range(5):
            time.sleep(1)  # HAProxy asks twice a second.
            assert servers() == first
        assert "DOWN" not in machine.run("journalctl -u haproxy")


def test_haproxy_always_has_a_server_while_one_instance_replaces_another(machine):
    """The second instance is down, so it is in DNS exactly while the first one is drained."""
    machine.write("/etc/nginx/sites-available/default", "server { listen 8080; listen 8081; return 200 $server_port; }")
    machine.run("cat /usr/share/doc/gossipd/examples/render/haproxy-dns.cfg >>/etc/haproxy/haproxy.cfg")
    with joined(machine, StandIn(1, KEY, {"service:web": "8081:down:stopped"})):
        # HAProxy handles the records in an order of its own, so only one of the two directions may leave a gap.
        for command, port in [
            ("systemctl restart nginx haproxy", 8080),
            ("gossipctl tags set drain=yes", 8081),
            ("gossipctl undrain", 8080),
        ]:
            machine.run(command)
            machine.wait(f"curl -s 'localhost/[1-4]' | grep -x {str(port) * 4}", WITHIN_S)
        log = machine.run("systemctl stop haproxy; journalctl --sync; journalctl -u haproxy")
    assert "removed from SRV record" in log
    assert "no server available" not in log
