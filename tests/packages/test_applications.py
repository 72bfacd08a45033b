"""Services as applications have them: behind a TLS virtual host, activated by a socket, and reloaded during a stop."""

from __future__ import annotations

import pytest

from tests.packages.conftest import invocation
from tests.packages.test_services import wait_for_state
from tests.support.booted import Booted
from tests.support.certificates import Authority

WITHIN_S = 30.0
APP = r"""import socket
listener = socket.socket(fileno=3)
while True:
    with listener.accept()[0] as connection:
        if connection.recv(4096):
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
"""
SITES = """server { listen 443 ssl default_server; ssl_certificate /etc/other.pem; ssl_certificate_key /etc/other.pem; }
server { listen 443 ssl; server_name shop.test; ssl_certificate /etc/shop.pem; ssl_certificate_key /etc/shop.pem;
    location / { proxy_pass http://127.0.0.1:9000; } }
"""
SERVICES = """[[service]]
name = "web"
port = 80
unit = "nginx"
[[service]]
name = "shop"
port = 443
http = "https://shop.test/"
tls_verify = "/etc/ca.pem"
"""
# Each unit with its socket and port. The socket of "off" is disabled.
SOCKETS = [("app", "app", 8001), ("other", r"front\x2ddoor", 8002), ("off", "off", 8003)]


@pytest.fixture(scope="module")
def machine(installed):
    with Booted(["web1"], layers=installed) as network:
        machine = network.machines["web1"]
        authority = Authority()
        files = {
            "app.py": APP,
            "ca.pem": authority.pem,
            "shop.pem": authority.issue("shop.test"),
            "other.pem": authority.issue("other.test"),
            "nginx/conf.d/sites.conf": SITES,
            "gossipd/services.toml": SERVICES,
            "systemd/system/gossipd-drain@.service.d/short.conf": "[Service]\nEnvironment=DRAIN_SECONDS=1\n",
            "systemd/system/gossipd-drain@nginx.service.d/usual.conf": "[Service]\nEnvironment=DRAIN_SECONDS=5\n",
        }
        for unit, socket, port in SOCKETS:
            files[f"gossipd/{unit}.toml"] = f'[[service]]\nname = "{unit}"\nport = {port}\nunit = "{unit}"\n'
            files[f"systemd/system/{unit}.service"] = "[Service]\nExecStart=python3 /etc/app.py\n"
            files[f"systemd/system/{socket}.socket"] = (
                f"[Socket]\nListenStream={port}\nService={unit}.service\n[Install]\nWantedBy=sockets.target\n"
            )
        for path, text in files.items():
            machine.write(f"/etc/{path}", text)
        machine.run(r"systemctl enable gossipd nginx app.socket 'front\x2ddoor.socket'")
        machine.run("for unit in nginx app other off; do systemctl enable gossipd-drain@$unit; done")
        machine.power_off()
        machine.boot()
        yield machine


def wait_for_a_poll(machine):
    """Make the unit "other" exit, and wait for its return. It is the last one that each poll examines."""
    wait_for_state(machine, "other", "up")
    before = invocation(machine, "gossipd-drain@other").strip()
    # A queued connection would restart the unit before its instance stops. The drain ends the checks and any hold-down,
    # and the request waits until earlier connections are accepted.
    machine.run("gossipctl drain other --wait 0; curl -s 127.0.0.1:8002; systemctl kill other")
    machine.wait(f"test $(systemctl show -P InvocationID gossipd-drain@other) != {before}", WITHIN_S)
    machine.wait("systemctl is-active gossipd-drain@other", WITHIN_S)
    machine.run("gossipctl undrain other")


def test_after_a_boot_the_units_come_up_whose_sockets_listen(machine):
    wait_for_state(machine, "app", "up")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active off off.socket").split() == ["inactive"] * 2
    machine.run("systemctl start off.socket")
    wait_for_state(machine, "off", "up")
    machine.wait("test $(systemctl is-active gossipd-resume) = inactive", WITHIN_S)


def test_a_stopped_unit_stays_stopped_until_its_socket_is_started_again(machine):
    wait_for_state(machine, "app", "up")
    machine.run("systemctl stop app; systemctl restart gossipd")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app app.socket").split() == ["inactive", "active"]
    machine.run("systemctl restart app.socket")
    wait_for_state(machine, "app", "up")


def test_a_unit_that_is_stopped_while_it_waits_for_its_restart_stays_stopped(machine):
    wait_for_state(machine, "app", "up")
    machine.write("/etc/systemd/system/app.service.d/restart.conf", "[Service]\nRestart=always\nRestartSec=1h\n")
    machine.run("systemctl daemon-reload; gossipctl drain app --wait 0; systemctl kill app")
    machine.wait("test $(systemctl show -P SubState app) = auto-restart", WITHIN_S)
    machine.run("systemctl stop app")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app") == "inactive\n"
    machine.run("systemctl start app; gossipctl undrain app")


