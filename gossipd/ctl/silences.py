"""Describes a silence for `gossipctl silence`, `status` and `web`."""

from __future__ import annotations

from collections.abc import Container, Iterable
from time import localtime, strftime

from gossipd.base.text import format_duration, printable, rfc3339
from gossipd.client.records import Job, Silence
from gossipd.model.health.silences import paused_job, scope_text


def silence_json(silence: Silence) -> dict[str, object]:
    """Return the SILENCE object of docs/json.md."""
    return {
        "id": silence.id,
        "member": silence.member or None,
        "service": silence.service or None,
        "check": silence.check or None,
        "paused_job": paused_job(silence.check) or None,
        "since": rfc3339(silence.since),
        "until": rfc3339(silence.until),
        "reason": silence.reason,
        "author": silence.author,
    }


def describe_scope(silence: Silence, jobs: Iterable[Job], services: Container[str] | None = None) -> str:
    """Return what is silenced as printable text, such as "service shop on web2" or "job backup on all members".

    A silence covers both the service and the job with its name. `services` is None if their names are unknown.
    """
    if all(job.name != silence.service for job in jobs):
        noun = "service"
    elif services is None:
        noun = "job or service"
    else:
        noun = "job and service" if silence.service in services else "job"
    return printable(scope_text(silence.member, silence.service, noun, silence.check))


def describe_end(silence: Silence, now: float) -> str:
    """Return the local time of the end and the time that remains, such as "2026-12-22 18:00 CET (1h5m left)"."""
    clock_time = strftime("%Y-%m-%d %H:%M %Z", localtime(round(silence.until)))
    return f"{clock_time} ({format_duration(round(silence.until - now))} left)"
