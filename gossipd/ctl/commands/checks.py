"""`gossipctl checks`: lists the checks of a member, with their last results."""

from __future__ import annotations

from time import time

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.client.daemon_state import DaemonState
from gossipd.client.records import CheckResult
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.connection import connect
from gossipd.ctl.member_names import require_member
from gossipd.ctl.text.columns import KEEP, TEXT
from gossipd.ctl.text.output import Exit, show, warn
from gossipd.ctl.text.tables import table
from gossipd.model.health.checks import CERTIFICATE, CheckState, describe_check

COLUMNS = {"CHECK": KEEP, "STATE": KEEP, "LAST RUN": KEEP, "RESULT": TEXT}


def run(arguments: Arguments) -> int:
    """Print the checks, and return the exit status."""
    node = arguments.text("node")
    with connect(arguments) as client:
        if node:
            require_member(node, [member.name for member in client.members(unlisted=True)], arguments)
        checks = client.checks(node)
        node = node or DaemonState(client.stats()).name
    show(arguments, {"node": node, "checks": [*map(_check_json, checks)]}, _text(arguments, checks) if checks else "")
    if not checks:
        warn(f"{node} has no checks; to add a [[check]] to its settings, see:", "man gossipd.toml")
        return Exit.NO_MATCH
    return Exit.PARTIAL if any(check.is_trouble for check in checks) else Exit.OK


def _has_failed(check: CheckResult) -> bool:
    return check.state not in (CheckState.OK, CheckState.NOT_RUN)


def _text(arguments: Arguments, checks: list[CheckResult]) -> str:
    """Format a table with a row for each message, followed by the output of each check that has failed."""
    now = time()
    rows = [
        [printable(cell) or "-" for cell in (check.name, check.state, _last_run(check, now), result)]
        for check in checks
        for result in _results(check, now)
    ]
    text = table([*COLUMNS], rows, color_column=1, roles=[*COLUMNS.values()], arguments=arguments)
    for check in filter(_has_failed, checks):
        if lines := check.output.strip().splitlines():
            text += f"\noutput of {printable(describe_check(check.name))}:\n"
            text += "".join(f"    {printable(line.expandtabs())}".rstrip() + "\n" for line in lines)
    return text


def _last_run(check: CheckResult, now: float) -> str:
    return f"{format_duration(now - check.last_run)} ago" if check.last_run else ""


def _results(check: CheckResult, now: float) -> list[str]:
    """Return the texts for the last column. There is at least one, which may be empty."""
    expiry = f"expires in {format_duration(check.expires - now)}" if check.expires > now else ""
    lines = check.text.splitlines() or [expiry]
    if check.last_failure and not _has_failed(check):
        age = format_duration(now - check.last_failure)
        return [*filter(None, lines), *(f"(failed {age} ago) {line}" for line in check.last_failure_text.split("\n"))]
    if _has_failed(check) and not check.is_trouble and not check.name.startswith(CERTIFICATE):
        return [f"(not confirmed yet) {line}".rstrip() for line in lines]
    return lines


def _check_json(check: CheckResult) -> dict[str, object]:
    """Return the CHECK object of docs/json.md."""
    return {
        "name": check.name,
        "state": check.state,
        "trouble": check.is_trouble,
        "last_run": rfc3339(check.last_run) if check.last_run else None,
        "lines": check.text.splitlines(),
        "expires": rfc3339(check.expires) if check.expires else None,
        "output": check.output or None,
        "last_failure": rfc3339(check.last_failure) if check.last_failure else None,
        "last_failure_lines": check.last_failure_text.splitlines(),
    }
