"""Combines the daemon's troubles into the few groups that `gossipctl status` and the web page show.

The daemon reports a trouble for each member that has crashed, so a fleet collects hundreds. Troubles with the same
cause are therefore combined, but an incident must not disappear among older failures. For each cause, the latest and
the largest burst stay separate, and the rest is divided into recent and old troubles.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from math import inf
from shlex import quote
from typing import NamedTuple

from gossipd.client.blocking import Member, Trouble
from gossipd.ctl.commands.status.troubles import HARMLESS_CAUSES, OUTAGE
from gossipd.ctl.text.output import rfc3339
from gossipd.ctl.text.wrapping import split_commands
from gossipd.model.ranges import name_order
from gossipd.model.services.tags import SERVICE_PREFIX
from gossipd.model.shared_tags import SharedTag, find_shared_tags
from gossipd.text import pluralize, printable

BURST_GAP_S = 30.0  # troubles that begin within this time of each other are one burst
BURST_LENGTH_MAX_S = 120.0  # if they keep coming for longer, they are no longer a burst
BURST_RATE_FACTOR = 2.5  # among those, a stretch with this many times the usual rate is a burst again
BURST_MEMBERS_MIN = 3  # a burst needs this many members to stay separate
RECENT_S = 3600.0  # a group whose latest trouble is older than this is listed after the others
FORGET_MEMBERS_MIN = 10  # if this many machines have vanished one by one, they were probably meant to

DOWN = "down"
SPLIT = "split"  # several members that are down since about the same time
SERVICE = "service"
SERVICE_CAUSES = (SERVICE, OUTAGE, "drained", "check")
MAY_BE_GONE = ("crash", DOWN, SPLIT, "missing", "renamed")  # with these causes, nothing shows that a member runs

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
# The daemon words a reason for one member. After the names of several, these phrases are replaced, in this order.
PLURAL_PHRASES = {
    "has not returned": "have not returned",
    "has not rejoined": "have not rejoined",
    "has stopped responding": "have stopped responding",
    "its member has failed": "these members have failed",
    "its address now belongs": "their address now belongs",
    "from its address": "from their addresses",
    "its machine is reachable": "their machines are reachable",
    "encryption key is missing or does not match": "encryption keys are missing or do not match",
    "has no route to it": "has no route to them",
    "runs and sends": "run and send",
    "sends messages that": "send messages that",
    "does not respond at its address": "do not respond at their address",
    "does not respond at": "do not respond at",
    "responds to other members": "respond to other members",
    "responds by TCP": "respond by TCP",
    "responds, but its own pings": "respond, but their own pings",
    "receives this node's": "receive this node's",
    "does not receive this node's": "do not receive this node's",
    "but its UDP packets": "but their UDP packets",
    "lists this node at": "list this node at",
    "does not list this node": "do not list this node",
}
# The daemon uses the same words for members that it has combined itself.
SPLIT_REASON = "stopped responding at about the same time"
SPLIT_ADVICE = "check what they have in common, such as a switch, a router or a power supply"
DOWN_ADVICE = "check whether these machines still exist, and their power and network"


class TroubleGroup(NamedTuple):
    """Troubles that are shown together. The times are in Unix seconds."""

    cause: str
    members: list[str]  # in natural order; empty if the trouble is with this machine
    since: float  # when the first trouble began
    latest: float  # when the last one began
    reason: str
    shared_tags: list[SharedTag]
    advice: list[str]  # sentences that may contain commands
    forget_advice: str  # the one of them that says how to forget the members, or ""
    troubles: list[Trouble]

    @property
    def is_harmless(self) -> bool:
        return self.cause in HARMLESS_CAUSES


class _Dated(NamedTuple):
    """A trouble, with the times at which it began for the first and for the last of its members."""

    trouble: Trouble
    first: float
    last: float


def group_troubles(troubles: Sequence[Trouble], members: Sequence[Member], now: float) -> list[TroubleGroup]:
    """Return the troubles in groups, the most urgent first. `members` supplies the tags, and may be empty."""
    by_name = {member.name: member for member in members}
    similar: dict[tuple[str, str], list[_Dated]] = {}
    for dated in sorted((_date(trouble, by_name) for trouble in troubles), key=lambda dated: dated.first):
        trouble = dated.trouble
        cause = DOWN if trouble.cause == SPLIT else trouble.cause
        # The troubles of this machine are never combined.
        key = _common_reason(trouble) if trouble.members else str(len(similar))
        similar.setdefault((cause, key), []).append(dated)
    # Missing members are no longer listed, and count as having failed before all others.
    failed_s = {name: inf for trouble in troubles if trouble.cause == "missing" for name in trouble.members}
    failed_s |= {one.name: now - one.since for one in members if one.status == "failed" and one.since is not None}
    parts = (part for alike in similar.values() for part in _split_by_time(alike, now))
    groups = [_combine(part, by_name, failed_s, now) for part in parts]
    return sorted(groups, key=lambda group: _urgency(group, now))


def _date(trouble: Trouble, by_name: Mapping[str, Member]) -> _Dated:
    """Date a trouble. If its members are gone, their failures count, because a test may confirm them much later."""
    members = [by_name[name] for name in trouble.members if name in by_name] if trouble.cause in MAY_BE_GONE else []
    failures = [member.since for member in members if member.status == "failed" and member.since is not None]
    return _Dated(trouble, min([trouble.since, *failures]), max(failures, default=trouble.since))


def _common_reason(trouble: Trouble) -> str:
    """Return the reason of a trouble without its details. Troubles with equal causes and such reasons are similar."""
    if trouble.cause == SPLIT:
        return COMMON_REASONS[DOWN]
    if service := service_of(trouble):
        return f"{service} is down; no instance is up" if trouble.cause == OUTAGE else f"{service} is down"
    # A trouble that names several members for one of these causes describes the path between them.
    return COMMON_REASONS.get(trouble.cause, trouble.reason) if len(trouble.members) == 1 else trouble.reason


def service_of(trouble: Trouble) -> str:
    """Return the name of the service if a trouble says that one is down, and otherwise ""."""
    service, is_down, _ = trouble.reason.partition(" is down")
    return service if is_down and trouble.cause in (SERVICE, OUTAGE) else ""


def _urgency(group: TroubleGroup, now: float) -> tuple[object, ...]:
    """Return a sort key. Outages and this machine's troubles come first, then recent groups, each by size and age."""
    is_critical = group.cause == OUTAGE or not group.members
    is_old = not is_critical and (now - group.latest > RECENT_S or group.cause == "missing")
    return group.is_harmless, not is_critical, is_old, -len(group.members), -group.latest, group.reason


