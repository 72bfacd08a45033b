"""Reports the certificates that the checks of services see, before they expire.

Renewal programs act when a third of the lifetime is left, or earlier. Half of that time is theirs for retries.
"""

from __future__ import annotations

from collections.abc import Sequence
from time import gmtime, strftime
from typing import NamedTuple

from gossipd.config.services import Service
from gossipd.core.plug_ins.failures import Failure
from gossipd.daemon.own_verdicts import OwnVerdicts
from gossipd.model.health.checks import CERTIFICATE, CheckReport, CheckState

WARNING_SHARE = 1 / 6  # of the lifetime
WARNING_MAX_S = 30 * 86400.0
CRITICAL_SHARE = 1 / 4  # of the time for the warning


class Validity(NamedTuple):
    """The lifetime of a certificate, in Unix seconds."""

    start: float
    end: float


def state_of(validity: Validity, warning_s: float, wall_time: float) -> CheckState:
    """Return the state of a certificate. If `warning_s` is 0, that follows its lifetime."""
    warning_s = warning_s or min(WARNING_SHARE * (validity.end - validity.start), WARNING_MAX_S)
    left_s = validity.end - wall_time
    if left_s > warning_s:
        return CheckState.OK
    return CheckState.WARNING if left_s > CRITICAL_SHARE * warning_s else CheckState.CRITICAL


class Certificates:
    """A service's instances on this machine count as one, with the certificate that expires first."""

    def __init__(self, verdicts: OwnVerdicts) -> None:
        self._reports: dict[str, CheckReport] = {}  # For each service that may have a verified certificate.
        self._verdicts = verdicts
        self._seen: dict[str, dict[Service, tuple[Validity, float]]] = {}  # With the time at which it was last seen.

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

    def note(self, service: Service, validity: Validity | None, wall_time: float) -> None:
        """Take the result of a check. If that has seen no certificate, the last one still counts."""
        name = CERTIFICATE + service.name
        seen = self._seen.get(name, {})
        if validity:
            seen[service] = validity, wall_time
        if not seen:
            return
        first = min(seen, key=lambda one: seen[one][0].end)
        validity, seen_at = seen[first]
        state = state_of(validity, first.expiry_warning_s, wall_time)
        date = strftime("%Y-%m-%d %H:%M UTC", gmtime(validity.end))
        text = f"it {'expires' if wall_time < validity.end else 'expired'} on {date}"
        self._reports[name] = CheckReport(name, state, text, seen_at, expires=validity.end)
        self._verdicts.replace(name, [] if state is CheckState.OK else [Failure("expiry", state, text)])
