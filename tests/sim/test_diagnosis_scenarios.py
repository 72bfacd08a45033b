"""`gossipctl status` in simulated clusters: its answers, its limits, and what its checks cost."""

from __future__ import annotations

import pytest

from gossipd.core.addresses import pack_ip
from gossipd.core.commands import CheckPaths, Join
from gossipd.core.diagnosis.diagnosis import UNUSUAL_MAX
from gossipd.core.diagnosis.evidence.hints import KEPT_INTERVALS
from gossipd.core.diagnosis.paths.path import PINGS_KEPT
from gossipd.core.diagnosis.paths.rounds import SLOW_GAP_TIMEOUTS, WAITING_MAX
from gossipd.core.swim.config import PROFILES
from gossipd.errors import CommandError
from gossipd.model.health.advice import advise
from gossipd.model.health.troubles import Trouble, TroubleCause
from tests.sim.diagnosis import CheckCosts
from tests.sim.faults import (
    FAULTS,
    KEY,
    NEW_KEY,
    SICK,
    answer,
    both_ways,
    check,
    new_cluster,
    restart,
    status,
    troubles,
)
from tests.sim.network import LinkFault
from tests.sim.test_scenarios import passing_run
from tests.support.slow import sized

HANDLER = Trouble(TroubleCause.HANDLER, (), 0.0, "handler 1 has failed twice", advise("advice for this machine only"))


@pytest.mark.slow
def test_every_member_names_the_machine_and_the_cause_until_the_repair():
    passing_run("faults")


@pytest.mark.slow
def test_a_loss_of_one_percent_raises_no_alarm():
    passing_run("well", nodes=sized(8, 20), seconds=600.0)


@pytest.mark.slow
def test_background_checks_stay_within_their_limit():
    passing_run("check-costs", nodes=8, seconds=120.0)


@pytest.mark.slow
@pytest.mark.parametrize("title", ["TCP closed", "10 % loss", *sized([], ["MTU", "UDP closed", "600 ms"])])
def test_a_fault_is_found_unasked_and_status_then_shows_it_on_any_member_of_a_larger_cluster(title):
    fault = FAULTS[title]
    world = new_cluster(seed=1, nodes=16)
    fault.begin(world)
    others = [name for name in world.hosts if name != SICK]
    assert world.wait_for(lambda: any(troubles(world, name) for name in others), 600.0, 5.0) is not None
    world.run_for(15.0)
    assert {tuple(answer(status(world, name))) for name in others[::3]} == {tuple(fault.elsewhere)}


def test_a_healthy_round_takes_milliseconds_and_passes_every_test():
    world = new_cluster(seed=1)
    results = check(world, "n0", within_s=0.1)
    assert sorted(result.name for result in results) == ["n1", "n2", "n3"]
    assert all(test.passed for result in results for test in result.tests)
    assert {(result.lists_this_node, result.seen_from) for result in results} == {(True, "10.0.0.0")}


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        PROFILES["wan"],
        PROFILES["local"],
        {"packet_bytes": 512},
        {"compress": True},
        {"tcp_pings": False},
        {"keys": (), "cluster": ""},
        {"probe_interval_s": 0.0},
    ],
    ids=str,
)
def test_other_settings_raise_no_alarm(settings):
    world = new_cluster(seed=1, **settings)
    world.run_for(120.0)
    assert [answer(status(world, name)) for name in world.hosts] == [[]] * 4


def test_a_named_member_gets_all_tests_even_after_one_has_failed():
    world = new_cluster(seed=1)
    world.network.impair(LinkFault(target=SICK, packet_bytes_max=1000, blocks_connections=True))
    (result,) = [result for result in check(world, "n0", SICK) if result.name == SICK]
    assert [test.test for test in result.tests if test.passed is False] == ["size", "tcp"]


def test_a_lossy_member_gets_a_limited_number_of_pings():
    world = new_cluster(seed=1, nodes=2)
    FAULTS["10 % loss"].begin(world)
    sent_before = world.hosts["n0"].sent_packets
    check(world, "n0")
    assert world.hosts["n0"].sent_packets - sent_before < PINGS_KEPT


@pytest.mark.slow
def test_a_machine_whose_link_comes_and_goes_blames_no_other_member():
    world = new_cluster(seed=1)
    for _ in range(5):
        world.split([SICK])
        for _ in range(3):
            assert all(not trouble.members for trouble in status(world, SICK))
        world.heal()
        world.run_for(12.0)
    assert answer(status(world, SICK)) == ["flapping"]


@pytest.mark.slow
def test_a_cut_between_two_members_is_never_taken_for_a_machine_that_is_down():
    world = new_cluster(seed=1)
    world.network.cut("n0", SICK)
    world.network.cut(SICK, "n0")
    for _ in range(20):
        world.run_for(3.0)
        assert answer(troubles(world, "n0")) in ([], ["unreachable n1"])
        assert answer(status(world, "n0")) == ["unreachable n1"]


