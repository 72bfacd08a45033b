"""Runs a `trouble` handler when troubles have lasted, and again when they are over.

core/alerts/sightings.py decides when that is. Before each run, the members are tested as for `gossipctl status`. A run
counts only if the script succeeds, and is then recorded in the ledger.

With `once`, every candidate watches for itself, and they take turns in the order of their names. One that is in trouble
goes after the others. At its turn, a candidate marks itself as busy and exchanges ledgers with the keepers. It runs the
script only if the troubles are still unreported, and no keeper is busy. So it does not matter why the candidates before
it have sent nothing. Members may see different troubles, so only the sender of an alert ends it, as long as it can.
"""

from __future__ import annotations

import logging
import os
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from math import inf
from typing import NamedTuple

import trio

from gossipd.config.handlers import Handler
from gossipd.core.alerts.ledger import Alert
from gossipd.core.alerts.sightings import Sightings, Subject, instance_subject, subject
from gossipd.core.commands import CheckPaths
from gossipd.core.diagnosis.diagnosis import UNUSUAL_MAX
from gossipd.core.events import TROUBLE
from gossipd.core.swim.table import SUSPECT
from gossipd.daemon.engine import Engine
from gossipd.daemon.handlers.dispatch.alert_record import KEEPERS, AlertRecord
from gossipd.daemon.handlers.dispatch.alert_text import describe_troubles, trouble_event, without_secrets
from gossipd.daemon.handlers.dispatch.executor import Executor
from gossipd.daemon.handlers.dispatch.faults import OUTPUT_ADVICE
from gossipd.daemon.health.faults import Fault
from gossipd.model.troubles import Trouble, TroubleCause, traits_of
from gossipd.text import to_bytes

POLL_S = 1.0  # The troubles are read this often while they or the members change.
IDLE_POLL_S = 5.0
TURN_S = 3.0  # The time between the turns of two candidates.
SETTLE_S = 20.0  # No alert ends until this node has seen its cluster for this long.
SUSPICION_WAIT_S = 30.0  # An alert waits up to this long for members whose failure is in doubt.
DEFER_MAX_S = 300.0  # A candidate that is cut off, or finds another one busy, leaves it to the others for this long.
REVIEW_S = 60.0  # This often, outdated ledgers are exchanged, and members that others have found faulty are tested.
RETRY_MIN_S = 30.0  # The pause after a failed run. It doubles with each further one.
RETRY_MAX_S = 900.0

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


