"""Where gossipd is deliberately stricter than the reference, and what it remembers as evidence."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossipd.core.effects import INFO, Notice
from gossipd.core.swim.memberlist import STOP_COPIES
from gossipd.core.swim.state import INCARNATION_MAX, RESTART_S, WHY_MAX, WITNESS_NAMES_MAX, WITNESSES_MAX
from gossipd.core.swim.table import ALIVE, DEAD, NAMES_AT_ADDRESS_MAX, SUSPECT
from gossipd.core.wire.messages import Alive, Dead, Suspect
from tests.support.swim import STRANGER, Bench, alive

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
    bench.forget_news()
    bench.swim.on_alive(message, STRANGER, 1.0, bench.out)
    assert len(bench.swim.members) == 1 and len(bench.swim.queue) == 0


@pytest.mark.parametrize(
    "accuse",
    [
        lambda b, i: b.swim.on_suspect(Suspect(i, "me", "x"), STRANGER, 1.0, b.out),
        lambda b, i: b.swim.on_dead(Dead(i, "me", "x"), STRANGER, 1.0, b.out),
        lambda b, i: b.swim.on_alive(alive("me", i, b"forged", b.config.addr), STRANGER, 1.0, b.out),
    ],
    ids=["suspect", "dead", "alive"],
)
def test_after_the_last_incarnation_a_refutation_starts_over(accuse) -> None:  # type: ignore[no-untyped-def]
    bench = Bench()
    found = []
    for incarnation in (INCARNATION_MAX - 1, INCARNATION_MAX, INCARNATION_MAX, 3):
        accuse(bench, incarnation)
        found.append(bench.swim.incarnation)
    bench.run(2.0)  # every refutation can be sent
    assert found == [INCARNATION_MAX, 1, 1, 4] and bench.member("me").state == ALIVE


def test_the_table_has_a_limit() -> None:
    bench = Bench(members_max=3)
    for name in "abcd":
        bench.swim.on_alive(alive(name), STRANGER, 1.0, bench.out)
    assert len(bench.swim.members) == 3


def test_one_address_and_port_has_few_names_and_one_address_has_many() -> None:
    bench = Bench()
    for number in range(100):
        bench.swim.on_alive(alive(f"x{number}", addr=bytes(4), port=7946), STRANGER, 1.0, bench.out)
        bench.swim.on_alive(alive(f"y{number}", addr=bytes(4), port=8000 + number), STRANGER, 1.0, bench.out)
    assert len(bench.swim.members) == 1 + NAMES_AT_ADDRESS_MAX + 100
    bench.swim.on_dead(Dead(1, "x0", "x0"), STRANGER, 2.0, bench.out)
    bench.swim.on_alive(alive("renamed", addr=bytes(4), port=7946), STRANGER, 3.0, bench.out)
    assert bench.member("renamed").state == ALIVE


def test_port_zero_means_our_own_bind_port() -> None:
    bench = Bench(bind_port=7999)
    bench.swim.on_alive(alive("bea", port=0), STRANGER, 1.0, bench.out)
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
    bench.swim.on_suspect(Suspect(1, "bea", "cal", witnesses), STRANGER, 1.0, bench.out)
    assert bench.swim.suspicions["bea"].refused_by == ()


def test_evidence_of_a_refused_port_is_passed_on_to_a_node_that_already_suspects() -> None:
    bench = Bench(verify_suspicions=False, probe_interval_s=1000)
    bea, *_ = bench.add("bea", "cal", "dan", "eve", "fay")
    for accuser in ("cal", "dan", "eve"):
        bench.swim.on_suspect(Suspect(1, "bea", accuser), STRANGER, 1.0, bench.out)
    bench.forget_news()
    bench.swim.on_suspect(Suspect(1, "bea", "fay", ("fay", "cal", "dan")), STRANGER, 2.0, bench.out)
    bench.run(2.1)
    assert bench.sent(Suspect)[0].refused == ("fay", "cal", "dan")  # type: ignore[union-attr]
    bench.swim.advance(3.0, bench.out)
    assert bea.state == DEAD and bea.reason == "declared dead by me: port refused, seen by fay, cal, dan"


def test_why_another_node_declared_a_death_is_remembered() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.swim.on_dead(Dead(1, "bea", "cal", "port refused, seen by cal"), STRANGER, 1.0, bench.out)
    assert bea.reason == "declared dead by cal: port refused, seen by cal"


def test_a_death_that_comes_without_a_reason_gets_ours() -> None:
    """Serf's agents send none."""
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.swim.on_suspect(Suspect(1, "bea", "cal"), STRANGER, 1.0, bench.out)
    bench.swim.on_dead(Dead(1, "bea", "dan"), STRANGER, 5.0, bench.out)
    assert bea.reason == "declared dead by dan: no response for 4.0 s, suspected by cal"


def test_a_suspicion_says_who_suspects() -> None:
    bench = Bench(verify_suspicions=False)
    (bea,) = bench.add("bea")
    bench.swim.on_suspect(Suspect(1, "bea", "cal"), STRANGER, 1.0, bench.out)
    assert bea.state == SUSPECT and bea.reason == "suspected by cal"
    assert [effect for effect in bench.out if isinstance(effect, Notice)] == [
        Notice(INFO, "member suspected name='bea' why='suspected by cal'", "bea")
    ]


