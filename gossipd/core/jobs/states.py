"""Decides which state a job is in, from the job table and the member list. Every member does so itself.

`judge` returns the first state that applies. The commands, the troubles and the alerts only look its judgement up.

State      Condition                                                        Alert
---------  ---------------------------------------------------------------  ------
no member  No live member has had the job for a while.                      begins
no result  The member of the open run is lost, or a run was recorded so.    begins
failed     No success or dismissal has made up for a failure.               begins
missed     A start is later than it needs to be known, or a run was skipped. begins
overdue    The wait for a success has passed its limit.                     begins
unknown    The member of the open run is not alive.                         stays
the rest   running, dismissed, succeeded, not run                           ends

A delay is never recorded, and any later start outdates a skip, so the mistake of a member that was cut off cannot
spread. A paused job is neither late nor in need of a member. While it is too early to tell whether `no member` or
`missed` applies, as after a restart, an alert stays too.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from gossipd.base.text import format_duration
from gossipd.core.jobs.requests import owed_labels, payloads_without
from gossipd.core.jobs.table import JUST_NOW, Dismissal, JobState, Reset, Result, Wait, time_of
from gossipd.core.node import Node
from gossipd.core.serf.members.departures import Stage
from gossipd.core.swim.push_pull import periodic_interval_s
from gossipd.core.swim.table import Member
from gossipd.model.health.advice import Advice, AdvicePart, advise, command
from gossipd.model.health.checks import silence_alias
from gossipd.model.health.jobs import GRACE_S, LAST_RUN, NO_RESULT, TROUBLED, JobStatus
from gossipd.model.health.silences import PAUSE, Silence
from gossipd.model.health.troubles import Trouble, TroubleCause
from gossipd.model.members.stops import StopKind

LOST_S = 60.0
"""A run has no result once its member has been away for this long. A shorter absence may be a split."""
REPAIR_S = 30.0
"""In a large cluster, a start may be late by this much plus the time between two push/pulls, which repair a loss."""
CUT_OFF_GRACE_S = 300.0
"""A job that is not late may lack members for this long if it may be this node that is cut off."""
EXCUSE_MAX_S = 86400
"""A dismissed miss stays quiet for at most this long. The gap after a Friday says nothing about the next ones."""
OUTPUT_COMMAND = command("journalctl -e -u gossipd -u gossipd-handlers")


class Judgement(NamedTuple):
    status: JobStatus
    member: str = ""  # These four describe the trouble, if the status is one.
    since: float = 0.0
    reason: str = ""
    advice: Advice = ()
    payloads: str = ""  # The labels of the failed runs, which only administrators may see.
    running_on: str = ""
    is_late: bool = False  # A due time or the limit has passed, which is not the fault of any one member.
    is_settled: bool = False  # An alert about the job may end.


def member_or_departed(node: Node, name: str) -> Member | None:
    """Return a member's record. After a restart, only the snapshot may know the member."""
    departure = node.departures.get(name)
    return node.member(name) or (departure.to_member() if departure else None)


def other_members_with(node: Node, name: str) -> list[Member]:
    """Return the other members with a job, unless they have left for good."""
    has_job = node.job_members.has_job
    return [one for one in (*node.members(), *node.unlisted()) if one.name != node.name and has_job(one, name)]


def pause_of(node: Node, name: str, now: float, ago_s: float = 0.0) -> Silence | None:
    """Return the pause of a job that is in effect, or was so `ago_s` ago."""
    alias = silence_alias(PAUSE + name)
    return next((one for one in node.silences.covering(now - ago_s, now) if one.service == alias), None)


def is_cut_off_from_runners(node: Node, name: str, now: float) -> bool:
    """Return True if another member with the job probably runs it. This one keeps a due time until that is known."""
    is_undecided = node.isolated_since is not None and len(node.job_members.live(name)) > 1
    return is_undecided or any(node.job_members.has_job(one, name) for one in node.doubtful_failures(now))


