"""Risky claims are verified with the node that they are about before they are applied."""

from __future__ import annotations

from random import Random

import pytest

from gossipd.core.addresses import pack_ip, unpack_ip
from gossipd.core.effects import Effect, Rejected
from gossipd.core.swim.claim_verification import (
    DEATH_PINGS,
    NEW_MEMBER_PINGS,
    OLD_ADDRESS_PINGS,
    RETRY_BURST,
    TRUSTED_AT_ONCE,
    VERIFY_SPREAD_S,
)
from gossipd.core.swim.push_pull import EXTRA_SYNCS_AT_ONCE, EXTRA_SYNCS_PER_S
from gossipd.core.swim.state import INCARNATION_MAX
from gossipd.core.swim.table import ALIVE, DEAD, INCARNATION_LEAP, LEFT, SUSPECT, Member, MemberState
from gossipd.core.wire.messages import Ack, Alive, Dead, Ping, PushPull, PushPullEntry, Suspect
from tests.support.swim import NON_MEMBER, Bench, addr_for, alive

ELSEWHERE = bytes([10, 9, 9, 9])


@pytest.fixture
def pings_max(monkeypatch: pytest.MonkeyPatch) -> int:
    """Lower the limit on pings in progress, so that a small flood reaches it, and return the new limit."""
    monkeypatch.setattr("gossipd.core.swim.pings.PINGS_MAX", 256)
    return 256


class ClaimBench(Bench):
    """A bench with the members bea and cal, on which neither probes nor periodic push/pulls run."""

    def __init__(self) -> None:
        super().__init__(probe_interval_s=1000, push_pull_interval_s=0)
        self.bea, _ = self.add("bea", "cal")
        self.claim_verifier = self.memberlist.claim_verifier

    def receive(self, message: Alive | Suspect | Dead, now: float = 10.0) -> None:
        verifier = self.claim_verifier
        handlers = {Alive: verifier.accept, Suspect: verifier.on_suspect, Dead: verifier.on_dead}
        handlers[type(message)](message, NON_MEMBER, now, self.out)  # type: ignore[operator]

    def acknowledge_last_ping(self, address: tuple[str, int], now: float) -> None:
        ping = self.sent(Ping, address)[-1]
        assert isinstance(ping, Ping)
        self.prober.on_ack(Ack(ping.seq), address, now, self.out)

    def reply_with_own_entry(
        self, member: Member, incarnation: int, meta: bytes = b"", addr: bytes | None = None, port: int = 7946
    ) -> None:
        """Complete the push/pull that the bench has started with a reply that holds the member's entry about itself."""
        (exchange,) = self.exchanges("sync")
        assert exchange.to == member.address
        entry = PushPullEntry(member.name, addr or member.addr, port, meta, incarnation, ALIVE, member.vsn)
        self.memberlist.exchanges.on_finished(exchange.id, PushPull(False, [entry]), None, 11.0, self.out)
        self.out.clear()


def mark_bea_left(bench: ClaimBench) -> None:
    bench.bea.set_state(LEFT, 5.0, "left")
    bench.clear_broadcasts()


# New addresses


def test_a_name_moves_when_its_old_address_does_not_answer() -> None:
    bench = ClaimBench()
    mark_bea_left(bench)
    before = bench.bea.address
    bench.receive(alive("bea", 1, addr=ELSEWHERE))
    assert bench.bea.state == LEFT
    bench.run(11.0)
    assert len(bench.sent(Ping, before)) == OLD_ADDRESS_PINGS
    assert bench.bea.state == ALIVE and bench.bea.addr == ELSEWHERE
    mark_bea_left(bench)
    bench.receive(alive("bea", 1), 12.0)
    bench.run(13.0)
    assert bench.bea.address == before, "it can move again"


def test_a_name_does_not_move_while_its_old_address_acknowledges_pings() -> None:
    bench = ClaimBench()
    mark_bea_left(bench)
    bench.receive(alive("bea", 1, addr=ELSEWHERE))
    bench.run(10.2)  # the first ping is lost
    bench.acknowledge_last_ping(bench.bea.address, 10.2)
    bench.run(12.0)
    assert bench.bea.state == LEFT and bench.bea.addr != ELSEWHERE


