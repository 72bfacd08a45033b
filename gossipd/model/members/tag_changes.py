"""Describes how the tags of a member have changed, for `gossipctl events` and for the journal."""

from __future__ import annotations

from collections.abc import Mapping


def describe_tag_changes(before: Mapping[str, str], after: Mapping[str, str]) -> dict[str, str]:
    """Return a phrase for each tag that was added, changed or removed, sorted by its key."""
    changes = {}
    for key in sorted(before.keys() | after.keys()):
        if key not in after:
            changes[key] = f"{key}={before[key]} removed"
        elif key not in before:
            changes[key] = f"{key}={after[key]} added"
        elif before[key] != after[key]:
            changes[key] = f"{key}={after[key]} (was {before[key]})"
    return changes
