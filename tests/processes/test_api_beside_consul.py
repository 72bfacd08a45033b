"""The real Consul and gossipd have the same services on the same machines, and give the same answers.

`comparable` has all the differences that are intended. The machines reach only each other.
"""

from __future__ import annotations

import json
import socket
import subprocess
from typing import Any

import pytest
import tomli_w

from gossipd.config.daemon_settings import API_PORT
from tests.support.api_client import get
from tests.support.netns import Network
from tests.support.processes import WAIT_S, Lab, wait_until
from tests.support.require import need_catalog_program

pytestmark = pytest.mark.slow

CONSUL_PORT = 8501
PORTS = CONSUL_PORT, API_PORT
WEB = {"name": "web", "port": 8080, "tags": ["v2"], "meta": {"version": "2.1"}}
DB = {"name": "db", "port": 5432}
SERVICES = {"lb": [], "web1": [WEB, DB], "web2": [WEB]}

CATALOG = (
    "catalog/datacenters",
    "catalog/services",
    "catalog/nodes",
    "catalog/nodes?node-meta=rack:web1",
    "catalog/node/web1",
    "catalog/node/none",
    "catalog/service/web",
    "catalog/service/web?tag=v1",
    "catalog/service/db",
    "agent/members",
    "agent/self",
)
REPORTS = (
    *(f"health/state/{state}" for state in ("any", "passing", "warning", "critical")),
    "health/checks/web",
    "health/node/web2",
)
FOR_BALANCERS = ("health/service/web", "health/service/web?passing&tag=v2", "health/service/db", "health/service/none")

OWN_VALUES = {
    *("CreateIndex", "ModifyIndex", "NodeID", "Output", "Notes", "Type"),
    *("Version", "Revision", "Server", "DelegateCur"),
}
"""The fields of which only the type is compared."""
ONLY_IN_CONSUL = {"consul", "consul-network-segment", "Coord", "DebugConfig", "Stats"}


def comparable(value: Any) -> Any:
    """Return an answer without the intended differences."""
    if isinstance(value, list):
        return sorted(map(comparable, filter(is_in_both, value)), key=lambda one: json.dumps(one, sort_keys=True))
    if not isinstance(value, dict):
        return value
    own_values = set(OWN_VALUES)
    if "Datacenter" in value:
        own_values.add("ID")  # of a node
    if "Addr" in value:
        own_values |= {"Port", "Tags"}  # of a member in its gossip protocol
    if "Service" in value and "Port" in value:
        own_values.add("Address")  # Consul leaves it empty if it is that of the node.
        value = value | {"Meta": value["Meta"] or {}}
    if "ServiceAddress" in value:
        value = value | {"ServiceAddress": value["ServiceAddress"] or value["Address"]}
    fields = {key: one for key, one in value.items() if key not in ONLY_IN_CONSUL}
    return {key: type(one).__name__ if key in own_values else comparable(one) for key, one in fields.items()}


def is_in_both(item: Any) -> bool:
    return not (isinstance(item, dict) and item.get("CheckID", "").startswith("fallback:"))