def lost_since(node: Node, state: JobState, wall_time: float, now: float) -> float | None:
    """Return since when no result of the last run can be expected, or None if it has one or may still get one."""
    departure = node.departures.get(state.start.member)
    if not state.is_open or (departure and departure.stage is Stage.WAS_ALIVE):
        return None
    member = member_or_departed(node, state.start.member)
    if member is None:
        return None if node.is_adding_members else now - max(wall_time - time_of(state.start, wall_time), 0.0)
    if member.status not in ("failed", "left"):
        return None
    patience_s = LOST_S
    # A script outlasts a stop of its daemon.
    if (_may_be_well(node, member, now) or member.stop == StopKind.DAEMON) and not member.is_lost:
        patience_s += state.start.timeout_s
    elif member.stop == StopKind.REBOOT:  # A script that has ended just in time is reported after the boot.
        patience_s += min(state.start.timeout_s, member.last_stop.timeout_s)
    return member.since if now >= member.since + patience_s else None


def _may_be_well(node: Node, member: Member, now: float) -> bool:
    """Return True if this node is or was cut off, and therefore cannot tell whether a departed member still runs."""
    return node.isolated_since is not None or member in node.doubtful_failures(now)


def _grace_s(node: Node) -> float:
    return max(GRACE_S, periodic_interval_s(node.config.swim.push_pull_interval_s, node.member_count()) + REPAIR_S)


