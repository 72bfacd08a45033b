"""`gossipctl status`: reports the cluster's troubles, as text, as JSON, or as a monitoring plug-in."""

from __future__ import annotations

import sys
from errno import EACCES
from time import time

from gossipd.client.blocking import ClientError, Health, TimedOut, Trouble, Unreachable
from gossipd.client.calls import parse_address
from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.status.groups import TroubleGroup, group_json, group_troubles, service_of
from gossipd.ctl.commands.status.health_watch import HealthWatch, Report, may_be_temporary
from gossipd.ctl.commands.status.screen import groups_text
from gossipd.ctl.commands.status.troubles import (
    OUTAGE,
    by_importance,
    describe_trouble,
    real_troubles,
    trouble_json,
    troubles_text,
)
from gossipd.ctl.connection import explicit_address, is_local_daemon
from gossipd.ctl.text.names import fold_names, list_names
from gossipd.ctl.text.output import CommandFailed, Exit, json_text, rfc3339, warn
from gossipd.ctl.text.progress import Progress
from gossipd.ctl.text.terminal import COLUMNS_DEFAULT, terminal_size
from gossipd.ctl.text.wrapping import rows_needed, wrap
from gossipd.text import display_width, format_duration, pluralize, printable

# If this machine has one of these troubles, it takes no part in the cluster: no member reaches it, or none lists it.
ISOLATING_CAUSES = ("isolated", "own key", "advertise", "rejected", "unlisted", "unreachable")

# The exit statuses of a monitoring plug-in, and their names.
OK, WARNING, CRITICAL, UNKNOWN = range(4)
LEVEL_NAMES = ("OK", "WARNING", "CRITICAL", "UNKNOWN")

THRESHOLD_MAX = 10**6  # the upper limit of the options that count members; for --crit-failed it stands for "never"
NAGIOS_TIMEOUT_S = "5"  # the default of --timeout with --nagios, because NRPE gives a plug-in 10 s
NAGIOS_TEST_EXTRA_S = 3.0  # added to that default for the tests, which may take 6 s with the wan profile
NAGIOS_TEXT_BYTES_MAX = 800  # leaves room for the performance data, because NRPE 2 passes on only the first 1 KiB
SHORT_NAMES_WIDTH = 100  # for the lists of names in the plug-in's line, and of the members that left
PROMPT_ROWS = 2  # the rows of a terminal that are left for the command line and the next prompt
SEE_ALL = "to see everything, add --all"
UNTESTED = "the tests of the other members did not finish in time; allow more with --timeout"


def run(arguments: Arguments) -> int:
    """Print the cluster's health, and return the exit status."""
    nagios = arguments.flag("nagios")
    warn_failed = arguments.integer("warn_failed", default=1, minimum=1, maximum=THRESHOLD_MAX)
    crit_default = THRESHOLD_MAX if arguments.text("warn_failed") else 1
    crit_failed = arguments.integer("crit_failed", default=crit_default, minimum=1, maximum=THRESHOLD_MAX)
    if not nagios and (arguments.text("warn_failed") or arguments.text("crit_failed")):
        raise UsageError("--warn-failed and --crit-failed need --nagios")
    if arguments.flag("all") and nagios:
        raise UsageError("--all and --nagios cannot be combined")
    members_min = arguments.integer("members", default=0, minimum=1, maximum=THRESHOLD_MAX)
    wait_s = arguments.time_span("wait", 0.0) if arguments.text("wait") else None
    address = explicit_address(arguments)
    if address and "/" not in address and (nagios or wait_s):
        parse_address(address)  # raise now, because a malformed address is neither CRITICAL nor worth waiting for
    test_extra_s = 0.0
    if nagios and not arguments.text("timeout"):
        arguments.values["timeout"] = NAGIOS_TIMEOUT_S
        test_extra_s = NAGIOS_TEST_EXTRA_S

    def is_acceptable(report: Report) -> bool:
        return _nagios_level(report, warn_failed, crit_failed) == OK if nagios else not report.has_problem

    watch = HealthWatch(arguments, wait_s, members_min, test_extra_s, is_acceptable)
    with Progress(lambda: f"waiting for {watch.waiting_for()}"):
        watch.run()
    if nagios:
        return _report_to_nagios(watch, arguments, warn_failed, crit_failed)
    watch.add_members()
    return _report_to_user(watch, arguments, wait_s)


