"""The Config object: derived values, the origin of settings, and what a reload takes from it."""

from __future__ import annotations

from gossipd.config.flags import parse
from gossipd.config.loader import load, merge
from gossipd.config.schema import Config
from gossipd.config.source import ConfigSource


def config_of(**sections: dict) -> Config:
    return merge([ConfigSource(sections)])


def test_the_probe_timeout_may_equal_the_probe_interval():
    assert config_of(swim={"probe_timeout": "2s", "probe_interval": "2s"}).value("swim", "probe_timeout") == 2.0


def test_discovery_uses_the_gossip_interface_only_if_that_is_a_name():
    assert config_of(network={"interface": "eth0"}).discovery.interfaces == ("eth0",)
    assert config_of(network={"interface": "10.0.0.0/8"}).discovery.interfaces == ()


def test_a_setting_taken_from_another_config_returns_to_its_default_if_that_does_not_set_it():
    new = config_of(node={"name": "new"}, log={"level": "debug", "format": "json"})
    running = config_of(node={"name": "old"}, log={"level": "error"})
    result = new.with_settings_from(running, {("node", "name"), ("log", "format")})
    assert (result.node.name, result.log.level, result.log.format) == ("old", "debug", "auto")


def test_a_reload_gives_the_core_no_setting_that_needs_a_restart():
    values = config_of(swim={"eager": False, "gossip_nodes": 7}).core_values()
    assert values["swim.gossip_nodes"] == 7 and "swim.eager" not in values


def test_the_origin_of_a_setting_is_its_file_and_line_or_its_flag(tmp_path):
    (tmp_path / "a.toml").write_text('[node]\nname = "x"\n')
    (tmp_path / "b.json").write_text('{\n\n"log_level": "warn"}')
    arguments = parse(["--config", f"{tmp_path}/a.toml", "--config", f"{tmp_path}/b.json", "--join", "h"])
    config = load(arguments.paths, arguments.flags)
    assert config.origin("node", "name") == f"{tmp_path}/a.toml:2"
    assert config.origin("log", "level") == f"{tmp_path}/b.json:3"
    assert config.origin("join", "seeds") == "--join"
    assert config.origin("rpc", "tcp") == ""  # This is Serf's default, which no file sets.
    assert config.origin("log", "format") == ""
