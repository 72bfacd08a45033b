"""The daemon's health: the troubles that `gossipctl status` lists, and the line that `systemctl status` shows.

core/troubles.py diagnoses the cluster. This module adds the problems that only the daemon knows about.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from time import localtime, strftime

import trio

from gossipd.core.troubles import Trouble, TroubleCause
from gossipd.daemon.address_monitor import AddressMonitor
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.seeds import Seeds
from gossipd.daemon.log.member_events import log_troubles
from gossipd.daemon.settings import Settings
from gossipd.daemon.state.snapshot import SnapshotWriter

POLL_INTERVAL_S = 5.0  # The troubles are compared this often, to log those that began or ended.
NAMES_MAX = 3  # The status line names at most this many members, seeds or troubles.
SEEDS_ADVICE = "check join.seeds, and that gossipd runs on them with the same network.cluster and encryption.label"

# These troubles are logged already, as member events or by the code that notices them.
LOGGED_ELSEWHERE = (
    TroubleCause.CRASH,
    TroubleCause.DOWN,
    TroubleCause.SPLIT,
    TroubleCause.ISOLATED,
    TroubleCause.UNKNOWN,
    TroubleCause.SEEDS,
)
# Each of these troubles explains why no seed can be joined, so the seeds are not reported as well.
EXPLAIN_FAILING_SEEDS = (TroubleCause.OWN_KEY, TroubleCause.ISOLATED, TroubleCause.ADDRESS)


class Health:
    """Collects the troubles of the core and of the daemon's subsystems."""

    def __init__(
        self, engine: Engine, settings: Settings, seeds: Seeds, snapshot: SnapshotWriter, address: AddressMonitor
    ) -> None:
        self._engine = engine
        self._settings = settings
        self._seeds = seeds
        self._snapshot = snapshot
        self._address = address
        self._first_seen: dict[str, float] = {}  # By cause, for troubles whose source does not record their start.

    def troubles(self) -> list[Trouble]:
        """Return everything that is currently wrong with this machine or the cluster."""
        engine = self._engine
        now = engine.clock()
        troubles = self._local_troubles(now)
        with engine.guard:  # A bug in the diagnosis must not end the daemon.
            troubles += engine.node.troubles(engine.log.key_mismatches(now), now)
        is_explained = any(trouble.cause in EXPLAIN_FAILING_SEEDS for trouble in troubles)
        if engine.node.member_count() == 1 and not is_explained and (failing := self._seeds.failing()):
            troubles.append(
                Trouble(TroubleCause.SEEDS, (), now, f"alone, cannot join {_first_few(failing)}", SEEDS_ADVICE)
            )
        return self._with_start_times(troubles, now)

    def _local_troubles(self, now: float) -> list[Trouble]:
        """Return the troubles with this machine's disk, settings and network address."""
        troubles = []
        if self._snapshot.write_error:
            troubles.append(Trouble(TroubleCause.DISK, (), now, self._snapshot.write_error, "run: df -h"))
        if names := self._settings.needing_restart():
            reason = f"{', '.join(names)}: changed, but not in effect until a restart"
            troubles.append(Trouble(TroubleCause.RESTART, (), now, reason, "run: systemctl restart gossipd"))
        if self._address.waiting_for:
            reason = f"waiting for {self._address.waiting_for}"
            troubles.append(Trouble(TroubleCause.ADDRESS, (), now, reason, "run: ip addr"))
        return troubles

    def _with_start_times(self, troubles: list[Trouble], now: float) -> list[Trouble]:
        """Replace each `since` that equals `now`, which marks an unknown start, with when its cause was first seen."""
        self._first_seen = {
            trouble.cause: self._first_seen.get(trouble.cause, now) for trouble in troubles if trouble.since == now
        }
        return [
            replace(trouble, since=self._first_seen[trouble.cause]) if trouble.since == now else trouble
            for trouble in troubles
        ]

    async def log_changes(self) -> None:
        """Log each trouble when it begins and when it ends, until the daemon stops."""
        previous: list[Trouble] = []
        while not self._engine.life.end_requested.is_set():
            current = [trouble for trouble in self.troubles() if trouble.cause not in LOGGED_ELSEWHERE]
            log_troubles(previous, current)
            previous = current
            await trio.sleep(POLL_INTERVAL_S)

    def status_line(self) -> str:
        """Return a one-line summary of the cluster, its troubles, and what this node is waiting for."""
        if self._address.waiting_for:
            return f"waiting for {self._address.waiting_for}"
        node = self._engine.node
        members = node.member_count()
        failed = node.failed()
        is_alone = members == 1 + len(failed)
        text = "alone" if is_alone else f"{members} members"
        if not node.keyring:
            text += ", no encryption key"
        if failed:
            text += f", {len(failed)} failed"
        isolated_since = node.isolated_since
        if isolated_since is None:
            text += self._trouble_summary()
        else:
            clock_time = strftime("%H:%M:%S", localtime(self._engine.wall(isolated_since)))
            text = f"isolated, no member has responded since {clock_time}: {text}"
        if is_alone and (seeds := self._seeds.other_nodes()):
            text += f", waiting for {_first_few(seeds)}"
        return text

    def _trouble_summary(self) -> str:
        """Return the first few troubles for the status line, each after "; ". `status_line` appends the seeds."""
        troubles = [trouble for trouble in self.troubles() if trouble.cause != TroubleCause.SEEDS]
        parts = [
            f"{_first_few(trouble.members) or 'this machine'}: {trouble.reason}" for trouble in troubles[:NAMES_MAX]
        ]
        if len(troubles) > NAMES_MAX:
            parts.append(f"{len(troubles) - NAMES_MAX} more")
        return "".join(f"; {part}" for part in parts)


def _first_few(names: Sequence[str]) -> str:
    """Join the first NAMES_MAX names with commas, and say how many more there are."""
    text = ", ".join(names[:NAMES_MAX])
    return f"{text} and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else text
