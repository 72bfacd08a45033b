"""Usual mistakes in TOML and JSON: the line is shown, and the cause named."""

from __future__ import annotations

import tomllib

import pytest

from gossipd.config.loader import load
from gossipd.config.syntax_errors import LINE_SHOWN_MAX
from gossipd.errors import ConfigError


def parser_takes(text):
    """Python's parser reads TOML 1.0 up to 3.14, and TOML 1.1 from 3.15 on."""
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return False
    return True


def complaint(path, text):
    path.write_text(text)
    with pytest.raises(ConfigError) as refusal:
        load([str(path)])
    return str(refusal.value).removeprefix(f"{path}:")


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("name = web1", 'text needs plain quotes, as in "web1"'),
        ("name = “web1”", 'text needs plain quotes, " instead of “'),
        ("bind = 192.0.2.10", 'text needs plain quotes, as in "192.0.2.10"'),
        ("bind = ::1", 'text needs plain quotes, as in "::1"'),
        ("bind = 2001:db8::1", 'text needs plain quotes, as in "2001:db8::1"'),
        ("retry_interval = 10s", 'text needs plain quotes, as in "10s"'),
        ("seeds = [10.0.0.1]", 'text needs plain quotes, as in "10.0.0.1"'),
        ('seeds = ["a", db1.example]', 'text needs plain quotes, as in "db1.example"'),
        ("tags = { role = web }", 'text needs plain quotes, as in "web"'),
        ("compression = True", "write true or false"),
        ("compression = yes", "write true or false"),
        ('name = "web1" // ours', "comments are not possible here"),
        ('name = "web1";', "unexpected ;"),
        ("name: web1", "Expected '=' after a key in a key/value pair"),
        ('name =\u00a0"web1"', "an invisible character, U+00A0; type a blank instead"),
        ("```toml", "this line is not part of the settings"),
        ("<<<<<<< HEAD", "Invalid statement"),
        ('name = "web1', "the closing quote is missing"),
        ("name = 'web1", "the closing quote is missing"),
        ('seeds = ["a" "b"]', "a comma is missing before this"),
        ("seeds = ['a' 'b']", "a comma is missing before this"),
        ('seeds = ["a""]', "a quote is missing or one too many"),
    ],
)
def test_in_toml(tmp_path, line, cause):
    shown = line.replace("\u00a0", " ")
    assert complaint(tmp_path / "x.toml", f"[node]\r\n  {line}\r\n[join]\r\n") == f"2: {shown}: {cause}"


def test_an_inline_table_that_is_never_closed_is_refused_where_it_cannot_go_on(tmp_path):
    said = complaint(tmp_path / "x.toml", '[node]\r\n  tags = { role = "web"\r\n[join]\r\n')
    assert said == (
        "3: [join]: Unclosed inline table"
        if parser_takes("a = {\n}")
        else '2: tags = { role = "web": { and } must be on one line'
    )


@pytest.mark.parametrize(
    ("tags", "role", "refusal"),
    [
        ('{\nrole = "web"\n}', "web", "2: tags = {: { and } must be on one line"),
        ('{ role = "web", }', "web", '2: tags = { role = "web", }: the last comma is one too many'),
        (r'{ role = "w\x65b" }', "web", r"""2: tags = { role = "w\x65b" }: Unescaped '\' in a string"""),
        (r'{ role = "\e" }', "\x1b", r"""2: tags = { role = "\e" }: Unescaped '\' in a string"""),
    ],
)
def test_what_only_toml_1_1_allows_is_read_or_refused_with_its_line(tmp_path, tags, role, refusal):
    path, text = tmp_path / "x.toml", f"[node]\ntags = {tags}\n"
    if parser_takes(text):
        path.write_text(text)
        assert load([str(path)]).serf_config().tags == {"role": role}
    else:
        assert complaint(path, text) == refusal


def test_a_time_without_seconds_is_no_duration_for_either_parser(tmp_path):
    said = complaint(tmp_path / "x.toml", "[join]\nretry_interval = 01:30\n")
    assert said.startswith(
        "2: join.retry_interval: expected "
        if parser_takes("a = 01:30")
        else "2: retry_interval = 01:30: text needs plain quotes"
    )


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('"a": web1', 'text needs plain quotes, as in "web1"'),
        ('"a": 192.0.2.1', 'text needs plain quotes, as in "192.0.2.1"'),
        ('"a": True', "write true or false"),
        ("'a': 1", "text needs plain quotes, \" instead of '"),
        ('"a": “x”', 'text needs plain quotes, " instead of “'),
        ('"a": "x" "b": "y"', "a comma is missing before this"),
        ('"a": "x', "the closing quote is missing"),
        ('"a": ["x",]', "the last comma is one too many"),
        ('"a": 1 # why', "comments are not possible here"),
    ],
)
def test_in_serfs_json(tmp_path, line, cause):
    for end in "\n", "\r\n":
        assert complaint(tmp_path / "x.conf", f"{{{end}{line}{end}}}{end}") == f"2: {line}: {cause}"


def test_the_place_may_be_the_end_of_the_file(tmp_path):
    assert complaint(tmp_path / "x.toml", "[node]\nname =\n\n") == "2: name =: Invalid value"
    assert complaint(tmp_path / "x.json", '{"a": 1,\n}\n') == '1: {"a": 1,: the last comma is one too many'


@pytest.mark.parametrize(
    "text",
    [
        "[encryption]\nkey = {}",
        "[ encryption ]\nkee = {}",
        "encryption.key = {}",
        "[rpc]\nauth_key = {}",
        '[rpc]\nauth_key = "{}" x',
        "[encryption]\nlabel = 'x'\n{}",
        '{{"encrypt_key": {}}}',
        '{{"rpc_auth":\n{}}}',
    ],
)
def test_a_line_with_a_key_is_not_shown(tmp_path, text):
    said = complaint(tmp_path / "x", text.format("c2VjcmV0"))
    assert "c2V" not in said and said[0].isdigit()


def test_of_a_long_line_the_beginning_is_shown(tmp_path):
    assert complaint(tmp_path / "x", "x = " + 9999 * " " + "a").partition(": text")[0] == "1: x ="
    assert len(complaint(tmp_path / "x", "x = ['" + 9999 * "x" + "' 'b']")) < LINE_SHOWN_MAX + 60
