"""Judges from the text of a script what it would do with its standard input.

The script is divided into simple commands, and those that get their input from a pipe or a redirection are set aside.
The others are looked up by name. This recognizes only plain cases, and everything else is UNKNOWN.
"""

from __future__ import annotations

import re
from enum import IntEnum
from itertools import pairwise

from gossipd.model.shell import SHELLS, interpreter_of
from gossipd.model.shell_tokens import NESTING_MAX, substitutions, tokens, unquote

# These programs read no input unless an argument names it.
_IGNORING = """: [ cd chmod chown cp date df du echo exit false for free hostname id journalctl kill ln ls mkdir mv
    pkill printf ps pwd reboot rm service set sleep systemctl test touch true uname uptime whoami""".split()
# These programs turn their input into output, unless they are given a file. Each has its options that take a value.
_FILTERS = {
    **dict.fromkeys("cat dd envsubst uniq gzip gunzip zcat bzip2 xz zstd jq tr".split(), ""),
    "awk": "Ffv",
    "base64": "w",
    "cut": "bcdf",
    "grep": "ABCefm",
    "head": "cn",
    "iconv": "ft",
    "sed": "ef",
    "sort": "kt",
    "tail": "cn",
}
# With these arguments, they may need neither input nor a file.
_NO_FILTER = r"awk .*BEGIN|jq .*-\w*n|grep .*-\w*[rR]|.* --version"
_STORING = ("tee", "sponge")
_OWN_INPUT = r"/dev/stdin|/fd/0|<&0"
_GROUP_ENDS = {"(": ")", "{": "}", "if": "fi", "case": "esac", "for": "done", "while": "done", "until": "done"}

_PREFIXES = ("sudo", "doas", "env", "exec", "nice", "nohup", "time", "timeout", "stdbuf", "busybox")
_OPTION_WITH_VALUE = r"-\w*[wE]|--(wait|timeout|conflict-exit-code|userspec|groups)"  # of flock and chroot


class InputUse(IntEnum):
    """What a script does with its input. That of several commands is the greatest of theirs."""

    IGNORES = 0
    UNKNOWN = 1
    STORES = 2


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
    if any(re.search(r"\$\((cat|< */dev/stdin)\)", word) and not word.startswith("'") for word in command.words):
        return InputUse.STORES
    words = [unquote(word) for word in command.words]
    path, *arguments = _without_prefixes(words) or [":"]
    if _name(path) in ("flock", "chroot"):
        path, *arguments = _command_after_path(arguments)
    program = _name(path)
    names_input = any(word == "-" or re.search(_OWN_INPUT, word) for word in arguments)
    operands = [word for word in arguments if not word.startswith("-")]
    if program in (*SHELLS, "su"):
        scripts = [text for flag, text in pairwise(arguments) if re.fullmatch(r"-\w*c", flag)]
        return find_input_use(scripts[0], depth + 1) if scripts else InputUse.UNKNOWN
    if (program in _STORING and operands) or (program in ("cp", "install", "crontab") and names_input):
        return InputUse.STORES
    if program == "tar" and arguments and re.fullmatch(r"-?\w*x\w*", arguments[0]):
        has_archive = "f" in arguments[0] or any(re.match(r"-\w*f|--file", word) for word in arguments)
        return InputUse.UNKNOWN if has_archive and not names_input else InputUse.STORES
    if program in _FILTERS:
        if not names_input and _names_file(program, arguments):
            return InputUse.UNKNOWN
        needs_no_input = re.match(_NO_FILTER, " ".join([program, *arguments]))
        is_kept = command.is_output_kept or any(word.startswith("of=") for word in arguments)
        return InputUse.STORES if is_kept and not needs_no_input else InputUse.UNKNOWN
    is_ignored = program in _IGNORING and not names_input and "--stdin" not in arguments
    return InputUse.IGNORES if is_ignored else InputUse.UNKNOWN


def _names_file(program: str, arguments: list[str]) -> bool:
    """Return True if the arguments of one of the _FILTERS name a file for it to read."""
    if program in ("dd", "tr", "envsubst"):
        return any(word.startswith("if=") for word in arguments)
    with_value = [f"-{letter}" for letter in _FILTERS[program]]
    operands = [
        word for before, word in pairwise(["", *arguments]) if not word.startswith("-") and before not in with_value
    ]
    if program in ("awk", "grep", "jq", "sed") and not any(re.match("--?[ef]|--regexp=", word) for word in arguments):
        return len(operands) > 1  # the first one is an expression
    return bool(operands)


def _without_prefixes(words: list[str]) -> list[str]:
    """Remove assignments and words such as `sudo -u app` or `timeout 5` from the start of a command."""
    previous = ""
    for index, word in enumerate(words):
        is_prefix = _name(word) in _PREFIXES or re.match(r"\w+=|-|[\d.]+[smhd]?$", word) or previous in ("-u", "-g")
        if not is_prefix:
            return words[index:]
        previous = word
    return words[-1:] if previous.startswith("-") else []  # `sudo -s` starts a shell


def _command_after_path(arguments: list[str]) -> list[str]:
    """Return the command in the arguments of flock or chroot. If they name no program, it is a shell."""
    for index, (before, word) in enumerate(pairwise(["", *arguments])):
        if not word.startswith("-") and not re.fullmatch(_OPTION_WITH_VALUE, before):
            rest = arguments[index + 1 :]
            if rest and not rest[0].startswith("-"):
                return _without_prefixes(rest) or [":"]
            return ["sh", *rest]
    return ["sh"]


def _name(path: str) -> str:
    return path.rpartition("/")[2]