def _split_by_time(troubles: list[_Dated], now: float) -> Iterator[list[_Dated]]:
    """Divide similar, sorted troubles into the latest burst, the largest burst, and the other recent and old ones."""
    bursts = [burst for run in reversed(_runs(troubles)) if _size(burst := _burst_in(run)) >= BURST_MEMBERS_MIN]
    separate = bursts[:1]
    if bursts and (largest := max(bursts, key=_size)) is not bursts[0]:
        separate.append(largest)
    yield from separate
    taken = {id(dated) for burst in separate for dated in burst}
    rest = [dated for dated in troubles if id(dated) not in taken]
    recent = [dated for dated in rest if now - dated.last <= RECENT_S]
    old = [dated for dated in rest if now - dated.last > RECENT_S]
    yield from filter(None, (recent, old))


def _runs(troubles: list[_Dated]) -> list[list[_Dated]]:
    """Split sorted troubles wherever none began for more than BURST_GAP_S."""
    runs: list[list[_Dated]] = []
    end = float("-inf")
    for dated in troubles:
        if dated.first - end > BURST_GAP_S:
            runs.append([])
        runs[-1].append(dated)
        end = max(end, dated.last)
    return runs


def _burst_in(run: list[_Dated]) -> list[_Dated]:
    """Return a run if it is short. Of a long one, such as steady turnover, return only a stretch that stands out."""
    duration_s = run[-1].first - run[0].first
    if duration_s <= BURST_LENGTH_MAX_S:
        return run
    starts = [dated.first for dated in run]
    sizes = [0, *accumulate(len(dated.trouble.members) for dated in run)]
    stretches = [(index, bisect_right(starts, start + BURST_GAP_S)) for index, start in enumerate(starts)]
    begin, end = max(reversed(stretches), key=lambda stretch: sizes[stretch[1]] - sizes[stretch[0]])
    usual_size = sizes[-1] * BURST_GAP_S / duration_s
    return run[begin:end] if _size(run[begin:end]) >= BURST_RATE_FACTOR * usual_size else []


def _size(troubles: list[_Dated]) -> int:
    return sum(len(dated.trouble.members) for dated in troubles)


