"""Reports a syntax error in TOML or JSON with the parser's message, and the likely cause if that message hides it.

No message quotes a line or a value, because a broken file can have a secret anywhere.
"""

from __future__ import annotations

import re
from tomllib import TOMLDecodeError

from gossipd.errors import ConfigError

_POSITION = re.compile(r"line (\d+),? column (\d+)")  # Before Python 3.14, tomllib has it only in its message.
_CONTEXT_MAX = 1000  # This many characters before the position are searched.
_WORD = r"""[^\s\\"\[\]{},;=#]"""
_DOUBLE = r'"(?:\\.|[^"\\\n])*'  # These two are strings without their closing quotes.
_SINGLE = r"'[^'\n]*"
_CAUSES = {
    r"\0[“”„‘’«»´]": 'strings need straight quotes: "',
    r"\0(?:[^\S \t\r\n]|[\u200b-\u200f\ufeff])": "remove the invisible character there",
    rf"""\n(?:[^"'#\n]|{_DOUBLE}"|{_SINGLE}')*(?:{_DOUBLE}|{_SINGLE})\0\r?\n""": "the closing quote is missing",
    r"\n\s*\0``": "remove the Markdown code fence",
    r"\s\0/[/*]|\n\s*\0#": "JSON has no comments, and those of TOML begin with #",
    r",\s*\0[\]}]": "remove the comma before it",
    rf"[=:,\[]\s*{_WORD}*\0(?!/[/*]){_WORD}": "strings need double quotes, and booleans are true or false",
}
"""The patterns apply to the text around the error, in which a NUL character marks the position."""


def syntax_error(path: str, language: str, text: str, error: Exception) -> ConfigError:
    """Convert the `error` that the parser of `language` raised for `text`."""
    message = f"is not valid {language}: {error if text.strip() else 'the file is empty'}"
    if position := _POSITION.search(message):
        line, column = map(int, position.groups())
        offset = len(text) - len(text.split("\n", line - 1)[-1]) + column - 1
    elif isinstance(error, TOMLDecodeError):  # The parser has reached the end.
        offset = len(text.rstrip())
        line = text.count("\n", 0, offset) + 1
    else:
        return ConfigError(f"{path}: {message}")
    context = f"\n{text[:offset]}"[-_CONTEXT_MAX:] + f"\0{text[offset : offset + 2]}\n"
    cause = next((f"; {cause}" for pattern, cause in _CAUSES.items() if re.search(pattern, context)), "")
    return ConfigError(f"{path}:{line}: {message}{cause}")
