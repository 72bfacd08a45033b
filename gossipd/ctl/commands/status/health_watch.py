"""Asks the daemon for the cluster's health on behalf of `gossipctl status`, repeatedly if there is a reason to wait.

Each attempt uses a new connection, so that it does not matter if the daemon starts or restarts in between. It first
asks for `health`, which is immediate, and then for `check`, which tests the paths to other members. The first reply
shows whether the daemon knows `check`: an earlier version would log it as an error and close the connection. A cluster
counts as healthy only if the tests have finished in the same attempt.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from errno import EACCES
from time import monotonic, sleep

from gossipd.client.blocking import Client, ClientError, ConnectionLost, Health, Member, TimedOut, Unreachable
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.status.troubles import real_troubles
from gossipd.ctl.connection import TIMEOUT_S, connect
from gossipd.text import pluralize

STARTING_WAIT_S = 3.0  # without --wait, how long to wait for a node that is starting
POLL_INTERVAL_S = 0.2  # the pause between attempts
RETEST_INTERVAL_S = 1.0  # while something is known to be wrong, the pause between tests, which send packets
OVERTIME_S = 3.0  # an attempt that is running when --wait ends gets this long to finish


class Report:
    """The result of one attempt.

    `members_needed` is how many more live members --members requires. `is_tested` is False if the daemon could have
    tested the paths to other members, but has not. `members` is the member list, or empty if it was not fetched.
    """

    def __init__(
        self, health: Health, members_needed: int = 0, is_tested: bool = True, members: Sequence[Member] = ()
    ) -> None:
        self.health = health
        self.members = members
        self.members_needed = members_needed
        self.is_tested = is_tested

    @property
    def has_problem(self) -> bool:
        """True if something is known to be wrong."""
        return bool(self.members_needed or real_troubles(self.health.troubles))

    @property
    def is_well(self) -> bool:
        """True if the cluster has been shown to be healthy."""
        return self.is_tested and not self.has_problem

    @property
    def is_starting(self) -> bool:
        """True if the node does not know yet whether the cluster has accepted it."""
        return any(trouble.cause == "starting" and not trouble.members for trouble in self.health.troubles)


class HealthWatch:
    """Fetches reports until one is final.

    `wait_s` is the value of --wait, or None, and `members_min` that of --members, or 0. The tests may exceed
    --timeout by `test_extra_s`. --wait ends with the first tested report that `is_acceptable`. Afterwards `report` is
    the latest report, if there was one, and `error` is the reason why the latest attempt failed.
    """

    def __init__(
        self,
        arguments: Arguments,
        wait_s: float | None,
        members_min: int,
        test_extra_s: float,
        is_acceptable: Callable[[Report], bool],
    ) -> None:
        self.report: Report | None = None
        self.error: ClientError | None = None
        self._arguments = arguments
        self._members_min = members_min
        self._test_extra_s = test_extra_s
        self._is_acceptable = is_acceptable
        self._waits_until_well = bool(wait_s)
        self._timeout_s = arguments.seconds("timeout", TIMEOUT_S)
        now = monotonic()
        self._next_test_at = now
        self._last_attempt_at = now + (min(STARTING_WAIT_S, self._timeout_s / 2) if wait_s is None else wait_s)
        self._deadline = self._last_attempt_at + OVERTIME_S if wait_s else now + self._timeout_s

    def run(self) -> None:
        """Make attempts until there is nothing to wait for, or no time is left."""
        while True:
            try:
                self._attempt()
            except ClientError as error:
                self.error = error
            time_left_s = self._last_attempt_at - monotonic()
            if time_left_s <= 0 or not self._should_wait():
                return
            sleep(min(POLL_INTERVAL_S, time_left_s))

    def add_members(self) -> None:
        """Add the member list to the final report, if its troubles concern several members that could share a tag.

        The list is large, so the attempts do without it. The report is still useful if it cannot be fetched.
        """
        report = self.report
        if report and self.error is None and sum(len(trouble.members) for trouble in report.health.troubles) > 1:
            with suppress(ClientError), connect(self._arguments, min(self._timeout_s, OVERTIME_S)) as client:
                report.members = client.members()

    def waiting_for(self) -> str:
        """Return the words that complete "waiting for"."""
        report = self.report
        if report is None or self.error is not None:
            return "gossipd to respond"
        if self._is_acceptable(report):
            return "the tests of the other members"
        goals = []
        if report.members_needed:
            alive = self._members_min - report.members_needed
            goals.append(f"{self._members_min} live members ({alive} so far)")
        if report.is_starting:
            goals.append("this node to join")
        elif troubles := real_troubles(report.health.troubles):
            goals.append(f"{pluralize(len(troubles), 'trouble')} to end")
        return " and for ".join(goals)

    def _should_wait(self) -> bool:
        """Return True if the latest attempt is not final."""
        if self.error is not None:
            return self._waits_until_well and may_be_temporary(self.error)
        assert self.report is not None
        if not self._waits_until_well:
            return self.report.is_starting
        return not (self.report.is_tested and self._is_acceptable(self.report))

    def _attempt(self) -> None:
        """Connect to the daemon and update `report`. Raises ClientError."""
        with connect(self._arguments, self._request_timeout_s()) as client:
            health = client.health()
            self.report = Report(health, self._members_needed(client), is_tested=not health.can_check)
            self.error = None
            if self.report.is_tested or (not self._is_acceptable(self.report) and monotonic() < self._next_test_at):
                return
            client.timeout_s = self._request_timeout_s() + self._test_extra_s
            try:
                checked = client.check()
            except TimedOut:
                return
            self._next_test_at = monotonic() + RETEST_INTERVAL_S
            self.report = Report(checked, self._members_needed(client))

    def _members_needed(self, client: Client) -> int:
        """Return how many more live members --members requires. `Health.members` would include those that leave."""
        if not self._members_min:
            return 0
        client.timeout_s = self._request_timeout_s()
        return max(self._members_min - len(client.members(status="alive")), 0)

    def _request_timeout_s(self) -> float:
        """Return the time limit for the next request. It is rounded, because it appears in error messages."""
        return min(self._timeout_s, max(round(self._deadline - monotonic(), 1), 0.1))


def may_be_temporary(error: ClientError) -> bool:
    """Return True if a daemon that is starting or restarting can cause `error`."""
    if isinstance(error, Unreachable):
        return error.errno != EACCES
    return isinstance(error, ConnectionLost | TimedOut)
