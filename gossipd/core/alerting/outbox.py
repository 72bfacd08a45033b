"""What one handler has to send: new and unsent alerts, all-clears and reminders. alerter.py decides when."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from math import inf

from gossipd.core.alerting.keepers import KEEPERS, Keepers
from gossipd.core.alerting.ledger import Alert, Ledger, Reported
from gossipd.core.alerting.recovery import Recovery
from gossipd.core.alerting.reports import Described, Report, State, describe, services_of
from gossipd.core.alerting.sightings import QUIET_S, Sighting
from gossipd.core.alerting.subjects import FAILURE, LOST, Subject, member_topics, subject
from gossipd.core.alerting.survey import Survey
from gossipd.model.incidents import GAP_MAX_S
from gossipd.model.troubles import TroubleCause

BACKLOG_MAX = 3  # More unsent alerts than this become one.
LAST_RESORT_RETRY_S = 900.0  # A candidate that is no keeper retries another member's alert this rarely.
ID_BYTES = 8


class Outbox:
    """Compares the sightings with the ledger. All methods refer to the survey's last observation."""

    def __init__(self, survey: Survey, ledger: Ledger, keepers: Keepers, entropy: Callable[[int], bytes]) -> None:
        self.after_s = inf  # These two are the settings of the handler.
        self.remind_s = 0.0
        self.due: list[Sighting] = []  # The subjects that need a new alert.
        self._survey = survey
        self._sightings = survey.sightings
        self._name = survey.node.name
        self._ledger = ledger
        self._keepers = keepers
        self._entropy = entropy
        self._recovery = Recovery(survey)
        self._ended: dict[str, set[Subject]] = {}  # By ID, for the alerts that this node may end.
        self._tried_at: dict[str, float] = {}  # By ID. A message that is always rejected must not block the others.
        keepers.on_merge = self._withdraw_lost_contacts

    def review(self) -> None:
        now = self._survey.now
        self._withdraw_lost_contacts()
        self._sightings.set_reported(self._ledger.reported(), now)
        self.due = self._sightings.due(self.after_s, now)
        alerts = self._ledger.open_alerts()
        self._recovery.review(alerts)
        others = set(self._keepers.live_names()) - self._keepers.unable - {self._name} if alerts else ()
        self._ended = {
            alert.id: ended
            for alert in alerts
            if (alert.sender not in others or alert.ended_at) and (ended := self._recovery.ended_subjects(alert))
        }
        self._tried_at = {alert.id: self._tried_at[alert.id] for alert in alerts if alert.id in self._tried_at}

    def has_work(self) -> bool:
        return bool(self.due or self._waiting())

    def has_own_work(self) -> bool:
        return any(alert.sender == self._name for alert in self._waiting())

    def members_to_test(self) -> list[str]:
        """Return the members whose recovery should be verified before the next report."""
        alerts = [] if self.due else [alert for alert in self._waiting() if alert.id in self._ended]
        return [name for alert in alerts for group in alert.groups for name in group.members]

    def _waiting(self) -> list[Alert]:
        """Return the recorded alerts that need a run or a change, the most urgent first."""
        sent = [alert for alert in reversed(self._ledger.open_alerts()) if alert.is_sent]
        alerts = [*self._ledger.unsent(), *(one for one in sent if one.id in self._ended or self._to_remind(one))]
        if self._tried_at and self._keepers.rank() >= KEEPERS:
            # Only keepers show that they are busy, so quick retries of hundreds of others would end in duplicates.
            recent = {id for id, at in self._tried_at.items() if self._survey.now < at + LAST_RESORT_RETRY_S}
            alerts = [alert for alert in alerts if alert.sender == self._name or alert.id not in recent]
        return sorted(alerts, key=lambda alert: self._tried_at.get(alert.id, -inf))

    def _to_remind(self, alert: Alert) -> list[Sighting]:
        """Return the subjects of a sent alert for which a reminder is due."""
        if not self.remind_s or self._survey.wall_time < alert.reported_at + self.remind_s:
            return []
        lasting = [seen for seen in self._sightings.of(alert.subjects) if seen.ended is None and not seen.is_held]
        # If a later alert has reported a member's failure, that one has the reminders.
        elsewhere = self._ledger.reported() - alert.subjects if lasting else ()
        return [seen for seen in lasting if subject(seen.topic.member, FAILURE) not in elsewhere]

    # Changes of the ledger

    def record(self) -> None:
        """Record an alert for the subjects that are due."""
        if not self.due:
            return
        # An outage names its instances, even those that planned work would keep quiet.
        out = {seen.topic.service for seen in self.due if seen.topic.aspect == TroubleCause.OUTAGE}
        unreported = self._sightings.unreported(self._survey.now)
        named = [seen for seen in unreported if seen.is_held and seen.topic.service in out]
        subjects = (seen.topic.subject for seen in (*self.due, *named))
        self._add(subjects, (one.group for one in describe(self._survey, self.due)), int(self._survey.wall_time))
        self.review()

    def _add(self, subjects: Iterable[Subject], groups: Iterable[Reported], due_at: int, ended_at: int = 0) -> None:
        alert = Alert(self._entropy(ID_BYTES).hex(), self._name, frozenset(subjects), tuple(groups), is_sent=False)
        self._ledger.add(replace(alert, reported_at=due_at, ended_at=ended_at))

    def mark_sent(self, report: Report, wall_time: float) -> None:
        self._tried_at.pop(report.alert.id, None)
        if report.state is State.OVER:
            self._ledger.end(report.alert, report.alert.subjects)
        else:
            self._ledger.put(replace(report.alert, is_sent=True, reported_at=int(wall_time)))

    def _withdraw_lost_contacts(self) -> None:
        """Withdraw the unsent alert of a node that was cut off, if it is drained or the others have sent one."""
        for alert in [] if self._survey.lost else self._ledger.unsent():
            if any(group.cause != TroubleCause.ISOLATED for group in alert.groups):
                continue
            # Only a member that has stayed in touch with the cluster knows that it was the sender that was cut off.
            is_witness = self._survey.wall_time_of(self._survey.sees_cluster_since) <= alert.groups[0].since
            if (is_witness and alert.sender != self._name and self._survey.is_drained(alert.sender)) or any(
                alert.sender in group.members and abs(group.since - alert.groups[0].since) <= GAP_MAX_S
                for other in self._ledger.open_alerts()
                if other.is_sent and other.subjects & {subject(alert.sender, FAILURE), subject(alert.sender, LOST)}
                for group in other.groups
            ):
                self._ledger.end(alert, alert.subjects)

    def _record_ends(self) -> None:
        """Record when alerts have ended, and take the subjects that are over out of those that have not."""
        for id, ended in self._ended.items():
            alert = self._ledger.alerts[id]
            if ended == alert.subjects:
                if (ended_at := self._end_of(alert)) != alert.ended_at:
                    self._ledger.put(replace(alert, ended_at=ended_at))
            elif alert.is_sent:
                self._ledger.end(alert, ended)

    def _end_of(self, alert: Alert) -> int:
        """Return when the last trouble of an alert ended or, if this process has not seen that, the best estimate."""
        ends = [seen.ended for seen in self._sightings.of(alert.subjects) if seen.ended is not None]
        if not ends:
            return alert.ended_at or int(self._survey.wall_time)
        if self._survey.wall_time_of(max(ends)) <= alert.ended_at + QUIET_S:
            return alert.ended_at
        # The trouble of a member that stops is out of sight from then on, but has ended only with its return.
        names = (name for group in alert.groups if group.cause != TroubleCause.OUTAGE for name in group.members)
        members = filter(None, map(self._survey.member, names))
        return int(self._survey.wall_time_of(max(ends + [member.since for member in members])))

    def _summarize_backlog(self) -> None:
        backlog = self._ledger.unsent()
        if len(backlog) > BACKLOG_MAX:
            for alert in backlog:
                self._ledger.end(alert, alert.subjects)
            subjects = (key for alert in backlog for key in alert.subjects)
            groups = (group for alert in reversed(backlog) for group in alert.groups)
            ends = [alert.ended_at for alert in backlog]
            self._add(subjects, groups, backlog[0].reported_at, max(ends) if all(ends) else 0)

    # Reports

    def next_report(self) -> Report | None:
        """Bring the ledger up to date, and return the most urgent report. The members have just been tested."""
        self.record()
        self._record_ends()
        self._summarize_backlog()
        self.review()
        for alert in self._waiting():
            if report := self._report(alert):
                self._tried_at[alert.id] = self._survey.now
                return report
        return None

    def _report(self, alert: Alert) -> Report | None:
        is_over = self._ended.get(alert.id, set()) == alert.subjects
        endings = self._recovery.endings(alert)
        sightings = self._sightings.of(alert.subjects)
        if not alert.is_sent:
            state = State.BEGUN
            current = [] if is_over else describe(self._survey, sightings)
            details = {(group.cause, *group.members, *group.services): lines for group, lines in current}
            groups = [Described(one, details.get((one.cause, *one.members, *one.services), [])) for one in alert.groups]
        elif is_over:
            state = State.OVER
            groups = [Described(ending.group, []) for ending in endings]
        elif lasting := self._to_remind(alert):
            state = State.REMINDER
            groups = describe(self._survey, lasting)
        else:
            return None
        rest = [seen for seen in self._sightings.present(self._survey.now) if seen.topic.subject not in alert.subjects]
        if not is_over:
            shown = {
                (group.cause, topic)
                for group, _ in groups
                for name in group.members
                for topic in member_topics(name, group.cause, group.services)
            }
            rest = [seen for seen in rest if (seen.trouble.cause, seen.topic) not in shown]
        services = services_of(self._survey, (name for one in groups for name in one.group.members))
        available = {name: serving for name in services if (serving := self._survey.serving(name))}
        quiet_s = max((seen.quiet_s for seen in sightings if seen.is_recurring), default=0.0)
        others = self._describe_others(rest)
        return Report(state, alert, groups, endings, is_over, others, available, quiet_s, self._survey.unchecked())

    def _describe_others(self, sightings: Sequence[Sighting]) -> list[Reported]:
        """Describe what else is open. Unlike an alert, this text is never stored, so it may mention a pause."""
        is_paused = self._recovery.is_paused
        groups = [group for group, _ in describe(self._survey, [seen for seen in sightings if not is_paused(seen)])]
        for group, _ in describe(self._survey, [seen for seen in sightings if is_paused(seen)]):
            groups.append(group._replace(reason=f"{group.reason}, but not at the moment"))
        return groups