def _combine(
    similar: list[_Dated], by_name: Mapping[str, Member], failed_s: Mapping[str, float], now: float
) -> TroubleGroup:
    """Return the group for similar, sorted troubles. `failed_s` says how long ago each failed member has failed."""
    troubles = [dated.trouble for dated in similar]
    names = sorted({name for trouble in troubles for name in trouble.members}, key=name_order)
    since = similar[0].first
    latest = max(dated.last for dated in similar)
    cause, reason, advice = _describe(troubles, is_burst=latest - since <= BURST_LENGTH_MAX_S)
    forget_advice = _forget_advice(cause, names, now - latest, failed_s)
    sentences = [sentence for sentence in (advice, forget_advice) if sentence.strip()]
    tags = _shared_tags(cause, names, by_name)
    return TroubleGroup(
        cause, names, since, latest, reason_for(names, reason), tags, sentences, forget_advice, troubles
    )


def reason_for(names: Sequence[str], reason: str) -> str:
    """Return `reason` in the plural if there are several `names`. Wording that is not recognized stays as it is."""
    if len(names) > 1:
        for singular, plural in PLURAL_PHRASES.items():
            reason = reason.replace(singular, plural)
    return reason


def _describe(troubles: list[Trouble], is_burst: bool) -> tuple[str, str, str]:
    """Return a cause, a reason and advice for all of the similar `troubles`."""
    counts = Counter(trouble.reason for trouble in troubles)
    example = max(reversed(troubles), key=lambda trouble: counts[trouble.reason])  # the latest typical one
    # The advice for a trouble with two members may be about the path between them, and is then no example.
    if len(troubles) == 1 and len(example.members) <= 2:
        return example.cause, example.reason, example.advice
    if len(troubles) > 1 and example.cause in (DOWN, SPLIT):
        return (SPLIT, SPLIT_REASON, SPLIT_ADVICE) if is_burst else (DOWN, COMMON_REASONS[DOWN], DOWN_ADVICE)
    reason = example.reason if len(counts) == 1 else _common_reason(example)
    names_example = any(f" {quote(name)}{end}" in example.advice for name in example.members for end in " ,")
    return example.cause, reason, f"for example, {example.advice}" if names_example else example.advice


def _forget_advice(cause: str, names: list[str], age_s: float, failed_s: Mapping[str, float]) -> str:
    """Return advice on forgetting members that have been gone for `age_s`, or "" if that would be premature.

    The command selects no recent failure outside this group. It may select old ones, and the advice says so.
    """
    is_turnover = cause == DOWN and len(names) >= FORGET_MEMBERS_MIN
    if len(names) < 2 or cause not in MAY_BE_GONE or not (age_s > RECENT_S or is_turnover):
        return ""
    text, limit_s = _round_down(age_s)
    selected = {name for name, duration_s in failed_s.items() if duration_s >= limit_s}
    others = selected.difference(names)
    if selected == others or any(failed_s[name] <= RECENT_S for name in others):
        return ""
    purpose = "if they are gone for good"
    if others:
        purpose = f"to forget them and {pluralize(len(others), 'other failed member')}"
    return f"{purpose}, run: gossipctl forget --failed-for {text}"


def _round_down(duration_s: float) -> tuple[str, int]:
    """Round a duration down to whole days, hours or minutes, but at least one minute. Return its text and seconds."""
    unit, unit_s = next((pair for pair in (("d", 86400), ("h", 3600)) if duration_s >= pair[1]), ("m", 60))
    units = max(int(duration_s // unit_s), 1)
    return f"{units}{unit}", units * unit_s


def _shared_tags(cause: str, names: list[str], by_name: Mapping[str, Member]) -> list[SharedTag]:
    """Return the tags that set the named members apart from the other live ones."""
    if len(names) < 2:
        return []
    affected = [by_name[name].tags if name in by_name else {} for name in names]
    named = set(names)
    others = [member.tags for member in by_name.values() if member.status == "alive" and member.name not in named]
    if cause not in SERVICE_CAUSES:
        return find_shared_tags(affected, others)
    # That the instances of a service have the same role is no news, so they are compared only with each other.
    keys = [key for key in affected[0] if key.startswith(SERVICE_PREFIX) and all(key in tags for tags in affected)]
    peers = [tags for tags in others if all(key in tags for key in keys)]
    services = tuple(sorted(key.removeprefix(SERVICE_PREFIX) for key in keys))
    return [tag._replace(services=services) for tag in find_shared_tags(affected, peers)]


def group_json(group: TroubleGroup) -> dict[str, object]:
    """Return the GROUP object of docs/json.md, without its "troubles", which refer to the enclosing STATUS."""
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
