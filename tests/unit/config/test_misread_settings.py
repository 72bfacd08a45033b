"""Settings that do not mean what they seem to say, and their harmless neighbors."""

from __future__ import annotations

import pytest

from gossipd.config.flags import parse
from gossipd.daemon.settings.warnings import read_settings
from gossipd.errors import ConfigError

SERVICE = '[[service]]\nname = "web"\nport = 80\n'


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("gossipd.daemon.services.foreign_hosts.own_hosts", lambda: {"192.0.2.1", "2001:db8::1"})

    def read(text, flags=""):
        (tmp_path / "file").write_text(text)
        return read_settings(["file"], parse(flags.split()).flags)

    return read


@pytest.mark.parametrize(
    ("text", "start"),
    [
        ('[service.meta]\nteam = "a"\nhttp = "/health"', "file:6: service.meta.http: is below [service.meta]"),
        (f'meta.run = "a"\n{SERVICE.replace("web", "db")}[service.meta]\nrun = "a"', "file:9: service.meta.run:"),
        ('[node.tags]\nname = "a"', "file:5: node.tags.name: is below [node.tags]"),
        ('http = "http://192.0.2.6/"', "service web: http names 192.0.2.6,"),
        ('http = "https://[2001:db8::6]:80/"', "service web: http names 2001:db8::6,"),
        (r'labels = ["PathRegexp(`\bjs`)"]', r"file:4: service.labels: \b in double quotes"),
    ],
)
def test_a_setting_that_means_something_else_gets_a_warning(read, text, start):
    (notice,) = read(SERVICE + text).notices
    assert notice.startswith(start)


@pytest.mark.parametrize(
    "text",
    [
        'meta = { http = "2" }',
        'http = "/"\n[service.meta]\nhttp = "2"\nname = "shop"',
        *(f'http = "http://{host}/"' for host in ("192.0.2.1", "[2001:DB8:0::1]", "127.0.0.2", "0.0.0.0", "a.example")),
        'http = "http://192.0.2.6/"\n[network]\nadvertise = "192.0.2.6:7000"',
        r"labels = ['PathRegexp(`\b\.js$`)']",
    ],
)
def test_a_harmless_neighbor_gets_none(read, text):
    assert read(SERVICE + text).notices == ()


def test_a_misplaced_number_is_to_be_moved_and_not_quoted(read):
    with pytest.raises(ConfigError, match=r"^file:5: service.meta.fall: .* move it above"):
        read(f"{SERVICE}[service.meta]\nfall = 3")


@pytest.mark.parametrize("value", [r'["a=PathRegexp(`\.js$`)"]', r'["C:\users"]', '["a \\\nb"]', r'["""\d"""]'])
def test_a_backslash_is_named(read, value):
    with pytest.raises(ConfigError, match=r"^file:[45]: is not valid TOML: (Unescaped|Invalid hex)"):
        read(f"{SERVICE}labels = {value}\n")


def test_a_backslash_is_named_in_json(read):
    with pytest.raises(ConfigError, match=r"Invalid \\escape: line 1 "):
        read(r'{"tags": {"a": "b=\.js"}}')


@pytest.mark.parametrize(("text", "hours"), [("1d", 24), ("1w", 168), ("1 day 30min", 24.5)])
def test_only_toml_has_the_units_of_the_command_line(read, text, hours):
    assert read(f'[serf]\ntombstone_timeout = "{text}"').value("serf", "tombstone_timeout") == hours * 3600
    with pytest.raises(ConfigError, match="expected a duration"):
        read(f'{{"tombstone_timeout": "{text}"}}')


def test_a_flag_that_replaces_another_gets_a_warning(read):
    config = read("", "--node a --node b --tag x=1 --tag y=1 --tag x=2 --tag y=1 --log-level info --log-level debug")
    assert (config.node.name, [notice.partition(":")[0] for notice in config.notices]) == ("b", ["--node", "--tag x"])