@pytest.mark.slow
@pytest.mark.parametrize("title", ["no TCP out", "MTU", "600 ms"])
def test_after_this_machine_is_repaired_the_members_that_were_not_tested_again_get_no_blame(title):
    world = new_cluster(seed=1, nodes=16)
    FAULTS[title].begin(world)
    world.run_for(20.0)
    for _ in range(5):
        assert answer(status(world, SICK)) == FAULTS[title].here
    world.heal()
    world.run_for(2.0)
    assert status(world, SICK) == []


@pytest.mark.parametrize("round_trip_s", [0.9, 1.2])
def test_a_slow_link_is_not_taken_for_a_fault_of_tcp(round_trip_s):
    world = new_cluster(seed=1)
    both_ways(delay_s=round_trip_s / 2)(world)
    assert answer(status(world, "n0")) == ["slow n1"]


def test_a_member_that_does_not_respond_in_time_is_never_well():
    world = new_cluster(seed=1)
    world.pause(SICK)
    world.at(world.now + 3.0, world.resume, SICK)
    check(world, "n0")
    world.run_for(1.5)
    world.silence(SICK)
    assert [trouble.members for trouble in status(world, "n0")] == [(SICK,)]


@pytest.mark.parametrize(
    "settings", [{"probe_interval_s": 8.0, "probe_timeout_s": 4.0}, {"probe_interval_s": 0.0}], ids=str
)
@pytest.mark.parametrize("title", ["power off", "MTU", "UDP closed"])
def test_faults_are_found_with_any_timing(title, settings):
    world = new_cluster(seed=1, **settings)
    FAULTS[title].begin(world)
    check(world, "n0", within_s=6.0)
    assert answer(troubles(world, "n0")) == FAULTS[title].elsewhere


def test_a_node_that_a_full_cluster_has_pinged_but_not_admitted_is_not_well():
    world = new_cluster(seed=1, members_max=4)
    world.add("late", members_max=10)
    world.join("late", "n0")
    world.run_for(0.1)
    assert answer(status(world, "late")) == ["starting"]
    world.run_for(2.0)
    assert answer(status(world, "late")) == ["unlisted"]


def test_a_trouble_that_a_restart_has_ended_ends_everywhere():
    world = new_cluster(seed=1)
    world.hosts[SICK].core.share_troubles(lambda: [HANDLER])
    world.run_for(15.0)
    assert answer(troubles(world, "n2")) == ["handler n1"]
    restart()(world)
    world.run_for(10.0)
    assert [troubles(world, name) for name in world.hosts] == [[]] * 4


def test_two_members_have_no_control_and_say_so():
    world = new_cluster(seed=1, nodes=2)
    FAULTS["10 % loss"].begin(world)
    for name, other in (("n0", "n1"), ("n1", "n0")):
        (trouble,) = status(world, name)
        assert trouble.members == (other,) and "may also be on this machine" in trouble.advice


def test_a_node_behind_nat_knows_that_no_member_lists_it_and_the_seed_knows_why():
    world = new_cluster(seed=1)
    world.add("nat", addr=pack_ip("192.168.77.2"))
    world.join("nat", "n0")
    world.run_for(1.0)
    assert answer(troubles(world, "nat")) == ["starting"]
    world.run_for(60.0)
    assert answer(troubles(world, "nat")) == ["advertise"]
    assert world.hosts["nat"].core.observed_hosts(world.now) == ["10.0.0.4"]
    assert not any(result.lists_this_node for result in check(world, "nat"))
    assert answer(status(world, "n0")) == ["advertise nat"]


def test_two_machines_with_the_same_address_both_know_it():
    world = new_cluster(seed=1, nodes=1)
    world.add("twin", addr=pack_ip("10.0.0.0"))
    world.add_address("twin", "10.0.0.0")
    world.add_address("n0", "10.8.0.1")
    world.command("twin", Join([("10.8.0.1", 7946)]))
    world.run_for(15.0)
    assert answer(status(world, "n0")) == ["advertise twin"]


@pytest.mark.slow
def test_a_member_learns_from_the_others_that_a_clone_uses_its_name():
    world = new_cluster(seed=1)
    world.add("clone", name=SICK)
    world.join("clone", "n0")
    world.run_for(15.0)
    assert [answer(status(world, name)) for name in ("n0", SICK)] == [["name n1"]] * 2
    world.run_for(90.0)
    assert [answer(status(world, name)) for name in ("n0", SICK)] == [[]] * 2


