"""Turns the labels and ports of one container into an item of a list of services."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_address
from typing import Any

from gossipd.config.check_url import parse_url
from gossipd.config.service_lists import INSTANCE_KEYS, expectation
from gossipd.config.source import did_you_mean
from gossipd.containers.engine import SERVICE_LABEL, Json
from gossipd.model.services.tags import instance_host

PORT_LABEL = "gossipd.port"
NETWORK_LABEL = "gossipd.network"
_SETTINGS = {f"gossipd.{key}": key for key in ("http", "tags", "interval", "timeout", "fall", "rise")}
_KNOWN = SERVICE_LABEL, PORT_LABEL, NETWORK_LABEL, *_SETTINGS
_TRAEFIK_PORT = re.compile(r"(?i)traefik\.(http|tcp|udp)\.services\..+\.loadbalancer\.server\.port")
_TRAEFIK_REFERENCE = re.compile(r"(?i).*\.(middlewares|service)")


class Unusable(Exception):
    """A container cannot be announced. The message says what to change."""


class Labels:
    """Reads the details of a container. The methods raise Unusable."""

    def __init__(self, details: Json) -> None:
        self._details = details
        self._labels: dict[str, str] = details["Config"]["Labels"]
        self._bindings = {port: to for port, to in (details["NetworkSettings"].get("Ports") or {}).items() if to}
        self._traefik = {
            label: value
            for label, value in sorted(self._labels.items())
            if label.startswith("traefik.") and not label.startswith(("traefik.docker.", "traefik.swarm."))
        }

    def service(self) -> str:
        return str(self._value(SERVICE_LABEL, "name"))

    def instance(self) -> Json:
        """Return the item for a container that is running."""
        port = self._inner_port()
        item = {"name": self.service(), **self._location(port)}
        item |= {key: self._value(label, key) for label, key in _SETTINGS.items() if label in self._labels}
        if item.get("http") and not item["http"].startswith("/"):
            url = parse_url(item["http"])
            host = url.authority.removesuffix(f":{url.port}")
            item["http"] = f"{url.scheme}://{host}:{self._location(url.port)['port']}{url.path}"
        if self._traefik:
            item["labels"] = [f"{label}={self._for_traefik(label, port)}" for label in self._traefik]
        return item

    def former_instance(self) -> Json:
        """Return the item for an exited container. Docker forgets a dynamic port, so the inner one stands in."""
        port = self._inner_port()
        outer = (
            int(one["HostPort"]) for one in self._requested().get(f"{port}/tcp", ()) if one["HostPort"].isdecimal()
        )
        return {"name": self.service(), "port": next(outer, 0) or port}

    def unknown(self) -> Iterator[str]:
        for label in self._labels:
            if label.startswith("gossipd.") and label not in _KNOWN:
                yield f"the label {label} is unknown{did_you_mean(label, _KNOWN)}"

    def _value(self, label: str, key: str) -> Any:
        """Return a label as the JSON value of `key`."""
        text = self._labels[label].strip()
        value: object = text
        if key == "tags":
            value = text.replace(",", " ").split()
        elif key in ("port", "fall", "rise") and (number := re.fullmatch(r"([0-9]{1,9})(/tcp)?", text)):
            value = int(number[1])
        try:
            INSTANCE_KEYS[key].read(value)
        except ValueError:
            raise Unusable(f"the label {label}: {expectation(INSTANCE_KEYS[key], value)}") from None
        return value

    def _requested(self) -> Json:
        return self._bindings or self._details["HostConfig"].get("PortBindings") or {}

    def _inner_port(self) -> int:
        """Return the port inside the container. Of several, Traefik's own provider would choose the lowest."""
        if PORT_LABEL in self._labels:
            return int(self._value(PORT_LABEL, "port"))
        if named := [label for label in self._traefik if _protocol(label) == "tcp"]:
            for_http = [label for label in named if label.startswith("traefik.http.")]
            return int(min(self._value(label, "port") for label in for_http or named))
        ports = _tcp_ports(self._requested()) or _tcp_ports(self._details["Config"].get("ExposedPorts") or {})
        if len(ports) == 1 or (ports and self._traefik):
            return min(ports)
        if _tcp_ports(self._requested()) or NETWORK_LABEL in self._labels or self._uses_host_network():
            raise Unusable(f"its port is unclear; name the one inside the container in the label {PORT_LABEL}")
        raise Unusable('it publishes no TCP port; publish one, as with -p 80 or ports: ["80"]')

    def _uses_host_network(self) -> bool:
        return bool(self._details["HostConfig"].get("NetworkMode") == "host")

    def _location(self, port: int, protocol: str = "tcp") -> Json:
        """Return the port, and perhaps the address, at which other machines reach a port of the container."""
        if name := self._labels.get(NETWORK_LABEL, "").strip():
            networks = self._details["NetworkSettings"].get("Networks") or {}
            network = networks.get(name, {})
            if address := network.get("IPAddress") or network.get("GlobalIPv6Address"):
                return {"port": port, "address": address}
            raise Unusable(f"it has no address in {name}; set {NETWORK_LABEL} to one of: {', '.join(networks)}")
        if self._uses_host_network():
            return {"port": port}
        bindings = self._bindings.get(f"{port}/{protocol}", ())
        for binding in bindings:
            address = instance_host(binding["HostIp"])
            if not address:
                return {"port": int(binding["HostPort"])}
            if not ip_address(address).is_loopback:
                return {"port": int(binding["HostPort"]), "address": address}
        if bindings:
            raise Unusable(f"its port {port} is published only on loopback; publish it for other machines")
        shown = port if protocol == "tcp" else f"{port}/{protocol}"
        raise Unusable(f'its port {shown} is not published; add -p {shown} or ports: ["{shown}"]')

    def _for_traefik(self, label: str, announced_port: int) -> str:
        """Translate a value for Traefik's Docker provider into one for its Consul provider."""
        if protocol := _protocol(label):
            port = self._value(label, "port")
            # Without a value, Traefik takes the port of each instance. The key still defines Traefik's service.
            return "" if (port, protocol) == (announced_port, "tcp") else str(self._location(port, protocol)["port"])
        value = self._traefik[label]
        return re.sub(r"([^\s,]+)@docker\b", self._reference, value) if _TRAEFIK_REFERENCE.fullmatch(label) else value

    def _reference(self, match: re.Match[str]) -> str:
        """Move a reference to what this container defines. Another one may mean the labels of Traefik's container."""
        definitions = f".middlewares.{match[1]}.", f".services.{match[1]}."
        is_own = any(definition in label for label in self._traefik for definition in definitions)
        return f"{match[1]}@consulcatalog" if is_own else match[0]


def _protocol(label: str) -> str:
    """Return "tcp" or "udp" for one of Traefik's labels for a port, and otherwise ""."""
    match = _TRAEFIK_PORT.fullmatch(label)
    return match[1].lower().replace("http", "tcp") if match else ""


def _tcp_ports(ports: Json) -> list[int]:
    return [int(port.removesuffix("/tcp")) for port in ports if port.endswith("/tcp")]