def test_a_unit_that_is_stopped_after_it_has_ended_stays_stopped(machine):
    wait_for_state(machine, "app", "up")
    machine.run("systemctl stop gossipd-resume; gossipctl drain app --wait 0")
    machine.run("systemctl mask --runtime gossipd-resume; systemctl kill app")
    machine.wait("test $(systemctl is-active gossipd-drain@app) = inactive", WITHIN_S)
    machine.run("systemctl stop app; systemctl unmask --runtime gossipd-resume")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app") == "inactive\n"
    machine.run("systemctl start app; gossipctl undrain app")


def test_a_unit_is_started_neither_after_a_crash_nor_beside_a_conflicting_one(machine):
    wait_for_state(machine, "app", "up")
    machine.run("systemctl revert app; gossipctl drain app --wait 0; systemctl kill -s KILL app")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app") == "failed\n"
    machine.run("systemctl stop app; systemctl reset-failed app")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app") == "inactive\n"
    machine.run("systemd-run --unit rival -p Conflicts=app.service sleep 1000; systemctl restart app.socket")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app rival").split() == ["inactive", "active"]
    machine.run("systemctl start app; gossipctl undrain app")


def test_a_drain_instance_that_is_stopped_on_its_own_stays_stopped(machine):
    wait_for_state(machine, "app", "up")
    machine.run("systemctl stop gossipd-drain@app")
    wait_for_a_poll(machine)
    assert machine.output("systemctl is-active app gossipd-drain@app").split() == ["active", "inactive"]
    machine.run("systemctl start gossipd-drain@app")


@pytest.mark.alone
@pytest.mark.parametrize("cancel", ["reload nginx", "cancel $(sleep 2; systemctl show -P Job nginx)"])
def test_after_a_cancelled_stop_the_instance_is_up_again(machine, cancel):
    wait_for_state(machine, "web", "up")
    before = invocation(machine, "nginx")
    machine.run(f"systemctl stop --no-block nginx && systemctl {cancel}")
    wait_for_state(machine, "web", "down", "stopped")
    wait_for_state(machine, "web", "up")
    assert invocation(machine, "nginx") == before


@pytest.mark.alone
def test_the_recipe_does_not_cancel_a_stop(machine):
    machine.run("cp /usr/share/doc/gossipd/examples/render/nginx.* /etc/gossipd; systemctl reload gossipd")
    machine.wait("grep 10.47 /etc/nginx/conf.d/members.conf && ! pgrep -f 'gossipctl [r]ender'", WITHIN_S)
    with machine.start("systemctl stop nginx") as stop:
        machine.wait("test -e /run/gossipd-units/nginx/planned", WITHIN_S)
        machine.run("echo '# changed' >>/etc/gossipd/nginx.j2; systemctl reload gossipd")
        assert stop.wait(WITHIN_S) == 0
    machine.wait("! pgrep -f 'gossipctl [r]ender' && grep changed /etc/nginx/conf.d/members.conf", WITHIN_S)
    assert machine.output("systemctl is-active nginx") == "inactive\n"
    assert "not updated" not in machine.run("journalctl -u gossipd")
    machine.run("rm /etc/gossipd/nginx.*; systemctl reload gossipd; systemctl start nginx")


def test_the_crash_of_an_application_behind_a_tls_virtual_host_is_noticed(machine):
    machine.run("systemd-run --unit shop python3 -m http.server --bind 127.0.0.1 --directory /mnt 9000")
    wait_for_state(machine, "shop", "up")
    machine.run("systemctl kill -s KILL shop")
    wait_for_state(machine, "shop", "down", "http-502")
    machine.run("curl -kf https://localhost/")


def test_a_privileged_port_gets_a_warning_until_the_service_may_bind_it(machine):
    machine.write("/etc/gossipd/dns.toml", '[dns]\nbind = "127.0.0.1:53"\n')
    assert "cannot bind port 53" in machine.run("gossipd --check")
    machine.write(
        "/etc/systemd/system/gossipd.service.d/port.conf",
        "[Service]\nAmbientCapabilities=CAP_NET_BIND_SERVICE\nCapabilityBoundingSet=CAP_NET_BIND_SERVICE\n",
    )
    assert "cannot bind" not in machine.run("systemctl daemon-reload; gossipd --check")
    assert machine.run("systemctl restart gossipd; dig +short @127.0.0.1 web1.node.internal") == "10.47.0.1\n"
