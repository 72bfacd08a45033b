"""Failovers of a host name as clients and `status` see them, with several checkers in virtual time."""

from __future__ import annotations

import errno
import socket
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import replace

import pytest
import trio

from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.commands import SetTags
from gossipd.core.diagnosis.paths.messages import REASON_BYTES_MAX
from gossipd.core.services.name_addresses import ADDRESSES_MAX
from gossipd.core.services.name_agreement import DISAGREEMENT_S, FOLLOW_AFTER_S, OVERDUE_S
from gossipd.daemon.net import name_lookup
from gossipd.daemon.services import host_names, supervisor
from gossipd.daemon.services.catalog import CurrentCatalog
from gossipd.daemon.services.host_names import LOOKUP_INTERVAL_S, TRIAL_S
from gossipd.daemon.services.sources import Sources
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.tasks import open_tasks
from gossipd.model.services.tags import announced_instances
from tests.support.memory import MemoryNetwork
from tests.support.subsystems import FakeReadiness
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.services.test_checks import Server
from tests.unit.daemon.test_cluster import Daemon

NAME = "db.example."
DB = Service("db", 5432, address=NAME)
A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"
POOL = [f"10.1.0.{number}" for number in range(100, 140)]
HANG = "hang"
STEP_S = LOOKUP_INTERVAL_S + 1


class Checker(Daemon):
    """A member with a resolver of its own. A record is a list of addresses, HANG, or None for a failure."""

    def __init__(self, network, number, services):
        super().__init__(network, number, ("127.0.0.1",))
        self.services = services
        self.zone = {NAME: [A]}
        self.dead = set()
        self.slow = {}  # How long a connection takes, by address.
        self.connections = []
        self.states = []  # Each change of the announced instances.
        self.engine.node.host.watch_members(self._note_state)
        self.catalog = CurrentCatalog(self.engine)
        self.engine.node.share_troubles(lambda: self.engine.faults.troubles(shared_only=True))

    async def run(self):
        async with open_tasks(self.engine.guard) as tasks:
            settings = Settings(Config(services=self.services), dict)
            sources = Sources(Config(), "", 0.0)
            checks = supervisor.CheckSupervisor(self.engine, settings, sources, self._reach, None, tasks)
            self._troubles = ServiceTroubles(self.engine, self.catalog, FakeReadiness(), checks.explanations)
            tasks.start(super().run)
            await trio.sleep(0.01)
            CURRENT.set(self)
            checks.start()

    async def _reach(self, to):
        self.connections.append(to[0])
        await trio.sleep(self.slow.get(to[0], 0.05))
        if to[0] in self.dead or to in self.dead:
            raise OSError(errno.ECONNREFUSED, "")
        return Server(b"")

    @property
    def announced(self):
        return {one.host: one.reason for one in announced_instances(self.engine.tags)}

    def _note_state(self, name):
        if self.states[-1:] != [self.announced]:
            self.states.append(self.announced)

    def used(self):
        return {one.host for one in self.catalog.get().instances("db") if one.used}

    def troubles(self):
        return [*self.engine.faults.troubles(), *self._troubles.troubles()]

    def reasons(self):
        return [trouble.reason for trouble in self.troubles()]


CURRENT = ContextVar("CURRENT")


@pytest.fixture(autouse=True)
def resolvers(monkeypatch):
    def query(form, family=0):
        if not (record := CURRENT.get().zone.get(form)):
            raise socket.gaierror(socket.EAI_AGAIN, "try again")
        return set(record)

    async def in_thread(work, *arguments):
        await trio.lowlevel.checkpoint()
        while HANG in CURRENT.get().zone.values():
            await trio.sleep(1)
        return work(*arguments)

    monkeypatch.setattr(name_lookup, "_query", query)
    monkeypatch.setattr(supervisor, "import_in_thread", lambda name: trio.lowlevel.checkpoint())
    monkeypatch.setattr(host_names, "in_thread", in_thread)


@asynccontextmanager
async def checkers(*tables, zone=None, wait_s=10):
    """Run a member for each tuple of services."""
    network = MemoryNetwork()
    cluster = [Checker(network, number, services) for number, services in enumerate(tables, 1)]
    async with trio.open_nursery() as nursery:
        for member in cluster:
            member.zone |= zone or {}
            nursery.start_soon(member.run)
        await trio.sleep(wait_s)
        for member in cluster:
            member.states.clear()
            member.connections.clear()
        yield cluster
        nursery.cancel_scope.cancel()
    assert not any(member.engine.counters.get("internal error") for member in cluster)


# Moves


