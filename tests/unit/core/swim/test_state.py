"""The member states: where gossipd is deliberately stricter than memberlist, and which evidence it keeps."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from random import Random

import pytest

from gossipd.core.effects import DEBUG, INFO, WARNING, Notice
from gossipd.core.swim.causes import WHY_MAX
from gossipd.core.swim.memberlist import STOP_COPIES, Memberlist
from gossipd.core.swim.state import INCARNATION_MAX, RESTART_S, WITNESS_NAMES_MAX, WITNESSES_MAX, QuietAlive
from gossipd.core.swim.table import ALIVE, DEAD, LEFT, NAMES_AT_ADDRESS_MAX, SUSPECT
from gossipd.core.wire.messages import Alive, Dead, Ping, Suspect
from tests.support.swim import NON_MEMBER, Bench, alive

GOOD = bytes([1, 5, 2, 2, 5, 5])


@pytest.mark.parametrize(
    "message",
    [
        alive(""),
        alive("x", addr=b""),
        alive("x", addr=b"abc"),
        *[
            alive("x", vsn=v)
            for v in (
                b"",
                b"\x01",
                GOOD[:5],
                bytes([5, 5, 5, 2, 5, 5]),
                bytes([1, 1, 1, 2, 5, 5]),
                bytes([0, 5, 2, 2, 5, 5]),
                bytes([1, 5, 9, 2, 5, 5]),
                bytes([1, 5, 2, 6, 7, 6]),
                bytes([1, 5, 2, 2, 5, 9]),
                bytes([4, 2, 2, 2, 5, 5]),
            )
        ],
    ],
    ids=repr,
)
def test_a_record_that_would_poison_the_table_is_ignored_and_not_passed_on(message: Alive) -> None:
    bench = Bench()
    bench.clear_broadcasts()
    bench.states.on_alive(message, NON_MEMBER, 1.0, bench.out)
    assert len(bench.states.members) == 1 and len(bench.states.queue) == 0


@pytest.mark.parametrize(
    "accuse",
    [
        lambda b, i: b.states.on_suspect(Suspect(i, "me", "x"), NON_MEMBER, 1.0, b.out),
        lambda b, i: b.states.on_dead(Dead(i, "me", "x"), NON_MEMBER, 1.0, b.out),
        lambda b, i: b.states.on_alive(alive("me", i, b"forged", b.config.addr), NON_MEMBER, 1.0, b.out),
    ],
    ids=["suspect", "dead", "alive"],
)
def test_after_the_last_incarnation_a_refutation_starts_over(accuse) -> None:  # type: ignore[no-untyped-def]
    bench = Bench()
    incarnations = []
    for incarnation in (INCARNATION_MAX - 1, INCARNATION_MAX, INCARNATION_MAX, 3):
        accuse(bench, incarnation)
        incarnations.append(bench.states.incarnation)
    bench.run(2.0)  # every refutation can be sent
    assert incarnations == [INCARNATION_MAX, 1, 1, 4] and bench.member("me").state == ALIVE


def test_the_table_has_a_limit() -> None:
    bench = Bench(members_max=3)
    for name in "abcd":
        bench.states.on_alive(alive(name), NON_MEMBER, 1.0, bench.out)
    assert len(bench.states.members) == 3


def test_one_address_and_port_has_few_names_and_one_address_has_many() -> None:
    bench = Bench()
    for number in range(100):
        bench.states.on_alive(alive(f"x{number}", addr=bytes(4), port=7946), NON_MEMBER, 1.0, bench.out)
        bench.states.on_alive(alive(f"y{number}", addr=bytes(4), port=8000 + number), NON_MEMBER, 1.0, bench.out)
    assert len(bench.states.members) == 1 + NAMES_AT_ADDRESS_MAX + 100
    bench.states.on_dead(Dead(1, "x0", "x0"), NON_MEMBER, 2.0, bench.out)
    bench.states.on_alive(alive("renamed", addr=bytes(4), port=7946), NON_MEMBER, 3.0, bench.out)
    assert bench.member("renamed").state == ALIVE


def test_port_zero_means_our_own_bind_port() -> None:
    bench = Bench(bind_port=7999)
    bench.states.on_alive(alive("bea", port=0), NON_MEMBER, 1.0, bench.out)
    assert bench.member("bea").port == 7999


@pytest.mark.parametrize(
    "witnesses",
    [
        (*(f"ghost{i}" for i in range(WITNESSES_MAX)), "cal", "dan", "eve"),
        ("cal", "cal", "bea", "dan"),
    ],
    ids=["unknown ones", "the suspect itself, and one twice"],
)
def test_only_different_members_are_witnesses(witnesses: tuple[str, ...]) -> None:
    bench = Bench(verify_suspicions=False)
    bench.add("bea", "cal", "dan", "eve")
    bench.states.on_suspect(Suspect(1, "bea", "cal", witnesses), NON_MEMBER, 1.0, bench.out)
    assert bench.states.suspicions["bea"].refused_by == ()


def test_evidence_of_a_refused_port_is_passed_on_to_a_node_that_already_suspects() -> None:
    bench = Bench(verify_suspicions=False, probe_interval_s=1000)
    bea, *_ = bench.add("bea", "cal", "dan", "eve", "fay")
    for accuser in ("cal", "dan", "eve"):
        bench.states.on_suspect(Suspect(1, "bea", accuser), NON_MEMBER, 1.0, bench.out)
    bench.clear_broadcasts()
    bench.states.on_suspect(Suspect(1, "bea", "fay", ("fay", "cal", "dan")), NON_MEMBER, 2.0, bench.out)
    bench.run(2.1)
    assert bench.sent(Suspect)[0].refused == ("fay", "cal", "dan")  # type: ignore[union-attr]
    bench.states.advance(3.0, bench.out)
    assert bea.state == DEAD and bea.reason == "declared dead by me: port refused, seen by fay, cal, dan"


@pytest.mark.parametrize("suspected", [False, True])
def test_why_another_node_declared_a_death_is_remembered(suspected: bool) -> None:
    bench, unrefuted = Bench(), []
    bench.delegate.on_unrefuted = lambda member, suspected_at: unrefuted.append((member, suspected_at))
    (bea,) = bench.add("bea")
    if suspected:
        bench.states.on_suspect(Suspect(1, "bea", "dan"), NON_MEMBER, 0.5, bench.out)
    bench.states.on_dead(Dead(4, "bea", "cal", "port refused, seen by cal"), NON_MEMBER, 1.0, bench.out)
    assert bea.incarnation == 4
    assert bea.reason == "declared dead by cal: port refused, seen by cal"
    assert unrefuted == ([(bea, 0.5)] if suspected else [])


def test_a_dead_message_without_a_reason_is_explained_by_our_own_suspicion() -> None:
    """Serf's agents send none."""
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    bench.states.on_dead(Dead(1, "bea", "dan"), NON_MEMBER, 5.0, bench.out)
    assert bea.reason == "declared dead by dan: no response for 4.0 s, suspected by cal"


