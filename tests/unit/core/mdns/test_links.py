"""The addresses that a member can have on a link."""

from __future__ import annotations

from ipaddress import ip_network

import pytest

from gossipd.core.mdns.links import Link


@pytest.mark.parametrize(("prefix", "usable"), [(30, False), (31, True), (32, True)])
def test_the_last_address_of_a_subnet_is_usable_only_on_a_point_to_point_link(prefix, usable):
    link = Link("eth0", False, (ip_network(f"192.0.2.3/{prefix}", strict=False),))
    assert link.may_have("192.0.2.3") == usable


def test_a_link_has_the_addresses_of_each_of_its_subnets():
    link = Link("lo", False, (ip_network("127.0.0.0/8"), ip_network("192.0.2.0/24")))
    assert link.loopback
    assert [link.has(host) for host in ("127.0.0.2", "192.0.2.9", "198.51.100.9")] == [True, True, False]


def test_the_first_and_the_last_unicast_network_are_usable():
    link = Link("eth0", False, ())
    assert link.may_have("1.0.0.1") and link.may_have("223.255.255.254")