class Site:
    """Each machine has both programs. Consul's server and gossipd's API are on lb."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._program = need_catalog_program("consul", "the API beside Consul's")
        self.net = lab.keep(Network(SERVICES))
        self.listeners = {(name, one["name"]): self.listen(name, one) for name in SERVICES for one in SERVICES[name]}
        self.agents = {name: self._start_consul(name) for name in SERVICES}
        self.daemons = {
            name: lab.gossipd(name, self.net[name].host, self.net[name].inside, tags={"rack": name})
            for name in SERVICES
        }
        for name, daemon in self.daemons.items():
            services = [one | {"interval": "1s", "fall": 1, "rise": 1} for one in SERVICES[name]]
            daemon.config.write_text(tomli_w.dumps({"service": services} if services else {"api": {}}))
        lab.start_cluster(*self.daemons.values())

    def listen(self, name: str, service: dict[str, Any]) -> socket.socket:
        with self.net[name].inside():
            return self._lab.keep(socket.create_server(("", service["port"]), backlog=4096))

    def _start_consul(self, name: str) -> subprocess.Popen[bytes]:
        is_server = name == "lb"
        settings = {
            "disable_update_check": True,
            "node_name": name,
            "node_meta": {"rack": name},
            "bind_addr": self.net[name].host,
            "data_dir": str(self._lab.directory / f"consul-{name}"),
            "ports": {"http": CONSUL_PORT},
            "server": is_server,
            "bootstrap": is_server,
            "performance": {"raft_multiplier": 1},
            "retry_join": [] if is_server else [self.net["lb"].host],
            "retry_interval": "1s",
            "services": [
                one | {"check": {"tcp": f"127.0.0.1:{one['port']}", "interval": "1s"}} for one in SERVICES[name]
            ],
        }
        path = self._lab.directory / f"consul-{name}.json"
        path.write_text(json.dumps(settings))
        with self.net[name].inside():
            return self._lab.spawn(f"consul-{name}", ["env", "-i", self._program, "agent", f"-config-file={path}"])

    def consul(self, name: str, *words: str) -> None:
        self.net[name].run("env", "-i", f"CONSUL_HTTP_ADDR=127.0.0.1:{CONSUL_PORT}", self._program, *words)

    def read(self, port: int, route: str) -> Any:
        with self.net["lb"].inside():
            status, body = get(port, f"/v1/{route}")
        return comparable(json.loads(body)) if status == 200 else f"status {status} from port {port}"

    def wait_for_critical(self, expected: set[tuple[str, str]]) -> None:
        def critical(port: int) -> object:
            checks = self.read(port, "health/state/critical")
            return {(one["Node"], one["CheckID"]) for one in checks} if isinstance(checks, list) else checks

        wait_until(
            lambda: all(critical(port) == expected for port in PORTS),
            lambda: f"{expected} are critical, not {[*map(critical, PORTS)]}",
        )

    def wait_for_equal(self, *routes: str) -> None:
        def difference() -> str:
            for route in routes:
                theirs, ours = (self.read(port, route) for port in PORTS)
                if theirs != ours:
                    return f"{route} is equal\nConsul:  {theirs}\ngossipd: {ours}"
            return ""

        wait_until(lambda: not difference(), difference)

    def watch_critical(self) -> None:
        """Let `consul watch` follow gossipd, and append each list that it gets to a file as one line."""
        words = ["watch", f"-http-addr=127.0.0.1:{API_PORT}", "-type=checks", "-state=critical", "-shell=false"]
        with self.net["lb"].inside():
            self._lab.spawn("watch", ["env", "-i", self._program, *words, "/bin/cat"])

    def watched(self) -> list[int]:
        """Return the length of each list that `consul watch` has got."""
        *lines, _ = (self._lab.directory / "watch.log").read_text().split("\n")
        return [len(json.loads(line)) for line in lines]

    def status_of_check(self, port: int, line: str) -> int:
        with self.net["lb"].inside(), socket.create_connection(("127.0.0.1", port), WAIT_S) as connection:
            connection.sendall(f"{line} HTTP/1.0\r\n\r\n".encode())
            with connection.makefile("rb") as response:
                return int(response.readline().split()[1])


def test_both_give_the_same_answers_through_a_drain_and_failures(lab):
    site = Site(lab)
    site.wait_for_critical(set())
    site.wait_for_equal(*CATALOG, *REPORTS, *FOR_BALANCERS)
    for line in ("GET /v1/status/leader", "OPTIONS /v1/status/leader", "GET /v1/health/service/web"):
        assert [site.status_of_check(port, line) for port in PORTS] == [200, 200]

    site.consul("web2", "maint", "-enable", "-service=web")
    assert site.daemons["web2"].ctl("drain", "--wait", "0")[0] == 0
    site.wait_for_critical({("web2", "_service_maintenance:web")})
    site.wait_for_equal(*CATALOG, *REPORTS, *FOR_BALANCERS)
    site.consul("web2", "maint", "-disable", "-service=web")
    assert site.daemons["web2"].ctl("undrain")[0] == 0

    site.listeners["web1", "web"].close()
    site.wait_for_critical({("web1", "service:web")})
    site.wait_for_equal(*CATALOG, *REPORTS, *FOR_BALANCERS)
    site.watch_critical()
    wait_until(site.watched, "the watch has begun")

    site.listeners["web2", "web"].close()
    site.wait_for_critical({("web1", "service:web"), ("web2", "service:web")})
    site.wait_for_equal(*CATALOG, *REPORTS)
    assert [len(site.read(port, "health/service/web?passing")) for port in PORTS] == [0, 2]
    wait_until(lambda: site.watched()[-1] == 2, "the watch has both failures")

    # Consul keeps the last result of a failed member's check, which is the same here.
    site.agents["web2"].kill()
    site.daemons["web2"].kill()
    site.wait_for_critical({("web1", "service:web"), ("web2", "service:web"), ("web2", "serfHealth")})
    site.wait_for_equal(*CATALOG, *REPORTS)
    wait_until(lambda: site.watched()[-1] == 3, "the watch has the failed member")
    assert site.watched() == sorted(site.watched())
