"""Where a parser of TOML or JSON stopped, and why, for people who seldom write such files."""

from __future__ import annotations

import re

from gossipd.errors import ConfigError

LINE_SHOWN_MAX = 80  # characters
_PLACE = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)$")
_TABLE = re.compile(r"^[ \t]*\[+[ \t]*([\w.-]+)", re.MULTILINE)
_SECRET = re.compile("key|auth", re.IGNORECASE)
_OTHER_QUOTES = "“”„‟‘’‚‛«»`´'"
_BARE = re.compile(r"[^\s,;=\[\]{}\"'#]+")
_WORD = ', as in "'  # what follows in a message is a word of the file
_NO_VALUE = re.compile("'='|Invalid statement")  # where the parser expected a setting
_UNCLOSED = re.compile("character ('|at)|Expected \"'\"|Unterminated string")
_SWITCHES = ("true", "false", "yes", "no", "on", "off")


def wrong_toml(path: str, text: str, error: Exception) -> ConfigError:
    """`error`: of tomllib.loads, for a `text` whose lines end in LF."""
    place = _PLACE.search(str(error))
    if not place:
        return ConfigError(f"{path}: {error}")  # a number that is too long for Python
    lines = text.split("\n")
    position = sum(len(line) + 1 for line in lines[: int(place[1]) - 1]) + int(place[2]) - 1 if place[1] else len(text)
    if str(error).startswith('Expected "\'"'):  # which it looked for up to the end of the file
        position = f"{text}\n".find("\n", text.rfind("'"))
    tables = _TABLE.findall(text, 0, position)
    return _wrong(path, text, position, str(error)[: place.start()], tables[-1:] == ["encryption"])


def wrong_json(path: str, text: str, error: Exception, secret: bool = False) -> ConfigError:
    """`error`: of the module json. `secret`: show nothing of the file."""
    from json import JSONDecodeError

    if isinstance(error, JSONDecodeError) and text.strip():
        return _wrong(path, text, error.pos, error.msg, secret)
    return ConfigError(f"{path}: is not JSON: {error if text.strip() else 'it is empty'}")


def _wrong(path: str, text: str, position: int, parsers_words: str, secret: bool) -> ConfigError:
    """`FILE:LINE: TEXT OF THE LINE: CAUSE`, without a text that may be a key."""
    position = min(position, len(text.rstrip()))
    before = text[:position].rstrip()
    if before.endswith(",") and text[position : position + 1] in ("]", "}"):
        position = len(before) - 1  # where Python 3.13 and later see the mistake
    cause = _cause(text, position, parsers_words)
    number = text.count("\n", 0, position) + 1
    above, line = ["", *text.split("\n")][number - 1 : number + 1]
    if secret or _SECRET.search(above + line):
        return ConfigError(f"{path}:{number}: {cause.partition(_WORD)[0]}")
    shown = "".join(char if char.isprintable() else " " for char in line[:LINE_SHOWN_MAX]).strip()
    return ConfigError(f"{path}:{number}: {shown}: {cause}")


def _cause(text: str, position: int, parsers_words: str) -> str:
    """What to write instead, else the parser's words."""
    start = text.rfind("\n", 0, position) + 1
    line, column = text[start:].partition("\n")[0].rstrip("\r"), position - start
    char = line[column : column + 1]
    if line.strip().startswith("```"):
        return "this line is not part of the settings"  # but of the page that they were copied from
    if not char and "{" in line and ("key part" in parsers_words or "inline table" in parsers_words):
        return "{ and } must be on one line"
    if not char and _UNCLOSED.search(parsers_words):
        return "the closing quote is missing"
    if char and char in "\"'" and ("',' delimiter" in parsers_words or "Unclosed" in parsers_words):
        return "a quote is missing or one too many" if line.count(char) % 2 else "a comma is missing before this"
    if char and char in _OTHER_QUOTES:
        return f'text needs plain quotes, " instead of {char}'
    if char and not char.isprintable():
        return f"an invisible character, U+{ord(char):04X}; type a blank instead"
    if line.startswith(("//", "/*", "#"), column):
        return "comments are not possible here"
    if char and char in ",;":
        is_last = char == "," and text[position + 1 :].lstrip().startswith(("]", "}"))
        return "the last comma is one too many" if is_last else f"unexpected {char}"
    for bare in _BARE.finditer(line):
        is_value = line[: bare.start()].rstrip().endswith(("=", "[", ",", ":")) or not line[: bare.start()].strip()
        if bare.start() <= column < bare.end() and is_value and not _NO_VALUE.search(parsers_words):
            word = bare[0][line[: bare.start()].endswith('"') :]  # without the colon after a key in JSON
            return "write true or false" if word.lower() in _SWITCHES else f'text needs plain quotes{_WORD}{word}"'
    return parsers_words
