"""Regular expressions that must match a whole value. Daemons search for those of a query anywhere in a tag."""

from __future__ import annotations


def whole(expression: str) -> str:
    """An expression that matches only the values that `expression` matches in full. An invalid one stays invalid."""
    anchored = f"^(?:{expression})$"
    if ")" not in expression and "\\Q" not in expression:  # nothing in it can interfere with the group
        return anchored
    if _is_valid(expression):
        return anchored if _is_valid(anchored) else f"^(?:{expression}\\E)$"  # \Q needs no end of its own
    return expression if _is_valid(anchored) else anchored  # the group would balance a)|(b


def _is_valid(expression: str) -> bool:
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    try:
        Regex(expression)
    except RegexError:
        return False
    return True
