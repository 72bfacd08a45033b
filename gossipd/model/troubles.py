"""The troubles that `gossipctl status` reports. diagnosis/ finds those of the cluster, and the daemon adds its own."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

NAMES_SHOWN = 3
"""The text of a trouble names at most this many members or addresses."""


class TroubleCause(StrEnum):
    """The values of `cause` in docs/json.md. Programs depend on them."""

    ADDRESS = "address"
    ADVERTISE = "advertise"
    CHECK = "check"
    CRASH = "crash"
    DISK = "disk"
    DOWN = "down"
    DRAINED = "drained"
    FLAPPING = "flapping"
    HANDLER = "handler"
    ISOLATED = "isolated"
    KEY = "key"
    LOSS = "loss"
    MISSING = "missing"
    NAME = "name"
    OUTAGE = "outage"
    OVERLOAD = "overload"
    OWN_FIREWALL = "own firewall"
    OWN_KEY = "own key"
    OWN_OVERLOAD = "own overload"
    PACKET_SIZE = "packet size"
    REJECTED = "rejected"
    RENAMED = "renamed"
    RESOURCES = "resources"
    RESTART = "restart"
    SEEDS = "seeds"
    SERVICE = "service"
    SETTINGS = "settings"
    SLOW = "slow"
    SPLIT = "split"
    STARTING = "starting"
    STRANGER = "stranger"
    SUBSYSTEM = "subsystem"
    TCP = "tcp"
    UDP_HERE = "udp here"
    UDP_THERE = "udp there"
    UNKNOWN = "unknown"
    UNLISTED = "unlisted"
    UNREACHABLE = "unreachable"


MAY_BE_GONE = (TroubleCause.CRASH, TroubleCause.DOWN)
"""With these causes, nothing shows that the member still runs."""


@dataclass(frozen=True, slots=True)
class Trouble:
    """One problem, with advice on how to fix it. The field names become keys in RPC replies."""

    cause: TroubleCause
    members: tuple[str, ...]  # The affected members, or () if the trouble is with this machine.
    since: float  # The start of the trouble, in monotonic seconds.
    reason: str  # A description that is displayed after the members' names.
    advice: str


def first_few(names: Sequence[str]) -> str:
    """Join the first `NAMES_SHOWN` names with commas, and say how many more there are."""
    text = ", ".join(names[:NAMES_SHOWN])
    return f"{text} and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else text
