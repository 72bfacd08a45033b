"""Decides whose trouble a finding is. Blame needs a control: another member that was tested in the same way.

* If another member passes the test, the trouble is with the member that fails it, or with the way to that member.
* If none passes and at least two fail, the trouble is with this machine, or with something that all paths share.
* A single failure without a control is reported for the member, with a remark that the fault may be at either end.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from gossipd.core.addresses import Address
from gossipd.core.diagnosis.paths.path import TESTS, TESTS_OF_THIS_NODE, Result, Symptom, Test
from gossipd.core.diagnosis.rules import wording
from gossipd.model.health.advice import advise
from gossipd.model.health.troubles import Trouble, TroubleCause, first_few

_SELF_EVIDENT = (TroubleCause.ADVERTISE, TroubleCause.CRASH, TroubleCause.OVERLOAD, TroubleCause.UNKNOWN)
"""A member's own responses show these causes, or they blame nothing, so they need no control."""
_SELF_EVIDENT_SYMPTOMS = (Symptom.OTHER_LISTENER, Symptom.ADDRESS_TAKEN)
_CAUSE_OF_THIS_MACHINE = {
    TroubleCause.DOWN: TroubleCause.ISOLATED,
    TroubleCause.KEY: TroubleCause.OWN_KEY,
    TroubleCause.UDP_THERE: TroubleCause.UDP_HERE,
}


class MemberFinding(NamedTuple):
    """A member, and the first test that it fails."""

    name: str
    address: Address
    result: Result
    has_control: bool  # Another member has passed the same test since the finding began.
    is_up: bool = True
    alike: tuple[str, ...] = ()  # Other members that came close to failing the same test.


class Blame(NamedTuple):
    """The troubles that follow from all findings."""

    of_this_machine: Trouble | None  # The first test that fails with all members.
    of_members: list[Trouble]
    is_cut_off: bool  # No member acknowledges this node's pings, so it cannot know which members have failed.
    excused: set[str]  # The members to which this machine has no route, and which may be running.


def assign_blame(findings: Sequence[MemberFinding], own_address: Address, twin: str) -> Blame:
    """Return the troubles that follow from `findings`. `twin` also advertises `own_address`."""
    unrouted = [finding for finding in findings if finding.result.symptom is Symptom.NO_ROUTE]
    own = [_missing_route(unrouted)] if unrouted else []
    is_cut_off = bool(unrouted) and own[0].cause is TroubleCause.ISOLATED
    of_members = []
    for test in TESTS:
        failing = [finding for finding in findings if finding.result.test is test and finding not in unrouted]
        # A member with a control has been failing since before the others began to, for a reason of its own.
        together = [
            finding
            for finding in failing
            if not finding.has_control and (test in TESTS_OF_THIS_NODE or _needs_control(finding.result))
        ]
        if _points_to_this_machine(test, together):
            own.append(_trouble_of_this_machine(together, own_address, twin if test in TESTS_OF_THIS_NODE else ""))
            is_cut_off = is_cut_off or test is Test.PING
            failing = [finding for finding in failing if finding not in together]
        of_members += [trouble_of_member(finding, own_address) for finding in failing]
    return Blame(own[0] if own else None, of_members, is_cut_off, {finding.name for finding in unrouted})


def _needs_control(result: Result) -> bool:
    return result.cause not in _SELF_EVIDENT and result.symptom not in _SELF_EVIDENT_SYMPTOMS


def _missing_route(unrouted: Sequence[MemberFinding]) -> Trouble:
    """Return the trouble of a machine that has no route to some members or, without a control, to any."""
    cause = TroubleCause.UNREACHABLE if any(finding.has_control for finding in unrouted) else TroubleCause.ISOLATED
    reason = wording.NO_ROUTE_TO.format(names=first_few(sorted(finding.name for finding in unrouted)))
    since = min(finding.result.since for finding in unrouted)
    return Trouble(cause, (), since, reason, wording.fill(wording.CHECK_ROUTE, unrouted[0].name, unrouted[0].address))


def _points_to_this_machine(test: Test, failing: Sequence[MemberFinding]) -> bool:
    """Return True if enough members fail `test` without a control to blame this machine."""
    if len(failing) != 1 or failing[0].alike:
        return bool(failing)
    # These findings are about this machine in the first place.
    return test in (Test.LISTED, Test.INCOMING_UDP) or failing[0].result.cause is TroubleCause.OWN_FIREWALL


def _trouble_of_this_machine(failing: Sequence[MemberFinding], own_address: Address, twin: str) -> Trouble:
    """Return one trouble for a test that fails with all members. It describes the most common way of failing."""
    causes = Counter(finding.result.cause for finding in failing)
    cause = max(
        causes, key=lambda cause: (cause is TroubleCause.ADVERTISE, cause is not TroubleCause.DOWN, causes[cause])
    )
    example = next(finding for finding in failing if finding.result.cause is cause)
    own_cause = _CAUSE_OF_THIS_MACHINE.get(cause, cause)
    names = sorted({*(finding.name for finding in failing), *example.alike})
    if cause is TroubleCause.OWN_FIREWALL:
        reason = example.result.observed.singular
    elif cause is TroubleCause.DOWN:
        reason = wording.ISOLATED
    else:
        reason = wording.FAILS_WITH_ALL[example.result.test].format(names=first_few(names))
        reason += f". {example.name}: {example.result.observed.singular}"
    if twin:
        own_cause = TroubleCause.ADVERTISE
        reason += wording.TWIN.format(twin=twin)
    template = wording.about_this_machine(example.result.test, own_cause, example.result.symptom)
    since = min(finding.result.since for finding in failing)
    return Trouble(own_cause, (), since, reason, wording.fill(template, example.name, example.address, own_address[1]))


def trouble_of_member(finding: MemberFinding, own_address: Address) -> Trouble:
    """Return the trouble of one member with a finding."""
    result = finding.result
    is_locked_out = result.cause is TroubleCause.KEY and not finding.is_up
    template = wording.READMIT if is_locked_out else wording.about_member(result.test, result.cause, result.symptom)
    if not finding.has_control and _needs_control(result):
        template = advise(wording.NO_CONTROL, *template)
    return wording.member_trouble(
        result.cause, (finding.name,), result.since, result.observed, template, finding.address, own_address[1]
    )
