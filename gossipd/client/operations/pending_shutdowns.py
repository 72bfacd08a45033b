"""Decides which of the shutdowns that members report hold up a rolling run.

A member with a shutdown ahead is not ready, because it could be down together with the next batch. It is ready again
when it has rebooted, or when the shutdown is cancelled. There are two exceptions:

* A shutdown that was scheduled before the member's batch began, as by automatic updates for the night, counts only
  when it is near. One that the script has scheduled always counts.
* If the daemon's own node comes last, no batch depends on it, and its shutdown would end the wait for it.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from time import time

from gossipd.client.operations.query_progress import Observer, Obstacle, Unready
from gossipd.client.operations.targets import REBOOT_S
from gossipd.model.members.shutdowns import Shutdown, ShutdownState


class PendingShutdowns:
    """Remembers what the members have reported before their batches.

    `last_own_name` is the name of the daemon's own node if that is in the last batch. `ahead` has the members whose
    latest report was of a shutdown, even of one that holds nothing up.
    """

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._earlier: dict[str, Shutdown] = {}
        self._unknown: set[str] = set()
        self._has_reported_own = False
        self.last_own_name: str | None = None
        self.ahead: set[str] = set()

    def unready(self, reports: Mapping[str, Shutdown | None], to_come: Set[str]) -> list[Unready]:
        """Return the members whose reports hold up the run. The batches of those `to_come` have not begun."""
        if unknown := sorted(name for name, report in reports.items() if report is None and name not in self._unknown):
            self._unknown.update(unknown)
            self._observer.on_shutdowns_unknown(unknown)
        unready = []
        for name, report in sorted(reports.items()):
            if report is None or report.state is ShutdownState.NONE:
                self.ahead.discard(name)
                continue
            self.ahead.add(name)
            if name in to_come:
                self._earlier[name] = report
            if report == self._earlier.get(name) and report.due > time() + REBOOT_S:
                continue
            if to_come or name != self.last_own_name:
                unready.append(Unready(name, Obstacle.SHUTDOWN, shutdown=report))
            elif not self._has_reported_own:
                self._has_reported_own = True
                self._observer.on_own_shutdown(name, report)
        return unready
