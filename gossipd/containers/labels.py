"""Turns the labels and ports of one container into an item of a list of services."""

from __future__ import annotations

import re
from typing import Any

from gossipd.config.check_url import parse_url
from gossipd.config.service_lists import INSTANCE_KEYS, expectation
from gossipd.config.source import did_you_mean
from gossipd.containers.engine import SERVICE_LABEL, Json
from gossipd.containers.network import NETWORK_LABEL, PORT_LABEL, Network, Unusable, means_loopback
from gossipd.containers.traefik import TraefikLabels
from gossipd.model.services.tags import place_of

IGNORED_MAX = 3  # Further labels of a container that have no effect are only counted.
NAME_LENGTH_MAX = 100  # In a message, the name of a label is cut to this length.
VALUE_LENGTH_MAX = 4096  # No value of this length would fit into a member's tags or into a check.
_SETTINGS = {f"gossipd.{key}": key for key in ("http", "tags", "interval", "timeout", "fall", "rise")}
_KNOWN = SERVICE_LABEL, PORT_LABEL, NETWORK_LABEL, *_SETTINGS


class Labels:
    """Reads the details of a container. The methods raise Unusable."""

    def __init__(self, details: Json) -> None:
        self._labels: dict[str, str] = details["Config"]["Labels"]
        self.network = Network(details)

    def service(self) -> str:
        return str(self._value(SERVICE_LABEL, "name"))

    def instance(self) -> tuple[Json, list[str]]:
        """Return the item for a container that is running, and say which of its labels have no effect."""
        traefik = self._traefik()
        port = self._inner_port(traefik)
        place = self.network.place(port)
        item: Json = {"name": self.service(), "port": place.port}
        if place.address:
            item["address"] = place.address
        item |= {key: self._value(label, key) for label, key in _SETTINGS.items() if label in self._labels}
        if item.get("http") and not item["http"].startswith("/"):
            item["http"] = self._outer_url(item["http"], port)
        if traefik:
            item["labels"] = traefik.translated(item["name"], port)
        return item, self._ignored(traefik.notes)

    def former_instance(self) -> Json:
        """Return the item for an exited container. Docker forgets a dynamic port, so the inner one stands in."""
        port = self._inner_port(self._traefik())
        return {"name": self.service(), "port": self.network.fixed_port(port) or port}

    def _ignored(self, notes: list[str]) -> list[str]:
        """Return the first few messages about unknown labels and of `notes`."""
        unknown = [label[:NAME_LENGTH_MAX] for label in self._labels if _is_unknown(label)]
        texts = [f"the label {label} is unknown{did_you_mean(label, _KNOWN)}" for label in unknown[:IGNORED_MAX]]
        texts = (texts + notes)[:IGNORED_MAX]
        count = len(unknown) + len(notes)
        return texts if count == len(texts) else [*texts, f"it has {count} unknown or unusable labels in all"]

    def _value(self, label: str, key: str) -> Any:
        return _read(label, self._labels[label], key)

    def _traefik(self) -> TraefikLabels:
        return TraefikLabels(self._labels, self.network, lambda label, text: int(_read(label, text, "port")))

    def _inner_port(self, traefik: TraefikLabels) -> int:
        """Return the port inside the container. Of several, Traefik's own provider would choose the lowest."""
        if PORT_LABEL in self._labels:
            return int(self._value(PORT_LABEL, "port"))
        return traefik.named_port() or self.network.default_port(may_choose=bool(traefik))

    def _outer_url(self, text: str, announced: int) -> str:
        """Translate the URL of a check. The daemon connects to the instance, unless the URL names loopback."""
        url = parse_url(text)
        host = url.authority.removesuffix(f":{url.port}")
        place = self.network.place_beside(announced, url.port)
        if means_loopback(url.host) and not self.network.is_host:
            return f"{url.scheme}://{place_of(place.address or place.loopback, place.port)}{url.path}"
        return f"{url.scheme}://{host}:{place.port}{url.path}"


def _is_unknown(label: str) -> bool:
    return label.startswith("gossipd.") and label not in _KNOWN


def _read(label: str, text: str, key: str) -> Any:
    """Return the text of a label as the JSON value of `key`."""
    text = text.strip()
    if len(text) > VALUE_LENGTH_MAX:
        raise Unusable(f"the label {label[:NAME_LENGTH_MAX]} is longer than {VALUE_LENGTH_MAX} characters")
    value: object = text
    if key == "tags":
        value = text.replace(",", " ").split()
    elif key in ("port", "fall", "rise") and (number := re.fullmatch(r"([0-9]{1,9})(/tcp)?", text)):
        value = int(number[1])
    try:
        INSTANCE_KEYS[key].read(value)
    except ValueError:
        raise Unusable(f"the label {label[:NAME_LENGTH_MAX]}: {expectation(INSTANCE_KEYS[key], value)}") from None
    return value
