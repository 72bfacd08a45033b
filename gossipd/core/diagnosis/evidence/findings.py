"""Selects the findings that still hold, and adds those that follow from signs of life without any test."""

from __future__ import annotations

from math import inf

from gossipd.core.addresses import Address, format_address
from gossipd.core.diagnosis.evidence.signs import SIGN_KEPT_S, Sign, Signs
from gossipd.core.diagnosis.paths.judge import explain_running, failed_ping
from gossipd.core.diagnosis.paths.messages import Hint
from gossipd.core.diagnosis.paths.path import Path, Result, Symptom, Test
from gossipd.core.diagnosis.paths.tester import Tester
from gossipd.core.diagnosis.rules import wording
from gossipd.core.diagnosis.rules.blame import MemberFinding
from gossipd.core.failures import FailureKind
from gossipd.core.serf.members.roster import Roster
from gossipd.core.swim.causes import Cause
from gossipd.core.swim.memberlist import Memberlist
from gossipd.core.swim.table import Member
from gossipd.model.health.troubles import Trouble, TroubleCause, traits_of

FINDING_KEPT_INTERVALS = 90
"""A finding expires this many probe intervals after it was last observed, plus the time for two rounds of probes."""
RETURN_S = 0.5
"""A failed member that sends to this node is listed as alive within this time, unless something prevents that."""
SAME_ADDRESS_KEPT_S = 600.0
"""A node that tried to join with this node's address is reported for this long. Its packets cannot arrive here."""
REPORT_FRESH_S = 15.0
"""What a report says about a third node counts for this long, both before it is sent and after it has arrived."""
UNREACHED_MAX = 3

_CAUSES_OF_PAIRS = (TroubleCause.KEY, TroubleCause.REJECTED, TroubleCause.UDP_HERE, TroubleCause.UDP_THERE)
_ENDED_BY_ANY_SIGN = (TroubleCause.CRASH, TroubleCause.DOWN, TroubleCause.OVERLOAD, TroubleCause.UNKNOWN)


