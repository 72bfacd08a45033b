"""Logs when a trouble begins, changes its state or ends. Members with the same news share an entry."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

from gossipd.core.alerting.survey import SETTLE_S
from gossipd.core.node import Node
from gossipd.core.swim.table import ALIVE
from gossipd.daemon.log.fields import journal_fields
from gossipd.model.health.history import TROUBLE, TROUBLE_OVER
from gossipd.model.health.identity import Case, cases_of
from gossipd.model.health.troubles import THIS_MACHINE, Trouble, traits_of

CASES_MAX = 200  # Each case takes two fields of an entry, and journald drops one with more than 1,024.

log = logging.getLogger("gossipd.cluster")


class TroubleLog:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._present: dict[str, Case[Trouble]] = {}
        self._hidden: dict[str, Case[Trouble]] = {}  # These are no longer reported, but their ends are not known.

    def update(self, troubles: Iterable[Trouble], now: float) -> None:
        """Take these as all present troubles. Those that are logged elsewhere, such as failures, are left out."""
        before = self._present
        present = cases_of((one for one in troubles if traits_of(one.cause).is_logged), self._node.name)
        states = {key: case.trouble.state for key, case in before.items()}
        _log(TROUBLE, {key: case for key, case in present.items() if states.get(key) != case.trouble.state}, now)
        absent = {key: case for key, case in (self._hidden | before).items() if key not in present}
        _log(TROUBLE_OVER, {key: case for key, case in absent.items() if self._is_over(case, now)}, now)
        listed = ((key, case) for key, case in absent.items() if self._node.member(case.member))
        self._hidden = {key: case for key, case in listed if not self._is_over(case, now)}
        self._present = present

    def _is_over(self, case: Case[Trouble], now: float) -> bool:
        """Return True if the absence of a trouble shows its end. That needs a member which could have reported it."""
        traits = traits_of(case.trouble.cause)
        if not case.trouble.members or traits.may_be_gone or traits.outlasts_members:
            return True
        member = self._node.member(case.member)
        if member is None:
            return not traits.is_local_fault
        hints, cause = self._node.diagnosis.hints, case.trouble.cause
        if not case.trouble.verdicts and any(
            hints.may_lack(case.member, cause, one, now) for one in case.trouble.subjects
        ):
            return False
        return member.status == "alive" and member.state == ALIVE and now >= member.since + SETTLE_S


def _log(kind: str, cases: Mapping[str, Case[Trouble]], now: float) -> None:
    alike: dict[tuple[int, str], list[str]] = {}
    for key, case in cases.items():
        age = str(max(round(now - case.since), 0)) if kind == TROUBLE else ""
        alike.setdefault((id(case.trouble), age), []).append(key)
    for (_, age), keys in alike.items():
        trouble = cases[keys[0]].trouble
        for start in range(0, len(keys), CASES_MAX):
            ids = keys[start : start + CASES_MAX]
            names = [*dict.fromkeys(cases[key].member for key in ids if trouble.members)]
            more = {"GOSSIPD_STATE": trouble.state, "GOSSIPD_AGE": age}
            log.log(
                logging.WARNING if kind == TROUBLE else logging.INFO,
                "%s name=%s why=%r advice=%r",
                kind,
                ",".join(names) or "-",
                trouble.reason,
                trouble.advice,
                extra=journal_fields(names or [THIS_MACHINE], kind, trouble.reason, ids, **more),
            )
