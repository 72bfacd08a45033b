"""Knows whether the last run of a `trouble` handler has failed. That is a verdict, so that another member reports it.

A machine that has lost its network fails to send alerts too, although its path is intact. A failure while this node
misses half of the cluster therefore stays on the machine, and lasts only while the message waits. Unless the others
have missed this node too, a test then decides.

After an outage of the mail system, one member delivers the alert, and the others have nothing left to send. They test
their paths by themselves, because only a delivery shows that a member has no fault of its own as well.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from math import inf

from gossipd.core.alerting.incidents import Incident
from gossipd.core.alerting.topics import CONTACT
from gossipd.core.plug_ins.failures import Failure
from gossipd.core.serf.tags import has_once_tag
from gossipd.core.verdicts.table import Verdict, subject_of
from gossipd.daemon.engine import Engine
from gossipd.daemon.health.faults import Fault
from gossipd.model.health.alert_paths import AlertPath
from gossipd.model.health.checks import ALERTS, CheckState
from gossipd.model.health.troubles import Trouble

RETEST_MIN_S = 120.0  # The pause before a test. It doubles with each further one.
RETEST_MAX_S = 3600.0
HEAD_START_S = 15.0  # One member tests this much earlier, so that the others need no full test.


class PathState:
    def __init__(self, engine: Engine, key: str) -> None:
        self._engine = engine
        self._verdicts = engine.verdicts
        self._subject = ALERTS + key
        self._doubtful_failure = False
        self._has_failed_test = False
        self._retest_at = inf
        self._retest_s = RETEST_MIN_S

    @property
    def has_failed(self) -> bool:
        return self._doubtful_failure or bool(self._verdicts.of(self._subject))

    def is_cause_of(self, trouble: Trouble) -> bool:
        """Return True if a trouble is the failure of this path on this machine."""
        return not trouble.members and self._subject in map(subject_of, trouble.subjects)

    def move(self, key: str) -> None:
        """Follow an edit of the handler, which is no proof of a repair."""
        failures = self._verdicts.of(self._subject)
        if ALERTS + key != self._subject:
            self._verdicts.remove(self._subject)
            self._subject = ALERTS + key
            self._verdicts.replace(self._subject, failures)

    def needs_test(self, now: float) -> bool:
        """Return True if a failed path should be tested now. This is called while no message waits."""
        if self._retest_at == inf and self._verdicts.of(self._subject):
            is_first = all(self._engine.node.name <= one.member for one in self._known_verdicts())
            self._retest_at = now + self._retest_s + (0 if is_first else HEAD_START_S)
        if now < self._retest_at:
            return False
        self._retest_at = inf
        self._retest_s = min(2 * self._retest_s, RETEST_MAX_S)
        return True

    def needs_full_test(self) -> bool:
        """Return False if a test may consist of an all-clear alone, which leaves no incident open.

        A script may ignore that, or reject its unknown ID. So it is tried once, after another member's recovery.
        """
        ends = (one.member for one in self._known_verdicts() if one.state is CheckState.OK)
        return self._has_failed_test or all(name == self._engine.node.name for name in ends)

    def _known_verdicts(self) -> list[Verdict]:
        return [one for one in self._engine.node.verdicts if one.subject == self._subject]

    def note_success(self) -> None:
        self._has_failed_test = False
        self._retest_at = inf
        self._retest_s = RETEST_MIN_S
        self.excuse()
        self._verdicts.replace(self._subject, [])

    def note_failure(self, fault: Fault, is_test: bool) -> None:
        self._has_failed_test |= is_test
        node = self._engine.node
        is_cut_off = node.isolated_since is not None or 2 * len(node.failed()) >= node.member_count()
        if is_cut_off and not is_test and not self._verdicts.of(self._subject):
            self._doubtful_failure = True
            self._engine.faults.report(self, replace(fault, subject=self._subject, is_shared=False))
        else:
            self.excuse()
            self._verdicts.replace(self._subject, [Failure("failed", CheckState.WARNING, fault.reason)], fault.advice)

    def note_idle(self, incidents: Iterable[Incident], now: float) -> None:
        """Note that no message waits. The open `incidents` show whether the others have missed this node."""
        if not self._doubtful_failure:
            return
        topics = (fact.topic for incident in incidents for fact in incident.facts)
        if not any(one.member == self._engine.node.name and one.aspect in CONTACT for one in topics):
            self._retest_at = now + self._retest_s
        self.excuse()

    def excuse(self) -> None:
        """End a failure that may have been due to the network."""
        self._doubtful_failure = False
        self._engine.faults.clear(self)

    def among(self, once: str) -> AlertPath:
        """Return which of the live members that can run the handler are known to fail."""
        node = self._engine.node
        live = (one for one in node.members() if once and one.status == "alive" and has_once_tag(one.meta, once))
        names = {node.name, *(one.name for one in live)}
        broken = names.intersection(one.member for one in self._known_verdicts() if one.is_failing)
        if self._doubtful_failure:  # Nothing shows whether the others can do better.
            return AlertPath(once, [], sorted({node.name, *broken}))
        return AlertPath(once, sorted(names - broken), sorted(broken))
