"""What members learn of departures from each other, and the confirmation of a leave."""

from functools import partial

import pytest

from gossipd.core.jobs.table import JobState, Setup
from gossipd.core.serf.leave_confirmation import CONFIRMATION_MAX_S
from gossipd.core.serf.members.departure_records import LISTED_MAX, SAMPLE_MAX
from gossipd.core.serf.members.stale_departures import ABSENCE_S
from gossipd.core.serf.messages import (
    DEPARTURE_AGE_MS_MAX,
    DEPARTURES_MAX,
    DepartureRecord,
    PushPullState,
    decode_push_pull,
    encode_push_pull,
)
from gossipd.core.serf.snapshot import file_format
from gossipd.core.swim.causes import Cause
from gossipd.core.swim.claim_verification import ClaimVerifier
from gossipd.core.swim.memberlist import Memberlist
from gossipd.errors import WireError
from gossipd.model.health.silences import Silence
from tests.sim.checkers import status_at
from tests.sim.histories.fleet import Fleet
from tests.sim.histories.mails import mails_of
from tests.sim.world import RUNNING, World
from tests.support.serf import SerfBench

pytestmark = pytest.mark.slow


def play(text, **settings):
    world = World(1, coordinates=False, **settings)
    fleet = Fleet(world)
    for step in text.split(";"):
        fleet.apply(step)
    return world


def views(world, name):
    return {host.name: status for host in world.running() if (status := str(status_at(host, name)))}


def test_a_new_member_has_the_address_tags_cause_and_time_of_a_failure_and_an_event_only_for_the_return():
    history = "new a b c; wait 5; tag c; wait 3; kill c; wait 40; new d; wait 1"
    world = play(history)
    seen, told = (world.hosts[name].core.member("c") for name in "ad")
    assert (told.status, told.address, told.meta, told.cause) == ("failed", seen.address, seen.meta, seen.cause)
    assert told.since == pytest.approx(seen.since, abs=0.5) and told.is_secondhand and not seen.is_secondhand
    assert world.hosts["d"].core.expected_count() == 0
    host = play(f"{history}; restart d; wait 15; start c; wait 9; kill c; wait 9").hosts["d"]
    assert [kind for _, kind, name in host.events if name == "c"] == ["member-join", "member-failed"]


@pytest.mark.parametrize(
    ("history", "cause"),
    [
        ("kill a b c; wait 9; start a b; wait 15; new d; wait 1", Cause.MISSED_DEPARTURE),
        ("cut c; wait 40; restart a; wait 15; split b; new d; wait 1; heal; wait 120", Cause.NO_RESPONSE),
        ("new d; stop c; wait 9; split d; start c; wait 9; kill c; wait 20; heal; wait 90", Cause.PORT_REFUSED),
        (
            "new d; stop c; wait 9; split d; start c; wait 9; kill a b c; wait 9; start a b; wait 20; heal; wait 90",
            Cause.UNKNOWN,
        ),
    ],
)
def test_a_member_that_learns_of_a_failure_from_its_peers_gives_only_a_cause_that_they_know(history, cause):
    assert play(f"new a b c; wait 5; {history}").hosts["d"].core.member("c").cause is cause


def test_frequent_stalls_do_not_keep_a_member_leaving_that_has_not_left():
    fleet = Fleet(world := World(1, coordinates=False, push_pull_interval_s=10**6))
    for step in ("new a b c", "wait 5"):
        fleet.apply(step)
    host = world.hosts["a"]
    world.run_in_core(host, partial(host.core.serf.roster.apply_leave_intent, "c", host.core.member("c").ltime + 1))
    assert status_at(host, "c") == "leaving"
    for step in ["pause a 2.5", "wait 3.5"] * 20:
        fleet.apply(step)
    assert status_at(host, "c") == "alive"


@pytest.mark.parametrize(
    "departure", ["stop c; wait 9; start c", "leave c; wait 9; start c", "move c; wait 9; kill c; start c"]
)
@pytest.mark.parametrize("crash", ["wait 0", "split c; wait 9; kill c; start c"])
def test_a_node_starts_above_the_incarnation_of_its_last_leave(monkeypatch, departure, crash):
    leaves = []
    on_dead = ClaimVerifier.on_dead

    def note_leave(self, dead, *rest):
        leaves.extend([dead.incarnation] if dead.node == dead.source == "c" else [])
        on_dead(self, dead, *rest)

    monkeypatch.setattr(ClaimVerifier, "on_dead", note_leave)
    world = play(f"new a c; wait 5; tag c; wait 3; {departure}; {crash}")
    assert world.hosts["c"].core.member("c").incarnation == max(leaves) + 1 > 2


