"""The entry point of the package: creates and ends the objects of each job as the handlers change."""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from gossipd.config.handlers import Handler
from gossipd.core.events import MEMBERS, TROUBLE, UserEvent
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.jobs.keeper import JobKeeper
from gossipd.daemon.handlers.jobs.requests import Requests
from gossipd.daemon.handlers.jobs.runs import Candidates, Job
from gossipd.daemon.handlers.jobs.scheduler import Scheduler
from gossipd.daemon.handlers.launch.results import JOB_PREFIX
from gossipd.daemon.tasks import Tasks
from gossipd.model.health import history


class Jobs:
    """Has a `Job` for each handler with `once` that runs for member events or user events."""

    def __init__(
        self,
        engine: Engine,
        candidates: Candidates,
        snapshot_path: str,
        tasks: Tasks,
        enqueue: Callable[[Handler, UserEvent], None],
        awaits_members: Callable[[], bool],
    ) -> None:
        """`enqueue` queues a run on this member. `awaits_members` is that of `ViewReadiness`."""
        self._engine = engine
        self._keeper = JobKeeper(engine, snapshot_path)
        self._new_job = partial(Job, engine, candidates=candidates, snapshot_path=snapshot_path, keeper=self._keeper)
        self._tasks = tasks
        self.by_key: dict[str, Job] = {}
        self._removed: dict[str, Job] = {}  # The results of their last runs may still arrive.
        self._enqueue = enqueue
        self._awaits_members = awaits_members
        self._schedulers: dict[str, Scheduler] = {}
        self.requests = Requests(engine, self._keeper)
        engine.node.jobs.listeners.append(self._on_change)

    def start(self) -> None:
        """Follow the job table. Call this after the first `replace`."""
        self._tasks.start(self._keeper.run)

    def _on_change(self, name: str) -> None:
        if scheduler := self._schedulers.get(name):
            scheduler.job.wake()
            scheduler.wake()

    def replace(self, handlers: Sequence[Handler]) -> None:
        counts: Counter[str] = Counter()
        earlier = self.by_key
        self.by_key = {}
        for handler in handlers:
            if handler.once and any(kind not in (MEMBERS, TROUBLE) for kind, _ in handler.filters):
                name = JOB_PREFIX + handler.once
                if not handler.unique:  # Several such handlers may have one name.
                    name += f".{zlib.crc32(ascii(sorted(map(tuple, handler.filters))).encode()):08x}"
                counts[name] += 1
                key = f"{name}-{counts[name]}"
                if key not in earlier:
                    earlier[key] = self._new_job(key, handler)
                    self._tasks.start(earlier[key].run)
                self.by_key[key] = earlier.pop(key)
                self.by_key[key].handler = handler
        self._keeper.set_handlers(handlers)
        for key, job in earlier.items():
            job.stop()
            if job.handler.unique:
                self._removed[key] = job
        self._replace_schedulers([job for job in self.by_key.values() if job.handler.unique])

    def _replace_schedulers(self, jobs: list[Job]) -> None:
        earlier = self._schedulers
        self._schedulers = {}
        for job in jobs:
            name = job.handler.once
            if name not in earlier:
                earlier[name] = Scheduler(
                    self._engine, job, self._keeper, self._enqueue, self._awaits_members, self._first_owed_at
                )
                self._tasks.start(earlier[name].run)
            self._schedulers[name] = earlier.pop(name)
            self._schedulers[name].wake()
        for scheduler in earlier.values():
            scheduler.stop()

    def _first_owed_at(self) -> float:
        return min(scheduler.owed_at for scheduler in self._schedulers.values())

    def stop(self) -> None:
        """End the tasks. Results that arrive afterwards are still recorded."""
        self._keeper.stop()
        self._replace_schedulers([])
        for job in self.by_key.values():
            job.stop()

    def of(self, handler: Handler) -> Job | None:
        return next((job for job in self.by_key.values() if job.handler == handler), None)

    def of_token(self, token: bytes) -> Job | None:
        key = token.partition(b" ")[0].decode(errors="replace")
        return self.by_key.get(key) or self._removed.get(key)

    async def note_lost_results(self) -> None:
        for job in (self._removed | self.by_key).values():
            await job.note_lost_result()

    async def reset(self, once: str) -> list[str]:
        """End the troubles of the jobs with this name, or of all if it is "". Return their names."""
        failed = [job for job in self.by_key.values() if job.failure and once in ("", job.handler.once)]
        dismissed = self._keeper.dismiss(once)
        names = sorted({*dismissed, *(job.handler.once for job in failed)})
        for name in names:
            text = f"no longer reports a trouble of {name}: an administrator has run reset-failed"
            self._engine.run_in_core(partial(self._engine.node.host.shared_log.write, history.JOB, text))
        if dismissed:
            await self._keeper.file.save()
        for job in failed:
            await job.reset()
        return names