class _Case:
    """One job at one moment. Each public method is a row of the table, and returns None if that does not apply."""

    def __init__(self, node: Node, name: str, wall_time: float, now: float) -> None:
        self._node = node
        self._name = name
        self._wall_time = wall_time
        self._now = now
        self.state = state = node.jobs.get(name, now)
        self.members = node.job_members.live(name)
        self.running_on = state.start.member if state.is_open and node.host.is_active(state.start.member) else ""
        self._grace_s = _grace_s(node)
        self._delay_s = state.due.late_s - state.due.excused_s if state.schedule.text and state.due.at else 0.0
        self._is_paused = bool(pause_of(node, name, now))
        is_excused = self._is_paused or pause_of(node, name, now, state.due.late_s)
        self.is_delayed = self._delay_s > self._grace_s and not is_excused

    def no_member(self) -> Judgement | None:
        node, name, now = self._node, self._name, self._now
        vacant_s = node.job_members.steady_s(name, now)
        if self.members or vacant_s < GRACE_S or self._is_paused:
            return None
        departed = other_members_with(node, name)
        is_doubtful = any(_may_be_well(node, one, now) for one in departed)
        is_rebooting = not node.host.missed_departures.maybe_booting(now).isdisjoint(one.name for one in departed)
        if not self.is_delayed and (is_rebooting or (is_doubtful and vacant_s < CUT_OFF_GRACE_S)):
            return None
        last = max(departed, key=lambda one: one.since).name if departed else ""
        reason = f"the job {name} has no {'reachable' if is_doubtful else 'live'} member"
        remedy = f"bring {last} back, or add the job to another member" if last else "add the job to a member"
        advice = advise(f"{remedy}; if the job is retired, run:", command(f"gossipctl reset-failed {name}"))
        return Judgement(JobStatus.NO_MEMBER, last, now - vacant_s, reason, advice)

    def no_result(self) -> Judgement | None:
        since = lost_since(self._node, self.state, self._wall_time, self._now)
        if since is None:
            return None
        member = self.state.start.member
        remedy = advise(f"unless it is still running on {member}, run:", self._run_command())
        return self._trouble(JobStatus.NO_RESULT, member, since, f"{LAST_RUN}{self._name} has no result", remedy)

    def failed(self) -> Judgement | None:
        if not self.state.has_failed:
            return None
        failure = self.state.failure
        status = JobStatus.NO_RESULT if failure.failure == NO_RESULT else JobStatus.FAILED
        since = self._now - self.state.failing_s(self._wall_time)
        reason = f"{LAST_RUN}{self._name} {failure.failure}"
        again = advise("to run it again, run:", self._run_command())
        owed = owed_labels(self.state)
        if owed and (failure.order < self.state.success.order or self.state.payloads.label not in owed.splitlines()):
            reason = f"the job {self._name} has not succeeded for an earlier event"
            again = advise("send that event again")
        is_superseded = self.state.start.order > failure.order
        remedy = advise(*self._output_advice(failure.member, is_superseded), *again)
        return self._trouble(status, failure.member, since, reason, remedy)._replace(payloads=owed)

    def skipped(self) -> Judgement | None:
        if not self.state.has_skipped:
            return None
        skip = self.state.skip
        member = self.running_on or (self.members[0] if self.members else skip.member)
        reason = f"the job {self._name} has skipped a run that could not start at its due time"
        remedy = advise("to run it now, run:", self._run_command())
        return self._late(JobStatus.MISSED, member, self._now - max(self._wall_time - skip.at, 0.0), reason, remedy)

    def missed(self) -> Judgement | None:
        node = self._node
        if not (self.is_delayed and self.members) or node.job_members.steady_s(self._name, self._now) < self._grace_s:
            return None
        member = self.running_on or self.members[0]
        reason = f"the job {self._name} has not started at its due time"
        remedy = advise(f"check that {member} has its schedule and an idle script, and there, run:", OUTPUT_COMMAND)
        if is_cut_off_from_runners(node, self._name, self._now):
            reason = f"the job {self._name} waits here, because its other members are unreachable and may have run it"
            remedy = advise("if they are gone for good, forget them; to see them, run:", command("gossipctl members"))
        return self._late(JobStatus.MISSED, member, self._now - self._delay_s, reason, remedy)

    def overdue(self) -> Judgement | None:
        state = self.state
        if not state.is_overdue:
            return None
        since = self._now - (state.wait.waited_s - state.setup.overdue_s)
        verb = "has not succeeded" if self._node.isolated_since is None else "has had no known success"
        reason = f"the job {self._name} {verb} for more than {format_duration(state.setup.overdue_s)}"
        remedy = advise("check its timers, its event and its members, and run:", command("gossipctl jobs"))
        member = state.start.member or state.setup.member
        if self.members and not member_or_departed(self._node, member):
            member = self.members[0]
        return self._late(JobStatus.OVERDUE, member, since, reason, remedy)

    def rest(self) -> Judgement:
        state = self.state
        if state.is_open:
            return Judgement(JobStatus.RUNNING if self.running_on else JobStatus.UNKNOWN)
        if state.was_dismissed:
            return Judgement(JobStatus.DISMISSED)
        return Judgement(JobStatus.SUCCEEDED if state.success.order else JobStatus.NOT_RUN)

    def _late(self, status: JobStatus, member: str, since: float, reason: str, remedy: Advice) -> Judgement:
        if self.running_on:
            reason += f"; a run is still in progress on {member}"
            remedy = advise("wait for that run, or allow more time for such runs", *self._output_advice(member))
        return self._trouble(status, member, since, reason, remedy)

    def _trouble(self, status: JobStatus, member: str, since: float, reason: str, remedy: Advice) -> Judgement:
        advice = advise(*remedy, "to dismiss this, run:", command(f"gossipctl reset-failed {self._name}"))
        return Judgement(status, member, since, reason, advice)

    def _output_advice(self, name: str, is_superseded: bool = False) -> Advice:
        """Say how to read the output of a run on a member. After a later start, only its journal has that."""
        member = member_or_departed(self._node, name)
        if member is None or (member.status == "left" and not member.stop):
            return ()
        if is_superseded:
            return advise(f"for its output, on {name}, run:", command(f"journalctl -e GOSSIPD_JOB={self._name}"))
        return advise("for its output, run:", command(f"gossipctl jobs output {self._name}"))

    def _run_command(self) -> AdvicePart:
        return command(f"gossipctl jobs run {self._name}")


