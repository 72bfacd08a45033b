"""Explains why `gossipctl members` has not found what was asked for, if possible with a command that finds it."""

from __future__ import annotations

from copy import copy

from gossipd.client.blocking import ClientError, Member
from gossipd.client.filters import anchored
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import suggest_members
from gossipd.ctl.text.names import describe_names
from gossipd.ctl.text.output import warn, warn_verbatim
from gossipd.ctl.text.tables import command_line
from gossipd.model.ranges import fold
from gossipd.text import printable

PLAIN_NAMES_MAX = 10  # more names are written as ranges, and are not turned into a regular expression

_WILDCARDS = {"*": ".*", "?": "."}
_AS_REGEX = str.maketrans({character: "\\" + character for character in "\\.+()[]{}^$|"} | _WILDCARDS)

# What is wrong, and the corrected command line if there is one.
Hint = tuple[str, Arguments | None]


def explain_mismatch(
    arguments: Arguments, names: list[str], unmatched: list[str], cluster: list[Member], is_partial: bool
) -> None:
    """Say that no member matches, or if `is_partial`, which of the requested `names` are `unmatched`."""
    known = {member.name for member in cluster}
    unknown = [name for name in unmatched if name not in known]
    arguments.check_names(unknown)
    if is_partial and (excluded := [name for name in unmatched if name in known]):
        warn(f"the filters exclude {_describe(excluded)}")
    if is_partial and not unknown:
        return
    text = f"no member is named {_describe(unknown)}" if is_partial else "no member matches"
    if not is_partial and ("failed" in names or {*names, arguments.text("status")} & {"dead", "down"}):
        warn(f"{text}; to list failed members, run: gossipctl members --failed")
    elif arguments.warnings or not cluster:
        warn(text)
    elif hint := (
        _missing_hint(arguments, unknown, cluster)
        or _address_hint(arguments, unknown, cluster)
        or _pattern_hint(arguments, names, unknown, known)
        or (None if is_partial else _tag_hint(arguments, cluster))
    ):
        problem, corrected = hint
        command = command_line(corrected) if corrected else ""
        warn_verbatim(printable(f"{text}; {problem}{'; run:' if command else ''}"), command)
    else:
        warn(text + suggest_members(unknown, known))


def _describe(names: list[str]) -> str:
    return describe_names(names, fold(names) if len(names) > PLAIN_NAMES_MAX else None)


def _missing_hint(arguments: Arguments, unknown: list[str], cluster: list[Member]) -> Hint | None:
    """Return the hint for names that are no longer listed, but that `gossipctl status` reports as missing."""
    if not unknown or all(member.incarnation is None for member in cluster):  # Serf's agent would log an error
        return None
    try:
        with connect(arguments) as client:
            troubles = client.health().troubles
    except ClientError:
        return None
    reasons = {name: trouble.reason for trouble in troubles if trouble.cause == "missing" for name in trouble.members}
    missing = [name for name in unknown if name in reasons]
    if not missing:
        return None
    state = f"is missing ({reasons[missing[0]]})" if len(missing) == 1 else "are missing"
    return f"{_describe(missing)} {state}; for advice, run: gossipctl status", None


def _address_hint(arguments: Arguments, unknown: list[str], cluster: list[Member]) -> Hint | None:
    """Return the hint for names that are addresses of members, with or without the port."""
    owners: dict[str, list[str]] = {}
    for member in cluster:
        for spelling in (member.host, member.address):
            owners.setdefault(spelling, []).append(member.name)
    address = next((word for word in (*unknown, *arguments.words) if word in owners), None)
    if address is None or not unknown:
        return None
    corrected = copy(arguments)
    corrected.words = [fold(owners[word]) if word in owners else word for word in arguments.words]
    if corrected.words == arguments.words:  # the address is part of a list or range
        return f"{address} is the address of {_describe(owners[address])}", None
    return f"{address} is an address, not a name", corrected


def _pattern_hint(arguments: Arguments, names: list[str], unknown: list[str], known: set[str]) -> Hint | None:
    """Return the hint for names that are shell patterns or regular expressions."""
    patterns = [name for name in unknown if not _WILDCARDS.keys().isdisjoint(name)]
    if not patterns:
        return None
    if len(names) <= PLAIN_NAMES_MAX and not arguments.text("name"):
        for translated in ({name: name.translate(_AS_REGEX) for name in patterns}, {name: name for name in patterns}):
            if _matches_any("|".join(translated.values()), known):
                expression = "|".join(translated.get(name) or name.translate(_AS_REGEX) for name in names)
                corrected = copy(arguments)
                corrected.words = [word for word in arguments.words if "=" in word]
                corrected.values = {**arguments.values, "name": expression}
                return "patterns need --name", corrected
    return "patterns need --name, which takes a regular expression", None


def _matches_any(expression: str, names: set[str]) -> bool:
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    try:
        regex = Regex(anchored(expression))
        return any(regex.search(name) for name in names)
    except RegexError:
        return False


def _tag_hint(arguments: Arguments, cluster: list[Member]) -> Hint | None:
    """Return the hint for filters on tags that no member has."""
    from difflib import get_close_matches

    keys = {key.casefold(): key for member in cluster for key in member.tags}
    filters = arguments.tag_filters(*(word for word in arguments.words if "=" in word))
    absent = [key for key in filters if all(key not in member.tags for member in cluster)]
    absent = [key for key in absent if not _matches_any(filters[key], {""})]  # a missing tag counts as empty
    if not absent:
        return None
    problem = f"none has the tag {' or '.join(map(repr, absent))}"
    meant = {key: keys[close] for key in absent for close in get_close_matches(key.casefold(), keys, n=1)}
    if len({*meant.values()} - filters.keys()) < len(absent):
        return problem, None

    def correct(word: str) -> str:
        key, equals, expression = word.partition("=")
        return f"{meant.get(key, key)}={expression}" if equals else word

    corrected = copy(arguments)
    corrected.words = [correct(word) for word in arguments.words]
    corrected.values = {**arguments.values, "tag": [correct(text) for text in arguments.texts("tag")]}
    return f"{problem}, but some have {' and '.join(map(repr, meant.values()))}", corrected
