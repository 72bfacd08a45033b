"""What the commands that show or select services have in common: their JSON, and suggestions for mistyped names."""

from __future__ import annotations

from collections.abc import Iterable

from gossipd.client.services import ServiceInstance


def instance_json(instance: ServiceInstance) -> dict[str, object]:
    """Return the INSTANCE object of docs/json.md. Keys may be added, but never removed."""
    return {
        "name": instance.name,
        "member": instance.member,
        "host": instance.host,
        "port": instance.port,
        "address": instance.address,
        "state": instance.state,
        "reason": instance.reason,
        "used": instance.used,
    }


def suggest_service(names: Iterable[str], known: Iterable[str]) -> str:
    """Return "; did you mean NAME?" with the `known` names that are closest to the mistyped `names`, or ""."""
    from difflib import get_close_matches

    choices = list(known)
    similar = dict.fromkeys(match for name in names for match in get_close_matches(name.lower(), choices, n=1))
    return f"; did you mean {', '.join(map(repr, similar))}?" if similar else ""