@pytest.mark.parametrize("state", [ALIVE, LEFT])
def test_a_member_that_acknowledges_at_its_old_address_decides_its_address_itself(state: MemberState) -> None:
    for moved in (False, True):
        bench = ClaimBench()
        before = bench.bea.addr
        bench.bea.set_state(state, 5.0, "")
        bench.receive(alive("bea", 1, addr=ELSEWHERE))
        if state == LEFT:
            bench.acknowledge_last_ping(bench.bea.address, 10.01)
        bench.run(11.0)
        assert bench.bea.addr == before
        bench.reply_with_own_entry(bench.bea, 1, addr=ELSEWHERE if moved else None, port=0)
        assert bench.bea.addr == (ELSEWHERE if moved else before) and bench.bea.port == 7946
        assert bench.bea.state == (ALIVE if moved else state)


def test_a_flood_of_pings_gives_no_name_away(pings_max: int) -> None:
    bench = ClaimBench()
    mark_bea_left(bench)
    bench.receive(alive("bea", 1, addr=ELSEWHERE))
    for number in range(pings_max):
        bench.memberlist.claim_verifier.on_alive(alive(f"x{number}"), NON_MEMBER, 10.0, bench.out)
    bench.run(12.0)
    assert bench.bea.state == LEFT and bench.exchanges("sync") == []


# Far incarnations


@pytest.mark.parametrize("forged", [INCARNATION_LEAP + 2, INCARNATION_MAX], ids=str)
def test_a_far_incarnation_counts_only_if_the_member_itself_says_so(forged: int) -> None:
    for own in (1, forged):
        bench = ClaimBench()
        bench.receive(alive("bea", forged, meta=b"forged"))
        assert bench.bea.incarnation == 1 and bench.bea.meta == b""
        bench.run(11.0)
        bench.reply_with_own_entry(bench.bea, own, b"true" if own > 1 else b"")
        assert bench.bea.incarnation == own and bench.bea.meta != b"forged"


def test_a_member_may_go_back_to_a_low_incarnation() -> None:
    bench = ClaimBench()
    bench.bea.incarnation = INCARNATION_MAX
    bench.receive(alive("bea", 1, meta=b"new"))
    bench.run(11.0)
    bench.reply_with_own_entry(bench.bea, 1, b"new")
    assert (bench.bea.incarnation, bench.bea.meta) == (1, b"new")


def test_a_checking_push_pull_applies_only_the_peers_own_entry() -> None:
    bench = ClaimBench()
    bench.receive(alive("bea", 5000))
    bench.run(11.0)
    (exchange,) = bench.exchanges("sync")
    state = PushPull(
        False,
        [
            PushPullEntry(name, addr_for(name), 7946, b"new", 5000, ALIVE, bench.bea.vsn)
            for name in ("bea", "cal", "dan")
        ],
        b"upper",
    )
    bench.memberlist.exchanges.on_finished(exchange.id, state, None, 11.0, bench.out)
    assert bench.bea.meta == b"new" and bench.member("cal").meta == b""
    assert bench.states.members.get("dan") is None and bench.delegate.states == []


def test_forged_incarnations_make_us_ask_few_members() -> None:
    bench = ClaimBench()
    names = [f"x{number}" for number in range(3 * EXTRA_SYNCS_AT_ONCE)]
    bench.add(*names)
    for name in names:
        bench.receive(alive(name, 5000))
    bench.run(12.0)
    assert EXTRA_SYNCS_AT_ONCE <= len(bench.exchanges("sync")) <= EXTRA_SYNCS_AT_ONCE + 2 * EXTRA_SYNCS_PER_S
    bench.receive(alive("bea", 5000), 13.0)
    bench.run(15.0)
    assert bench.exchanges("sync")[-1].to == bench.bea.address


def test_the_list_of_another_member_does_not_decide_a_far_incarnation() -> None:
    bench = ClaimBench()
    cal = bench.member("cal")
    bench.memberlist.push_pulls.start(cal.address, False, lambda failure, now, out: None, 10.0, bench.out)
    (exchange,) = bench.exchanges("sync")
    entry = PushPullEntry("bea", bench.bea.addr, 7946, b"forged", 5000, ALIVE, bench.bea.vsn)
    bench.memberlist.exchanges.on_finished(exchange.id, PushPull(False, [entry]), None, 10.0, bench.out)
    assert bench.bea.incarnation == 1


