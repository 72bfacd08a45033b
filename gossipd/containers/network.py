"""Finds where other machines reach the ports of a container."""

from __future__ import annotations

from ipaddress import ip_address
from typing import NamedTuple

from gossipd.containers.engine import OWNER_KEY, Json, bindings_of, is_running, owner_id
from gossipd.model.services.tags import instance_host

PORT_LABEL = "gossipd.port"
NETWORK_LABEL = "gossipd.network"


class Unusable(Exception):
    """A container cannot be announced. The message says what to change."""


class Place(NamedTuple):
    """Where a port of a container is reached."""

    port: int
    address: str = ""  # This is empty for all addresses of the machine.
    loopback: str = "localhost"  # Without an address, the machine reaches the port at this host too.


class Network:
    """The network of a container. With `network_mode: service:NAME`, that belongs to another one, its owner."""

    def __init__(self, details: Json) -> None:
        self._name: str = details["Config"]["Labels"].get(NETWORK_LABEL, "").strip()
        self._exposed: Json = details["Config"].get("ExposedPorts") or {}
        self._is_shared = OWNER_KEY in details
        self._owner: Json = details.get(OWNER_KEY, details)
        self._owner_name: str = self._owner["Name"].lstrip("/")
        self._networks: Json = self._owner["NetworkSettings"].get("Networks") or {}
        self._bindings = bindings_of(self._owner)
        self._requested: Json = self._bindings or self._owner["HostConfig"].get("PortBindings") or {}
        self.is_host: bool = self._owner["HostConfig"].get("NetworkMode") == "host"

    def owner_problem(self) -> str:
        """Say what to do if the owner does not run, or return ""."""
        if owner_id(self._owner) and not self._bindings:
            return "it uses the network of a container that the engine cannot find; create it anew"
        if self._is_shared and not is_running(self._owner):
            return f"it uses the network of container {self._owner_name}, which is stopped; start both anew"
        return ""

    def ports(self, protocol: str = "tcp") -> list[int]:
        """Return the ports on which the container may serve: the published ones, or else the exposed ones."""
        published = _numbers(self._requested, protocol)
        exposed = _numbers(self._exposed, protocol)
        if self._is_shared and (exposed or len(published) > 1):  # Any other port may be that of another container.
            published = [*set(published).intersection(exposed)]
        return published or exposed

    def default_port(self, may_choose: bool) -> int:
        """Return the container's only TCP port or, if `may_choose`, its lowest. Raises Unusable."""
        ports = self.ports()
        if len(ports) == 1 or (ports and may_choose):
            return min(ports)
        if problem := self.owner_problem():
            raise Unusable(problem)
        if _numbers(self._requested, "tcp") or self._name or self.is_host:
            raise Unusable(f"its port is unclear; name the one inside the container in the label {PORT_LABEL}")
        raise Unusable(f"it publishes no TCP port; publish one, as with {self._publishing('80')}")

    def fixed_port(self, port: int) -> int:
        """Return the port of the machine that was requested for a TCP port, or 0 if the engine chooses it."""
        outer = (one["HostPort"] for one in self._requested.get(f"{port}/tcp", ()))
        return next((int(one) for one in outer if one.isdecimal()), 0)

    def place(self, port: int, protocol: str = "tcp") -> Place:
        """Return where a port of the container is reached. Raises Unusable."""
        if self._name:
            network = self._networks.get(self._name, {})
            if address := network.get("IPAddress") or network.get("GlobalIPv6Address"):
                return Place(port, address)
            names = ", ".join(self._networks)
            raise Unusable(f"it has no address in {self._name}; set {NETWORK_LABEL} to one of: {names}")
        if self.is_host:
            return Place(port)
        bindings = self._bindings.get(f"{port}/{protocol}", ())
        for binding in bindings:
            address = instance_host(binding["HostIp"])
            if not address:
                is_ipv6_only = binding["HostIp"] == "::" and binding | {"HostIp": "0.0.0.0"} not in bindings
                return Place(int(binding["HostPort"]), "", "::1" if is_ipv6_only else "localhost")
            if not means_loopback(address):
                return Place(int(binding["HostPort"]), address)
        if bindings:
            raise Unusable(f"its port {port} is published only on loopback; publish it for other machines")
        shown = str(port) if protocol == "tcp" else f"{port}/{protocol}"
        raise Unusable(f"its port {shown} is not published; add {self._publishing(shown)}")

    def place_beside(self, announced: int, port: int, protocol: str = "tcp") -> Place:
        """Return the place of a port that clients look for at the address of the announced one. Raises Unusable."""
        place = self.place(port, protocol)
        address = self.place(announced).address
        if address and place.address not in ("", address):
            raise Unusable(f"its port {port} is published on {place.address}; publish it on {address} too")
        return place

    def own_hosts(self) -> set[str]:
        """Return the names and addresses under which other containers reach this one."""
        hosts = {self._owner_name, self._owner["Config"].get("Hostname")}
        for network in self._networks.values():
            hosts.update(network.get("Aliases") or (), network.get("DNSNames") or ())
            hosts.update((network.get("IPAddress"), network.get("GlobalIPv6Address")))
        return {host.lower() for host in hosts if host}

    def _publishing(self, port: str) -> str:
        if self._is_shared:
            return f'ports: ["{port}"] on container {self._owner_name}, whose network it uses'
        return f'-p {port} or ports: ["{port}"]'


def means_loopback(host: str) -> bool:
    """Return True for `localhost` and for a loopback address in any notation."""
    address = instance_host(host)
    return host == "localhost" or bool(address and ip_address(address).is_loopback)


def _numbers(ports: Json, protocol: str) -> list[int]:
    return [int(port.partition("/")[0]) for port in ports if port.endswith(f"/{protocol}")]
