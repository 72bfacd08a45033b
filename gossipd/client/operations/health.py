"""Asks the daemon for the cluster's health, repeatedly if there is a reason to wait.

Each attempt uses a new connection, so that it does not matter if the daemon starts or restarts in between. It first
asks for `health`, which is immediate, and then for `check`, which tests the paths to other members. A cluster
counts as healthy only if the tests have finished in the same attempt.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from errno import EACCES
from math import inf
from time import monotonic, sleep
from typing import NamedTuple

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Health, Member, TimedOut, Trouble, Unreachable
from gossipd.errors import GossipdError
from gossipd.model.health.trouble_groups import concerns_only, count_troubles
from gossipd.model.health.troubles import TroubleCause, traits_of

STARTING_WAIT_S = 3.0  # Unless the caller sets a time, a node that is starting is awaited this long.
POLL_INTERVAL_S = 0.2  # The pause between attempts.
RETEST_INTERVAL_S = 1.0  # While something is known to be wrong, the pause between tests, which send packets.
OVERTIME_S = 3.0  # An attempt that is running when the wait ends gets this long to finish.
REQUEST_TIMEOUT_MIN_S = 0.1  # A request gets this long even if the time is up.

Connect = Callable[[float], Client]
"""Returns a new client whose requests have the given timeout in seconds."""


class HealthReport(NamedTuple):
    """The daemon's view of the cluster, and what follows from it."""

    health: Health
    members_needed: int = 0  # How many more live members the caller requires.
    is_tested: bool = True  # False if the daemon could have tested the paths to other members, but has not.
    members: Sequence[Member] = ()  # The member list, if it was fetched.

    @property
    def troubles(self) -> list[Trouble]:
        """The troubles that are not harmless."""
        return [trouble for trouble in self.health.troubles if not traits_of(trouble.cause).is_harmless]

    @property
    def trouble_count(self) -> int:
        """The number of those troubles, including the ones that the daemon has only summarized."""
        return count_troubles(self.troubles)

    @property
    def services_down(self) -> set[str]:
        """The services of which no instance is up."""
        return {name for one in self.health.troubles if one.cause == TroubleCause.OUTAGE for name in one.services}

    @property
    def has_trouble(self) -> bool:
        """True if something is known to be wrong."""
        return bool(self.members_needed or self.troubles)

    @property
    def is_well(self) -> bool:
        """True if the cluster has been shown to be healthy."""
        return self.is_tested and not self.has_trouble

    @property
    def is_starting(self) -> bool:
        """True if the node does not know yet whether the cluster has accepted it, or which members are still there."""
        return any(one.cause == TroubleCause.STARTING for one in self.health.troubles)

    @property
    def is_cut_off(self) -> bool:
        """True if the node takes no part in the cluster: no member reaches it, or none lists it."""
        return any(traits_of(one.cause).cuts_off and not one.members for one in self.health.troubles)

    def without_secondhand(self) -> HealthReport:
        """Return the report without the troubles that concern only members which the daemon has never seen alive."""
        names = set(self.health.secondhand)
        return self._without(lambda trouble: concerns_only(trouble, names))

    def without_checks(self) -> HealthReport:
        """Return the report without the troubles of checks, certificates and alerts, which affect no traffic."""
        return self._without(lambda trouble: bool(trouble.check) or trouble.cause == TroubleCause.ALERT)

    def _without(self, is_left_out: Callable[[Trouble], bool]) -> HealthReport:
        health = copy(self.health)
        health.troubles = [one for one in health.troubles if not is_left_out(one)]
        return self._replace(health=health)


class HealthUnknown(GossipdError):
    """The last attempt failed with `error`. `last_report` is the latest report before that, if there was one."""

    def __init__(self, error: ClientError, last_report: HealthReport | None) -> None:
        super().__init__(str(error))
        self.error = error
        self.last_report = last_report

    @property
    def is_daemon_absent(self) -> bool:
        """True if the daemon could not be reached, for a reason other than a lack of permission."""
        return isinstance(self.error, Unreachable) and self.error.errno != EACCES

    @property
    def may_be_temporary(self) -> bool:
        """True if a daemon that is starting or restarting can cause the error."""
        return self.is_daemon_absent or isinstance(self.error, ConnectionLost | TimedOut)