def test_a_suspicion_says_who_suspects() -> None:
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    assert bea.state == SUSPECT and bea.reason == "suspected by cal"
    assert [effect for effect in bench.out if isinstance(effect, Notice)] == [
        Notice(INFO, "member suspected name='bea' why='suspected by cal'", "bea")
    ]


def test_the_longest_names_still_fit_a_packet() -> None:
    names = [f"{i}".rjust(512, "x") for i in range(5)]
    bench = Bench(verify_suspicions=False, probe_interval_s=1000)
    bench.add(*names)
    bench.states.on_suspect(Suspect(1, names[0], names[1], tuple(names[1:4])), NON_MEMBER, 1.0, bench.out)
    bench.run(3.0)
    assert sum(len(n) for n in names[1:4]) > WITNESS_NAMES_MAX
    assert {m.refused for m in bench.sent(Suspect)} == {()}  # type: ignore[union-attr]
    why = bench.sent(Dead)[0].why  # type: ignore[union-attr]
    assert why.startswith("port refused, seen by") and why.endswith(" ...") and len(why) <= WHY_MAX


def test_only_six_version_numbers_are_kept_and_passed_on() -> None:
    bench = Bench(eager=False)
    bench.clear_broadcasts()
    bench.states.on_alive(alive("bea", port=7000, vsn=GOOD + bytes(60000)), NON_MEMBER, 1.0, bench.out)
    assert bench.member("bea").port == 7000
    assert bench.member("bea").vsn == GOOD and len(bench.states.queue.select(0, 1 << 20, 1.0)[0]) < 100


