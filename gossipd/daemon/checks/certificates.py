"""Reports the certificates that the checks of services see, before they expire.

Renewal programs act when a third of the lifetime is left, or earlier. Half of that time is theirs for retries.
"""

from __future__ import annotations

from collections.abc import Sequence
from time import gmtime, strftime
from typing import NamedTuple

from gossipd.base.text import printable
from gossipd.config.services import Service
from gossipd.core.plug_ins.failures import Failure
from gossipd.core.plug_ins.output import excerpt
from gossipd.daemon.own_verdicts import OwnVerdicts
from gossipd.model.health.checks import CERTIFICATE, RESULTS, CheckReport, CheckState

WARNING_SHARE = 1 / 6  # of the lifetime
AUTHORITY_SHARE = 1 / 12  # Caddy serves its intermediate of 7 days until about a seventh is left.
WARNING_MAX_S = 30 * 86400.0
CRITICAL_SHARE = 1 / 4  # of the time for the warning


class Validity(NamedTuple):
    """The lifetime of a certificate, in Unix seconds. A rejected chain has one without dates, which is critical."""

    start: float
    end: float
    authority: str = ""  # Its name, unless it is the server's own certificate.
    rejection: str = ""  # The error of the verification.


def state_of(validity: Validity, warning_s: float, wall_time: float) -> CheckState:
    """Return the state of a certificate. If `warning_s` is 0, or short for an authority, that follows its lifetime."""
    share = AUTHORITY_SHARE if validity.authority else WARNING_SHARE
    usual_s = min(share * (validity.end - validity.start), WARNING_MAX_S)
    warning_s = max(warning_s, usual_s) if validity.authority else warning_s or usual_s
    left_s = validity.end - wall_time
    if left_s > warning_s:
        return CheckState.OK
    return CheckState.WARNING if left_s > CRITICAL_SHARE * warning_s else CheckState.CRITICAL


def _describe(validity: Validity, wall_time: float) -> str:
    if validity.rejection:
        return f"its chain was rejected: {validity.rejection}"
    date = strftime("%Y-%m-%d %H:%M UTC", gmtime(validity.end))
    ending = f"{'expires' if wall_time < validity.end else 'expired'} on {date}"
    return f"its chain {ending}, with the authority {validity.authority}" if validity.authority else f"it {ending}"


class Certificates:
    """A service's instances on this machine count as one, with the most urgent certificate of their chains."""

    def __init__(self, verdicts: OwnVerdicts) -> None:
        self._reports: dict[str, CheckReport] = {}  # For each service that may have a verified certificate.
        self._verdicts = verdicts
        self._seen: dict[str, dict[Service, tuple[Sequence[Validity], float]]] = {}  # With the time of the check.

    def replace(self, services: Sequence[Service]) -> None:
        """Follow these services. One that is missing after a boot may return with the same certificate."""
        verified = [one for one in services if one.url and one.url.scheme == "https" and one.tls_verify]
        names = [CERTIFICATE + one.name for one in verified]
        names += (name for one in services if one.held and self._verdicts.of(name := CERTIFICATE + one.name))
        self._reports = {name: self._reports.get(name, CheckReport(name)) for name in names}
        self._seen = {
            name: {service: seen for service, seen in self._seen.get(name, {}).items() if service in verified}
            for name in names
        }
        for subject in self._verdicts.subjects():
            if subject.startswith(CERTIFICATE) and subject not in names:
                self._verdicts.remove(subject)

    def reports(self) -> list[CheckReport]:
        return [*self._reports.values()]

    def note(self, service: Service, chain: Sequence[Validity], wall_time: float) -> None:
        """Take the result of a check. If that has seen no chain, the last one still counts.

        A rejection continues a trouble but starts none, because it need not call for renewal, and the service is down.
        """
        name = CERTIFICATE + service.name
        seen = self._seen.get(name, {})
        may_end = bool(chain) and service in seen  # After a restart, the other instances get a turn first.
        if chain:
            seen[service] = chain, wall_time
        if not seen:
            return
        rated = [
            (state_of(validity, instance.expiry_warning_s, wall_time), validity, seen_at)
            for instance, (last_chain, seen_at) in seen.items()
            for validity in last_chain
        ]
        state, worst, seen_at = max(rated, key=lambda one: (RESULTS.index(one[0]), -one[1].end))
        text = excerpt(printable(_describe(worst, wall_time)))
        self._reports[name] = CheckReport(name, state, text, seen_at, expires=min(one.end for _, one, _ in rated))
        is_due = any(own_state is not CheckState.OK and not one.rejection for own_state, one, _ in rated)
        if state is not CheckState.OK and (is_due or self._verdicts.of(name)):
            self._verdicts.replace(name, [Failure("expiry", state, text)])
        elif may_end:
            self._verdicts.replace(name, [])