def test_the_longest_names_still_fit_a_packet() -> None:
    names = [f"{i}".rjust(512, "x") for i in range(5)]
    bench = Bench(verify_suspicions=False, probe_interval_s=1000)
    bench.add(*names)
    bench.swim.on_suspect(Suspect(1, names[0], names[1], tuple(names[1:4])), STRANGER, 1.0, bench.out)
    bench.run(3.0)
    assert sum(len(n) for n in names[1:4]) > WITNESS_NAMES_MAX
    assert {m.refused for m in bench.sent(Suspect)} == {()}  # type: ignore[union-attr]
    why = bench.sent(Dead)[0].why  # type: ignore[union-attr]
    assert why.startswith("port refused, seen by") and len(why) == WHY_MAX


def test_only_six_version_numbers_are_kept_and_passed_on() -> None:
    bench = Bench(eager=False)
    bench.forget_news()
    bench.swim.on_alive(alive("bea", vsn=GOOD + bytes(60000)), STRANGER, 1.0, bench.out)
    assert bench.member("bea").vsn == GOOD and len(bench.swim.queue.select(0, 1 << 20, 1.0)[0]) < 100


def test_evidence_from_before_an_answer_does_not_come_back_with_a_late_copy() -> None:
    bench = Bench(verify_suspicions=False, probe_interval_s=1)
    bea, *_ = bench.add("bea", "cal", "dan", "eve")
    accusation = Suspect(1, "bea", "cal", ("cal", "dan", "eve"))
    bench.swim.on_suspect(accusation, STRANGER, 1.0, bench.out)
    bench.swim.on_ack(bea)
    bench.swim.on_suspect(accusation, STRANGER, 1.2, bench.out)
    assert bench.swim.timeouts.next_deadline() > 5.0


def test_forgetting_a_record_changes_the_version_of_the_list() -> None:
    bench = Bench()
    (bea,) = bench.add("bea")
    bench.swim.on_dead(Dead(1, "bea", "bea"), STRANGER, 1.0, bench.out)
    version = bench.swim.version
    for now in range(100, 110):
        bench.prober.advance(float(now), bench.out)
    assert bench.swim.members.get("bea") is None and bench.swim.version > version


def test_with_the_setting_at_zero_the_evidence_of_others_is_ignored_too() -> None:
    bench = Bench(verify_suspicions=False, refusal_witnesses=0)
    bea, *_ = bench.add("bea", "cal", "dan", "eve")
    bench.swim.on_suspect(Suspect(1, "bea", "cal", ("cal", "dan", "eve")), STRANGER, 1.0, bench.out)
    bench.swim.advance(3.0, bench.out)
    assert bea.state == SUSPECT


WITNESSES = ("cal", "dan", "eve")


def a_stopped_member() -> Bench:
    """bea was suspected, then announced at 1.0 that it stops. Then three members suspect it as its port is refused."""
    bench = Bench(verify_suspicions=False, probe_interval_s=1)
    bench.add("bea", *WITNESSES)
    bench.swim.on_suspect(Suspect(1, "bea", "cal"), STRANGER, 0.9, bench.out)
    bench.swim.on_alive(alive("bea", 2, stopping=True), STRANGER, 1.0, bench.out)
    for witness in WITNESSES:
        bench.swim.on_suspect(Suspect(2, "bea", witness, WITNESSES), STRANGER, 1.1, bench.out)
    return bench


def test_a_member_that_announced_its_stop_has_time_to_restart() -> None:
    """Later copies change nothing, with our key or without, as Serf's agents forward them."""
    bench = a_stopped_member()
    for copy in (alive("bea", 2), alive("bea", 2, stopping=True)):
        bench.swim.on_alive(copy, STRANGER, 3.0, bench.out)
    bench.swim.advance(1.0 + RESTART_S - 0.01, bench.out)
    assert bench.member("bea").state == SUSPECT
    bench.swim.advance(1.0 + RESTART_S, bench.out)
    assert bench.member("bea").state == DEAD


def test_a_crash_after_the_restart_is_detected_as_quickly_as_any() -> None:
    bench = a_stopped_member()
    bench.swim.on_alive(alive("bea", 3), STRANGER, 2.0, bench.out)
    bench.swim.on_suspect(Suspect(3, "bea", "cal", WITNESSES), STRANGER, 2.1, bench.out)
    bench.swim.advance(2.1 + bench.config.refusal_grace_s, bench.out)
    assert bench.member("bea").state == DEAD


def test_a_forged_notice_that_we_stop_is_refuted() -> None:
    bench = Bench()
    bench.add("bea")
    forged = bench.swim.stop()
    bench.swim.on_alive(replace(forged, incarnation=9), STRANGER, 1.0, bench.out)
    bench.run(1.1)
    (refutation,) = bench.sent(Alive, bench.member("bea").address)
    assert refutation == replace(forged, incarnation=10, stopping=False)


def test_a_node_that_stops_announces_it_to_each_member_twice_as_nothing_follows() -> None:
    bench = Bench()
    bea, cal = bench.add("bea", "cal")
    bench.membership.stop(bench.out)
    notice = replace(bench.swim.own_alive(), stopping=True)
    assert notice.incarnation == 2
    assert [bench.packets(member.address) for member in (bea, cal)] == [
        [(member.address, notice)] * STOP_COPIES for member in (bea, cal)
    ]