def test_a_late_copy_of_a_suspect_message_does_not_restart_the_grace_period_after_an_ack() -> None:
    bench = Bench(verify_suspicions=False, probe_interval_s=1)
    bea, *_ = bench.add("bea", "cal", "dan", "eve")
    accusation = Suspect(1, "bea", "cal", ("cal", "dan", "eve"))
    bench.states.on_suspect(accusation, NON_MEMBER, 1.0, bench.out)
    bench.states.on_ack(bea)
    bench.states.on_suspect(accusation, NON_MEMBER, 1.2, bench.out)
    assert bench.states.next_deadline() > 5.0 and bench.states.suspicions["bea"].refused_by == ()


def test_forgetting_a_record_changes_the_version_of_the_list() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.states.on_dead(Dead(1, "bea", "bea"), NON_MEMBER, 1.0, bench.out)
    version = bench.states.version
    for now in range(100, 110):
        bench.prober.advance(float(now), bench.out)
    assert bench.states.members.get("bea") is None and bench.states.version > version


def test_with_the_setting_at_zero_the_evidence_of_others_is_ignored_too() -> None:
    bench = Bench(verify_suspicions=False, refusal_witnesses=0)
    bea, *_ = bench.add("bea", "cal", "dan", "eve")
    bench.states.on_suspect(Suspect(1, "bea", "cal", ("cal", "dan", "eve")), NON_MEMBER, 1.0, bench.out)
    bench.states.advance(3.0, bench.out)
    assert bea.state == SUSPECT


WITNESSES = ("cal", "dan", "eve")


def a_stopped_member() -> Bench:
    """Return a bench on which bea announced a stop at 1.0, and three members then reported its port refused."""
    bench = Bench(verify_suspicions=False, probe_interval_s=1)
    bench.add("bea", *WITNESSES)
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 0.9, bench.out)
    bench.states.on_alive(alive("bea", 2, stopping=True), NON_MEMBER, 1.0, bench.out)
    for witness in WITNESSES:
        bench.states.on_suspect(Suspect(2, "bea", witness, WITNESSES), NON_MEMBER, 1.1, bench.out)
    return bench


def test_a_member_that_announced_its_stop_has_time_to_restart() -> None:
    """Late copies of the announcement change nothing, even without the `stopping` field, which Serf's agents drop."""
    bench = a_stopped_member()
    for copy in (alive("bea", 2), alive("bea", 2, stopping=True)):
        bench.states.on_alive(copy, NON_MEMBER, 3.0, bench.out)
    bench.states.advance(1.0 + RESTART_S - 0.01, bench.out)
    assert bench.member("bea").state == SUSPECT
    bench.states.advance(1.0 + RESTART_S, bench.out)
    assert bench.member("bea").state == DEAD


def test_a_crash_after_the_restart_is_detected_as_quickly_as_any() -> None:
    bench = a_stopped_member()
    bench.states.on_alive(alive("bea", 3), NON_MEMBER, 2.0, bench.out)
    bench.states.on_suspect(Suspect(3, "bea", "cal", WITNESSES), NON_MEMBER, 2.1, bench.out)
    bench.states.advance(2.1 + bench.config.refusal_grace_s, bench.out)
    assert bench.member("bea").state == DEAD


