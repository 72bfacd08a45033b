"""Runs the `trouble` handlers. core/alerting/ decides when, and wording.py words what they get."""

from __future__ import annotations

import logging
import os
import zlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import trio

from gossipd.base.text import printable, to_bytes
from gossipd.config.handlers import Handler
from gossipd.core.alerting.alerter import Alerter
from gossipd.core.alerting.outbox import ID_BYTES
from gossipd.core.alerting.reports import AlertReport
from gossipd.core.commands import CheckPaths
from gossipd.core.effects import Effect
from gossipd.core.events import TROUBLE, TroubleEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.alerts.path import PathState
from gossipd.daemon.handlers.alerts.tags import with_shared_tags
from gossipd.daemon.handlers.alerts.wording import trial_events, trouble_event
from gossipd.daemon.handlers.dispatch.edits import Succession, successors
from gossipd.daemon.handlers.dispatch.executor import Executor
from gossipd.daemon.handlers.dispatch.handler_notes import Note
from gossipd.daemon.handlers.launch.log_text import output_tail
from gossipd.daemon.handlers.launch.process import ProcessResult, not_run
from gossipd.daemon.health.faults import Fault
from gossipd.daemon.state.record_file import RecordFile
from gossipd.daemon.tasks import Tasks, open_tasks
from gossipd.model.health import history
from gossipd.model.health.advice import advise, command
from gossipd.model.health.alert_paths import AlertPath
from gossipd.model.health.checks import ALERTS
from gossipd.model.health.troubles import Trouble

STEP_MIN_S = 0.02  # The pause between two steps, so that a bug cannot make the loop spin.
ERROR_CHARACTERS_MAX = 300  # `status` shows this much of the end of a failed script's output.

log = logging.getLogger("gossipd.handlers")


class AlertSources(NamedTuple):
    """What alerters need from the rest of the daemon."""

    troubles: Callable[[], Sequence[Trouble]]
    snapshot_path: str  # The ledgers are stored next to it, unless it is "".


def trouble_handlers(handlers: Sequence[Handler]) -> dict[str, Handler]:
    """Return the `trouble` handlers by key: the `once` name or a checksum of the script, and a count of equal ones."""
    counts: Counter[str] = Counter()
    by_key = {}
    for handler in handlers:
        if (TROUBLE, "") in handler.filters:
            name = handler.once or f"{zlib.crc32(to_bytes(handler.script)):08x}"
            counts[name] += 1
            by_key[f"{name}-{counts[name]}"] = handler
    return by_key


class Alerters:
    """Keeps a channel for each `trouble` handler, which survives an edit of the handler."""

    def __init__(self, engine: Engine, executor: Executor, sources: AlertSources, tasks: Tasks) -> None:
        self._engine = engine
        self._executor = executor
        self._sources = sources
        self._tasks = tasks
        self._channels: dict[str, _Channel] = {}

    def replace(self, handlers: Sequence[Handler], stored: Sequence[Note] = ()) -> None:
        """Use these handlers. At the start, `stored` has those of the previous daemon, whose ledgers they take over."""
        wanted = trouble_handlers(handlers)
        former_keys = _former_keys(stored, wanted)
        former = [self._channels.pop(key) for key in [*self._channels] if key not in wanted]
        added = {handler: key for key, handler in wanted.items() if key not in self._channels}
        edited = successors([channel.handler for channel in former], added)
        for channel in former:
            if successor := edited.pop(channel.handler, None):
                self._channels[added[successor]] = channel
                channel.move(added[successor])
            else:
                channel.stop()
        for key, handler in wanted.items():
            if key not in self._channels:
                path = self._sources.snapshot_path
                self._channels[key] = _Channel(
                    self._engine, key, former_keys.get(handler, key), handler, self._executor, self._troubles_for, path
                )
                self._tasks.start_loop(self._channels[key].run)
            self._channels[key].configure(handler)
        for subject in self._engine.verdicts.subjects():
            if subject.startswith(ALERTS) and subject.removeprefix(ALERTS) not in wanted:
                self._engine.verdicts.remove(subject)

    def close(self) -> None:
        """Stop all channels. Their failures last until after the restart."""
        while self._channels:
            self._channels.popitem()[1].stop()

    def paths(self) -> list[AlertPath]:
        return [channel.path.among(channel.handler.once) for channel in self._channels.values()]

    async def test(self) -> list[tuple[Handler, ProcessResult]]:
        """Send a test alert and its all-clear through each handler, and return the result of its last run."""
        return [(channel.handler, await channel.test()) for channel in list(self._channels.values())]

    def _troubles_for(self, asking: _Channel) -> list[Trouble]:
        """Return the troubles. Only a channel that works is told of those that do not."""
        broken = [channel.path for channel in self._channels.values() if asking.path.has_failed]
        return [one for one in self._sources.troubles() if not any(path.is_cause_of(one) for path in broken)]


def _former_keys(stored: Sequence[Note], wanted: Mapping[str, Handler]) -> dict[Handler, str]:
    """Return the key that each edited handler had before the restart."""
    keys = {note.alerts_key for note in stored}
    gone = [note for note in stored if note.alerts_key and note.alerts_key not in wanted]
    succession = Succession([note.identity for note in gone], (wanted[key] for key in wanted if key not in keys))
    return {handler: note.alerts_key for note in gone if (handler := succession.successor(note.identity))}


def _file_suffix(key: str) -> str:
    return f"alerts-{key}"


