"""Diagnoses what is wrong with the cluster from this node's evidence, and words the result for `gossipctl status`.

`find_troubles` is a pure function: it keeps no state between calls. The commands in its advice can be pasted into a
shell.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from shlex import quote
from typing import NamedTuple

from gossipd.core.swim.causes import Cause
from gossipd.core.swim.probe_history import ProbeHistory
from gossipd.core.swim.table import Member
from gossipd.core.troubles import Trouble, TroubleCause

TOGETHER_S = 30.0
"""Members that fall silent within this time of the first one probably have a common cause."""
KEY_MISMATCH_AGE_MAX_S = 60.0
"""A key mismatch that began this long or longer before a member failed is not the cause of the failure."""
STALL_WINDOW_S = 60.0
"""Two stalls of this process within this time are reported as a trouble."""

# In advice, {0} stands for the member's name or the host.
_INVITE_ADVICE = 'run "gossipctl invite" here, then run its output on {0}'
_FORGET_ADVICE = "if {0} is gone for good, run: gossipctl forget {0}"
_ALLOW_UDP_ADVICE = "allow UDP port 7946 in the firewall of this machine"

_KEY_MISMATCH = "encryption key is missing or does not match this node's"
_LOCAL_FIREWALL = "the local firewall drops gossipd's outgoing packets"


class Explanation(NamedTuple):
    """The way in which one `Cause` is reported. In `advice`, {0} stands for the member's name."""

    cause: TroubleCause
    reason: str
    advice: str


EXPLANATIONS = {
    Cause.KEY_MISMATCH: Explanation(TroubleCause.KEY, _KEY_MISMATCH, _INVITE_ADVICE),
    Cause.LOCAL_FIREWALL: Explanation(TroubleCause.OWN_FIREWALL, _LOCAL_FIREWALL, _ALLOW_UDP_ADVICE),
    Cause.OVERLOADED: Explanation(
        TroubleCause.OVERLOAD,
        "gossipd responds late or not at all, although its machine is reachable",
        "on {0}, run: uptime; systemctl restart gossipd",
    ),
    Cause.OUTBOUND_UDP_LOST: Explanation(
        TroubleCause.UDP_THERE,
        "does not receive this node's UDP packets",
        "allow UDP port 7946 in the firewall of {0}",
    ),
    Cause.INBOUND_UDP_LOST: Explanation(
        TroubleCause.UDP_HERE,
        "its UDP packets do not reach this node",
        "allow UDP port 7946 in the firewalls of this machine and of {0}",
    ),
    Cause.PORT_REFUSED: Explanation(
        TroubleCause.CRASH,
        "gossipd is not running",
        "on {0}, run: journalctl -eu gossipd; systemctl start gossipd",
    ),
    Cause.STOPPED: Explanation(TroubleCause.CRASH, "gossipd was stopped", "on {0}, run: systemctl start gossipd"),
    Cause.NO_RESPONSE: Explanation(TroubleCause.DOWN, "its machine or its network is down", _FORGET_ADVICE),
    Cause.MISSED_DEPARTURE: Explanation(TroubleCause.MISSING, "not seen since this node restarted", _FORGET_ADVICE),
}
"""The explanation of every cause except `Cause.UNKNOWN`, for which the member's own `reason` is shown."""


def explain(name: str, cause: Cause, since: float) -> Trouble:
    """Return the trouble of the member `name`, with the wording and advice that `EXPLANATIONS` has for `cause`."""
    explanation = EXPLANATIONS[cause]
    return Trouble(explanation.cause, (name,), since, explanation.reason, explanation.advice.format(_shell_word(name)))


def _shell_word(name: str) -> str:
    """Quote a member's name for a shell command, with "--" before it if it would look like an option."""
    if name.startswith("-"):
        return f"-- {quote(name)}"
    return quote(name)


