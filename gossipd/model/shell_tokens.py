"""Divides a shell script into words, operators and redirections, without running or expanding anything.

`shlex` cannot tell a quoted `;` from a separator, treats a newline as a space, and takes quadratic time for long words.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

NESTING_MAX = 4  # Callers follow `sh -c` and substitutions to this depth.

# Repeated groups are atomic instead of possessive, which can end a match at the wrong position in Python 3.11.2.
_SUBSTITUTION = r"[$<>]\((?>(?:[^()]+|\([^()]*\))*)\)|(?<!\\)`(?>(?:\\[\s\S]|[^`\\]+)*)`"
_QUOTED = r"""'[^']*'|"(?>(?:\\.|[^"\\]+)*)"|\\."""
_WORD = rf"""(?>(?:{_SUBSTITUTION}|{_QUOTED}|\w+|[^\s;&|()<>'"\\])+)"""
_COMMENT_OR_HERE_DOCUMENT = rf"""^[^'"<]*?(?<!\S)#.*|(?<!<)<<-?[ \t]*((?:{_QUOTED}|[\w.-])+)"""
_TOKEN = rf"""(?sx) \#[^\n]* | \\\n | (?P<redirection>(?:\d*+|&)(?:<<-|[<>]{{1,3}}[&|]?)) [ \t]* (?P<target>{_WORD})
    | (?P<word>{_WORD}) | (?P<operator>\|\| | \|&? | (?<!=)\(\) | [;&()\n])"""


def tokens(script: str) -> Iterator[re.Match[str]]:
    """Yield matches that have a `word`, an `operator`, or a `redirection` with its `target`. Words keep their quotes.

    Comments and the bodies of here-documents are skipped.
    """
    return (token for token in re.finditer(_TOKEN, _without_here_documents(script)) if token.lastgroup)


def _without_here_documents(script: str) -> str:
    """Remove the bodies of here-documents, including those inside substitutions.

    If no later line has its delimiter, << is taken for text or for an arithmetic shift.
    """
    lines = [line.lstrip("\t") for line in script.split("\n")]
    last_index = {line: index for index, line in enumerate(lines)}
    kept = []
    end = -1  # the index of the line that ends the latest here-document
    for index, line in enumerate(script.split("\n")):
        if index <= end:
            continue
        kept.append(line)
        end = index
        for delimiter in map(unquote, re.findall(_COMMENT_OR_HERE_DOCUMENT, line)):
            if delimiter and last_index.get(delimiter, -1) > end:
                end = lines.index(delimiter, end + 1)
    return "\n".join(kept)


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
