"""Logs the facts of `gossipctl events --since` that no member event has: outages, silences, alerts and jobs."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import trio

from gossipd.base.text import format_age, format_duration
from gossipd.core.ages import may_be_older
from gossipd.core.serf.shared_log import LogEntry
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import decode_services
from gossipd.daemon.engine import Engine
from gossipd.daemon.log.fields import journal_fields
from gossipd.daemon.services.catalog import CurrentCatalog
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.model.health import history
from gossipd.model.health.identity import trouble_id
from gossipd.model.health.silences import Silence, paused_job, scope_text
from gossipd.model.health.troubles import Trouble, first_few
from gossipd.model.services.tags import STARTING, ServiceState

REVIEW_MIN_S = 1.0  # Outages and silences are compared at most this often,
REVIEW_MAX_S = 5.0  # and at least this often, because doubts about members end with time.
OUTAGES_MAX = 250  # So many outages are followed at once. Members can announce any number of services.
NAMES_MAX = 20  # An entry has journal fields for so many members.

log = logging.getLogger("gossipd.cluster")


class HistoryLog:
    def __init__(
        self, engine: Engine, catalog: CurrentCatalog, services: ServiceTroubles, restored: RestoredState | None
    ) -> None:
        self._engine = engine
        self._catalog = catalog
        self._services = services
        self._outages: dict[str, tuple[float, bool]] = {}  # By service: its start, and whether it may be older.
        self._earlier_outages = _outages_in(restored) if restored else set()  # Their start is not known here.
        self._silences = self._active_silences()
        engine.node.host.shared_log.listeners.append(_log_entry)

    async def run(self) -> None:
        while not self._engine.life.end_requested.is_set():
            version = self._version()
            self._review_silences()
            self._review_outages()
            ends = (silence.until for silence in self._silences.values())
            with trio.move_on_at(min([self._engine.clock() + REVIEW_MAX_S, *ends])):
                await self._wait_for_change(version)

    def _version(self) -> tuple[int, int]:
        return self._engine.node.members_version, self._engine.node.silences.version

    async def _wait_for_change(self, version: tuple[int, int]) -> None:
        not_before = trio.current_time() + REVIEW_MIN_S
        await self._engine.wait_until(lambda: self._version() != version)
        await trio.sleep_until(not_before)

    def _active_silences(self) -> dict[str, Silence]:
        return {silence.id: silence for silence in self._engine.node.silences.active(self._engine.clock())}

    def _review_silences(self) -> None:
        now = self._engine.clock()
        before = self._silences
        self._silences = self._active_silences()
        for id, silence in (before | self._silences).items():
            noun = "job or service" if silence.service in self._engine.node.jobs else "service"
            scope = scope_text(silence.member, silence.service, noun, silence.check)
            members = filter(None, [silence.member])
            job = paused_job(silence.check)
            if id not in before:
                length_s = silence.length_s if now < silence.since + REVIEW_MAX_S else silence.until - now
                action = f"paused the job {job}" if job else f"silenced alerts about {scope}"
                text = f"{silence.author or 'a client'} {action} for {format_duration(length_s)}"
                _log(history.SILENCE, members, f"{text}: {silence.reason}")
            elif id not in self._silences:
                ending = "was ended early" if now < silence.until else "has expired"
                _log(history.SILENCE_OVER, members, f"{scope} {ending}" if job else f"the silence for {scope} {ending}")

    def _review_outages(self) -> None:
        now = self._engine.clock()
        outages = self._services.outages()
        catalog = self._catalog.get()
        for service in sorted(self._outages.keys() | self._earlier_outages):
            if serving := sorted(catalog.up(service)):
                text = f"{service} is available again on {first_few(serving)}"
            elif outages is not None and service not in outages and service not in catalog:
                text = f"{service} has been removed"
            else:
                continue
            since, is_bound = self._outages.pop(service, (now, False))
            duration = "" if service in self._earlier_outages else f", after {format_age(now - since, is_bound)}"
            self._earlier_outages.discard(service)
            fields = {"GOSSIPD_SERVICE": service, "GOSSIPD_TROUBLE_ID": trouble_id("", history.OUTAGE, service)}
            _log(history.OUTAGE_OVER, serving[:NAMES_MAX], text + duration, logging.INFO, **fields)
        for service, trouble in (outages or {}).items():
            if service not in self._outages and len(self._outages) < OUTAGES_MAX and not self._is_starting(service):
                since = trouble.since if len(trouble.services) == 1 else now
                self._outages[service] = since, may_be_older(self._engine.node, trouble)
                text = self._describe_outage(service, trouble)
                fields = {
                    "GOSSIPD_SERVICE": service,
                    "GOSSIPD_TROUBLE_ID": trouble_id("", history.OUTAGE, service),
                    "GOSSIPD_CONTINUED": "yes" if service in self._earlier_outages else "",
                }
                level = logging.INFO if trouble.is_planned else logging.WARNING
                _log(history.OUTAGE, trouble.members[:NAMES_MAX], text, level, **fields)

    def _is_starting(self, service: str) -> bool:
        """Return True if all instances of a service await their first check."""
        instances = self._catalog.get().troubled(self._engine.node.name).get(service, ())
        return all(similar.reason == STARTING for similar in instances)

    def _describe_outage(self, service: str, trouble: Trouble) -> str:
        reason = f"{first_few(trouble.members)}: {trouble.public_reason or trouble.reason}"
        if len(trouble.services) > 1:
            reason = f"{service} has no instance that is up"
        return f"{reason} (as before gossipd started)" if service in self._earlier_outages else reason


def _outages_in(restored: RestoredState) -> set[str]:
    """Return the services of which the snapshot has no instance that is up."""
    announced = set()
    up = set()
    for name, meta in (restored.tags | restored.stopped).items():
        for said in decode_services(meta):
            announced.add(said.service)
            if said.state is ServiceState.UP and name in restored.alive:
                up.add(said.service)
    return set(sorted(announced - up)[:OUTAGES_MAX])


def _log_entry(entry: LogEntry) -> None:
    _log(entry.kind, [entry.member], f"{entry.member} {entry.text}")


def _log(kind: str, members: Iterable[str], text: str, level: int = logging.INFO, **fields: str) -> None:
    log.log(level, "%s %r", kind, text, extra=journal_fields(members, kind, text, **fields))
