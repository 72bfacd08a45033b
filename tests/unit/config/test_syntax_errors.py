"""Syntax errors in TOML and JSON are reported with their line and cause, and without any text of the file."""

from __future__ import annotations

import pytest

from gossipd.config.loader import load
from gossipd.errors import ConfigError

UNQUOTED = "strings need double quotes, and booleans are true or false"
CURLY = 'strings need straight quotes: "'
UNCLOSED = "the closing quote is missing"
COMMENT = "JSON has no comments, and those of TOML begin with #"


def error_for(path, text):
    path.write_text(text, "utf-8")
    with pytest.raises(ConfigError) as expected:
        load([str(path)])
    return str(expected.value).removeprefix(f"{path}:")


@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("language", "line", "cause"),
    [
        *(("TOML", f"bind = {value}", UNQUOTED) for value in ["web1", "192.0.2.1", "::1", "2001:db8::1", "/run/x"]),
        *(("TOML", f"a = {value}", UNQUOTED) for value in ["10s", "True", '["a", b.example]', "{ role = web }"]),
        ("TOML", "name = “web1”", CURLY),
        ("TOML", f'seeds = ["{"x" * 9999}", ‘a’]', CURLY),
        ("TOML", 'name =\u00a0"web1"', "remove the invisible character there"),
        ("TOML", 'name = "web1', UNCLOSED),
        *(("TOML", f"a = {value}", UNCLOSED) for value in ['["a", "b]', r'"say \"b\"', '"' + "b" * 500]),
        ("TOML", "name =\tweb1", UNQUOTED),
        *(("TOML", line, "") for line in ["a = 1;", 'a = {b: "c"}', "a = # why"]),
        *((language, "```", "remove the Markdown code fence") for language in ["TOML", "JSON"]),
        *(("TOML", line, COMMENT) for line in ["// why", "a = 1 /* why */"]),
        *(("JSON", line, COMMENT) for line in ["// why", '"a": 1, // why', "# why"]),
        *(("TOML", line, "") for line in ["name: web1", 'a = "b" c', 'a = ["b" "c"]', r'a = "b=\d+x"', "a =", "[a"]),
        *(("JSON", line, UNQUOTED) for line in ['"bind": web1', '"bind": 192.0.2.1', "\"bind\": 'a'"]),
        ("JSON", '"bind": “x”', CURLY),
        ("JSON", '"bind": "x', UNCLOSED),
        *(("JSON", line, "") for line in ['"a": "b" "c": 1', r'"a": "b=\d"']),
    ],
)
def test_an_error_has_its_line_and_a_cause_only_if_that_applies(tmp_path, language, line, cause, end):
    first, last = ("[node]", "[join]") if language == "TOML" else ("{", "}")
    message = error_for(tmp_path / f"x.{language.lower()}", end.join([first, f"  {line}", last, ""]))
    assert message.startswith(f"2: is not valid {language}: ")
    assert message.partition("; ")[2] == cause


def test_a_trailing_comma_in_json_is_named(tmp_path):
    assert "comma before" in error_for(tmp_path / "x.json", '{"bind": "a",\n}\n')  # From 3.13 on, by the parser.


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a = [\n  web1,\n]", UNQUOTED),
        ('\na = "b', UNCLOSED),
        ("\na = 'b", UNCLOSED),
        ("a = 1\na = 'b'\n", ""),
        ("# It's\na = [1,", ""),
    ],
)
def test_an_error_in_the_last_value_has_its_line(tmp_path, text, cause):
    message = error_for(tmp_path / "x.toml", text)
    assert (message[:2], message.partition("; ")[2]) == ("2:", cause)


def test_an_empty_json_file_is_named(tmp_path):
    assert error_for(tmp_path / "x.json", "\n") == " is not valid JSON: the file is empty"


@pytest.mark.parametrize(
    "text", ["[encryption]\nkey = {}", '[rpc]\nauth_key = "{}" x', "[encryption]\n{}", '{{"encrypt_key": {}}}']
)
def test_no_secret_is_shown(tmp_path, text):
    message = error_for(tmp_path / "x", text.format("c2VjcmV0") + "\n")
    assert "c2V" not in message and message[0].isdigit()
