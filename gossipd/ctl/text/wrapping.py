"""Wraps messages at words, and finds the commands in them, which must stay whole so that they can be copied.

Advice arrives from the daemon as text, also from earlier versions, and follows the convention in docs/style.md: a
command comes after "run:", and lasts to the end of the text, to a comment, or to a semicolon that is followed by prose.
Names in advice are quoted for the shell, so nothing between quotes begins or ends a command.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from gossipd.text import display_width

COMMAND_INDENT = "  "  # sets off a command that has a line of its own

# A word includes the spaces between quotes. An apostrophe inside a word is not a quote.
_WORD = re.compile(r"""(?=[^ ])(?:\(?(?:'[^']*'|"[^"]*"|`[^`]*`)+)?[^ ]*""")
# These programs begin a command after any colon, as in "To resume: gossipctl ...".
_PROGRAMS = ("gossipctl", "journalctl", "ssh", "sudo", "systemctl", "tr")
# A command or option in the middle of a sentence, as in: add --batch 1, or use gossipctl exec. It has no clear end.
_MENTION = re.compile(r"\(?(gossipctl|sudo|usermod|ssh-keygen|chmod|chown|--?[a-zA-Z][\w-]*(=.*\w)?)")
# After a semicolon, these words return from a command to prose.
_PROSE_WORDS = ("and", "for", "if", "it", "on", "or", "otherwise", "the", "then", "to")


class Part(NamedTuple):
    """A piece of a message: prose, or a command that can be pasted into a shell."""

    text: str
    is_command: bool


def split_commands(text: str) -> list[Part]:
    """Split a message into prose and commands. The comment at the end of a command becomes prose."""
    parts = []
    for part in _split_after_colons(text):
        parts += [part] if part.is_command else _split_quoted_commands(part.text)
    return parts


def _split_after_colons(text: str) -> list[Part]:
    """Split a message into prose and the commands that follow a colon."""
    matches = list(_WORD.finditer(text))
    words = [match[0] for match in matches]
    parts = []
    start = 0
    in_command = False
    for index, match in enumerate(matches):
        is_comment = in_command and words[index] == "#"
        if is_comment or (_ends_command(words, index) if in_command else _begins_command(words, index)):
            piece = text[start : match.start()].strip(" ")
            parts.append(Part(piece[:-1] if in_command and not is_comment else piece, in_command))
            start = match.end() if is_comment else match.start()
            in_command = not in_command
    parts.append(Part(text[start:].strip(" "), in_command))
    return [part for part in parts if part.text]


def _begins_command(words: list[str], index: int) -> bool:
    """Return True if the word at `index` is the first of a command."""
    if index == 0 or not words[index - 1].endswith(":"):
        return False
    if words[index] in _PROGRAMS:
        return words[index + 1 : index + 2] != ["or"]
    is_prose = index >= 2 and words[index - 2] in ("not", "cannot", "this")
    return words[index - 1].lower() in ("run:", "write:") and not is_prose


def _ends_command(words: list[str], index: int) -> bool:
    """Return True if the word at `index` is prose that follows a command and its semicolon or full stop."""
    before = words[index - 1]
    return (before.endswith(";") and words[index] in _PROSE_WORDS) or (
        before.endswith(".") and words[index].istitle() and words[index].isalpha()
    )


def _split_quoted_commands(prose: str) -> list[Part]:
    """Split off the commands that stand in the middle of a sentence, as in: run "gossipctl invite" here."""
    parts = []
    start = 0
    for match in _WORD.finditer(prose):
        if re.fullmatch(r'"gossipctl [^"]*"', match[0]) and prose.endswith("run ", 0, match.start()):
            parts += [Part(prose[start : match.start()].strip(" "), False), Part(match[0][1:-1], True)]
            start = match.end()
    parts.append(Part(prose[start:].strip(" "), False))
    return [part for part in parts if part.text]


def wrap(text: str, columns: int, indent: str = "", first: str | None = None) -> list[str]:
    """Break the printable `text` into lines of at most `columns`. Text that fits on one line is left as it is.

    Each line begins with `indent`, or with `first` if that is given and it is the first line. A word or a command that
    is longer than a line is not broken: the terminal wraps it, so that it is still copied in one piece.
    """
    line = indent if first is None else first
    if display_width(line + text) <= columns:
        return [line + text]
    lines = [line]
    is_empty = True  # The last line has only its prefix so far.
    after_command = False
    for part in _split_after_colons(text):
        pieces = [part.text] if part.is_command else _breakable_words(part.text, columns - display_width(indent))
        for piece in pieces:
            if is_empty:
                lines[-1] += piece
            elif not after_command and display_width(f"{lines[-1]} {piece}") <= columns:
                lines[-1] += f" {piece}"
            elif part.is_command:
                lines += _command_lines(piece, columns, indent)
            else:
                lines.append(indent + piece)
            is_empty = False
            after_command = part.is_command
    return lines


def _breakable_words(prose: str, columns: int) -> list[str]:
    """Return the words of `prose`. A quotation or mentioned command counts as one, unless it exceeds `columns`."""
    phrases: list[list[str]] = []
    for word in _WORD.findall(prose):
        if phrases and _continues_mention(phrases[-1], word):
            phrases[-1].append(word)
        else:
            phrases.append([word])
    words = []
    for phrase in phrases:
        for word in [" ".join(phrase)] if display_width(" ".join(phrase)) <= columns else phrase:
            words += [word] if display_width(word) <= columns else word.split()
    return words


def _continues_mention(phrase: list[str], word: str) -> bool:
    """Return True if `phrase` mentions a command or an option, and `word` is probably one of its arguments."""
    last = phrase[-1]
    if not _MENTION.fullmatch(phrase[0]) or last.endswith((",", ";", ":", ".", ")")) or word.startswith("("):
        return False
    return phrase[0].startswith("(") or word.startswith("-") or _MENTION.fullmatch(last) is not None


def _command_lines(command: str, columns: int, indent: str) -> list[str]:
    """Return a command as lines of its own. If it is too long, each command between semicolons gets a line."""
    commands = [command]
    if display_width(indent + COMMAND_INDENT + command) > columns:
        ends = [match.end() for match in _WORD.finditer(command) if re.search(r"(?<!\\);$", match[0])]
        spans = zip([0, *ends], [*ends, len(command) + 1], strict=True)
        commands = [piece for start, end in spans if (piece := command[start : end - 1].strip(" "))]
    # A command does without the indentation if only that keeps it from fitting.
    prefixes = (indent + COMMAND_INDENT, indent, "")
    return [
        next((prefix for prefix in prefixes if display_width(prefix + one) <= columns), prefixes[0]) + one
        for one in commands
    ]


def rows_needed(lines: list[str], columns: int) -> int:
    """Return how many rows of a terminal the printable `lines` occupy, including those that it wraps."""
    return sum(max(-(-display_width(line) // columns), 1) for line in lines)
