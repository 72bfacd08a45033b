"""The sentences that say why a member failed, and how to recognize them.

A dead message begins its `why` with one of these sentences, and other nodes, whatever their version,
recognize the cause by it. Those that are sent are therefore part of the protocol and must not change.

The core works with the enum in `core/swim/causes.py`. There is none here, because its import would slow down gossipctl.
"""

from __future__ import annotations

KEY_MISMATCH = "has another encryption key, or none"
OVERLOADED = "gossipd there responds late or not at all, but its machine does"
PORT_REFUSED = "port refused"
STOPPED = "gossipd there was stopped"
NO_RESPONSE = "no response"
# This holds only for the node that observes it, and is never sent.
MISSED_DEPARTURE = "not seen since this node started"

_SENTENCES = (KEY_MISMATCH, OVERLOADED, PORT_REFUSED, STOPPED, NO_RESPONSE, MISSED_DEPARTURE)

# The `reason` of a member that another node has declared dead is "declared dead by NAME", or that and ": WHY".
DECLARED_DEAD = "declared dead"


def sentence_of(why: str) -> str | None:
    """Return the sentence with which `why` begins, or None if this version does not know it."""
    return next((sentence for sentence in _SENTENCES if why.startswith(sentence)), None)


def without_declaration(reason: str) -> str:
    """Return a member's `reason` without the node that declared it dead."""
    if not reason.startswith(f"{DECLARED_DEAD} by "):
        return reason
    return reason.partition(": ")[2] or DECLARED_DEAD


def shows_daemon_ended(reason: str) -> bool:
    """Return True if a member failed because its machine refused the port, or its daemon said that it was stopping."""
    return sentence_of(without_declaration(reason)) in (PORT_REFUSED, STOPPED)
