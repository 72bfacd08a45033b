"""The record of alerts: its format, its merge and its limits."""

from __future__ import annotations

import json
import zlib
from dataclasses import replace
from random import Random

import pytest

from gossipd.core.alerting import ledger as limits
from gossipd.core.alerting.incidents import CLAIMS_MAX, NAMES_MAX, REASON_MAX, Fact, Incident, Reported, Resolution
from gossipd.core.alerting.ledger import Ledger
from gossipd.core.alerting.topics import IMPAIRED, TOPICS_MAX, Topic
from gossipd.core.serf import ledger_exchange as exchange
from gossipd.core.wire.messages import Ping
from gossipd.errors import WireError
from tests.unit.core.diagnosis.rig import Rig

STORED = b'[{"id":"x","sender":"me","version":1,"subjects":[%d],"groups":[["loss",["a"],[],5,"why"]]}]' % zlib.crc32(
    b"contact\na"
)


def incident(id, *members, revision=1):
    group = Reported("loss", members, (), 5, "why").shortened()
    return Incident(id, 5, 0, revision, 0, tuple(Fact(Topic(name, IMPAIRED), group, "me") for name in sorted(members)))


def encoded(*incidents):
    ledger = Ledger()
    for one in incidents:
        ledger.put(one)
    return ledger.encode()


def merged(*copies):
    ledger = Ledger()
    for copy in copies:
        ledger.merge(copy)
    return ledger


def lasting(ledger):
    return {fact.topic.member for one in ledger.open for fact in one.lasting}


def test_the_record_of_version_0_2_is_read():
    assert merged(STORED).told == [incident("x", "a")]


def job_incident(reason, topic=None):
    topic = topic or Topic("", "job", place="x")
    return Incident("1", 5, 0, 1, 0, (Fact(topic, Reported("job", ("a",), (), 5, reason), "me"),))


@pytest.mark.parametrize("reason", ["the last run of the job x timed out", "overdue"])
def test_a_job_is_stored_under_its_own_topic(reason):
    stored = encoded(job_incident(reason))
    assert json.loads(stored)[0]["incident"][2] == [[0, [["job", "@x", "me", 0, 0, False, [""]]]]]
    assert merged(stored).told[0].facts == job_incident(reason).facts


def test_a_job_that_the_previous_version_has_reported_is_known_under_its_own_topic():
    reason = "the last run of the job x timed out"
    assert merged(encoded(job_incident(reason, Topic("a", "job")))).told[0].facts == job_incident(reason).facts


@pytest.mark.parametrize("order", [1, -1])
def test_a_job_lasts_although_the_previous_version_has_ended_the_fault_of_its_member(order):
    (record,) = json.loads(encoded(job_incident("the last run of the job x timed out")))
    rows = [["job", "", "me", 0, 0, False, ["the job x"]], ["job", "", "me", 9, 2, False, ["a"]]]
    record["incident"][2] = [[0, rows[::order]]]
    assert [fact.topic.job for fact in merged(json.dumps([record]).encode()).told[0].lasting] == ["x"]


def test_text_that_cannot_be_encoded_is_replaced():
    assert lasting(merged(encoded(incident("x", "a")).replace(b'"a"', b'"\\udc80\\ud800"'))) == {"\udc80\ufffd"}


def test_the_end_that_an_earlier_version_has_left_in_a_sent_alert_is_not_trusted():
    assert lasting(merged(STORED[:-2] + b',"times":[9,7]}]')) == {"a"}


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (STORED, encoded(incident("x")), ""),
        (STORED, encoded(incident("x", revision=0)), "a"),  # A withdrawn draft turns out to have been sent.
        (STORED.replace(b":1,", b":9,"), encoded(incident("x", "a", "b")), "ab"),
        (encoded(incident("x")), encoded(incident("x", "b", revision=9)), "b"),
        (encoded(incident("x", "a", revision=8)), encoded(incident("x", "b", revision=9)), "ab"),
    ],
    ids=["closed", "sent", "through 0.2", "news after the all-clear", "two updates"],
)
def test_copies_merge_alike_in_both_orders(one, other, expected):
    assert merged(one, other).incidents == merged(other, one, other).incidents
    assert lasting(merged(one, other)) == set(expected)


def test_a_claim_is_shared_and_two_at_once_merge_alike_in_both_orders():
    one, other = (encoded(incident("x", "a").with_claims([name], is_held=True)) for name in "mn")
    assert merged(one).told[0].claimants == ["m"]
    assert merged(one, other).told == merged(other, one).told
    assert merged(one, other).told[0].claimants == ["m", "n"]


def test_a_release_from_an_outdated_copy_ends_only_its_own_claim():
    own = incident("x", "a").with_claims(["m"], is_held=True)
    both, released = encoded(own.with_claims(["n"], is_held=True)), encoded(own.with_claims(["m"], is_held=False))
    assert merged(both, released).told[0].claimants == merged(released, both).told[0].claimants == ["n"]