@pytest.mark.parametrize("seed", range(20, 25))  # Without a catch-up, 20, 22 and 23 fail.
def test_nodes_that_restart_behind_a_split_get_the_missed_events_soon_after_it(seed):
    fleet = Fleet(world := World(seed, coordinates=False, push_pull_interval_s=10**6))
    for step in "new a b c d e; wait 10; stop c d; wait 8; split c d; start c d; wait 3; event a; wait 5".split(";"):
        fleet.apply(step)
    fleet.heal()
    fleet.wait(10)
    assert len(world.running()) == 5
    assert [len(message.runs) for message in fleet._model.messages.values()] == [5]


@pytest.mark.parametrize("removal", ["leave e; skip 25", "kill e; wait 9; forget a e; skip 100"])
def test_a_machine_that_was_off_for_long_spreads_no_member_that_the_others_have_dropped(removal):
    world = play(f"new a b e; wait 5; stop b; wait 5; {removal}; wait 20; restart a; new d; wait 40; start b; wait 90")
    assert views(world, "e") == {"b": "failed"}
    assert not decode_push_pull(world.hosts["b"].core.serf.local_state(True, world.now)).departures


def test_neither_does_one_whose_peers_have_been_upgraded(monkeypatch):
    monkeypatch.setattr(file_format, "_HORIZON", b"# unknown: ")
    world = play("new a b e; wait 5; stop b; wait 5; leave e; skip 25; wait 20; restart a; start b; wait 90")
    assert views(world, "e") == {"b": "failed"}


def test_neither_does_one_that_was_suspended():
    history = "new a b c e; wait 5; split b; pause b 300; wait 20; leave e; wait 270; heal; wait 90; new d"
    assert views(play(f"{history}; wait 60", tombstone_timeout_s=100), "e") == {"b": "failed"}


@pytest.mark.parametrize("others", ["a", "a d f"])
@pytest.mark.parametrize("comeback", ["restore b", "split b; restore b; wait 20; heal"])
def test_neither_does_a_virtual_machine_whose_clocks_have_stood_still(others, comeback):
    history = f"new {others} b e; wait 5; suspend b; wait 20; leave e; skip 25; wait 20; {comeback}; wait 40"
    world = play(f"{history}; restart b; wait 15; new g; wait 10")
    assert views(world, "e") == {"b": "failed"}
    assert [kind for _, kind, name in world.hosts["a"].events if name == "e"][-1] == "member-reap"


def test_a_failure_that_no_member_confirms_causes_a_push_pull_long_before_an_alert():
    history = "seeds temporary; new a b d e; wait 40; suspend b; wait 20; leave e; skip 100; wait 20; restore b"
    world = play(history, push_pull_interval_s=10**6)
    node = world.hosts["b"].core
    assert world.wait_for(lambda: node.departures.failed, 60) and not node.serf.snapshot.withheld
    assert world.wait_for(lambda: node.serf.snapshot.withheld == {"e"}, 3)


def test_nor_a_failure_that_it_saw_and_that_was_forgotten_long_ago():
    history = "new a b d e; wait 5; cut e; wait 70; suspend b; wait 20; forget a e; skip 100; wait 20; restore b"
    assert views(play(f"{history}; wait 70"), "e") == {"b": "failed"}


@pytest.mark.parametrize("arrival", ["move_in s", "move_in s; split s; wait 70; restart s; wait 70; heal"])
def test_a_machine_from_another_cluster_keeps_its_former_members_to_itself(arrival):
    world = play(f"new a b; wait 5; {arrival}; wait 20; restart s; wait 15; new d; wait 10")
    assert [views(world, f"s-{state}") for state in ("live", "failed", "left")] == [
        {"s": status} for status in ("failed", "failed", "left")
    ]