def _report_to_user(watch: HealthWatch, arguments: Arguments, wait_s: float | None) -> int:
    """Print the latest status as text or JSON, and return the exit status. Raises ClientError or CommandFailed."""
    report = watch.report
    error = watch.error
    if report is not None and (report.is_well or report.has_problem):
        sys.stdout.write(json_text(status_json(report)) if arguments.json else _status_text(report, arguments))
        sys.stdout.flush()  # so that the lines below follow it in a log that has both streams
        if report.is_well:
            return Exit.OK
    if wait_s and (error is None or may_be_temporary(error)):
        warn(f"timed out after {wait_s:g} s while waiting for {watch.waiting_for()}")
    if error is not None:
        if explanation := _diagnose_daemon(error, arguments)[1]:
            warn(explanation)
        raise error
    assert report is not None
    if not report.has_problem:
        raise CommandFailed(Exit.TIMEOUT, UNTESTED)
    return Exit.PARTIAL


def _diagnose_daemon(error: ClientError, arguments: Arguments) -> tuple[bool, str]:
    """Decide whether a failed request means that the daemon is down.

    Returns that verdict and, for a local daemon that is down, an explanation; otherwise the explanation is "".
    """
    is_unreachable = isinstance(error, Unreachable) and error.errno != EACCES
    # A failing service can also cause a timeout, because systemd keeps its socket open between restarts.
    if (is_unreachable or isinstance(error, TimedOut)) and is_local_daemon(arguments):
        from gossipd.ctl.service_failure import describe_service_failure

        if explanation := describe_service_failure():
            return True, explanation
        if is_unreachable:
            return True, "gossipd is not running"
    return is_unreachable, ""


def _report_to_nagios(watch: HealthWatch, arguments: Arguments, warn_failed: int, crit_failed: int) -> int:
    """Print the status line of a monitoring plug-in, with performance data, and return the plug-in's exit status."""
    if watch.error is not None:
        is_down, explanation = _diagnose_daemon(watch.error, arguments)
        return _write_nagios_line(CRITICAL if is_down else UNKNOWN, printable(explanation or str(watch.error)))
    report = watch.report
    assert report is not None
    health = report.health
    level = _nagios_level(report, warn_failed, crit_failed)
    if level == OK and not report.is_tested:
        return _write_nagios_line(UNKNOWN, UNTESTED)
    parts = [headline(report)]
    parts += [describe_trouble(trouble, SHORT_NAMES_WIDTH) for trouble in by_importance(health.troubles)]
    if health.left:
        parts.append(_left_text(health))
    # A threshold in the performance data is the highest value that does not raise the alert.
    crit_threshold = "" if crit_failed == THRESHOLD_MAX else crit_failed - 1
    performance_data = (
        f" | members={health.members} failed={len(health.failed)};{warn_failed - 1};{crit_threshold} "
        f"troubles={len(real_troubles(health.troubles))};0"
    )
    return _write_nagios_line(level, "; ".join(parts), performance_data)


def _write_nagios_line(level: int, text: str, performance_data: str = "") -> int:
    """Write the plug-in's line with the printable `text`, shortened if necessary, and return `level`."""
    encoding = sys.stdout.encoding or "ascii"
    data = text.replace("|", "/").encode(encoding, "backslashreplace")  # a "|" would start the performance data
    if len(data) > NAGIOS_TEXT_BYTES_MAX:
        data = data[:NAGIOS_TEXT_BYTES_MAX].decode(encoding, "ignore").encode(encoding) + b"..."
    sys.stdout.write(f"{LEVEL_NAMES[level]}: {data.decode(encoding)}{performance_data}\n")
    return level


def _nagios_level(report: Report, warn_failed: int, crit_failed: int) -> int:
    """Return OK, WARNING or CRITICAL for the cluster's health.

    `warn_failed` and `crit_failed` are the numbers of failed or missing members at which each level starts. Isolation
    of this node and the outage of a service are always CRITICAL. Too few members are a WARNING, and so is any other
    real trouble, unless it concerns only failed members.
    """
    troubles = real_troubles(report.health.troubles)
    missing = [name for trouble in troubles if trouble.cause == "missing" for name in trouble.members]
    failed = {*report.health.failed, *missing}
    if len(failed) >= crit_failed or any(_isolates_this_node(one) or one.cause == OUTAGE for one in troubles):
        return CRITICAL
    has_other_trouble = any(not trouble.members or set(trouble.members) - failed for trouble in troubles)
    return WARNING if len(failed) >= warn_failed or has_other_trouble or report.members_needed else OK


def _isolates_this_node(trouble: Trouble) -> bool:
    return trouble.cause in ISOLATING_CAUSES and not trouble.members


