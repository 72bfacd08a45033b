"""Anchors regular expressions, because daemons match a query's tag filter anywhere in the tag's value."""

from __future__ import annotations


def anchored(expression: str) -> str:
    """Return an RE2 expression that matches only the values that `expression` matches in full.

    An invalid expression stays invalid.
    """
    wrapped = f"^(?:{expression})$"
    if ")" not in expression and "\\Q" not in expression:  # nothing in the expression can interfere with the group
        return wrapped
    if _is_valid(expression):
        # An unterminated \Q is valid, but would quote the end of the group as well.
        return wrapped if _is_valid(wrapped) else f"^(?:{expression}\\E)$"
    # The group would balance the parentheses of an invalid expression such as a)|(b.
    return expression if _is_valid(wrapped) else wrapped


def _is_valid(expression: str) -> bool:
    """Return True if `expression` compiles. The compiler is imported here because few commands need it."""
    from gossipd.re2.machine import Regex
    from gossipd.re2.parser import RegexError

    try:
        Regex(expression)
    except RegexError:
        return False
    return True
