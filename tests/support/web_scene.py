"""A large cluster for the page of `gossipctl web` that consists only of values, and so needs no daemon."""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy
from ipaddress import ip_address
from typing import Any

from gossipd.client.records import Job, Silence
from gossipd.ctl.commands.web.cluster import Cluster
from gossipd.ctl.commands.web.data import page_data
from gossipd.ctl.commands.web.history import History
from gossipd.ctl.commands.web.sources import Change
from tests.support.fleet import plan_machines
from tests.support.web_readings import LONG_AGO, NOW, change, member, reading, trouble

RESTART_COMMAND = "journalctl -eu gossipd; systemctl start gossipd"
_RESTART_ADVICE = [{"Text": "on that machine, run:", "Command": False}, {"Text": RESTART_COMMAND, "Command": True}]


class Scene:
    """The machines of a fleet, which a test may change. All times are in seconds after `at`, which is after NOW."""

    def __init__(self, count: int, at: float = 0.0) -> None:
        self.at = at
        self.members = {
            one.name: member(one.name, since=at + LONG_AGO, Addr=ip_address(one.host).packed, Tags=one.tags)
            for one in plan_machines(count, network=20)
        }
        self.troubles: list[dict[str, Any]] = []
        self.jobs: list[Job] = []
        self.silences: list[Silence] = []
        self.changes: list[Change] = []
        self._history: History | None = None

    def rack(self, rack: str = "r7") -> list[str]:
        """Return the names of the members in a rack, in natural order."""
        return [name for name, one in self.members.items() if one.tags.get("rack") == rack]

    def fail(self, names: Iterable[str], since: float = 0.0, cause: str = "down") -> None:
        """Let members fail, each with a trouble and an event in the journal."""
        details: dict[str, Any] = (
            {"reason": "gossipd is not running", "AdviceParts": _RESTART_ADVICE} if cause == "crash" else {}
        )
        for name in names:
            self._set_status(name, "failed", since)
            self.troubles.append(trouble(cause, name, since=self.at + since, **details))
            self.changes.append(change(self.at + since, "member-failed", name))

    def bring_back(self, names: Iterable[str]) -> None:
        """Let failed members return now. The journal does not have that yet."""
        for name in names:
            self._set_status(name, "alive", 0.0)
            self.troubles = [one for one in self.troubles if name not in one["Members"]]

    def _set_status(self, name: str, status: str, since: float) -> None:
        self.members[name].status = status
        self.members[name].since = NOW + self.at + since

    def data(self, since: str = "", live: bool = False) -> dict[str, Any]:
        """Return the page's data, as a server would that has also returned the earlier data."""
        earlier = self._history
        # The earlier reading must not change with the members.
        members = [copy(one) for one in self.members.values()]
        cluster = Cluster(reading(members, self.troubles, self.at), earlier.cluster if earlier else None)
        cluster.health.jobs = self.jobs
        cluster.health.silences = self.silences
        self._history = History(cluster, sorted(self.changes, key=lambda change: change.time), earlier)
        return page_data(self._history, since, live=live)
