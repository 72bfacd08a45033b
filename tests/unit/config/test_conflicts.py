"""Settings that conflict, each next to the nearest ones that do not."""

from __future__ import annotations

import pytest

from gossipd.config.loader import merge
from gossipd.config.source import ConfigSource
from gossipd.errors import ConfigError

KEY = "A" * 22 + "=="
ONCE = {"handler": [{"run": "true", "on": ["user"], "once": "alert"}]}
SERVICES = {"service": [{"name": name, "port": 80} for name in ("cache", "db", "web")]}


@pytest.mark.parametrize(
    ("rest", "section", "valid", "change", "error"),
    [
        ({}, "encryption", {"keyring_file": "/keys"}, {"key": KEY}, "cannot be combined with"),
        ({}, "dns", {"bind": "127.0.0.1:8600"}, {"bind": "0.0.0.0:8600"}, "needs one address"),
        ({}, "swim", {"probe_interval": "2s", "probe_timeout": "2s"}, {"probe_timeout": "2001ms"}, "is longer than"),
        (SERVICES, "node", {"tags": {"service:api": "1"}}, {"tags": {"a": "", "service:db": "1"}}, "tag service:db "),
        (ONCE, "node", {"protocol": 3}, {"protocol": 2}, "need 3 or higher"),
        ({"node": {"protocol": 2}}, "discovery", {"ipv4": False, "ipv6": False}, {"cluster": "a"}, "neither ipv4"),
        ({}, "discovery", {"cluster": "a", "ipv4": True, "ipv6": False}, {"ipv4": False}, "neither ipv4"),
        ({}, "discovery", {"cluster": "a", "ipv4": False, "ipv6": True}, {"ipv6": False}, "neither ipv4"),
        ({}, "rpc", {"tcp": "127.0.0.1:7373"}, {"tcp": "0.0.0.0:7373"}, "not a loopback address"),
        ({}, "rpc", {"tcp": "0.0.0.0:7373", "auth_key": "secret"}, {"auth_key": ""}, "not a loopback address"),
    ],
)
def test_one_change_turns_valid_settings_into_a_conflict(rest, section, valid, change, error):
    merge([ConfigSource({**rest, section: valid})])
    with pytest.raises(ConfigError, match=error):
        merge([ConfigSource({**rest, section: valid | change})])


def test_an_open_rpc_address_is_accepted_if_the_caller_needs_no_key():
    assert merge([ConfigSource({"rpc": {"tcp": "0.0.0.0:7373"}})], rpc_needs_key=False).rpc.tcp == "0.0.0.0:7373"
