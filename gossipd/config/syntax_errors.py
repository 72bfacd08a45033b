"""Turns syntax errors from Python's TOML and JSON parsers into advice for people who rarely write such files.

The parsers report the cause of an error only as English text, and tomllib reports the position that way too. This
module therefore has to match their wording. All of those patterns are in the `_PARSER_` constants below and nowhere
else. If a new Python version rewords a message, the user sees the parser's own message instead of the advice.

A broken file can have a secret anywhere, for example after a misspelled key or on a line of its own. A message
therefore quotes only a line that begins with the name of a public setting or of a table, and mentions no secret one.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Collection, Mapping
from functools import partial
from json import JSONDecodeError
from typing import NamedTuple

from gossipd.errors import ConfigError

# The wording of tomllib and json.
_PARSER_POSITION = re.compile(r" \(at (?:line (?P<line>\d+), column (?P<column>\d+)|end of document)\)$")
_PARSER_EXPECTED_KEY = re.compile("'='|Invalid statement")
_PARSER_EXPECTED_COMMA = re.compile("',' delimiter|Unclosed")
_PARSER_IN_INLINE_TABLE = re.compile("key part|inline table")
_PARSER_UNCLOSED_STRING = re.compile("character ('|at)|Expected \"'\"|Unterminated string")
_PARSER_UNCLOSED_LITERAL_STRING = re.compile('^Expected "\'"')
_PARSER_INVALID_TOML_ESCAPE = re.compile("^(Unescaped|Invalid hex value|Escaped character)")
_PARSER_INVALID_JSON_ESCAPE = re.compile(r"^Invalid \\")

LINE_SHOWN_MAX = 80
"""The number of characters of the offending line that an error message quotes."""
_LEADING_KEY = re.compile(r"""[\s{"']*(?:\w+\.)?(\w+)["']?[\s=:]""")
_WRONG_QUOTES = "“”„‟‘’‚‛«»`´'"
_UNQUOTED_WORD = re.compile(r"[^\s,;=\[\]{}\"'#]+")
_BOOLEAN_WORDS = ("true", "false", "yes", "no", "on", "off")


class _Advice(NamedTuple):
    """The explanation of a syntax error."""

    text: str
    example: str = ""  # the corrected value; it comes from the file, so it is left out if it may be a secret


def toml_syntax_error(
    path: str, text: str, error: Exception, tables: Mapping[str, Collection[str]], secret_keys: Collection[str]
) -> ConfigError:
    """Convert the `error` that `tomllib.loads(text)` raised to a ConfigError. The lines of `text` must end in LF."""
    match = _PARSER_POSITION.search(str(error))
    if not match:
        # A number with too many digits for Python is reported without a position.
        return ConfigError(f"{path}: {error}")
    parser_message = str(error)[: match.start()]
    if _PARSER_UNCLOSED_LITERAL_STRING.search(parser_message):
        # The parser searched for the closing quote up to the end of the file. Point at the line that opened it.
        position = f"{text}\n".find("\n", text.rfind("'"))
    elif match["line"]:
        lines_above = text.split("\n")[: int(match["line"]) - 1]
        position = sum(len(line) + 1 for line in lines_above) + int(match["column"]) - 1
    else:
        position = len(text)
    if _PARSER_INVALID_TOML_ESCAPE.search(parser_message):
        # The parser has also read the next character, which may be the end of the line.
        position = text.rfind("\\", 0, position)
    return _error_at(path, text, position, parser_message, partial(_is_public_toml, tables, secret_keys))


def json_syntax_error(
    path: str, text: str, error: Exception, keys: Collection[str] = (), secret_keys: Collection[str] = ()
) -> ConfigError:
    """Convert the `error` that the json module raised for `text` to a ConfigError.

    `keys` are all those that the file may have. Without them, the message quotes nothing from the file.
    """
    if not text.strip():
        return ConfigError(f"{path}: is not valid JSON: the file is empty")
    if isinstance(error, JSONDecodeError):
        return _error_at(path, text, error.pos, error.msg, lambda above, line: _is_public(line, keys, secret_keys))
    return ConfigError(f"{path}: is not valid JSON: {error}")


def _is_public_toml(tables: Mapping[str, Collection[str]], secret_keys: Collection[str], above: str, line: str) -> bool:
    """Return True if a `line` of TOML, which follows the text `above`, may be quoted."""
    try:
        tomllib.loads(above)
    except (ValueError, RecursionError):
        return False  # The line continues a value, whatever it looks like.
    if line.lstrip().startswith("["):
        return line.strip("[] \t") in tables
    return _is_public(line, [key for table in tables.values() for key in table], secret_keys)


def _is_public(line: str, keys: Collection[str], secret_keys: Collection[str]) -> bool:
    """Return True if `line` begins with a public key, and then has no word of a secret key and no escape for one."""
    match = _LEADING_KEY.match(line)
    if not match or match[1] not in keys or match[1] in secret_keys:
        return False
    words = ["\\u", "\\x", *(word for key in secret_keys for word in key.split("_"))]
    return not any(word in line[match.end() :].lower() for word in words)


def _error_at(
    path: str, text: str, position: int, parser_message: str, may_quote: Callable[[str, str], bool]
) -> ConfigError:
    """Build the error `FILE:LINE: QUOTED LINE: ADVICE` for the character offset `position` in `text`.

    The line is quoted only if `may_quote` returns True for the text above it and the line.
    """
    position = min(position, len(text.rstrip()))
    before = text[:position].rstrip()
    if before.endswith(",") and text[position : position + 1] in ("]", "}"):
        position = len(before) - 1  # Point at the trailing comma itself, as Python 3.13 and later do.
    advice = _advice_for(text, position, parser_message)
    line_number = text.count("\n", 0, position) + 1
    line_start = text.rfind("\n", 0, position) + 1
    line = text[line_start:].partition("\n")[0]
    if not may_quote(text[:line_start], line):
        return ConfigError(f"{path}:{line_number}: {advice.text}")
    quoted_line = "".join(char if char.isprintable() else " " for char in line[:LINE_SHOWN_MAX]).strip()
    example = f", as in {advice.example}" if advice.example else ""
    return ConfigError(f"{path}:{line_number}: {quoted_line}: {advice.text}{example}")


def _advice_for(text: str, position: int, parser_message: str) -> _Advice:
    """Recognize a common error at the offset `position` and say how to fix it. Fall back to `parser_message`."""
    line_start = text.rfind("\n", 0, position) + 1
    line = text[line_start:].partition("\n")[0].rstrip("\r")
    column = position - line_start
    if _PARSER_INVALID_TOML_ESCAPE.search(parser_message):
        quotes = "triple single quotes" if "'" in line else "single quotes"
        return _Advice(rf"invalid escape: to keep the backslash, put the string in {quotes}, or write \\")
    if _PARSER_INVALID_JSON_ESCAPE.search(parser_message):
        return _Advice(r"invalid escape: to keep the backslash, write \\")
    if line.strip().startswith("```"):
        return _Advice("remove this line: it is a Markdown code fence, not a setting")
    if column >= len(line):
        if "{" in line and _PARSER_IN_INLINE_TABLE.search(parser_message):
            return _Advice("{ and } must be on the same line")
        if _PARSER_UNCLOSED_STRING.search(parser_message):
            return _Advice("missing closing quote")
        return _Advice(parser_message)

    char = line[column]
    if char in "\"'" and _PARSER_EXPECTED_COMMA.search(parser_message):
        return _Advice("unbalanced quotes" if line.count(char) % 2 else "missing comma")
    if char in _WRONG_QUOTES:
        return _Advice(f'strings need straight double quotes: use " instead of {char}')
    if not char.isprintable():
        return _Advice(f"invisible character U+{ord(char):04X}: replace it with a space")
    if line.startswith(("//", "/*", "#"), column):
        return _Advice("comments are not allowed here")
    if char == "," and text[position + 1 :].lstrip().startswith(("]", "}")):
        return _Advice("trailing comma")
    if char in ",;":
        return _Advice(f"unexpected {char}")
    word = _unquoted_value_at(line, column)
    if word is None or _PARSER_EXPECTED_KEY.search(parser_message):
        return _Advice(parser_message)
    if word.lower() in _BOOLEAN_WORDS:
        return _Advice("a boolean must be true or false")
    return _Advice("strings must be quoted", example=f'"{word}"')


def _unquoted_value_at(line: str, column: int) -> str | None:
    """Return the unquoted word that covers `column`, or None if there is none or a value cannot start there."""
    for match in _UNQUOTED_WORD.finditer(line):
        before = line[: match.start()]
        is_value = not before.strip() or before.rstrip().endswith(("=", "[", ",", ":"))
        if is_value and match.start() <= column < match.end():
            return match[0]
    return None
