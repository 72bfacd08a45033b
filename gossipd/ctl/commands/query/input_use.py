"""Judges from the text of a script what it would do with its standard input.

The script is divided into simple commands, and those that get their input from a pipe or a redirection are set aside.
The others are looked up by name. No program's options are known here, so a word after an option may be its value or an
operand. Where that decides whether the input is stored, the result is MAY_STORE, which causes a warning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import IntEnum
from itertools import pairwise

from gossipd.model.shell import SHELLS, interpreter_of
from gossipd.model.shell_tokens import NESTING_MAX, substitutions, tokens, unquote

# These programs read no input unless an argument names it.
_IGNORING = """: [ cd chmod chown cp date df du echo exit false for free hostname id journalctl kill ln ls mkdir mv
    pkill printf ps pwd reboot rm service set sleep systemctl test touch true uname uptime whoami""".split()
_STORING = ("tee", "sponge")
# The plain forms of commands that write their input to a file, and of those that turn it into output. Each pattern is
# for the arguments, with a space before each, and with commas in place of their own spaces.
_WRITERS = {
    **dict.fromkeys(_STORING, r".* (?!-|/dev/null|/dev/std).+"),
    **dict.fromkeys(("cp", "crontab", "install"), r".* (-|/dev/stdin|\S*/fd/0)( .*)?"),
    "dd": r"(?!.* if=(?!/dev/stdin)).* of=.*",
}
# Short options, of which each may have a small number or a separator as its value.
_NO_FILE = r"(?> -\w [\d,:;+-]{1,3}(?!\S)| -\w\S*| -| /dev/stdin)*"
_FILTERS = {
    **dict.fromkeys("base64 bzip2 cat cut dd gunzip gzip head iconv sort tail tee uniq xz zcat zstd".split(), _NO_FILE),
    **dict.fromkeys(("awk", "grep", "jq"), r" (?!-|.*BEGIN)\S+"),  # only an expression
    "sed": r"( -\w)* (?!-)\S+",
    **dict.fromkeys(("envsubst", "tr"), r"(?! --).*"),  # they take no files
}
# These programs run another command. Those of the first kind have an operand before it.
_WRAPPERS_WITH_OPERAND = ("chroot", "flock", "su", "timeout")
_WRAPPERS = (*_WRAPPERS_WITH_OPERAND, *SHELLS, "doas", "env", "exec", "nice", "nohup", "stdbuf", "sudo", "time")
_OWN_INPUT = r"/dev/stdin|/fd/0|<&0"
_GROUP_ENDS = {"(": ")", "{": "}", "if": "fi", "case": "esac", "for": "done", "while": "done", "until": "done"}


class InputUse(IntEnum):
    """What a script does with its input. That of several commands is the greatest of theirs."""

    IGNORES = 0
    UNKNOWN = 1
    MAY_STORE = 2
    STORES = 3


class _Command:
    """A simple command, with the `sources` that precede it in a pipeline, or the end of a group with its `parts`."""

    def __init__(self, sources: list[_Command]) -> None:
        self.words: list[str] = []
        self.sources = sources
        self.parts = [self]
        self.has_other_input = bool(sources)
        self.is_output_kept = False


def find_input_use(script: str, depth: int = 0) -> InputUse:
    """Return STORES for a script like `cat >FILE`, which destroys data if it gets no input."""
    interpreter = " ".join(interpreter_of(script)).split()
    if depth > NESTING_MAX or (interpreter and not any(_name(word) in SHELLS for word in interpreter)):
        return InputUse.UNKNOWN
    use = InputUse.UNKNOWN if re.search(_OWN_INPUT, script) else InputUse.IGNORES
    for command in _split(script):
        if not command.has_other_input:
            use = max(use, _judge(command, depth))
        elif command.words == ["exec"]:  # it has replaced the input of all further commands
            return use
    for text in substitutions(script):
        use = max(use, min(find_input_use(text, depth + 1), InputUse.UNKNOWN))
    return use


def _split(script: str) -> list[_Command]:
    script = re.sub(r"\bfunction\s+([\w-]+)\s+\{", r"\1() {", script)
    commands = [_Command([])]
    groups: list[tuple[str, int, bool]] = []  # for each open group: its last word, its start, and has_other_input
    for token in tokens(script):
        command = commands[-1]
        keyword = token.operator or ("" if command.words else token.word)
        if token.redirection:
            is_kept = re.fullmatch(r"[1&]?>[>|]?", token.redirection) and token.target != "/dev/null"
            is_own = re.search(_OWN_INPUT, token.redirection + token.target)
            is_replaced = token.redirection.startswith(("<", "0<")) and not is_own
            for part in command.parts:
                part.has_other_input |= is_replaced
                part.is_output_kept |= bool(is_kept)
        elif keyword in _GROUP_ENDS:
            groups.append((_GROUP_ENDS[keyword], len(commands) - 1, command.has_other_input))
            if keyword == "for":  # no command follows it
                command.words.append(keyword)
        elif groups and keyword == groups[-1][0]:
            _, start, has_other_input = groups.pop()
            commands.append(_Command([]))
            commands[-1].parts = commands[start:]
            for part in commands[start:]:
                part.has_other_input |= has_other_input
        elif keyword in ("|", "|&", "()"):  # the input of a function depends on its caller
            commands.append(_Command(command.parts))
        elif token.operator and (command.words or not command.sources):
            commands.append(_Command([]))
        elif token.word and keyword not in ("!", "do", "then", "elif", "else"):
            command.words.append(token.word)
    for command in reversed(commands):
        if command.is_output_kept or any(_name(word) in _STORING for word in command.words):
            for source in command.sources:
                source.is_output_kept = True
    return commands


def _judge(command: _Command, depth: int) -> InputUse:
    if any(re.fullmatch("cat|< */dev/stdin", text) for text in substitutions(" ".join(command.words))):
        return InputUse.STORES
    words = [unquote(word) for word in command.words]
    starts = list(_possible_programs(command.words))
    for start in starts:
        if start and words[start - 1].startswith("-") and re.search(r"[\s;&|<>]", words[start]):  # a wrapper's script
            return find_input_use(words[start], depth + 1)
        program = _name(words[start])
        if program in _WRITERS or program in _FILTERS:
            arguments = "".join(" " + re.sub(r"\s", ",", word) for word in words[start + 1 :])
            if program in _WRITERS and re.fullmatch(_WRITERS[program], arguments):
                return InputUse.STORES
            if program in _FILTERS and command.is_output_kept:
                return InputUse.STORES if re.fullmatch(_FILTERS[program], arguments) else InputUse.MAY_STORE
            return InputUse.IGNORES if program in _IGNORING else InputUse.UNKNOWN
    if not starts:  # A wrapper without a command may start a shell.
        is_ignored = all(re.match(r"\w+=|(env|exec|time)$", word) for word in words)
    else:
        names_input = any(word == "-" or word.endswith("-stdin") for word in words[starts[0] :])
        is_ignored = not names_input and any(_name(words[start]) in _IGNORING for start in starts)
    return InputUse.IGNORES if is_ignored else InputUse.UNKNOWN


def _possible_programs(words: list[str]) -> Iterator[int]:
    """Yield the index of each word that may be the program, behind assignments and wrappers such as `sudo -u app`."""
    has_operand = False
    for index, (before, word) in enumerate(pairwise(["", *words])):
        if _name(word) in _WRAPPERS:
            has_operand = _name(word) in _WRAPPERS_WITH_OPERAND
        elif not re.match(r"\w+=|-", word):
            if _name(before) not in _WRAPPERS_WITH_OPERAND:
                yield index
            if not before.startswith("-"):
                if not has_operand:
                    return
                has_operand = False


def _name(path: str) -> str:
    return path.rpartition("/")[2]
