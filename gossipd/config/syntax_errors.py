"""Turns syntax errors from Python's TOML and JSON parsers into advice for people who rarely write such files.

The parsers report the cause of an error only as English text, and tomllib reports the position that way too. This
module therefore has to match their wording. All of those patterns are in the `_PARSER_` constants below and nowhere
else. If a new Python version rewords a message, the user sees the parser's own message instead of the advice.
"""

from __future__ import annotations

import re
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

LINE_SHOWN_MAX = 80
"""The number of characters of the offending line that an error message quotes."""
_TABLE_HEADER = re.compile(r"^[ \t]*\[+[ \t]*([\w.-]+)", re.MULTILINE)
_MAY_BE_SECRET = re.compile("key|auth", re.IGNORECASE)
"""An error message does not quote a line if that line or the one above it matches this pattern."""
_WRONG_QUOTES = "“”„‟‘’‚‛«»`´'"
_UNQUOTED_WORD = re.compile(r"[^\s,;=\[\]{}\"'#]+")
_BOOLEAN_WORDS = ("true", "false", "yes", "no", "on", "off")


class _Advice(NamedTuple):
    """The explanation of a syntax error."""

    text: str
    example: str = ""  # the corrected value; it comes from the file, so it is left out if it may be a secret


def toml_syntax_error(path: str, text: str, error: Exception) -> ConfigError:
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
    tables = _TABLE_HEADER.findall(text, 0, position)
    return _error_at(path, text, position, parser_message, secret=tables[-1:] == ["encryption"])


def json_syntax_error(path: str, text: str, error: Exception, secret: bool = False) -> ConfigError:
    """Convert the `error` that the json module raised for `text` to a ConfigError.

    If `secret` is true, the message quotes nothing from the file.
    """
    if not text.strip():
        return ConfigError(f"{path}: is not valid JSON: the file is empty")
    if isinstance(error, JSONDecodeError):
        return _error_at(path, text, error.pos, error.msg, secret)
    return ConfigError(f"{path}: is not valid JSON: {error}")


def _error_at(path: str, text: str, position: int, parser_message: str, secret: bool) -> ConfigError:
    """Build the error `FILE:LINE: QUOTED LINE: ADVICE` for the character offset `position` in `text`.

    The line is not quoted if `secret` is true or if it may contain an encryption or RPC key.
    """
    position = min(position, len(text.rstrip()))
    before = text[:position].rstrip()
    if before.endswith(",") and text[position : position + 1] in ("]", "}"):
        position = len(before) - 1  # Point at the trailing comma itself, as Python 3.13 and later do.
    advice = _advice_for(text, position, parser_message)
    line_number = text.count("\n", 0, position) + 1
    line_above, line = ["", *text.split("\n")][line_number - 1 : line_number + 1]
    if secret or _MAY_BE_SECRET.search(line_above + line):
        return ConfigError(f"{path}:{line_number}: {advice.text}")
    quoted_line = "".join(char if char.isprintable() else " " for char in line[:LINE_SHOWN_MAX]).strip()
    example = f", as in {advice.example}" if advice.example else ""
    return ConfigError(f"{path}:{line_number}: {quoted_line}: {advice.text}{example}")


def _advice_for(text: str, position: int, parser_message: str) -> _Advice:
    """Recognize a common error at the offset `position` and say how to fix it. Fall back to `parser_message`."""
    line_start = text.rfind("\n", 0, position) + 1
    line = text[line_start:].partition("\n")[0].rstrip("\r")
    column = position - line_start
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