def judge(node: Node, name: str, wall_time: float, now: float) -> Judgement:
    """Return the state of a job. A trouble lasts while the next run is in progress."""
    case = _Case(node, name, wall_time, now)
    if not case.state.setup.is_active:
        return Judgement(JobStatus.NOT_RUN, is_settled=True)
    judgement = case.no_member() or case.no_result() or case.failed() or case.skipped()
    judgement = judgement or case.missed() or case.overdue() or case.rest()
    is_settled = judgement.status not in (*TROUBLED, JobStatus.UNKNOWN) and bool(case.members) and not case.is_delayed
    is_late = case.is_delayed or case.state.has_skipped or case.state.is_overdue
    return judgement._replace(running_on=case.running_on, is_late=is_late, is_settled=is_settled)


def with_job_troubles(node: Node, troubles: Iterable[Trouble], wall_time: float, now: float) -> list[Trouble]:
    """Add the troubles of jobs. A member's fault remains only if the table does not account for it."""
    found = [one for one in troubles if one.job not in node.jobs]
    for name in node.jobs.names():
        status, member, since, reason, advice, payloads, *_ = judge(node, name, wall_time, now)
        if status in TROUBLED:
            members = () if member in ("", node.name) else (member,)
            trouble = Trouble(TroubleCause.JOB, members, since, reason, advice, job=name, job_state=status)
            found.append(replace(trouble, payloads=payloads))
    return found


def last_failure(node: Node, state: JobState, wall_time: float, now: float) -> Result:
    """Return the last failure, which may be a lost run. A result that arrives after all replaces that."""
    since = lost_since(node, state, wall_time, now)
    if since is None:
        return state.failure
    age_s = now - since
    return Result(state.start.order, int(wall_time - age_s), state.start.member, NO_RESULT, JUST_NOW + age_s)


def unknown_run(node: Node, state: JobState, own_start: int, wall_time: float) -> JobState | None:
    """Return a failure if the open run is this member's and it knows nothing of that, as after a reinstallation."""
    start = state.start
    if not state.is_open or start.member != node.name or start.order == own_start:
        return None
    return JobState(failure=Result(start.order, int(wall_time), node.name, NO_RESULT, JUST_NOW))


def dismissed(node: Node, state: JobState, wall_time: float, now: float, reset: Reset = Reset.DISMISSED) -> JobState:
    """Return the change that `reset-failed` makes. It covers only the failures and the misses that are known by now."""
    failure = last_failure(node, state, wall_time, now)
    wait = Wait(state.wait.order + 1, reset)  # The success of a run in progress still replaces this.
    due = state.due
    if due.late_s > due.excused_s + GRACE_S:
        gap_s = min(max(due.gap_s, 1), EXCUSE_MAX_S)
        due = due._replace(excused_s=(int(due.late_s) // gap_s + 1) * gap_s)
    payloads = payloads_without(state.payloads, "", state.payloads.owed)
    skip = state.skip._replace(is_dismissed=1) if state.skip.at else state.skip
    dismissal = Dismissal(failure.order)
    return JobState(failure=failure, dismissal=dismissal, wait=wait, due=due, payloads=payloads, skip=skip)


_ENDINGS_WITHOUT_A_RUN: dict[str, str] = {
    JobStatus.OVERDUE: "is no longer overdue, because its settings have changed",
    JobStatus.NO_MEMBER: "has a live member again",
}


def ending_of(state: JobState, status: str, age_s: float) -> str:
    """Return why a trouble with this status, which began `age_s` ago, is over. The words follow the job's name."""
    wait = state.wait
    reset = wait.reset if wait.waited_s <= age_s else None  # An earlier success or dismissal has not ended it.
    if not state.setup.is_active and reset != Reset.DISMISSED:
        return "has been removed"
    if not reset and status in _ENDINGS_WITHOUT_A_RUN:
        return _ENDINGS_WITHOUT_A_RUN[status]
    if not reset and state.is_open:
        return f"is running on {state.start.member}"
    if not reset and status == JobStatus.MISSED:
        return "is no longer due"
    if state.was_dismissed:
        return "was dismissed without a success"
    return f"has succeeded on {state.success.member}"
