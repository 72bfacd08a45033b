"""The record of the alerts that one handler has sent, which is stored in a file and shared between members.

An alert only ever loses subjects, and is closed when it has none. Two ledgers are therefore merged, in any order, by
keeping all alerts with the subjects that both still have. Closed alerts are kept so that an old copy cannot reopen one.

The encoded form is a JSON array with an object for each alert. It has no advice, which is never taken from a peer.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from gossipd.core.alerts.sightings import Subject, subject
from gossipd.core.wire.reasons import BAD_FIELD, TOO_LARGE
from gossipd.errors import WireError
from gossipd.model.troubles import TroubleCause, traits_of
from gossipd.text import to_bytes, to_text

OPEN_MAX = 128
"""With this many open alerts, a new one takes over the subjects of the oldest, which gets no all-clear of its own."""
ALERTS_MAX = 3 * OPEN_MAX
BYTES_MAX = 128_000
PACKED_BYTES_MAX = 60_000
"""The limits on an encoded ledger, and on a compressed one, which must fit a TCP ping."""
BRIEF_ITEMS = 8
"""In a ledger that would exceed them, each list of groups, members or services is cut to this length."""
TIME_MAX = 2**35


class Reported(NamedTuple):
    """What the all-clear repeats about one group of troubles."""

    cause: str
    members: list[str]
    services: list[str]
    since: int  # In Unix seconds.
    reason: str


@dataclass(frozen=True, slots=True)
class Alert:
    """One successful run of the handler for troubles that have begun."""

    id: str
    sender: str
    subjects: frozenset[Subject]
    groups: tuple[Reported, ...]
    version: int = 0  # A Lamport time, which orders the alerts by their last change.


class Ledger:
    """The alerts by their IDs. Each change replaces `alerts` with another dictionary."""

    def __init__(self) -> None:
        self.alerts: dict[str, Alert] = {}

    def open_alerts(self) -> list[Alert]:
        return [alert for alert in self.alerts.values() if alert.subjects]

    def reported(self) -> set[Subject]:
        """Return the subjects that need no alert. A faulty path from a sender looks like its fault from elsewhere."""
        reported: set[Subject] = set()
        for alert in self.open_alerts():
            reported |= alert.subjects
            names = (name for group in alert.groups if _may_be_path(group.cause) for name in group.members)
            if any(subject(one) in alert.subjects and subject(one, "failure") not in alert.subjects for one in names):
                reported.add(subject(alert.sender))
        return reported

    def add(self, alert: Alert) -> None:
        """Record an alert that has been sent."""
        for oldest in self.open_alerts()[OPEN_MAX - 1 :]:
            alert = replace(alert, subjects=alert.subjects | oldest.subjects)
            self.end(oldest, oldest.subjects)
        self._put(alert)

    def end(self, alert: Alert, subjects: Iterable[Subject]) -> None:
        """Record that these subjects of an alert are over."""
        self._put(replace(alert, subjects=alert.subjects.difference(subjects)))

    def _put(self, alert: Alert) -> None:
        version = 1 + max((known.version for known in self.alerts.values()), default=0)
        self.alerts = self._merged([replace(alert, version=version)])

    def _merged(self, others: Iterable[Alert]) -> dict[str, Alert]:
        """Return these alerts together with `others`: the open ones first, and each kind with the latest first."""
        alerts = dict(self.alerts)
        for other in others:
            own = alerts.get(other.id, other)
            subjects = own.subjects & other.subjects
            version = max(own.version, other.version)
            alerts[own.id] = replace(own, subjects=subjects, groups=own.groups if subjects else (), version=version)
        kept = sorted(alerts.values(), key=lambda alert: (not alert.subjects, -alert.version, alert.id))
        return {alert.id: alert for alert in kept[:ALERTS_MAX]}

    def merge(self, encoded: bytes) -> None:
        """Add what another ledger knows. Raises WireError, and then changes nothing."""
        try:
            merged = self._merged(map(_decode_alert, json.loads(encoded)[:ALERTS_MAX]))
        except (ValueError, TypeError, LookupError, RecursionError):
            raise WireError(BAD_FIELD, "record of alerts") from None
        if merged.keys() - self.alerts.keys() and len(_encode(merged.values())) > BYTES_MAX:
            merged = {id: _brief(alert) for id, alert in merged.items()}
            if len(_encode(merged.values())) > BYTES_MAX:
                raise WireError(TOO_LARGE, "record of alerts")
        self.alerts = merged

    def encode(self) -> bytes:
        """Return the ledger within both limits. If necessary, its lists are cut, and then its oldest alerts."""
        alerts = list(self.alerts.values())
        encoded = _encode(alerts)
        while len(encoded) > BYTES_MAX or len(zlib.compress(encoded)) > PACKED_BYTES_MAX:
            encoded = _encode(map(_brief, alerts))
            del alerts[len(alerts) // 2 :]
        return encoded


def _may_be_path(cause: str) -> bool:
    traits = traits_of(cause)
    return (traits.may_be_load or traits.prevents_joining) and cause != TroubleCause.OVERLOAD


def _brief(alert: Alert) -> Alert:
    groups = (
        group._replace(members=group.members[:BRIEF_ITEMS], services=group.services[:BRIEF_ITEMS])
        for group in alert.groups[:BRIEF_ITEMS]
    )
    return replace(alert, groups=tuple(groups))


def _encode(alerts: Iterable[Alert]) -> bytes:
    records = [
        {
            "id": alert.id,
            "sender": alert.sender,
            "version": alert.version,
            "subjects": sorted(alert.subjects),
            "groups": [[one.cause, one.members, one.services, one.since, one.reason] for one in alert.groups],
        }
        for alert in alerts
    ]
    return json.dumps(records, separators=(",", ":")).encode()


def _decode_alert(record: object) -> Alert:
    """Return the alert in a JSON value. Raises ValueError."""
    match record:
        case {"id": str(id), "sender": str(sender), "version": int(version), "subjects": [*keys], "groups": [*groups]}:
            if all(isinstance(key, int) for key in keys) and bool(groups) == bool(keys):
                decoded = tuple(map(_decode_group, groups))
                return Alert(_text(id), _text(sender), frozenset(keys), decoded, min(version, TIME_MAX))
    raise ValueError(record)


def _decode_group(record: object) -> Reported:
    match record:
        case [str(cause), [*members], [*services], int(since), str(reason)] if abs(since) < TIME_MAX:
            public = _without_output(cause, _text(reason))
            return Reported(_text(cause), [*map(_text, members)], [*map(_text, services)], since, public)
    raise ValueError(record)


def _without_output(cause: str, reason: str) -> str:
    """Remove the output of a check, or the command of a seed, which earlier versions have put into a reason."""
    if cause in (TroubleCause.SERVICE, TroubleCause.OUTAGE):
        before, _, rest = reason.partition(" (")
        return before + rest.rpartition(")")[2]
    if cause == TroubleCause.SEEDS and "exec:" in reason:
        return "alone, cannot join its seeds"
    return reason


def _text(value: object) -> str:
    """Return `value` if it is a string that could have come from the network. Raises ValueError."""
    if not isinstance(value, str):
        raise ValueError(value)
    return to_text(to_bytes(value))
