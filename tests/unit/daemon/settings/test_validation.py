"""The checks of the settings that go beyond their schema."""

from __future__ import annotations

import pytest

from gossipd.config.loader import load
from gossipd.daemon.settings.validation import resolve_permissions, validate
from gossipd.errors import ConfigError


def settings(tmp_path, text: str):
    (tmp_path / "a.toml").write_text(text)
    return load([str(tmp_path / "a.toml")])


def test_tags_that_are_too_large_are_blamed_on_the_file_that_holds_them(tmp_path):
    (tmp_path / "tags.json").write_text('{"a": "%s"}' % ("x" * 600))
    with pytest.raises(ConfigError, match=r"a\.toml:1"):
        validate(settings(tmp_path, f'node.tags = {{a = "{"x" * 600}"}}'))
    config = settings(tmp_path, f'node.tags_file = "{tmp_path}/tags.json"')
    with pytest.raises(ConfigError, match=r"tags\.json: "):
        validate(config)


def test_an_invalid_keyring_file_is_an_error(tmp_path):
    (tmp_path / "ring").write_text("[")
    config = settings(tmp_path, f'encryption.keyring_file = "{tmp_path}/ring"')
    with pytest.raises(ConfigError, match="/ring"):
        validate(config)


@pytest.mark.parametrize("key", ["read", "event", "admin"])
def test_an_unknown_user_is_blamed_on_the_list_that_names_it(tmp_path, key):
    config = settings(tmp_path, f'rpc.{key} = ["no-such-user"]')
    with pytest.raises(ConfigError) as caught:
        resolve_permissions(config)
    assert str(caught.value).startswith(f"{config.where('rpc', key)}: ")


@pytest.mark.parametrize(
    ("tags", "blamed"),
    [
        ("", "room for 30 of 32 services, and none for service-31, service-32:"),
        (f'node.tags.a = "{"x" * 510}"', r"a\.toml"),
    ],
    ids=["services", "tags"],
)
def test_what_does_not_fit_is_named(tmp_path, tags, blamed):
    services = "".join(f'\n[[service]]\nname = "service-{port}"\nport = {port}' for port in range(1, 33))
    with pytest.raises(ConfigError, match=blamed):
        validate(settings(tmp_path, tags + services))
