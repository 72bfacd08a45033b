"""Finds the mistakes in a service that no single value shows. The settings and the lists share these rules.

An error makes the settings invalid. In a list, errors and warnings alike are troubles, and the list stays in effect.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator
from typing import NamedTuple

from gossipd.config.services import Service
from gossipd.model.services.tags import EXITED


class Finding(NamedTuple):
    key: str
    text: str
    is_error: bool = False


def check_findings(service: Service, given: Container[str]) -> Iterator[Finding]:
    """Yield what is doubtful about the check of a service. Its definition has the `given` keys."""
    if not (service.run or service.http):
        empty = (key for key in ("http", "run") if key in given)
        yield from (Finding(key, "is empty, so the check is only a TCP connection") for key in empty)
    url = service.url
    if url and url.port != service.port and not url.authority.endswith(f":{url.port}"):
        goes = f"has no port, so the check goes to port {url.port} and not to {service.port}"
        yield Finding("http", f"{goes}; write the intended port into the URL")


class InstanceComparison:
    """Compares each instance on a machine with the earlier ones of its service."""

    def __init__(self) -> None:
        self._places: dict[tuple[str, str], Callable[[], str]] = {}  # By key, where each instance is defined.
        self._shared: dict[tuple[str, str], object] = {}  # By service and key, what its instances have in common.

    def add(self, service: Service, where: Callable[[], str]) -> list[Finding]:
        """Return how an instance clashes with the earlier ones. `where` describes its definition."""
        name = service.name
        findings = []
        if service.held != EXITED:  # Its successor may have the same port.
            if other := self._places.get(service.key):
                text = f"the name {name} is already used by {other()}; a further instance needs another port or address"
                findings.append(Finding("name", text, is_error=True))
            self._places.setdefault(service.key, where)
        shared = f"differs from an earlier instance, but the instances of {name} on one machine share"
        if set(service.tags) != self._shared.setdefault((name, "tags"), set(service.tags)):
            findings.append(Finding("tags", f"{shared} their tags; use the same tags, or another name", is_error=True))
        for key, value in (("labels", service.labels), ("meta", service.meta)):
            if value and value != self._shared.setdefault((name, key), value):
                findings.append(Finding(key, f"{shared} their {key}, so the last value applies to all"))
        return findings
