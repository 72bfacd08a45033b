"""The rounds of thorough tests: their results, the trials that they send, and the commands that share them."""

from __future__ import annotations

from collections import Counter
from math import inf

import pytest

from gossipd.core.commands import PathTest
from gossipd.core.diagnosis.paths.messages import PathReport
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.errors import CommandError
from tests.unit.core.diagnosis.rig import OWN, OWN_TEXT, REFUSED, START, TIMEOUT, Rig

GONE = {"udp": False, "relayed": False, "tcp": TIMEOUT}
BEHIND = PathReport(OWN[0], OWN_TEXT, is_behind=True)


def cluster(behaviour=(), **settings):
    """Return a rig in which ann behaves in this way, and the others are well."""
    rig = Rig("ann", "bea", "cal", "dan", "eve", **settings)
    vars(rig.peers["ann"]).update(behaviour)
    return rig


def marks(result):
    """Return a character for each test: + passed, - failed, ? inconclusive, and . not run."""
    return "".join(
        {True: "+", False: "-", None: "?" if test.inconclusive else "."}[test.passed] for test in result.tests
    )


@pytest.mark.parametrize(
    ("behaviour", "expected", "troubles", "is_reached", "duration_s"),
    [
        ({}, "++++++++", [], True, 0.01),
        ({"report": None}, "+++++.+.", [], True, 0.01),
        ({"rtt_s": 0.2}, "++++++++", [], True, 0.52),
        (GONE, "-...-...", ["down ann"], False, 1.78),
        (GONE | {"tcp": REFUSED}, "-...-...", ["crash ann"], False, 1.04),
        (GONE | {"relayed": True}, "-...-...", ["unreachable ann"], False, 1.78),
        ({"udp": False}, "-...+...", ["udp there ann"], True, 1.04),
        ({"loses": lambda number: number % 3 == 0}, "+-......", ["loss ann"], True, 0.68),
        ({"loses": lambda number: number % 15 == 0}, "+?++++++", [], True, 1.8),
        ({"rtt_s": 0.6}, "++-.....", ["slow ann"], True, 0.94),
        ({"large": False}, "+++-....", ["packet size ann"], True, 1.31),
        ({"tcp": REFUSED}, "++++-...", ["tcp ann"], True, 0.73),
        ({"report": PathReport(OWN[0])}, "+++++-..", ["unlisted ann"], False, 0.17),
        ({"pings_back": False}, "++++++-.", ["unreachable ann"], True, 1.31),
        ({"calls_back": False}, "+++++++-", ["tcp ann"], True, 1.73),
    ],
)
def test_a_round_finds_the_first_test_that_fails_and_ends_as_soon_as_it_can(
    behaviour, expected, troubles, is_reached, duration_s
):
    rig = cluster(behaviour)
    results = rig.round()
    ann = results.pop("ann")
    assert (marks(ann), rig.troubles(), ann.lists_this_node) == (expected, troubles, is_reached)
    assert rig.now - START == pytest.approx(duration_s, abs=0.021)
    assert [marks(result) for result in results.values()] == ["++++++++"] * 4
    assert rig.diagnosis.next_deadline() == inf


def test_a_healthy_member_gets_each_trial_once_and_enough_pings_to_exclude_loss():
    rig = cluster()
    ann = rig.round()["ann"]
    assert Counter(rig.kinds("ann")) == {"call back": 1, "padded": 1, "request": 1, "ping": 37}
    assert (ann.address, ann.seen_from, ann.tests[1].observed) == (
        rig.peers["ann"].address,
        OWN[0],
        "0 of 37 pings lost",
    )
    assert rig.deadline == pytest.approx(START + 1.76)


def test_a_silent_member_gets_few_trials_and_helpers_only_after_a_probe_timeout():
    rig = cluster(GONE)
    rig.round()
    assert rig.sent("ann", "call back") == [0.0, 0.36, 0.72]
    assert rig.sent("ann", "relay") == [at for at in (0.52, 0.88, 1.24, 1.6) for _ in range(3)]
    assert rig.sent("ann", "ping")[:6] == [0.0, 0.16, 0.32, 0.36, 0.52, 0.68] and len(rig.kinds("ann")) == 30


@pytest.mark.parametrize(("behaviour", "kind"), [({"large": False}, "padded"), ({"pings_back": False}, "request")])
def test_only_the_trial_of_an_open_test_is_repeated(behaviour, kind):
    rig = cluster(behaviour)
    rig.round()
    assert Counter(rig.kinds("ann")) == {"call back": 1, "padded": 1, "request": 1, "ping": 45} | {kind: 9}


@pytest.mark.parametrize(
    ("behaviour", "pings"),
    [
        ({"rtt_s": 0.06, "report": BEHIND}, 2),
        ({"rtt_s": 0.06}, 55),
        ({"rtt_s": 0.04, "large": False, "tcp": TIMEOUT}, 58),
        ({"rtt_s": 0.06, "large": False, "tcp": TIMEOUT}, 12),
        ({"rtt_s": 0.06, "large": False}, 62),
        ({"udp": False}, 43),
        ({"udp": False, "rtt_s": 0.3}, 45),
        ({"loses": lambda number: number % 15 == 0}, 394),
    ],
)
def test_many_pings_go_only_to_a_member_that_keeps_up_and_only_while_they_can_be_judged(behaviour, pings):
    rig = cluster(behaviour)
    rig.round()
    assert len(rig.sent("ann", "ping")) == pings


def test_a_member_that_slows_down_is_spared():
    rig = cluster({"rtt_s": 0.06, "loses": lambda number: number % 15 == 14})
    rig.ask()
    rig.run_until(START + 0.15)
    rig.peers["ann"].rtt_s = 0.12
    rig.run_until(START + 2)
    assert len([at for at in rig.sent("ann", "ping") if at > 0.3]) < 10