def test_released_claims_make_room_for_a_new_one():
    names = [f"m{number}" for number in range(CLAIMS_MAX)]
    full = incident("x", "a").with_claims(names, is_held=True).with_claims(names, is_held=False)
    (one,) = merged(encoded(full), encoded(incident("x", "a").with_claims(["n"], is_held=True))).told
    assert (one.claimants, len(one.claims)) == (["n"], CLAIMS_MAX)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{}",
        b"[1]",
        b"[" * 9999,
        *(STORED.replace(b'"a"', bad) for bad in (b"1", b'"%b"' % (b"a" * exchange.BYTES_MAX))),
        STORED[:-2] + b',"claims":[[[],1]]}]',
        encoded(incident("x", "a")).replace(b"0,false", b"%d,false" % len(Resolution)),
    ],
    ids=len,
)
def test_an_invalid_ledger_changes_nothing(data):
    ledger = Ledger()
    with pytest.raises(WireError):
        ledger.merge(data)
    assert ledger.incidents == {}


def test_the_incidents_are_limited_but_no_topic_is_reported_again():
    ledger, names = Ledger(), [f"{number:03}" for number in range(limits.INCIDENTS_MAX + 1)]
    for name in names:
        ledger.put_told(incident(name, name))
    assert (len(ledger.told), len(ledger.incidents)) == (limits.OPEN_MAX, limits.INCIDENTS_MAX)
    assert lasting(merged(ledger.encode())) == set(names)


def test_a_full_picture_fits_the_exchange_and_beyond_that_the_oldest_incidents_give_way():
    ledger, rng = Ledger(), Random(1)
    for id in "vwxyz":
        ledger.put(incident(id, *(rng.randbytes(18).hex() for _ in range(TOPICS_MAX))))
    data = ledger.encode()
    assert len(data) <= exchange.BYTES_MAX and len(zlib.compress(data)) <= exchange.PACKED_BYTES_MAX
    assert len(lasting(ledger)) == limits.FACTS_MAX and merged(data).incidents["z"] == ledger.incidents["z"]


def test_the_words_from_a_peer_are_limited():
    names = json.dumps([*map(str, range(TOPICS_MAX + 1))]).encode()
    facts = merged(STORED.replace(b'["a"]', names).replace(b"why", b"why" * 999)).told[0].facts
    assert (len(facts), len(facts[0].group.members), len(facts[0].group.reason)) == (TOPICS_MAX, NAMES_MAX, REASON_MAX)


@pytest.mark.parametrize(
    ("sender", "size", "served"),
    [("a", 0, exchange.REQUESTS_AT_ONCE), ("a", exchange.BYTES_MAX, 6), ("stranger", 0, 0)],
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
    record = STORED.replace(b"loss", cause.encode()).replace(b"why", stored.encode()).replace(b"[]", b'["db"]')
    assert {fact.group.reason for fact in merged(record).told[0].facts} == {kept}


def test_a_draft_is_read_with_or_without_the_wrapper_of_version_0_4():
    draft = encoded(incident("x", "a", revision=0))
    wrapper = {"id": "x-unsent", "version": 0, "groups": [], "unsent": json.loads(draft)[0]}
    assert merged(json.dumps([wrapper]).encode()).drafts == merged(draft).drafts != []


def test_a_verdict_is_read_with_or_without_the_subject_after_the_name():
    group = Reported("check", ("a",), (), 5, "why")
    topics = [Topic(name, "check", place="disks/1/critical") for name in ("a", "b")]
    facts = tuple(sorted(Fact(topic, group, "me") for topic in (*topics, topics[0].mass, Topic("a", "check"))))
    stored = encoded(Incident("x", 5, 0, 1, 0, facts))
    earlier = stored.replace(b'["a","b"]', b'["a (disks)","b (disks)"]')
    assert earlier != stored and merged(stored).open[0].facts == merged(earlier).open[0].facts == facts


def with_faults(*outcomes):
    group = Reported("handler", ("a",), (), 5, "fails")
    facts = (Fact(Topic("a", "handler", place=f"s{n}"), group, "me", int(how), how) for n, how in enumerate(outcomes))
    return Incident("x", 5, 0, 1, 0, tuple(facts))


def test_faults_with_one_cause_keep_their_subjects_and_outcomes():
    stored = with_faults(Resolution.NONE, Resolution.RECOVERED)
    assert merged(encoded(stored)).open[0].facts == stored.facts


def test_of_two_copies_with_the_same_version_the_one_with_more_facts_wins():
    both = with_faults(Resolution.NONE, Resolution.NONE)
    copies = encoded(both), encoded(replace(both, facts=both.facts[1:]))
    assert merged(*copies).open[0].facts == merged(*reversed(copies)).open[0].facts == both.facts


def test_an_unseen_start_is_kept_even_beside_a_copy_that_has_passed_through_version_0_6():
    groups = {name: Reported("disk", (name,), (), 5, "full", may_be_older=name == "b") for name in "ab"}
    facts = tuple(Fact(Topic(name, "disk"), group, "me") for name, group in groups.items())
    stored = encoded(Incident("x", 5, 0, 1, 0, facts))
    earlier = stored.replace(b',"may_be_older":[1]', b"")
    assert earlier != stored and merged(stored, earlier).open[0].facts == merged(earlier, stored).open[0].facts == facts
    ledger = merged(stored)
    before = ledger.incidents
    ledger.merge(earlier)
    assert ledger.incidents is before, "each exchange with such a member would rewrite the file"