def find_troubles(
    others: Collection[Member],
    failed: Collection[Member],
    history: ProbeHistory,
    key_mismatches: Mapping[str, tuple[float, bool]],
    name_conflicts: Mapping[str, tuple[str, float]],
    missing: Sequence[str],
    isolated_since: float | None,
    now: float,
) -> list[Trouble]:
    """Return the troubles that follow from this node's evidence. All times are in monotonic seconds.

    If this node has the wrong key or is isolated, troubles with other members are left out, as mere symptoms.

    Args:
        others: The members that are up, without this node.
        failed: The members that are listed as failed.
        history: The results of this node's probes.
        key_mismatches: For each host whose key differs from this node's, the time when that was first noticed, and
            whether this node has dialled the host.
        name_conflicts: For each host that claims a member's name, that name and the time when it was first claimed.
        missing: The names of members that failed so long ago that they are no longer listed.
        isolated_since: The time since which no member has responded, or None if this node is not isolated.
        now: The current time.
    """
    failed_by_host = {member.address[0]: member for member in failed}
    key_mismatches = {
        host: (since, dialled)
        for host, (since, dialled) in key_mismatches.items()
        if host not in failed_by_host or since > failed_by_host[host].changed - KEY_MISMATCH_AGE_MAX_S
    }
    troubles = _stall_troubles(history, now)

    if not others and (own_key := _own_key_trouble(key_mismatches)):
        return [*troubles, own_key]
    # If all members announced that they were stopping, this machine's network is not to blame for their silence.
    all_stopped = all(member.announced_stop for member in chain(others, failed))
    if (isolated_since is not None and not all_stopped) or (missing and not others):
        advice = "run: ip addr; ip route; nft list ruleset"
        return [*troubles, Trouble(TroubleCause.ISOLATED, (), isolated_since or now, "no member responds", advice)]

    if missing:
        advice = _FORGET_ADVICE.format(_shell_word(missing[0]))
        reason = "failed long ago and has not returned"
        troubles.append(Trouble(TroubleCause.MISSING, tuple(missing), now, reason, advice))

    live_hosts = {member.address[0] for member in others}
    locked_out = {
        failed_by_host[host].name: since for host, (since, _) in key_mismatches.items() if host in failed_by_host
    }
    troubles += [explain(name, Cause.KEY_MISMATCH, since) for name, since in locked_out.items()]
    # The hosts of live members are skipped here, because probes show whether their keys still differ.
    troubles += [
        Trouble(TroubleCause.STRANGER, (host,), since, _KEY_MISMATCH, _INVITE_ADVICE.format(host))
        for host, (since, _) in key_mismatches.items()
        if host not in failed_by_host and host not in live_hosts
    ]
    troubles += _name_troubles(name_conflicts, live_hosts, failed, history)

    live_name_at = {member.address: member.name for member in others}
    troubles += [
        _renamed_trouble(member, live_name_at[member.address]) for member in failed if member.address in live_name_at
    ]
    unexplained = [member for member in failed if member.name not in locked_out and member.address not in live_name_at]
    return troubles + _failure_troubles(unexplained) + _impairment_troubles(others, history)


def _stall_troubles(history: ProbeHistory, now: float) -> list[Trouble]:
    """Return one trouble if this process stalled twice within `STALL_WINDOW_S`, and otherwise an empty list."""
    earlier_stall = history.stall_ends[0]
    if earlier_stall <= now - STALL_WINDOW_S:
        return []
    reason = f"gossipd was stalled for {history.last_stall_s:.1f} s"
    return [Trouble(TroubleCause.OWN_OVERLOAD, (), earlier_stall, reason, "run: uptime; top")]


def _own_key_trouble(key_mismatches: Mapping[str, tuple[float, bool]]) -> Trouble | None:
    """Return a trouble that blames this node's key if it has dialled a host with a different one, and otherwise None.

    The host that is dialled was there first, so its key is taken to be the cluster's.
    """
    for host, (since, dialled) in key_mismatches.items():
        if dialled:
            advice = f'run "gossipctl invite" on {host}, then run its output here'
            return Trouble(TroubleCause.OWN_KEY, (), since, f"encryption key does not match that of {host}", advice)
    return None


