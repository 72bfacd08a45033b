"""Turns the verdicts of the live members into troubles, and words them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from gossipd.core.diagnosis.rules.wording import member_trouble
from gossipd.core.node import Node
from gossipd.core.verdicts.table import Verdict
from gossipd.model.health.advice import Advice, advise, command
from gossipd.model.health.checks import ALERTS, CERTIFICATE, CheckState, describe_check, describe_failing
from gossipd.model.health.troubles import Reason, Trouble, TroubleCause


class VerdictTroubles:
    """Words only what has changed, because alerts ask every second, and a common fault is a trouble of each member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._worded: dict[tuple[Verdict, ...], Trouble] = {}

    def current(self) -> list[Trouble]:
        """Return a trouble for each message. Other members with the same one share one."""
        earlier, own_name = self._worded, self._node.name
        self._worded = {alike: earlier.get(alike) or _trouble(alike, own_name) for alike in _failures(self._node)}
        return [*self._worded.values()]


def _failures(node: Node) -> Iterator[tuple[Verdict, ...]]:
    """Return the verdicts of each trouble."""
    by_line: dict[object, list[Verdict]] = {}
    for verdict in node.verdicts:
        if verdict.is_failing and (verdict.member == node.name or node.host.is_active(verdict.member)):
            by_line.setdefault((verdict.member, verdict.subject, verdict.state, verdict.text), []).append(verdict)
    alike: dict[object, list[Verdict]] = {}
    for first, *others in by_line.values():
        key = first.member == node.name, first.state, first.text, *sorted(one.id for one in (first, *others))
        alike.setdefault(key, []).extend((first, *others))
    return map(tuple, alike.values())


def _trouble(verdicts: Sequence[Verdict], own_name: str) -> Trouble:
    first = verdicts[0]
    subject = first.subject
    names = tuple(sorted({one.member for one in verdicts}))
    # A message with several failures dates from the last of them.
    starts = {one.member: one.since for one in sorted(verdicts, key=lambda one: one.since)}
    cause = TroubleCause.ALERT if subject.startswith(ALERTS) else TroubleCause.CHECK
    is_own = first.member == own_name
    trouble = member_trouble(cause, names, min(starts.values()), Reason(_reason(first)), _advice(subject, is_own))
    return replace(
        trouble,
        members=() if is_own else names,
        subjects=tuple(sorted({one.id for one in verdicts})),
        starts=starts,
        check=subject if cause is TroubleCause.CHECK else "",
        check_state=first.state.value if cause is TroubleCause.CHECK else "",
        verdicts=tuple(dict.fromkeys(topic for one in verdicts for topic in one.topics)),
    )


def _reason(verdict: Verdict) -> str:
    if verdict.subject.startswith(ALERTS):
        return verdict.text
    return ": ".join(filter(None, (describe_failing(verdict.subject, verdict.state), verdict.text)))


def _advice(subject: str, is_own: bool) -> Advice:
    where = "" if is_own else "on {name}, "
    if subject.startswith(ALERTS):
        return advise(f"for the error, and again after the repair, {where}run:", command("gossipctl alert test"))
    if subject.startswith(CERTIFICATE):
        return advise("renew it, or the authority if one is named; if the files are new already, reload the server")
    again = "to run the check again now:", command("gossipctl reload")
    return advise(f"for its output, {where}run:", command("gossipctl checks"), *again)


def recoveries(node: Node) -> dict[tuple[str, str], str]:
    """Return, by member and subject, the words that precede the name of a member on which a subject is well again."""
    failing = {(one.member, one.subject) for one in node.verdicts if one.is_failing}
    latest = {(one.member, one.subject): one for one in sorted(node.verdicts, key=lambda one: one.version)}
    return {
        key: _recovery(end.subject) for key, end in latest.items() if end.state is CheckState.OK and key not in failing
    }


def _recovery(subject: str) -> str:
    if subject.startswith(ALERTS):
        return "alerts can be sent again from "
    return f"{describe_check(subject)} {'has been renewed' if subject.startswith(CERTIFICATE) else 'passes'} on "
