"""A command-line parser that behaves like Go's `flag` package.

`-x` and `--x` are the same flag, a value is written `-x=v` or `-x v`, and the first argument that is not a flag ends
the flags. The parser is written by hand because scripts rely on this syntax and on Go's error texts, and argparse has
neither.
"""

from __future__ import annotations

from gossipd.errors import GossipdError
from gossipd.serfcli.output import CommandFailed

TYPE_CHECKING = False
if TYPE_CHECKING:
    from gossipd.client.calls import T

# The kinds of flags.
BOOLEAN = "boolean"  # takes a value only in the form -x=v
TEXT = "text"
LIST = "list"  # may be repeated, and collects its values
INTEGER = "integer"
DURATION = "duration"  # written in Go's syntax, and converted to seconds

_TRUE_WORDS = ("1", "t", "T", "true", "TRUE", "True")
_FALSE_WORDS = ("0", "f", "F", "false", "FALSE", "False")
_INTEGER_LENGTH_MAX = 19
"""The number of digits in the largest 64-bit integer. Go rejects larger numbers."""


class FlagError(GossipdError):
    """A flag is invalid. The message is Go's and belongs on stderr. It is empty if the flag asked for help."""


class Flags:
    """A parsed command line. `given` maps flag names to values, and `positional` has the arguments after the flags."""

    def __init__(self, given: dict[str, object], positional: list[str]) -> None:
        self.given = given
        self.positional = positional

    def get(self, name: str, default: T) -> T:
        """Return the value of a flag, or `default` if it was not given. The value must have the type of `default`."""
        value = self.given.get(name, default)
        assert isinstance(value, type(default))
        return value

    def get_list(self, name: str) -> list[str]:
        """Return the values of a repeatable flag in order. The list is empty if the flag was not given."""
        return self.get(name, list[str]())

    def get_tags(self, name: str) -> dict[str, str]:
        """Return the KEY=VALUE values of a repeatable flag as a dict. Raises CommandFailed if one is malformed."""
        tags = {}
        for text in self.get_list(name):
            key, equals, value = text.partition("=")
            if not key or not equals:
                raise CommandFailed(f"Error: Invalid tag: '{text}'")
            tags[key] = value
        return tags


def parse_flags(kinds: dict[str, str], argv: list[str]) -> Flags:
    """Parse the arguments of a command. Raises FlagError.

    `kinds` maps each flag's name to its kind. A flag of the kind "list:NAME" appends to the list of the flag NAME.
    """
    given: dict[str, object] = {}
    remaining = list(argv)
    while remaining:
        argument = remaining[0]
        if len(argument) < 2 or argument[0] != "-":
            break
        del remaining[0]
        if argument == "--":
            break
        name, equals, value = argument[1:].removeprefix("-").partition("=")
        if not name or name[0] == "-":
            raise FlagError(f"bad flag syntax: {argument}")
        if name not in kinds:
            raise FlagError("" if name in ("h", "help") else f"flag provided but not defined: -{name}")
        kind, _, shared_list = kinds[name].partition(":")
        if kind == BOOLEAN:
            given[name] = _parse_boolean(name, value) if equals else True
            continue
        if not equals:
            if not remaining:
                raise FlagError(f"flag needs an argument: -{name}")
            value = remaining.pop(0)
        if kind == LIST:
            values = given.setdefault(shared_list or name, [])
            assert isinstance(values, list)
            values.append(value)
        else:
            given[name] = _parse_value(kind, name, value)
    return Flags(given, remaining)


def _parse_boolean(name: str, value: str) -> bool:
    """Convert the value of the boolean flag `name`. Raises FlagError unless Go accepts the spelling."""
    if value not in _TRUE_WORDS and value not in _FALSE_WORDS:
        raise FlagError(f'invalid boolean value "{value}" for -{name}: parse error')
    return value in _TRUE_WORDS


def _parse_value(kind: str, name: str, value: str) -> object:
    """Convert the value of the TEXT, INTEGER or DURATION flag `name`. Raises FlagError if it is malformed."""
    if kind == TEXT:
        return value
    if kind == INTEGER:
        digits = value[1:] if value.startswith(("+", "-")) else value
        if digits.isascii() and digits.isdecimal() and len(value) <= _INTEGER_LENGTH_MAX:
            return int(value)
    else:
        from gossipd.config.value_types import read_duration  # This is slow to import, and only -timeout needs it.

        seconds = read_duration(value)
        if seconds is not None:
            return seconds
    raise FlagError(f'invalid value "{value}" for flag -{name}: parse error')
