"""Fuzzes the JSON records that peers send: ledgers, verdicts, records, rows and requests of jobs, and command lists."""

from __future__ import annotations

import json
from contextlib import suppress
from random import Random

from gossipd.base.text import rfc3339, to_bytes
from gossipd.core.alerting.incidents import Fact, Incident, Reported
from gossipd.core.alerting.ledger import Ledger
from gossipd.core.alerting.ledger_format import encode_ledger
from gossipd.core.alerting.topics import Topic
from gossipd.core.events import UserEvent
from gossipd.core.jobs.record import JobRecord, job_digest
from gossipd.core.jobs.requests import Request, unsuccessful
from gossipd.core.jobs.table import Due, JobState, JobTable, Payloads, Result, Schedule, Setup, Start, Wait, encode_row
from gossipd.core.verdicts.table import VerdictTable
from gossipd.core.wire.codec import pack
from gossipd.errors import WireError
from gossipd.model.commands.command_list import decode_list

VALUES = (
    *("", "\ud800", "\udfff\udc80", "\0\n", "é" * 999, "the job x", "the last run of the job ", "succeeded"),
    *(-1, 0, 2**53, 2**64, 10**400, 1.5, float("inf"), float("nan"), True, None, [], [[]], {}, {"\ud800": 1}),
)
_GROUP = Reported("job", ("a",), (), 5, "the last run of the job x timed out", job_state="failed")
_FACTS = Fact(Topic("", "job", place="x"), _GROUP, "b"), Fact(Topic("a", "lost"), _GROUP._replace(cause="down"), "b")
_STATE = JobState(Setup(1, "a", 1, 60), Start(2, 3, "a", 9), Result(3, 4, "a", "timed out"), wait=Wait(1, "", 7))
SAMPLES = (
    encode_ledger([Incident("1", 5, 6, 1, 1, _FACTS), Incident("2", 5, 6, 0, 1, _FACTS, ("c",))]),
    b'{"started": {"00000000000000007": 2}, "last": [3, "a", "timed out"], "running": 4}',
    b'{"started": {}, "last": [3, "a", ""], "running": 0, "event": [2, ["x", "6162", 7, 2]]}',
    encode_row("x", _STATE),
    encode_row("x", JobState(_STATE.setup, Start(2, 3, "a", 9, 5), due=Due(1, 9, "a", 60, 5, 3, 1, 2))),
    encode_row(
        "x", JobState(_STATE.setup, schedule=Schedule(1, "a", "* * * * * UTC"), payloads=Payloads(2, "a", 1, "b"))
    ),
    Request(UserEvent("x", b"ab", 7, False, attempt=2), True).encode(),
    b'["b", "disks/0a1b2c3d", "critical", "/var 97% full", 5, 1800000000, 3]',
    b'["a", "alerts:mail-1/failed", "warning", "handler 1 (trouble) has failed", 5, 1800000000, 3]',
    b'[["0123456789abcdef", "ann", 5, "sleep 9"]]',
)


class PeerRecords:
    """An input is a valid record with a few other values. Whatever a reader keeps must be fit for a reply."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng

    def draw(self) -> bytes:
        value = json.loads(self._rng.choice(SAMPLES))
        for _ in range(self._rng.randint(1, 3)):
            value = self._changed(value)
        return json.dumps(value).encode()

    def _changed(self, value):
        if not (isinstance(value, list | dict) and value) or self._rng.random() < 0.1:
            return self._rng.choice(VALUES)
        key = self._rng.choice([*value] if isinstance(value, dict) else range(len(value)))
        value = value.copy()
        value[key] = self._changed(value[key])
        return value

    def feed(self, data: bytes) -> None:
        ledger, record, table = Ledger(), JobRecord(), JobTable()
        with suppress(WireError):
            ledger.merge(data)
        with suppress(WireError):
            record.merge(data)
        events = [record.event]
        with suppress(WireError):
            events.append(Request.decode(data).event)
        _verify([(job_digest(one), one.name, one.ltime) for one in events if one])
        record.forget_events_from(5)
        table.merge_rows([data], 0.0)
        table.merge("x", record.news_for(JobState(), "a"), 0.0)
        states = [table.get(name, 1.0) for name in ("x", *table.names())]
        facts = [fact for incident in ledger.open for fact in incident.facts]
        _verify([facts, record.last, [*record.started], states, decode_list(b"running commands:" + data) or []])
        for moment in (*(one.at for state in states for one in state[1:4]), *(fact.group.since for fact in facts)):
            rfc3339(moment)
        _verify([(unsuccessful(state), rfc3339(state.due.local_time(5.0))) for state in states])
        Ledger().merge(ledger.encode())
        JobRecord().merge(record.encode())
        table.rows(1.0)
        verdicts = VerdictTable("a")
        verdicts.merge_rows([data], 0.0)
        _verify([(*one[:4], rfc3339(1.8e9 + one.since)) for one in verdicts])
        verdicts.rows(bool, 1.0)


def _verify(value) -> None:
    if isinstance(value, list | tuple):
        for item in value:
            _verify(item)
    else:
        pack(to_bytes(value) if isinstance(value, str) else value)