def test_a_member_that_has_restarted_at_another_address_is_not_its_own_clone():
    world = new_cluster(seed=1)
    snapshot = f"alive: {SICK} 10.0.0.1:7946\nalive: n0 10.0.0.0:7946\n".encode()
    world.readdress(SICK, "10.9.9.9")
    world.restart(SICK, snapshot=snapshot)
    world.run_for(15.0)
    assert world.hosts["n0"].core.member(SICK).address[0] == "10.9.9.9"
    assert [status(world, name) for name in world.hosts] == [[]] * 4


def test_a_newcomer_in_an_unfinished_key_rotation_is_blamed_on_keys():
    world = new_cluster(seed=1, keys=(KEY, NEW_KEY))
    world.restart("n2", keys=(NEW_KEY, KEY))
    world.join("n2", "n0")
    world.add("new", keys=(KEY,))
    world.join("new", "n0")
    world.run_for(15.0)
    assert answer(status(world, "n2")) == ["key new"]
    (trouble,) = status(world, "new")
    assert (trouble.cause, trouble.members) == ("key", ("n2",)) and "gossipctl keys list" in trouble.advice


@pytest.mark.slow
def test_a_members_own_trouble_reaches_everybody_without_a_packet_of_its_own_and_ends_everywhere():
    world = new_cluster(seed=1, nodes=30)
    own = [HANDLER]
    world.hosts[SICK].core.share_troubles(lambda: own)
    others = [name for name in world.hosts if name != SICK]
    costs = CheckCosts(world)
    assert world.wait_for(lambda: all(troubles(world, name) for name in others), 20.0, 1.0) is not None
    world.run_for(2 * KEPT_INTERVALS)
    assert {(one.cause, one.members, one.reason) for name in others for one in troubles(world, name)} == {
        (HANDLER.cause, (SICK,), HANDLER.reason)
    }
    assert all(HANDLER.advice not in troubles(world, name)[0].advice for name in others)
    assert costs.packets.total() / len(world.hosts) / (2 * KEPT_INTERVALS) < 1.0
    own.clear()
    assert world.wait_for(lambda: not any(troubles(world, name) for name in others), 20.0, 1.0) is not None
    world.run_for(KEPT_INTERVALS + 10.0)
    assert not any(host.core.diagnosis.hints for host in world.hosts.values())


def test_status_shows_a_members_own_trouble_and_its_end_at_once():
    world = new_cluster(seed=1)
    own = [HANDLER]
    world.hosts[SICK].core.share_troubles(lambda: own)
    world.run_for(1.0)
    assert answer(status(world, "n0")) == ["handler n1"]
    own.clear()
    world.run_for(1.0)
    assert status(world, "n0") == []


@pytest.mark.slow
def test_a_slow_node_gets_no_background_checks_and_few_pings_from_status():
    world = new_cluster(seed=1)
    world.slow(SICK, 0.1)
    world.run_for(20.0)
    costs = CheckCosts(world)
    world.run_for(120.0)
    assert [key for key in costs.packets if key[0] == SICK] == []
    sent = []
    world.taps.append(lambda host, _, to: sent.append(world.now) if host.name == "n0" and to[0] == "10.0.0.1" else None)
    check(world, "n0")
    gap_s = SLOW_GAP_TIMEOUTS * world.hosts["n0"].core.config.swim.probe_timeout_s
    # Each of the three kinds of trial is repeated once per gap, until the node has responded to it.
    assert len(sent) <= min(3 * (1 + (sent[-1] - sent[0]) // gap_s), 15)


def test_members_are_not_blamed_for_a_stall_of_the_node_that_tests_them():
    world = new_cluster(seed=1)
    id = world.command("n0", CheckPaths())
    world.run_for(0.0001)
    world.pause("n0")
    world.run_for(2.0)
    world.resume("n0")
    world.run_for(2.0)
    assert all(test.passed for result in world.hosts["n0"].replies[id].result for test in result.tests)


def test_commands_share_a_round_and_only_so_many_may_wait():
    world = new_cluster(seed=1)
    ids = [world.command("n0", CheckPaths()) for _ in range(WAITING_MAX)]
    with pytest.raises(CommandError, match=f"more than {WAITING_MAX}"):
        world.command("n0", CheckPaths())
    sent_before = world.hosts["n0"].sent_packets
    world.run_for(0.2)
    assert set(ids) <= set(world.hosts["n0"].replies) and world.hosts["n0"].sent_packets - sent_before < 200


@pytest.mark.parametrize(
    ("names", "message"),
    [
        (("nobody",), "no member named"),
        (("n0",), "is this node"),
        (("n3",), "has left"),
        (tuple(f"web{number}" for number in range(UNUSUAL_MAX + 1)), f"at most {UNUSUAL_MAX}"),
    ],
)
def test_a_check_of_the_wrong_members_is_rejected(names, message):
    world = new_cluster(seed=1)
    world.leave("n3")
    world.run_for(10.0)
    with pytest.raises(CommandError, match=message):
        world.command("n0", CheckPaths(names))
