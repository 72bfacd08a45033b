"""Finds the members whose own values have made a template fail. Every other failure is the template's.

It is not enough that the template fails with a member and works without it: a typo in a branch that only some members
take would then remove those servers from the file. So an exception counts against a member only if one of its tags is
missing, empty or an impossible number.

A printed text may be unsafe because of a member's value, or because the template adds a space of its own. To tell, the
template is rendered again with the offending character replaced in the members' values, by a different placeholder for
each member. A member is at fault if its placeholder turns up in that text. Only one tag or field is changed at a time,
so that conditions on the others keep their results.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import jinja2

from gossipd.render.jinja_environment import PLAIN_WORD, MissingTag, MissingTagError, Record, Tags, Trace
from gossipd.render.ranges import RangeTooLong, large_number

# These errors depend on a value rather than on its type.
VALUE_ERRORS = (jinja2.UndefinedError, ValueError, ArithmeticError)
PLACEHOLDERS = range(0xF0000, 0x110000)  # These are Unicode's planes for private use.
_NAMES = None  # In place of a key, this stands for the names of the tags.


def blame_for_error(error: Exception, reads: list[tuple[Tags, str]], keys_in_line: set[str]) -> tuple[str, str]:
    """Return the member whose tag has caused `error` or else "", and a better reason than the error's own or else "".

    `reads` has the tags that were read, and `keys_in_line` the names of those that the failing line computes with.
    """
    if isinstance(error, (MissingTagError, RangeTooLong)):
        return error.member_name, str(error)
    for tags, key in reversed(reads):
        if reason := _why_unsuitable(tags, key, error):
            return tags.member_name, reason
    if reads and isinstance(error, VALUE_ERRORS):
        tags, key = reads[-1]
        if key in keys_in_line:
            if not tags.get(key):
                return tags.member_name, tags.describe_missing(key)
            return "", f"{error}; {tags.member_name} has {key}={tags[key]!r}"
    return "", ""


def _why_unsuitable(tags: Tags, key: str, error: Exception) -> str:
    """Return how the tag `key` explains this kind of `error`, or "" if it does not."""
    if key not in tags:
        # Python names only the type of an unsuitable operand, so the tag that was read last is taken to be the one.
        names_no_value = any(name in str(error) for name in (MissingTag.__name__, "NoneType"))
        return tags.describe_missing(key) if isinstance(error, TypeError) and names_no_value else ""
    text = tags[key]
    with suppress(ValueError, OverflowError):
        if isinstance(error, (OverflowError, ValueError)) and not math.isfinite(float(text)):
            return f'the tag "{key}" is not a finite number'
    return ""


def with_small_tags(member: Record) -> Record:
    """Return a copy of `member` in which no tag is large enough to be blamed for a long range."""
    return {**member, "tags": {key: "1" if large_number(text) else text for key, text in member["tags"].items()}}


def blame_for_unsafe(
    unsafe: dict[str, str], members: list[Record], trace: Callable[[list[Record]], Trace]
) -> dict[str, str]:
    """Return the members that supply the first offending character, with the reasons from `unsafe`, as in `Trace`."""
    character = next(char for char in next(iter(unsafe)) if not PLAIN_WORD.fullmatch(char))
    spellings = {char for char in (character, character.lower(), character.upper()) if len(char) == 1}
    printed = set("".join(unsafe))
    owners = dict(zip((char for char in map(chr, PLACEHOLDERS) if char not in printed), members, strict=False))
    tables = {placeholder: dict.fromkeys(map(ord, spellings), placeholder) for placeholder in owners}
    restore = dict.fromkeys(map(ord, owners), character)
    reasons = {text.strip().casefold(): reason for text, reason in unsafe.items()}
    for key in dict.fromkeys(key for member in members for key in _keys_with(member, spellings)):
        marked = [_translate(member, key, tables[placeholder]) for placeholder, member in owners.items()]
        blamed = {
            owners[char]["name"]: reason
            for text in trace(marked).unsafe
            if (reason := reasons.get(text.translate(restore).strip().casefold()))
            for char in text
            if char in owners
        }
        if blamed:
            return blamed
    return {}


def _keys_with(record: Record, characters: set[str]) -> Iterator[str | None]:
    """Yield the keys, at any depth, whose values have one of the characters, and _NAMES for a key that has one."""
    for key, value in record.items():
        if isinstance(value, dict):
            yield from _keys_with(value, characters)
        elif isinstance(value, list):
            yield from (inner for item in value if isinstance(item, dict) for inner in _keys_with(item, characters))
        elif isinstance(value, str) and not characters.isdisjoint(value):
            yield key
        if not characters.isdisjoint(key):
            yield _NAMES


def _translate(record: Record, wanted: str | None, table: dict[int, str]) -> Record:
    """Return a copy of `record` in which `table` is applied to the values of the `wanted` key, or to the _NAMES."""

    def new_value(key: str, value: Any) -> Any:
        if isinstance(value, dict):
            return _translate(value, wanted, table)
        if isinstance(value, list):
            return [new_value(key, item) for item in value]
        return value.translate(table) if key == wanted and isinstance(value, str) else value

    return {key.translate(table) if wanted is _NAMES else key: new_value(key, value) for key, value in record.items()}
