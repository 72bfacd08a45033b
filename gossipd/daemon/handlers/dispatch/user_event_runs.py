"""Records the runs for user events in the snapshot. core/serf/handler_runs.py has the rules."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from hashlib import blake2b

import trio

from gossipd.base.text import to_bytes
from gossipd.config.handlers import Handler
from gossipd.core.events import UserEvent
from gossipd.core.serf.event_history import HandlerRun
from gossipd.core.serf.handler_runs import REJOIN_WAIT_S
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.executor import SaveSnapshot
from gossipd.daemon.handlers.dispatch.jobs import Job
from gossipd.daemon.handlers.launch.log_text import LOGGED_NAME_MAX, abbreviate, describe_run

# A replay does not run without a record, so it waits longer for a slow disk than other events do.
REPLAY_DISK_WAIT_S = 60.0

log = logging.getLogger("gossipd.handlers")


class UserRuns:
    """Passes the progress of each run to the core, and saves the snapshot before a script starts."""

    def __init__(self, engine: Engine, save_snapshot: SaveSnapshot) -> None:
        self._engine = engine
        self._runs = engine.node.host.handler_runs
        self._handlers: dict[HandlerRun, Handler] = {}  # Several handlers may have the same digest.
        self._save_snapshot = save_snapshot
        self._rejoin_deadline = trio.current_time() + REJOIN_WAIT_S

    def resume(self, handlers: Sequence[Handler]) -> Iterator[tuple[Handler, UserEvent]]:
        """Remove the runs of the previous daemon, and yield those that must be queued again."""
        for run, has_started in self._runs.unfinished().items():
            self._runs.remove(run)
            handler = next((one for one in handlers if _digest(one) == run.handler and one.matches(run.event)), None)
            script = f"script={abbreviate(handler.script)!r} " if handler else ""
            fields = f"{script}name={run.event.name[:LOGGED_NAME_MAX]!r} ltime={run.event.ltime}"
            if has_started:
                log.info("handler not run again because it had started before the restart %s", fields)
            elif handler is None:
                log.warning("waiting event dropped because its handler has been changed or removed %s", fields)
            else:
                log.info("handler queued again because it had not started before the restart %s", fields)
                yield handler, run.event

    def add(self, handler: Handler, event: UserEvent) -> HandlerRun:
        run = self._runs.add(event, _digest(handler))
        self._handlers[run] = handler
        return run

    def hand_over(self, edited: Mapping[Handler, Handler]) -> None:
        """Record the runs of each edited handler under its new form, which the next daemon will have."""
        for run, handler in self._handlers.items():
            if successor := edited.get(handler):
                self._handlers[run] = successor
                self._runs.set_handler(run, _digest(successor))

    def finish(self, run: HandlerRun) -> None:
        del self._handlers[run]
        self._runs.remove(run)

    def log_stop_summary(self) -> None:
        waiting = list(self._runs.unfinished().values()).count(False)
        if waiting and self._engine.node.keeps_members:
            log.info("skipped runs for user events follow if this node resumes from its snapshot count=%d", waiting)

    async def record_start(self, handler: Handler, run: HandlerRun, job: Job | None) -> bool:
        """Save that a run starts, and return False if it must be skipped. If this is cancelled, the run still waits.

        `job` is given for a `unique` handler.
        """
        node = self._engine.node
        if run.event.is_replay and node.keeps_members and node.may_have_cluster():
            with trio.move_on_at(self._rejoin_deadline):
                await self._engine.wait_until(lambda: node.host.has_found_cluster)
        if job and not await job.claim(run.event):
            log.info("once handler skipped because another member has run it %s", describe_run(handler, run.event))
            return False
        self._runs.set_started(run, True)
        try:
            is_saved = await (self._save_snapshot(REPLAY_DISK_WAIT_S) if run.event.is_replay else self._save_snapshot())
        except trio.Cancelled:
            self._runs.set_started(run, False)
            raise
        if not self._runs.may_start(run, is_saved):
            log.warning(
                "handler skipped because it may have run before the restart, as the snapshot could not be written %s",
                describe_run(handler, run.event),
            )
            if job:
                await job.note_error()
            return False
        if not is_saved:
            self._engine.run_in_core(self._runs.send_mark)
        return True


def _digest(handler: Handler) -> str:
    return blake2b(to_bytes(f"{handler.user}\0{handler.script}"), digest_size=8).hexdigest()
