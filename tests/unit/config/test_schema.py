"""The Config object: derived values, the origin of settings, and what a reload takes from it."""

from __future__ import annotations

from gossipd.config.flags import parse
from gossipd.config.loader import load, merge
from gossipd.config.schema import SETTINGS, Config
from gossipd.config.source import ConfigSource


def config_of(**sections: dict) -> Config:
    return merge([ConfigSource(sections)])


def test_the_probe_timeout_may_equal_the_probe_interval():
    assert config_of(swim={"probe_timeout": "2s", "probe_interval": "2s"}).value("swim", "probe_timeout") == 2.0


def test_discovery_uses_the_gossip_interface_only_if_that_is_a_name():
    assert config_of(network={"interface": "eth0"}).discovery.interfaces == ("eth0",)
    assert config_of(network={"interface": "10.0.0.0/8"}).discovery.interfaces == ()


def test_a_setting_taken_from_another_config_returns_to_its_default_if_that_does_not_set_it():
    lists = {"handler": [{"run": "x"}], "service": [{"name": "web", "port": 80}]}
    new = config_of(node={"name": "new"}, log={"level": "debug", "format": "json"}, **lists)
    running = config_of(node={"name": "old"}, log={"level": "error"})
    result = new.with_settings_from(running, {("node", "name"), ("log", "format")})
    assert (result.node.name, result.log.level, result.log.format) == ("old", "debug", "auto")
    assert (result.handlers, result.services) == (new.handlers, new.services)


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


def test_a_core_setting_sets_the_field_of_its_name_unless_it_is_listed_here():
    fields = {key: setting.target for table in SETTINGS.values() for key, setting in table.items() if setting.target}
    assert {key: field for key, field in fields.items() if field.partition(".")[2] not in (key, f"{key}_s")} == {
        "packet_size": "swim.packet_bytes",
        "compression": "swim.compress",
        "flush_interval": "serf.snapshot_flush_s",
        "recovery_interval": "serf.snapshot_recovery_s",
        "coalesce_period": "serf.member_period_s",
        "quiescent_period": "serf.member_quiescent_s",
        "user_coalesce_period": "serf.user_period_s",
        "user_quiescent_period": "serf.user_quiescent_s",
        "max_queue_depth": "serf.queue_depth_max",
        "min_queue_depth": "serf.queue_depth_min",
        "user_event_size_limit": "serf.user_event_bytes",
        "query_size_limit": "serf.query_bytes",
        "query_response_size_limit": "serf.query_response_bytes",
        "validate_node_names": "serf.validate_names",
    }


def test_a_change_counts_if_either_side_sets_it_but_not_if_it_only_follows_from_the_profile():
    old = config_of(node={"name": "a"}, log={"level": "info"})
    new = config_of(network={"profile": "wan"})
    assert old.changed_settings(new) == [("node", "name"), ("network", "profile")]
    assert old.where("rpc", "tcp") == "rpc.tcp"


def test_the_swim_layer_gets_the_keyring():
    keys = (bytes(16), bytes(32))
    assert Config().swim_config("a", bytes(4), 1, 2, keys).keys == keys


def test_the_mdns_name_reaches_the_core_but_is_not_the_cluster_name_that_signatures_contain():
    config = config_of(discovery={"cluster": "prod"})
    swim = config.swim_config("n", bytes(4), 1, 1, ())
    assert (swim.mdns_name, swim.cluster) == ("prod", "")
    assert config.core_values()["swim.mdns_name"] == "prod"