def test_nor_does_it_bring_the_jobs_of_that_cluster():
    fleet = Fleet(world := World(1))
    for step in ("new a b", "wait 5", "move_in s", "split s"):
        fleet.apply(step)
    for name in ("a", "s"):
        world.hosts[name].core.jobs.merge(f"of-{name}", JobState(Setup(1, name, 1)), world.now)
        world.hosts[name].core.silences.merge(Silence(id=name, since=world.now, length_s=900), world.now)
    for step in ("wait 5", "heal", "wait 70"):
        fleet.apply(step)
    assert [host.core.jobs.names() for host in world.running()] == [["of-a"]] * 3
    assert [[one.id for one in host.core.silences.active(world.now)] for host in world.running()] == [["a"]] * 3


def test_even_if_a_seed_has_first_led_it_to_itself():
    fleet = Fleet(world := World(1))
    for step in ("new a b", "wait 5", "move_in s", "split s"):
        fleet.apply(step)
    serf = world.hosts["s"].core.serf
    serf.merge_remote_state(serf.local_state(True, world.now), True, world.now, [])
    for step in ("wait 5", "heal", "wait 70"):
        fleet.apply(step)
    assert views(world, "s-live") == {"s": "failed"}


@pytest.mark.parametrize(
    "history", ["suspend b; wait 20; leave e; skip 25; wait 20; restore b", "move_in s; wait 30; restart s"]
)
def test_it_sends_no_alert_about_them_either(history):
    mails = mails_of(f"new a b d e; wait 25; {history}; wait 100")
    assert {name for mail in mails for group in mail["groups"] + mail["open"] for name in group["members"]} <= {"b"}


@pytest.mark.parametrize(
    "history",
    [
        "kill c; wait 9; restart a; wait 5; new d e",
        "cut a c; new d; wait 9; start a",
        "cut a c; start a; wait 1; new d e",
        "cut a c; new d e; wait 9; start a",
    ],
)
def test_new_members_learn_of_a_failure_from_a_lone_member_that_has_restarted(history):
    world = play(f"new a c; wait 5; {history}; wait 40")
    assert views(world, "c") == {host.name: "failed" for host in world.running()}


def test_a_new_member_reports_a_missing_one_without_listing_it():
    world = play("new a b e; wait 5; kill e; wait 20; skip 25; wait 30; new d; wait 5; restart d; wait 15")
    assert not views(world, "e") and world.hosts["d"].core.departures.missing["e"].is_secondhand


def test_a_failure_reaches_another_cluster_that_has_reaped_members():
    world = play("new a e; wait 5; leave e; skip 25; wait 20; split a; new b c; wait 60; kill c; wait 20; calm")
    assert views(world, "c") == dict.fromkeys("ab", "failed")


def test_an_old_member_that_fails_as_a_new_one_joins_is_listed_although_younger_ones_were_reaped():
    world = play("new a b c; wait 5; new e; wait 5; leave e; skip 25; wait 20; cut c; wait 4; new d; wait 70")
    assert views(world, "c") == dict.fromkeys("abd", "failed") and not views(world, "e")


def test_the_last_member_with_a_service_is_passed_on_after_others_are_reaped():
    world = play("new a b c; wait 5; stop c; wait 5; stop b; skip 25; wait 20; new d; wait 20")
    assert views(world, "c") == dict.fromkeys("ad", "left") and not views(world, "b")


def test_a_failure_that_no_member_has_seen_is_passed_on():
    world = play("new a b c; wait 5; cut a b c; wait 5; start a b; wait 15; new d; wait 1")
    assert views(world, "c") == dict.fromkeys("abd", "failed")


def test_the_only_witness_of_a_leave_corrects_all_others_within_a_minute():
    others = "a b d e f g h i j k"
    history = f"new {others} c l; wait 5; cut {others}; wait 20; stop c; wait 5; cut l; start {others}; wait 40"
    assert set(views(play(f"{history}; start l; wait 60"), "c").values()) == {"left"}


def failures(names, horizon=0, **fields):
    records = [
        DepartureRecord(name, bytes([10, 0, 0, 9]), 7946, b"", 1, 0, "", 1, False)._replace(**fields) for name in names
    ]
    return encode_push_pull(
        PushPullState(2, dict.fromkeys(names, 1), [], 1, 1, failed=names, departures=records, horizon=horizon)
    )


def merged(*states, dialled_by=None, **settings):
    bench = SerfBench(**settings)
    for state in states:
        bench.serf.merge_remote_state(state, True, bench.now, bench.out, dialled_by)
    return bench.serf


