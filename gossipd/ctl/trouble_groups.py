"""Combines the daemon's troubles into the few groups that `gossipctl status` and the web page show.

The daemon reports a trouble for each member that has crashed, so a fleet collects hundreds. Troubles with the same
cause are therefore combined, but an incident must not disappear among older failures. For each cause, the latest and
the largest burst stay separate, and the rest is divided into recent and old troubles.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from shlex import quote

from gossipd.client.blocking import Member, Trouble
from gossipd.core.services.tags import SERVICE_PREFIX
from gossipd.ctl.output import pluralize, printable, rfc3339
from gossipd.ctl.ranges import name_order
from gossipd.ctl.shared_tags import SharedTag, find_shared_tags
from gossipd.ctl.troubles import HARMLESS_CAUSES, OUTAGE
from gossipd.ctl.wrapping import split_commands

BURST_GAP_S = 30.0  # troubles that begin within this time of each other are one burst
BURST_MEMBERS_MIN = 3  # a burst needs this many members to stay separate
RECENT_S = 3600.0  # a group whose latest trouble is older than this is listed after the others
FORGET_MEMBERS_MIN = 10  # from this many recent failures on, the advice includes how to forget them all

DOWN = "down"
SPLIT = "split"  # several members that are down since about the same time
SERVICE_CAUSES = ("service", OUTAGE, "drained", "check")
MAY_BE_GONE = ("crash", DOWN, "missing", "renamed")  # with these causes, nothing shows that the member still runs

# With these causes, the reasons differ only in details such as an address or a percentage. Each has a reason that is
# true of all. Troubles with other causes are combined only if their reasons are equal.
COMMON_REASONS = {
    "advertise": "running, but not responding at their advertised addresses",
    "crash": "gossipd is not running",
    DOWN: "their machines or their networks are down",
    "flapping": "have stopped responding repeatedly",
    "loss": "packets are lost",
    "name": "other machines use the same names",
    "overload": "gossipd is overloaded or stalls",
    "packet size": "small packets arrive, but large ones do not",
    "renamed": "their addresses now belong to other members",
    "slow": "round trips take longer than the probe timeout",
    "tcp": "UDP works, but TCP does not",
    "unreachable": "cannot be reached at their addresses",
}
# The daemon uses the same words for members that it has combined itself.
SPLIT_REASON = "stopped responding at about the same time"
SPLIT_ADVICE = "check what they have in common, such as a switch, a router or a power supply"


@dataclass(frozen=True, slots=True)
class TroubleGroup:
    """Troubles that are shown together. The times are in Unix seconds."""

    cause: str
    members: list[str]  # in natural order; empty if the trouble is with this machine
    since: float  # when the first trouble began
    latest: float  # when the last one began
    reason: str
    shared_tags: list[SharedTag]
    advice: list[str]  # sentences that may contain commands

    @property
    def is_harmless(self) -> bool:
        return self.cause in HARMLESS_CAUSES


def group_troubles(troubles: Sequence[Trouble], members: Sequence[Member], now: float) -> list[TroubleGroup]:
    """Return the troubles in groups, the most urgent first. `members` supplies the tags, and may be empty."""
    by_name = {member.name: member for member in members}
    similar: dict[tuple[str, str], list[Trouble]] = {}
    for trouble in troubles:
        similar.setdefault(_kind(trouble), []).append(trouble)
    groups = [_combine(part, by_name, now) for alike in similar.values() for part in _split_by_time(alike, now)]
    return sorted(groups, key=lambda group: _urgency(group, now))


def _kind(trouble: Trouble) -> tuple[str, str]:
    """Return a key that is equal for troubles that may be combined."""
    if not trouble.members:
        return trouble.cause, f"this machine: {trouble.reason} {trouble.advice}"
    cause = DOWN if trouble.cause == SPLIT else trouble.cause
    # A trouble that names several members for one of these causes describes the path between them.
    is_common = cause in COMMON_REASONS and (cause == DOWN or len(trouble.members) == 1)
    return cause, "" if is_common else trouble.reason


def _urgency(group: TroubleGroup, now: float) -> tuple[object, ...]:
    """Return a sort key. Outages and this machine's troubles come first, then recent groups, each by size and age."""
    is_critical = group.cause == OUTAGE or not group.members
    is_old = not is_critical and (now - group.latest > RECENT_S or group.cause == "missing")
    return group.is_harmless, not is_critical, is_old, -len(group.members), -group.latest, group.reason


