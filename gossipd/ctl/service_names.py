"""Suggests the services that may be meant by a mistyped name on the command line."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches


def suggest_service(names: Iterable[str], known: Iterable[str]) -> str:
    """Return "; did you mean NAME?" with the `known` names that are closest to the mistyped `names`, or ""."""
    choices = list(known)
    similar = dict.fromkeys(match for name in names for match in get_close_matches(name.lower(), choices, n=1))
    return f"; did you mean {', '.join(map(repr, similar))}?" if similar else ""
