"""Detects command lines that parse but do not do what the user intended.

Chat programs and word processors replace hyphens, spaces and quotes with look-alikes. A `--node` that was mangled this
way would become part of the payload, and the query would run on all members. The other common error is a
comma-separated list where a single name or regular expression is expected.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from shlex import quote
from unicodedata import category, normalize

# Characters that pasted text may contain in place of ASCII punctuation.
QUOTES = "\"'`\u201c\u201d\u201e\u2018\u2019\u201a\u00ab\u00bb\u300c\u300d"
DASHES = "\u2212\u30fc\u2043\u2500"  # in addition to Unicode category Pd: the minus sign, and input method variants
COMMAS = ",\uff0c\u3001"
SPACE_LOOKALIKES = "\u115f\u1160\u2800"  # letters and symbols that look like a space

# An option that selects the members of a query, followed by a plausible or an empty value.
_SELECTOR = re.compile(
    r"(?:(?:^|\s)-|--)(node(?=s?[=\s])|batch(?=[=\s]+(?:\d|$))|tag(?=s?[=\s]+(?:[^\s=]+=|$))"
    r"|require-handler\b)",
    re.IGNORECASE,
)
# A looser form, for arguments that contain a non-ASCII space, at which the shell does not split words.
_LOOSE_SELECTOR = re.compile(r"(?:\s-|--)\s*(node|batch|tag)", re.IGNORECASE)
# A list in brackets or braces: [web, db] or {web,db}.
_BRACKETED_LIST = re.compile(r"\[(\s*\w{2,}\s*(?:,\s*\w{2,}\s*)+)\]|\{(.*,.*)\}")
# A range such as web[1,3], which must not be split at its comma.
_COMMA_IN_BRACKETS = re.compile(rf"\[[0-9 /-]*[{COMMAS}]")
# The parts of a regular expression in which a comma is intentional: quotations, escapes, classes and repeat counts.
_REGEX_SYNTAX = re.compile(r"\\Q.*?(?:\\E|$)|\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^]])*\]|\{\d+,\d*\}", re.DOTALL)


def find_mangled_option(word: str, names: Iterable[str], *, find_selectors: bool) -> str:
    """Return the option that is hidden in the argument `word`, such as "--node", or "" if there is none.

    `names` holds the command's long options without their hyphens. With `find_selectors`, the options that select
    members are found anywhere in the word, because misplaced quotes may have joined them to it.
    """
    normalized = _normalize_punctuation(word)
    if find_selectors:
        match = _SELECTOR.search(normalized)
        if not match and any(map(_is_unusual_space, word)):
            match = _LOOSE_SELECTOR.search(normalized)
        if match:
            return f"--{match[1].lower()}"
    alternatives = "|".join(names)
    if match := re.match(rf"\s*-+({alternatives})(?=$|[=\s])", normalized):
        return f"--{match[1]}"
    # Later in the text, a correctly spelled option may belong to another program, so only mangled ones count.
    correct = re.findall(rf"(?:^|[ \t\n'\"`])-+({alternatives})(?=$|[= \t\n'\"`])", word)
    mangled = set(re.findall(rf"\s-+({alternatives})(?=$|[=\s])", normalized)) - set(correct)
    return f"--{min(mangled)}" if mangled else ""


def _is_unusual_space(character: str) -> bool:
    """Return True for a non-ASCII character that looks like a space or is invisible."""
    return not character.isascii() and character not in QUOTES and _normalize_punctuation(character) == " "


def _normalize_punctuation(word: str) -> str:
    """Replace all spaces, quotes and invisible characters with an ASCII space, and all non-ASCII dashes with "--"."""

    def replacement(character: str) -> str:
        if category(character) == "Pd" or character in DASHES:
            return "-" if character == "-" else "--"
        return character if character.isprintable() and character not in QUOTES + SPACE_LOOKALIKES else " "

    return "".join(map(replacement, normalize("NFKC", word)))


def stray_character(text: str) -> str:
    """Return the space, invisible character or quote at the start or end of `text`, or "" if there is none."""
    ends = text[:1] + text[-1:]
    return next((end for end in ends if end in QUOTES or category(end) in ("Zs", "Zl", "Zp", "Cc", "Cf")), "")


def _split_list(text: str) -> list[str]:
    """Split `text` at commas of any kind, and return the non-empty items without surrounding spaces."""
    return [item.strip() for item in re.split(f"[{COMMAS}]", text) if item.strip()]


def separate_names(text: str, option: str = "") -> str:
    """Return the correct arguments if `text`, an argument or the value of `option`, looks like a list; otherwise ""."""
    if not any(comma in text for comma in COMMAS) or _COMMA_IN_BRACKETS.search(text):
        return ""
    return " ".join(f"{option} {quote(item)}".lstrip() for item in _split_list(text))


def filters_for_list(option: str, key: str, expression: str) -> str:
    """Return the correct options if the regular expression looks like a list; otherwise "".

    `key` is the tag name if `option` is --tag, and "" for other filters.
    """
    bracketed = _BRACKETED_LIST.fullmatch(expression)
    listed = (bracketed[1] or bracketed[2]) if bracketed else expression
    if not any(comma in _REGEX_SYNTAX.sub("", listed) for comma in COMMAS):
        return ""
    prefix = f"{key}=" if key else ""
    filters: list[str] = []
    for item in _split_list(listed):
        if not filters:
            filters.append(prefix + item)
        elif key and item.startswith(prefix):  # role=web,role=db
            filters[0] += f"|{item.removeprefix(prefix)}"
        elif key and "=" in item:  # role=web,dc=east
            filters.append(item)
        else:  # role=web,db
            filters[-1] += f"|{item}"
    return " ".join(f"{option} {quote(value)}" for value in filters or [prefix])