def test_loss_on_one_path_makes_the_others_controls():
    rig = cluster({"loses": lambda number: number % 3 == 0})
    rig.round()
    assert len(rig.sent("bea", "ping")) == 67 and rig.path("ann").has_control


def test_a_named_member_gets_all_tests_and_is_confirmed_by_the_controls_after_it():
    rig = cluster({"large": False, "tcp": REFUSED})
    assert marks(rig.round("ann")["ann"]) == "+++--?+?" and rig.path("ann").has_control


def test_without_tcp_pings_no_connection_is_opened():
    rig = cluster(GONE, tcp_pings=False)
    assert marks(rig.round()["ann"]) == "-......." and rig.sent(kind="call back") == []


def test_a_long_probe_timeout_lengthens_a_round_only_up_to_a_limit():
    rig = cluster(GONE, probe_interval_s=5.0, probe_timeout_s=3.0)
    rig.round()
    assert rig.now - START == pytest.approx(5.4, abs=0.021)


def test_a_member_that_is_still_unexplained_when_the_time_is_up_is_not_well():
    rig = cluster({"udp": False, "rtt_s": 5.0})
    ann = rig.round()["ann"]
    (trouble,) = rig.node.troubles({}, rig.now)
    assert (marks(ann), trouble.cause, trouble.since) == ("-.......", "unknown", START)
    assert (trouble.reason, trouble.advice) == (
        "has not acknowledged any ping within 1.8 s",
        "run: gossipctl reachability ann",
    )


def test_an_unexplained_silence_does_not_replace_a_finding():
    rig = cluster({"udp": False, "rtt_s": 5.0})
    rig.find("ann", cause="udp there")
    assert marks(rig.round()["ann"]) == "?......." and rig.path("ann").finding.cause == "udp there"


def test_what_an_earlier_round_saw_is_not_returned():
    rig = cluster()
    rig.round()
    rig.peers["ann"].vanish()
    ann = rig.round()["ann"]
    assert (marks(ann), ann.seen_from, ann.lists_this_node) == ("-...-...", "", False)


@pytest.mark.parametrize(("first", "then"), [(None, REFUSED), (REFUSED, None)])
def test_tcp_to_a_silent_member_passes_if_any_connection_of_the_round_has(first, then):
    rig = cluster({"udp": False, "tcp": first})
    id = rig.ask()
    rig.run_until(START + 0.1)
    rig.peers["ann"].tcp = then
    rig.run_until(START + 2)
    assert [marks(result) for result in rig.replies[id] if result.name == "ann"] == ["-...+..."]


def test_commands_for_the_same_members_share_a_round_and_the_next_one_starts_after_a_pause():
    rig = cluster()
    first, named, waiting = rig.ask(), rig.ask("ann"), rig.ask()
    rig.run_until(START + 0.002)
    joining, also_named = rig.ask(), rig.ask("ann")
    rig.run_until(START + 0.249)
    assert list(rig.replies) == [first, waiting, joining] and rig.diagnosis.next_deadline() == START + 0.25
    rig.run_until(START + 0.3)
    assert list(rig.replies)[3:] == [named, also_named]
    rig.ask()
    assert rig.diagnosis.next_deadline() == START + 0.5


def test_a_command_that_must_wait_does_not_delay_the_round():
    rig = cluster(GONE)
    rig.ask()
    rig.run_until(START + 0.01)
    due = rig.diagnosis.next_deadline()
    rig.ask("bea")
    rig.diagnosis.advance(rig.now, [])
    assert rig.diagnosis.next_deadline() == due == START + 0.02


def test_only_so_many_commands_may_wait():
    rig = cluster(GONE)
    rig.ask()
    rig.ask()
    rig.run_until(START + 0.01)
    for _ in range(254):
        rig.ask("bea")
    with pytest.raises(CommandError, match="more than 256"):
        rig.ask()


@pytest.mark.parametrize(("stalls", "ends_s"), [([0.26], 1.78), ([0.28], 2.06), ([0.28, 0.28], 2.06)])
def test_a_round_starts_again_once_if_this_process_has_stalled(stalls, ends_s):
    rig = cluster(GONE)
    id = rig.ask()
    rig.run_until(START)
    path = rig.path("ann")
    for stall_s in stalls:
        rig.now += stall_s
        rig.diagnosis.advance(rig.now, out := [])
        rig.apply(out)
    rig.run_until(START + 9, lambda: id in rig.replies)
    assert rig.now - START == pytest.approx(ends_s, abs=0.021) and (rig.path("ann") is path) == (ends_s < 2)


def test_responses_from_an_earlier_round_do_not_show_that_a_member_keeps_up():
    rig = cluster()
    rig.round()
    rig.peers["ann"].vanish()
    rig.trials.clear()
    rig.round()
    assert len(rig.sent("ann", "ping")) == 15


def test_a_silent_members_tcp_is_described_by_the_last_connection():
    rig = cluster(GONE | {"tcp": ExchangeFailure(FailureKind.CONNECT_ERROR, "no route to host")})
    id = rig.ask("ann")
    rig.run_until(START + 0.1)
    rig.peers["ann"].tcp = REFUSED
    rig.run_until(START + 2)
    assert rig.replies[id][0].tests[4] == PathTest("tcp", False, "refused")


def test_commands_for_other_members_get_their_own_rounds_in_the_order_of_their_arrival():
    rig = cluster()
    ids = [rig.ask(name) for name in ("ann", "bea")]
    rig.run_until(START)
    ids.append(rig.ask("cal"))
    rig.run_until(START + 1)
    assert [(id, results[0].name) for id, results in rig.replies.items()] == list(
        zip(ids, ("ann", "bea", "cal"), strict=True)
    )
