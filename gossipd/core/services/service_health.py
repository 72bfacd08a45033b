"""Decides from the results of its checks whether a service is up.

Each change costs a broadcast, and an event on every member, so the state changes less often than the results do:

* A stopped unit counts immediately, and other failures after `fall` of them in a row. If `fall` is 0, a refused
  connection counts immediately too, and any other failure if a second check, CONFIRM_S later, fails as well.
* The service is held down until `rise` checks in a row have passed. If it has failed within CALM_S of its previous
  return, it must also keep passing for HOLD_MIN_S, and twice as long after each further such failure, up to HOLD_MAX_S.
* While the service stays down, it keeps its reason until no check has given that for REASON_INTERVAL_S. Connections to
  a host that is off time out and fail in turn, so one of these two reasons replaces the other only after UNREACHABLE_S
  and UNREACHABLE_CHECKS.

A service that flaps therefore causes about six changes a minute at worst.
"""

from __future__ import annotations

from math import inf

from gossipd.model.services.tags import FLAPPING, NETWORK, REFUSED, RISING, STARTING, STOPPED, TIMEOUT

CONFIRM_S = 0.1
CALM_S = 120.0
HOLD_MIN_S = 2.0
HOLD_MAX_S = 30.0
REASON_INTERVAL_S = 10.0
UNREACHABLE_S = 60.0
UNREACHABLE_CHECKS = 5  # With a long interval, every single check outlasts UNREACHABLE_S.

_UNREACHABLE = frozenset([TIMEOUT, NETWORK])


class ServiceHealth:
    """The state of one service of this machine. A reason of "" means up, or that a check has passed."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        self.recheck_at = inf  # A check at this time could change the state, so it should not wait for its interval.
        self.held_for = ""  # This is RISING or FLAPPING if the service is down although its last check has passed.
        self.streak = 0  # This many results in a row have contradicted the state.
        self._changed_at = -inf
        self._confirmed_at = -inf  # A check last gave `reason` at this time,
        self._other_results = 0  # and this many have given other reasons since.
        self._passing_since = inf
        self._hold_s = 0.0
        self._has_failed_before = False

    def record(self, reason: str, now: float, *, fall: int = 0, rise: int = 1) -> None:
        """Take the result of a check into account."""
        self.recheck_at = inf
        self.held_for = ""
        self.streak = 0 if bool(reason) == bool(self.reason) else self.streak + 1
        if reason:
            self._record_failure(reason, now, fall)
        else:
            self._record_pass(now, rise)

    def forget_failures(self) -> None:
        """End the hold-down, because the administrator has stopped the service on purpose."""
        self._hold_s = 0.0
        self._has_failed_before = False

    def _record_pass(self, now: float, rise: int) -> None:
        self._passing_since = min(self._passing_since, now)
        if self.reason and self.streak < rise:
            self._hold(RISING, now)
        elif self.reason and now < self._passing_since + self._hold_s:
            self.recheck_at = self._passing_since + self._hold_s
            self._hold(FLAPPING, now)
        else:
            self.streak = 0
            self._change("", now)

    def _hold(self, reason: str, now: float) -> None:
        self.held_for = reason
        self._change_reason(reason, now)

    def _record_failure(self, reason: str, now: float, fall: int) -> None:
        failures_needed = fall or (1 if reason == REFUSED else 2)
        self._passing_since = inf
        if self.reason:
            self._change_reason(reason, now)
        elif reason == STOPPED or self.streak >= failures_needed:
            self.streak = 0
            is_flapping = self._has_failed_before and now < self._changed_at + CALM_S
            self._hold_s = min(max(2 * self._hold_s, HOLD_MIN_S), HOLD_MAX_S) if is_flapping else 0.0
            self._has_failed_before = True
            self._change(reason, now)
        elif not fall:
            self.recheck_at = now + CONFIRM_S

    def _change_reason(self, reason: str, now: float) -> None:
        """Confirm the reason of a service that is down, or replace it if it is out of date."""
        self._other_results += 1
        if self.reason in (reason, STARTING) or self._gives_way_to(reason, now):
            self._change(reason, now)

    def _gives_way_to(self, reason: str, now: float) -> bool:
        if {reason, self.reason} == _UNREACHABLE:
            return now >= self._confirmed_at + UNREACHABLE_S and self._other_results >= UNREACHABLE_CHECKS
        return now >= self._confirmed_at + REASON_INTERVAL_S

    def _change(self, reason: str, now: float) -> None:
        self._confirmed_at = now
        self._other_results = 0
        if reason != self.reason:
            self.reason = reason
            self._changed_at = now
