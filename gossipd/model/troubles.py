"""The troubles that `gossipctl status` reports: their causes, and the table of what each cause implies.

core/diagnosis/ finds the troubles of the cluster, and the daemon adds its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from enum import StrEnum
from typing import NamedTuple

from gossipd.model.advice import Advice, advice_text, advise, command

NAMES_SHOWN = 3
"""The text of a trouble names at most this many members or addresses."""

THIS_MACHINE = "this machine"
"""Stands for the members of a trouble that has none, on the screen and in the journal."""

# Both the daemon and gossipctl combine members that have failed together, and describe them in the same words.
SPLIT_REASON = "stopped responding at about the same time"
SPLIT_ADVICE = advise("check what they have in common, such as a switch, a router or a power supply")


class TroubleCause(StrEnum):
    """The values of `cause` in docs/json.md. Programs depend on them."""

    ADDRESS = "address"
    ADVERTISE = "advertise"
    ALERT = "alert"
    CHECK = "check"
    CLOCK = "clock"
    CRASH = "crash"
    DISK = "disk"
    DOWN = "down"
    DRAINED = "drained"
    FLAPPING = "flapping"
    HANDLER = "handler"
    ISOLATED = "isolated"
    KEY = "key"
    LEFT_OUT = "left out"
    LOSS = "loss"
    MISSING = "missing"
    NAME = "name"
    OUTAGE = "outage"
    OVERLOAD = "overload"
    OWN_FIREWALL = "own firewall"
    OWN_KEY = "own key"
    OWN_OVERLOAD = "own overload"
    PACKET_SIZE = "packet size"
    REBOOT = "reboot"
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
    UNREACHED_SEED = "unreached seed"


class CauseTraits(NamedTuple):
    """What a cause implies. Every rule that treats some causes alike reads this, instead of listing them."""

    is_harmless: bool = False
    """The trouble is shown, but the cluster still counts as healthy."""
    cuts_off: bool = False
    """If the trouble is with this machine, no member reaches it or none lists it."""
    is_searching: bool = False
    """If the trouble is with this machine, it has yet to find its place in the cluster."""
    prevents_joining: bool = False
    """The trouble is enough to explain why this node is alone, so failing seeds are not reported as well."""
    concerns_service: bool = False
    may_be_gone: bool = False
    """Nothing shows that the members still run."""
    may_be_load: bool = False
    """A test can find this cause from timeouts alone, which a shortage of CPU at either end produces too."""
    is_local_fault: bool = False
    """The trouble lies inside a machine, and is independent of whether members reach it."""
    is_logged: bool = True
    """The daemon logs the start and the end of the trouble. Most others are logged already, as member events."""
    is_shared: bool = True
    """The other members show this fault too. Versions that do not know a cause would not take it for harmless."""
    has_private_advice: bool = False
    """The advice of this fault may quote a script, its output or its error, and so must stay on this machine."""
    common_reason: str = ""
    """A reason that is true of all members with this cause, whose own reasons differ in details such as an address.
    "{service}" stands for the name of their service. Without one, only troubles with equal reasons are alike."""

    @property
    def hides_cluster(self) -> bool:
        """If the trouble is with this machine, its member list says nothing about the present state of the cluster."""
        return self.cuts_off or self.is_searching


_MACHINES_DOWN = "their machines or their networks are down"

CAUSES: dict[str, CauseTraits] = {
    TroubleCause.ADDRESS: CauseTraits(prevents_joining=True),
    TroubleCause.ADVERTISE: CauseTraits(
        cuts_off=True, prevents_joining=True, common_reason="running, but not responding at their advertised addresses"
    ),
    TroubleCause.ALERT: CauseTraits(is_harmless=True, is_shared=False, has_private_advice=True),
    TroubleCause.CHECK: CauseTraits(is_local_fault=True, concerns_service=True, has_private_advice=True),
    TroubleCause.CLOCK: CauseTraits(
        is_local_fault=True, common_reason="their clocks are wrong, so signed commands may be refused"
    ),
    TroubleCause.CRASH: CauseTraits(may_be_gone=True, is_logged=False, common_reason="gossipd is not running"),
    TroubleCause.DISK: CauseTraits(is_local_fault=True),
    TroubleCause.DOWN: CauseTraits(may_be_load=True, may_be_gone=True, is_logged=False, common_reason=_MACHINES_DOWN),
    TroubleCause.DRAINED: CauseTraits(is_harmless=True, concerns_service=True, is_logged=False),
    TroubleCause.FLAPPING: CauseTraits(common_reason="have stopped responding repeatedly"),
    TroubleCause.HANDLER: CauseTraits(is_local_fault=True, has_private_advice=True),
    TroubleCause.ISOLATED: CauseTraits(cuts_off=True, prevents_joining=True, is_logged=False),
    TroubleCause.KEY: CauseTraits(prevents_joining=True),
    TroubleCause.LEFT_OUT: CauseTraits(is_harmless=True, is_shared=False, has_private_advice=True),
    TroubleCause.LOSS: CauseTraits(may_be_load=True, common_reason="packets are lost"),
    TroubleCause.MISSING: CauseTraits(may_be_gone=True),
    TroubleCause.NAME: CauseTraits(is_local_fault=True, common_reason="other machines use the same names"),
    TroubleCause.OUTAGE: CauseTraits(
        concerns_service=True, is_logged=False, common_reason="{service} is down; no instance is up"
    ),
    TroubleCause.OVERLOAD: CauseTraits(may_be_load=True, common_reason="gossipd is overloaded or stalls"),
    TroubleCause.OWN_FIREWALL: CauseTraits(cuts_off=True, prevents_joining=True),
    TroubleCause.OWN_KEY: CauseTraits(cuts_off=True, prevents_joining=True),
    TroubleCause.OWN_OVERLOAD: CauseTraits(),
    TroubleCause.PACKET_SIZE: CauseTraits(
        may_be_load=True, common_reason="small packets arrive, but large ones do not"
    ),
    TroubleCause.REBOOT: CauseTraits(may_be_gone=True),
    TroubleCause.REJECTED: CauseTraits(cuts_off=True, prevents_joining=True),
    TroubleCause.RENAMED: CauseTraits(may_be_gone=True, common_reason="their addresses now belong to other members"),
    TroubleCause.RESOURCES: CauseTraits(is_local_fault=True),
    TroubleCause.RESTART: CauseTraits(is_harmless=True),
    TroubleCause.SEEDS: CauseTraits(is_searching=True, is_logged=False),
    TroubleCause.SERVICE: CauseTraits(concerns_service=True, is_logged=False, common_reason="{service} is down"),
    TroubleCause.SETTINGS: CauseTraits(is_local_fault=True),
    TroubleCause.SLOW: CauseTraits(may_be_load=True, common_reason="round trips take longer than the probe timeout"),
    TroubleCause.SPLIT: CauseTraits(may_be_gone=True, is_logged=False, common_reason=_MACHINES_DOWN),
    TroubleCause.STARTING: CauseTraits(is_searching=True, is_logged=False),
    TroubleCause.STRANGER: CauseTraits(is_harmless=True),
    TroubleCause.SUBSYSTEM: CauseTraits(is_local_fault=True),
    TroubleCause.TCP: CauseTraits(may_be_load=True, common_reason="UDP works, but TCP does not"),
    TroubleCause.UDP_HERE: CauseTraits(may_be_load=True),
    TroubleCause.UDP_THERE: CauseTraits(may_be_load=True),
    TroubleCause.UNKNOWN: CauseTraits(may_be_load=True, is_logged=False),
    TroubleCause.UNLISTED: CauseTraits(cuts_off=True, prevents_joining=True),
    TroubleCause.UNREACHABLE: CauseTraits(
        may_be_load=True, cuts_off=True, prevents_joining=True, common_reason="cannot be reached at their addresses"
    ),
    TroubleCause.UNREACHED_SEED: CauseTraits(is_harmless=True, is_logged=False),
}


def traits_of(cause: str) -> CauseTraits:
    """Return the row of `CAUSES` for `cause`. A cause that only a later version knows is an ordinary trouble."""
    return CAUSES.get(cause, CauseTraits())


@dataclass(frozen=True, slots=True)
class Reason:
    """What is wrong, in the words that follow the name of one member and, if they differ, the names of several."""

    singular: str
    plural: str = ""

    @property
    def for_several(self) -> str:
        return self.plural or self.singular

    def for_count(self, count: int) -> str:
        """Return the form that follows the names of `count` members."""
        return self.for_several if count > 1 else self.singular

    def format(self, **values: object) -> Reason:
        """Fill in both forms of a template, like `str.format`."""
        return Reason(self.singular.format_map(values), self.plural.format_map(values))

    def __add__(self, other: Reason) -> Reason:
        return Reason(self.singular + other.singular, self.for_several + other.for_several)


@dataclass(frozen=True, slots=True)
class Trouble:
    """One thing that is wrong, with advice on how to fix it. A client needs to take nothing from its sentences."""

    cause: TroubleCause
    members: tuple[str, ...]  # The affected members, or () if the trouble is with this machine.
    since: float  # The start of the trouble, in monotonic seconds.
    reason: str  # A description that is displayed after the members' names.
    advice_parts: Advice = ()
    _: KW_ONLY
    plural_reason: str = ""  # The description for a group of such troubles, if `reason` does not fit several members.
    advice_member: str = ""  # The one member whose name or address the advice uses, if it does not fit all of them.
    services: tuple[str, ...] = ()  # The affected services. Only a summary of many troubles has more than one.
    is_planned: bool = False  # The trouble is an outage that only drains and leaves have caused.
    # This is set if the reason or the advice may have a secret. Whatever leaves the machine then has this reason
    # instead, and `details_advice` as its advice.
    public_reason: str = ""

    @property
    def advice(self) -> str:
        """The advice as one sentence."""
        return advice_text(self.advice_parts)


def details_advice(node: str) -> Advice:
    """Return the advice that goes with a `public_reason` of the member `node`."""
    return advise(f"for the details, on {node}, run:", command("gossipctl status"))


def first_few(names: Sequence[str], shown: int = NAMES_SHOWN) -> str:
    """Join the first `shown` names with commas, and say how many more there are."""
    text = ", ".join(names[:shown])
    return f"{text} and {len(names) - shown} more" if len(names) > shown else text
