"""Classifies the reason for a member's failure. The protocol fixes its first words; see core/swim/causes.py."""

from __future__ import annotations

_DAEMON_ENDED = ("port refused", "gossipd there was stopped")
_DECLARATION = "declared dead by "  # followed by a node's name, and by ": " and the cause if that is known


def shows_daemon_ended(reason: str) -> bool:
    """Return True if a member failed because its machine refused the port, or its daemon said that it was stopping."""
    return without_declaration(reason).startswith(_DAEMON_ENDED)


def without_declaration(reason: str) -> str:
    """Return `reason` without the name of the node that declared the member dead."""
    return (reason.partition(": ")[2] or "declared dead") if reason.startswith(_DECLARATION) else reason
