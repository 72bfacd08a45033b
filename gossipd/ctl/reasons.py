"""Reads the reason for a member's state. The protocol fixes its first words (core/swim/causes.py)."""

from __future__ import annotations

# The daemon's reasons name the members that noticed a failure, which takes most of their length.
_DECLARATION = "declared dead by "
_WITNESS_PHRASES = ("seen by ", "suspected by ")
_SILENCE = "no response"
_DAEMON_ENDED = ("port refused", "gossipd there was stopped")


def shows_daemon_ended(reason: str) -> bool:
    """Return True if a member failed because its machine refused the port, or its daemon said that it was stopping."""
    return gist_of(reason).startswith(_DAEMON_ENDED)


def gist_of(reason: str) -> str:
    """Return what happened, without who noticed it and after how long. An unknown reason is its own gist."""
    if reason.startswith(_DECLARATION):
        reason = reason.partition(": ")[2] or "declared dead"
    if reason.startswith(f"{_SILENCE} for "):
        return _SILENCE
    if reason.startswith("suspected by "):
        return "suspected"
    reason = reason.partition(f"; {_SILENCE}")[0]
    for phrase in _WITNESS_PHRASES:
        reason = reason.partition(f", {phrase}")[0]
    return reason
