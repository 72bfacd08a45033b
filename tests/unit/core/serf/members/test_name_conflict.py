"""Tests for conflicts between two nodes with the same name."""

from __future__ import annotations

from math import inf

import pytest

from gossipd.core.commands import Leave
from gossipd.core.effects import ERROR, INFO, WARNING, NameLost, Notice
from gossipd.core.serf.members.name_conflict import (
    CHALLENGE_COPIES,
    CHALLENGES_BURST,
    COOLDOWN_S,
    RELAYED_MEMBERS_MAX,
    SIGHTING_KEPT_S,
    SIGHTINGS_MAX,
    VOTE_RELAYS,
)
from gossipd.core.serf.messages import (
    QueryMessage,
    QueryResponse,
    decode,
    encode_conflict_response,
    encode_query,
    encode_response,
)
from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.messages import Alive
from tests.support.members import build_member
from tests.support.serf import SerfBench, Unexpected, broken
from tests.unit.core.serf.vectors import load

OURS, LOWER, HIGHER = bytes([127, 0, 47, 1]), bytes([127, 0, 46, 1]), bytes([127, 0, 48, 1])
ROBUSTNESS = {case["name"]: bytes.fromhex(case["hex"]) for case in load("robustness.json")["cases"]}


def claim_name(bench: SerfBench, addr: bytes = HIGHER, name: str = "me", port: int = 7946) -> None:
    existing = bench.memberlist.members.get(name)
    bench.serf.on_conflict(existing, Alive(9, name, addr, port, b"", VERSIONS), bench.now, bench.out)


def votes(bench: SerfBench, *addresses: bytes | None, members: bool = True) -> None:
    """Send one vote for each of these addresses, and run until the vote has ended."""
    query = decode(bench.drain_broadcasts()[0])
    assert isinstance(query, QueryMessage) and (query.name, query.payload) == ("_serf_conflict", b"me")
    for number, addr in enumerate(addresses):
        if members:
            bench.member_joins(f"n{number}")
        payload = encode_conflict_response(addr and build_member("me", addr))
        bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, f"n{number}", 0, payload)))
    bench.run_until(bench.now + 3.3)


@pytest.mark.parametrize(
    ("known", "stays"),
    [
        ([OURS], True),
        ([HIGHER], False),
        ([OURS, OURS, HIGHER], True),
        ([OURS, HIGHER], False),  # no majority
        ([OURS, OURS, None, None], False),  # A member that does not list this node votes against it.
        ([bytes(10) + b"\xff\xff" + OURS], True),
    ],
    ids=str,
)
def test_the_majority_decides(known, stays):
    bench = SerfBench()
    claim_name(bench)
    votes(bench, *known)
    assert (bench.take_effects(NameLost) == []) is stays and (bench.serf.name_conflict.lost_reason == "") is stays


@pytest.mark.parametrize(
    ("members", "relays"), [(1, 0), (3, 2), (RELAYED_MEMBERS_MAX, VOTE_RELAYS), (RELAYED_MEMBERS_MAX + 1, 0)]
)
def test_votes_are_relayed_in_a_small_cluster(members, relays):
    bench = SerfBench()
    for number in range(members - 1):
        bench.member_joins(f"n{number}")
    bench.member_joins("failed")
    bench.member_goes_down("failed")
    claim_name(bench)
    assert decode(bench.drain_broadcasts()[0]).relay_factor == relays


def test_the_loser_says_why():
    bench = SerfBench()
    claim_name(bench)
    votes(bench, HIGHER, HIGHER, OURS)
    assert bench.take_effects(NameLost) == [NameLost("lost the name 'me' to 127.0.48.1:7946: 1 of 3 votes")]


def test_a_loser_that_stays_has_another_vote_when_it_meets_the_conflicting_node_again():
    bench = SerfBench()
    claim_name(bench)
    votes(bench, HIGHER)
    claim_name(bench)
    assert len(bench.take_effects(NameLost)) == 1 and bench.drain_broadcasts() == []
    bench.run_until(bench.now + 121.0)
    assert bench.serf.name_conflict.lost_reason != ""
    claim_name(bench)
    votes(bench, OURS)
    assert bench.serf.name_conflict.lost_reason == ""


