"""The addresses that a member can have on a link."""

from __future__ import annotations

from ipaddress import ip_network

import pytest

from gossipd.core.mdns.links import Link


@pytest.mark.parametrize(("prefix", "usable"), [(30, False), (31, True), (32, True)])
def test_the_last_address_of_a_subnet_is_usable_only_on_a_point_to_point_link(prefix, usable):
    link = Link("eth0", False, (ip_network(f"192.0.2.3/{prefix}", strict=False),))
    assert link.may_have("192.0.2.3") == usable
