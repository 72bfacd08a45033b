"""Output helpers for all commands: exit statuses, error lines, JSON, colors and times.

Other members choose their names, tags and payloads, so any such text must pass through `printable` or the JSON
functions before it reaches a terminal.
"""

from __future__ import annotations

import os
import sys
from time import monotonic

from gossipd.base.text import printable, to_bytes
from gossipd.ctl.cli.arguments import Arguments, CommandLineError
from gossipd.ctl.text.terminal import terminal_size


class Exit:
    """The exit statuses of gossipctl."""

    OK = 0
    ERROR = 1
    USAGE = 2
    NO_MATCH = 3
    PARTIAL = 4
    TIMEOUT = 5
    UNREACHABLE = 6
    DIFFERENT = 7
    INTERRUPTED = 130  # 128 + SIGINT, as in shells


PREFIX = "gossipctl: "  # begins each message on standard error
INDENT = "  "  # begins the further lines of a message that is wrapped

# ANSI SGR codes.
RED = "31"
GREEN = "32"
YELLOW = "33"
DIM = "2"
BOLD = "1"

# The color of each member status, each state of a service or a check, and each kind of event.
COLORS = {
    "alive": GREEN,
    "suspect": YELLOW,
    "leaving": YELLOW,
    "left": DIM,
    "failed": RED,
    "up": GREEN,
    "down": RED,
    "drained": YELLOW,
    "ok": GREEN,
    "warning": YELLOW,
    "critical": RED,
    "member-join": GREEN,
    "member-failed": RED,
    "member-leave": YELLOW,
    "member-reap": YELLOW,
    "isolated": RED,
    "reconnected": GREEN,
    "outage": RED,
    "outage-over": GREEN,
}


class CommandFailed(CommandLineError):
    """Ends a command with the exit status `code` and a one-line error message."""

    def __init__(self, code: int, error: str, command: str = "") -> None:
        super().__init__(error, command)
        self.code = code


def warn(text: str, command: str = "") -> None:
    """Write a message as `warn_verbatim` does, with control characters escaped and whitespace in `text` collapsed."""
    warn_verbatim(printable(" ".join(text.split())), printable(command))


def warn_verbatim(text: str, command: str = "") -> None:
    """Write the printable `text` to standard error: as one line, or on a terminal wrapped at words.

    A `command` follows the text in one piece, so that it can be copied.
    """
    if size := terminal_size(sys.stderr):
        write_error(wrap_prose(text, size[0], PREFIX, command))
    else:
        write_error(f"{PREFIX}{text} {command}\n" if command else f"{PREFIX}{text}\n")


def wrap_prose(text: str, columns: int, prefix: str = "", command: str = "") -> str:
    """Return the printable `text` after `prefix`, as lines that are wrapped at words, and then the whole `command`."""
    from gossipd.ctl.text.wrapping import wrap

    return "".join(f"{line}\n" for line in wrap(text, columns, INDENT, prefix, command))


def write_error(line: str) -> None:
    """Write `line` to standard error unchanged, ignoring write errors."""
    try:
        sys.stderr.write(line)
    except OSError:
        pass  # the exit status still reports the failure


def show(arguments: Arguments, record: object, text: str) -> None:
    """Write a command's result: `record` if JSON was requested, otherwise `text`, which must be printable lines."""
    sys.stdout.write(json_text(record) if arguments.json else text)


def show_message(arguments: Arguments, record: object, text: str) -> None:
    """Like `show`, for a result that is prose. On a terminal, each of its lines is wrapped at words."""
    show(arguments, record, fit_prose(text))


def fit_prose(text: str) -> str:
    """Return the printable lines of `text`, wrapped at words if standard output is a terminal."""
    size = terminal_size(sys.stdout)
    return text if size is None else "".join(wrap_prose(line, size[0]) for line in text.splitlines())


def json_text(value: object) -> str:
    """Return `value` as an indented JSON document that ends with a newline."""
    return encode_json(value, indent=2) + "\n"


def json_line(value: object) -> str:
    """Return `value` as one line of JSON that ends with a newline."""
    return encode_json(value) + "\n"


def encode_json(value: object, *, indent: int | None = None, for_terminal: bool = True) -> str:
    """Return `value` as JSON in which each byte that is not UTF-8 appears as the text `\\xNN`.

    Non-ASCII text normally stays readable. A string is escaped to ASCII if a terminal might interpret one of its
    characters, or if standard output is not UTF-8. With `for_terminal=False`, those two checks are skipped for
    documents that are valid UTF-8.
    """
    # Imported here because they would add about 15 ms to commands that write no JSON.
    import json
    import re

    def reencode(match: re.Match[str]) -> str:
        item = json.loads(match[0])
        if isinstance(item, float):
            return repr(item)  # JSON has no NaN or Infinity; gossipctl writes them as nan and inf
        item = to_bytes(item).decode("utf-8", "backslashreplace")
        readable = json.dumps(item, ensure_ascii=False)
        return readable if is_safe_for_stdout(readable) else json.dumps(item)

    text = json.dumps(value, ensure_ascii=False, indent=indent)
    if for_terminal:
        is_final = is_safe_for_stdout(text.replace("\n", "")) and "NaN" not in text and "Infinity" not in text
    else:
        is_final = not re.search("[\ud800-\udfff]", text)
    return text if is_final else re.sub(r'"(?:[^"\\]|\\.)*"|NaN|Infinity', reencode, text)


def is_safe_for_stdout(text: str) -> bool:
    """Return True if `text` is printable, and is ASCII unless standard output is UTF-8."""
    stdout_is_utf8 = (sys.stdout.encoding or "").lower().replace("-", "") == "utf8"
    return text.isprintable() and (stdout_is_utf8 or text.isascii())


def colors_wanted() -> bool:
    """Return True if standard output is a terminal and the environment allows colors (https://no-color.org)."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def colored(text: str, color: str) -> str:
    return f"\x1b[{color}m{text}\x1b[0m"


def elapsed_ms(started: float) -> float:
    """Return the milliseconds that have passed since `started`, which is in monotonic seconds."""
    return round((monotonic() - started) * 1000, 3)
