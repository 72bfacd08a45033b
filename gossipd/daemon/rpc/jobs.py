"""Builds the records of the `unique` jobs, for the replies to `jobs` and `health`."""

from __future__ import annotations

from collections import Counter

from gossipd.core.job_troubles import last_failure, status_of
from gossipd.core.serf.tags import decode_tags
from gossipd.daemon.engine import Engine
from gossipd.model.services.tags import ONCE_PREFIX


def job_records(engine: Engine) -> list[dict[str, object]]:
    node, now = engine.node, engine.clock()
    names = node.jobs.names()
    prefix = ONCE_PREFIX.encode()
    live = (one for one in node.members() if one.status == "alive" and prefix in one.meta) if names else ()
    tag_counts = Counter(key for member in live for key in decode_tags(member.meta))
    records: list[dict[str, object]] = []
    for name in names:
        state = node.jobs.get(name, now)
        failure = last_failure(node, state, engine.wall(now), now)
        records.append(
            {
                "Name": name,
                "State": status_of(node, state, engine.wall(now), now).value,
                "Members": tag_counts[ONCE_PREFIX + name],
                "Overdue": state.setup.overdue_s,
                "Started": state.start.at,
                "StartedOn": state.start.member,
                "Succeeded": state.success.at,
                "SucceededOn": state.success.member,
                "Failed": failure.at,
                "FailedOn": failure.member,
                "Failure": failure.failure,
            }
        )
    return records
