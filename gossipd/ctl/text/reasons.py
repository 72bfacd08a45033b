"""Reads the reason for a state. For a member that has failed, the protocol fixes its first words."""

from __future__ import annotations

# The gist for the first words of each cause in core/swim/causes.py. Each fits the narrowest column of a table.
_GISTS = {
    "has another encryption key": "key mismatch",
    "gossipd there responds late": "overloaded",
    "port refused": "port refused",
    "gossipd there was stopped": "stopped",
    "no response": "no response",
    "gone since this node last ran": "missing",
}
_DAEMON_ENDED = ("port refused", "gossipd there was stopped")
# The daemon's reasons name the members that noticed a failure, which takes most of their length.
_DECLARATION = "declared dead by "
_EVIDENCE_PHRASES = ("; no response", ", seen by ", ", suspected by ")
_CHECK_EXITED = "the check exited with status "  # the reason why an instance of a service is down


def shows_daemon_ended(reason: str) -> bool:
    """Return True if a member failed because its machine refused the port, or its daemon said that it was stopping."""
    return _without_declaration(reason).startswith(_DAEMON_ENDED)


def gist_of(reason: str) -> str:
    """Return what happened, without who noticed it and after how long. An unknown reason is its own gist."""
    reason = _without_declaration(reason)
    for words, gist in _GISTS.items():
        if reason.startswith(words):
            return gist
    if reason.startswith("suspected by "):
        return "suspected"
    if reason.startswith(_CHECK_EXITED):
        return f"exit {reason.removeprefix(_CHECK_EXITED)}"
    for phrase in _EVIDENCE_PHRASES:
        reason = reason.partition(phrase)[0]
    return reason


def _without_declaration(reason: str) -> str:
    return (reason.partition(": ")[2] or "declared dead") if reason.startswith(_DECLARATION) else reason
