"""Words the faults of host names. Other members get only one fault for each cause, so each covers all names."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from gossipd.core.diagnosis.paths.messages import REASON_BYTES_MAX
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.advice import advise, command
from gossipd.model.health.troubles import TroubleCause, first_few


class Unresolved(NamedTuple):
    name: str
    services: Sequence[str]
    error: str
    has_addresses: bool
    followed: str  # The member from which they are, or "".

    @property
    def outcome(self) -> str:
        if self.followed:
            return f"the addresses from {self.followed} are in use for"
        return "the last addresses stay in use for" if self.has_addresses else "there is no address for"


class Disputed(NamedTuple):
    name: str
    services: Sequence[str]
    addresses: Mapping[str, Collection[str]]  # By member.

    @property
    def text(self) -> str:
        sides = (f"{first_few(sorted(hosts))} on {member}" for member, hosts in sorted(self.addresses.items()))
        return f"{self.name} resolves to {', but to '.join(sides)}"


def unresolved_fault(failures: Sequence[Unresolved]) -> Fault:
    """Return the fault for these names. If other members cannot get the whole reason, the names come first."""
    names = [one.name for one in failures]
    outcomes = " and ".join(
        f"{outcome} {first_few(_services([one for one in failures if one.outcome == outcome]))}"
        for outcome in dict.fromkeys(one.outcome for one in failures)
    )
    errors = "; ".join(dict.fromkeys(one.error for one in failures))
    lists = [f"cannot resolve {first_few(names, shown)}" for shown in range(len(names), 0, -1)]
    reasons = [f"{lists[0]}, so {outcomes}: {errors}", f"{lists[0]}: {errors}", *lists]
    reason = next((one for one in reasons if len(one.encode()) <= REASON_BYTES_MAX), reasons[-1])
    advice = advise("run:", command(f"getent ahosts {' '.join(names)}"))
    return Fault(TroubleCause.CHECK, "unresolved names", reason, advice, _services(failures))


def disputed_fault(disputes: Sequence[Disputed]) -> Fault:
    names = [one.name for one in disputes]
    reason = disputes[0].text + (f"; the answers also differ for {first_few(names[1:])}" if names[1:] else "")
    advice = advise(
        "clients get the addresses of both; to find an outdated cache or /etc/hosts, on both, run:",
        command(f"getent ahosts {' '.join(names)}"),
    )
    return Fault(TroubleCause.CHECK, "disputed names", reason, advice, _services(disputes))


def room_fault(without_room: Sequence[tuple[str, str]]) -> Fault:
    """Return the fault for these pairs of service and host name."""
    labels = first_few([f"{service} ({name})" for service, name in without_room])
    reason = f"cannot announce {labels}: this node's tags have no room for the address"
    advice = advise("shorten names, or remove services or tags; see:", command("man gossipd-limits"))
    return Fault(TroubleCause.CHECK, "no room", reason, advice, tuple(dict(without_room)))


def _services(names: Sequence[Unresolved | Disputed]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(service for one in names for service in one.services))
