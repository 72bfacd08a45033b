"""The causes of a member's failure, and the sentences that stand for them on the wire.

Code compares `Cause` values, never text. A dead message carries its cause as the first words of `Dead.why`, and other
nodes, including those that run earlier versions, recognize the cause by these words. The sentences in `CAUSE_TEXT` are
therefore part of the protocol and must not change. `gossipctl status` displays the wording in diagnosis/rules/rules.py.
"""

from __future__ import annotations

from enum import Enum, auto


class Cause(Enum):
    """The reason why a member failed."""

    KEY_MISMATCH = auto()
    """The member has a different encryption key, or only one of the two nodes has a key."""
    OVERLOADED = auto()
    """The member's daemon responds late or not at all, although its machine is reachable."""
    PORT_REFUSED = auto()
    """No process listens on the member's port."""
    STOPPED = auto()
    """The member announced that it was stopping, and has not returned."""
    NO_RESPONSE = auto()
    """The member is silent, and nothing more specific is known."""
    MISSED_DEPARTURE = auto()
    """The member is in the snapshot, but has not been seen since this node restarted."""
    UNKNOWN = auto()
    """Another node gave a reason that this version does not recognize."""


CAUSE_TEXT = {
    Cause.KEY_MISMATCH: "has another encryption key, or none",
    Cause.OVERLOADED: "gossipd there responds late or not at all, but its machine does",
    Cause.PORT_REFUSED: "port refused",
    Cause.STOPPED: "gossipd there was stopped",
    Cause.NO_RESPONSE: "no response",
    # The last cause holds only for the node that observes it, so gossipd recognizes but never sends it.
    Cause.MISSED_DEPARTURE: "gone since this node last ran",
}
"""The words with which `Dead.why` begins for each cause."""

MISSED_DEPARTURE_REASON = CAUSE_TEXT[Cause.MISSED_DEPARTURE]
"""The `Member.reason` of a member that is in the snapshot but has not been seen since this node restarted."""


def classify(why: str) -> Cause:
    """Return the cause that the `why` text of a dead message names.

    An empty text, which is what Serf's agents send, means `Cause.NO_RESPONSE`.
    """
    if not why:
        return Cause.NO_RESPONSE
    for cause, text in CAUSE_TEXT.items():
        if why.startswith(text):
            return cause
    return Cause.UNKNOWN
