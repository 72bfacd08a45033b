"""The rules of a drain: which tags it changes, and what the node must announce afterwards.

The drain of the machine and that of each service are independent. The end of the former keeps the latter, because it
may keep a standby out of use.

`Client.drain` and `undrain` apply these rules in a row. `operations/drain.py` applies them with waiting in between.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from gossipd.client.services import services_in
from gossipd.errors import CommandError
from gossipd.model.services.tags import DRAIN_ALL, DRAIN_PREFIX, SERVICE_PREFIX, YES, ServiceState


class UnknownServices(CommandError):
    """The node has only the `known` services, which do not include `names`. If both are empty, it has no services."""

    def __init__(self, names: list[str], known: list[str]) -> None:
        lack = f"no service named {', '.join(map(repr, names))}" if names else "no services"
        super().__init__(f"this node has {lack}")
        self.names = names
        self.known = known


class NotDrained(CommandError):
    """The node does not announce the services `names` as drained. If `names` is empty, it has lost all its services."""

    def __init__(self, names: list[str]) -> None:
        services = ", ".join(names) or "any service"
        super().__init__(f"this node does not announce {services} as drained: its tags have changed again")
        self.names = names


class StillDrained(CommandError):
    """The services `names` stay drained. `explanation` says why, and may end by introducing a `command` that helps."""

    def __init__(self, names: list[str], explanation: str, command: str = "") -> None:
        super().__init__(f"{explanation} {command}".rstrip())
        self.names = names
        self.explanation = explanation
        self.command = command


@contextmanager
def refusals_as(exception: type[Exception]) -> Iterator[None]:
    """Pass the errors of these rules on as `exception`, because a call of a client raises only ClientError."""
    try:
        yield
    except CommandError as error:
        raise exception(str(error)) from None


def tags_to_set(tags: Mapping[str, str], names: Collection[str]) -> dict[str, str]:
    """Return the tags that drain the named services of a node with `tags`, or else all. Raises UnknownServices."""
    _require_known(names, list(services_in(tags)))
    return dict.fromkeys([DRAIN_PREFIX + name for name in names] or [DRAIN_ALL], YES)


def tags_to_delete(tags: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Return the `tags` with the named drains, or else the machine's, or else all.

    Raises UnknownServices or StillDrained.
    """
    services = services_in(tags)
    drains = drains_in(tags)
    is_machine_drained = tags.get(DRAIN_ALL) == YES
    if names or not is_machine_drained:
        _require_known(names, [*services, *obsolete_drains(tags)])
    if is_machine_drained and (stuck := sorted(services.keys() & names)):
        raise StillDrained(
            stuck,
            "the whole machine is drained, so one service cannot be undrained; nothing was changed. "
            "To end the machine's drain, run:",
            "gossipctl undrain",
        )
    if is_machine_drained and not names:
        return [DRAIN_ALL]
    return [DRAIN_PREFIX + name for name in drains if name in names or not names]


def verify_drained(tags: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Return the named services, or else all. Raises NotDrained unless `tags` announce them as drained."""
    services = services_in(tags)
    expected = sorted(set(names) or services)
    lost = [name for name in expected if name not in services or services[name].state is not ServiceState.DRAINED]
    if lost or not expected:
        raise NotDrained(lost)
    return expected


def verify_undrained(tags: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Return the named services, or else those without a drain of their own. Raises StillDrained if one is drained."""
    expected = names or services_in(tags).keys() - drains_in(tags)
    services = {name: service for name, service in services_in(tags).items() if name in expected}
    stuck = [name for name, service in services.items() if service.state is ServiceState.DRAINED]
    if not stuck:
        return list(services)
    subject = f"still drained: {', '.join(stuck)}"
    if tags.get(DRAIN_ALL) == YES or set(stuck) & set(drains_in(tags)):
        raise StillDrained(stuck, f"{subject}, because another client has drained again")
    assignments = " ".join(f"{SERVICE_PREFIX}{name}={services[name].port}" for name in stuck)
    raise StillDrained(
        stuck,
        f"{subject}, because the service's tag was set to PORT:drained by hand; to change it, run:",
        f"gossipctl tags set {assignments}",
    )


def obsolete_drains(tags: Mapping[str, str]) -> list[str]:
    """Return the names that have a drain tag of their own, although the node has no such service."""
    services = services_in(tags)
    return [name for name in drains_in(tags) if name not in services]


def drains_in(tags: Mapping[str, str]) -> list[str]:
    """Return the names that have a drain tag of their own."""
    keys = [key for key, value in tags.items() if key.startswith(DRAIN_PREFIX) and value == YES]
    return sorted(key.removeprefix(DRAIN_PREFIX) for key in keys)


def _require_known(names: Collection[str], known: list[str]) -> None:
    """Raise UnknownServices if one of the `names` is not `known`, or if nothing is."""
    unknown = [name for name in names if name not in known]
    if unknown or not known:
        raise UnknownServices(unknown, known)
