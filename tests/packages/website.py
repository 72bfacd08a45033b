"""The web site of docs/services.md on booted machines, and the maintenance that must not cost it a request."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

import dns.message
import dns.query

from gossipd.config.daemon_settings import DNS_PORT
from tests.packages.guides import follow
from tests.soak.balancing import RATE, REQUEST_TIMEOUT_S, Load, request
from tests.support.booted import Booted, Machine
from tests.support.pages import commands_in, section_of
from tests.support.processes import wait_until
from tests.support.slow import sized

BY_DNS, BY_RENDER = "lb", "lb2"  # the names of the balancers
SET_UP = "Two web servers and a balancer"
TEST_RATE = sized(25, RATE)  # requests per second
WITHIN_S = 90.0
STOPPED_S = 2.0  # how long a server stays stopped, so that a balancer that still uses it fails some requests
# Without retries and checks of its own, HAProxy depends on gossipd alone, and each mistake fails a request.
UNFORGIVING = r"sed -i -E 's/retries 20/retries 0/; /option redispatch|retry-on/d; /^ *server/s/ check$//'"


class Site:
    """Web servers with nginx, which responds with the name of its machine, behind one or two balancers."""

    def __init__(self, network: Booted) -> None:
        """Form a cluster of machines with the packages: BY_DNS, web1, web2, and optionally web3 or BY_RENDER."""
        self.balancers = [one for name, one in network.machines.items() if name in (BY_DNS, BY_RENDER)]
        self.servers = [one for name, one in network.machines.items() if name.startswith("web")]
        self.machines = {machine.name: machine for machine in (*self.balancers, *self.servers)}
        self.lb, self.web1, self.web2 = (self.machines[name] for name in (BY_DNS, "web1", "web2"))
        accept = self.lb.run("systemctl enable --now haproxy; gossipctl invite --uses 3").strip().splitlines()[-1]
        for machine in (*self.servers, *self.balancers[1:]):
            machine.run(accept)
        for web in self.servers:
            web.write("/var/www/html/index.html", web.name)
            web.run("systemctl enable --now nginx")

    def set_up(self) -> None:
        """Type the page, set up the second balancer with the recipe `haproxy`, and make both unforgiving."""
        follow("services.md", self.machines, ipv6=False, heading=SET_UP)
        self._set_up_balancers()

    def set_up_quickly(self) -> None:
        """Do the same for any number of servers, with only those commands of the page that configure something."""
        for name, command, output in commands_in(section_of("services.md", SET_UP)):
            if not output and command != "systemctl restart nginx":
                for machine in [self.lb] if name == BY_DNS else self.servers:
                    machine.run(command)
        self._set_up_balancers()

    def _set_up_balancers(self) -> None:
        self.lb.run(f"{UNFORGIVING} /etc/haproxy/haproxy.cfg && systemctl restart haproxy")
        for balancer in self.balancers[1:]:
            balancer.run(
                "cp /usr/share/doc/gossipd/examples/render/haproxy.* /etc/gossipd/ && "
                f"{UNFORGIVING} /etc/gossipd/haproxy.j2 && systemctl enable --now haproxy && systemctl reload gossipd"
            )
        self.wait_until_balanced()
        for balancer in self.balancers:
            balancer.run("grep 'retries 0' /etc/haproxy/haproxy.cfg && ! grep ' check$' /etc/haproxy/haproxy.cfg")

    def wait_until_balanced(self) -> None:
        """Wait until each balancer sends requests to all servers."""
        missing = {(balancer, web.name) for balancer in self.balancers for web in self.servers}

        def found_all() -> bool:
            for balancer in self.balancers:
                with self.lb.host.inside(), suppress(OSError, HTTPException):
                    missing.discard((balancer, request(balancer.host.host, REQUEST_TIMEOUT_S)))
            return not missing

        wait_until(found_all, lambda: f"requests go to {[(one.name, web) for one, web in missing]}", WITHIN_S)

    @contextmanager
    def under_load(self, rate: float = RATE) -> Iterator[dict[str, Load]]:
        """Send requests during the block, and until all servers are in use again. Yield the loads by balancer."""
        with ExitStack() as stack:
            yield {one.name: stack.enter_context(Load(self.lb.host, one.host.host, rate)) for one in self.balancers}
            self.wait_until_balanced()

    def addresses(self, service: str) -> set[str]:
        """Return the addresses of a service, as the balancer's DNS gives them."""
        query = dns.message.make_query(f"{service}.service.internal", "A")
        with self.lb.host.inside():
            response = dns.query.udp(query, "127.0.0.1", REQUEST_TIMEOUT_S, DNS_PORT)
        return {record.to_text() for records in response.answer for record in records}

    # Maintenance

    def stop(self) -> None:
        self.web1.run("systemctl stop nginx")
        time.sleep(STOPPED_S)
        self.web1.run("systemctl start nginx")

    def restart(self, servers: Iterable[Machine]) -> None:
        """Restart nginx on one server after another, without a pause."""
        for server in servers:
            server.run("systemctl restart nginx")

    def reboot(self) -> None:
        self.web1.power_off()
        time.sleep(STOPPED_S)
        self.web1.boot()

    def reboot_without_unit(self) -> None:
        drain, reload = "gossipd-drain@nginx", "systemctl reload gossipd"
        self.web1.run(f"sed -i.old /^unit/d /etc/gossipd/web.toml && {reload} && gossipctl undrain")
        self.web1.run(f"systemctl disable --now {drain}")
        self.wait_until_balanced()
        self.reboot()
        self.web1.run(f"systemctl enable --now {drain} && mv /etc/gossipd/web.toml{{.old,}} && {reload}")

    def drain(self) -> None:
        """Drain a server, and then kill its nginx, which gossipd-drain@ cannot announce."""
        self.web1.run("gossipctl drain && kill -9 $(cat /run/nginx.pid)")
        time.sleep(STOPPED_S)
        self.web1.run("systemctl start nginx && gossipctl undrain")

    def upgrade(self, packages: list[Path]) -> None:
        """Upgrade gossipd on all machines at once."""
        for machine in self.machines.values():
            for package in packages:
                machine.copy(package, "/root")
        script = "pid() { systemctl show -P MainPID gossipd; }; before=$(pid); "
        script += "apt-get install -y /root/*+1_all.deb && test $(pid) != $before && systemctl is-active gossipd"
        for process in [machine.start(script) for machine in self.machines.values()]:
            output, _ = process.communicate(timeout=WITHIN_S)
            assert process.returncode == 0, output

    def interrupt_balancers(self, stopped_s: float) -> None:
        """Restart gossipd on the balancers, and then stop it for a while."""
        for command in ("restart", "stop"):
            for balancer in self.balancers:
                balancer.run(f"systemctl {command} gossipd")
        time.sleep(stopped_s)
        for balancer in self.balancers:
            balancer.run("systemctl start gossipd")
        time.sleep(STOPPED_S)