class Alerter:
    """The task of one `trouble` handler."""

    def __init__(self, engine: Engine, key: str, handler: Handler, executor: Executor, sources: AlertSources) -> None:
        self.handler = handler
        self._engine = engine
        self._node = engine.node
        self._executor = executor
        self._troubles = sources.troubles
        self._record = AlertRecord(engine, key, handler.once, sources.snapshot_path)
        self._ledger = self._record.ledger
        self._sightings = Sightings()
        self._scope = trio.CancelScope()
        self._is_stopped = False
        self._is_running_script = False
        self._is_in_trouble = False
        self._keepers: list[str] = []
        self._started_at = engine.clock()
        self._sees_cluster_since = inf
        self._due_since = inf
        self._deferred_since = inf
        self._next_attempt = -inf
        self._next_review = -inf
        self._retry_s = RETRY_MIN_S

    def stop(self) -> None:
        """End the task. A script that is running finishes first, so that its run is recorded."""
        self._is_stopped = True
        self._record.close()
        if not self._is_running_script:
            self._scope.cancel()

    async def run(self) -> None:
        with trio.CancelScope() as self._scope:
            await self._record.load()
            while not self._is_stopped and not self._engine.life.end_requested.is_set():
                version = self._node.members_version
                self._observe()
                await self._review()
                if self._is_own_turn():
                    await self._take_turn()
                await self._record.save()
                await self._pause(version)
        self._end_failures()
        await self._record.save()

    async def _pause(self, members_version: int) -> None:
        await trio.sleep(POLL_S)
        if self._due_since == inf and not self._sightings.is_changing(self._engine.clock()):
            with trio.move_on_after(IDLE_POLL_S - POLL_S):
                await self._engine.wait_until(lambda: self._node.members_version != members_version)

    # What is due

    def _observe(self) -> None:
        """Pass the current troubles to the sightings, with this node's name for "this machine"."""
        now = self._engine.clock()
        name = self._node.name
        own_failure = self._fault().reason  # An alert about it could arrive only once it is over.
        troubles = [
            one for one in self._troubles() if not traits_of(one.cause).is_harmless and one.reason != own_failure
        ]
        if not self._node.diagnosis.is_short_of_cpu(now):  # `status` shows a stall for a minute after its end.
            troubles = [one for one in troubles if one.cause is not TroubleCause.OWN_OVERLOAD]
        own = [one for one in troubles if not one.members]
        self._is_in_trouble = bool(own)
        is_hidden = any(traits_of(one.cause).hides_cluster for one in own)
        self._sees_cluster_since = inf if is_hidden else min(self._sees_cluster_since, now)
        named = [one if one.members else replace(one, members=(name,)) for one in troubles]
        self._sightings.observe([without_secrets(one, name) for one in named], self._node.departures.failed, now)
        for trouble in own:
            # In a crash loop, no process may live for as long as `after`.
            if trouble.cause is TroubleCause.FLAPPING and now < self._started_at + SETTLE_S:
                self._sightings.backdate(subject(name), trouble.since)

    def _due(self) -> list[Subject]:
        now = self._engine.clock()
        self._sightings.set_reported(self._ledger.reported(), now)
        return self._sightings.due(self.handler.after_s, now)

    def _ended_subjects(self, alert: Alert) -> set[Subject]:
        now = self._engine.clock()
        is_settled = now >= self._sees_cluster_since + SETTLE_S
        ended = {key for key in alert.subjects if is_settled and self._sightings.is_over(key, now)}
        return ended.difference(self._out_of_sight(alert, now)) if ended else ended

    def _out_of_sight(self, alert: Alert, now: float) -> Iterator[Subject]:
        """Yield the subjects that are absent only because their member cannot report them."""
        departures = self._node.departures
        for group in alert.groups:
            for name in group.members:
                member = self._node.member(name)
                if name in departures or (member and (member.state == SUSPECT or now < member.since + SETTLE_S)):
                    yield subject(name, group.cause)
                if name in departures.failed or name in departures.missing:
                    yield from (instance_subject(name, service) for service in group.services)

    def _ending(self) -> list[Alert]:
        """Return the alerts that this node is responsible for, and of which some subjects are over."""
        ending = [alert for alert in self._ledger.open_alerts() if self._ended_subjects(alert)]
        others = set(self._record.live_names()) - self._record.unable - {self._node.name} if ending else ()
        return [alert for alert in ending if alert.sender not in others]

    async def _review(self) -> None:
        """Keep the ledger current, and look into faults of the network that only other members have found."""
        now = self._engine.clock()
        keepers = self._record.live_names()[:KEEPERS]
        has_new_keepers = self._node.name in keepers and not set(keepers).issubset(self._keepers)
        self._keepers = keepers
        is_time = now >= self._next_review
        if is_time:
            self._next_review = now + REVIEW_S + TURN_S * self._rank()
        if has_new_keepers or (is_time and any(map(self._ended_subjects, self._ledger.open_alerts()))):
            await self._record.exchange()
        if is_time and keepers[:1] == [self._node.name]:
            hints = self._node.diagnosis.hints
            reported = self._ledger.reported()
            if any(hints.suggests_testing(name) and subject(name) not in reported for name in hints.names()):
                await self._test_members(())

    def _rank(self) -> int:
        live = self._record.live_names()
        return live.index(self._node.name) if self._node.name in live else 0

    def _is_own_turn(self) -> bool:
        """Return True if a run is due, and the candidates before this one have had their time."""
        now = self._engine.clock()
        due = self._due()
        ending = self._ending()
        if not due and not ending:
            self._due_since = self._deferred_since = inf
            self._end_failures()
            return False
        self._due_since = min(self._due_since, now)
        turn = self._rank()
        if turn >= KEEPERS or (self._is_in_trouble and len(self._keepers) > 1):
            turn += KEEPERS
        if not due and any(alert.sender == self._node.name for alert in ending):
            turn = 0
        if now < max(self._due_since + turn * TURN_S, self._next_attempt):
            return False
        is_in_doubt = self._node.doubtful_failures(now) or any(one.state == SUSPECT for one in self._node.members())
        return not is_in_doubt or now >= self._due_since + SUSPICION_WAIT_S

    # Runs

    async def _take_turn(self) -> None:
        """Send what is still due after asking the keepers, and pass the result on to them."""
        record = self._record
        record.is_busy = True
        try:
            is_free = await record.exchange()
            # Of two candidates, the other one is as likely to be the one that is cut off.
            is_cut_off = self._sees_cluster_since == inf and len(record.candidates()) > 2
            now = self._engine.clock()
            self._deferred_since = min(self._deferred_since, now) if is_cut_off or not is_free else inf
            if self._deferred_since <= now < self._deferred_since + DEFER_MAX_S:
                self._next_attempt = now + TURN_S * (1 + self._rank())
                return
            before = self._ledger.alerts
            await (self._send_alert() if self._due() else self._end_alert())
            if self._ledger.alerts != before:
                await record.save()
                await record.exchange()
        finally:
            record.is_busy = False

    async def _test_members(self, names: Iterable[str]) -> None:
        """Test some of the named members that are alive, or else those that `status` would, and observe the result."""
        node = self._node
        alive = [name for name in dict.fromkeys(names) if name != node.name and node.serf.roster.is_active(name)]
        await self._engine.run_command(CheckPaths(tuple(alive[:UNUSUAL_MAX])))
        self._observe()

    async def _send_alert(self) -> None:
        await self._test_members(())
        if due := self._due():
            groups, details = describe_troubles(self._engine, self._sightings.troubles_of(due))
            alert = Alert(os.urandom(8).hex(), self._node.name, frozenset(due), groups)
            if await self._run_script(alert, details):
                self._ledger.add(alert)

    async def _end_alert(self) -> None:
        """Remove the subjects that are over from one alert. If those are all, send its all-clear."""
        for alert in self._ending()[-1:]:
            await self._test_members(name for group in alert.groups for name in group.members)
            ended = self._ended_subjects(alert)
            if ended != alert.subjects or await self._run_script(alert, None):
                self._ledger.end(alert, ended)

    async def _run_script(self, alert: Alert, details: list[list[str]] | None) -> bool:
        """Run the script, and return True if it has succeeded or will finish in the handler service."""
        event = trouble_event(self._engine, alert, details)
        self._is_running_script = True
        try:
            result = await self._executor.run(self.handler, event, self._executor.enqueue(self.handler, ()))
        finally:
            self._is_running_script = False
            if self._is_stopped:
                self._scope.cancel()
        if result is None or result.succeeded:
            log.info("trouble handler has run id=%s summary=%r", alert.id, event.summary)
            self._end_failures()
            return True
        self._record.is_failing = True
        self._engine.faults.report(self, self._fault())
        self._next_attempt = self._engine.clock() + self._retry_s
        self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
        return False

    def _fault(self) -> Fault:
        """Return the fault of a failed run. If it were shared, it would displace the real trouble in others' alerts."""
        fault = self._executor.faults.fault(self.handler, "has failed to send an alert", OUTPUT_ADVICE)
        return replace(fault, is_shared=False)

    def _end_failures(self) -> None:
        self._retry_s = RETRY_MIN_S
        self._next_attempt = -inf
        self._record.is_failing = False
        self._engine.faults.clear(self)
