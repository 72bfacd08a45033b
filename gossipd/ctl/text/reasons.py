"""Shortens the reason for the state of a member or a service to its gist, for a terminal that lacks the room."""

from __future__ import annotations

from gossipd.model.members import failure_reasons

_GISTS = {
    failure_reasons.KEY_MISMATCH: "key mismatch",
    failure_reasons.OVERLOADED: "overloaded",
    failure_reasons.PORT_REFUSED: "port refused",
    failure_reasons.STOPPED: "stopped",
    failure_reasons.NO_RESPONSE: "no response",
    failure_reasons.MISSED_DEPARTURE: "missing",
}
# The remaining phrases are not part of the protocol. If the daemon words them differently, more text is shown.
_SUSPECTED = "suspected by "
_EVIDENCE_PHRASES = ("; no response", ", seen by ", ", suspected by ")
_CHECK_EXITED = "the check exited with status "


def gist_of(reason: str) -> str:
    """Return what happened, without who noticed it and after how long. An unknown reason is its own gist."""
    reason = failure_reasons.without_declaration(reason)
    if sentence := failure_reasons.sentence_of(reason):
        return _GISTS[sentence]
    if reason.startswith(_SUSPECTED):
        return "suspected"
    if reason.startswith(_CHECK_EXITED):
        return f"exit {reason.removeprefix(_CHECK_EXITED)}"
    for phrase in _EVIDENCE_PHRASES:
        reason = reason.partition(phrase)[0]
    return reason
