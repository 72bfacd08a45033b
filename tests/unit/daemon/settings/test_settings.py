"""The report of the settings, and the description of the tags that clients have changed."""

from __future__ import annotations

import pytest

from gossipd.config.handlers import Handler
from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.config.source import ConfigSource
from gossipd.daemon.settings.settings import Settings


def configured(**sections) -> Config:
    return load([], ConfigSource(sections))


def rows(settings: Settings, *columns: str) -> dict[str, tuple]:
    return {row["Name"]: tuple(row[column] for column in columns) for row in settings.report()}


@pytest.mark.parametrize(
    ("current", "text"),
    [
        ({"role": "web", "dc": "a", "extra": "1"}, ""),
        ({"role": "db"}, "a client has set role=db, no dc"),
        ({}, ""),
    ],
)
def test_only_configured_tags_that_differ_count_as_overridden(current, text):
    config = configured(node={"tags": {"role": "web", "dc": "a"}})
    assert Settings(config, lambda: current).describe_tag_overrides() == text


def test_the_report_omits_defaults_masks_secrets_and_notes_overrides_only_at_the_tags(tmp_path):
    path = tmp_path / "a.toml"
    path.write_text('node.tags = {role = "web"}\nrpc.auth_key = "sesame"\n')
    settings = Settings(load([str(path)]), lambda: {"role": "db"})
    assert rows(settings, "Waiting", "Changed") == {
        "node.tags": (False, "a client has set role=db"),
        "rpc.auth_key": (False, ""),
    }
    value, source = rows(settings, "Value", "Source")["rpc.auth_key"]
    assert value == "(secret)" and source.startswith(str(path))


def test_settings_that_wait_for_a_restart_show_their_next_value_even_if_it_is_the_default():
    config = configured(node={"name": "ann"}, rpc={"auth_key": "sesame"})
    settings = Settings(config, dict)
    settings.replace(config, configured(node={"name": "bea"}))
    assert settings.config is config
    assert rows(settings, "Value", "Waiting") == {"node.name": ('"bea"', True), "rpc.auth_key": ('""', True)}


@pytest.mark.parametrize(
    "changed",
    [
        configured(node={"name": "bea"}),
        Config(services=(Service("web", 80),)),
        Config(handlers=(Handler((("user", ""),), "true", 1.0),)),
    ],
    ids=["setting", "service", "handler"],
)
def test_only_the_settings_of_the_latest_reload_count_as_last_read(changed):
    settings = Settings(Config(), dict)
    settings.replace(Config(), changed)
    assert settings.were_last_read(changed) and not settings.were_last_read(Config())
