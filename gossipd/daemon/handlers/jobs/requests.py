"""Asks the members with a job to run it (see core/jobs/requests.py). Any member may ask, and scheduler.py answers."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from itertools import islice
from math import inf
from typing import NamedTuple

import trio

from gossipd.core.alerting.keepers import KEEPERS
from gossipd.core.events import UserEvent
from gossipd.core.jobs.plan import is_running
from gossipd.core.jobs.record import payload_digest
from gossipd.core.jobs.requests import SENT_MAX, Answer, Request, request_key, unsuccessful
from gossipd.core.jobs.table import encode_row
from gossipd.core.node import Node
from gossipd.core.once import HOLD_S
from gossipd.core.serf.ledger_exchange import TIMEOUT_S, SharedLedger
from gossipd.core.serf.tags import has_full_drain
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.jobs.keeper import JobKeeper
from gossipd.errors import CommandError
from gossipd.model.members.shutdowns import ShutdownState

START_WAIT_S = 20.0  # `run` returns after this time even if it knows of no start.
SKIPPED_S = 5.0  # The client that has sent an event has this long to learn that a job has skipped it.
SHUTDOWN_AHEAD_S = 600.0  # A member passes its runs on from this long before a scheduled shutdown.


class Skipped(NamedTuple):
    event: str
    job: str


class Requests:
    """What the clients of this member ask for."""

    def __init__(self, engine: Engine, keeper: JobKeeper) -> None:
        self._engine = engine
        self._node = engine.node
        self._keeper = keeper
        self._skipped: Skipped | None = None
        self._skipped_at = -inf

    async def run(self, name: str) -> tuple[str, bool]:
        """Repeat a job's last run. Return the member, and whether it is known to have started. Raises CommandError."""
        engine, node, state = self._engine, self._node, self._keeper.state(name)
        if not state.setup.is_active:
            raise CommandError(f"no job is named {name!r}")
        if is_running(node, state, engine.clock()):
            verb = "is already" if node.host.is_active(state.start.member) else "may still be"
            raise CommandError(f"the job {name} {verb} running on {state.start.member}")
        if not node.job_members.live(name):
            raise CommandError(f"no live member has the job {name}")
        deadline = trio.current_time() + START_WAIT_S
        member, answer = await _ask_in_turn(engine, name, node.job_members.live(name), Request())
        if answer is Answer.UNKNOWN:
            raise CommandError(f"no live member knows the last payload of the job {name}; send a new event")
        if answer is Answer.DECLINED:
            raise CommandError(f"no member with the job {name} has responded")
        with trio.move_on_at(deadline):
            await engine.wait_until(lambda: self._keeper.state(name).start.order > state.start.order)
            return self._keeper.state(name).start.member, True
        return member, False

    def note_sent(self, name: str, payload: bytes | None) -> list[tuple[str, UserEvent]]:
        """Count an event that a client has sent. Return the jobs that should `repeat` their runs for it."""
        self._skipped = None
        event = UserEvent(name, payload, self._node.host.event_clock.time, False)
        names = self._node.jobs.names()
        if not (names and payload):
            return []
        digest, sent = payload_digest(event), self._keeper.sent
        attempt = sent[digest] = sent.pop(digest, 0) + 1
        states = {job: self._keeper.state(job) for job in names}
        digests = {job: unsuccessful(state) for job, state in states.items()}
        if len(sent) > SENT_MAX:
            needed = set[str]().union(*digests.values())
            del sent[next((one for one in sent if one not in needed), digest)]
        jobs = [job for job in names if digest in digests[job]]
        if jobs:
            self._keeper.wake()
        now = self._engine.clock()
        jobs = [
            job for job in jobs if states[job].payloads.last != digest or not is_running(self._node, states[job], now)
        ]
        if attempt > 1:
            return [(job, replace(event, attempt=attempt)) for job in jobs]
        for job in jobs:
            self._note_skipped(name, job)
        return []

    async def repeat(self, repetitions: Iterable[tuple[str, UserEvent]]) -> None:
        for job, event in repetitions:
            _, answer = await _ask_in_turn(self._engine, job, self._node.job_members.live(job), Request(event))
            if answer is not Answer.ACCEPTED:
                self._note_skipped(event.name, job)

    def _note_skipped(self, event: str, job: str) -> None:
        self._skipped = Skipped(event, job)
        self._skipped_at = self._engine.clock()

    def skipped(self) -> Skipped | None:
        """Return the event that was sent last, if a job has just skipped it although its run had not succeeded."""
        return self._skipped if self._engine.clock() < self._skipped_at + SKIPPED_S else None


def is_spared(engine: Engine) -> bool:
    """Return True if this member should leave its jobs to others, because it is drained or about to shut down."""
    node = engine.node
    shutdown = node.host.rolling_runs.pending_shutdown()
    is_near = shutdown.due <= engine.wall_time() + SHUTDOWN_AHEAD_S
    return _is_drained(node, node.name) or (shutdown.state is not ShutdownState.NONE and is_near)


def _is_drained(node: Node, name: str) -> bool:
    member = node.member(name)
    return member is not None and has_full_drain(member.meta)


async def hand_over(engine: Engine, name: str, event: UserEvent, has_started: Callable[[], bool]) -> bool:
    """If this member `is_spared`, offer a run to the others. Return True if one of them has it.

    The runner decides that alone, because the members may differ in what they know of a drain, or in their versions.
    """
    node = engine.node
    if not is_spared(engine):
        return False
    others = (one for one in node.job_members.live(name) if one != node.name and not _is_drained(node, one))
    member, answer = await _ask_in_turn(engine, name, others, Request(event, is_handover=True))
    if answer is not Answer.ACCEPTED:
        return False
    with trio.move_on_after(HOLD_S):
        await engine.wait_until(lambda: has_started() or not node.host.is_active(member))
    return node.host.is_active(member)


async def _ask_in_turn(engine: Engine, name: str, members: Iterable[str], request: Request) -> tuple[str, Answer]:
    """Ask the first members until one accepts a request or knows of its run. Return that one, and the best answer."""
    best = Answer.DECLINED
    for member in [*islice(members, KEEPERS)]:
        answer = await _ask(engine, name, member, request)
        if answer in (Answer.ACCEPTED, Answer.REPEAT):
            return member, answer
        best = answer if answer is Answer.UNKNOWN else best
    return "", best


async def _ask(engine: Engine, name: str, member: str, request: Request) -> Answer:
    node = engine.node
    shared = SharedLedger(
        request_key(name), request.encode(), row=encode_row(name, node.jobs.get(name, engine.clock()))
    )
    replies: list[SharedLedger | None] = []
    if member == node.name:
        if respond := node.ledger_exchange.responders.get(shared.handler):
            replies.append(respond(shared))
    elif record := node.member(member):
        engine.run_in_core(partial(node.ledger_exchange.start, record, shared, replies.append))
        with trio.move_on_after(TIMEOUT_S):
            await engine.wait_until(lambda: bool(replies))
    texts = [reply.ledger for reply in replies if reply]
    return next((one for one in Answer if one.encode() in texts), Answer.DECLINED)
