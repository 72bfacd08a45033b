"""The causes of a member's failure, and the text that explains a death.

Code compares `Cause` values, never text. A dead message carries its cause as the first words of `Dead.why`, which are
part of the protocol and are defined in model/members/failure_reasons.py.
"""

from __future__ import annotations

from enum import Enum, auto

from gossipd.core.swim.suspicion import Suspicion
from gossipd.model.members import failure_reasons

WHY_MAX = 200
"""The most characters in the text that says why a member was declared dead."""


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
    """This process knows the member only from the snapshot, or from a peer's record that has no cause."""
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
"""The `Member.reason` of a member with that cause."""


def classify(why: str) -> Cause:
    """Return the cause that the `why` text of a dead message names.

    An empty text, which is what Serf's agents send, means `Cause.NO_RESPONSE`.
    """
    if not why:
        return Cause.NO_RESPONSE
    sentence = failure_reasons.sentence_of(why)
    return next((cause for cause, text in CAUSE_TEXT.items() if text == sentence), Cause.UNKNOWN)


def explain_death(why: str, suspicion: Suspicion | None, observed: Cause | None, now: float) -> tuple[Cause, str]:
    """Return the cause of a member's death and a description, which may be "". `why` is from the dead message.

    This node's own evidence is used if the message gives no reason, as with Serf's agents, or only "no response".
    """
    if not why and suspicion is not None:
        return explain_suspicion(suspicion, observed, now)
    reported = classify(why)
    if reported is Cause.NO_RESPONSE and observed is not None:
        return observed, _join_evidence(CAUSE_TEXT[observed], why)
    return reported, why


def explain_suspicion(suspicion: Suspicion, observed: Cause | None, now: float) -> tuple[Cause, str]:
    """Return the cause of death that this node's evidence shows, and the text for `Dead.why`."""
    if suspicion.refused_by:
        return Cause.PORT_REFUSED, _join_evidence(describe_refusal(suspicion.refused_by))
    accusers = ", ".join(suspicion.accusers)
    silence = f"{CAUSE_TEXT[Cause.NO_RESPONSE]} for {now - suspicion.started:.1f} s, suspected by {accusers}"
    if observed is None:
        return Cause.NO_RESPONSE, _join_evidence(silence, suspicion.helper_report)
    return observed, _join_evidence(CAUSE_TEXT[observed], silence, suspicion.helper_report)


def describe_refusal(witnesses: tuple[str, ...]) -> str:
    """Return the reason text for a member whose port the nodes `witnesses` saw refused."""
    return f"{CAUSE_TEXT[Cause.PORT_REFUSED]}, seen by {', '.join(witnesses)}"


def _join_evidence(*parts: str) -> str:
    """Join the non-empty `parts` with semicolons. A result beyond `WHY_MAX` characters is cut after a word."""
    text = "; ".join(part for part in parts if part)
    return text if len(text) <= WHY_MAX else f"{text[: WHY_MAX - 3].rpartition(' ')[0]} ..."