def status_json(report: Report) -> dict[str, object]:
    """Return the JSON document that docs/json.md describes. Keys may be added, but never removed."""
    health = report.health
    troubles = by_importance(health.troubles)
    positions = {id(trouble): position for position, trouble in enumerate(troubles)}
    return {
        "cluster": health.cluster,
        "node": health.node,
        "members": health.members,
        "failed": len(health.failed),
        "members_needed": report.members_needed,
        "ok": not report.has_problem,
        "troubles": [trouble_json(trouble) for trouble in troubles],
        "groups": [
            group_json(group) | {"troubles": [positions[id(trouble)] for trouble in group.troubles]}
            for group in group_troubles(health.troubles, report.members, time())
        ],
        "left": [{"name": name, "since": rfc3339(since)} for name, since in sorted(health.left.items())],
    }


def _status_text(report: Report, arguments: Arguments) -> str:
    """Format the headline, the troubles with their durations and advice, and the members that left recently."""
    now = time()
    health = report.health
    groups = group_troubles(health.troubles, report.members, now)
    size = terminal_size()
    if arguments.flag("all"):
        return _screen_text(report, groups, now, size[0] if size else COLUMNS_DEFAULT, None)
    if size:
        return _screen_text(report, groups, now, size[0], size[1] - PROMPT_ROWS)
    left = f"\n{_left_text(health)}\n" if health.left else ""
    return f"{headline(report)}\n{troubles_text(health.troubles, now)}{left}{_shared_tags_text(groups)}"


def _screen_text(report: Report, groups: list[TroubleGroup], now: float, columns: int, rows: int | None) -> str:
    """Format the status with the troubles in groups, in at most `rows` rows, or in full if that is None."""
    health = report.health
    top = wrap(headline(report) + outages_suffix(report), columns)
    bottom = ["", *_left_lines(health, columns, is_brief=rows is not None)] if health.left else []
    if rows is not None:
        rows -= rows_needed(top + bottom, columns)
    middle = groups_text(groups, now, columns, rows, SEE_ALL)
    return "".join(f"{line}\n" for line in top) + middle + "".join(f"{line}\n" for line in bottom)


def _shared_tags_text(groups: list[TroubleGroup]) -> str:
    """Return a paragraph with the tags that the members of each group share, or "". It follows all other lines."""
    lines = [
        f"{pluralize(len(group.members), 'member')} ({printable(group.reason)}): {tag.describe(len(group.members))}\n"
        for group in groups
        for tag in group.shared_tags
    ]
    return "\n" + "".join(lines) if lines else ""


def headline(report: Report) -> str:
    """Return the one-line summary of the cluster, such as "shop cluster: 3 members, 1 failed"."""
    health = report.health
    states = []
    if health.failed:
        states.append(f"{len(health.failed)} failed")
    elif troubles := real_troubles(health.troubles):
        is_only_starting = report.is_starting and len(troubles) == 1
        states.append("still starting" if is_only_starting else pluralize(len(troubles), "trouble"))
    if report.members_needed:
        states.append(f"{report.members_needed} more needed")
    prefix = f"{printable(health.cluster)} cluster: " if health.cluster else ""
    return f"{prefix}{pluralize(health.members, 'member')}, {', '.join(states) or 'all is well'}"


def outages_suffix(report: Report) -> str:
    """Return what a screen adds to the headline if services have no instance that is up: ", 2 services down"."""
    services = {service_of(trouble) for trouble in report.health.troubles if trouble.cause == OUTAGE} - {""}
    return f", {pluralize(len(services), 'service')} down" if services else ""


def _left_text(health: Health) -> str:
    """Return the line about the members that left recently, which names the latest first."""
    names = sorted(health.left, key=health.left.__getitem__, reverse=True)
    return f"{list_names(names, SHORT_NAMES_WIDTH)} left {_when_left(health)}"


def _left_lines(health: Health, columns: int, is_brief: bool) -> list[str]:
    """Return the lines about the members that left recently. If `is_brief` is set, many are only counted."""
    count = len(health.left)
    when = _when_left(health)
    if count == 1 or display_width(_left_text(health)) <= min(columns, SHORT_NAMES_WIDTH):
        return wrap(_left_text(health), columns)
    if is_brief:
        return wrap(f"{count} members left {when}; {SEE_ALL}", columns)
    return wrap(f"{fold_names(health.left, columns, lines_max=None)} left {when}", columns)


def _when_left(health: Health) -> str:
    age = format_duration(time() - max(health.left.values()))
    return f"{age} ago" if len(health.left) == 1 else f"recently, the latest {age} ago"
