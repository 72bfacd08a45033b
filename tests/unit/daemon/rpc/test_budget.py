"""The limit on the time that one user's RPC requests take. The tests simulate the duration of each request."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from gossipd.daemon.rpc.budget import BURST_S, SLICE_S, USERS_KEPT, Budget, Budgets
from tests.support.virtual import in_virtual_time

STEP_S = 0.01  # an expensive request
LONG_S = 100.0


class Bench:
    """Simulates connections with a backlog of requests, and a clock that advances while a request is handled."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self.worked_s = 0.0
        self.done: list[str] = []
        self.turns = 0
        self.budgets = Budgets(self.clock)
        nursery.start_soon(self.count_turns)

    def clock(self) -> float:
        return trio.current_time() + self.worked_s

    def work(self, name: str) -> None:
        self.worked_s += STEP_S
        self.done.append(f"{name} {self.turns}")

    def ask(self, user: str, name: str, requests: int) -> None:
        """Handle as many requests as the budget allows, and start a task that waits to handle the rest."""
        budget = self.budgets.for_user(user)
        budget.refill()
        while requests and budget.has_room:
            self.work(name)
            budget.charge()
            requests -= 1
        if requests:
            self._nursery.start_soon(self.wait, user, name, requests)

    async def wait(self, user: str, name: str, requests: int) -> None:
        await self.budgets.for_user(user).wait_for_room()
        self.ask(user, name, requests)

    async def count_turns(self) -> None:
        """Count the scheduler's passes, standing in for another task that is always ready to run."""
        while self.turns < 100:
            self.turns += 1
            await trio.lowlevel.checkpoint()


@pytest.mark.parametrize("cost_s", [STEP_S, BURST_S / 2])
@in_virtual_time
async def test_waiting_starts_a_new_time_slice_even_if_no_time_has_passed(cost_s):
    now = 0.0
    budget = Budget(lambda: now)
    now += cost_s
    budget.charge()
    assert not budget.has_room
    await budget.wait_for_room()
    assert budget.has_room


@in_virtual_time
async def test_after_an_expensive_request_all_others_get_a_turn_before_the_next_of_the_same_user():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for name in ("a", "b", "c"):
            bench.ask("ann", name, 2)
        assert bench.done == ["a 0"]
        bench.ask("bea", "z", 1)
        assert bench.done == ["a 0", "z 0"]
    names, turns = zip(*(entry.split() for entry in bench.done[2:]), strict=True)
    assert (sorted(names[:3]), sorted(names[3:])) == (["a", "b", "c"], ["b", "c"]), "nobody twice before the others"
    assert max(map(turns.count, turns)) <= 2, "one in each turn, in which tasks run in any order"


@in_virtual_time
async def test_in_the_long_run_all_connections_of_a_user_together_get_half_of_the_time():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for name in range(8):
            bench.ask("ann", str(name), 1_000_000)
        while bench.clock() < LONG_S:
            await trio.sleep(0.1)
        nursery.cancel_scope.cancel()
    assert bench.worked_s == pytest.approx((BURST_S + LONG_S) / 2, rel=0.02)


@in_virtual_time
async def test_reconnecting_gives_no_new_budget_and_full_budgets_are_forgotten():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        budgets = bench.budgets
        spent = budgets.for_user("ann")
        bench.ask("ann", "a", 1)
        others = [budgets.for_user(f"10.0.0.{host}") for host in range(USERS_KEPT)]
        assert budgets.for_user("ann") is spent
        assert budgets.for_user("10.0.0.0") is not others[0]
        await trio.sleep(BURST_S)
        for host in range(USERS_KEPT):
            budgets.for_user(f"10.0.1.{host}")
        assert budgets.for_user("ann") is not spent


@in_virtual_time
async def test_many_small_requests_are_done_together():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        budget = bench.budgets.for_user("ann")
        count = 0
        budget.refill()
        while budget.has_room:
            bench.worked_s += SLICE_S / 100
            budget.charge()
            count += 1
        assert count in (100, 101)


def test_a_short_pause_restores_only_its_own_length_of_the_time_slice():
    now = 0.0
    budget = Budget(lambda: now)
    step_s = SLICE_S / 10
    for _ in range(15):
        now += step_s
        budget.charge()
    room = []
    for _ in range(2):
        now += 3 * step_s
        budget.refill()
        room.append(budget.has_room)
    assert room == [False, True]


def test_an_empty_bucket_has_no_room_even_when_the_time_slice_has_recovered():
    now = 0.0
    budget = Budget(lambda: now)
    now += 3 * BURST_S
    budget.charge()
    now += BURST_S
    budget.refill()
    assert not budget.has_room
    now += BURST_S + SLICE_S
    budget.refill()
    assert budget.has_room


@in_virtual_time
async def test_a_budget_is_not_full_while_a_connection_waits_for_it():
    now = 0.0
    budget = Budget(lambda: now)
    now += 2 * BURST_S
    budget.charge()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(budget.wait_for_room)
        await trio.testing.wait_all_tasks_blocked()
        now += LONG_S
        assert not budget.is_full
    assert budget.is_full


@in_virtual_time
async def test_the_time_that_a_connection_has_waited_is_credited_to_the_bucket():
    budget = Budget(trio.current_time)
    await trio.sleep(3 * BURST_S)
    budget.charge()
    await budget.wait_for_room()
    assert budget.has_room and trio.current_time() == pytest.approx(5 * BURST_S + SLICE_S)


def test_a_full_budget_is_kept_while_there_are_few_users():
    budgets = Budgets(lambda: 0.0)
    first = [budgets.for_user(f"uid {uid}") for uid in range(USERS_KEPT)][0]
    assert budgets.for_user("uid 0") is first
