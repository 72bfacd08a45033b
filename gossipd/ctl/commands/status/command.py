"""`gossipctl status`: reports the cluster's troubles, as text, as JSON, or as a monitoring plug-in."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from time import time

from gossipd.base.text import pluralize, printable
from gossipd.client.blocking import TimedOut, Unreachable
from gossipd.client.calls import parse_address
from gossipd.client.operations.health import HealthReport, HealthUnknown, wait_for_health, with_members
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.status import nagios
from gossipd.ctl.commands.status.document import status_json
from gossipd.ctl.commands.status.nagios import Level, Thresholds
from gossipd.ctl.commands.status.screen import Room, status_text
from gossipd.ctl.connection import TIMEOUT_S, connect, explicit_address, is_local_daemon, is_socket_removed
from gossipd.ctl.text.output import CommandFailed, Exit, json_text, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.terminal import terminal_size
from gossipd.model.health.troubles import TroubleCause

COUNT_MAX = 10**6  # The upper limit of the options that count members.
NAGIOS_TIMEOUT_S = 5.0  # The default of --timeout with --nagios, because NRPE gives a plug-in 10 s.
NAGIOS_TEST_EXTRA_S = 3.0  # This is added to that default for the tests, which may take 6 s with the wan profile.
SHELL_ROWS = 2  # The rows of a terminal that are left for the command line and the next prompt.
NO_RESPONSE = "gossipd to respond"  # This completes "waiting for" as long as there is no report.
OLD_TROUBLES = "this node has joined; not waiting for the members that were gone before it met them"
CHECK_TROUBLES = "not waiting for the troubles of checks, certificates and alerts"
UNTESTED = "the tests of the other members did not finish in time; allow more with --timeout"


def run(arguments: Arguments) -> int:
    """Print the cluster's health, and return the exit status."""
    is_plug_in = arguments.flag("nagios")
    thresholds = _thresholds(arguments)
    if not is_plug_in and (arguments.text("warn_failed") or arguments.text("crit_failed")):
        raise UsageError("--warn-failed and --crit-failed need --nagios")
    if arguments.flag("all") and is_plug_in:
        raise UsageError("--all and --nagios cannot be combined")
    wait = _Wait(arguments)
    address = explicit_address(arguments)
    if address and "/" not in address and (is_plug_in or wait.wait_s):
        parse_address(address)  # Raise now, because a malformed address is neither CRITICAL nor worth waiting for.
    return _report_to_nagios(arguments, wait, thresholds) if is_plug_in else _report_to_user(arguments, wait)


def _thresholds(arguments: Arguments) -> Thresholds:
    """Return the values of --warn-failed and --crit-failed. With only the former, failures are never CRITICAL."""
    warning = arguments.integer("warn_failed", default=1, minimum=1, maximum=COUNT_MAX)
    critical = arguments.integer("crit_failed", default=1, minimum=1, maximum=COUNT_MAX)
    is_never_critical = arguments.text("warn_failed") and not arguments.text("crit_failed")
    return Thresholds(warning, None if is_never_critical else critical)


class _Wait:
    """Waits for the cluster's health as --wait and --members ask, and says what it is waiting for."""

    def __init__(self, arguments: Arguments) -> None:
        self.members_min = arguments.integer("members", default=0, minimum=1, maximum=COUNT_MAX)
        self.wait_s = arguments.seconds("wait", 0.0, minimum=0) if arguments.text("wait") else None
        self._sets_up_machine = self.wait_s and self.members_min and not arguments.flag("nagios")
        self.connect = partial(connect, arguments)
        self._goal = NO_RESPONSE

    def decisive(self, report: HealthReport) -> HealthReport:
        """Return the part of a report that is worth waiting for.

        A full disk does not go away by waiting, and a new machine is not to blame for old failures.
        """
        report = report.without_checks() if self.wait_s else report
        return report.without_secondhand() if self._sets_up_machine else report

    def run(
        self, timeout_s: float, is_acceptable: Callable[[HealthReport], bool], test_extra_s: float = 0.0
    ) -> HealthReport:
        """Return the final report. Raises HealthUnknown."""

        def note_progress(report: HealthReport | None) -> None:
            if report is None:
                self._goal = NO_RESPONSE
            elif is_acceptable(report):
                self._goal = "the tests of the other members"
            else:
                self._goal = " and for ".join(self._goals(self.decisive(report)))

        with Progress(lambda: f"waiting for {self._goal}"):
            return wait_for_health(
                self.connect,
                timeout_s=timeout_s,
                wait_s=self.wait_s,
                members_min=self.members_min,
                test_extra_s=test_extra_s,
                is_acceptable=is_acceptable,
                on_progress=note_progress,
            )

    def warn_of_timeout(self) -> None:
        """Say what was still awaited at the end of --wait, if that option was given."""
        if self.wait_s:
            warn(f"timed out after {self.wait_s:g} s while waiting for {self._goal}")

    def _goals(self, report: HealthReport) -> list[str]:
        goals = []
        if report.members_needed:
            goals.append(f"{self.members_min} live members ({self.members_min - report.members_needed} so far)")
        if report.is_starting:
            has_joined = all(one.members for one in report.health.troubles if one.cause == TroubleCause.STARTING)
            goals.append("the former members to be found" if has_joined else "this node to join")
        elif report.troubles:
            goals.append(f"{pluralize(report.trouble_count, 'trouble')} to end")
        return goals


