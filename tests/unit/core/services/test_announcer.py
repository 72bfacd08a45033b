"""When the states of services are broadcast, and the tags of the node that carries them."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from gossipd.core.commands import Leave, SetTags
from gossipd.core.serf.update_rate import DEBT_MAX_S, UPDATES_BURST, UPDATES_PER_S, UpdateRate
from gossipd.core.services.announcer import JITTER_MAX_S, REPEAT_AFTER_S, RETRY_MAX_S, Announcer
from gossipd.errors import CommandError
from tests.support.serf import SerfBench, SlowDisk

UP = {"service:db": "5432", "service:web": "80"}
SEEDS = range(1, 21)


class Bench:
    def __init__(self, members, seed=1, busy_until=0.0):
        self.sent = []
        self.repeats = []
        self.announcer = Announcer(self, lambda: members, lambda now: now < busy_until, Random(seed))
        self.announcer.replace(UP)

    def set_service_states(self, states, now, out):
        self.sent.append((now, states))

    def repeat_tags(self, now, out):
        self.repeats.append(now)

    def run(self, until=inf):
        for _ in range(1000):
            if (now := self.announcer.next_deadline()) >= until:
                return
            self.announcer.advance(now, [])
        raise AssertionError("the announcer never rests")


@pytest.mark.parametrize(("members", "within_s"), [(3, 0.003), (100, 0.1), (50_000, JITTER_MAX_S)])
def test_in_a_quiet_cluster_changes_share_one_prompt_update(members, within_s):
    for seed in SEEDS:
        bench = Bench(members, seed)
        bench.announcer.record("web", "refused", 0.0)
        bench.announcer.record("db", "refused", 0.0)
        bench.run()
        [(at, states)] = bench.sent
        assert at <= within_s and states == {"service:db": "5432:down:refused", "service:web": "80:down:refused"}


def sending_times(members, busy_until):
    times = []
    for seed in SEEDS:
        bench = Bench(members, seed, busy_until)
        bench.announcer.record("web", "refused", 0.0)
        bench.run()
        [(at, _)] = bench.sent
        times.append(at)
    return times


def test_in_a_cluster_that_stays_busy_the_turns_are_spread_and_bounded():
    times = sending_times(1000, inf)
    assert min(times) < 10 and 40 < max(times) <= JITTER_MAX_S + 1000 / UPDATES_PER_S
    assert max(sending_times(3, inf)) < 0.16


def test_a_node_does_not_wait_for_its_turn_once_the_cluster_is_quiet():
    assert max(sending_times(1000, 5.0)) <= 5.0 + RETRY_MAX_S


def test_a_change_that_is_undone_while_it_waits_is_never_sent():
    bench = Bench(1000, busy_until=inf)
    bench.announcer.record("web", "refused", 0.0)
    bench.run(until=2.0)
    bench.announcer.record("web", "", 2.0)
    bench.run()
    assert bench.sent == []


def test_a_planned_stop_is_sent_at_once_also_in_a_busy_cluster_and_repeated_in_a_quiet_one():
    for busy_until, repeats in ((inf, []), (0.0, [REPEAT_AFTER_S])):
        bench = Bench(1000, busy_until=busy_until)
        bench.announcer.record("web", "stopped", 0.0)
        bench.announcer.record_planned_stop("web", 0.0)
        bench.run()
        assert bench.sent == [(0.0, UP | {"service:web": "80:down:stopped"})] and bench.repeats == repeats


def test_only_the_first_change_schedules_an_update_and_that_is_not_sent_early():
    bench = Bench(1000)
    bench.announcer.record("web", "", 0.0)
    assert bench.announcer.next_deadline() == inf
    bench.announcer.record("web", "refused", 0.0)
    due_at = bench.announcer.next_deadline()
    bench.announcer.record("db", "refused", 0.0)
    bench.announcer.advance(0.0, [])
    assert bench.sent == [] and bench.announcer.next_deadline() == due_at > 0.0


def test_a_change_after_a_planned_stop_waits_for_a_turn_of_its_own():
    bench = Bench(1000, busy_until=inf)
    bench.announcer.record("web", "stopped", 0.0)
    bench.announcer.record_planned_stop("web", 0.0)
    bench.run()
    bench.announcer.record("db", "refused", 2.0)
    bench.run()
    assert bench.sent[1][0] > 2.0 + JITTER_MAX_S


def test_a_service_keeps_its_health_unless_its_port_changes():
    announcer = Bench(3).announcer
    web, db = announcer.health("web"), announcer.health("db")
    announcer.replace({"service:web": "80", "service:db": "5433:down:starting"})
    assert announcer.health("web") is web
    assert announcer.health("db") is not db and announcer.health("db").reason == "starting"


def test_the_cluster_is_busy_after_a_burst_until_that_is_paid_for_but_not_for_ever():
    rate = UpdateRate()
    for _ in range(UPDATES_BURST - 1):
        rate.record(0.0)
    assert not rate.is_busy(0.0)
    for _ in range(int(UPDATES_PER_S) + 1):
        rate.record(0.0)
    assert rate.is_busy(0.9) and not rate.is_busy(1.1)
    for _ in range(10_000):
        rate.record(2.0)
    assert rate.is_busy(1.9 + DEBT_MAX_S) and not rate.is_busy(2.1 + DEBT_MAX_S)


# The node's tags


def test_managed_tags_are_announced_but_neither_saved_nor_changed_by_clients():
    disk = SlowDisk()
    bench = SerfBench(tags={"role": "web", "service:db": "1"}, managed_tags=UP, save_tags=disk.save)
    assert bench.tags("me") == {"role": "web", **UP}
    for command in (SetTags({"service:web": "81"}), SetTags({}, ["service:web"])):
        with pytest.raises(CommandError, match="gossipd sets the tag service:web itself"):
            bench.run_command(command)
    bench.run_command(SetTags({"drain": "yes"}, ["service:db"]))
    [(saved, on_saved)] = disk.writes
    on_saved("", bench.now, bench.out)
    assert saved == {"role": "web", "drain": "yes"}
    assert bench.tags("me") == {**saved, "service:db": "5432:drained", "service:web": "80:drained"}


def test_the_longest_state_fits_beside_the_largest_tags_that_a_client_can_set():
    bench = SerfBench(managed_tags={"service:web": "80"})
    with pytest.raises(CommandError, match="exceeds limit") as error:
        bench.run_command(SetTags({"x": "x" * 491}))
    bench.run_command(SetTags({"x": "x" * 490}))
    assert "would hide web" in error.value.full and len(bench.member("me").meta) == 512
    bench.serf.local_node.set_service_states({"service:web": "80:down:not-http"}, bench.now, bench.out)
    assert bench.tags("me")["service:web"] == "80:down:not-http"
    bench.run_command(SetTags({"drain": "yes", "drain:web": "yes"}))
    assert bench.tags("me") == {"x": "x" * 490, "service:web": "80:drained", "drain": "yes", "drain:web": "yes"}


def test_new_managed_tags_keep_known_states_and_win_over_a_change_that_is_being_saved():
    disk = SlowDisk()
    bench = SerfBench(tags={"service:db": "5432"}, managed_tags={"service:web": "80"}, save_tags=disk.save)
    bench.run_command(SetTags({"x": "x" * 470}))
    starting = {key: f"{port}:down:starting" for key, port in UP.items()}
    bench.serf.local_node.replace_managed_tags(starting | {"once:alert": "yes"}, bench.now, bench.out)
    disk.writes[0][1]("", bench.now, bench.out)
    assert bench.tags("me") == UP | {"once:alert": "yes"} and "exceeds limit" in bench.replies()[0].error


def test_a_node_that_leaves_announces_no_further_state():
    bench = SerfBench(managed_tags=UP)
    bench.run_command(Leave())
    bench.serf.local_node.set_service_states({"service:web": "80:down:refused"}, bench.now, bench.out)
    assert bench.tags("me") == UP


def test_a_drained_service_is_announced_as_starting_at_once_and_again_a_second_later():
    bench = Bench(1000, busy_until=5.5)
    bench.announcer.reset("web", 5.0)
    bench.run()
    assert (bench.sent, bench.repeats) == ([(5.0, UP | {"service:web": "80:down:starting"})], [6.0])


def test_a_return_is_announced_and_planned_stops_do_not_delay_it():
    bench = Bench(0)
    for now in (0.0, 10.0):
        bench.announcer.record("web", "stopped", now)
        bench.announcer.record_planned_stop("web", now)
        bench.run()
        bench.announcer.record("web", "", now + 5)
        bench.run()
    down = UP | {"service:web": "80:down:stopped"}
    assert bench.sent == [(0.0, down), (5.0, UP), (10.0, down), (15.0, UP)]


def test_a_state_that_the_adopted_tags_already_have_is_not_announced_again():
    bench = Bench(3)
    bench.announcer.replace({"service:new": "81:down:refused"})
    bench.announcer.record("new", "refused", 0.0)
    assert bench.announcer.next_deadline() == inf


def test_the_delay_and_the_pause_between_attempts_have_upper_limits(monkeypatch):
    monkeypatch.setattr(Random, "uniform", lambda self, low, high: high)
    for members, busy_until, sent_at in ((500, 0.0, 0.5), (5000, 0.0, 1.0), (5000, 5.1, 9.0)):
        bench = Bench(members, busy_until=busy_until)
        bench.announcer.record("web", "refused", 0.0)
        bench.run()
        assert [at for at, _ in bench.sent] == [sent_at]
