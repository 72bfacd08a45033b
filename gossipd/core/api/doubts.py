"""Decides which answers are in doubt. Their requests are held or get 503, so that clients keep what they knew.

A service is in doubt where DNS gives SERVFAIL, and so is any empty answer while the zones are uncertain. Two further
rules protect Traefik:

* It believes a short list. After a start, lists are therefore in doubt while they may lack a member or a service, and
  answers with labels until each first fetch has ended.
* A 503 for one service freezes all of its routes. The list of services therefore omits one that stays in doubt.
"""

from __future__ import annotations

from gossipd.core.api.directory import Directory
from gossipd.core.api.label_store import LabelStore
from gossipd.core.api.requests import ANY_STATE, LABELED_ROUTES, LOCAL_ROUTES, SERVICE_ROUTES, Route, Selection
from gossipd.core.dns.zones import Zones

UNCERTAIN = "this member is still looking for some of the others; try again, and if this lasts, run: gossipctl status"
FETCHING = "this member has just started, and is still fetching labels; try again"


class Doubts:
    """What the directory cannot vouch for, as of the last `review`."""

    def __init__(self, directory: Directory, labels: LabelStore, timeout_s: float, now: float) -> None:
        """`timeout_s` limits the wait after a start, and the time for which a service in doubt stays in the list."""
        self.is_uncertain = True
        self.awaits_labels = False
        self.is_brief = False  # Only a few members are awaited after the start, which ends within seconds.
        self._directory = directory
        self._labels = labels
        self._timeout_s = timeout_s
        self._start_ends_at = now + timeout_s
        self._awaits_members = self._awaits_services = True
        self._in_doubt_since: dict[str, float] = {}

    @property
    def state(self) -> object:
        """A value that changes whenever a doubt ends."""
        waits = self._awaits_members, self._awaits_services, self.awaits_labels
        return self.is_uncertain, self.is_brief, waits, self._in_doubt_since

    def review(self, zones: Zones, is_incomplete: bool, now: float) -> None:
        """Take over the doubts of the zones. The directory must be up to date."""
        self.is_uncertain = zones.is_uncertain
        is_starting = (self._awaits_members or self.awaits_labels) and now < self._start_ends_at
        self._awaits_members = is_starting and self._awaits_members and zones.is_uncertain
        self._awaits_services &= self._awaits_members and (is_incomplete or zones.awaits_a_service())
        self.is_brief = self._awaits_members and not is_incomplete
        self.awaits_labels = is_starting and bool(self._labels.untried)
        in_doubt = filter(zones.is_in_doubt, self._directory.by_service) if zones.is_uncertain else ()
        since = self._in_doubt_since = {service: self._in_doubt_since.get(service, now) for service in in_doubt}
        self._directory.omit(frozenset(service for service in since if now >= since[service] + self._timeout_s))

    def about(self, selection: Selection, is_empty: bool = False) -> str:
        """Return why a selection is in doubt, or ""."""
        if selection.route in LOCAL_ROUTES:
            return ""
        if selection.route in SERVICE_ROUTES:
            is_in_doubt = selection.name in self._in_doubt_since
        elif selection.route is Route.SERVICES or (selection.route, selection.name) == (Route.STATE, ANY_STATE):
            is_in_doubt = self._awaits_services  # Balancers read these, and must not wait for a member that has failed.
        else:
            is_in_doubt = self._awaits_members
        if is_in_doubt or (is_empty and self.is_uncertain):
            return UNCERTAIN
        return FETCHING if self.awaits_labels and selection.route in LABELED_ROUTES else ""