def test_a_loser_that_stays_has_its_name_again_when_the_conflicting_node_is_gone():
    bench = SerfBench()
    claim_name(bench)
    votes(bench, HIGHER)
    bench.run_until(bench.now + 119.0)
    assert bench.serf.name_conflict.lost_reason != ""
    bench.out.clear()
    bench.run_until(bench.now + 1.0)
    assert bench.serf.name_conflict.lost_reason == ""
    assert bench.out == [Notice(INFO, "name conflict resolved: the other node is gone")]


def test_unreadable_responses_are_no_votes():
    bench = SerfBench()
    claim_name(bench)
    query = decode(bench.drain_broadcasts()[0])
    for name, payload in (("a", b"garbage"), ("b", None)):
        bench.member_joins(name)
        bench.receive_message(encode_response(QueryResponse(query.ltime, query.id, name, 0, payload)))
    bench.run_until(bench.now + 3.3)
    assert bench.take_effects(NameLost) == [] and bench.take_effects(Notice) == [
        Notice(ERROR, "node name conflicts with another node name='me' other=127.0.48.1:7946"),
        Notice(WARNING, "name conflict: no votes, keeping the name"),
    ]


def test_a_vote_that_cannot_be_sent_is_logged_and_does_not_block_the_next_one():
    bench = SerfBench(query_bytes=50)
    claim_name(bench)
    failure = bench.take_effects(Notice)[-1]
    assert failure.level == ERROR and failure.text.startswith("name conflict cannot be resolved: ")
    bench.config.query_bytes = 1024
    bench.run_until(bench.now + COOLDOWN_S)
    claim_name(bench)
    assert len(bench.drain_broadcasts()) == 1


@pytest.mark.parametrize(("rounds", "stays"), [([[], []], False), ([[], [OURS], []], True)], ids=["in a row", "apart"])
def test_the_node_with_the_higher_address_survives_only_one_empty_vote_in_a_row(rounds, stays):
    bench = SerfBench(now=1000.0)
    for known in rounds:
        claim_name(bench, LOWER)
        votes(bench, *known)
        bench.run_until(bench.now + COOLDOWN_S)
    assert (bench.take_effects(NameLost) == []) is stays


def test_without_voters_the_node_with_the_lower_address_stays():
    for addr, port, stays in ((HIGHER, 7945, True), (LOWER, 7947, False), (OURS, 7947, True), (OURS, 7945, False)):
        bench = SerfBench()
        for _ in range(3):
            claim_name(bench, addr, port=port)
            bench.run_until(bench.now + 10.0)
        assert (bench.take_effects(NameLost) == []) is stays


def test_without_voters_a_node_stays_if_the_conflicting_node_stops_by_itself():
    bench = SerfBench()
    for _ in range(4):
        claim_name(bench, LOWER)
        bench.run_until(bench.now + 1.2)  # such a rival is gone once its vote of 3.2 s has ended
    bench.run_until(bench.now + 3600.0)
    assert bench.take_effects(NameLost) == []


def test_votes_without_voters_that_are_far_apart_do_not_add_up():
    bench = SerfBench()
    for _ in range(4):
        claim_name(bench, LOWER)
        bench.run_until(bench.now + 3600.0)
    assert bench.take_effects(NameLost) == []


def test_a_conflicting_node_that_does_not_answer_a_ping_starts_no_vote():
    bench = SerfBench()
    bench.memberlist.acks_pings = False
    claim_name(bench)
    assert bench.drain_broadcasts() == []


def test_only_members_vote():
    for members in (True, False):
        bench = SerfBench()
        claim_name(bench)
        votes(bench, HIGHER, HIGHER, HIGHER, members=members)
        assert bool(bench.serf.name_conflict.lost_reason) is members


def test_one_vote_at_a_time():
    bench = SerfBench()
    for _ in range(5):
        claim_name(bench)
    assert len(bench.drain_broadcasts()) == 1
    votes_before = bench.serf.clocks.query.time
    bench.run_until(bench.now + 3.3)
    claim_name(bench)
    assert bench.serf.clocks.query.time == votes_before + 1


