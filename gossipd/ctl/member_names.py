"""Checks a member's name that was given on the command line."""

from __future__ import annotations

from gossipd.ctl.arguments import Arguments
from gossipd.ctl.output import CommandFailed, Exit, warn


def require_member(name: str, known: list[str], arguments: Arguments) -> None:
    """Raise CommandFailed, suggesting a similar name if there is one, unless `name` is among the `known` names."""
    if name in known:
        return
    from difflib import get_close_matches

    if "," in name:
        warn(f"warning: {arguments.name} takes one name, not a list: repeat it for each member")
    similar = get_close_matches(name, known, n=1)
    advice = f"; did you mean {similar[0]!r}?" if similar else ""
    raise CommandFailed(Exit.NO_MATCH, f"no member is named {name!r}{advice}")