@pytest.mark.parametrize("message", [Suspect(5000, "bea", "cal"), Dead(5000, "bea", "cal"), Dead(5000, "bea", "bea")])
def test_a_suspect_or_dead_message_with_a_far_incarnation_only_starts_a_probe(message: Suspect | Dead) -> None:
    bench = ClaimBench()
    bench.receive(message)
    assert bench.bea.state == ALIVE and len(bench.sent(Ping, bench.bea.address)) == 1


# Leave messages


def test_a_leave_message_counts_unless_the_member_refutes_it() -> None:
    for refuted in (False, True):
        bench = ClaimBench()
        bench.receive(Dead(1, "bea", "bea"))
        assert bench.sent(Dead, bench.bea.address) == [Dead(1, "bea", "bea")], "it hears that it left"
        bench.run(10.2)
        if refuted:
            bench.receive(alive("bea", 2), 10.2)
        assert bench.delegate.events.count("leave bea") == 0
        bench.run(10.5)
        assert bench.bea.state == (ALIVE if refuted else LEFT)
        assert bench.delegate.events.count("leave bea") == (not refuted)


def test_a_suspect_that_leaves_is_marked_left_rather_than_dead() -> None:
    bench = ClaimBench()
    bench.receive(Suspect(1, "bea", "cal"))
    assert bench.bea.state == SUSPECT
    bench.receive(Dead(1, "bea", "bea"))
    assert bench.bea.state == SUSPECT, "it may refute the leave message too"
    bench.run(10.5)
    assert bench.bea.state == LEFT


def test_a_leave_message_counts_even_if_an_earlier_one_is_being_refuted() -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "bea"))
    bench.receive(alive("bea", 2), 10.01)
    bench.receive(Dead(2, "bea", "bea"), 10.02)
    bench.run(10.5)
    assert bench.bea.state == LEFT


def test_a_leave_message_that_has_been_refuted_is_not_sent_to_the_member_again() -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "bea"))
    bench.receive(alive("bea", 2), 10.01)
    bench.run(10.5)
    bench.receive(Dead(1, "bea", "bea"), 10.5)
    assert bench.sent(Dead) == [Dead(1, "bea", "bea")]


@pytest.mark.parametrize(("incarnation", "state", "addr"), [(1, LEFT, addr_for("bea")), (2, ALIVE, ELSEWHERE)])
def test_a_member_may_move_while_its_earlier_leave_is_being_verified(incarnation, state, addr) -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "bea"))
    receive_alive(bench, alive("bea", incarnation, addr=ELSEWHERE), 10.0)
    if state == ALIVE:
        bench.acknowledge_last_ping(NON_MEMBER, 10.0)
    bench.run(11.0)
    assert (bench.bea.state, bench.bea.addr) == (state, addr)
    assert ("conflict bea" in bench.delegate.events) == (state == LEFT)


# New members


def receive_alive(bench: Bench, message: Alive, now: float = 1.0) -> None:
    bench.memberlist.claim_verifier.on_alive(message, NON_MEMBER, now, bench.out)


def pings(bench: Bench) -> list[Ping]:
    return [m for m in bench.sent(Ping) if isinstance(m, Ping)]


def acknowledge(bench: Bench, ping: Ping, now: float = 1.001) -> None:
    bench.prober.on_ack(Ack(ping.seq), NON_MEMBER, now, bench.out)


def quiet_bench() -> Bench:
    bench = Bench(probe_interval_s=0, push_pull_interval_s=0)
    bench.clear_broadcasts()
    return bench


def test_a_new_member_is_accepted_and_broadcast_when_it_acknowledges() -> None:
    bench = quiet_bench()
    receive_alive(bench, alive("bea"))
    assert len(bench.states.members) == 1 and len(bench.states.queue) == 0
    (ping,) = pings(bench)
    assert ping.node == "bea"
    acknowledge(bench, ping)
    assert bench.member("bea").state == ALIVE and len(bench.states.queue) == 1


def test_repeated_alive_messages_cost_one_ping_and_the_newest_is_applied() -> None:
    bench = quiet_bench()
    for incarnation in (3, 7, 5):
        receive_alive(bench, alive("bea", incarnation))
    (ping,) = pings(bench)
    acknowledge(bench, ping)
    assert bench.member("bea").incarnation == 7


