"""Finds out which interpreter a script asks for, and whether /bin/sh would misread it."""

from __future__ import annotations

import re

POSIX_SHELLS = ("sh", "dash")
BOURNE_SHELLS = (*POSIX_SHELLS, "ash", "bash", "ksh", "zsh")  # These are known to accept the options -e and -u.
SHELLS = (*BOURNE_SHELLS, "rbash", "ksh93", "mksh", "yash", "fish", "csh", "tcsh", "busybox")
REDIRECTION_WARNING = (
    "has &>, which Debian's /bin/sh takes for & and >, so the command runs in the background and always succeeds; "
    "write >FILE 2>&1"
)

_INTERPRETER_LINE = re.compile(r"\s*#![ \t]*([\w/].*)")
_COMMAND_FOR_SH = re.compile(r"""\b(?:da)?sh +-[a-z]*c +('[^']*'|"(?:[^"\\]|\\.)*")""")
# The operator &>, and the constructs in which those characters are text. An unclosed quotation runs to the end.
_TOKEN = re.compile(
    r"""(?P<operator>&>) | && | \\. | '[^']*'? | (?<![^\s;&|(])\#[^\n]* | <<< | \(\([^()&\n]*\)\) | ["()`\n]
    | <<-?[ \t]*['"\\]?(?P<delimiter>[A-Za-z_][\w.-]*)['"]?""",
    re.DOTALL | re.VERBOSE,
)
_TOKEN_IN_QUOTES = re.compile(r"""\\.|\$\(|["`]""", re.DOTALL)
_CLOSING = {'"': '"', "`": "`", "(": ")", "$(": ")"}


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
    if "&>" not in script:
        return False
    closers = [""]  # what ends each construct that is open
    delimiters: list[str] = []  # of the here-documents that begin on the next line
    position = 0
    while match := (_TOKEN_IN_QUOTES if closers[-1] == '"' else _TOKEN).search(script, position):
        position = match.end()
        if match.lastgroup == "operator":
            return True
        if match.lastgroup == "delimiter":
            delimiters.append(match["delimiter"])
        elif match[0] == "\n":
            for delimiter in delimiters:
                end = re.compile(rf"^\t*{re.escape(delimiter)}$", re.MULTILINE).search(script, position)
                position = end.end() if end else len(script)
            delimiters.clear()
        elif match[0] == closers[-1]:
            closers.pop()
        elif match[0] in _CLOSING:
            closers.append(_CLOSING[match[0]])
    return False