def _report_to_user(arguments: Arguments, wait: _Wait) -> int:
    """Print the status as text or JSON, and return the exit status. Raises ClientError or CommandFailed."""
    timeout_s = arguments.seconds("timeout", TIMEOUT_S)
    try:
        report = wait.run(timeout_s, lambda report: not wait.decisive(report).has_trouble)
    except HealthUnknown as unknown:
        if unknown.last_report is not None and unknown.last_report.has_trouble:
            _print_status(unknown.last_report, arguments)
        if unknown.may_be_temporary:
            wait.warn_of_timeout()
        if failure := _local_failure(unknown, arguments):
            warn(failure.text, failure.command)
        raise unknown.error from None
    if report.is_well or report.has_trouble:
        _print_status(with_members(report, wait.connect, timeout_s), arguments)
    decisive = wait.decisive(report)
    if decisive.is_well:
        if report.without_checks().has_trouble:
            warn(OLD_TROUBLES)
        if report.without_checks().troubles != report.troubles:
            warn(CHECK_TROUBLES)
        return Exit.OK
    wait.warn_of_timeout()
    if not decisive.has_trouble:
        raise CommandFailed(Exit.TIMEOUT, UNTESTED)
    return Exit.PARTIAL


def _print_status(report: HealthReport, arguments: Arguments) -> None:
    """Print the report as JSON, or as text that fits the terminal unless --all is given."""
    room = Room()
    if size := terminal_size():
        room = Room(size[0], None if arguments.flag("all") else size[1] - SHELL_ROWS)
    now = time()
    sys.stdout.write(json_text(status_json(report, now)) if arguments.json else status_text(report, now, room))
    sys.stdout.flush()  # Warnings then follow it in a log that has both streams.


def _report_to_nagios(arguments: Arguments, wait: _Wait, thresholds: Thresholds) -> int:
    """Print the line of a monitoring plug-in, and return the plug-in's exit status."""
    try:
        report = wait.run(
            arguments.seconds("timeout", NAGIOS_TIMEOUT_S),
            lambda report: nagios.level_of(wait.decisive(report), thresholds) is Level.OK,
            test_extra_s=0.0 if arguments.text("timeout") else NAGIOS_TEST_EXTRA_S,
        )
    except HealthUnknown as unknown:
        failure = _local_failure(unknown, arguments)
        level = Level.CRITICAL if failure or unknown.is_daemon_absent else Level.UNKNOWN
        return nagios.write_line(level, printable(str(failure or unknown)))
    level = nagios.level_of(report, thresholds)
    if level is Level.OK and not report.is_tested:
        return nagios.write_line(Level.UNKNOWN, UNTESTED)
    return nagios.write_line(level, nagios.describe(report, time()), nagios.performance_data(report, thresholds))


def _local_failure(unknown: HealthUnknown, arguments: Arguments) -> CommandFailed | None:
    """Return an explanation if the daemon runs on this machine and is down, and otherwise None."""
    # A failing service can also cause a timeout, because systemd keeps its socket open between restarts.
    if not is_local_daemon(arguments) or not (unknown.is_daemon_absent or isinstance(unknown.error, TimedOut)):
        return None
    if isinstance(unknown.error, Unreachable) and is_socket_removed(unknown.error.address):
        return None
    from gossipd.ctl.service_failure import service_failure  # It is slow to import, and monitoring runs this often.

    if failure := service_failure():
        return failure
    return CommandFailed(Exit.UNREACHABLE, "gossipd is not running") if unknown.is_daemon_absent else None