class _Channel:
    """The task of one handler, which drives its `Alerter`."""

    def __init__(
        self,
        engine: Engine,
        key: str,
        former_key: str,
        handler: Handler,
        executor: Executor,
        troubles: Callable[[_Channel], Sequence[Trouble]],
        snapshot_path: str,
    ) -> None:
        self.handler = handler
        self.path = PathState(engine, former_key)
        self._engine = engine
        self._executor = executor
        self._troubles = troubles
        self._alerter = Alerter(engine.node, key, handler.once, os.urandom, engine.clock())
        self.record = RecordFile(self._alerter.ledger, _file_suffix(former_key), snapshot_path)
        self.move(key)
        self._pause = trio.CancelScope()
        self._is_stopped = False

    def move(self, key: str) -> None:
        self.record.move(_file_suffix(key))
        self.path.move(key)

    def configure(self, handler: Handler) -> None:
        self.handler = handler
        self._alerter.outbox.after_s = handler.after_s
        self._alerter.outbox.remind_s = handler.remind_s
        self._alerter.outbox.updates = handler.updates
        self._alerter.retry_soon()

    def stop(self) -> None:
        """End the task. A script that is running finishes first, so that its run is recorded."""
        self._is_stopped = True
        self._alerter.close()
        self._pause.cancel()

    async def run(self) -> None:
        engine = self._engine
        await self.record.load()
        async with open_tasks(engine.guard) as runs, open_tasks(engine.guard) as tests:
            while not self._is_stopped and not engine.life.end_requested.is_set():
                self._pause = trio.CancelScope()
                troubles = self._troubles(self)
                await trio.lowlevel.checkpoint()  # In a large outage, both halves take a while.
                engine.run_in_core(partial(self._advance, troubles, runs, tests))
                await self.record.save()
                await trio.sleep(STEP_MIN_S)
                with self._pause, trio.move_on_after(max(self._alerter.next_poll - engine.clock(), 0)):
                    await engine.wait_until(lambda: self._alerter.is_due(engine.clock()))
            tests.cancel_scope.cancel()
        self.path.excuse()
        await self.record.save()

    def _advance(self, troubles: Sequence[Trouble], runs: Tasks, tests: Tasks, now: float, out: list[Effect]) -> None:
        request = self._alerter.advance(troubles, self._engine.wall(now), now, out)
        if isinstance(request, AlertReport):
            runs.start(self._send, request)
        elif request:
            tests.start(self._test_members, request)
        if not (self._alerter.outbox.has_work() or self._alerter.ledger.drafts):
            self.path.note_idle(self._alerter.ledger.open, now)
            if self.path.needs_test(now):
                tests.start(self.test, False)

    async def _test_members(self, request: CheckPaths) -> None:
        try:
            await self._engine.run_command(request)
        finally:
            self._alerter.on_tested()
            self._pause.cancel()

    async def _send(self, report: AlertReport) -> None:
        engine = self._engine
        has_succeeded = False
        try:
            await self.record.save()
            detailed = await with_shared_tags(report, engine.node.members())
            event = trouble_event(detailed, engine.node.config.swim.cluster, engine.wall_time())
            has_succeeded = (await self._run_script(event, report.incident.id)).succeeded
            if has_succeeded:
                self.path.note_success()
        finally:
            self._alerter.on_result(report, has_succeeded, engine.wall_time(), engine.clock())
            self._pause.cancel()

    async def test(self, is_requested: bool = True) -> ProcessResult:
        engine = self._engine
        id = os.urandom(ID_BYTES).hex()
        cluster = engine.node.config.swim.cluster
        alert, all_clear = trial_events(id, engine.node.name, cluster, engine.wall_time(), is_requested)
        for event in (alert, all_clear) if is_requested or self.path.needs_full_test() else (all_clear,):
            result = await self._run_script(event, id, is_test=True)
            if not result.succeeded:
                return result
        self.path.note_success()
        self._alerter.retry_soon()
        return result

    async def _run_script(self, event: TroubleEvent, id: str, is_test: bool = False) -> ProcessResult:
        """Run the script and update the fault. A run whose result the daemon cannot wait for counts as failed."""
        result = await self._executor.run(self.handler, event, self._executor.enqueue(self.handler, ()))
        result = result or not_run("gossipd is stopping")
        if result.succeeded:
            log.info("trouble handler has run id=%s summary=%r", id, event.summary)
            shared_log = self._engine.node.host.shared_log
            if self.handler.once:
                text = f"sent via {self.handler.once}: {event.summary}"
                self._engine.run_in_core(partial(shared_log.write, history.ALERT, text))
            else:  # Each member sends the same alert.
                shared_log.write_locally(history.ALERT, f"sent: {event.summary}")
        elif not (self._is_stopped or self._engine.life.end_requested.is_set()):
            self.path.note_failure(self._fault_of(result), is_test)
        return result

    def _fault_of(self, result: ProcessResult) -> Fault:
        outcome = "it timed out" if result.timed_out else f"it ended with {result.describe().replace('=', ' ')}"
        error = printable(" ".join(output_tail(result.output).split()))[-ERROR_CHARACTERS_MAX:]
        retry = "after the repair, run:", command("gossipctl alert test")
        advice = advise(f"{outcome}: {error}" if error else outcome, *retry)
        via = f" via {self.handler.once}" if self.handler.once else ""
        return self._executor.faults.of(self.handler).fault("alert", f"has failed to send an alert{via}", advice)