@pytest.mark.parametrize("answers", [[[B], [A]], [[A, B], [A]]])
@in_virtual_time
async def test_a_name_that_moves_among_working_addresses_is_never_down(answers):
    async with checkers((replace(DB, rise=2, interval_s=60),), wait_s=70) as [member]:
        for answer in (answers * 4)[:7]:
            member.zone[NAME] = answer
            await trio.sleep(STEP_S)
        assert member.states == [dict.fromkeys(answer, "") for answer in (answers * 4)[:7]]


@in_virtual_time
async def test_a_failover_from_a_dead_address_does_not_wait_for_rise():
    async with checkers((replace(DB, rise=2, interval_s=60),), wait_s=70) as [member]:
        member.dead = {A}
        await trio.sleep(60)
        member.zone[NAME] = [B]
        await trio.sleep(STEP_S)
        assert member.states == [{A: "refused"}, {B: ""}]


@in_virtual_time
async def test_a_move_to_a_dead_address_is_followed_and_never_shown_as_up():
    async with checkers((DB,)) as [member]:
        member.dead, member.zone[NAME] = {B}, [B]
        await trio.sleep(STEP_S)
        assert member.states == [{B: "starting"}, {B: "refused"}]


@pytest.mark.parametrize(("check_s", "first"), [(TRIAL_S - 0.1, ""), (TRIAL_S + 0.1, "starting")])
@in_virtual_time
async def test_a_move_waits_only_a_while_for_the_check_of_the_new_address(check_s, first):
    async with checkers((replace(DB, interval_s=60),)) as [member]:
        member.slow[B], member.zone[NAME] = check_s, [B]
        await trio.sleep(STEP_S + TRIAL_S)
        assert member.states[0] == {B: first}


@in_virtual_time
async def test_a_drained_service_follows_a_move_without_a_check():
    async with checkers((DB,)) as [member]:
        await member.engine.run_command(SetTags({"drain": "yes"}, []))
        await trio.sleep(1)
        member.connections.clear()
        member.zone[NAME] = [B]
        await trio.sleep(STEP_S)
        assert ([*member.announced], member.connections) == ([B], [])


# More addresses than are announced


@pytest.mark.parametrize("tag_bytes", [0, 430])
@in_virtual_time
async def test_addresses_that_work_take_the_places_of_those_that_have_died(tag_bytes):
    async with checkers((DB,), zone={NAME: None}) as [member]:
        await member.engine.run_command(SetTags({"a": "x" * tag_bytes}, []))
        member.zone[NAME] = POOL[:6]
        await trio.sleep(STEP_S)
        assert (len(member.announced) < ADDRESSES_MAX) == bool(tag_bytes)
        member.dead = set(POOL[:4])
        await trio.sleep(3 * STEP_S)
        assert member.used() == set(POOL[4:6])


@in_virtual_time
async def test_a_dead_pool_is_tried_at_the_interval_of_its_check_and_causes_no_updates():
    async with checkers((replace(DB, interval_s=60),), zone={NAME: POOL}) as [member]:
        member.dead = set(POOL)
        await trio.sleep(60)
        member.states.clear()
        member.connections.clear()
        await trio.sleep(120)
        assert (member.states, set(map(member.connections.count, POOL))) == ([], {2})
        member.dead.remove(POOL[-1])
        await trio.sleep(60 + STEP_S)
        assert member.used() == {POOL[-1]}


@in_virtual_time
async def test_a_port_that_is_dead_everywhere_does_not_keep_another_on_dead_addresses():
    async with checkers((DB, Service("admin", 80, address=NAME)), zone={NAME: POOL[:5]}) as [member]:
        member.dead = {*POOL[:4], (POOL[4], 80)}
        await trio.sleep(2 * STEP_S)
        assert member.used() == {POOL[4]}


# Several checkers


@pytest.mark.parametrize(("record", "within_s"), [(None, 2 * STEP_S), (HANG, STEP_S + OVERDUE_S + 1)])
@in_virtual_time
async def test_a_checker_without_an_answer_follows_the_other(record, within_s):
    async with checkers((DB,), (DB,), ()) as [first, second, client]:
        first.zone[NAME], second.zone[NAME] = record, [B]
        await trio.sleep(within_s)
        assert client.used() == {B}
        await trio.sleep(OVERDUE_S)
        assert first.reasons()[0].startswith(f"cannot resolve {NAME}, so the addresses from n2 are in use for db: ")
        first.zone[NAME] = second.zone[NAME] = [C]
        await trio.sleep(STEP_S)
        assert (client.used(), first.reasons()) == ({C}, [])


