"""The words for the state of a `unique` job."""

from __future__ import annotations

from enum import StrEnum

LAST_RUN = "the last run of the job "
NO_RESULT = "has no result, because gossipd or the machine stopped"
"""Members send and store these two texts, so they are part of the protocol."""


class JobStatus(StrEnum):
    """The values of `state` in docs/json.md."""

    NOT_RUN = "not run"
    RUNNING = "running"
    UNKNOWN = "unknown"  # The member of a run has only just departed, or only its daemon has stopped.
    SUCCEEDED = "succeeded"
    DISMISSED = "dismissed"
    FAILED = "failed"
    NO_RESULT = "no result"
    OVERDUE = "overdue"


TROUBLED = (JobStatus.FAILED, JobStatus.NO_RESULT, JobStatus.OVERDUE)


def job_in(reason: str) -> str:
    """Return the name of the job in the reason for a failed run, or "" for any other reason."""
    return reason.removeprefix(LAST_RUN).partition(" ")[0] if reason.startswith(LAST_RUN) else ""
