"""The causes of a member's failure.

Code compares `Cause` values, never text. A dead message carries its cause as the first words of `Dead.why`, which are
part of the protocol and are defined in model/failure_reasons.py.
"""

from __future__ import annotations

from enum import Enum, auto

from gossipd.model import failure_reasons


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
    Cause.KEY_MISMATCH: failure_reasons.KEY_MISMATCH,
    Cause.OVERLOADED: failure_reasons.OVERLOADED,
    Cause.PORT_REFUSED: failure_reasons.PORT_REFUSED,
    Cause.STOPPED: failure_reasons.STOPPED,
    Cause.NO_RESPONSE: failure_reasons.NO_RESPONSE,
    Cause.MISSED_DEPARTURE: failure_reasons.MISSED_DEPARTURE,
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
    sentence = failure_reasons.sentence_of(why)
    return next((cause for cause, text in CAUSE_TEXT.items() if text == sentence), Cause.UNKNOWN)