def test_a_claim_to_a_name_at_another_address_does_not_hide_the_true_one() -> None:
    bench = quiet_bench()
    for claim in (alive("bea", addr=ELSEWHERE), alive("bea", port=7000), alive("bea")):
        receive_alive(bench, claim)
    acknowledge(bench, pings(bench)[2])
    assert bench.member("bea").is_at(addr_for("bea"), 7946)


def test_a_lost_ping_is_repeated_and_silence_is_reported_in_the_end() -> None:
    bench = quiet_bench()
    receive_alive(bench, alive("bea"))
    bench.run(10.0)
    assert len(pings(bench)) == NEW_MEMBER_PINGS and len(bench.states.members) == 1
    assert [e.detail for e in bench.out if isinstance(e, Rejected)] == ["bea"]
    receive_alive(bench, alive("bea"), 11.0)
    acknowledge(bench, pings(bench)[-1], 11.001)
    assert bench.member("bea").state == ALIVE


def test_the_ack_of_the_first_ping_counts_until_the_last_one_has_timed_out() -> None:
    bench = quiet_bench()
    receive_alive(bench, alive("bea"), 1.0)
    late = 1.0 + (NEW_MEMBER_PINGS - 0.5) * bench.config.probe_timeout_s
    bench.run(late)
    acknowledge(bench, pings(bench)[0], late)
    assert bench.member("bea").state == ALIVE


def test_a_member_that_left_keeps_its_name_if_its_old_address_is_slow_to_acknowledge() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    bench.states.on_dead(Dead(1, "bea", "bea"), NON_MEMBER, 1.0, bench.out)
    receive_alive(bench, alive("bea", 2, addr=ELSEWHERE), 1.0)
    acknowledge(bench, pings(bench)[-1], 1.0)
    first_to_old_address = pings(bench)[-1]
    late = 1.0 + 0.9 * bench.config.probe_timeout_s
    bench.run(late)
    acknowledge(bench, first_to_old_address, late)
    bench.run(5.0)
    assert bea.addr == addr_for("bea")


def test_a_forged_port_refusal_does_not_keep_a_new_member_out() -> None:
    bench = quiet_bench()
    receive_alive(bench, alive("bea"))
    bench.prober.on_port_refused((unpack_ip(addr_for("bea")), 7946), 1.0, bench.out)
    acknowledge(bench, pings(bench)[0])
    assert bench.member("bea").state == ALIVE


def test_hosts_that_are_named_in_a_flood_get_hardly_more_than_one_ping_for_each_message(pings_max: int) -> None:
    bench = quiet_bench()
    for number in range(pings_max):
        receive_alive(bench, alive(f"x{number}"))
    bench.run(5.0)
    assert len(pings(bench)) <= pings_max + RETRY_BURST + 5 * 50


def test_a_genuine_new_member_is_accepted_during_a_flood_of_forged_ones(pings_max: int) -> None:
    bench = quiet_bench()
    receive_alive(bench, alive("bea"))
    for number in range(pings_max - 1):
        receive_alive(bench, alive(f"x{number}"))
    acknowledge(bench, pings(bench)[0])
    assert bench.member("bea").state == ALIVE
    for number in range(pings_max + 1):
        receive_alive(bench, alive(f"y{number}"))
    assert len(bench.memberlist.claim_verifier._candidates) == pings_max  # noqa: SLF001


def test_a_new_member_is_accepted_although_the_callback_of_another_ping_raises(pings_max: int) -> None:
    def fails(answered: bool, now: float, out: list[Effect]) -> None:
        raise ZeroDivisionError

    bench = quiet_bench()
    bench.memberlist.ping("x", NON_MEMBER, fails, 1.0, bench.out)
    for number in range(pings_max - 1):
        receive_alive(bench, alive(f"x{number}"))
    with pytest.raises(ZeroDivisionError):
        receive_alive(bench, alive("bea"))
    acknowledge(bench, pings(bench)[-1])
    assert bench.member("bea").state == ALIVE


def test_a_member_that_left_has_to_answer_at_its_new_address() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    bench.states.on_dead(Dead(1, "bea", "bea"), NON_MEMBER, 1.0, bench.out)
    receive_alive(bench, alive("bea", 2, addr=bytes([10, 9, 9, 9])))
    acknowledge(bench, pings(bench)[-1])
    assert bea.state == LEFT, "the old address might answer too"
    bench.run(2.0)
    assert bea.state == ALIVE and bea.addr == bytes([10, 9, 9, 9])


