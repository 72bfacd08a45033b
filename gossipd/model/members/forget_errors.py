"""The errors with which a node refuses to forget a member. Clients of all versions recognize these texts."""

from __future__ import annotations


def still_alive_error(name: str) -> str:
    """Return the error for an attempt to prune or forget a member that is alive."""
    return f"{name!r} is alive: stop it first"


def unknown_member_error(name: str) -> str:
    """Return the error for an attempt to forget a member that the node does not know."""
    return f"no member is named {name!r}"