def test_the_list_and_the_push_pulls_are_bounded():
    serf = merged(*(failures([f"{batch}-{number}" for number in range(1000)]) for batch in range(5)))
    assert len(serf.departures.failed) == LISTED_MAX
    sent = [decode_push_pull(serf.local_state(join, 0.0)).departures for join in (True, False, False)]
    assert list(map(len, sent)) == [DEPARTURES_MAX, SAMPLE_MAX, SAMPLE_MAX] and sent[1] != sent[2]
    with pytest.raises(WireError):
        merged(failures(["a"] * (DEPARTURES_MAX + 1)))
    assert decode_push_pull(failures(["a"], age_ms=2**63)).departures[0].age_ms == DEPARTURE_AGE_MS_MAX


@pytest.mark.parametrize(
    "fields",
    [
        {"addr": b"123"},
        {"port": 0},
        {"meta": bytes(513)},
        {"name": ""},
        {"name": "me"},
        {"name": "a b"},
        {"age_ms": 10**9},
    ],
)
def test_an_invalid_or_expired_record_is_ignored(fields):
    serf = merged(failures(["a"], **fields), failures(["ipv6"], addr=bytes(15) + b"\1"), validate_names=True)
    assert list(serf.departures.failed) == ["ipv6"]


@pytest.mark.parametrize(("settings", "limit_s"), [({}, ABSENCE_S), ({"tombstone_timeout_s": 60}, 60)])
def test_records_become_stale_after_a_long_time_without_a_push_pull(settings, limit_s):
    serf = merged(failures(["a"]), **settings)
    merged_at = serf.departures.failed["a"].since
    states = [decode_push_pull(serf.local_state(True, merged_at + after_s)) for after_s in (limit_s, limit_s + 1)]
    assert [state.departures[0].is_stale for state in states] == [False, True]


@pytest.mark.parametrize(
    ("ltime", "is_stale", "horizon", "is_listed"),
    [(4, True, 5, False), (5, True, 5, True), (4, False, 5, True), (4, False, 4, False), (5, False, 4, True)],
)
def test_a_receiver_ignores_a_record_below_its_horizon_if_it_may_be_stale(ltime, is_stale, horizon, is_listed):
    serf = merged(
        encode_push_pull(PushPullState(9, {}, [], 1, 1, horizon=5)),
        failures(["a"], horizon, ltime=ltime, is_stale=is_stale),
    )
    assert ("a" in serf.departures.failed) == is_listed


def test_a_host_without_a_member_adds_no_departures():
    assert not merged(failures(["a"]), dialled_by=("192.0.2.1", 40000)).departures.failed


def test_a_member_confirms_a_leave_of_which_all_gossip_is_lost(monkeypatch):
    monkeypatch.setattr(Memberlist, "send_user_to_many", lambda *_: None)
    world = play("new a b; wait 5; split b; reboot b; wait 2; heal; wait 4")
    assert world.hosts["a"].core.member("b").stop == "reboot"


@pytest.mark.parametrize(
    ("fault", "timeout_s", "duration_s"), [("heal", 10, 1.9), ("split b", 10, CONFIRMATION_MAX_S), ("split b", 5, 2.5)]
)
def test_a_leave_waits_for_its_confirmation_only_within_its_time_limit(fault, timeout_s, duration_s):
    world = play(f"new a b; wait 5; {fault}; stop b", leave_timeout_s=timeout_s)
    host = world.hosts["b"]
    assert world.wait_for(lambda: host.state is not RUNNING, 10) == pytest.approx(duration_s, abs=0.2)
    assert any("confirmed" in text for _, _, text in host.notices) == (fault != "heal")


def test_the_time_of_a_leave_is_corrected_repeatedly_but_not_beyond_what_this_process_saw():
    bench = SerfBench()
    member = bench.member_joins("a")
    bench.member_goes_down("a")
    failed_at = member.changed
    bench.serf.roster.apply_leave_intent("a", 5, failed_at + 100, bench.out)
    for offered_s, expected_s in (80, 80), (90, 80), (20, 20), (-50, 0):
        bench.serf.roster.backdate_leave(member, failed_at + offered_s)
        assert member.since == failed_at + expected_s
