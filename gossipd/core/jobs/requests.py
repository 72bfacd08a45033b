"""What a member asks another one to run: the last run again, a payload that was sent anew, or a run of its own.

A request goes directly to one member with the job, through ledger_exchange.py.

Several timers send one payload once each, and that is one run. A member that sends a payload for the second time
therefore asks for attempt 2, if the run has not succeeded. That is again one run, however many members ask for it.
"""

from __future__ import annotations

import json
from enum import StrEnum
from typing import NamedTuple

from gossipd.core.events import UserEvent
from gossipd.core.jobs.failed_runs import Occasion, with_labels, without_labels
from gossipd.core.jobs.record import event_values, payload_digest, read_event
from gossipd.core.jobs.table import EARLIER_PAYLOADS_MAX, JobState, Payloads
from gossipd.core.wire.reasons import BAD_FIELD
from gossipd.errors import WireError
from gossipd.model.json_values import JSON_ERRORS

SENT_MAX = 512  # A member counts its sends of this many payloads, apart from those that the job table has.


class Request(NamedTuple):
    event: UserEvent | None = None  # None stands for that of the last run.
    is_handover: bool = False  # The sender is drained or about to shut down, and the receiver must not be.

    def encode(self) -> bytes:
        return json.dumps([self.event and event_values(self.event), self.is_handover]).encode()

    @staticmethod
    def decode(encoded: bytes) -> Request:
        """Raises WireError."""
        try:
            values, is_handover, *_ = json.loads(encoded)
            return Request(None if values is None else read_event(values), bool(is_handover))
        except JSON_ERRORS:
            raise WireError(BAD_FIELD, "request for a run") from None


class Answer(StrEnum):
    """The values are part of the protocol."""

    ACCEPTED = "accepted"
    REPEAT = "repeat"  # The attempt has had its run.
    UNKNOWN = "unknown"  # The member does not have the event of the last run.
    DECLINED = "declined"


def request_key(name: str) -> str:
    """Return the key of a job's requests in the exchange. Those of records end with a number."""
    return f"job.{name}-run"


def unsuccessful(state: JobState) -> list[str]:
    """Return the digests of the latest payloads that have had no success. That of an open run is among them."""
    payloads = state.payloads
    lacks_success = payloads.order == state.start.order and state.success.order < payloads.order
    return [*payloads.earlier.split(), *([payloads.last] if payloads.last and lacks_success else [])]


def owed_labels(state: JobState) -> str:
    """Return the labels of the payloads whose runs have failed, unless that has been dismissed."""
    payloads = state.payloads
    if not state.has_failed:
        return ""
    has_last_failed = payloads.label and state.failure.order >= payloads.order > state.success.order
    return with_labels(payloads.owed, payloads.label if has_last_failed else "")


def payloads_after(state: JobState, start: int, event: UserEvent) -> Payloads:
    """Return the payloads once the run with this order has started."""
    digest = payload_digest(event)
    earlier = " ".join([one for one in unsuccessful(state) if one != digest][-EARLIER_PAYLOADS_MAX:])
    if state.schedule.text:
        return Payloads(start, digest, earlier=earlier)
    return Payloads(start, digest, earlier=earlier, label=Occasion.of(event, 0).payloads, owed=owed_labels(state))


def payloads_with(state: JobState, label: str) -> Payloads:
    """Return the payloads after a failure for this one, whose run a later one may have overtaken."""
    owed = "" if state.schedule.text else with_labels(owed_labels(state), label)
    return state.payloads._replace(revision=state.payloads.revision + 1, owed=owed)


def payloads_without(payloads: Payloads, digest: str, labels: str) -> Payloads:
    """Return the payloads after a success for this one, whose run a later one may have overtaken."""
    earlier = " ".join(one for one in payloads.earlier.split() if one != digest)
    rest = payloads._replace(earlier=earlier, owed=without_labels(payloads.owed, labels))
    return payloads if rest == payloads else rest._replace(revision=payloads.revision + 1)
