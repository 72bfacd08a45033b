"""Decides with which tags a node starts if its tags file is damaged, because the file may have held a drain.

The snapshot has a copy of the node's tags. Without that copy, nothing shows that the services may get traffic, so they
are drained. While that needs the administrator's attention, the damaged file stays, and the next start finds it again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from gossipd.config.schema import Config
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import decode_tags
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause
from gossipd.model.services.tags import (
    DRAIN_ALL,
    JOBS_TAG,
    LABELS_TAG,
    PASSING_PREFIXES,
    SERVICE_PREFIX,
    TAGS_PREFIX,
    YES,
    ServiceState,
    announced_instances,
    announcements,
    has_drain,
    is_from_settings,
    service_tags,
)


class EarlierRun(NamedTuple):
    """What the snapshot says about the node's previous run."""

    has_happened: bool = False
    tags: Mapping[str, str] | None = None  # The node published these last. None means that they are unknown.
    key_fingerprint: str = ""  # The node encrypted with this key.
    listed: Collection[str] = ()  # These services have come from `sources.directory`.
    has_members: bool = False  # The node itself counts.

    @classmethod
    def of(cls, restored: RestoredState, name: str, listed: Collection[str] = ()) -> EarlierRun:
        meta = restored.tags.get(name)
        # A line with damage of its own yields no tags.
        tags = decode_tags(meta) if meta else None
        has_happened = restored.is_damaged or restored.node is not None
        published = (tags or None) if restored.is_damaged else tags
        return cls(has_happened, published, restored.key_fingerprint, listed, bool(restored.alive or restored.failed))


def changed_by_clients(published: Mapping[str, str], configured: Mapping[str, str]) -> list[str]:
    """Return the names of the tags that differ from the settings, except those that the daemon may have set itself."""
    names = {name for name, _ in published.items() ^ configured.items()}
    return sorted(name for name in names if not is_from_settings(name))


def is_drained(tags: Mapping[str, str]) -> bool:
    """Return True if the tags announce a service, and drain it."""
    return any(service.state is ServiceState.DRAINED for service in announcements(tags))


def recover_tags(
    config: Config,
    path: str,
    copy: Mapping[str, str] | None,
    is_blank: bool,
    damage: str = "was damaged",
    listed: Collection[str] = (),
) -> tuple[dict[str, str], Fault | None]:
    """Return the tags that replace those of the damaged file at `path`, and its fault unless it can just be rewritten.

    `copy` has the tags from the snapshot. A file that `is_blank` has no text that the administrator might want to keep.
    The `listed` services have come from sources, which may not have been written yet after a boot.
    """
    configured = config.serf_config().tags
    managed = config.managed_tags()
    if copy is not None:
        tags = {key: value for key, value in copy.items() if not key.startswith(PASSING_PREFIXES)}
        tags.pop(LABELS_TAG, None)  # The labels may have left the settings, and could then never be fetched.
        tags.pop(JOBS_TAG, None)
        # A drain changes the published value of a service's tag, which must not outlast the drain.
        tags |= service_tags(one.with_reason("") for one in announced_instances(copy) if has_drain(copy, one.service))
        for name in listed:
            tags.pop(SERVICE_PREFIX + name, None)
            tags.pop(TAGS_PREFIX + name, None)
        outcome = "the tags were restored from the snapshot"
    else:
        tags = dict(configured)
        if listed or any(announcements(tags | managed)):
            tags[DRAIN_ALL] = YES
        outcome = "the tags that clients had set are lost"
    if is_drained(tags | managed) or any(has_drain(tags, name) for name in listed):
        outcome += ", and services stay drained"
        advice = advise("if the tags are right and this machine should get traffic, run:", command("gossipctl undrain"))
    elif copy is not None and is_blank:
        return tags, None
    else:
        advice = advise("any change of a tag rewrites the file; to see them, run:", command("gossipctl tags list"))
    return tags, Fault(TroubleCause.DISK, f"{path} damaged", f"{path} {damage}: {outcome}", advice)