def test_names_in_a_push_pull_are_believed_only_by_a_node_that_starts_it_and_is_alone() -> None:
    bench = quiet_bench()
    state = PushPull(True, [PushPullEntry("bea", addr_for("bea"), 7946, b"", 1, ALIVE, bench.config.versions)])
    bench.memberlist.push_pulls.respond(state, NON_MEMBER, 1.0, bench.out)
    assert bench.states.members.get("bea") is None and [ping.node for ping in pings(bench)] == ["bea"]
    bench.pull(state, 1.0)
    assert bench.member("bea").state == ALIVE
    state.entries[0].name = "cal"
    bench.pull(state, 1.0)
    assert bench.states.members.get("cal") is None and pings(bench)[-1].node == "cal"


def test_a_node_that_we_join_is_a_member_at_once_and_others_in_its_list_after_a_ping() -> None:
    bench = quiet_bench()
    bench.add("bea")
    host, port = NON_MEMBER
    bench.pull(
        PushPull(
            True,
            [
                PushPullEntry("cal", pack_ip(host), port, b"", 1, ALIVE, bench.config.versions),
                PushPullEntry("dan", addr_for("dan"), 7946, b"", 1, ALIVE, bench.config.versions),
            ],
        ),
        1.0,
    )
    assert bench.member("cal").state == ALIVE
    assert bench.states.members.get("dan") is None and pings(bench)[-1].node == "dan"


def test_a_node_that_connects_from_its_advertised_host_is_accepted_without_a_ping() -> None:
    bench = quiet_bench()
    entries = [
        PushPullEntry(name, addr_for(name), 7946, b"", 1, ALIVE, bench.config.versions) for name in ("bea", "cal")
    ]
    source = unpack_ip(addr_for("bea")), 40000
    bench.memberlist.push_pulls.respond(PushPull(True, entries), source, 1.0, bench.out)
    assert bench.member("bea").state == ALIVE
    assert bench.states.members.get("cal") is None and [ping.node for ping in pings(bench)] == ["cal"]


def test_only_a_limited_number_of_reported_members_are_accepted_without_a_ping() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    for number in range(2 * TRUSTED_AT_ONCE):
        bench.memberlist.claim_verifier.on_alive(alive("x%d" % number), bea.address, 1.0, bench.out)
    assert len(bench.states.members) == 2 + TRUSTED_AT_ONCE
    assert len(pings(bench)) == TRUSTED_AT_ONCE


def test_a_member_without_the_clusters_name_cannot_introduce_new_members_without_a_ping() -> None:
    bench = quiet_bench()
    (bea,) = bench.add("bea")
    bench.memberlist.claim_verifier.on_alive(alive("cal"), bea.address, 1.0, bench.out, vouched=False)
    assert bench.states.members.get("cal") is None and [ping.node for ping in pings(bench)] == ["cal"]


@pytest.mark.parametrize(("vouched", "state"), [(True, ALIVE), (False, LEFT)])
def test_a_member_that_returns_at_its_address_needs_a_ping_only_if_the_sender_lacks_the_clusters_name(
    vouched: bool, state: MemberState
) -> None:
    bench = ClaimBench()
    mark_bea_left(bench)
    bench.claim_verifier.on_alive(alive("bea", 2), NON_MEMBER, 10.0, bench.out, vouched=vouched)
    assert bench.bea.state == state


def test_repeated_claims_cause_only_one_check() -> None:
    bench = ClaimBench()
    for _ in range(3):
        bench.receive(Dead(1, "bea", "bea"))
    assert len(bench.sent(Dead, bench.bea.address)) == 1
    bench = ClaimBench()
    mark_bea_left(bench)
    for _ in range(3):
        bench.receive(alive("bea", 1, addr=ELSEWHERE))
    assert len(bench.sent(Ping, bench.bea.address)) == 1


@pytest.mark.parametrize(("port", "pinged"), [(7000, 7000), (0, 7999)])
def test_a_new_member_is_pinged_at_its_port_and_a_merge_can_wait_for_that(port: int, pinged: int) -> None:
    bench, ended = Bench(bind_port=7999), []
    message = alive("bea", port=port)
    unusable = alive("cal", addr=b"abc")
    for claim in (message, unusable):
        bench.memberlist.claim_verifier.on_alive(claim, None, 1.0, bench.out)
    assert [to for to, _ in bench.packets()] == [(unpack_ip(message.addr), pinged)]
    assert [
        bench.memberlist.claim_verifier.wait_for_pings(claim, lambda now, out: ended.append(now))
        for claim in (message, unusable, alive("dan"))
    ] == [True, False, False]
    assert bench.memberlist.claim_verifier.wait_for_pings(message, lambda now, out: ended.append("second merge"))
    acknowledge(bench, pings(bench)[0], 1.2)
    assert ended == [1.2, "second merge"]


