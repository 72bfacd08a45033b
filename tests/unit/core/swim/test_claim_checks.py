"""Claims that would change much are checked with the node that they are about: new members answer a ping first."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import pack_ip, unpack_ip
from gossipd.core.effects import Effect, Rejected
from gossipd.core.swim.claim_checks import OLD_ADDRESS_PINGS, PINGS_EACH, REPEATED_AT_ONCE, TRUSTED_AT_ONCE
from gossipd.core.swim.pings import PINGS_MAX
from gossipd.core.swim.push_pull import CHECKS_AT_ONCE, CHECKS_PER_S
from gossipd.core.swim.state import INCARNATION_MAX
from gossipd.core.swim.table import ALIVE, INCARNATION_LEAP, LEFT, SUSPECT, Member, MemberState
from gossipd.core.wire.messages import Ack, Alive, Dead, Ping, PushPull, PushPullEntry, Suspect
from tests.support.swim import STRANGER, Bench, address_number, alive

ELSEWHERE = bytes([10, 9, 9, 9])


class Claiming(Bench):
    """A bench with members bea and cal, at time 10; nothing but gossip goes on by itself."""

    def __init__(self) -> None:
        super().__init__(probe_interval_s=1000, push_pull_interval_s=0)
        self.bea, _ = self.add("bea", "cal")
        self.claim_checks = self.membership.claim_checks

    def says(self, message: Alive | Suspect | Dead, now: float = 10.0) -> None:
        checks = self.claim_checks
        receive = {Alive: checks.accept, Suspect: checks.on_suspect, Dead: checks.on_dead}
        receive[type(message)](message, STRANGER, now, self.out)  # type: ignore[operator]

    def answers(self, address: tuple[str, int], now: float) -> None:
        ping = self.sent(Ping, address)[-1]
        assert isinstance(ping, Ping)
        self.prober.on_ack(Ack(ping.seq), address, now, self.out)

    def replies(
        self, member: Member, incarnation: int, meta: bytes = b"", addr: bytes | None = None, port: int = 7946
    ) -> None:
        """The member's own list comes back in the push/pull that we started."""
        (exchange,) = self.exchanges("sync")
        assert exchange.to == member.address
        entry = PushPullEntry(member.name, addr or member.addr, port, meta, incarnation, ALIVE, member.vsn)
        self.membership.exchanges.finished(exchange.id, PushPull(False, [entry]), None, 11.0, self.out)
        self.out.clear()


def gone(bench: Claiming) -> None:
    bench.bea.set_state(LEFT, 5.0, "left")
    bench.forget_news()


# it moved


def test_a_name_moves_when_its_old_address_does_not_answer() -> None:
    bench = Claiming()
    gone(bench)
    before = bench.bea.address
    bench.says(alive("bea", 1, addr=ELSEWHERE))
    assert bench.bea.state == LEFT
    bench.run(11.0)
    assert len(bench.sent(Ping, before)) == OLD_ADDRESS_PINGS
    assert bench.bea.state == ALIVE and bench.bea.addr == ELSEWHERE


def test_a_name_stays_where_it_answers() -> None:
    bench = Claiming()
    gone(bench)
    bench.says(alive("bea", 1, addr=ELSEWHERE))
    bench.run(10.2)  # the first ping is lost
    bench.answers(bench.bea.address, 10.2)
    bench.run(12.0)
    assert bench.bea.state == LEFT and bench.bea.addr != ELSEWHERE


@pytest.mark.parametrize("state", [ALIVE, LEFT])
def test_a_member_that_answers_at_its_old_address_says_itself_where_it_is(state: MemberState) -> None:
    for moved in (False, True):
        bench = Claiming()
        before = bench.bea.addr
        bench.bea.set_state(state, 5.0, "")
        bench.says(alive("bea", 1, addr=ELSEWHERE))
        if state == LEFT:
            bench.answers(bench.bea.address, 10.01)
        bench.run(11.0)
        assert bench.bea.addr == before
        bench.replies(bench.bea, 1, addr=ELSEWHERE if moved else None, port=0)
        assert bench.bea.addr == (ELSEWHERE if moved else before) and bench.bea.port == 7946
        assert bench.bea.state == (ALIVE if moved else state)


