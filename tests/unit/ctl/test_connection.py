"""Which daemon gossipctl connects to, and with which timeout."""

from __future__ import annotations

import pytest

from gossipd.ctl import connection
from gossipd.ctl.cli.arguments import parse


@pytest.mark.parametrize(
    ("option", "address"),
    [
        ("--rpc-addr=web1", "web1:7373"),
        ("--rpc-addr=web1:1", "web1:1"),
        ("--rpc-addr=[::1]", "[::1]:7373"),
        ("--rpc-addr=[::1]:1", "[::1]:1"),
        ("--rpc-addr=/a/b", "/a/b"),
        ("--rpc-socket=rpc.sock", "./rpc.sock"),
    ],
)
def test_an_address_gets_the_default_port_and_a_socket_stays_a_path(option, address):
    assert connection.explicit_address(parse(["members", option])) == address


@pytest.mark.parametrize(
    ("line", "timeout_s"),
    [
        ("members", 10),
        ("join a", 60),
        ("join a --timeout 3", 3),
        ("query x --timeout 0.1", 1),
        ("query x --timeout 5", 5),
        ("query x --timeout 600", 10),
    ],
)
def test_the_rpc_timeout_depends_on_the_command(monkeypatch, line, timeout_s):
    monkeypatch.setattr(connection, "Client", lambda address, **options: options)
    assert connection.connect(parse(line.split()))["timeout_s"] == timeout_s
