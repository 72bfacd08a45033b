"""The tags with which members announce services, drains and `once` handlers. gossipd-services(7) describes them.

    service:web=8080                up
    service:web=8080:down:refused   down, with a reason
    service:web=8080:drained        taken out by the administrator
    tags:web=canary,v2              the tags of this member's instance of web
    blob:services=REFERENCE         where to get the labels of its services (core/services/labels.py)
    drain=yes, drain:web=yes        drains all services of the member, or one
    once:alert=yes                  the member has a handler with once = "alert"

Any member may set any of these, so nothing here trusts a value. The clients import this module too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

SERVICE_PREFIX = "service:"
TAGS_PREFIX = "tags:"
LABELS_TAG = "blob:services"
ONCE_PREFIX = "once:"
DRAIN_ALL = "drain"
DRAIN_PREFIX = "drain:"
YES = "yes"
STATE_PREFIXES = SERVICE_PREFIX, DRAIN_ALL  # `announcements` reads only the tags that begin with one of these.

NAME_LENGTH_MAX = 32
"""The length limit for the name of a service, for a tag of an instance, and for the `once` name of a handler."""
REASON_LENGTH_MAX = 8
"""The length limit for a reason. Tags have only 512 bytes, and room for the longest value is reserved."""
PORT_MAX = 65535

_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-")


class ServiceState(StrEnum):
    """The state of one service on one member. The values appear in tags and in JSON."""

    UP = "up"
    DOWN = "down"
    DRAINED = "drained"
    FAILED = "failed"  # The member has failed. This state is never announced.


# The reasons that gossipd gives for the state DOWN. There are also http-STATUS and exit-STATUS.
STARTING = "starting"
STOPPED = "stopped"
REFUSED = "refused"
TIMEOUT = "timeout"
NETWORK = "network"
NOT_HTTP = "not-http"
PARTIAL = "partial"
TLS = "tls"
RISING = "rising"
FLAPPING = "flapping"

_DESCRIPTIONS = {
    STARTING: "it has not been checked yet",
    STOPPED: "its unit is not active",
    REFUSED: "connection refused",
    TIMEOUT: "the check timed out",
    NETWORK: "the connection failed",
    NOT_HTTP: "the response is not HTTP",
    PARTIAL: "the response is incomplete",
    TLS: "the TLS connection failed",
    RISING: "its check passes, but has not passed often enough yet",
    FLAPPING: "its check passes, but has failed too often",
}


class Announcement(NamedTuple):
    """What a member's tags say about one service. `reason` is "" unless the state is DOWN, and may be "" then."""

    service: str
    port: int
    state: ServiceState
    reason: str


def is_service_name(text: str) -> bool:
    """Return True if `text` is a DNS label in lower case, of at most NAME_LENGTH_MAX characters."""
    return 0 < len(text) <= NAME_LENGTH_MAX and _NAME_CHARACTERS.issuperset(text) and text.strip("-") == text


def service_value(port: int, reason: str) -> str:
    """Return the value of a service's tag. The service is up if `reason` is ""."""
    return f"{port}:{ServiceState.DOWN}:{reason}" if reason else str(port)


def announcements(tags: Mapping[str, str]) -> Iterator[Announcement]:
    """Yield the services in a member's tags, and skip those with an invalid name or port.

    An unknown state counts as down, and further fields are ignored, so that later versions can add both. Drain tags are
    applied here too, because Serf's agents do not change a service's tag for them.
    """
    for key, value in tags.items():
        name = key.removeprefix(SERVICE_PREFIX)
        if name == key or not is_service_name(name):
            continue
        port, state, reason, *_ = (*value.split(":"), "", "")
        if not (port.isascii() and port.isdecimal() and 0 < int(port) <= PORT_MAX):
            continue
        if state == ServiceState.DRAINED or has_drain(tags, name):
            yield Announcement(name, int(port), ServiceState.DRAINED, "")
        elif state:
            printable = "".join(char if char.isprintable() else "?" for char in reason[:REASON_LENGTH_MAX])
            yield Announcement(name, int(port), ServiceState.DOWN, printable)
        else:
            yield Announcement(name, int(port), ServiceState.UP, "")


def instance_tags(tags: Mapping[str, str], service: str) -> tuple[str, ...]:
    """Return the tags of a member's instance of a service, without duplicates and invalid names."""
    value = tags.get(TAGS_PREFIX + service)
    return tuple(dict.fromkeys(filter(is_service_name, value.split(",")))) if value else ()


def is_from_settings(key: str) -> bool:
    """Return True for the kinds of tags that the daemon derives from its services and handlers."""
    return key == LABELS_TAG or key.startswith((SERVICE_PREFIX, TAGS_PREFIX, ONCE_PREFIX))


def is_managed(key: str) -> bool:
    """Return True for all kinds of tags that gossipd sets itself."""
    return key == DRAIN_ALL or key.startswith(DRAIN_PREFIX) or is_from_settings(key)


def has_drain(tags: Mapping[str, str], service: str) -> bool:
    """Return True if the tags drain this service, or all of the member's services."""
    return YES in (tags.get(DRAIN_ALL), tags.get(DRAIN_PREFIX + service))


def describe_state(state: str, reason: str | None) -> str:
    """Return the state of an instance with its reason, if it has one, as in "down (HTTP status 503)"."""
    return f"{state} ({describe_reason(reason)})" if reason else state


def describe_reason(reason: str) -> str:
    """Return the text for people that a reason stands for. An unknown reason stands for itself."""
    kind, _, number = reason.partition("-")
    if kind == "http" and number.isdecimal():
        return f"HTTP status {number}"
    if kind == "exit" and number.isdecimal():
        return f"the check exited with status {number}"
    return _DESCRIPTIONS.get(reason, reason)


def is_response(reason: str) -> bool:
    """Return True if the reason of an instance that is down is an error with which the service has responded."""
    return reason.startswith("http-")


def published_tags(tags: Mapping[str, str], managed: Mapping[str, str]) -> dict[str, str]:
    """Return the tags that members see: those of the user, then the daemon's `managed` ones, with drains applied."""
    published = {**tags, **managed}
    for service, port, _, _ in list(announcements(published)):
        if has_drain(tags, service):
            published[SERVICE_PREFIX + service] = f"{port}:{ServiceState.DRAINED}"
    return published


def longest_tags(tags: Mapping[str, str], managed: Mapping[str, str]) -> dict[str, str]:
    """Return the largest form that `published_tags` can take while the managed services change their state."""
    longest = published_tags(tags, managed)
    for service, port, _, _ in announcements(managed):
        longest[SERVICE_PREFIX + service] = service_value(port, "x" * REASON_LENGTH_MAX)
    return longest


def with_states_from(managed: Mapping[str, str], source: Mapping[str, str]) -> dict[str, str]:
    """Return `managed`, in which each service that `source` has on the same port takes its state from there."""
    ports = {service: port for service, port, _, _ in announcements(managed)}
    return dict(managed) | {
        SERVICE_PREFIX + service: service_value(port, "" if state is ServiceState.UP else reason or STARTING)
        for service, port, state, reason in announcements(source)
        if ports.get(service) == port
    }
