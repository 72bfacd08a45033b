"""Command lines that parse, but do not mean what was intended: options that pasting has mangled, lists with commas.

A mangled `--node` becomes part of the payload, and the query then runs on all members.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from shlex import quote
from unicodedata import category, normalize

QUOTES = "\"'`\u201c\u201d\u201e\u2018\u2019\u201a\u00ab\u00bb\u300c\u300d"
DASHES = "\u2212\u30fc\u2043\u2500"  # besides Unicode's category Pd: the minus sign, and what input methods offer
COMMAS = ",\uff0c\u3001"
BLANKS = "\u115f\u1160\u2800"  # letters and symbols that look like a space
_TARGET = re.compile(
    r"(?:(?:^|\s)-|--)(node(?=s?[=\s])|batch(?=[=\s]+(?:\d|$))|tag(?=s?[=\s]+(?:[^\s=]+=|$))"
    r"|require-handler\b)",
    re.IGNORECASE,
)
"""An option that chooses the members of a query, with a value of its kind or an empty one."""
_LOOSE_TARGET = re.compile(r"(?:\s-|--)\s*(node|batch|tag)", re.IGNORECASE)
"""The same, in an argument that has a space which no shell takes for one."""
_BRACKETED = re.compile(r"\[(\s*\w{2,}\s*(?:,\s*\w{2,}\s*)+)\]|\{(.*,.*)\}")
_NOT_LITERAL = re.compile(r"\\Q.*?(?:\\E|$)|\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^]])*\]|\{\d+,\d*\}", re.DOTALL)
"""The parts of a regular expression in which a comma was put on purpose."""


def mangled_option(word: str, names: Iterable[str], targets: bool) -> str:
    """The option that hides in this argument, or "". `names`: the command's long options, without dashes. `targets`:
    also look for the options that choose members, which plain quotes may have joined to the argument."""
    plain = _plain(word)
    has_odd_space = any(not one.isascii() and one not in QUOTES and _plain(one) == " " for one in word)
    if targets and (found := _TARGET.search(plain) or (_LOOSE_TARGET.search(plain) if has_odd_space else None)):
        return f"--{found[1].lower()}"
    alternatives = "|".join(names)
    if found := re.match(rf"\s*-+({alternatives})(?=$|[=\s])", plain):
        return f"--{found[1]}"
    # further on in a text, an option that is spelled properly may be one of another program
    spelled = rf"(?:^|[ \t\n'\"`])-+({alternatives})(?=$|[= \t\n'\"`])"
    hidden = set(re.findall(rf"\s-+({alternatives})(?=$|[=\s])", plain)) - set(re.findall(spelled, word))
    return f"--{min(hidden)}" if hidden else ""


def _plain(word: str) -> str:
    """With ASCII spaces in place of all spaces, quotes and invisible characters, and ASCII hyphens for all dashes."""

    def plain(character: str) -> str:
        if category(character) == "Pd" or character in DASHES:
            return "-" if character == "-" else "--"
        return character if character.isprintable() and character not in QUOTES + BLANKS else " "

    return "".join(map(plain, normalize("NFKC", word)))


def stray_character(text: str) -> str:
    """A space or an invisible character at either end of a name or value, or a quote that the shell has left there."""
    ends = text[:1] + text[-1:]
    return next((one for one in ends if one in QUOTES or category(one) in ("Zs", "Zl", "Zp", "Cc", "Cf")), "")


def items_of(text: str) -> list[str]:
    """The items if `text` is meant as a list with commas."""
    return [item.strip() for item in re.split(f"[{COMMAS}]", text) if item.strip()]


def list_advice(text: str, option: str = "") -> str:
    """A warning if this argument, or this value of an option, looks like a list; else ""."""
    if not any(comma in text for comma in COMMAS):
        return ""
    several = " ".join(f"{option} {quote(item)}".lstrip() for item in items_of(text))
    return f"{text!r} is taken as one name; for several, write: {several}"


def filter_advice(option: str, key: str, expression: str) -> str:
    """A warning if the regular expression for a tag, or without `key` for an option, looks like a list; else ""."""
    bracketed = _BRACKETED.fullmatch(expression)
    listed = bracketed[1] or bracketed[2] if bracketed else expression
    if not any(comma in _NOT_LITERAL.sub("", listed) for comma in COMMAS):
        return ""
    prefix, filters = f"{key}=" if key else "", list[str]()
    for item in items_of(listed):
        if filters and key and item.startswith(prefix):
            filters[0] += f"|{item.removeprefix(prefix)}"
        elif filters and not (key and "=" in item):
            filters[-1] += f"|{item}"
        else:
            filters.append(item if filters else prefix + item)
    meant = " ".join(f"{option} {quote(one)}" for one in filters or [prefix])
    return (
        f"{option} {prefix + expression!r} is one regular expression, not a list. For a list, write {meant}; "
        "for a comma, write \\,"
    )
