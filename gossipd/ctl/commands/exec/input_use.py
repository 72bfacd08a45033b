"""Judges from the text of a script what it would do with its standard input.

The script is divided into simple commands, and those that get their input from a pipe or a redirection are set aside.
The others are looked up by name. This recognizes only plain cases, and everything else is UNKNOWN.
"""

from __future__ import annotations

import re
import string
from enum import IntEnum
from getopt import GetoptError, gnu_getopt
from itertools import pairwise

from gossipd.model.commands.shell import SHELLS, interpreter_of
from gossipd.model.commands.shell_tokens import NESTING_MAX, substitutions, tokens, unquote

# These programs read no input unless an argument names it.
_IGNORING = """: [ cd chmod chown cp date df du echo exit false for free hostname id journalctl kill ln ls mkdir mv
    pkill printf ps pwd reboot rm service set sleep systemctl test touch true uname uptime whoami""".split()
_INPUT_NAME = r"(-|/dev/stdin|\S*/fd/0)(?!\S)"
_STORING = ("tee", "sponge")
# These programs write their input to a file if their arguments, with a space before each, match the pattern.
_WRITERS = {
    **dict.fromkeys(_STORING, r".* (?!-|/dev/null|/dev/std).+"),
    **dict.fromkeys(("cp", "crontab", "install"), rf".* {_INPUT_NAME}( .*)?"),
    "dd": rf"(?!.* if=(?!{_INPUT_NAME})).* of=.*",
    "tar": rf"(?= -?\w*x)( [^f ]+( (?!-\w*f|--file)\S+)*|.*( |--file=){_INPUT_NAME}( .*)?)",
}
# These programs turn their input into output, unless they are given a file. Each has its options that take a value, as
# getopt writes them, and the number of operands that precede the files.
_FILTERS = {
    **dict.fromkeys("bzip2 cat gunzip gzip tee uniq xz zcat zstd".split(), ("", 0)),
    **dict.fromkeys(("dd", "envsubst", "tr"), ("", None)),  # No operand is a file.
    **dict.fromkeys(("head", "tail"), ("c:n:", 0)),
    "awk": ("F:f:v:", 1),
    "base64": ("w:", 0),
    "cut": ("b:c:d:f:", 0),
    "grep": ("A:B:C:e:f:m:", 1),
    "iconv": ("f:t:", 0),
    "jq": ("f:", 1),
    "sed": ("e:f:", 1),
    "sort": ("k:t:", 0),
}
_FLAGS = string.printable.replace(":", "")  # Any other option, short or long, counts as one without a value.
_NOT_FOR_GETOPT = r"(?s)^-(-.+|\d.*)"  # long options, and counts with a unit, as in `tail -1c`
_DASH_AS_VALUE = r"--(output|regexp|[\w-]*(delim|sep)\w*) -"  # After any other long option, "-" is an operand.
# With these arguments, a filter may need no input, whatever its operands are.
_NO_FILTER = rf"awk .*BEGIN|dd .*if=(?!{_INPUT_NAME})|jq.* --?\w*n|grep.* -(\w*[rR]|-\S*rec)|.* --(help|version|files0)"
# These programs run another command. Those of the first kind have a path before it.
_WRAPPERS_WITH_PATH = ("chroot", "flock")
_WRAPPERS = (
    *_WRAPPERS_WITH_PATH,
    "busybox",
    "doas",
    "env",
    "exec",
    "nice",
    "nohup",
    "stdbuf",
    "sudo",
    "time",
    "timeout",
)
_OWN_INPUT = r"/dev/stdin|/fd/0|<&0"
_GROUP_ENDS = {"(": ")", "{": "}", "if": "fi", "case": "esac", "for": "done", "while": "done", "until": "done"}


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
    if any(re.fullmatch("cat|< */dev/stdin", text) for text in substitutions(" ".join(command.words))):
        return InputUse.STORES
    path, *arguments = _without_wrappers([unquote(word) for word in command.words])
    program = _name(path)
    if program in (*SHELLS, "su"):
        scripts = [text for flag, text in pairwise(arguments) if re.fullmatch(r"-\w*c", flag)]
        return find_input_use(scripts[0], depth + 1) if scripts else InputUse.UNKNOWN
    if program in _WRITERS and re.fullmatch(_WRITERS[program], " ".join(["", *arguments])):
        return InputUse.STORES
    if program in _FILTERS and command.is_output_kept and _reads_input(program, arguments):
        return InputUse.STORES
    is_ignored = program in _IGNORING and not {"-", "--stdin"}.intersection(arguments)
    return InputUse.IGNORES if is_ignored else InputUse.UNKNOWN


def _reads_input(program: str, arguments: list[str]) -> bool:
    """Return True if a filter names its input, or no file."""
    with_value, first_file = _FILTERS[program]
    words = [word for last, word in pairwise(["", *arguments]) if not re.fullmatch(_DASH_AS_VALUE, f"{last} {word}")]
    try:
        options, operands = gnu_getopt([re.sub(_NOT_FOR_GETOPT, "-?", word) for word in words], with_value + _FLAGS)
    except GetoptError:
        return False
    named = [option for option, _ in options if option[1] in with_value]
    named += [word for word in arguments if word.startswith("--")]
    if first_file and any(re.match("--?[ef]|--regexp", option) for option in named):
        first_file = 0  # An option gives the expression.
    files = [] if first_file is None else operands[first_file:]
    reads_input = not files or any(word == "-" or re.search(_OWN_INPUT, word) for word in files)
    return reads_input and not re.match(_NO_FILTER, " ".join([program, *arguments]))


def _without_wrappers(words: list[str]) -> list[str]:
    """Remove assignments and words such as `sudo -u app` or `flock FILE` from the start of a command."""
    needs_path = False
    for index, (before, word) in enumerate(pairwise(["", *words])):
        if _name(word) in _WRAPPERS:
            needs_path = _name(word) in _WRAPPERS_WITH_PATH
        elif word == "-c" and "flock" in map(_name, words[:index]):
            return ["sh", *words[index:]]
        elif not (re.match(r"\w+=|-|[\d.]+[smhd]?$", word) or before in ("-u", "-g", "-w", "--userspec")):
            if not needs_path:
                return words[index:]
            needs_path = False
    # Without a command, a wrapper may start a shell, as `sudo -s` does.
    return [":"] if not words or "=" in words[-1] or words[-1] in _WRAPPERS else ["sh"]


def _name(path: str) -> str:
    return path.rpartition("/")[2]
