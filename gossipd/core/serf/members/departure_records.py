"""Exchanges records of departed members in push/pulls, so that a node lists those that it has never met.

Serf's state has only the name, status and status time of such a member. A record adds its address, its tags, the cause
of its failure and the age of its departure. A member that is known only from a record is *secondhand*. It is listed and
reported like any other, but causes no event and gets no traffic.
stale_departures.py keeps records from bringing back a member that the cluster has dropped long ago.
"""

from __future__ import annotations

from dataclasses import replace

from gossipd.core.addresses import pack_ip
from gossipd.core.effects import Effect
from gossipd.core.serf.members.departures import UNREPORTED, Departure, Prune, Stage
from gossipd.core.serf.members.reaping import is_due
from gossipd.core.serf.members.roster import FAILED, LEFT, Roster
from gossipd.core.serf.members.stale_departures import StaleDepartures
from gossipd.core.serf.messages import DEPARTURES_MAX, DepartureRecord, PushPullState
from gossipd.core.serf.shared import Component, SharedState
from gossipd.core.serf.tags import service_names
from gossipd.core.swim.causes import CAUSE_TEXT, Cause, classify
from gossipd.core.swim.table import Member, address_of
from gossipd.model.members.stops import NO_STOP

SAMPLE_MAX = 64
"""A push/pull other than a join has random samples of this many failed, missing and left members each."""

LISTED_MAX = 4096
"""Records of further failures are ignored while this many members are listed as failed. The same holds for leaves."""


class DepartureRecords(Component):
    """Selects the records for a push/pull, and applies those of a peer."""

    def __init__(self, shared: SharedState, roster: Roster, stale: StaleDepartures) -> None:
        super().__init__(shared)
        self._roster = roster
        self._stale = stale
        self._departures = roster.departures

    def select(self, join: bool, now: float) -> list[DepartureRecord]:
        """Return the records to send. If they do not all fit a join, it gets the failures and the latest leaves."""
        self._stale.review_absence(now)
        entries: list[Departure] = []
        for stage in Stage.LEFT, Stage.MISSING, Stage.FAILED:
            group = [*filter(self._stale.may_send, self._departures.at(stage).values())]
            entries += group if join or len(group) <= SAMPLE_MAX else self._rng.sample(group, SAMPLE_MAX)
        return [self._record_of(entry, now) for entry in entries[-DEPARTURES_MAX:]]

    def _record_of(self, entry: Departure, now: float) -> DepartureRecord:
        member = self._table.get(entry.name)
        known = member or entry
        cause = member.cause if member and member.cause is not Cause.MISSED_DEPARTURE else None
        return DepartureRecord(
            entry.name,
            pack_ip(entry.address[0]),
            entry.address[1],
            entry.meta,
            known.incarnation,
            age_ms=max(0, int(1000 * (now - entry.since))),
            why=CAUSE_TEXT.get(cause, "") if cause else "",
            ltime=known.ltime,
            is_stale=self._stale.is_stale(entry) or not known.incarnation,
        )

    def news(self, state: PushPullState, now: float) -> list[tuple[Departure, Cause]]:
        """Return the departures in a peer's state that this node should add or replace, oldest first."""
        self._stale.review_absence(now)
        left = set(state.left)
        horizon = self._snapshot.horizon
        is_behind = state.horizon < horizon  # The peer may have been away without noticing.
        records = (one for one in state.departures if one.ltime >= horizon or not (one.is_stale or is_behind))
        entries = ((_entry_of(one, state, one.name in left, now), _cause_of(one)) for one in records)
        news = [(entry, cause) for entry, cause in entries if self._is_news(entry, cause)]
        due = {entry.name: service_names(entry.meta) for entry, _ in news if self._has_expired(entry, now)}
        if any(due.values()):  # The last member with a service is not reaped after a leave.
            provided = {service for member in self._table.values() for service in service_names(member.meta)}
            due = {
                name: services for name, services in due.items() if name not in left or provided.issuperset(services)
            }
        return sorted((pair for pair in news if pair[0].name not in due), key=lambda pair: pair[0].since)

    def _is_news(self, entry: Departure, cause: Cause) -> bool:
        """Return True unless this node knows the member firsthand, has later news of it, or has dropped it."""
        name = entry.name
        roster = self._roster
        if not self._clocks.member.accepts_direct(max(entry.ltime, entry.last_stop.ltime)):
            return False
        intent = roster.intents.get(name)
        if entry.status is LEFT and intent and not intent.is_leave and intent.ltime > entry.ltime:
            return False
        if member := self._table.get(name):
            return member.is_secondhand and (_is_later(entry, member) or _adds_cause(entry, cause, member))
        known = self._departures.get(name)
        if known and (known.stage in UNREPORTED or (known.stage is Stage.MISSING and not _is_later(entry, known))):
            return False
        if (prune := roster.pruned.get(name)) and _precedes(entry, prune):
            return False
        return self._config.accepts_name(name) and self._has_room(entry)

    def _has_expired(self, entry: Departure, now: float) -> bool:
        """Return True if a member would be reaped at once, and would not be reported as missing either."""
        goes_missing = (
            entry.status is FAILED
            and self._departures.keeps_missing(entry.incarnation, now - entry.since - self._config.reconnect_timeout_s)
            and not self._memberlist.members.is_up_at(entry.address)
        )
        return is_due(entry, self._config, now) and not goes_missing

    def _has_room(self, entry: Departure) -> bool:
        return len(self._departures.left if entry.status is LEFT else self._departures.failed) < LISTED_MAX

    def add(self, news: list[tuple[Departure, Cause]], now: float, out: list[Effect]) -> None:
        """List the result of `news`."""
        for entry, cause in news:
            if self._has_room(entry):
                self._roster.add_secondhand(entry, cause, now, out)
        if news:
            self._roster.reap(now, out)

    def adopt_times(self, state: PushPullState, now: float) -> None:
        """Take over the times of the leaves of which this node has learned late."""
        for record in state.departures:
            member = self._table.get(record.name)
            if member and member.status is LEFT and state.stops.get(record.name) == member.last_stop:
                self._roster.backdate_leave(member, now - record.age_ms / 1000)


