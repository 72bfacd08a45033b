"""What is wrong with the cluster, as this node sees it: a pure function of its evidence."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import chain
from shlex import quote

from gossipd.core.swim.probe_history import (
    BLOCKED,
    NO_RESPONSE,
    OTHER_KEY,
    OVERLOADED,
    PORT_REFUSED,
    STOPPED,
    UDP_HERE,
    UDP_THERE,
    ProbeHistory,
)
from gossipd.core.swim.table import Member

TOGETHER_S = 30.0  # members that fail within this time probably have one cause
KEY_S = 60.0  # a message with another key that is so much older than a member's death is not its cause
STALLS_S = 60.0  # two stalls of this process within this time are a trouble
KEY_ADVICE = "type here: gossipctl invite; and on {0} the command that it prints"
ALLOW_UDP = "let UDP port 7946 through the firewall of this machine"

FORGET = "if {0} is gone for good: gossipctl forget {0}"
GONE = "gone since this node last ran"


class TroubleCause(StrEnum):
    """The values of `cause` in docs/json.md. Programs depend on them."""

    ADDRESS = "address"
    CRASH = "crash"
    DISK = "disk"
    DOWN = "down"
    ISOLATED = "isolated"
    KEY = "key"
    MISSING = "missing"
    NAME = "name"
    OVERLOAD = "overload"
    OWN_FIREWALL = "own firewall"
    OWN_KEY = "own key"
    OWN_OVERLOAD = "own overload"
    RENAMED = "renamed"
    RESTART = "restart"
    SEEDS = "seeds"
    SPLIT = "split"
    STRANGER = "stranger"
    UDP_HERE = "udp here"
    UDP_THERE = "udp there"
    UNKNOWN = "unknown"


CAUSES = {
    # how a reason begins: the cause in a word; for people; what to do. {0} is the member
    OTHER_KEY: ("key", OTHER_KEY, KEY_ADVICE),
    BLOCKED: ("own firewall", BLOCKED, ALLOW_UDP),
    OVERLOADED: ("overload", OVERLOADED, "on {0}: uptime; systemctl restart gossipd"),
    UDP_THERE: ("udp there", UDP_THERE, "let UDP port 7946 through the firewall of {0}"),
    UDP_HERE: ("udp here", UDP_HERE, "let UDP port 7946 through the firewalls of this machine and of {0}"),
    PORT_REFUSED: ("crash", "gossipd does not run there", "on {0}: journalctl -eu gossipd; systemctl start gossipd"),
    STOPPED: ("crash", STOPPED, "on {0}: systemctl start gossipd"),
    NO_RESPONSE: ("down", "its machine or its network is down", FORGET),
    GONE: ("missing", "went while gossipd was not running here", FORGET),
}


@dataclass(frozen=True, slots=True)
class Trouble:
    cause: str  # a word for programs
    members: tuple[str, ...]  # () for this machine
    since: float  # seconds, monotonic
    reason: str  # a sentence without its subject, the members
    advice: str


def explain(name: str, reason: str, since: float) -> Trouble:
    """`reason` as in `Member.reason`: "declared dead by web1: port refused, seen by web1"."""
    why = reason.partition(": ")[2] or NO_RESPONSE if reason.startswith("declared dead by ") else reason
    unknown = "unknown", reason, ""
    cause, text, advice = next((about for start, about in CAUSES.items() if why.startswith(start)), unknown)
    return Trouble(cause, (name,), since, text, advice.format(as_word(name)))


def as_word(name: str) -> str:
    """For texts that people paste into a shell; no name becomes an option."""
    return "-- " * name.startswith("-") + quote(name)


def find_troubles(
    others: Collection[Member],
    failed: Collection[Member],
    outcomes: ProbeHistory,
    known_keys: Mapping[str, tuple[float, bool]],
    rivals: Mapping[str, tuple[str, float]],
    missing: Sequence[str],
    isolated_since: float | None,
    now: float,
) -> list[Trouble]:
    """`others` are up. By host: `known_keys`, since when it has another key than ours, and whether we have dialled it;
    `rivals`, the name that it shares with a member, and since when."""
    found = []
    gone = {member.address[0]: member for member in failed}
    known_keys = {
        host: key for host, key in known_keys.items() if host not in gone or key[0] > gone[host].changed - KEY_S
    }
    if outcomes.stalls[0] > now - STALLS_S:
        found.append(
            Trouble(
                "own overload",
                (),
                outcomes.stalls[0],
                f"gossipd did not get to run for {outcomes.stalled_s:.1f} s",
                "uptime; top",
            )
        )
    dialled = [(host, since) for host, (since, dialled) in known_keys.items() if dialled]
    if dialled and not others:  # who is dialled was there before
        host, since = dialled[0]
        return [
            *found,
            Trouble(
                "own key",
                (),
                since,
                f"has another encryption key than {host}, or none",
                f"type on {host}: gossipctl invite; and here the command that it prints",
            ),
        ]
    all_stopped = all(member.announced_stop for member in chain(others, failed))  # our network is not to blame
    if (isolated_since is not None and not all_stopped) or (missing and not others):
        return [
            *found,
            Trouble("isolated", (), isolated_since or now, "no member responds", "ip addr; ip route; nft list ruleset"),
        ]
    if missing:
        found.append(Trouble("missing", tuple(missing), now, "failed long ago", FORGET.format(as_word(missing[0]))))
    up = {member.address[0] for member in others}  # of these, probes show it
    keys = {gone[host].name: since for host, (since, _) in known_keys.items() if host in gone}
    found += [explain(name, OTHER_KEY, since) for name, since in keys.items()]
    found += [
        Trouble("stranger", (host,), since, OTHER_KEY, KEY_ADVICE.format(host))
        for host, (since, _) in known_keys.items()
        if host not in gone and host not in up
    ]
    lost = {member.name for member in failed}
    found += [
        Trouble(
            "name",
            (name,),
            since,
            f"another machine has this name: {host}",
            f"if {host} replaces it: gossipctl forget {as_word(name)}"
            if name in lost
            else f"on {host}: hostnamectl set-hostname NAME; systemctl restart gossipd",
        )
        for host, (name, since) in rivals.items()
        # else it has another name now, or the member is moving
        if host not in up and (name in lost or name not in outcomes.recent)
    ]
    now_there = {member.address: member.name for member in others}
    found += [
        Trouble(
            "renamed",
            (member.name,),
            member.changed,
            f"{now_there[member.address]} has its address now",
            FORGET.format(as_word(member.name)),
        )
        for member in failed
        if member.address in now_there
    ]
    found += _failed([member for member in failed if member.name not in keys and member.address not in now_there])
    return found + _impaired(others, outcomes)


def _failed(failed: list[Member]) -> list[Trouble]:
    found, together = [], list[list[Trouble]]()
    for one in sorted(
        (explain(member.name, member.reason, member.changed) for member in failed), key=lambda one: one.since
    ):
        if one.cause != "down":
            found.append(one)
        elif together and one.since - together[-1][0].since < TOGETHER_S:
            together[-1].append(one)
        else:
            together.append([one])
    return found + [
        same[0]
        if len(same) == 1
        else Trouble(
            "split",
            tuple(one.members[0] for one in same),
            same[0].since,
            "stopped responding together",
            "check what they share: a switch, a router, power",
        )
        for same in together
    ]


def _impaired(others: Collection[Member], outcomes: ProbeHistory) -> list[Trouble]:
    """Members that are up, but do not respond as they should."""
    found = [
        explain(member.name, reason, outcomes.recent[member.name].since)
        for member in others
        if member.name in outcomes.recent and (reason := outcomes.cause(member.name, dead=False))
    ]
    for cause, text in (("own firewall", BLOCKED), ("udp here", "no UDP arrives from most members")):
        same = [one for one in found if one.cause == cause]
        if len(same) > 1 and 2 * len(same) >= len(others):
            found = [one for one in found if one.cause != cause]
            found.append(Trouble(cause, (), same[0].since, text, ALLOW_UDP))
    return found