def test_a_conflicting_node_that_does_not_answer_is_asked_again_later(monkeypatch):
    bench = SerfBench()
    bench.memberlist.acks_pings = False
    claim_name(bench)
    assert bench.drain_broadcasts() == []
    with monkeypatch.context() as patch, pytest.raises(Unexpected):
        patch.setattr(bench.memberlist, "ping", broken)
        bench.run_until(bench.now + COOLDOWN_S)
        claim_name(bench)
    bench.memberlist.acks_pings = True
    bench.run_until(bench.now + COOLDOWN_S - 0.1)
    claim_name(bench)
    assert bench.drain_broadcasts() == []  # not at once
    bench.run_until(bench.now + COOLDOWN_S)
    claim_name(bench)
    assert len(bench.drain_broadcasts()) == 1


def test_the_conflicts_of_others_are_only_logged():
    bench = SerfBench()
    bench.member_joins("bea")
    claim_name(bench, name="bea")
    assert "name='bea'" in bench.take_effects(Notice)[0].text and bench.drain_broadcasts() == []


def test_resolution_can_be_switched_off():
    bench = SerfBench(resolve_name_conflicts=False)
    claim_name(bench)
    assert bench.drain_broadcasts() == []


# the challenge


@pytest.mark.parametrize(
    ("known", "copies"),
    [([OURS, OURS, HIGHER], CHALLENGE_COPIES), ([OURS, OURS, LOWER], 0), ([OURS], 0), ([HIGHER], 0), ([], 0)],
    ids=str,
)
def test_the_winner_challenges_the_other_node_only_if_a_member_has_voted_for_that_node(known, copies):
    bench = SerfBench()
    claim_name(bench)
    assert bench.memberlist.alive_sent_to == []
    votes(bench, *known)
    bench.run_until(bench.now + 600.0)
    assert bench.memberlist.alive_sent_to == [("127.0.48.1", 7946)] * copies


def test_a_vote_for_another_port_on_the_host_of_the_contender_causes_no_challenge():
    bench = SerfBench()
    claim_name(bench, port=7947)
    votes(bench, OURS, OURS, HIGHER)
    assert (bench.serf.name_conflict.lost_reason, bench.memberlist.alive_sent_to) == ("", [])


def test_a_challenge_ends_when_its_sender_loses_a_later_vote():
    bench = SerfBench()
    for known in (OURS, HIGHER):
        claim_name(bench)
        votes(bench, OURS, known, HIGHER)
    sent = len(bench.memberlist.alive_sent_to)
    bench.run_until(bench.now + 600.0)
    assert 0 < len(bench.memberlist.alive_sent_to) == sent < CHALLENGE_COPIES


def test_a_challenge_ends_when_its_sender_leaves_and_another_win_does_not_start_it_over():
    for leaves, copies in ((True, 1), (False, CHALLENGE_COPIES)):
        bench = SerfBench()
        claim_name(bench)
        votes(bench, OURS, OURS, HIGHER)
        if leaves:
            bench.run_command(Leave())
        else:
            claim_name(bench)
            votes(bench, OURS, OURS, HIGHER)
        bench.run_until(bench.now + 60.0)
        assert len(bench.memberlist.alive_sent_to) == copies


def test_challenges_are_rate_limited():
    bench = SerfBench()
    for number in range(CHALLENGES_BURST + 2):
        other = bytes([127, 0, 48, 1 + number])
        claim_name(bench, other)
        votes(bench, OURS, OURS, other)
    bench.run_until(bench.now + 600.0)
    challenged = [(f"127.0.48.{1 + number}", 7946) for number in range(CHALLENGES_BURST)]
    assert sorted(bench.memberlist.alive_sent_to) == sorted(challenged * CHALLENGE_COPIES)


# the voters


def asked_about(bench: SerfBench, name: bytes) -> list[bytes]:
    record = bench.memberlist.members.get("bea")
    bench.receive_message(encode_query(QueryMessage(1, 1, record.addr, 7946, "bea", "_serf_conflict", name, 10**9)))
    return [response.payload for _, response in bench.take_datagrams()]


def test_a_voter_tells_the_member_that_it_knows():
    bench = SerfBench()
    bench.member_joins("bea")
    bench.member_joins("cal", {"role": "db"})
    bench.out.clear()
    (payload,) = asked_about(bench, b"cal")
    known = build_member("cal", bytes([127, 0, 47, 3]), {"role": "db"})
    assert payload == encode_conflict_response(known)