def test_a_flood_of_pings_gives_no_name_away() -> None:
    bench = Claiming()
    gone(bench)
    bench.says(alive("bea", 1, addr=ELSEWHERE))
    for number in range(PINGS_MAX):
        bench.membership.claim_checks.on_alive(alive(f"x{number}"), STRANGER, 10.0, bench.out)
    bench.run(12.0)
    assert bench.bea.state == LEFT


# a far incarnation


@pytest.mark.parametrize("forged", [INCARNATION_LEAP + 2, INCARNATION_MAX], ids=str)
def test_a_far_incarnation_counts_only_if_the_member_itself_says_so(forged: int) -> None:
    for own in (1, forged):
        bench = Claiming()
        bench.says(alive("bea", forged, meta=b"forged"))
        assert bench.bea.incarnation == 1 and bench.bea.meta == b""
        bench.run(11.0)
        bench.replies(bench.bea, own, b"true" if own > 1 else b"")
        assert bench.bea.incarnation == own and bench.bea.meta != b"forged"


def test_a_member_may_go_back_to_a_low_incarnation() -> None:
    bench = Claiming()
    bench.bea.incarnation = INCARNATION_MAX
    bench.says(alive("bea", 1, meta=b"new"))
    bench.run(11.0)
    bench.replies(bench.bea, 1, b"new")
    assert (bench.bea.incarnation, bench.bea.meta) == (1, b"new")


def test_a_member_that_is_asked_speaks_for_itself_only() -> None:
    bench = Claiming()
    bench.says(alive("bea", 5000))
    bench.run(11.0)
    (exchange,) = bench.exchanges("sync")
    state = PushPull(
        False,
        [
            PushPullEntry(name, address_number(name), 7946, b"new", 5000, ALIVE, bench.bea.vsn)
            for name in ("bea", "cal", "dan")
        ],
        b"upper",
    )
    bench.membership.exchanges.finished(exchange.id, state, None, 11.0, bench.out)
    assert bench.bea.meta == b"new" and bench.member("cal").meta == b""
    assert bench.swim.members.get("dan") is None and bench.upper.states == []


def test_forged_incarnations_make_us_ask_few_members() -> None:
    bench = Claiming()
    names = [f"x{number}" for number in range(3 * CHECKS_AT_ONCE)]
    bench.add(*names)
    for name in names:
        bench.says(alive(name, 5000))
    bench.run(12.0)
    assert CHECKS_AT_ONCE <= len(bench.exchanges("sync")) <= CHECKS_AT_ONCE + 2 * CHECKS_PER_S
    bench.says(alive("bea", 5000), 13.0)
    bench.run(15.0)
    assert bench.exchanges("sync")[-1].to == bench.bea.address


def test_the_list_of_another_member_does_not_decide_a_far_incarnation() -> None:
    bench = Claiming()
    cal = bench.member("cal")
    bench.membership.push_pulls.start(cal.address, False, lambda failure, now, out: None, 10.0, bench.out)
    (exchange,) = bench.exchanges("sync")
    entry = PushPullEntry("bea", bench.bea.addr, 7946, b"forged", 5000, ALIVE, bench.bea.vsn)
    bench.membership.exchanges.finished(exchange.id, PushPull(False, [entry]), None, 10.0, bench.out)
    assert bench.bea.incarnation == 1


@pytest.mark.parametrize("message", [Suspect(5000, "bea", "cal"), Dead(5000, "bea", "cal"), Dead(5000, "bea", "bea")])
def test_an_accusation_with_a_far_incarnation_only_makes_us_look(message: Suspect | Dead) -> None:
    bench = Claiming()
    bench.says(message)
    assert bench.bea.state == ALIVE and len(bench.sent(Ping, bench.bea.address)) == 1


# it left


