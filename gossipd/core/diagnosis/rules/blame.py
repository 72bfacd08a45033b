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
from gossipd.core.diagnosis.paths.path import TESTS, TESTS_OF_THIS_NODE, Test, Verdict
from gossipd.core.diagnosis.rules import advice
from gossipd.model.troubles import Trouble, TroubleCause, first_few

_SELF_EVIDENT = (TroubleCause.ADVERTISE, TroubleCause.CRASH, TroubleCause.OVERLOAD, TroubleCause.UNKNOWN)
"""A member's own responses show these causes, or they blame nothing, so they need no control."""
_SUMMARIES = {
    Test.PING: "gets no ack from any member tested ({})",
    Test.LOSS: "loses packets with every member tested ({})",
    Test.DELAY: "gets late acks from every member tested ({})",
    Test.SIZE: "cannot exchange large packets with any member tested ({})",
    Test.TCP: "cannot connect to any member tested ({})",
    Test.LISTED: "is not listed as alive by any member tested ({})",
    Test.INCOMING_UDP: "is not reached at its advertised address by any member tested ({})",
    Test.INCOMING_TCP: "is not reached by TCP by any member tested ({})",
}
"""What it means for this machine that a test fails with all members."""
_CAUSE_OF_THIS_MACHINE = {
    TroubleCause.DOWN: TroubleCause.ISOLATED,
    TroubleCause.KEY: TroubleCause.OWN_KEY,
    TroubleCause.UDP_THERE: TroubleCause.UDP_HERE,
}


class Suspect(NamedTuple):
    """A member with a finding."""

    name: str
    address: Address
    finding: Verdict
    has_control: bool  # Another member has passed the same test since the finding began.
    is_up: bool = True
    alike: tuple[str, ...] = ()  # Other members that came close to failing the same test.


class Blame(NamedTuple):
    """The troubles that follow from all findings."""

    of_this_machine: Trouble | None  # The first test that fails with all members.
    of_members: list[Trouble]
    is_cut_off: bool  # No member acknowledges this node's pings, so it cannot know which members have failed.
    excused: set[str]  # The members to which this machine has no route, and which may be running.


def assign_blame(suspects: Sequence[Suspect], own_address: Address, twin: str) -> Blame:
    """Return the troubles that follow from the findings of `suspects`. `twin` also advertises `own_address`."""
    unrouted = [suspect for suspect in suspects if suspect.finding.lacks_route]
    own = [_missing_route(unrouted)] if unrouted else []
    is_cut_off = bool(unrouted) and own[0].cause is TroubleCause.ISOLATED
    of_members = []
    for test in TESTS:
        failing = [suspect for suspect in suspects if suspect.finding.test is test and suspect not in unrouted]
        # A member with a control has been failing since before the others began to, for a reason of its own.
        together = [
            suspect
            for suspect in failing
            if not suspect.has_control and (test in TESTS_OF_THIS_NODE or suspect.finding.cause not in _SELF_EVIDENT)
        ]
        if _points_to_this_machine(test, together):
            own.append(_trouble_of_this_machine(together, own_address, twin if test in TESTS_OF_THIS_NODE else ""))
            is_cut_off = is_cut_off or test is Test.PING
            failing = [suspect for suspect in failing if suspect not in together]
        of_members += [trouble_of_member(suspect, own_address) for suspect in failing]
    return Blame(own[0] if own else None, of_members, is_cut_off, {suspect.name for suspect in unrouted})


def _missing_route(unrouted: Sequence[Suspect]) -> Trouble:
    """Return the trouble of a machine that has no route to some members or, without a control, to any."""
    cause = TroubleCause.UNREACHABLE if any(suspect.has_control for suspect in unrouted) else TroubleCause.ISOLATED
    reason = f"has no route to {first_few(sorted(suspect.name for suspect in unrouted))}"
    since = min(suspect.finding.since for suspect in unrouted)
    return Trouble(cause, (), since, reason, advice.fill(advice.NO_ROUTE, unrouted[0].name, unrouted[0].address))


def _points_to_this_machine(test: Test, failing: Sequence[Suspect]) -> bool:
    """Return True if enough members fail `test` without a control to blame this machine."""
    if len(failing) != 1 or failing[0].alike:
        return bool(failing)
    # These findings are about this machine in the first place.
    return test in (Test.LISTED, Test.INCOMING_UDP) or failing[0].finding.cause is TroubleCause.OWN_FIREWALL


def _trouble_of_this_machine(failing: Sequence[Suspect], own_address: Address, twin: str) -> Trouble:
    """Return one trouble for a test that fails with all members. It describes the most common way of failing."""
    causes = Counter(suspect.finding.cause for suspect in failing)
    cause = max(
        causes, key=lambda cause: (cause is TroubleCause.ADVERTISE, cause is not TroubleCause.DOWN, causes[cause])
    )
    example = next(suspect for suspect in failing if suspect.finding.cause is cause)
    own_cause = _CAUSE_OF_THIS_MACHINE.get(cause, cause)
    names = sorted({*(suspect.name for suspect in failing), *example.alike})
    if cause is TroubleCause.OWN_FIREWALL:
        reason = example.finding.observed
    elif cause is TroubleCause.DOWN:
        reason = "no member responds"
    else:
        reason = _SUMMARIES[example.finding.test].format(first_few(names))
        reason += f". {example.name}: {example.finding.observed}"
    if twin:
        own_cause = TroubleCause.ADVERTISE
        reason += f"; {twin} advertises the same address as this machine"
    template = advice.about_this_machine(example.finding.test, own_cause, example.finding.advice)
    since = min(suspect.finding.since for suspect in failing)
    return Trouble(own_cause, (), since, reason, advice.fill(template, example.name, example.address, own_address[1]))


def trouble_of_member(suspect: Suspect, own_address: Address) -> Trouble:
    """Return the trouble of one member with a finding."""
    finding = suspect.finding
    is_locked_out = finding.cause is TroubleCause.KEY and not suspect.is_up
    template = advice.INVITE if is_locked_out else finding.advice or advice.about_member(finding.test, finding.cause)
    text = advice.fill(template, suspect.name, suspect.address, own_address[1])
    if not suspect.has_control and finding.cause not in _SELF_EVIDENT:
        text = f"no other member could be compared, so the fault may also be on this machine; {text}"
    return Trouble(finding.cause, (suspect.name,), finding.since, finding.observed, text)