def test_a_voter_that_knows_nobody_of_that_name_says_so():
    bench = SerfBench()
    bench.receive_message(ROBUSTNESS["conflict_query_unknown_node"])
    assert [response.payload for _, response in bench.take_datagrams() if not response.is_ack] == [b"\x06\xc0"]


def test_a_contender_stays_silent():
    bench = SerfBench()
    bench.member_joins("bea")
    bench.out.clear()
    assert asked_about(bench, b"me") == []


def test_a_conflicting_host_is_reported_with_its_first_claim_until_its_last_claim_is_old():
    bench = SerfBench()
    bench.member_joins("a")
    first_claim = bench.now
    claim_name(bench, name="me", port=7947)
    bench.now += 30.0
    claim_name(bench, name="a")
    assert bench.serf.name_conflict.conflicting_hosts(bench.now + SIGHTING_KEPT_S - 1) == {
        "127.0.48.1": ("a", first_claim)
    }
    assert bench.serf.name_conflict.conflicting_hosts(bench.now + SIGHTING_KEPT_S) == {}


def test_only_the_first_few_conflicting_hosts_are_remembered():
    bench = SerfBench()
    bench.member_joins("a")
    for number in range(SIGHTINGS_MAX + 1):
        claim_name(bench, bytes([127, 0, 48, number]), "a")
    hosts = bench.serf.name_conflict.conflicting_hosts(bench.now)
    assert list(hosts) == [f"127.0.48.{number}" for number in range(SIGHTINGS_MAX)]


def test_a_vote_for_another_port_on_the_same_host_counts_against_this_node():
    bench = SerfBench()
    bench.memberlist.local.move(OURS, 7000)
    claim_name(bench, OURS)
    votes(bench, OURS)
    assert len(bench.take_effects(NameLost)) == 1


@pytest.mark.parametrize("name", ["me", "a"])
def test_a_claim_with_an_unusable_address_starts_no_vote_and_names_no_host(name):
    bench = SerfBench()
    bench.member_joins("a")
    claim_name(bench, b"abc", name)
    assert bench.drain_broadcasts() == [] and bench.serf.name_conflict.conflicting_hosts(bench.now) == {}
    logged = Notice(INFO, "name conflict name='a' known=127.0.47.2:7946 other=an unusable address")
    assert bench.take_effects(Notice) == ([logged] if name == "a" else [])


def test_the_contender_is_pinged_under_the_disputed_name_and_two_acks_start_one_vote():
    bench, pings = SerfBench(), []
    bench.memberlist.ping = lambda name, to, done, now, out: pings.append((name, to, done))
    for _ in range(5):
        claim_name(bench)
        bench.run_until(bench.now + 0.5)
    assert [ping[:2] for ping in pings] == [("me", ("127.0.48.1", 7946))] * 2
    for _, _, done in pings:
        done(True, bench.now, bench.out)
    bench.run_until(bench.now + 2.5)
    claim_name(bench)
    assert len(bench.drain_broadcasts()) == 1 and len(pings) == 2
    assert bench.serf.name_conflict.conflicting_hosts(bench.now) == {"127.0.48.1": ("me", 100.0)}


def test_a_winner_logs_the_tally_and_spaces_the_copies_of_its_challenge():
    bench, sent_at = SerfBench(), []
    bench.memberlist.send_own_alive = lambda to, out: sent_at.append(bench.now)
    claim_name(bench)
    votes(bench, OURS, OURS, HIGHER)
    bench.run_until(bench.now + 600.0)
    assert bench.take_effects(Notice)[1:] == [Notice(INFO, "name conflict won: 2 of 3 votes")]
    assert sent_at == pytest.approx([103.2 + 2.5 * copy for copy in range(8)]) and bench.serf.next_deadline() == inf


def test_after_an_empty_vote_the_other_node_gets_time_to_stop_before_the_next_one():
    bench = SerfBench()
    claim_name(bench, LOWER)
    votes(bench)
    started = []
    for _ in range(3):
        claim_name(bench, LOWER)
        started.append(len(bench.drain_broadcasts()))
        bench.run_until(bench.now + 1.0)
    assert started == [0, 0, 1]