def test_a_leave_message_counts_unless_the_member_refutes_it() -> None:
    for refuted in (False, True):
        bench = Claiming()
        bench.says(Dead(1, "bea", "bea"))
        assert bench.sent(Dead, bench.bea.address) == [Dead(1, "bea", "bea")], "it hears that it left"
        bench.run(10.2)
        if refuted:
            bench.says(alive("bea", 2), 10.2)
        assert bench.upper.events.count("leave bea") == 0
        bench.run(10.5)
        assert bench.bea.state == (ALIVE if refuted else LEFT)
        assert bench.upper.events.count("leave bea") == (not refuted)


def test_a_suspect_that_left_is_no_failure() -> None:
    bench = Claiming()
    bench.says(Suspect(1, "bea", "cal"))
    assert bench.bea.state == SUSPECT
    bench.says(Dead(1, "bea", "bea"))
    bench.run(10.5)
    assert bench.bea.state == LEFT


def test_a_leave_message_counts_even_if_an_earlier_one_is_being_refuted() -> None:
    bench = Claiming()
    bench.says(Dead(1, "bea", "bea"))
    bench.says(alive("bea", 2), 10.01)
    bench.says(Dead(2, "bea", "bea"), 10.02)
    bench.run(10.5)
    assert bench.bea.state == LEFT


# it is new


def hear(bench: Bench, message: Alive, now: float = 1.0) -> None:
    bench.membership.claim_checks.on_alive(message, STRANGER, now, bench.out)


def pings(bench: Bench) -> list[Ping]:
    return [m for m in bench.sent(Ping) if isinstance(m, Ping)]


def answer(bench: Bench, ping: Ping, now: float = 1.001) -> None:
    bench.prober.on_ack(Ack(ping.seq), STRANGER, now, bench.out)


def quiet_bench() -> Bench:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=0)
    bench.forget_news()
    return bench


def test_a_new_member_is_taken_and_passed_on_when_it_answers() -> None:
    bench = quiet_bench()
    hear(bench, alive("bea"))
    assert len(bench.swim.members) == 1 and len(bench.swim.queue) == 0
    (ping,) = pings(bench)
    assert ping.node == "bea"
    answer(bench, ping)
    assert bench.member("bea").state == ALIVE and len(bench.swim.queue) == 1


def test_copies_of_the_same_news_cost_one_ping_and_the_newest_counts() -> None:
    bench = quiet_bench()
    for incarnation in (3, 7, 5):
        hear(bench, alive("bea", incarnation))
    (ping,) = pings(bench)
    answer(bench, ping)
    assert bench.member("bea").incarnation == 7


def test_a_claim_to_a_name_at_another_address_does_not_hide_the_true_one() -> None:
    bench = quiet_bench()
    hear(bench, alive("bea", addr=bytes([10, 9, 9, 9])))
    hear(bench, alive("bea"))
    answer(bench, pings(bench)[1])
    assert bench.member("bea").addr == address_number("bea")


def test_a_lost_ping_is_repeated_and_silence_is_reported_in_the_end() -> None:
    bench = quiet_bench()
    hear(bench, alive("bea"))
    bench.run(10.0)
    assert len(pings(bench)) == PINGS_EACH and len(bench.swim.members) == 1
    assert [e.detail for e in bench.out if isinstance(e, Rejected)] == ["bea"]
    hear(bench, alive("bea"), 11.0)
    answer(bench, pings(bench)[-1], 11.001)
    assert bench.member("bea").state == ALIVE


def test_a_forged_report_of_a_closed_port_keeps_no_newcomer_out() -> None:
    bench = quiet_bench()
    hear(bench, alive("bea"))
    bench.prober.on_port_refused((unpack_ip(address_number("bea")), 7946), 1.0, bench.out)
    answer(bench, pings(bench)[0])
    assert bench.member("bea").state == ALIVE


def test_hosts_that_are_named_in_a_flood_get_hardly_more_than_one_ping_for_each_message() -> None:
    bench = quiet_bench()
    for number in range(PINGS_MAX):
        hear(bench, alive(f"x{number}"))
    bench.run(5.0)
    assert len(pings(bench)) <= PINGS_MAX + REPEATED_AT_ONCE + 5 * 50