def _entry_of(record: DepartureRecord, state: PushPullState, has_left: bool, now: float) -> Departure:
    entry = Departure(
        record.name,
        Stage.WAS_FAILED,
        address_of(record.addr, record.port),
        record.meta,
        now - record.age_ms / 1000,
        incarnation=record.incarnation,
        ltime=record.ltime,
        is_secondhand=True,
    )
    if not has_left:
        return entry
    return replace(entry, stage=Stage.WAS_LEFT, last_stop=state.stops.get(entry.name, NO_STOP))


def _cause_of(record: DepartureRecord) -> Cause:
    return classify(record.why) if record.why else Cause.MISSED_DEPARTURE


def _adds_cause(entry: Departure, cause: Cause, known: Member) -> bool:
    is_same_failure = entry.ltime == known.ltime and entry.status is known.status is FAILED
    return is_same_failure and known.cause is Cause.MISSED_DEPARTURE and cause is not known.cause


def _precedes(entry: Departure, prune: Prune) -> bool:
    """Compare Lamport times where they are reliable, because a wrong wall clock misdates a restored prune."""
    # Serf's agents keep raising the time of a leave, so it may overtake that of the prune.
    may_be_raised = entry.status is LEFT and entry.last_stop.ltime <= prune.ltime
    return entry.ltime <= prune.ltime or (may_be_raised and entry.since <= prune.received)


def _is_later(entry: Departure, known: Member | Departure) -> bool:
    """Return True if `entry` is a later departure of the same member. With equal times, a failure wins."""
    if entry.status is LEFT and known.status is LEFT:
        return entry.last_stop > known.last_stop
    return (entry.ltime, entry.status is FAILED) > (known.ltime, known.status is FAILED)