def test_a_silent_new_member_is_listed_with_its_first_failure_at_its_address_until_it_acknowledges() -> None:
    bench, listed = quiet_bench(), []
    unanswered = bench.memberlist.claim_verifier.unanswered
    for now, port in ((10.0, 7000), (20.0, 7000), (30.0, 7001)):
        receive_alive(bench, alive("bea", addr=ELSEWHERE, port=port), now)
        bench.run(now + 5.0)
        listed.append(unanswered["bea"])
    assert listed == [(("10.9.9.9", 7000), 13.0), (("10.9.9.9", 7000), 13.0), (("10.9.9.9", 7001), 33.0)]
    receive_alive(bench, alive("bea"), 40.0)
    acknowledge(bench, pings(bench)[-1], 40.0)
    assert unanswered == {}


# Claims that need no ping


@pytest.mark.parametrize(("port", "bind_port"), [(7946, 7000), (0, 7946)])
def test_an_update_of_a_live_member_applies_at_once_whoever_sends_it(port: int, bind_port: int) -> None:
    bench = ClaimBench()
    bench.config.bind_port = bind_port
    bench.claim_verifier.on_alive(alive("bea", 2, port=port), NON_MEMBER, 10.0, bench.out, vouched=False)
    bench.run(11.0)
    assert bench.bea.incarnation == 2 and bench.sent(Ping) == [] and bench.exchanges("sync") == []


def test_a_member_that_reports_another_port_itself_moves_there() -> None:
    bench = ClaimBench()
    bench.claim_verifier.on_self_reported_alive(alive("bea", addr=b"abc"), 10.0, bench.out)
    bench.claim_verifier.on_self_reported_alive(alive("bea", port=7000), 10.0, bench.out)
    assert bench.bea.address == (unpack_ip(addr_for("bea")), 7000) and bench.delegate.events[3:] == ["update bea"]


@pytest.mark.parametrize("incarnation", [1, 5000])
def test_claims_about_this_node_are_refuted_at_once(incarnation: int) -> None:
    forged = alive("me", incarnation, b"forged", bytes([127, 0, 47, 1]))
    for deliver in (
        lambda bench: receive_alive(bench, forged),
        lambda bench: bench.claim_verifier.on_self_reported_alive(forged, 1.0, bench.out),
        lambda bench: bench.receive(Suspect(incarnation, "me", "bea")),
        lambda bench: bench.receive(Dead(incarnation, "me", "me")),
    ):
        bench = ClaimBench()
        deliver(bench)
        assert (bench.states.local.incarnation, bench.states.local.meta) == (incarnation + 1, b"")


@pytest.mark.parametrize(("acknowledges", "state"), [(True, ALIVE), (False, DEAD)])
def test_a_death_without_a_suspicion_applies_only_if_the_member_acknowledges_no_ping(
    acknowledges: bool, state: MemberState
) -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "cal"))
    assert bench.bea.state == ALIVE and bench.sent(Dead, bench.bea.address) == [Dead(1, "bea", "cal")]
    if acknowledges:
        bench.acknowledge_last_ping(bench.bea.address, 10.1)
    bench.run(10.6)
    assert bench.bea.state == state


def test_the_ack_of_the_last_ping_still_cancels_a_death_and_copies_of_the_message_cause_no_pings() -> None:
    bench = ClaimBench()
    for _ in range(5):
        bench.receive(Dead(1, "bea", "cal"))
    bench.run(10.49)
    assert len(bench.sent(Ping, bench.bea.address)) == DEATH_PINGS == 3
    bench.acknowledge_last_ping(bench.bea.address, 10.49)
    bench.run(20.0)
    assert bench.bea.state == ALIVE and not bench.sent(Dead, bench.member("cal").address)


