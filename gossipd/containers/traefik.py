"""Translates the labels for Traefik's Docker provider into those for its Consul provider.

The Docker provider connects to the container's own address, and the Consul provider to the announced one. A port that
is passed on unchanged would therefore be a port of the machine. In Traefik's reference, these labels have such a port:
a load balancer's `server.port`, `server.url` and `healthcheck.port`. A UDP router without any of them implies one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from gossipd.config.check_url import parse_url
from gossipd.containers.network import Network, Unusable, means_loopback

CLOSED_PORT = "0"  # A route to this port reaches nothing. Without any port, it would reach the announced one.
_BALANCER = re.compile(r"(?is)(traefik\.(http|tcp|udp)\.services\..+\.loadbalancer\.)(.+)")
_DEFINITION = re.compile(r"\.(?:middlewares|services)\.([^.]+)(?=\.)")

ReadPort = Callable[[str, str], int]
"""Returns the port for a label's name and value, or raises Unusable."""


class _Balancer(NamedTuple):
    prefix: str  # of its labels
    kind: str  # "http", "tcp" or "udp"
    labels: dict[str, str]  # This maps a setting in lower case, such as "server.port", to the name of its label.

    def label(self, setting: str) -> str:
        return self.labels.get(setting, self.prefix + setting)


class TraefikLabels:
    """The methods raise Unusable. `notes` says what `translated` could not translate."""

    def __init__(self, labels: Mapping[str, str], network: Network, read_port: ReadPort) -> None:
        self._network = network
        self._own_hosts = network.own_hosts()
        self._read_port = read_port
        self.notes: list[str] = []
        # Traefik splits a label at its first equals sign, strips the name, and ignores its case.
        parts = (f"{label}={text}".partition("=") for label, text in sorted(labels.items()) if _is_passed_on(label))
        self._values = dict({name.strip().casefold(): (name.strip(), text) for name, _, text in parts}.values())
        balancers: dict[str, _Balancer] = {}
        for match in filter(None, map(_BALANCER.fullmatch, self._values)):
            balancer = balancers.setdefault(match[1].casefold(), _Balancer(match[1], match[2].casefold(), {}))
            balancer.labels[match[3].casefold()] = match[0]
        self._balancers = [*balancers.values()]

    def __bool__(self) -> bool:
        return bool(self._values)

    def _port(self, balancer: _Balancer, setting: str) -> int:
        """Return the value of a setting that is a port, or 0 if it is absent."""
        label = balancer.labels.get(setting)
        return self._read_port(label, self._values[label]) if label else 0

    def named_port(self) -> int:
        """Return the lowest TCP port of a server, preferring those for HTTP, or 0."""
        ports = [(one.kind, self._port(one, "server.port")) for one in self._balancers if one.kind != "udp"]
        return min((one for one in ports if one[1]), default=("", 0))[1]

    def translated(self, service: str, announced: int) -> list[str]:
        """Return the labels for an instance of `service`. `announced` is its port inside the container."""
        values = self._with_moved_references()
        for balancer in self._balancers:
            served = self._port(balancer, "server.port") or announced
            if "server.port" in balancer.labels:
                values[balancer.labels["server.port"]] = self._outer_port(announced, served, balancer.kind)
            if "server.url" in balancer.labels:
                served = self._translate_url(values, balancer, announced)
            if "healthcheck.port" in balancer.labels and served:
                self._translate_check(values, balancer, announced, served)
        if self._implies_udp_port():
            ports = self._network.ports("udp")
            inner = announced if announced in ports else min(ports, default=announced)
            try:
                outer = self._outer_port(announced, inner, "udp")
            except Unusable as error:
                outer = CLOSED_PORT
                self.notes.append(f"its UDP router does not work, because {error}")
            if outer != str(self._network.place(announced).port):
                values[f"traefik.udp.services.{service}.loadbalancer.server.port"] = outer
        return [f"{label}={value}" for label, value in sorted(values.items())]

    def _outer_port(self, announced: int, port: int, kind: str) -> str:
        if port == announced and kind != "udp":
            return ""  # Traefik then takes the port of each instance. The key still defines Traefik's service.
        return str(self._network.place_beside(announced, port, "udp" if kind == "udp" else "tcp").port)

    def _translate_url(self, values: dict[str, str], balancer: _Balancer, announced: int) -> int:
        """Replace a URL of the container itself with a scheme and a port, and return its inner port, or else 0."""
        label = balancer.labels["server.url"]
        scheme, _, rest = values[label].strip().partition("://")
        try:
            url = parse_url(f"{'https' if scheme.lower() == 'https' else 'http'}://{rest}")
        except ValueError:
            return 0
        is_local = means_loopback(url.host) or url.host in ("0.0.0.0", "::") or url.host.endswith(".localhost")
        if not is_local and url.host not in self._own_hosts:
            return 0
        try:
            if url.path != "/" and "server.preservepath" in balancer.labels:
                raise Unusable("it has a path; use server.port and the middleware addprefix")
            outer = self._outer_port(announced, url.port, balancer.kind)
        except Unusable as error:
            self.notes.append(f"{label} does not lead to it from other machines, because {error}")
            if not is_local:  # A Traefik in the container's network still reaches it.
                return 0
            outer = CLOSED_PORT
        del values[label]
        values[balancer.label("server.scheme")] = scheme.lower()
        values[balancer.label("server.port")] = outer
        return url.port

    def _translate_check(self, values: dict[str, str], balancer: _Balancer, announced: int, served: int) -> None:
        """Keep or drop a check's port. Traefik discards a service whose instances name different ones."""
        label = balancer.labels["healthcheck.port"]
        if values[label].strip() in ("", "0"):  # Both mean the port of each instance, as the label's absence does.
            return
        port = 0
        with suppress(Unusable):
            port = self._port(balancer, "healthcheck.port")
            if self._network.place_beside(announced, port).port == port:
                return
        values.setdefault(balancer.label("server.port"), "")
        if port == served:
            del values[label]
            return
        for setting, name in balancer.labels.items():
            if setting.startswith("healthcheck."):
                del values[name]
        self.notes.append(
            f"Traefik's health check is left out, because {label} would be a port of the machine; "
            "use gossipd.http instead, or publish the port under the same number"
        )

    def _implies_udp_port(self) -> bool:
        """Return True if Traefik has to create a service for a UDP router."""
        values = [value for label, value in self._values.items() if label.casefold().startswith("traefik.udp.")]
        has_service = any(one.kind == "udp" for one in self._balancers) or any("@" in value for value in values)
        return bool(values) and not has_service

    def _with_moved_references(self) -> dict[str, str]:
        """Move references to what this container defines. Others may mean the labels of Traefik's own container."""
        names = (name for label in self._values for name in _DEFINITION.findall(label))
        moved = {f"{name}@docker": f"{name}@consulcatalog" for name in names}
        return self._values | {
            label: "".join(moved.get(word, word) for word in re.split(r"([\s,]+)", value))
            for label, value in self._values.items()
            if label.casefold().endswith((".middlewares", ".service"))
        }


def _is_passed_on(label: str) -> bool:
    return label.startswith("traefik.") and not label.startswith(("traefik.docker.", "traefik.swarm."))
