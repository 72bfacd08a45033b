"""The record of alerts: its format, its merge and its limits."""

from __future__ import annotations

import json
import zlib
from dataclasses import replace
from random import Random

import pytest

from gossipd.core.alerting import ledger as limits
from gossipd.core.alerting.ledger import Alert, Ledger, Reported
from gossipd.core.alerting.subjects import subject
from gossipd.core.serf import ledger_exchange as exchange
from gossipd.core.wire.messages import Ping
from gossipd.errors import WireError
from tests.unit.core.diagnosis.rig import Rig

STORED = b'[{"id":"x","sender":"me","version":1,"subjects":[%d],"groups":[["loss",["a"],[],5,"why"]]}]' % zlib.crc32(
    b"contact\na"
)


def alert(id, *members):
    return Alert(id, "me", frozenset(map(subject, members)), (Reported("loss", list(members), [], 5, "why"),))


def copy_of(ledger):
    copy = Ledger()
    copy.merge(ledger.encode())
    return copy


def test_the_format_is_fixed_and_an_old_copy_does_not_reopen_an_alert():
    ledger = Ledger()
    ledger.add(alert("x", "a"))
    assert ledger.encode() == STORED and copy_of(ledger).reported() == {subject("a"), subject("me")}
    ledger.end(alert("x", "a"), [subject("a")])
    ledger.merge(STORED)
    assert copy_of(ledger).reported() == set()


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{}",
        b"[1]",
        b"[" * 9999,
        *(STORED.replace(b'"a"', bad) for bad in (b"1", b'"\\ud800"', b'"%b"' % (b"a" * limits.BYTES_MAX))),
    ],
    ids=len,
)
def test_an_invalid_ledger_changes_nothing(data):
    ledger = Ledger()
    with pytest.raises(WireError):
        ledger.merge(data)
    assert ledger.alerts == {}


def test_the_alerts_are_limited_but_no_subject_is_reported_again():
    ledger, names = Ledger(), [str(number) for number in range(limits.ALERTS_MAX + 1)]
    for name in names:
        ledger.add(alert(name, name))
    assert (len(ledger.open_alerts()), len(ledger.alerts)) == (limits.OPEN_MAX, limits.ALERTS_MAX)
    assert ledger.reported() > set(map(subject, names))


@pytest.mark.parametrize(("count", "named"), [(1000, 1000), (5000, limits.BRIEF_ITEMS)])
def test_a_large_ledger_loses_names_before_it_loses_subjects(count, named):
    ledger, rng = Ledger(), Random(1)
    ledger.add(alert("x", *(f"{rng.randbytes(16).hex()}.compute.internal" for _ in range(count))))
    copy = copy_of(ledger)
    assert copy.reported() == ledger.reported() and len(copy.alerts["x"].groups[0].members) == named


@pytest.mark.parametrize(
    ("sender", "size", "served"), [("a", 0, exchange.REQUESTS_AT_ONCE), ("a", limits.BYTES_MAX, 6), ("stranger", 0, 0)]
)
def test_only_members_get_the_ledger_and_only_so_often(sender, size, served):
    server = Rig("a").node.ledger_exchange
    server.responders["mail-1"] = lambda request: request._replace(ledger=STORED)
    ping = Ping(0, "me", source_node=sender, check=exchange._encode(exchange.SharedLedger("mail-1", bytes(size))))
    assert [exchange._decode(server.respond(ping, 100.0)).ledger for _ in range(99)].count(STORED) == served


@pytest.mark.parametrize(
    ("cause", "stored", "kept"),
    [
        ("service", "db is down: HTTP status 500 (GET http://a/secret)", "db is down: HTTP status 500"),
        ("outage", "db is down: why (a) secret (b); no instance is up", "db is down: why; no instance is up"),
        ("outage", "db is down; no instance is up", "db is down; no instance is up"),
        ("seeds", "alone, cannot join exec:list secret (no addresses)", "alone, cannot join its seeds"),
        ("handler", "handler 1 (user) keeps failing", "handler 1 (user) keeps failing"),
    ],
)
def test_the_record_of_an_earlier_version_loses_the_output_of_commands(cause, stored, kept):
    def record(reason):
        return STORED.replace(b"loss", cause.encode()).replace(b"why", reason.encode())

    ledger = Ledger()
    ledger.merge(record(stored))
    assert ledger.encode() == record(kept)


def test_an_earlier_version_takes_an_unsent_alert_for_neither_sent_nor_closed():
    ledger = Ledger()
    ledger.add(replace(alert("x", "a"), is_sent=False, reported_at=7))
    (record,) = json.loads(ledger.encode())
    del record["unsent"]
    assert record["id"] != "x" and record["subjects"] == record["groups"] == []
    copy = copy_of(ledger)
    copy.merge(json.dumps([record]).encode())
    assert copy.alerts == ledger.alerts and len(copy.unsent()) == 1


def test_a_duplicate_is_withdrawn_unless_it_turns_out_to_have_been_sent():
    ledger = Ledger()
    for one in alert("w", "a", "b"), alert("x", "a"), alert("y", "a", "c"):
        ledger.add(replace(one, is_sent=False))
    ledger.withdraw_duplicates()
    assert [one.id for one in ledger.unsent()] == ["w", "y"]
    withdrawn = ledger.encode()
    ledger.merge(STORED)
    ledger.merge(withdrawn)
    assert ledger.alerts["x"].is_sent and ledger.alerts["x"].subjects