@in_virtual_time
async def test_a_checker_that_has_never_had_an_answer_follows_only_the_same_name():
    other = Service("db", 5432, address="replica.example.")
    async with checkers((DB,), (other, DB), zone={NAME: None, other.address: [C]}) as [first, second]:
        assert first.announced == {}
        second.zone[NAME] = [B]
        await trio.sleep(2 * STEP_S)
        assert first.announced == {B: ""}


@in_virtual_time
async def test_a_checker_whose_stale_answer_turns_into_a_failure_follows_the_other():
    async with checkers((DB,), (DB,)) as [first, second]:
        second.zone[NAME] = [B]
        await trio.sleep(3 * STEP_S)
        first.zone[NAME] = None
        await trio.sleep(STEP_S + FOLLOW_AFTER_S)
        assert first.used() == {B}


@in_virtual_time
async def test_a_checker_that_has_seen_a_failover_does_not_follow_a_stale_answer_back():
    async with checkers((DB,), (DB,)) as [first, _]:
        first.zone[NAME] = [B]
        await trio.sleep(3 * STEP_S)
        first.zone[NAME] = None
        await trio.sleep(60)
        assert first.states[-1] == {B: ""}


@pytest.mark.parametrize("record", [None, HANG])
@in_virtual_time
async def test_a_checker_does_not_return_to_the_address_of_one_that_has_had_no_answer_for_longer(record):
    async with checkers((DB,), (DB,), wait_s=9) as [first, second]:
        first.zone[NAME], second.zone[NAME] = record, [B]
        await trio.sleep(2)
        second.zone[NAME] = None
        await trio.sleep(60)
        assert second.states == [{B: ""}]


@in_virtual_time
async def test_a_lasting_disagreement_is_a_trouble_until_it_ends():
    async with checkers((DB,), (DB,)) as [first, second]:
        second.zone[NAME] = [B]
        await trio.sleep(DISAGREEMENT_S - 1)
        assert first.reasons() == second.reasons() == []
        await trio.sleep(2 * STEP_S)
        reason = f"{NAME} resolves to {A} on n1, but to {B} on n2"
        assert first.reasons() == second.reasons() == [reason]
        first.zone[NAME] = [B]
        await trio.sleep(2 * STEP_S)
        assert first.reasons() == second.reasons() == []


@pytest.mark.parametrize("case", ["pool", "changing", "family", "drained", "failed"])
@in_virtual_time
async def test_other_differences_are_no_disagreement(case, monkeypatch):
    monkeypatch.setattr(host_names, "DISAGREEMENT_S", 30)
    async with checkers((DB,), (DB,), zone={NAME: POOL if case == "pool" else [A]}) as [first, second]:
        second.zone[NAME] = {"pool": POOL, "family": ["fd00::1"]}.get(case, [B])
        second.dead = {POOL[0], A}
        if case == "drained":
            await second.engine.run_command(SetTags({"drain": "yes"}, []))
        if case == "failed":
            await trio.sleep(STEP_S)
            second.kill()
        for step in range(3):
            if case == "changing":
                first.zone[NAME] = [POOL[step]]
            await trio.sleep(20)
        assert first.announced != second.announced
        assert first.engine.faults.troubles() == []


# Names in messages


@in_virtual_time
async def test_every_member_gives_the_name_of_an_instance_that_is_down():
    tables = DB, Service("db", 5432, address="replica.example."), Service("db", 5432, address=C)
    async with checkers(tables, (), zone={"replica.example.": [B]}) as [member, client]:
        member.dead = {A, B, C}
        await trio.sleep(3)
        labels = [f"db@{A}:5432 ({NAME})", f"db@{B}:5432 (replica.example.)", f"db@{C}:5432"]
        for one in member, client:
            assert [reason.partition(" is down")[0] for reason in one.reasons()] == labels
            assert f"the server at {NAME} ({A})" in one.troubles()[0].advice


@pytest.mark.parametrize(("length", "shared"), [(5, 4), (60, 2)])
@in_virtual_time
async def test_the_one_trouble_that_other_members_get_has_all_failing_names_or_their_number(length, shared):
    names = [f"{letter * length}.example." for letter in "wxyz"]
    tables = tuple(Service(name[0], 80, address=name) for name in names)
    async with checkers(tables, (), wait_s=40) as [member, client]:
        [own] = member.troubles()
        [other] = client.engine.node.troubles({}, trio.current_time())
        assert other.reason == own.reason and len(own.reason) <= REASON_BYTES_MAX
        assert [name in other.reason for name in names] == [True] * shared + [False] * (4 - shared)
        assert ("and 2 more" in other.reason) == (shared == 2)
        assert all(name in own.advice for name in names)
