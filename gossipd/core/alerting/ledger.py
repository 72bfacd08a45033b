"""The record of the alerts of one handler, which is stored in a file and shared between members.

An alert only ever loses subjects, and is closed when it has none. Two ledgers are therefore merged, in any order, by
keeping all alerts with the subjects that both still have. Closed alerts are kept so that an old copy cannot reopen one.

An alert is recorded before it is sent, and keeps all its subjects until then. So a trouble that comes and goes while
the script fails adds nothing. An unsent alert is withdrawn if others cover it, but a copy that was sent always wins.

The encoded form is a JSON array with an object for each alert. It has no advice, which is never taken from a peer.
Earlier versions know only sent alerts, so an unsent one is wrapped in a closed alert with another ID.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from gossipd.base.text import to_bytes, to_text
from gossipd.core.alerting.subjects import FAILURE, LOST, Subject, subject
from gossipd.core.serf.ledger_exchange import BYTES_MAX, PACKED_BYTES_MAX
from gossipd.core.wire.reasons import BAD_FIELD, TOO_LARGE
from gossipd.errors import WireError
from gossipd.model.troubles import TroubleCause, traits_of

OPEN_MAX = 128
"""With this many open alerts, a new one takes over the subjects of the oldest, which gets no all-clear of its own."""
ALERTS_MAX = 3 * OPEN_MAX
BRIEF_ITEMS = 8
"""In a ledger that would exceed its limits in bytes, each list of groups, members or services is cut to this length."""
TIME_MAX = 2**35
_WRAPPER_SUFFIX = "-unsent"


class Reported(NamedTuple):
    """What an alert says about one group of troubles."""

    cause: str
    members: list[str]
    services: list[str]
    since: int  # In Unix seconds.
    reason: str

    @property
    def services_down(self) -> list[str]:
        """The services that have no instance left because of these troubles."""
        return [] if traits_of(self.cause).is_local_fault or self.cause == TroubleCause.SERVICE else self.services


@dataclass(frozen=True, slots=True)
class Alert:
    """Troubles that are reported together. The times are in Unix seconds, and 0 stands for none."""

    id: str
    sender: str  # The member that has found the troubles. Another one may run the script.
    subjects: frozenset[Subject]
    groups: tuple[Reported, ...]
    version: int = 0  # A Lamport time, which orders the alerts by their last change.
    is_sent: bool = True
    reported_at: int = 0  # When it became due or, once it is sent, when the script last succeeded for it.
    ended_at: int = 0  # When its troubles last ended, as far as the member that is responsible for it could see.


class Ledger:
    """The alerts by their IDs. Each change replaces `alerts` with another dictionary."""

    def __init__(self) -> None:
        self.alerts: dict[str, Alert] = {}

    def open_alerts(self) -> list[Alert]:
        return [alert for alert in self.alerts.values() if alert.subjects]

    def unsent(self) -> list[Alert]:
        """Return the alerts that wait for a successful run, the oldest first."""
        unsent = (alert for alert in self.open_alerts() if not alert.is_sent)
        return sorted(unsent, key=lambda alert: (alert.reported_at, alert.id))

    def reported(self) -> set[Subject]:
        """Return the subjects that need no alert. A faulty path from a sender looks like its fault from elsewhere."""
        reported: set[Subject] = set()
        for alert in self.open_alerts():
            reported |= alert.subjects
            named = (name for group in alert.groups for name in group.members)
            reported.update(subject(name, LOST) for name in named if subject(name, FAILURE) in alert.subjects)
            names = (name for group in alert.groups if _may_be_path(group.cause) for name in group.members)
            if any(subject(one) in alert.subjects and subject(one, FAILURE) not in alert.subjects for one in names):
                reported.add(subject(alert.sender))
        return reported

    def add(self, alert: Alert) -> None:
        """Record a new alert."""
        for oldest in [known for known in self.open_alerts() if known.is_sent][OPEN_MAX - 1 :]:
            alert = replace(alert, subjects=alert.subjects | oldest.subjects)
            self.end(oldest, oldest.subjects)
        self.put(alert)

    def end(self, alert: Alert, subjects: Iterable[Subject]) -> None:
        """Record that these subjects of an alert are over."""
        self.put(replace(alert, subjects=alert.subjects.difference(subjects)))

    def withdraw_duplicates(self) -> None:
        """Close each unsent alert whose subjects are all in sent alerts or in older unsent ones."""
        unsent = self.unsent()
        covered = {key for alert in (self.open_alerts() if unsent else ()) if alert.is_sent for key in alert.subjects}
        for alert in unsent:
            if alert.subjects <= covered:
                self.end(alert, alert.subjects)
            covered |= alert.subjects

    def put(self, alert: Alert) -> None:
        """Merge a changed alert into the ledger."""
        version = 1 + max((known.version for known in self.alerts.values()), default=0)
        self.alerts = self._merged([replace(alert, version=version)])

    def _merged(self, others: Iterable[Alert]) -> dict[str, Alert]:
        """Return these alerts together with `others`: the open ones first, and each kind with the latest first."""
        alerts = dict(self.alerts)
        for other in others:
            alerts[other.id] = _merge_copies(alerts.get(other.id, other), other)
        kept = sorted(alerts.values(), key=lambda alert: (not alert.subjects, -alert.version, alert.id))
        return {alert.id: alert for alert in kept[:ALERTS_MAX]}

    def merge(self, encoded: bytes) -> None:
        """Add what another ledger knows. Raises WireError, and then changes nothing."""
        try:
            merged = self._merged(filter(None, map(_unwrap, json.loads(encoded)[:ALERTS_MAX])))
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


def _merge_copies(own: Alert, other: Alert) -> Alert:
    version = max(own.version, other.version)
    ended_at = max(own.ended_at, other.ended_at)
    if own.is_sent != other.is_sent:
        own = other = own if own.is_sent else other
    subjects = own.subjects & other.subjects
    if not subjects and own.subjects and other.subjects:  # Each has seen a part end, but only an all-clear closes it.
        subjects = min(own.subjects, other.subjects, key=sorted)
    if not subjects:
        return Alert(own.id, own.sender, subjects, (), version, own.is_sent)
    reported_at = max(own.reported_at, other.reported_at)
    return replace(own, subjects=subjects, version=version, reported_at=reported_at, ended_at=ended_at)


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
    return json.dumps([*map(_record, alerts)], separators=(",", ":")).encode()


def _record(alert: Alert) -> dict[str, object]:
    record: dict[str, object] = {
        "id": alert.id,
        "sender": alert.sender,
        "version": alert.version,
        "subjects": sorted(alert.subjects),
        "groups": [[one.cause, one.members, one.services, one.since, one.reason] for one in alert.groups],
    }
    if alert.reported_at or alert.ended_at:
        record["times"] = [alert.reported_at, alert.ended_at]
    if alert.is_sent:
        return record
    return {
        "id": alert.id + _WRAPPER_SUFFIX,
        "sender": "",
        "version": 0,
        "subjects": [],
        "groups": [],
        "unsent": record,
    }


def _unwrap(record: object) -> Alert | None:
    """Return the alert in a JSON value, or None for a wrapper that an earlier version has emptied."""
    if isinstance(record, dict) and "unsent" in record:
        return replace(_decode_alert(record["unsent"]), is_sent=False)
    alert = _decode_alert(record)
    return None if alert.id.endswith(_WRAPPER_SUFFIX) else alert


def _decode_alert(record: object) -> Alert:
    """Return the alert in a JSON value. Raises ValueError."""
    match record:
        case {"id": str(id), "sender": str(sender), "version": int(version), "subjects": [*keys], "groups": [*groups]}:
            if all(isinstance(key, int) for key in keys) and bool(groups) == bool(keys):
                decoded = tuple(map(_decode_group, groups))
                version = min(version, TIME_MAX)
                return Alert(_text(id), _text(sender), frozenset(keys), decoded, version, True, *_decode_times(record))
    raise ValueError(record)


def _decode_times(record: object) -> tuple[int, int]:
    match record:
        case {"times": [int(reported_at), int(ended_at)]} if max(abs(reported_at), abs(ended_at)) < TIME_MAX:
            return reported_at, ended_at
    return 0, 0


def _decode_group(record: object) -> Reported:
    match record:
        case [str(cause), [*members], [*services], int(since), str(reason)] if members and abs(since) < TIME_MAX:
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
