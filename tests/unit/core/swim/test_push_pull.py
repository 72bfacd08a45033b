"""Push/pulls: what a request says, what follows from each kind of reply, and when a list is passed on."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest

from gossipd.core.addresses import Address, pack_ip
from gossipd.core.effects import OpenExchange, Rejected
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.swim import push_pull
from gossipd.core.swim.config import VERSIONS
from gossipd.core.swim.push_pull import JOINS_AT_ONCE, MERGE_SLICE, periodic_interval_s
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, SUSPECT
from gossipd.core.wire.messages import Ack, Alive, Err, Message, Ping, PushPull, PushPullEntry
from gossipd.core.wire.reasons import OTHER_CLUSTER, TRUNCATED
from gossipd.core.wire.stream import StreamDecoder
from gossipd.errors import WireError
from tests.support.swim import NON_MEMBER, Bench, addr_for, alive, names

REFUSED = ExchangeFailure(FailureKind.REFUSED)


def entry(name: str, state: int = ALIVE, **fields: object) -> PushPullEntry:
    return replace(PushPullEntry(name, addr_for(name), 7946, b"", 1, state, VERSIONS), **fields)


def entries(count: int) -> list[PushPullEntry]:
    return [entry(f"x{number}") for number in range(count)]


class SyncBench(Bench):
    """A bench with the members `others`, on which neither probes nor periodic push/pulls run."""

    def __init__(self, *others: str, **settings: object) -> None:
        super().__init__(name="me", addr=addr_for("me"), probe_interval_s=1000, push_pull_interval_s=0, **settings)
        self.push_pulls = self.memberlist.push_pulls
        self.add(*others)

    def finish(self, exchange: OpenExchange, reply: Message | None) -> None:
        """End `exchange` with `reply`, or with a refused connection if there is none."""
        self.memberlist.exchanges.on_finished(exchange.id, reply, None if reply else REFUSED, 1.0, self.out)

    def acknowledge_pings(self) -> None:
        for ping in self.sent(Ping):
            self.prober.on_ack(Ack(ping.seq), NON_MEMBER, 1.0, self.out)

    def dialled(self) -> list[Address]:
        return [exchange.to for exchange in self.exchanges("sync")]

    def last_request(self) -> Message | None:
        decoder = StreamDecoder(self.envelope, dialled=False)
        decoder.feed(self.exchanges("sync")[-1].request)
        while decoder.advance():
            pass
        return decoder.message


# Requests and replies


@pytest.mark.parametrize(
    ("incarnation", "meta", "sent"), [(1, b"x", [b"", b"x"]), (1, b"", []), (0, b"x", []), (2, b"x", [])]
)
def test_a_member_with_two_records_under_one_incarnation_gets_both_to_refute_one(incarnation, meta, sent):
    bench = SyncBench("bea")
    bench.push_pulls.start(NON_MEMBER, False, lambda *_: None, 1.0, bench.out)
    bench.finish(bench.exchanges("sync")[0], PushPull(False, [entry("bea", incarnation=incarnation, meta=meta)], b""))
    bench.push_pulls.advance(1.0, bench.out)
    assert [one.meta for one in bench.sent(Alive, bench.memberlist.members.get("bea").address)] == sent


@pytest.mark.parametrize(
    ("cluster", "admit_unnamed", "named_only"), [("", False, False), ("shop", True, False), ("shop", False, True)]
)
def test_a_request_names_the_cluster_and_lists_all_members_unless_it_only_reads(cluster, admit_unnamed, named_only):
    bench = SyncBench("bea", cluster=cluster, admit_unnamed=admit_unnamed)
    bench.push_pulls.start(NON_MEMBER, True, lambda *_: None, 1.0, bench.out)
    assert bench.last_request() == PushPull(True, [entry("me"), entry("bea")], b"state", cluster, named_only, "me")
    bench.push_pulls.read_state(NON_MEMBER, lambda *_: None, 1.0, bench.out)
    assert bench.last_request() == PushPull(False, [entry("me")], b"", cluster, named_only, "me")


@pytest.mark.parametrize(
    ("reply", "failure", "rejections"),
    [
        (None, REFUSED, []),
        (Err("busy"), ExchangeFailure.remote_error("busy"), []),
        (Ack(7), ExchangeFailure.other("unexpected reply"), []),
        (
            PushPull(False, [entry("bea")], cluster="bakery"),
            ExchangeFailure(FailureKind.BAD_REPLY, "node me is in cluster shop, not in bakery", OTHER_CLUSTER),
            [Rejected(OTHER_CLUSTER, NON_MEMBER, "node me is in cluster shop, not in bakery")] * 3,
        ),
    ],
    ids=["refused", "error", "ack", "other cluster"],
)
def test_every_kind_of_push_pull_fails_without_a_list_from_this_cluster(reply, failure, rejections) -> None:
    bench, results = SyncBench(cluster="shop"), []
    bench.push_pulls.start(NON_MEMBER, False, lambda failure, *_: results.append(failure), 1.0, bench.out)
    bench.push_pulls.read_state(NON_MEMBER, lambda state, *_: results.append(state), 1.0, bench.out)
    bench.push_pulls.fetch_own_entry(NON_MEMBER, 1.0, bench.out)
    for exchange in bench.exchanges("sync"):
        bench.finish(exchange, reply)
    assert results == [failure, None] and bench.out[3:] == rejections


def test_a_bug_in_a_merge_ends_the_push_pull_and_is_reported() -> None:
    bench, errors = SyncBench(), []
    bench.states.guard.report = errors.append
    assert bench.pull(PushPull(False, [entry("bea", vsn=None)]), 1.0) == ["internal error"]
    assert [type(error) for error in errors] == [TypeError]


@pytest.mark.parametrize(("state", "incarnation"), [(ALIVE, 2), (LEFT, 1)])
def test_a_fetched_entry_counts_only_if_the_member_lists_itself_as_alive(state: int, incarnation: int) -> None:
    bench = SyncBench("bea")
    bench.push_pulls.fetch_own_entry(bench.member("bea").address, 1.0, bench.out)
    assert not bench.last_request().join
    listed = [entry("me"), entry("bea", state, incarnation=2), entry("cal")]
    bench.finish(bench.exchanges("sync")[0], PushPull(False, listed))
    assert names(bench.states.members) == ["bea", "me"]
    assert bench.member("bea").incarnation == incarnation


def test_a_join_contacts_a_limited_number_of_addresses_at_a_time() -> None:
    bench = SyncBench()
    addresses = [("192.0.2.1", port) for port in range(1, JOINS_AT_ONCE + 3)]
    bench.push_pulls.join(addresses, lambda *_: None, 1.0, bench.out)
    assert bench.dialled() == addresses[:-2]
    bench.finish(bench.exchanges("sync")[0], None)
    assert bench.dialled() == addresses[:-1] and bench.last_request().join


# Merging


def test_a_list_whose_live_members_are_all_incompatible_is_rejected() -> None:
    bench = SyncBench()
    state = PushPull(True, [entry("gone", LEFT), entry("bea", vsn=bytes([6, 9, 6, 2, 5, 5]))])
    assert bench.pull(state, 1.0) == ["Node 'bea' protocol version (6) is incompatible: [6, 5]"]
    assert bench.out[1:] == [Rejected("incompatible versions", NON_MEMBER)]


@pytest.mark.parametrize(("listed", "state"), [(SUSPECT, SUSPECT), (DEAD, SUSPECT), (LEFT, LEFT), (4, ALIVE)])
def test_an_entry_that_is_not_alive_needs_no_versions_and_an_unknown_state_is_ignored(listed: int, state: int) -> None:
    bench = SyncBench("bea")
    assert bench.pull(PushPull(False, [entry("bea", listed, vsn=b"")]), 1.0) == [""]
    bench.run(2.0)
    assert bench.member("bea").state == state and bench.delegate.states == []


@pytest.mark.parametrize(("count", "at_once"), [(MERGE_SLICE, [(b"upper", False)]), (MERGE_SLICE + 1, [])])
def test_the_step_that_replies_to_a_peer_does_not_begin_a_long_list(count: int, at_once) -> None:
    bench = SyncBench("bea")
    state = PushPull(False, [entry("bea", incarnation=2)] * count, b"upper")
    bench.push_pulls.respond(state, NON_MEMBER, 1.0, bench.out)
    assert bench.delegate.states == at_once and bench.member("bea").incarnation == (2 if at_once else 1)
    for _ in range(2):
        bench.gossiper.advance(1.0, bench.out)
        assert not bench.push_pulls.is_adding_members
    assert bench.delegate.states == [(b"upper", False)]


def test_lists_wait_for_their_turn_and_are_rejected_while_too_many_entries_wait(monkeypatch) -> None:
    monkeypatch.setattr(push_pull, "PENDING_ENTRIES_MAX", MERGE_SLICE + 1)
    bench = SyncBench()
    bench.push_pulls.respond(PushPull(False, entries(MERGE_SLICE + 1)), NON_MEMBER, 1.0, bench.out)
    assert bench.pull(PushPull(False, [entry("bea")]), 1.0) == []
    assert bench.pull(PushPull(False, [entry("cal")]), 1.0) == ["busy with other push/pulls"]
    assert bench.out[2:] == [Rejected("too many push/pulls", NON_MEMBER)]


def test_a_merge_waits_for_the_acks_of_its_new_members_between_slices_and_at_its_end(monkeypatch) -> None:
    monkeypatch.setattr(push_pull, "MERGE_SLICE", 2)
    monkeypatch.setattr(push_pull, "PINGS_OUTSTANDING_MAX", 2)
    bench = SyncBench("bea")
    results = bench.pull(PushPull(False, entries(3)), 1.0)
    assert bench.push_pulls.next_deadline() == 1.0 + push_pull.PING_WAIT_MAX_S
    bench.acknowledge_pings()
    bench.push_pulls.advance(1.0, bench.out)
    assert (results, bench.push_pulls.is_adding_members, bench.push_pulls.next_deadline()) == ([], True, inf)
    bench.acknowledge_pings()
    assert (results, bench.push_pulls.is_adding_members, len(bench.states.members)) == ([""], False, 5)


def test_a_list_without_new_members_ends_at_once_and_does_not_hide_one_that_has_some() -> None:
    bench = SyncBench("bea", "cal")
    bench.member("cal").set_state(LEFT, 0.0, "")
    assert bench.pull(PushPull(False, [entry("dan")]), 1.0) == []
    assert bench.pull(PushPull(False, [entry("cal", incarnation=2, port=7000)]), 1.0) == [""]
    assert bench.push_pulls.is_adding_members


@pytest.mark.parametrize(("cluster", "known"), [("shop", ["bea", "me"]), ("", ["me"])])
def test_the_first_list_is_accepted_without_pings_only_if_it_has_the_clusters_name(cluster: str, known) -> None:
    bench = SyncBench(cluster="shop")
    bench.pull(PushPull(True, [entry("bea")], cluster=cluster), 1.0)
    assert names(bench.states.members) == known


@pytest.mark.parametrize(("port", "bind_port"), [(NON_MEMBER[1], 7000), (0, NON_MEMBER[1])])
def test_the_dialled_peer_is_recognized_by_its_address_and_port(port: int, bind_port: int) -> None:
    bench = SyncBench("bea", bind_port=bind_port)
    host = pack_ip(NON_MEMBER[0])
    listed = [entry("bad", addr=b"abc"), entry("cal", addr=host, port=port), entry("dan", addr=host, port=1)]
    bench.pull(PushPull(True, listed), 1.0)
    assert names(bench.states.members) == ["bea", "cal", "me"]


def test_a_peer_that_dials_cannot_decide_the_incarnation_of_the_member_at_its_address() -> None:
    bench = SyncBench("bea")
    bea = bench.member("bea")
    bench.push_pulls.respond(PushPull(False, [entry("bea", incarnation=5000)]), bea.address, 1.0, bench.out)
    assert bea.incarnation == 1


@pytest.mark.parametrize(
    ("listed", "dialled_us", "offered"),
    [
        (entry("me", port=7000), False, True),
        (entry("me", DEAD, addr=bytes(16)), False, True),
        (entry("me", port=7000), True, False),
        (entry("me", LEFT, port=7000), False, False),
        (entry("me", addr=b"abc"), False, False),
        (entry("me"), False, False),
        (entry("bea"), False, False),
    ],
    ids=["other port", "dead elsewhere", "peer dialled", "left", "bad address", "same address", "other name"],
)
def test_a_requested_record_of_this_node_at_another_address_is_offered_to_the_delegate(listed, dialled_us, offered):
    bench, records = SyncBench(), []
    bench.delegate.on_old_record = lambda known, now, out, is_dead: records.append(known) or True
    if dialled_us:
        bench.push_pulls.respond(PushPull(False, [listed]), NON_MEMBER, 1.0, bench.out)
    else:
        bench.pull(PushPull(False, [listed]), 1.0)
    assert records == ([alive("me", addr=listed.addr, port=listed.port)] if offered else [])
    assert not offered or (bench.delegate.events, bench.states.incarnation) == (["join me"], 1)


def test_an_old_record_that_the_delegate_declines_is_a_name_conflict() -> None:
    bench = SyncBench()
    bench.pull(PushPull(False, [entry("me", port=7000)]), 1.0)
    assert bench.delegate.events == ["join me", "conflict me"]


def test_the_delegate_learns_who_dialled_and_its_rejection_of_a_user_state_is_reported() -> None:
    def reject(state, join, now, out, dialled_by) -> None:
        callers.append(dialled_by)
        raise WireError(TRUNCATED)

    bench, callers = SyncBench(), []
    bench.delegate.merge_remote_state = reject
    assert bench.pull(PushPull(False, [], b"upper"), 1.0) == [""]
    bench.push_pulls.respond(PushPull(False, [], b"upper"), NON_MEMBER, 1.0, bench.out)
    assert callers == [None, NON_MEMBER]
    assert bench.out[1:] == [Rejected(TRUNCATED, NON_MEMBER, "push/pull user state")] * 2


# Passing lists on


@pytest.mark.parametrize(("news", "broadcasts", "partners"), [(8, 9, []), (9, 1, ["bea"])])
def test_more_news_than_gossip_brings_to_the_old_members_is_passed_on_by_push_pull(
    news: int, broadcasts: int, partners: list[str], monkeypatch
) -> None:
    """Two old members and four copies make eight. An update about a known member is broadcast in any case."""
    monkeypatch.setattr(push_pull, "GOSSIPED_NEWS_MAX", 4)
    bench = SyncBench("bea", "cal")
    bench.member("cal").set_state(SUSPECT, 0.0, "")
    bench.pull(PushPull(False, [*entries(news), entry("gone", DEAD), entry("bea", incarnation=2)]), 1.0)
    bench.acknowledge_pings()
    assert len(bench.states.queue) == broadcasts
    assert bench.dialled()[1:] == [bench.member(name).address for name in partners]
    assert not partners or len(bench.last_request().entries) == 3 + news


@pytest.mark.parametrize("departed", ["bea", "me"])
def test_a_list_is_not_passed_on_if_either_node_leaves_during_the_merge(departed: str) -> None:
    bench = SyncBench("bea")
    results = bench.pull(PushPull(False, entries(5)), 1.0)
    if departed == "me":
        bench.states.leave(1.0, bench.out)
    else:
        bench.member("bea").set_state(LEFT, 1.0, "")
    bench.acknowledge_pings()
    assert results == [""] and bench.dialled() == [NON_MEMBER]


@pytest.mark.parametrize(
    ("first", "second", "partners"), [(5, 4, ["x0"]), (5, 5, []), (4, 3, [])], ids=["missed", "complete", "gossiped"]
)
def test_a_peer_that_missed_members_of_a_quiet_merge_gets_another_push_pull(first, second, partners, monkeypatch):
    monkeypatch.setattr(push_pull, "GOSSIPED_NEWS_MAX", 4)
    bench = SyncBench()
    bench.push_pulls.join([("192.0.2.1", 1), ("192.0.2.2", 2)], lambda *_: None, 1.0, bench.out)
    one, two = bench.exchanges("sync")
    bench.finish(one, PushPull(True, entries(first)))
    listed = [entry("me"), entry("gone", DEAD), *entries(second)]
    listed[-1].state = SUSPECT
    bench.finish(two, PushPull(True, listed))
    bench.pull(PushPull(False, listed), 1.0)  # This peer is sent the complete list.
    assert bench.dialled()[2:] == [*(bench.member(name).address for name in partners), NON_MEMBER]


# Periodic push/pulls


def test_the_interval_grows_by_one_step_whenever_a_cluster_of_more_than_32_doubles() -> None:
    assert [periodic_interval_s(30.0, size) for size in (1, 32, 33, 64, 65)] == [30.0, 30.0, 60.0, 60.0, 90.0]


def test_the_partner_is_neither_this_node_nor_a_suspect() -> None:
    bench = SyncBench("bea")
    bench.member("bea").set_state(SUSPECT, 0.0, "")
    assert bench.states.pick_alive(1) == []


@pytest.mark.parametrize("join", [False, True])
def test_a_reply_is_part_of_a_join_only_if_its_request_is(join: bool) -> None:
    bench = SyncBench()
    expected = bench.push_pulls.local_state(join, 0.0)
    assert bench.push_pulls.respond(PushPull(join, [entry("bea")]), NON_MEMBER, 1.0, bench.out) == expected


def test_a_death_in_a_peers_list_becomes_this_nodes_own_suspicion() -> None:
    bench = SyncBench("bea")
    bench.pull(PushPull(False, [entry("bea", DEAD, incarnation=3)]), 1.0)
    assert (bench.member("bea").incarnation, bench.member("bea").reason) == (3, "in a peer's list")
    assert list(bench.states.suspicions["bea"].accusers) == ["me"]


def test_a_dialled_peer_is_recognized_by_an_ipv6_address_too() -> None:
    bench = SyncBench("bea")
    bench.push_pulls.start(("2001:db8::1", 7946), True, lambda *_: None, 1.0, bench.out)
    bench.finish(bench.exchanges("sync")[0], PushPull(True, [entry("cal", addr=pack_ip("2001:db8::1"))]))
    assert names(bench.states.members) == ["bea", "cal", "me"]


def test_members_are_being_added_until_the_last_of_several_merges_has_ended() -> None:
    bench = SyncBench("bea")
    results = [bench.pull(PushPull(False, [entry(name)]), 1.0) for name in ("cal", "dan")]
    bench.prober.on_ack(Ack(bench.sent(Ping)[0].seq), NON_MEMBER, 1.0, bench.out)
    assert (results, bench.push_pulls.is_adding_members) == ([[""], []], True)
    bench.acknowledge_pings()
    assert (results, bench.push_pulls.is_adding_members) == ([[""], [""]], False)


def test_a_known_member_at_another_port_of_the_dialled_host_is_not_taken_for_the_peer() -> None:
    bench = SyncBench("bea")
    bea = bench.member("bea")
    bench.push_pulls.fetch_own_entry((bea.address[0], 7000), 1.0, bench.out)
    bench.finish(bench.exchanges("sync")[0], PushPull(False, [entry("bea", incarnation=2)]))
    assert bea.incarnation == 1