def _split_by_time(troubles: list[Trouble], now: float) -> Iterator[list[Trouble]]:
    """Divide similar troubles into the latest burst, the largest burst, and the other recent and old ones."""
    runs: list[list[Trouble]] = []
    for trouble in sorted(troubles, key=lambda trouble: trouble.since):
        if runs and trouble.since - runs[-1][-1].since <= BURST_GAP_S:
            runs[-1].append(trouble)
        else:
            runs.append([trouble])
    bursts = [run for run in reversed(runs) if _size(run) >= BURST_MEMBERS_MIN]
    separate = {id(run): run for run in (bursts[0], max(bursts, key=_size))} if bursts else {}
    yield from separate.values()
    rest = [trouble for run in runs if id(run) not in separate for trouble in run]
    recent = [trouble for trouble in rest if now - trouble.since <= RECENT_S]
    old = [trouble for trouble in rest if now - trouble.since > RECENT_S]
    yield from filter(None, (recent, old))


def _size(troubles: list[Trouble]) -> int:
    return sum(len(trouble.members) for trouble in troubles)


def _combine(troubles: list[Trouble], by_name: Mapping[str, Member], now: float) -> TroubleGroup:
    """Return the group for similar troubles, which are sorted by their start."""
    example = troubles[-1]
    names = sorted({name for trouble in troubles for name in trouble.members}, key=name_order)
    since = troubles[0].since
    latest = example.since
    cause, reason, advice = example.cause, example.reason, example.advice
    if len(troubles) > 1 and _kind(example)[0] == DOWN:
        is_together = latest - since <= 2 * BURST_GAP_S
        cause = SPLIT if is_together else DOWN
        reason = SPLIT_REASON if is_together else COMMON_REASONS[DOWN]
        advice = SPLIT_ADVICE if is_together else ""
    else:
        if any(trouble.reason != reason for trouble in troubles):
            reason = COMMON_REASONS[cause]
        if len(names) > 1 and any(_mentions(advice, name) for name in names) and len(troubles) > 1:
            advice = f"for example, {advice}"
    sentences = [advice, _forget_advice(cause, names, latest, by_name, now)]
    shared_tags = _shared_tags(cause, names, by_name)
    return TroubleGroup(cause, names, since, latest, reason, shared_tags, [text for text in sentences if text.strip()])


def _mentions(advice: str, name: str) -> bool:
    return quote(name) in advice


def _forget_advice(cause: str, names: list[str], latest: float, by_name: Mapping[str, Member], now: float) -> str:
    """Return advice on forgetting a group of members that may be gone, or "" if that would be premature.

    It says how many members the command selects, because those need not all be in this group.
    """
    age_s = now - latest
    is_leftover = age_s > RECENT_S or (len(names) >= FORGET_MEMBERS_MIN and cause != SPLIT)
    if len(names) < 2 or not is_leftover or cause not in (*MAY_BE_GONE, SPLIT):
        return ""
    unit, unit_s = next((pair for pair in (("d", 86400), ("h", 3600), ("m", 60)) if age_s >= pair[1]), ("s", 1))
    units = int(age_s // unit_s)
    selected = [
        member
        for member in by_name.values()
        if member.status == "failed" and member.since is not None and now - member.since >= units * unit_s
    ]
    if units < 1 or not selected:
        return ""
    return (
        f"to forget the {pluralize(len(selected), 'member')} that failed at least {units}{unit} ago, "
        f"run: gossipctl forget --failed-for {units}{unit}"
    )


def _shared_tags(cause: str, names: list[str], by_name: Mapping[str, Member]) -> list[SharedTag]:
    """Return the tags that set the named members apart from the other live ones."""
    if len(names) < 2:
        return []
    affected = [by_name[name].tags if name in by_name else {} for name in names]
    named = set(names)
    others = [member.tags for member in by_name.values() if member.status == "alive" and member.name not in named]
    if cause in SERVICE_CAUSES:
        # That the instances of a service have the same role is no news, so they are compared only with each other.
        services = [key for key in affected[0] if key.startswith(SERVICE_PREFIX) and all(key in t for t in affected)]
        others = [tags for tags in others if all(key in tags for key in services)]
    return find_shared_tags(affected, others)


def group_json(group: TroubleGroup) -> dict[str, object]:
    """Return the GROUP object of docs/json.md."""
    return {
        "cause": group.cause,
        "members": group.members,
        "since": rfc3339(group.since),
        "latest": rfc3339(group.latest),
        "reason": group.reason,
        "harmless": group.is_harmless,
        "shared_tags": [
            {
                "tag": f"{tag.key}={tag.value}",
                "key": tag.key,
                "value": tag.value,
                "affected": tag.affected,
                "others": tag.others,
                "text": tag.describe(len(group.members)),
            }
            for tag in group.shared_tags
        ],
        "advice": [
            {"text": part.text, "command": part.is_command}
            for sentence in group.advice
            for part in split_commands(printable(sentence))
        ],
    }