def wait_for_health(
    connect: Connect,
    *,
    timeout_s: float,
    wait_s: float | None = None,
    members_min: int = 0,
    test_extra_s: float = 0.0,
    is_acceptable: Callable[[HealthReport], bool] = lambda report: not report.has_trouble,
    on_progress: Callable[[HealthReport | None], None] = lambda report: None,
) -> HealthReport:
    """Return the first tested report that `is_acceptable`, or the last report if `wait_s` passes without one.

    If `wait_s` is None, only a node that is starting is awaited, and only briefly. `timeout_s` limits each request, and
    without a wait the whole call. The tests may exceed it by `test_extra_s`. `members_min` is the number of live
    members that the cluster should have. `on_progress` gets each new report, or None if the daemon did not respond.

    Raises HealthUnknown if the last attempt failed.
    """
    now = monotonic()
    last_attempt_at = now + (min(STARTING_WAIT_S, timeout_s / 2) if wait_s is None else wait_s)
    deadline = last_attempt_at + OVERTIME_S if wait_s else now + timeout_s
    attempts = _Attempts(connect, timeout_s, deadline, members_min, test_extra_s, is_acceptable, on_progress)
    while True:
        try:
            report = attempts.make()
        except ClientError as error:
            on_progress(None)
            failure = HealthUnknown(error, attempts.last_report)
            if not (wait_s and failure.may_be_temporary) or monotonic() >= last_attempt_at:
                raise failure from error
        else:
            is_final = (report.is_tested and is_acceptable(report)) if wait_s else not report.is_starting
            if is_final or monotonic() >= last_attempt_at:
                return report
        sleep(max(min(POLL_INTERVAL_S, last_attempt_at - monotonic()), 0.0))


def with_members(report: HealthReport, connect: Connect, timeout_s: float) -> HealthReport:
    """Return `report` with the member list, if its troubles concern several members that could share a tag.

    The list is large, so the attempts do without it. The report is still useful if it cannot be fetched.
    """
    if sum(len(trouble.members) for trouble in report.health.troubles) > 1:
        with suppress(ClientError), connect(min(timeout_s, OVERTIME_S)) as client:
            return report._replace(members=client.members())
    return report


@dataclass(slots=True)
class _Attempts:
    """Makes the attempts of `wait_for_health`, all of which end by `deadline`, in monotonic seconds."""

    connect: Connect
    timeout_s: float
    deadline: float
    members_min: int
    test_extra_s: float
    is_acceptable: Callable[[HealthReport], bool]
    on_report: Callable[[HealthReport], None]
    next_test_at: float = -inf
    last_report: HealthReport | None = None

    def make(self) -> HealthReport:
        """Connect to the daemon and return its report. Raises ClientError."""
        with self.connect(self._request_timeout_s()) as client:
            health = client.health()
            report = self._report(client, health, is_tested=False)
            if not self.is_acceptable(report) and monotonic() < self.next_test_at:
                return report
            client.timeout_s = self._request_timeout_s() + self.test_extra_s
            try:
                health = client.check()
            except TimedOut:
                return report
            self.next_test_at = monotonic() + RETEST_INTERVAL_S
            return self._report(client, health, is_tested=True)

    def _report(self, client: Client, health: Health, is_tested: bool) -> HealthReport:
        """Return the report for `health`, and pass it on as progress."""
        members_needed = 0
        if self.members_min:
            client.timeout_s = self._request_timeout_s()
            # `Health.members` would include the members that have failed or are leaving.
            members_needed = max(self.members_min - len(client.members(status="alive")), 0)
        self.last_report = HealthReport(health, members_needed, is_tested)
        self.on_report(self.last_report)
        return self.last_report

    def _request_timeout_s(self) -> float:
        """Return the time limit for the next request. It is rounded, because it appears in error messages."""
        return min(self.timeout_s, max(round(self.deadline - monotonic(), 1), REQUEST_TIMEOUT_MIN_S))