class Findings:
    """The current findings about members, and about nodes that could not become members."""

    def __init__(self, memberlist: Memberlist, roster: Roster, tester: Tester, signs: Signs) -> None:
        self._memberlist = memberlist
        self._roster = roster
        self._tester = tester
        self._signs = signs
        self._seen_running: dict[str, float] = {}  # When each member was last seen to run while listed as failed.
        self._explained_at: dict[str, float] = {}  # When each member last had a finding.

    def note_timely_ack(self, name: str, now: float) -> None:
        """Record that a member acknowledged a probe directly and in time."""
        self._seen_running.pop(name, None)
        self._tester.note_timely_ack(name, now)

    def note_probe_from_failed(self, name: str, now: float) -> None:
        """Record that a member probes this node although it is listed as failed."""
        self._seen_running[name] = now

    def _was_seen_running(self, name: str) -> bool:
        """Return True if the member has recently run while listed as failed, and has acknowledged no ping since."""
        path = self._tester.paths.get(name)
        return name in self._seen_running and not (path and path.pings.passed_since(self._seen_running[name]))

    def note_lost_ping(self, name: str, now: float) -> None:
        """Record that a probe's direct ping was lost, which confirms a finding of the same kind."""
        path = self._tester.paths.get(name)
        if path is not None and path.finding is not None and path.finding.test is Test.PING:
            self._tester.confirm(path, now)

    def refresh(self, now: float) -> list[str]:
        """Drop what has expired, and return the names that hints should suggest for testing."""
        for name, path in list(self._tester.paths.items()):
            if path.finding is not None and not self._holds(path, path.finding, now):
                path.finding = None
            if path.finding is None and now > path.touched + self._kept_s():
                self._tester.drop_path(name)
        self._seen_running = {name: at for name, at in self._seen_running.items() if now < at + SIGN_KEPT_S}
        self._explained_at = {name: at for name, at in self._explained_at.items() if now < at + SIGN_KEPT_S}
        names = []
        for found in self.of_members(now):
            if found.result.cause in _ENDED_BY_ANY_SIGN:
                continue
            self._explained_at[found.name] = now
            self._memberlist.states.probe_history.outages.pop(found.name, None)
            # An unasked round has too few pings for a control of loss.
            if found.has_control or (found.result.test is Test.LOSS and not found.alike):
                names.append(found.name)
            if not found.has_control or found.result.test is Test.PING:
                names.append(self._memberlist.config.name)
        return names

    def _kept_s(self) -> float:
        interval_s = max(1.0, self._memberlist.config.probe_interval_s)
        return (FINDING_KEPT_INTERVALS + 2 * self._memberlist.up_count()) * interval_s

    def _holds(self, path: Path, finding: Result, now: float) -> bool:
        """Return False if a finding has expired, or if later events have overtaken it."""
        member = self._roster.table.get(path.name)
        if now > path.confirmed_at + self._kept_s():
            return False
        if member is None:
            return path.name in self._memberlist.claim_verifier.unanswered
        if member.address != path.address or (not member.is_up and path.name not in self._roster.departures.failed):
            return False
        if finding.test is not Test.PING:
            return member.is_up
        if finding.cause in _ENDED_BY_ANY_SIGN and self._signs.latest(path.name, path.address).at > path.confirmed_at:
            return False
        # A member that has failed or returned since then may have done so for another reason.
        is_still_listed_so = member.since <= path.confirmed_at
        return is_still_listed_so and not path.pings.passed_since(finding.since)

    # Members with findings

    def of_members(self, now: float) -> list[MemberFinding]:
        """Return the members with a finding, apart from failed members whose cause of death says it all."""
        findings = []
        for name, path in self._tester.paths.items():
            member = self._roster.table.get(name)
            finding = self.finding_of(name, now)
            if member is None or not member.is_up or finding is None:
                continue
            if traits_of(finding.cause).may_be_gone and self._was_seen_running(name):
                finding = self._running(member, self._signs.latest(name, member.address), finding.since)
            if (
                not path.has_control
                and self._tester.has_control(name, finding)
                and finding.cause not in _ENDED_BY_ANY_SIGN
            ):
                continue  # The fault may have been on this machine and have ended, so it must be observed again.
            paths = self._tester.paths.values() if finding.test is Test.LOSS else ()
            alike = tuple(other.name for other in paths if other.finding is None and other.lossy_at >= finding.since)
            findings.append(MemberFinding(name, path.address, finding, path.has_control, alike=alike))
        for member in self._roster.failed_members():
            if finding := self._finding_of_failed(member, now):
                has_control = self._tester.has_control(member.name, finding)
                findings.append(MemberFinding(member.name, member.address, finding, has_control, is_up=False))
        return [self._with_shared_address(found) for found in findings]

    def finding_of(self, name: str, now: float) -> Result | None:
        path = self._tester.paths.get(name)
        return path.finding if path and path.finding and self._holds(path, path.finding, now) else None

    def _finding_of_failed(self, member: Member, now: float) -> Result | None:
        """Return what a test or a sign of life shows about a failed member, beyond its cause of death."""
        tested = self.finding_of(member.name, now)
        if tested is not None and tested.cause is TroubleCause.UNKNOWN:
            tested = None
        if tested is not None and tested.symptom is Symptom.OTHER_LISTENER and self._has_successor(member):
            tested = None  # The listener is known, so only a sign of life has anything to add.
        since = min(member.changed, tested.since) if tested else member.changed
        if tested is not None and not traits_of(tested.cause).may_be_gone:
            return tested._replace(since=since)
        sign = self._signs.latest(member.name, member.address)
        if sign.at > max(member.changed, now - SIGN_KEPT_S) and member.cause is not Cause.OVERLOADED:
            if now >= sign.at + RETURN_S:
                self._seen_running[member.name] = sign.at
            return self._running(member, sign, since)
        if self._was_seen_running(member.name) or self._is_elsewhere(member.address, sign):
            return self._running(member, sign, since)
        has_other_cause = member.cause not in (Cause.PORT_REFUSED, Cause.STOPPED, Cause.KEY_MISMATCH)
        if tested is not None and tested.cause is TroubleCause.CRASH and has_other_cause:
            symptom = Symptom.REFUSED_AFTER_SILENCE if member.cause is Cause.NO_RESPONSE else None
            return tested._replace(since=since, symptom=symptom)
        was_reachable = member.cause in (Cause.PORT_REFUSED, Cause.STOPPED, Cause.OVERLOADED)
        if tested is not None and tested.cause is TroubleCause.DOWN and was_reachable:
            reason = wording.EXPLANATIONS[Cause.NO_RESPONSE][1]
            return tested._replace(since=since, observed=reason)  # Its machine has fallen silent since.
        return None

    def _has_successor(self, member: Member) -> bool:
        return bool(self._signs.other_member_at(member.name, member.address))

    def _is_elsewhere(self, address: Address, sign: Sign) -> bool:
        """Return True if a node advertises an address of this machine, but has sent from another host."""
        return self._signs.leads_back(address) and sign.host not in ("", address[0])

    def twin(self) -> str:
        """Return the name of another node that has advertised this node's address, or "" if none has."""
        local = self._memberlist.local
        candidates = self._memberlist.claim_verifier.unanswered.items()
        names = (name for name, (address, _) in candidates if address == local.address)
        return self._signs.other_member_at(local.name, local.address) or next(names, "")

    def _running(self, member: Member, sign: Sign, since: float) -> Result:
        path = self._tester.paths.get(member.name)
        failure = path.connections.all[-1].failure if path and path.connections.all else None
        finding = explain_running(member.address, sign, failure)
        if finding.cause is TroubleCause.UNREACHABLE and failure and failure.kind is FailureKind.READ_TIMEOUT:
            finding = failed_ping(TroubleCause.OVERLOAD, wording.OVERLOADED)
        return finding._replace(since=since)

    def _with_shared_address(self, found: MemberFinding) -> MemberFinding:
        """Add to the finding of a member that does not respond that another member has its address, if that is so."""
        finding = found.result
        if finding.test is not Test.PING:
            return found
        other = self._signs.other_member_at(found.name, found.address)
        if self._signs.leads_back(found.address):
            remark = wording.ADDRESS_OF_THIS_MACHINE
        elif other:
            remark = wording.ADDRESS_OF_OTHER.format(other=other)
        else:
            return found
        sign = self._signs.by_name(found.name)
        if self._is_elsewhere(found.address, sign):
            finding = explain_running(found.address, sign)._replace(since=finding.since)
        elif finding.cause is TroubleCause.UNREACHABLE and finding.symptom in (None, Symptom.OTHER_LISTENER):
            finding = finding._replace(symptom=Symptom.ADDRESS_TAKEN)
        return found._replace(result=finding._replace(observed=finding.observed + remark))

    # Nodes that could not become members

    def newcomers(self, now: float) -> list[MemberFinding]:
        """Return the nodes that were not admitted because they acknowledged no ping, but are running."""
        findings = []
        for name, (address, failed_at) in self._memberlist.claim_verifier.unanswered.items():
            sign = self._signs.by_name(name)
            is_running = sign.at > max(failed_at, now - SIGN_KEPT_S)
            is_twin = self._is_elsewhere(address, sign) and now < sign.at + SAME_ADDRESS_KEPT_S
            if name in self._roster.table or not (is_running or is_twin):
                continue
            finding = self.finding_of(name, now)
            if finding is None or finding.test is not Test.PING or finding.cause in _ENDED_BY_ANY_SIGN:
                finding = explain_running(address, sign)._replace(since=failed_at)
            found = self._with_shared_address(
                MemberFinding(name, address, finding, self._tester.has_control(name, finding))
            )
            observed = wording.CANNOT_JOIN + found.result.observed
            findings.append(found._replace(result=found.result._replace(observed=observed)))
        return findings

    def testable_newcomers(self, now: float) -> dict[str, Address]:
        """Return the addresses of the newcomers that send from the host that they advertise. No other is dialled."""
        return {
            found.name: found.address
            for found in self.newcomers(now)
            if self._signs.by_name(found.name).host == found.address[0]
        }

    # Faults between two other members

    def unreached(self, now: float) -> tuple[Hint, ...]:
        """Return the members that are up but do not acknowledge this node's pings, although others do."""
        hints = []
        for name, path in self._tester.paths.items():
            finding = self.finding_of(name, now) if now < path.confirmed_at + REPORT_FRESH_S else None
            if finding is None or finding.test is not Test.PING or finding.cause in _ENDED_BY_ANY_SIGN:
                continue
            if self._roster.is_active(name) and self._tester.has_control(name, finding):
                hints.append(Hint(name, finding.cause, lasted_s=now - finding.since))
        return tuple(hints[:UNREACHED_MAX])

    def between_others(self, now: float) -> list[Trouble]:
        """Return a trouble for each pair of members that respond to this node, but one of which misses the other.

        A pair is left out if this node has recently had a finding about either, because the report may be outdated.
        """
        pairs: dict[tuple[str, ...], Trouble] = {}
        for name, path in self._tester.paths.items():
            if path.report is None or now >= path.report_at + REPORT_FRESH_S:
                continue
            for hint in path.report.unreached[:UNREACHED_MAX]:
                pair = tuple(sorted({name, hint.name}))
                if hint.cause is None or len(pair) < 2 or not all(self._responds(one, path.report_at) for one in pair):
                    continue
                where = format_address(self._tester.paths[hint.name].address)
                reason = wording.BETWEEN_OTHERS.format(observer=name, target=hint.name, where=where)
                advice = wording.about_pair(name, hint.name)
                cause = hint.cause if hint.cause in _CAUSES_OF_PAIRS else TroubleCause.UNREACHABLE
                pairs.setdefault(pair, Trouble(cause, pair, path.report_at - hint.lasted_s, reason, advice))
        return list(pairs.values())

    def _responds(self, name: str, at: float) -> bool:
        """Return True if the member acknowledged this node's pings around the time `at`, and has had no finding."""
        path = self._tester.paths.get(name)
        if path is None or path.finding is not None or name in self._explained_at:
            return False
        return path.passed_at.get(Test.PING, -inf) > at - REPORT_FRESH_S
