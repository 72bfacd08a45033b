"""Writes a parsed command line for a shell again, so that a message can repeat it."""

from __future__ import annotations

from gossipd.ctl.cli.arguments import Arguments, options_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

_SAFE_IN_SHELL = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=.,:/@+")


def command_line(arguments: Arguments, without: Sequence[str] = ()) -> str:
    """Return the command line, less the options whose keys are in `without`, or "" if it is secret or unprintable."""
    if arguments.text("rpc_auth"):
        return ""
    options = {option.key: option for option in options_of(arguments.command).values()}
    words = []
    for key, value in arguments.values.items():
        if key in without or key not in options:
            continue
        name = options[key].names[0]
        if isinstance(value, bool):
            words.append(name)
            continue
        for text in value if isinstance(value, list) else [value]:
            words += [f"{name}={text}"] if text.startswith("-") else [name, text]
    if any(word.startswith("-") for word in arguments.words):
        words = [*words, "--", *arguments.words]
    else:
        words = [*arguments.words, *words]
    line = " ".join(["gossipctl", arguments.name, *map(_quote, words)])
    return line if line.isprintable() else ""


def _quote(word: str) -> str:
    """Quote a word for a shell. `shlex` would import `re`."""
    if word and _SAFE_IN_SHELL.issuperset(word):
        return word
    return "'" + word.replace("'", "'\\''") + "'"
