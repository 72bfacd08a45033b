"""Finds out which interpreter a script asks for, and whether /bin/sh would misread it."""

from __future__ import annotations

import re

from gossipd.model.commands.shell_tokens import pieces

POSIX_SHELLS = ("sh", "dash")
BOURNE_SHELLS = (*POSIX_SHELLS, "ash", "bash", "ksh", "zsh")  # These are known to accept the options -e and -u.
SHELLS = (*BOURNE_SHELLS, "rbash", "ksh93", "mksh", "yash", "fish", "csh", "tcsh", "busybox")
REDIRECTION_WARNING = (
    "has &>, which Debian's /bin/sh takes for & and >, so the command runs in the background and always succeeds; "
    "write >FILE 2>&1"
)

_INTERPRETER_LINE = re.compile(r"\s*#![ \t]*([\w/].*)")
_COMMAND_FOR_SH = re.compile(r"""\b(?:da)?sh +-[a-z]*c +('[^']*'|"(?:[^"\\]|\\.)*")""")


def interpreter_of(script: str) -> list[str]:
    """Return the program and the options on the script's #! line, or [] if it has none.

    Unlike Linux, this accepts blank lines before the line, a comment after it, and several options, as in
    `#!/bin/bash -euo pipefail`.
    """
    match = _INTERPRETER_LINE.match(script)
    if not match:
        return []
    program, *options = match[1].partition(" #")[0].split(maxsplit=1)
    if not options or (program.endswith("/env") and options[0].startswith("-S")):  # env then splits them, with quotes
        return [program, *options]
    return [program, *options[0].split()]


def is_command_misread(command: str) -> bool:
    """Return True if a command for /bin/sh has the operator &>, or passes it to `sh -c`."""
    return has_bash_redirection(command) or is_script_misread(command)


def is_script_misread(script: str) -> bool:
    """Return True if a script itself asks a POSIX shell to run the operator &>, with its #! line or with `sh -c`."""
    texts = [quoted[1:-1] for quoted in _COMMAND_FOR_SH.findall(script)]
    if any(word.rpartition("/")[2] in POSIX_SHELLS for word in " ".join(interpreter_of(script)).split()):
        texts.append(script)
    return any(map(has_bash_redirection, texts))


def has_bash_redirection(script: str) -> bool:
    """Return True if the script has &> or &>> outside of quotations, comments and here-documents.

    Other syntax of bash is an error in a POSIX shell, but this has another meaning there.
    """
    return "&>" in script and any(
        (kind == "redirection" and text.startswith("&>")) or (kind == "backquoted" and has_bash_redirection(text[1:-1]))
        for kind, text, _ in pieces(script)
    )
