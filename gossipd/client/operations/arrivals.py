"""The answers to a query as its caller gets them, with their long outputs, and the receiver that gets them."""

from __future__ import annotations

from gossipd.client.blocking import Answer


class Omission:
    """The reasons why the beginning of an output is missing."""

    TOO_LONG = "too long"  # the output was longer than a member keeps
    CUT_BY_MEMBER = "cut by member"  # the member has kept less than that
    NO_ROOM = "no room"  # the receiver holds too much output already
    FETCH_FAILED = "fetch failed"
    GAVE_UP = "gave up"  # too much time had been spent on other fetches that failed
    INTERRUPTED = "interrupted"


class Arrival:
    """An acknowledgement, response or result on its way to a receiver.

    `after_ms` is the time of its arrival, which does not include the fetch of a long output. `is_response` is True for
    a complete response that has needed no fetch. `omission` is the `Omission` that explains `answer.left_out`, or "".
    With FETCH_FAILED, `fetch_error` has the error.
    """

    __slots__ = ("answer", "after_ms", "is_response", "omission", "fetch_error")

    def __init__(self, answer: Answer, after_ms: float) -> None:
        self.answer = answer
        self.after_ms = after_ms
        self.is_response = answer.whole
        self.omission = ""
        self.fetch_error = ""


class Receiver:
    """Gets the arrivals of all batches of a query. Any thread may call its methods, but only one at a time."""

    holds_outputs = False  # whether it keeps the outputs in memory, so that their total size must be limited
    folds_outputs = False  # whether equal outputs count once towards that limit

    def wants_outputs(self) -> bool:
        """Return False if long outputs need not be fetched any more."""
        return True

    def receive(self, arrival: Arrival) -> None:
        """Take an answer whose output has been fetched, as far as that is possible."""
        raise NotImplementedError
