"""The time that RPC requests of one user may take. Work takes as long as a test says."""

from __future__ import annotations

import pytest
import trio

from gossipd.daemon.rpc.budget import BURST_S, TURN_S, USERS_KEPT, Budgets
from tests.support.virtual import in_virtual_time

STEP_S = 0.01  # an expensive request
LONG_S = 100.0


class Bench:
    """Connections that always have a next request, and a clock that goes on while one is handled."""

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
        """Handle as many as may be; those that have to wait come later."""
        budget = self.budgets.of(user)
        budget.refill()
        while requests and budget.has_room:
            self.work(name)
            budget.charge()
            requests -= 1
        if requests:
            self._nursery.start_soon(self.wait, user, name, requests)

    async def wait(self, user: str, name: str, requests: int) -> None:
        await self.budgets.of(user).turn()
        self.ask(user, name, requests)

    async def count_turns(self) -> None:
        """Some other task, which wants to run whenever it may."""
        while self.turns < 100:
            self.turns += 1
            await trio.lowlevel.checkpoint()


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
async def test_who_connects_anew_has_no_new_budget_and_full_ones_are_forgotten():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        budgets = bench.budgets
        spent = budgets.of("ann")
        bench.ask("ann", "a", 1)
        others = [budgets.of(f"10.0.0.{host}") for host in range(USERS_KEPT)]
        assert budgets.of("ann") is spent
        assert budgets.of("10.0.0.0") is not others[0]
        await trio.sleep(BURST_S)
        for host in range(USERS_KEPT):
            budgets.of(f"10.0.1.{host}")
        assert budgets.of("ann") is not spent


@in_virtual_time
async def test_many_small_requests_are_done_together():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        budget = bench.budgets.of("ann")
        count = 0
        budget.refill()
        while budget.has_room:
            bench.worked_s += TURN_S / 100
            budget.charge()
            count += 1
        assert count in (100, 101)
