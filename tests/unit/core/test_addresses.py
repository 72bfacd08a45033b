"""Tests the conversions between the forms of an address."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import format_address, is_loopback, pack_ip, parse_address, unpack_ip
from gossipd.errors import WireError


@pytest.mark.parametrize(
    "text, address",
    [
        ("web1", ("web1", 7946)),
        ("web1:0", ("web1", 0)),
        ("10.0.0.1:65535", ("10.0.0.1", 65535)),
        ("fd00::1", ("fd00::1", 7946)),
        ("[fd00::1]", ("fd00::1", 7946)),
        ("[fd00::1]:80", ("fd00::1", 80)),
    ],
)
def test_an_address_is_parsed_and_survives_formatting(text, address):
    assert parse_address(text, 7946) == address
    assert parse_address(format_address(address), 1) == address


@pytest.mark.parametrize("text", ["", ":80", "web1:", "web1:65536", "web1:-1", "web1:\u0661", "[::1", "[::1]80", "[]"])
def test_an_invalid_address_is_rejected(text):
    with pytest.raises(ValueError, match="^address "):
        parse_address(text, 7946)


@pytest.mark.parametrize(
    "host, unpacked",
    [("10.0.0.1", "10.0.0.1"), ("fd00::1", "fd00::1"), ("::ffff:10.0.0.1", "10.0.0.1"), ("fe80::1%eth0", "fe80::1")],
)
def test_a_packed_host_is_unpacked_without_its_mapping_or_zone(host, unpacked):
    assert unpack_ip(pack_ip(host)) == unpacked


@pytest.mark.parametrize("length", [0, 3, 5, 15, 17])
def test_raw_bytes_of_another_length_are_a_wire_error(length):
    with pytest.raises(WireError):
        unpack_ip(bytes(length))


def test_only_numeric_loopback_addresses_and_localhost_are_loopback():
    hosts = ["localhost", "::1", "127.3.0.1", "127.example.org", "10.0.0.127", "::", "127.0.0.\u0661", "1270.0.0.1"]
    assert list(filter(is_loopback, hosts)) == hosts[:3]
