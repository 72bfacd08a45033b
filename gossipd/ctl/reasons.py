"""Shortens the reason for a member's state, for a table or a line about many members."""

from __future__ import annotations

# The daemon's reasons name the members that noticed a failure, which takes most of their length.
_DECLARATION = "declared dead by "
_WITNESS_PHRASES = ("seen by ", "suspected by ")
_SILENCE = "no response"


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
