"""How `serf` finds an agent, from its flags and the environment."""

from __future__ import annotations

import pytest

from gossipd.serfcli.client import connect
from gossipd.serfcli.flags import Flags


@pytest.mark.parametrize(
    "given, environment, where",
    [
        ({}, {}, "127.0.0.1:7373"),
        ({}, {"SERF_RPC_ADDR": ""}, "127.0.0.1:7373"),
        ({}, {"SERF_RPC_ADDR": "127.0.0.1:2"}, "127.0.0.1:2"),
        ({"rpc-addr": "127.0.0.1:1"}, {"SERF_RPC_ADDR": "127.0.0.1:2"}, "127.0.0.1:1"),
        ({"rpc-addr": ":3"}, {}, "127.0.0.1:3"),
    ],
)
def test_the_flag_beats_the_variable_and_an_empty_variable_is_none(given, environment, where, monkeypatch):
    monkeypatch.delenv("SERF_RPC_ADDR", raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    tried = []
    monkeypatch.setattr("gossipd.serfcli.client.SerfClient", lambda address, auth_key: tried.append(address))
    connect(Flags(given, []))
    assert tried == [where]