def test_a_forged_notice_that_we_stop_is_refuted() -> None:
    bench = Bench()
    bench.add("bea")
    forged = bench.states.stop()
    bench.states.on_alive(replace(forged, incarnation=9), NON_MEMBER, 1.0, bench.out)
    bench.run(1.1)
    (refutation,) = bench.sent(Alive, bench.member("bea").address)
    assert refutation == replace(forged, incarnation=10, stopping=False)


def test_a_node_that_stops_announces_it_to_each_member_twice_as_nothing_follows() -> None:
    bench = Bench()
    bea, cal = bench.add("bea", "cal")
    bench.memberlist.stop(bench.out)
    notice = replace(bench.states.own_alive(), stopping=True)
    assert notice.incarnation == 2
    assert [bench.packets(member.address) for member in (bea, cal)] == [
        [(member.address, notice)] * STOP_COPIES for member in (bea, cal)
    ]


@pytest.mark.parametrize(
    ("claim", "level", "description"),
    [
        (alive("me", 5, addr=bytes([127, 0, 47, 1])), DEBUG, "alive"),
        (Dead(5, "me", "me"), DEBUG, "dead from me"),
        (Dead(5, "me", "bea"), WARNING, "dead from bea"),
        (Suspect(5, "me", "bea"), WARNING, "suspect from bea"),
    ],
)
def test_a_refutation_is_a_warning_only_if_another_node_could_not_reach_this_one(claim, level, description) -> None:
    bench = Bench()
    handlers = {Alive: bench.states.on_alive, Suspect: bench.states.on_suspect, Dead: bench.states.on_dead}
    handlers[type(claim)](claim, NON_MEMBER, 1.0, bench.out)
    (notice,) = [effect for effect in bench.out if isinstance(effect, Notice)]
    assert notice.level == level and notice.text.endswith(f"refuting claim='{description}' incarnation=6")


def test_input_before_the_start_fails_loudly() -> None:
    bench = Bench()
    unstarted = Memberlist(bench.config, bench.envelope, Random(1))
    with pytest.raises(RuntimeError, match="start"):
        unstarted.prober.on_ping(Ping(1, "me"), NON_MEMBER, 1.0, [])


def test_a_node_without_evidence_of_its_own_declares_a_death_slightly_later() -> None:
    bench = Bench(verify_suspicions=False)
    bench.add("bea", "cal")
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    assert bench.states.next_deadline() == pytest.approx(1.0 + 4.0 + 0.2)


