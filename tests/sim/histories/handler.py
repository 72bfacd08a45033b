"""A handler for all user events, which follows the daemon's `UserRuns` in simulated time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from gossipd.core.events import UserEvent
from gossipd.core.serf.events.handler_runs import REJOIN_WAIT_S
from tests.sim.histories.model import Machine
from tests.sim.histories.process import Process
from tests.sim.world import World

DIGEST = "0" * 16


class Handler:
    """Runs one script at a time, and passes its event to `on_start`."""

    def __init__(self, world: World, machine: Machine, process: Process, on_start: Callable[[UserEvent], None]) -> None:
        self._world, self._machine, self._process, self._on_start = world, machine, process, on_start
        self._runs = process.node.serf.handler_runs
        self._queue = deque(run for run, has_started in self._runs.unfinished().items() if not has_started)
        self._running = [run for run in self._runs.unfinished() if run not in self._queue]
        self._free_at = self._started_at = world.now

    def add(self, event: UserEvent) -> None:
        self._queue.append(self._runs.add(event, DIGEST))
        # As in the daemon, all events of one step are queued before the first script starts.
        self._world.at(self._world.now, self.advance)

    def advance(self) -> None:
        world, node = self._world, self._process.node
        while world.now >= self._free_at and self._process.is_running:
            while self._running:
                self._runs.remove(self._running.pop())
            awaits_cluster = not node.serf.events.has_found_cluster and world.now < self._started_at + REJOIN_WAIT_S
            if not self._queue or (self._queue[0].event.is_replay and awaits_cluster):
                return
            run = self._queue.popleft()
            self._running.append(run)
            self._runs.set_started(run, True)
            is_saved = self._process.save()
            if self._runs.may_start(run, is_saved):
                if not is_saved:
                    world.run_in_core(world.hosts[node.name], self._runs.send_mark)
                self._on_start(run.event)
                self._free_at = world.now + self._machine.script_s
