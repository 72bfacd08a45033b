"""Common syntax errors in TOML and JSON are reported with the offending line and advice."""

from __future__ import annotations

import tomllib

import pytest

from gossipd.config.loader import load
from gossipd.config.syntax_errors import LINE_SHOWN_MAX
from gossipd.errors import ConfigError

BACKSLASH = r"invalid escape: to keep the backslash, put the string in single quotes, or write \\"


def parser_accepts(text):
    """Python's parser reads TOML 1.0 up to 3.14, and TOML 1.1 from 3.15 on."""
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return False
    return True


def error_for(path, text):
    path.write_text(text)
    with pytest.raises(ConfigError) as expected:
        load([str(path)])
    return str(expected.value).removeprefix(f"{path}:")


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("name = web1", 'strings must be quoted, as in "web1"'),
        ("name = “web1”", 'strings need straight double quotes: use " instead of “'),
        ("bind = 192.0.2.10", 'strings must be quoted, as in "192.0.2.10"'),
        ("bind = ::1", 'strings must be quoted, as in "::1"'),
        ("bind = 2001:db8::1", 'strings must be quoted, as in "2001:db8::1"'),
        ("retry_interval = 10s", 'strings must be quoted, as in "10s"'),
        ("seeds = [10.0.0.1]", 'strings must be quoted, as in "10.0.0.1"'),
        ('seeds = ["a", db1.example]', 'strings must be quoted, as in "db1.example"'),
        ("tags = { role = web }", 'strings must be quoted, as in "web"'),
        ("compression = True", "a boolean must be true or false"),
        ("compression = yes", "a boolean must be true or false"),
        ('name = "web1" // ours', "comments are not allowed here"),
        ('name = "web1";', "unexpected ;"),
        ("name: web1", "Expected '=' after a key in a key/value pair"),
        ('name =\u00a0"web1"', "invisible character U+00A0: replace it with a space"),
        ('name = "web1', "missing closing quote"),
        ("name = 'web1", "missing closing quote"),
        ('seeds = ["a" "b"]', "missing comma"),
        ("seeds = ['a' 'b']", "missing comma"),
        ('seeds = ["a""]', "unbalanced quotes"),
    ],
)
def test_in_toml(tmp_path, line, cause):
    shown = line.replace("\u00a0", " ")
    assert error_for(tmp_path / "x.toml", f"[node]\r\n  {line}\r\n[join]\r\n") == f"2: {shown}: {cause}"


def test_an_unclosed_inline_table_is_reported_where_the_parser_stops(tmp_path):
    output = error_for(tmp_path / "x.toml", '[node]\r\n  tags = { role = "web"\r\n[join]\r\n')
    assert output == (
        "3: Unclosed inline table"
        if parser_accepts("a = {\n}")
        else '2: tags = { role = "web": { and } must be on the same line'
    )


@pytest.mark.parametrize(
    ("tags", "role", "expected"),
    [
        ('{\nrole = "web"\n}', "web", "2: tags = {: { and } must be on the same line"),
        ('{ role = "web", }', "web", '2: tags = { role = "web", }: trailing comma'),
        (r'{ role = "w\x65b" }', "web", f"2: {BACKSLASH}"),
        (r'{ role = "\e" }', "\x1b", r"""2: tags = { role = "\e" }: """ + BACKSLASH),
    ],
)
def test_what_only_toml_1_1_allows_is_read_or_refused_with_its_line(tmp_path, tags, role, expected):
    path, text = tmp_path / "x.toml", f"[node]\ntags = {tags}\n"
    if parser_accepts(text):
        path.write_text(text)
        assert load([str(path)]).serf_config().tags == {"role": role}
    else:
        assert error_for(path, text) == expected


def test_a_time_without_seconds_is_no_duration_for_either_parser(tmp_path):
    output = error_for(tmp_path / "x.toml", "[join]\nretry_interval = 01:30\n")
    assert output.startswith(
        "2: join.retry_interval: expected "
        if parser_accepts("a = 01:30")
        else "2: retry_interval = 01:30: strings must be quoted"
    )


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('"bind": web1', 'strings must be quoted, as in "web1"'),
        ('"bind": 192.0.2.1', 'strings must be quoted, as in "192.0.2.1"'),
        ('"bind": True', "a boolean must be true or false"),
        ("'bind': 1", "strings need straight double quotes: use \" instead of '"),
        ('"bind": “x”', 'strings need straight double quotes: use " instead of “'),
        ('"bind": "x" "b": "y"', "missing comma"),
        ('"bind": "x', "missing closing quote"),
        ('"bind": ["x",]', "trailing comma"),
        ('"bind": 1 # why', "comments are not allowed here"),
    ],
)
def test_in_serfs_json(tmp_path, line, cause):
    for end in "\n", "\r\n":
        assert error_for(tmp_path / "x.conf", f"{{{end}{line}{end}}}{end}") == f"2: {line}: {cause}"


def test_the_place_may_be_the_end_of_the_file(tmp_path):
    assert error_for(tmp_path / "x.toml", "[node]\nname =\n\n") == "2: name =: Invalid value"
    assert error_for(tmp_path / "x.json", '{"bind": 1,\n}\n') == '1: {"bind": 1,: trailing comma'


@pytest.mark.parametrize(
    "text",
    [
        "[encryption]\nkey = {}",
        "[ encryption ]\nkee = {}",
        "[node]\n[encryption]\nkee = {}\n[log]",
        "encryption.key = {}",
        "[rpc]\nauth_key = {}",
        '[rpc]\nauth_key = "{}" x',
        "[encryption]\nlabel = 'x'\n{}",
        '{{"encrypt_key": {}}}',
        '{{"rpc_auth":\n{}}}',
    ],
)
def test_a_line_with_a_key_is_not_shown(tmp_path, text):
    output = error_for(tmp_path / "x", text.format("c2VjcmV0"))
    assert "c2V" not in output and output[0].isdigit()


def test_a_line_is_shown_if_keys_are_only_in_other_tables(tmp_path):
    text = "[encryption]\nkey = 'a'\n[node]\nname = 'b'\nbind = web\nkey = 'c'\n[encryption.x]"
    assert error_for(tmp_path / "x", text) == '5: bind = web: strings must be quoted, as in "web"'


def test_an_unclosed_quote_is_reported_on_its_own_line_after_closed_ones(tmp_path):
    assert error_for(tmp_path / "x", "a = 'x'\n\nname = 'y\n\nc = 1\n") == "3: name = 'y: missing closing quote"


def test_of_a_long_line_the_beginning_is_shown(tmp_path):
    assert error_for(tmp_path / "x", "run = " + 9999 * " " + "a").partition(": strings")[0] == "1: run ="
    assert len(error_for(tmp_path / "x", "run = ['" + 9999 * "x" + "' 'b']")) < LINE_SHOWN_MAX + 60


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("```toml", "remove this line: it is a Markdown code fence, not a setting"),
        ("<<<<<<< HEAD", "Invalid statement"),
        ("token = abc", "strings must be quoted"),
        ("bind = abc", 'bind = abc: strings must be quoted, as in "abc"'),
        ("[node", "[node: Expected ']' at the end of a table declaration"),
    ],
)
def test_only_a_line_that_is_known_to_be_public_is_quoted(tmp_path, line, message):
    assert error_for(tmp_path / "x", f"[api]\n{line}\n") == f"2: {message}"
