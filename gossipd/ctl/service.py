"""Why the service gossipd does not run, from systemd and its journal."""

from __future__ import annotations

from subprocess import run

from gossipd.ctl.journal import NO_ACCESS, entries, may_read_system_journal, text_of

LINES_MAX = 10  # of the journal
LAST_S = 5.0  # errors from earlier than this before the end of the process did not cause it
ERROR = 3  # the priority of syslog
_PROPERTIES = "Result,ExecMainPID,ExecMainStatus,ExecMainExitTimestampMonotonic"


def failure() -> str:
    """Why the last process of the service has failed; "" if it has not, or if there is no systemd."""
    try:
        shown = run(["systemctl", "show", f"--property={_PROPERTIES}", "gossipd"], capture_output=True, text=True)
    except FileNotFoundError:
        return ""
    unit = dict(line.partition("=")[::2] for line in shown.stdout.splitlines())
    if unit.get("Result", "success") == "success":
        return ""
    if lines := _last_errors(unit["ExecMainPID"], int(unit["ExecMainExitTimestampMonotonic"]) / 1e6):
        return f"gossipd has failed: {'; '.join(lines)}"
    advice = "see: journalctl -u gossipd" if may_read_system_journal() else NO_ACCESS
    return f"gossipd has failed ({unit['Result']}, status {unit['ExecMainStatus']}); {advice}"


def _last_errors(pid: str, ended: float) -> list[str]:
    """`ended`: seconds since the boot."""
    options = ["--quiet", "--boot", "--reverse", f"--lines={LINES_MAX}", f"--priority={ERROR}", f"_PID={pid}"]
    try:
        return [
            text_of(entry["MESSAGE"]).removeprefix("gossipd: ")
            for entry in entries(options, silent=True)
            if int(entry["__MONOTONIC_TIMESTAMP"]) / 1e6 > ended - LAST_S
        ][::-1]
    except (FileNotFoundError, ValueError):
        return []
