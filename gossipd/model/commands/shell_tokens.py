"""Divides a shell script into words, operators and redirections, without running or expanding anything.

`pieces` reads the script once, and keeps track of the quotations and substitutions that are open. The other functions
assemble its results. `shlex` cannot tell a quoted `;` from a separator, treats a newline as a space, and takes
quadratic time for long words.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

NESTING_MAX = 4  # Callers follow `sh -c` and substitutions to this depth.

# Repeated groups are atomic instead of possessive, which can end a match at the wrong position in Python 3.11.2.
_QUOTED = r"""'[^']*'|"(?>(?:\\.|[^"\\]+)*)"|\\."""
_DOLLAR_QUOTED = r"\$'(?>(?:\\.|[^'\\]+)*)'"
_BACKQUOTED = r"(?P<backquoted>`(?>(?:\\.|[^`\\]+)*)`?)"
_PIECE = rf"""(?sx) (?P<space>[^\S\n]+ | \#[^\n]*) | \\\n | {_BACKQUOTED} | (?P<opening>[$<>]\()
    | (?P<redirection>(?:\d*+|&)(?:<<-|[<>]{{1,3}}[&|]?)) | (?P<operator>&& | \|\| | \|&? | (?<!=)\(\) | [;&()\n])
    | (?P<text>'[^']*' | {_DOLLAR_QUOTED}? | \\. | \$[${{] | [^\s;&|()<>'"`$\\]+ | .)"""
_PIECE_IN_QUOTES = rf"""(?sx) {_BACKQUOTED} | (?P<opening>\$\() | (?P<text>\\. | \$[${{] | [^"`$\\}}']+ | .)"""
_PIECE_IN_BRACES = _PIECE_IN_QUOTES.replace("<text>", f"""<text>{_DOLLAR_QUOTED} | '[^'}}]*' | '[^'"]*' | """)
_PIECE_IN_WORD = _PIECE.replace(r" | \#[^\n]*", "")  # Here # begins no comment.
_CASE = r" +\S+\s+in\s"
_HERE_DOCUMENT = rf"\d*<<-?[ \t]*((?:{_QUOTED}|[\w.-])+)"


class Piece(NamedTuple):
    """A part of a script, such as an operator or a run of ordinary characters. A word may consist of several."""

    kind: str  # a group of _PIECE, or "document" for the body of a here-document
    text: str
    is_nested: bool  # true within a substitution, including its closing parenthesis


class Token(NamedTuple):
    """A `word`, an `operator`, or a `redirection` with its `target`. Words keep their quotes."""

    word: str = ""
    operator: str = ""
    redirection: str = ""
    target: str = ""


def pieces(script: str) -> Iterator[Piece]:
    """Yield the pieces of a script, without line continuations.

    If no later line has its delimiter, << is taken for an arithmetic shift.
    """
    between_words, in_word, here_document = map(re.compile, (_PIECE, _PIECE_IN_WORD, _HERE_DOCUMENT))
    enclosed = {'"': re.compile(_PIECE_IN_QUOTES), "}": re.compile(_PIECE_IN_BRACES)}
    last_starts = {line[1]: line.start() for line in re.finditer(r"(?m)^\t*(.+)", script)}
    closers: list[str] = []  # what ends each construct that is open
    delimiters: list[str] = []  # of the here-documents that begin on the next line
    depth = 0  # how many of the closers are parentheses
    position = 0
    unquoted = between_words
    while match := enclosed.get(closers[-1] if closers else "", unquoted).match(script, position):
        kind = match.lastgroup
        position = match.end()
        is_nested = depth > 0
        if kind:
            yield Piece(kind, match[0], is_nested)
            unquoted = in_word if kind in ("text", "backquoted") else between_words
        if [match[0]] == closers[-1:]:
            if closers.pop() == ")":
                depth -= 1
            unquoted = in_word
        elif match[0] == "${":
            closers.append("}")
        elif (
            is_nested
            and match[0] == "case"
            and closers[-1] not in enclosed
            and re.compile(_CASE).match(script, position)
        ):
            closers.append("esac")  # The parenthesis after a pattern does not end the substitution.
        elif match[0] == '"':
            closers.append('"')
        elif kind == "opening" or (is_nested and kind == "operator" and match[0] == "("):
            closers.append(")")
            depth += 1
        elif kind == "redirection" and (start := here_document.match(script, match.start())):
            delimiters.append(unquote(start[1]))
        elif kind == "operator" and match[0] == "\n":
            for delimiter in delimiters:
                last_line = rf"(?m)^\t*{re.escape(delimiter)}$\n?"
                if last_starts.get(delimiter, -1) >= position and (
                    end := re.compile(last_line).search(script, position)
                ):
                    yield Piece("document", script[position : end.start()], is_nested)
                    position = end.end()
            delimiters.clear()


def tokens(script: str) -> Iterator[Token]:
    """Yield the tokens of a script. Comments and the bodies of here-documents are skipped."""
    redirection = ""  # one that still lacks its target
    for is_word, group in groupby(pieces(script), _is_in_word):
        if is_word:
            word = _code_of(group)
            yield Token(redirection=redirection, target=word) if redirection else Token(word)
            redirection = ""
            continue
        for piece in group:
            if piece.kind == "redirection":
                redirection = piece.text
            elif piece.kind == "operator":
                redirection = ""
                yield Token(operator=piece.text)


def _is_in_word(piece: Piece) -> bool:
    return piece.is_nested or piece.kind in ("text", "opening", "backquoted")


def _code_of(group: Iterator[Piece]) -> str:
    return "".join(piece.text for piece in group if piece.kind != "document")


def substitutions(script: str) -> Iterator[str]:
    """Yield the scripts in the outermost command substitutions and process substitutions of `script`."""
    for is_nested, group in groupby(pieces(script), lambda piece: piece.is_nested):
        if is_nested:
            yield _code_of(group).removesuffix(")")
            continue
        for piece in group:
            if piece.kind == "backquoted":
                yield piece.text[1:-1]
            elif piece.kind == "document":  # It is expanded like a quotation that no quote ends.
                yield from substitutions('"' + piece.text.replace('"', ""))


def unquote(word: str) -> str:
    """Remove the quotes, the escapes and the line continuations from a word."""
    return re.sub(_QUOTED, lambda match: _unquote_part(match[0]), word, flags=re.DOTALL)


def _unquote_part(part: str) -> str:
    if part.startswith("'"):
        return part[1:-1]
    if part.startswith('"'):
        return re.sub(r'\\\n|\\([$`"\\])', r"\1", part[1:-1])
    return part[1:].strip("\n")
