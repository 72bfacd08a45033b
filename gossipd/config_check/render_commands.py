"""Finds the `gossipctl render` commands in a shell script, without running it.

This is no complete parser of the shell's language. It knows quoting, comments, redirections, lists, `cd` and
`sh -c`, and leaves a word that the shell would expand as it is.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass

from gossipd.model.commands.shell_tokens import NESTING_MAX, substitutions, tokens, unquote

UNKNOWN_DIRECTORY = "$PWD"  # This stands for a working directory that only the shell would know.

_EXPANDS = re.compile(r"[$`*?]|(^|/)(~|[<>]\()")
_SCRIPT_OPTION = re.compile(r"-[a-z]*c|--command")  # sh, su and flock take a script after such an option.
_KEYWORDS = ("if", "then", "else", "elif", "while", "until", "do", "{", "!")
# The arguments of these programs are text, or are a command for another machine or file system.
_NOT_RUN_HERE = ("echo", "printf", "logger", "ssh", "chroot", "docker", "podman")


@dataclass(frozen=True, slots=True)
class RenderCommand:
    """A call of gossipctl that has the word `render`."""

    argv: list[str]  # These are the words after "gossipctl", without their quotes.
    directory: str  # The command runs in this directory.


def needs_expansion(word: str) -> bool:
    """Return True if the shell might replace a part of `word`, such as a variable."""
    return bool(_EXPANDS.search(word))


def render_commands(script: str, directory: str, depth: int = 0) -> Iterator[RenderCommand]:
    """Yield the render commands of a script that starts in `directory`."""
    if depth > NESTING_MAX or "gossipctl" not in script:
        return
    outer_directories = []
    for raw_words, separator in _simple_commands(script):
        for inner in substitutions(" ".join(raw_words)):
            yield from render_commands(inner, directory, depth + 1)
        words = [unquote(word) for word in raw_words]
        while words and words[0] in _KEYWORDS:
            del words[0]
        if words[:1] == ["cd"]:
            has_target = len(words) > 1 and words[-1] != "-"
            directory = os.path.join(directory, words[-1]) if has_target else UNKNOWN_DIRECTORY
        elif words and os.path.basename(words[0]) not in _NOT_RUN_HERE:
            yield from _commands_in(words, directory, depth)
        if separator == "(":
            outer_directories.append(directory)
        elif separator == ")" and outer_directories:
            directory = outer_directories.pop()


def _commands_in(words: list[str], directory: str, depth: int) -> Iterator[RenderCommand]:
    """Yield the render commands of one simple command, which may start with a wrapper such as `sudo` or `sh -c`."""
    for index, word in enumerate(words):
        rest = words[index + 1 :]
        if os.path.basename(word) == "gossipctl" and not any(map(str.isspace, word)):
            if "render" in rest:
                yield RenderCommand(rest, directory)
            return
        if rest and _SCRIPT_OPTION.fullmatch(word):
            yield from render_commands(rest[0], directory, depth + 1)


def _simple_commands(script: str) -> Iterator[tuple[list[str], str]]:
    """Yield the words of each command, still quoted and without redirections, and the separator that follows it."""
    words: list[str] = []
    for token in tokens(script):
        if token.target.startswith(("<(", ">(")):
            yield [token.target], ""  # The shell runs it apart from the command.
        elif token.word:
            words.append(token.word)
        elif token.operator:
            yield words, token.operator
            words = []
    yield words, ""
