"""Files and flags of `serf agent`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gossipd.config.schema import Config
from gossipd.errors import ConfigError
from gossipd.serfcli.agent.settings import OPEN_RPC_WARNING, read_agent_settings
from gossipd.serfcli.output import CommandFailed

KEY, KEY_BYTES = "AAECAwQFBgcICQoLDA0ODw==", bytes(range(16))


def config(*argv: str) -> Config:
    return read_agent_settings(list(argv)).config


def error_for(*argv: str) -> str:
    with pytest.raises((ConfigError, CommandFailed)) as caught:
        read_agent_settings(list(argv))
    return str(caught.value)


def a_file(path: Path, **values: object) -> str:
    path.write_text(json.dumps(values))
    return f"-config-file={path}"


def test_flags_alone():
    settings = config(
        "-node=a",
        "-bind=127.0.0.1",
        "-tag",
        "a=1",
        "-tag=b=x=y",
        "-role=web",
        "-profile=wan",
        "-snapshot=/x",
        "-rejoin",
        "-disable-compression",
        "-protocol=4",
        "-broadcast-timeout=7s",
        f"-encrypt={KEY}",
        "-discover=c",
        "-replay",
        "ignored",
        "-node=b",
    )
    assert (settings.node.name, settings.network.bind, settings.network.profile) == ("a", "127.0.0.1", "wan")
    assert settings.core == {
        "serf.tags": {"a": "1", "b": "x=y", "role": "web"},
        "swim.compress": False,
        "serf.protocol": 4,
        "serf.rejoin_after_leave": True,
        "serf.broadcast_timeout_s": 7.0,
        "serf.user_first_at_once": False,
    }
    assert (settings.snapshot.path, settings.encryption.key, settings.discovery.cluster) == ("/x", KEY_BYTES, "c")
    assert settings.join.replay and settings.join.seeds == ()


def test_without_flags_the_agent_has_serfs_defaults():
    settings = config("-protocol=0")
    assert (settings.rpc.tcp, settings.network.bind, settings.leave.timeout_s) == ("127.0.0.1:7373", "0.0.0.0", 3.0)
    assert settings.leave.on_interrupt and not settings.leave.on_terminate and settings.serf_config().protocol == 5


def test_later_files_and_flags_win_but_nothing_is_taken_back(tmp_path):
    a_file(
        tmp_path / "1.json",
        node_name="one",
        leave_on_terminate=True,
        tags={"a": "1", "b": "1"},
        start_join=["x"],
        retry_max_attempts=3,
    )
    a_file(
        tmp_path / "2.json",
        NODE_NAME="two",
        leave_on_terminate=False,
        tags={"b": "2"},
        start_join=["y"],
        retry_max_attempts=0,
        event_handlers=["a.sh"],
        retry_join=["r"],
    )
    (tmp_path / "3.txt").write_text("not read")
    agent = read_agent_settings([f"-config-dir={tmp_path}", "-join=z", "-tag=c=3", "-event-handler=user=b.sh"])
    settings = agent.config
    assert (settings.node.name, settings.leave.on_terminate, settings.join.retry_max) == ("two", True, 3)
    assert settings.serf_config().tags == {"a": "1", "b": "2", "c": "3"}
    assert (agent.start_join, settings.join.seeds) == (["x", "y", "z"], ("r",))
    assert [handler.script for handler in settings.handlers] == ["a.sh", "b.sh"]


def test_the_order_on_the_command_line_is_the_order_of_files_and_directories(tmp_path):
    (tmp_path / "d").mkdir()
    a_file(tmp_path / "d" / "x.json", node_name="dir")
    first, second = a_file(tmp_path / "f", node_name="file"), f"-config-dir={tmp_path / 'd'}"
    assert config(first, second).node.name == "dir"
    assert config(second, first).node.name == "file"
    assert config(f"-config-file={tmp_path / 'd'}", f"-config-dir={tmp_path / 'f'}").node.name == "file"


def test_compression_is_only_switched_off_by_the_flag(tmp_path):
    assert config(a_file(tmp_path / "x", enable_compression=False)).core["swim.compress"]
    assert not config("-disable-compression").core["swim.compress"]


@pytest.mark.parametrize(
    "flags, text",
    [
        (["-tag", "x"], "Error: Invalid tag: 'x'"),
        (["-retry-interval=10"], "-retry-interval: expected a duration"),
        (["-event-handler=bogus=x.sh"], "-event-handler: Invalid event script: Event 'bogus' invoking 'x.sh'"),
        (["-bind=127.0.0.1:99999"], "-bind: expected an address"),
        (["-encrypt=zzz!"], "-encrypt: expected 16, 24 or 32 bytes in base64"),
        (["-profile=fast"], "-profile: expected one of"),
        (["-tags-file=x", "-tag", "a=b"], "-tags-file: cannot be combined with tags"),
        (["-keyring-file=x", f"-encrypt={KEY}"], "-keyring-file: cannot be combined with encrypt_key"),
        (["-config-file=/dev/zero"], "/dev/zero: is not a regular file"),
    ],
)
def test_an_invalid_value_is_reported_with_its_flag(flags, text):
    assert error_for(*flags).startswith(text)


def test_an_empty_or_malformed_address_is_tried_like_any_other():
    """Its join fails. Without it, `-join=$SEED` would start a lone node if the variable is not set."""
    agent = read_agent_settings(["-join=", "-retry-join=", "-retry-join=foo bar"])
    assert (agent.start_join, agent.config.join.seeds) == ([""], ("", "foo bar"))


def test_a_public_rpc_address_without_a_key_is_only_a_warning(tmp_path):
    file = a_file(tmp_path / "x", rpc_auth="s3cret")
    assert config("-rpc-addr=0.0.0.0:7373", file).notices == config("-rpc-addr=127.0.0.1:7373").notices == ()
    assert config("-rpc-addr=0.0.0.0:7373").notices == (f"-rpc-addr: {OPEN_RPC_WARNING}",)
    assert config(a_file(tmp_path / "y", rpc_addr=":7373")).notices == (
        f"{tmp_path}/y:1: rpc_addr: {OPEN_RPC_WARNING}",
    )


def test_an_advertised_address_without_a_port_gets_serfs_port():
    assert config("-bind=127.0.0.1:7950", "-advertise=127.0.0.2").network.advertise == "127.0.0.2:7946"


def test_the_log_goes_to_syslog_if_that_is_asked_for(tmp_path):
    file = a_file(tmp_path / "x", syslog_facility="LOCAL3", statsd_addr="127.0.0.1:8125")
    assert (
        read_agent_settings([file]).syslog_facility == ""
        and read_agent_settings(["-syslog"]).syslog_facility == "LOCAL0"
    )
    agent = read_agent_settings([file, "-syslog"])
    assert agent.syslog_facility == "LOCAL3"
    assert agent.config.notices == (f"{tmp_path}/x:1: statsd_addr: ignored, gossipd sends nothing to statsd",)


def test_the_last_syslog_facility_wins(tmp_path):
    first = a_file(tmp_path / "a", syslog_facility="LOCAL3", enable_syslog=True)
    agent = read_agent_settings([first, a_file(tmp_path / "b", syslog_facility="LOCAL4")])
    assert (agent.syslog_facility, agent.config.notices) == ("LOCAL4", ())


def test_the_flags_for_discovery_and_retries():
    settings = config("-iface=eth0", "-mdns-iface=eth1", "-mdns-disable-ipv4", "-retry-max=4", "-retry-interval=9s")
    assert (settings.network.interface, settings.discovery.interfaces) == ("eth0", ("eth1",))
    assert (settings.discovery.ipv4, settings.discovery.ipv6) == (False, True)
    assert (settings.join.retry_max, settings.join.retry_interval_s) == (4, 9.0)
    discovery = config("-mdns-disable-ipv6").discovery
    assert (discovery.ipv4, discovery.ipv6) == (True, False)


def test_the_tags_file_is_read_and_the_keyring_file_must_have_a_key(tmp_path):
    (tmp_path / "tags").write_text('{"a": "1"}')
    assert config(f"-tags-file={tmp_path}/tags").serf_config().tags == {"a": "1"}
    keyring = tmp_path / "keyring"
    keyring.write_text(json.dumps([KEY]))
    assert config(f"-keyring-file={keyring}").encryption.keyring_file == str(keyring)
    keyring.write_text("[]")
    assert error_for(f"-keyring-file={keyring}") == f"{keyring}: expected a list of at least one key"