@pytest.mark.parametrize(
    ("suspect_for_s", "incarnation", "acked"), [(999.0, 1, False), (1000.0, 2, False), (1000.0, 1, True)]
)
def test_a_death_is_verified_if_the_suspicion_is_recent_outdated_or_contradicted(suspect_for_s, incarnation, acked):
    bench = ClaimBench()
    bench.states.on_suspect(Suspect(1, "bea", "me"), None, 10.0 - suspect_for_s, bench.out)
    if acked:
        bench.states.on_ack(bench.bea)
    bench.receive(Dead(incarnation, "bea", "cal"))
    assert bench.bea.state == SUSPECT
    bench.run(10.6)
    assert bench.bea.state == DEAD


@pytest.mark.parametrize(("deaths", "state"), [([], ALIVE), ([2], DEAD), ([3, 2], DEAD)])
def test_a_refutation_during_the_pings_cancels_only_the_deaths_before_it(deaths: list[int], state: MemberState):
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "cal"))
    bench.receive(alive("bea", 2))
    for incarnation in deaths:
        bench.receive(Dead(incarnation, "bea", "cal"))
    bench.run(10.6)
    assert (bench.bea.state, bench.bea.incarnation) == (state, max(deaths, default=2))


@pytest.mark.parametrize("was_suspect", [False, True])
@pytest.mark.parametrize(
    ("author", "state"), [(ALIVE, DEAD), (LEFT, DEAD), (SUSPECT, SUSPECT), (DEAD, SUSPECT)], ids=str
)
def test_a_death_from_an_unreachable_author_only_starts_a_suspicion(author, state, was_suspect):
    bench = ClaimBench()
    if was_suspect:
        bench.states.on_suspect(Suspect(1, "bea", "me"), None, 10.0 - bench.config.probe_interval_s, bench.out)
    bench.member("cal").set_state(author, 5.0, "")
    bench.receive(Dead(1, "bea", "cal"))
    bench.run(10.6)
    assert bench.bea.state == state


@pytest.mark.parametrize(("intervals", "state"), [(3.9, SUSPECT), (4.1, DEAD)])
def test_an_author_is_believed_again_one_suspicion_timeout_after_its_refutation(intervals, state):
    bench = ClaimBench()
    refuted_at = 10.0 - intervals * bench.config.probe_interval_s
    bench.states.on_suspect(Suspect(1, "cal", "me"), None, refuted_at, bench.out)
    bench.states.on_alive(alive("cal", 2), None, refuted_at, bench.out)
    bench.receive(Dead(1, "bea", "cal"))
    bench.run(10.6)
    assert bench.bea.state == state


def test_a_newer_death_from_an_unreachable_author_restarts_the_suspicion():
    bench = ClaimBench()
    for name in ("bea", "cal"):
        bench.states.on_suspect(Suspect(1, name, "me"), None, 5.0, bench.out)
    bench.receive(Dead(2, "bea", "cal"))
    assert (bench.bea.incarnation, bench.states.suspicions["bea"].started) == (2, 10.0)


def test_a_death_is_verified_if_only_unreachable_members_have_raised_the_suspicion():
    bench = ClaimBench()
    bench.add("dan")
    bench.member("cal").set_state(DEAD, 5.0, "")
    bench.states.on_suspect(Suspect(1, "bea", "cal"), None, 10.0 - bench.config.probe_interval_s, bench.out)
    bench.receive(Dead(1, "bea", "dan"))
    assert bench.bea.state == SUSPECT and bench.sent(Dead, bench.bea.address) == [Dead(1, "bea", "dan")]


def test_a_refused_port_confirms_a_death_at_once() -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "cal"))
    bench.prober.on_port_refused(bench.bea.address, 10.0, bench.out)
    assert bench.bea.state == DEAD


def test_without_verify_suspicions_a_death_applies_at_once() -> None:
    bench = ClaimBench()
    bench.config.verify_suspicions = False
    bench.receive(Dead(1, "bea", "cal"))
    assert bench.bea.state == DEAD


def test_the_death_of_a_suspect_member_applies_at_once_and_later_claims_cause_no_ping() -> None:
    bench = ClaimBench()
    bench.states.on_suspect(Suspect(1, "bea", "me"), None, 10.0 - bench.config.probe_interval_s, bench.out)
    bench.receive(Dead(1, "bea", "cal"))
    assert bench.bea.state == DEAD
    bench.receive(Dead(1, "bea", "bea"))
    bench.receive(Suspect(5000, "bea", "cal"))
    assert bench.packets() == []