def test_an_honest_newcomer_gets_in_during_a_flood_of_invented_ones() -> None:
    bench = quiet_bench()
    hear(bench, alive("bea"))
    for number in range(PINGS_MAX - 1):
        hear(bench, alive(f"x{number}"))
    answer(bench, pings(bench)[0])
    assert bench.member("bea").state == ALIVE
    for number in range(PINGS_MAX + 1):
        hear(bench, alive(f"y{number}"))
    assert len(bench.membership.claim_checks._new) == PINGS_MAX  # noqa: SLF001


def test_a_newcomer_is_not_shut_out_because_somebody_elses_ping_ends_with_an_exception() -> None:
    def fails(answered: bool, now: float, out: list[Effect]) -> None:
        raise ZeroDivisionError

    bench = quiet_bench()
    bench.membership.ping("x", STRANGER, fails, 1.0, bench.out)
    for number in range(PINGS_MAX - 1):
        hear(bench, alive(f"x{number}"))
    with pytest.raises(ZeroDivisionError):
        hear(bench, alive("bea"))
    answer(bench, pings(bench)[-1])
    assert bench.member("bea").state == ALIVE


def test_a_member_that_left_has_to_answer_at_its_new_address() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    bench.swim.on_dead(Dead(1, "bea", "bea"), STRANGER, 1.0, bench.out)
    hear(bench, alive("bea", 2, addr=bytes([10, 9, 9, 9])))
    answer(bench, pings(bench)[-1])
    assert bea.state == LEFT, "the old address might answer too"
    bench.run(2.0)
    assert bea.state == ALIVE and bea.addr == bytes([10, 9, 9, 9])


def test_names_in_a_push_pull_are_believed_only_by_a_node_that_starts_it_and_is_alone() -> None:
    bench = quiet_bench()
    state = PushPull(True, [PushPullEntry("bea", address_number("bea"), 7946, b"", 1, ALIVE, bench.config.versions)])
    bench.membership.push_pulls.respond(state, STRANGER, 1.0, bench.out)
    assert bench.swim.members.get("bea") is None and [ping.node for ping in pings(bench)] == ["bea"]
    bench.pull(state, 1.0)
    assert bench.member("bea").state == ALIVE
    state.entries[0].name = "cal"
    bench.pull(state, 1.0)
    assert bench.swim.members.get("cal") is None and pings(bench)[-1].node == "cal"


def test_a_node_that_we_join_is_a_member_at_once_and_others_in_its_list_after_a_ping() -> None:
    bench = quiet_bench()
    bench.add("bea")
    host, port = STRANGER
    bench.pull(
        PushPull(
            True,
            [
                PushPullEntry("cal", pack_ip(host), port, b"", 1, ALIVE, bench.config.versions),
                PushPullEntry("dan", address_number("dan"), 7946, b"", 1, ALIVE, bench.config.versions),
            ],
        ),
        1.0,
    )
    assert bench.member("cal").state == ALIVE
    assert bench.swim.members.get("dan") is None and pings(bench)[-1].node == "dan"


def test_who_connected_from_the_host_that_it_names_is_taken_at_once() -> None:
    bench = quiet_bench()
    entries = [
        PushPullEntry(name, address_number(name), 7946, b"", 1, ALIVE, bench.config.versions) for name in ("bea", "cal")
    ]
    source = unpack_ip(address_number("bea")), 40000
    bench.membership.push_pulls.respond(PushPull(True, entries), source, 1.0, bench.out)
    assert bench.member("bea").state == ALIVE
    assert bench.swim.members.get("cal") is None and [ping.node for ping in pings(bench)] == ["cal"]


def test_members_report_new_ones_but_not_thousands() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    for number in range(2 * TRUSTED_AT_ONCE):
        bench.membership.claim_checks.on_alive(alive("x%d" % number), bea.address, 1.0, bench.out)
    assert len(bench.swim.members) == 2 + TRUSTED_AT_ONCE
    assert len(pings(bench)) == TRUSTED_AT_ONCE