def _name_troubles(
    name_conflicts: Mapping[str, tuple[str, float]],
    live_hosts: Collection[str],
    failed: Collection[Member],
    history: ProbeHistory,
) -> list[Trouble]:
    """Return a trouble for each host that still claims the name of a member on another machine."""
    failed_names = {member.name for member in failed}
    troubles = []
    for host, (name, since) in name_conflicts.items():
        if host in live_hosts:
            continue  # The host has since joined under another name.
        if name in failed_names:
            advice = f"if {host} replaces it, run: gossipctl forget {_shell_word(name)}"
        elif name in history.recent:
            continue  # Probes of the old address fail, so the member is moving to this host.
        else:
            advice = f"on {host}, run: hostnamectl set-hostname NAME; systemctl restart gossipd"
        troubles.append(Trouble(TroubleCause.NAME, (name,), since, f"another machine uses this name: {host}", advice))
    return troubles


def _renamed_trouble(member: Member, new_name: str) -> Trouble:
    """Return the trouble of a failed member whose address now belongs to the live member `new_name`."""
    reason = f"its address now belongs to {new_name}"
    advice = _FORGET_ADVICE.format(_shell_word(member.name))
    return Trouble(TroubleCause.RENAMED, (member.name,), member.changed, reason, advice)


def _failure_troubles(failed: list[Member]) -> list[Trouble]:
    """Return the troubles of failed members: first those with a specific cause, then those that merely fell silent.

    Members that fell silent within `TOGETHER_S` of the first of them share one trouble.
    """
    troubles = []
    silent_groups: list[list[Trouble]] = []
    for trouble in sorted(map(_explain_failure, failed), key=lambda trouble: trouble.since):
        if trouble.cause is not TroubleCause.DOWN:
            troubles.append(trouble)
        elif silent_groups and trouble.since - silent_groups[-1][0].since < TOGETHER_S:
            silent_groups[-1].append(trouble)
        else:
            silent_groups.append([trouble])
    return troubles + [_combine_silent(group) for group in silent_groups]


def _explain_failure(member: Member) -> Trouble:
    """Return the trouble of one failed member. If its cause is unknown, show its `reason` and give no advice."""
    cause = member.cause
    if cause is None or cause is Cause.UNKNOWN:
        return Trouble(TroubleCause.UNKNOWN, (member.name,), member.changed, member.reason, advice="")
    return explain(member.name, cause, member.changed)


def _combine_silent(group: list[Trouble]) -> Trouble:
    """Combine the troubles of members that fell silent together into one. A single trouble is returned unchanged."""
    if len(group) == 1:
        return group[0]
    return Trouble(
        TroubleCause.SPLIT,
        tuple(trouble.members[0] for trouble in group),
        group[0].since,
        "stopped responding at about the same time",
        "check what they have in common, such as a switch, a router or a power supply",
    )


def _impairment_troubles(others: Collection[Member], history: ProbeHistory) -> list[Trouble]:
    """Return the troubles of members that are up but do not respond to probes normally.

    A firewall problem that affects at least two members, and at least half of them, is attributed to this machine.
    """
    troubles = []
    for member in others:
        impairment = history.impairment(member.name)
        if impairment is not None:
            troubles.append(explain(member.name, impairment, history.recent[member.name].since))
    for cause, reason in (
        (TroubleCause.OWN_FIREWALL, _LOCAL_FIREWALL),
        (TroubleCause.UDP_HERE, "UDP packets from most members do not arrive"),
    ):
        affected = [trouble for trouble in troubles if trouble.cause is cause]
        if len(affected) > 1 and 2 * len(affected) >= len(others):
            troubles = [trouble for trouble in troubles if trouble.cause is not cause]
            troubles.append(Trouble(cause, (), affected[0].since, reason, _ALLOW_UDP_ADVICE))
    return troubles