@pytest.mark.parametrize(("state", "fetches"), [(ALIVE, 1), (DEAD, 0)])
def test_a_name_conflict_is_reported_and_only_a_live_member_is_asked_about_it(state: MemberState, fetches: int) -> None:
    bench = ClaimBench()
    bench.bea.set_state(state, 5.0, "")
    bench.receive(alive("bea", 2, addr=ELSEWHERE))
    bench.run(11.0)
    assert bench.delegate.events[-1] == "conflict bea" and len(bench.exchanges("sync")) == fetches


def test_the_check_of_a_far_incarnation_has_a_random_delay_that_repeated_claims_do_not_extend() -> None:
    bench = ClaimBench()
    bench.receive(alive("bea", 5000))
    due = bench.claim_verifier.next_deadline()
    assert 10.0 < due < 10.0 + 3 * VERIFY_SPREAD_S
    bench.receive(alive("bea", 5000))
    assert bench.claim_verifier.next_deadline() == due
    bench.bea.set_state(LEFT, 0.0, "")
    bench.states.members.prune(10.0, 0.0)
    bench.run(11.0)
    assert bench.out == [], "a member that has been forgotten is not asked"


def test_a_leave_message_is_sent_to_the_member_twice_and_counts_after_half_a_probe_timeout() -> None:
    bench = ClaimBench()
    bench.receive(Dead(1, "bea", "bea"))
    progress = []
    for now in (10.124, 10.125, 10.249, 10.25):
        bench.run(now)
        progress.append((len(bench.sent(Dead, bench.bea.address)), bench.bea.state))
    assert progress == [(1, ALIVE), (2, ALIVE), (2, ALIVE), (2, LEFT)]


def test_only_the_latest_silent_new_members_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossipd.core.swim.claim_verification.UNANSWERED_MAX", 2)
    bench = quiet_bench()
    for number, name in enumerate(("bea", "cal", "bea", "dan")):
        receive_alive(bench, alive(name), 10.0 * number)
        bench.run(10.0 * number + 5.0)
    assert list(bench.memberlist.claim_verifier.unanswered) == ["bea", "dan"]


def test_a_far_incarnation_starts_no_probe_of_a_member_that_is_suspect_already() -> None:
    bench = ClaimBench()
    bench.bea.set_state(SUSPECT, 5.0, "")
    bench.receive(Dead(5000, "bea", "cal"))
    assert (bench.bea.state, bench.packets()) == (SUSPECT, [])


def test_the_checks_of_a_larger_cluster_are_spread_over_a_longer_time(monkeypatch: pytest.MonkeyPatch) -> None:
    small, large = ClaimBench(), ClaimBench()
    large.add(*"defghi")
    monkeypatch.setattr(Random, "random", lambda self: 0.5)
    for bench in (small, large):
        bench.receive(alive("bea", 5000), 0.0)
    assert large.claim_verifier.next_deadline() == pytest.approx(3 * small.claim_verifier.next_deadline())


def test_another_port_of_a_members_host_cannot_introduce_new_members_without_a_ping() -> None:
    bench = ClaimBench()
    bench.claim_verifier.on_alive(alive("dan"), (bench.bea.address[0], 7000), 1.0, bench.out)
    assert bench.states.members.get("dan") is None and [ping.node for ping in pings(bench)] == ["dan"]


def test_a_member_that_left_must_acknowledge_at_a_new_port_of_its_host() -> None:
    bench = ClaimBench()
    mark_bea_left(bench)
    receive_alive(bench, alive("bea", 2, port=7000))
    assert [to for to, _ in bench.packets()] == [(bench.bea.address[0], 7000)]


def test_the_moves_of_two_members_are_verified_independently() -> None:
    bench = ClaimBench()
    members = bench.bea, bench.member("cal")
    for member in members:
        member.set_state(LEFT, 5.0, "left")
        bench.receive(alive(member.name, port=7000))
    bench.run(11.0)
    assert [(member.state, member.port) for member in members] == [(ALIVE, 7000)] * 2


def test_leave_messages_with_newer_incarnations_are_verified_for_each_member() -> None:
    bench = ClaimBench()
    for name in ("bea", "cal"):
        bench.receive(Dead(3, name, name))
    bench.run(10.25)
    assert [bench.member(name).state for name in ("bea", "cal")] == [LEFT, LEFT]
    assert len(bench.sent(Ping)) == 4