@pytest.mark.parametrize(("delay_s", "state"), [(RESTART_S - 0.1, LEFT), (RESTART_S, DEAD)])
def test_a_dead_member_can_give_up_its_address_by_a_stop_and_a_prompt_leave(delay_s, state) -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.states.on_dead(Dead(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    bench.states.on_alive(alive("bea", 2, stopping=True), NON_MEMBER, 2.0, bench.out)
    assert (bea.state, bea.incarnation) == (DEAD, 2)
    bench.run(2.0)
    assert bench.sent(Alive, bea.address) == [alive("bea", 2, stopping=True)]
    bench.states.on_dead(Dead(2, "bea", "dan"), NON_MEMBER, 2.0, bench.out)
    assert bea.reason == "declared dead by cal"
    bench.states.on_dead(Dead(2, "bea", "bea"), NON_MEMBER, 2.0 + delay_s, bench.out)
    assert bea.state == state
    events = bench.delegate.events.copy()
    bench.states.on_dead(Dead(2, "bea", "bea"), NON_MEMBER, 2.0 + delay_s, bench.out)
    assert bench.delegate.events == events, "a second copy changes nothing"


def test_the_handover_replaces_the_old_record_and_leaves_this_node_above_it() -> None:
    bench = Bench()
    old_record = alive("me", 7, addr=bytes([192, 0, 2, 1]), port=7000)
    assert bench.states.handover_messages(old_record) == (
        replace(old_record, incarnation=8, stopping=True),
        Dead(8, "me", "me"),
    )
    assert bench.states.own_alive().incarnation == bench.states.local.incarnation == 9
    assert bench.states.handover_messages(old_record)[1] == Dead(10, "me", "me"), "the higher incarnation counts"


def test_the_health_score_stays_within_its_limits() -> None:
    bench = Bench(awareness_max=3)
    bench.states.change_health(+10)
    assert bench.states.health == 2
    bench.states.change_health(-10)
    assert bench.states.health == 0


def test_only_a_refutation_changes_the_state_of_a_member_that_is_up() -> None:
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.on_alive(alive("bea", 2), NON_MEMBER, 1.0, bench.out)
    assert (bea.changed, bea.reason, bench.out) == (0.0, "joined", [])
    bench.states.on_suspect(Suspect(2, "bea", "cal"), NON_MEMBER, 2.0, [])
    bench.states.on_alive(alive("bea", 3), NON_MEMBER, 3.0, bench.out)
    assert (bea.state, bea.changed, bea.reason) == (ALIVE, 3.0, "refuted the suspicion")
    assert bench.out == [Notice(INFO, "member no longer suspected name='bea'", "bea")]
    assert bench.states.next_deadline() == inf


def test_the_delegate_learns_of_an_announced_stop_and_of_the_return() -> None:
    bench, restarts = Bench(), []
    bench.delegate.on_restart = lambda member, now: restarts.append((now, member.announced_stop))
    bench.add("bea")
    for number in (2, 3, 4, 5):
        bench.states.on_alive(alive("bea", number, stopping=number == 3), NON_MEMBER, float(number), bench.out)
    assert restarts == [(3.0, True), (4.0, False)]


def test_every_update_changes_the_version_of_the_list_even_if_it_is_not_broadcast() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    versions = [bench.states.version]
    for update in (alive("bea", 2), QuietAlive(3, "bea", bea.addr, bea.port, b"", bea.vsn)):
        bench.states.on_alive(update, NON_MEMBER, 1.0, bench.out)
        versions.append(bench.states.version)
    assert versions[0] < versions[1] < versions[2]


def test_a_node_that_has_left_refutes_nothing_but_still_learns_of_members() -> None:
    bench = Bench()
    bench.delegate.meta = b"tags"
    bench.states.announce(1.0, bench.out)
    bench.states.leave(1.0, bench.out)
    for message in (alive("me", 5, addr=bench.config.addr), alive("bea")):
        bench.states.on_alive(message, NON_MEMBER, 2.0, bench.out)
    assert bench.delegate.events == ["join me", "update me", "leave me", "join bea"]
    assert bench.states.own_alive() == alive("me", 2, b"tags", bench.config.addr)


@pytest.mark.parametrize(
    ("accusers", "witnesses", "stopping", "outages"),
    [
        (["cal"], (), False, []),
        (["cal", "dan"], (), False, [1.0]),
        (["cal"], WITNESSES, False, [1.0]),
        (["cal", "dan"], (), True, []),
    ],
    ids=["one accuser", "confirmed", "port refused", "announced"],
)
def test_a_suspicion_is_an_outage_if_it_was_confirmed_and_not_announced(accusers, witnesses, stopping, outages) -> None:
    bench = Bench(verify_suspicions=False)
    bench.add("bea", *WITNESSES)
    bench.states.on_alive(alive("bea", 2, stopping=stopping), NON_MEMBER, 0.5, bench.out)
    for number, accuser in enumerate(accusers):
        bench.states.on_suspect(Suspect(2, "bea", accuser, witnesses), NON_MEMBER, 1.0 + number / 4, bench.out)
    bench.states.on_alive(alive("bea", 3), NON_MEMBER, 1.5, bench.out)
    assert list(bench.states.probe_history.outages.get("bea", ())) == outages


def test_only_other_members_that_are_alive_are_needed_as_witnesses() -> None:
    bench = Bench()
    bea, cal, _ = bench.add("bea", "cal", "dan")
    cal.set_state(SUSPECT, 1.0, "")
    assert bench.states.witnesses_needed(bea) == 2


def test_the_grace_period_runs_from_the_first_evidence_and_ends_without_a_last_chance_or_doubt() -> None:
    bench = Bench(refusal_witnesses=1)
    bea, *_ = bench.add("bea", *WITNESSES)
    bench.states.change_health(+1)
    bench.states.probe_history.last_ping_received = 1.0
    for now in (1.0, 1.5):
        bench.states.on_suspect(Suspect(1, "bea", "me", ("me",)), None, now, bench.out)
    assert bench.states.next_deadline() == 2.0
    bench.states.advance(2.0, bench.out)
    assert bea.state == DEAD and bench.sent(Ping) == []


def test_an_unhealthy_node_acts_on_its_own_suspicion_if_no_member_could_confirm_it() -> None:
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.states.change_health(+1)
    bench.states.probe_history.last_ping_received = 1.0
    bench.states.on_suspect(Suspect(1, "bea", "me"), None, 1.0, bench.out)
    bench.states.advance(4.5, bench.out)
    assert bea.state == SUSPECT and len(bench.sent(Ping, bea.address)) == 1
    bench.states.advance(5.0, bench.out)
    assert bea.state == DEAD


@pytest.mark.parametrize(("length", "rest"), [(WHY_MAX, " {}"), (WHY_MAX + 1, " ...")])
def test_a_reason_is_cut_after_a_word_only_if_it_is_too_long(length: int, rest: str) -> None:
    witness = "x" * (length - len("port refused, seen by ") - 2) + " y"
    bench = Bench(verify_suspicions=False, refusal_witnesses=1)
    bea, _ = bench.add("bea", witness)
    bench.states.on_suspect(Suspect(1, "bea", witness, (witness,)), NON_MEMBER, 1.0, bench.out)
    bench.states.advance(2.0, bench.out)
    assert bea.reason == "declared dead by me: port refused, seen by" + rest.format(witness)


@pytest.mark.parametrize(
    ("state", "reclaim_s", "may"),
    [(LEFT, 0.0, True), (DEAD, 0.0, False), (DEAD, 9.0, True), (DEAD, 10.0, False), (SUSPECT, 9.0, False)],
)
def test_a_name_is_free_once_its_member_has_left_or_has_been_dead_for_long_enough(state, reclaim_s, may) -> None:
    bench = Bench(dead_node_reclaim_s=reclaim_s)
    (bea,) = bench.add("bea")
    bea.set_state(state, 5.0, "")
    assert bench.states.may_take_over_name(bea, 15.0) is may


def test_the_name_of_a_member_that_is_listed_at_this_nodes_address_is_free_but_this_nodes_own_is_not() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bea.move(bench.config.addr, bench.config.port)
    assert [bench.states.may_take_over_name(bench.member(name), 1.0) for name in ("bea", "me")] == [True, False]


@pytest.mark.parametrize(("witnesses", "acked"), [(WITNESSES, True), (WITNESSES[:2], False)], ids=["stale", "too few"])
def test_a_repeated_suspicion_whose_witnesses_do_not_count_is_not_passed_on(witnesses, acked: bool) -> None:
    bench = Bench(verify_suspicions=False)
    bea, *_ = bench.add("bea", *WITNESSES)
    bench.states.on_suspect(Suspect(1, "bea", "cal"), NON_MEMBER, 1.0, bench.out)
    if acked:
        bench.states.on_ack(bea)
    bench.clear_broadcasts()
    bench.states.on_suspect(Suspect(1, "bea", "cal", witnesses), NON_MEMBER, 1.1, bench.out)
    assert len(bench.states.queue) == 0


def test_each_refutation_worsens_the_health_score_by_one() -> None:
    bench = Bench()
    for incarnation in (1, 2):
        bench.states.on_suspect(Suspect(incarnation, "me", "bea"), NON_MEMBER, 1.0, bench.out)
    assert bench.states.health == 2


def test_a_member_that_moves_to_another_port_of_its_host_is_updated() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.states.apply_own_alive(bea, alive("bea", 2, port=7000), 1.0, bench.out)
    assert (bea.address[1], bench.delegate.events[-1]) == (7000, "update bea")
