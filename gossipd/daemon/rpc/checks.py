"""Builds the replies to `checks` and `alert-paths`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from gossipd.model.health.alert_paths import AlertPath
from gossipd.model.health.checks import CheckReport


def checks_body(reports: Iterable[CheckReport], with_secrets: bool) -> dict[str, Any]:
    """Return the body of the reply to `checks`. The output of a command may have a password."""
    records = [
        {
            "Name": report.name,
            "State": report.state.value,
            "Text": report.text,
            "LastRun": report.last_run,
            "IsTrouble": report.is_trouble,
            "Expires": report.expires,
            "Output": report.output if with_secrets else "",
            "LastFailure": report.last_failure,
            "LastFailureText": report.last_failure_text,
        }
        for report in sorted(reports, key=lambda report: report.name)
    ]
    return {"Checks": records}


def alert_paths_body(paths: Iterable[AlertPath]) -> dict[str, Any]:
    return {
        "Paths": [{"Once": one.once, "Working": sorted(one.working), "Broken": sorted(one.broken)} for one in paths]
    }
