"""Replaces the kernel's answers about this machine's network interfaces."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_interface
from typing import Any

import pytest

from gossipd.daemon.net import interfaces


def fake_interfaces(monkeypatch: pytest.MonkeyPatch, addresses: Callable[[], list[tuple[str, str]]]) -> None:
    """Give the machine the (interface, host) pairs that `addresses` returns, with a carrier and without any routes."""

    def of_version(version: int) -> list[tuple[str, str]]:
        return [(name, host) for name, host in addresses() if ip_interface(host).version == version]

    def with_networks(version: int) -> list[tuple[str, Any]]:
        return [(name, ip_interface(f"{host}/24")) for name, host in of_version(version)]

    monkeypatch.setattr(interfaces, "ipv4_addresses", lambda: of_version(4))
    monkeypatch.setattr(interfaces, "ipv6_addresses", lambda: of_version(6))
    monkeypatch.setattr(interfaces, "ipv4_addresses_with_networks", lambda: with_networks(4))
    monkeypatch.setattr(interfaces, "ipv6_addresses_with_networks", lambda: with_networks(6))
    monkeypatch.setattr(interfaces, "interface_flags", lambda name: interfaces.IFF_UP | interfaces.IFF_RUNNING)
    monkeypatch.setattr(interfaces, "bridge_ports", lambda name: None)
    monkeypatch.setattr(interfaces, "default_route_interface", lambda: "")
    monkeypatch.setattr(interfaces, "route_source", lambda host: "")
