"""Flags in Go's syntax: `-x` is `--x`, values are `-x=v` or `-x v`, the first other word ends the flags."""

from __future__ import annotations

from gossipd.errors import GossipdError
from gossipd.serfcli.output import Failed

TYPE_CHECKING = False
if TYPE_CHECKING:
    from gossipd.client.calls import T

SWITCH, TEXT, LIST, WHOLE, DURATION = "switch", "text", "list", "whole", "duration"
"""Kinds of flags. A LIST may come several times; a DURATION is seconds."""

_TRUE = ("1", "t", "T", "true", "TRUE", "True")
_FALSE = ("0", "f", "F", "false", "FALSE", "False")


class FlagError(GossipdError):
    """An invalid command line. The text, which may be empty, is for standard error."""


class Flags:
    """A parsed command line: `given` are its flags, `words` the arguments after them."""

    __slots__ = ("given", "words")

    def __init__(self, given: dict[str, object], words: list[str]) -> None:
        self.given, self.words = given, words

    def get(self, name: str, default: T) -> T:
        """The value of a flag, which has the type of `default`."""
        value = self.given.get(name, default)
        assert isinstance(value, type(default))
        return value

    def texts(self, name: str) -> list[str]:
        return self.get(name, list[str]())

    def pairs(self, name: str) -> dict[str, str]:
        """KEY=VALUE arguments. Raises Failed."""
        found = {}
        for text in self.texts(name):
            key, equals, found[key] = text.partition("=")
            if not key or not equals:
                raise Failed(f"Error: Invalid tag: '{text}'")
        return found


def parse_flags(kinds: dict[str, str], argv: list[str]) -> Flags:
    """`kinds` by flag; "list:NAME" is a flag that appends to the list of another one. Raises FlagError."""
    given: dict[str, object] = {}
    rest = list(argv)
    while rest:
        word = rest[0]
        if len(word) < 2 or word[0] != "-":
            break
        del rest[0]
        if word == "--":
            break
        name, equals, value = word[2 if word[1] == "-" else 1 :].partition("=")
        if not name or name[0] == "-":
            raise FlagError(f"bad flag syntax: {word}")
        if name not in kinds:
            raise FlagError("" if name in ("h", "help") else f"flag provided but not defined: -{name}")
        kind, _, shared = kinds[name].partition(":")
        if kind == SWITCH:
            given[name] = _switch(name, value) if equals else True
            continue
        if not equals:
            if not rest:
                raise FlagError(f"flag needs an argument: -{name}")
            value = rest.pop(0)
        if kind == LIST:
            values = given.setdefault(shared or name, [])
            assert isinstance(values, list)
            values.append(value)
        else:
            given[name] = _value(kind, name, value)
    return Flags(given, rest)


def _switch(name: str, value: str) -> bool:
    if value not in _TRUE and value not in _FALSE:
        raise FlagError(f'invalid boolean value "{value}" for -{name}: parse error')
    return value in _TRUE


def _value(kind: str, name: str, value: str) -> object:
    if kind == TEXT:
        return value
    if kind == WHOLE:
        if value.lstrip("+-").isdecimal() and len(value) < 20:
            return int(value)
    else:
        from gossipd.config.value_types import read_duration

        seconds = read_duration(value)
        if seconds is not None:
            return seconds
    raise FlagError(f'invalid value "{value}" for flag -{name}: parse error')
