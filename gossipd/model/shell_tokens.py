"""Divides a shell script into words, operators and redirections, without running or expanding anything.

`shlex` cannot tell a quoted `;` from a separator, treats a newline as a space, and takes quadratic time for long words.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

NESTING_MAX = 4  # Callers follow `sh -c` and substitutions to this depth.

_SUBSTITUTION = r"[$<>]\((?:[^()]|\([^()]*+\))*+\)|`[^`]*+`"
_QUOTED = r"""'[^']*+'|"(?:\\.|[^"\\])*+"|\\."""
_WORD = rf"""(?:{_SUBSTITUTION}|{_QUOTED}|[^\s;&|()<>'"\\])++"""
_ARITHMETIC = r"\(\([^()&\n]*+\)\)"  # Here, << starts no here-document.
_TOKEN = rf"""(?sx) \#[^\n]* | \\\n | (?P<redirection>(?:\d*+|&)(?:<<-|[<>]{{1,3}}[&|]?)) [ \t]* (?P<target>{_WORD})
    | (?P<word>{_WORD}|{_ARITHMETIC}) | (?P<operator>\|\| | \|&? | \(\) | [;&()\n])"""


def tokens(script: str) -> Iterator[re.Match[str]]:
    """Yield matches that have a `word`, an `operator`, or a `redirection` with its `target`. Words keep their quotes.

    Comments and the bodies of here-documents are skipped.
    """
    pattern = re.compile(_TOKEN)
    delimiters: list[str] = []  # of the here-documents that begin on the next line
    position = 0
    while token := pattern.search(script, position):
        position = token.end()
        if token["redirection"] and token["redirection"].lstrip("0123456789") in ("<<", "<<-"):
            delimiters.append(unquote(token["target"]))
        elif token["operator"] == "\n":
            position = skip_here_documents(script, position, delimiters)
            delimiters.clear()
        if token.lastgroup:
            yield token


def skip_here_documents(script: str, position: int, delimiters: list[str]) -> int:
    """Return the position after the here-documents that start at `position` and end with `delimiters`."""
    for delimiter in delimiters:
        end = re.compile(rf"^\t*{re.escape(delimiter)}$", re.MULTILINE).search(script, position)
        if not end:
            return len(script)
        position = end.end()
    return position


def substitutions(text: str) -> list[str]:
    """Return the scripts in the outermost command substitutions and process substitutions of `text`."""
    return [found[1:-1] if found.startswith("`") else found[2:-1] for found in re.findall(_SUBSTITUTION, text)]


def unquote(word: str) -> str:
    """Remove the quotes, the escapes and the line continuations from a word."""
    return re.sub(_QUOTED, lambda match: _unquote_part(match[0]), word, flags=re.DOTALL)


def _unquote_part(part: str) -> str:
    if part.startswith("'"):
        return part[1:-1]
    if part.startswith('"'):
        return re.sub(r'\\\n|\\([$`"\\])', r"\1", part[1:-1])
    return part[1:].strip("\n")
