"""No message shows the value of a setting that is declared as secret."""

from __future__ import annotations

import re

import pytest

from gossipd.config.loader import load
from gossipd.config.schema import SETTINGS, TABLES
from gossipd.config.serf_json import SERF_KEY_BY_SETTING
from gossipd.config.value_types import ListOf, Setting, Text
from gossipd.daemon.settings.warnings import readable_key_warnings
from gossipd.errors import ConfigError

VALUE = "Zq9Zq9Zq9"
SECRETS = ["api.token", "rpc.auth_key", "encryption.key"]
PLACES = [
    *("[SECTION]\nKEY = @", "[ 'SECTION' ]\r\n\t\"KEY\"=@\r\n", "SECTION.KEY = @", "'SECTION' . 'KEY' = @"),
    *('[SECTION]\n"ESCAPED" = @', 'SECTION = { bind = "", KEY = @ }', "SECTION = {\n\nKEY = @,,\n}"),
    *("[SECTION] KEY = @", '[SECTION]\nbind = "" KEY = @', '[SECTION]\nbind = "" "ESCAPED" = @', "[node]\nKEY = @"),
    *("[SECTION]\nKEY: @", "[SECTION]\ntypo = @", "[SECTION]\nKEY = ''\nKEY = @", "[SECTION]\n// KEY = @"),
    *("[SECTION]\nKEY = ''\n\n\n@==", '[node]\nname = """\n[SECTION]\nKEY = @', "[node]\nname = '\n[SECTION]\nKEY = @"),
]
VALUES = [
    *("@", '"@', "'@", '@"', "“@”", '"@";', '"@\\q"', '"@" "@"', '["@"]', '["@", 1]', '{ a = "@" }', '"@\\u0000"'),
    *('"""\n\n\n@\\q"""', "'''\n\n\n@", '"""\n[node]\nname=@\\q"""', "[\n\n\n@]"),
]


@pytest.fixture
def new_secret(monkeypatch):
    """Declare a secret whose name does not suggest one, and whose type quotes invalid items."""
    monkeypatch.setitem(SETTINGS["log"], "pin", Setting(ListOf(Text(pattern="1+"), "ones"), (), "", secret=True))


def assert_hidden(path, places, section, key):
    for place in places:
        place = place.replace("SECTION", section).replace("KEY", key)
        place = place.replace("ESCAPED", "".join(f"\\u{ord(char):04x}" for char in key))
        for value in VALUES:
            path.write_text(place.replace("@", value.replace("@", VALUE)))
            with pytest.raises(ConfigError) as caught:
                load([str(path)])
            assert "Zq9" not in str(caught.value)


@pytest.mark.parametrize("name", SECRETS)
def test_no_error_in_toml_shows_a_secret(tmp_path, name):
    assert_hidden(tmp_path / "x.toml", PLACES, *name.split("."))


@pytest.mark.parametrize("name", [name for name in SECRETS if name in SERF_KEY_BY_SETTING])
def test_no_error_in_serfs_json_shows_a_secret(tmp_path, name):
    places = ['{"KEY": @}', '{"bind": "", "KEY": @}', '{"bind": "", "ESCAPED": @}', '{"KEY":\n\n\n@}', '{\n"typo": @}']
    for key in SERF_KEY_BY_SETTING[name], SERF_KEY_BY_SETTING[name].upper():
        assert_hidden(tmp_path / "x.json", places, "", key)


@pytest.mark.parametrize("form", ['"""@"""', '["""@"""]'])
def test_a_string_that_has_swallowed_a_secret_is_refused_without_being_quoted(tmp_path, form):
    path = tmp_path / "x.toml"
    value = form.replace("@", f'x\n[api]\ntoken = "{VALUE}"\n')
    for section, table in SETTINGS.items():
        for key in table:
            path.write_text(f"[{section}]\n{key} = {value}")
            with pytest.raises(ConfigError) as caught:
                load([str(path)])
            assert "Zq9" not in str(caught.value) and "the line that sets token" in str(caught.value)


def test_an_error_quotes_no_string_of_several_lines(tmp_path):
    path = tmp_path / "x.toml"
    path.write_text(f'[log]\nlevel = """x\n{VALUE}"""\nformat = """x\n"""')
    with pytest.raises(ConfigError) as caught:
        load([str(path)])
    assert "Zq9" not in str(caught.value) and r"not 'x\n'" in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        '[[handler]]\non = ["user"]\nrun = """@"""',
        '[[service]]\nname = "web"\nport = 80\nlabels = ["""@"""]\nmeta.a = """@"""',
        '[join]\nseeds = ["""exec:/bin/@"""]',
        '[node.tags]\na = """@"""',
    ],
)
def test_a_script_or_a_free_text_may_assign_a_token(tmp_path, text):
    path = tmp_path / "x.toml"
    path.write_text(text.replace("@", 'true\ntoken="abc"\n'))
    assert not load([str(path)]).notices


def test_the_declaration_is_all_that_a_new_secret_needs(tmp_path, new_secret):
    path = tmp_path / "x.toml"
    assert_hidden(path, PLACES, "log", "pin")
    path.write_text('log.pin = ["111"]')
    path.chmod(0o644)
    assert len(list(readable_key_warnings(load([str(path)])))) == 1


def test_every_setting_that_is_named_like_a_secret_is_declared_as_one():
    settings = {f"{section}.{key}": one for section, table in TABLES.items() for key, one in table.items()}
    assert [name for name, setting in settings.items() if setting.secret] == SECRETS
    assert {name for name in settings if re.search("keys?$|token|pass|secret|credential", name)} <= set(SECRETS)
