"""Decides the level of `gossipctl status --nagios`, and writes the line of that monitoring plug-in."""

from __future__ import annotations

import sys
from enum import IntEnum
from typing import NamedTuple

from gossipd.base.text import printable
from gossipd.client.operations.health import HealthReport
from gossipd.ctl.commands.status.screen import headline, when_left
from gossipd.ctl.public_health import public_health
from gossipd.ctl.text.names import names_in_sentence
from gossipd.model.health.advice import advice_text
from gossipd.model.health.checks import CheckState
from gossipd.model.health.trouble_groups import concerns_only, group_troubles
from gossipd.model.health.troubles import NAMES_SHOWN, THIS_MACHINE, TroubleCause, details_advice

TEXT_BYTES_MAX = 800  # This leaves room for the performance data, because NRPE 2 passes on only the first 1 KiB.
NAMES_WIDTH = 100  # Each list of names is cut to this width, so that it does not displace its reason.


class Level(IntEnum):
    """The exit statuses of a monitoring plug-in."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


class Thresholds(NamedTuple):
    """The numbers of failed or missing members at which each level starts. None stands for never."""

    warning: int
    critical: int | None


def level_of(report: HealthReport, thresholds: Thresholds) -> Level:
    """Return OK, WARNING or CRITICAL for the cluster's health.

    A node that is cut off, an unplanned outage and a critical check are always CRITICAL. Too few members are a WARNING,
    and so is any other trouble that is not harmless, unless it concerns only failed members.
    """
    troubles = report.troubles
    missing = [name for trouble in troubles if trouble.cause == TroubleCause.MISSING for name in trouble.members]
    failed = {*report.health.failed, *missing}
    has_outage = any(trouble.cause == TroubleCause.OUTAGE and not trouble.planned for trouble in troubles)
    has_critical_check = any(trouble.check_state == CheckState.CRITICAL for trouble in troubles)
    has_too_many_failed = thresholds.critical is not None and len(failed) >= thresholds.critical
    if report.is_cut_off or has_outage or has_critical_check or has_too_many_failed:
        return Level.CRITICAL
    has_other_trouble = any(trouble.planned or not concerns_only(trouble, failed) for trouble in troubles)
    if len(failed) >= thresholds.warning or has_other_trouble or report.members_needed:
        return Level.WARNING
    return Level.OK


def describe(report: HealthReport, now: float) -> str:
    """Return the printable text of the line: the headline, the troubles, and the members that left recently."""
    health = public_health(report.health)
    parts = [headline(report)]
    for group in group_troubles(health.troubles, report.members, now):
        # A large group gets one entry, so that it does not displace the others.
        entries = [(trouble.members, trouble.reason) for trouble in group.troubles]
        for members, reason in entries if len(entries) <= NAMES_SHOWN else [(group.members, group.reason)]:
            parts.append(f"{names_in_sentence(members, NAMES_WIDTH) or THIS_MACHINE}: {printable(reason)}")
        if outages := group.describe_outages(NAMES_SHOWN):
            parts.append(printable(outages))
    if health.left:
        parts.append(f"{names_in_sentence(health.left, NAMES_WIDTH)} left {when_left(health.left, now)}")
    if any(trouble.public_reason not in ("", trouble.reason) for trouble in report.health.troubles):
        parts.append(printable(advice_text(details_advice(health.node))))
    return "; ".join(parts)


def performance_data(report: HealthReport, thresholds: Thresholds) -> str:
    """Return the figures for graphs. A threshold in them is the highest value that does not raise the alert."""
    critical = "" if thresholds.critical is None else thresholds.critical - 1
    failed = f"{len(report.health.failed)};{thresholds.warning - 1};{critical}"
    return f"members={report.health.members} failed={failed} troubles={report.trouble_count};0"


def write_line(level: Level, text: str, figures: str = "") -> int:
    """Write the line with the printable `text`, shortened if necessary, and return the exit status for `level`."""
    encoding = sys.stdout.encoding or "ascii"
    data = text.replace("|", "/").encode(encoding, "backslashreplace")  # A "|" would start the performance data.
    if len(data) > TEXT_BYTES_MAX:
        data = data[:TEXT_BYTES_MAX].decode(encoding, "ignore").encode(encoding) + b"..."
    line = f"{level.name}: {data.decode(encoding)}"
    sys.stdout.write(f"{line} | {figures}\n" if figures else f"{line}\n")
    return level.value
