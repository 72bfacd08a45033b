"""Host names as addresses, with a real node in virtual time and a resolver that the test controls."""

from __future__ import annotations

import itertools
import socket
from functools import cache
from random import Random

import pytest
import trio

from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.commands import SetTags
from gossipd.core.services.name_addresses import (
    ADDRESSES_MAX,
    HOLD_PAUSES,
    PAUSE_MAX_S,
    PAUSE_MIN_S,
    REPLACE_PAUSE_S,
    ROTATION_CHANGES,
    NameAddresses,
)
from gossipd.core.services.name_agreement import OVERDUE_S
from gossipd.daemon.net import name_lookup
from gossipd.daemon.net.name_lookup import QUERIES_MAX
from gossipd.daemon.services import host_names, supervisor
from gossipd.daemon.services.host_names import (
    FIRST_FAULT_AFTER_S,
    LOOKUP_INTERVAL_S,
)
from gossipd.daemon.services.named_instances import with_addresses, with_former_addresses
from gossipd.daemon.services.sources import Sources
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.state.tags_recovery import recover_tags
from gossipd.model.services.tags import announced_instances
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.services.test_checker import Machine
from tests.unit.daemon.services.test_checks import Server
from tests.unit.daemon.services.test_sources import supervised

DB = Service("db", 5432, address="db.example")
A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"
POOL = [f"10.1.0.{number}" for number in range(100, 140)]
IPV6 = [f"2001:db8:1234:5678:9abc:def0:1234:{number}" for number in range(1000, 1006)]


@pytest.fixture(autouse=True)
def zone(monkeypatch):
    """Return the records by name: a list of addresses, or a function that returns one."""
    records = {}

    def getaddrinfo(name, port, family=0, *, type):
        if name.decode() not in records:
            raise socket.gaierror(socket.EAI_NONAME, "")
        record = records[name.decode()]
        return [(0, type, 0, "", (host, 0)) for host in (record() if callable(record) else record)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(name_lookup, "_forms", lambda name: [name])
    monkeypatch.setattr(supervisor, "import_in_thread", lambda name: trio.lowlevel.checkpoint())
    monkeypatch.setattr(host_names, "in_thread", call_without_thread)
    return records


class Host(Machine):
    def __init__(self, services, published):
        super().__init__(with_former_addresses(Config(services=services), {}, published).services)
        self.settings = Settings(Config(services=services), dict)
        self.sources = Sources(Config(), "", 0.0)
        self.dead = set()
        self.changes = [(0.0, set())]  # The announced addresses, and since when.
        self.updated_at = 0.0
        self.engine.node.host.watch_members(self._note_update)

    def _note_update(self, name):
        self.updated_at = trio.current_time()
        if (hosts := {one.host for one in announced_instances(self.engine.tags)}) != self.changes[-1][1]:
            self.changes.append((self.updated_at, hosts))

    async def connect(self, to):
        if to[0] in self.dead:
            raise ConnectionRefusedError
        self.server = Server(b"HTTP/1.1 204 \r\n\r\n")
        return self.server

    async def after(self, seconds=LOOKUP_INTERVAL_S + 0.5):
        await trio.sleep(seconds)
        return {one.host: one.reason for one in announced_instances(self.engine.tags)}

    def reasons(self):
        return [trouble.reason for trouble in self.engine.faults.troubles()]

    def reload(self, *services):
        self.settings.config = Config(services=services)
        self.supervisor.update()


def a_host(*services, published=None):
    return supervised(Host(services, published or {}))


@in_virtual_time
async def test_each_failover_is_followed_although_the_former_primary_passes_its_check(zone):
    async with a_host(DB) as host:
        for address in [A, B] * (ROTATION_CHANGES // 2):
            zone["db.example"] = [address]
            assert (await host.after(), host.reasons()) == ({address: ""}, [])


@in_virtual_time
async def test_a_failed_lookup_keeps_the_addresses_even_across_a_restart(zone):
    zone["db.example"] = [A]
    async with a_host(DB) as host:
        await host.after(1)
        del zone["db.example"]
        assert (await host.after(LOOKUP_INTERVAL_S + OVERDUE_S - 1.1), host.reasons()) == ({A: ""}, [])
        await host.after(0.2)
        assert host.reasons() == ["cannot resolve db.example, so the last addresses stay in use for db: no such host"]
    async with a_host(DB, published=host.engine.tags) as host:
        assert (await host.after(60), len(host.reasons())) == ({A: ""}, 1)
        zone["db.example"] = [B]
        assert (await host.after(), host.reasons()) == ({B: ""}, [])


@in_virtual_time
async def test_a_name_that_hangs_announces_nothing_and_holds_up_nothing(monkeypatch):
    monkeypatch.setattr(host_names, "in_thread", lambda *arguments: trio.sleep_forever())
    async with a_host(DB, Service("web", 80)) as host:
        assert (await host.after(FIRST_FAULT_AFTER_S - 0.1), host.reasons()) == ({"": ""}, [])
        await host.after(0.2)
        assert host.reasons() == [
            "cannot resolve db.example, so there is no address for db: the name service does not respond"
        ]
        host.reload()
        assert (await host.after(), host.reasons()) == ({}, [])


@in_virtual_time
async def test_a_name_that_fails_does_not_keep_the_address_of_another(zone):
    other, fixed = Service("db", 5432, address="other.example"), Service("db", 5432, address=C)
    zone["db.example"] = [A]
    async with a_host(DB, other, fixed, published={"service:db": f"0:::5432@{A},5432@{C}"}) as host:
        await host.after()
        host.reload(DB, other, Service("db", 5432, address="third.example"), fixed)
        host.reload(DB, other, Service("db", 5432, address="third.example"))
        zone["db.example"] = [B]
        assert await host.after() == {B: ""}


@in_virtual_time
async def test_a_path_is_requested_with_the_name_as_its_host(zone):
    zone["db.example."] = [A]
    async with a_host(Service("db", 81, http="/up", address="db.example.")) as host:
        assert await host.after() == {A: ""}
        assert b"\r\nHost: db.example:81\r\n" in host.server.request


def cycle(size, count):
    addresses = itertools.cycle(POOL[:size])
    return lambda: [*itertools.islice(addresses, count)]


def cached(record, ttl_s):
    answer = cache(lambda period: record())
    return lambda: answer(trio.current_time() // ttl_s)


@pytest.mark.parametrize(
    ("record", "changes_max"),
    [
        (lambda rng: lambda: rng.sample(POOL, len(POOL)), 1),
        (lambda rng: cycle(2, 1), ADDRESSES_MAX),
        (lambda rng: cycle(QUERIES_MAX, 1), ADDRESSES_MAX),
        (lambda rng: lambda: rng.sample(POOL[:8], 2), ROTATION_CHANGES + ADDRESSES_MAX),
        (lambda rng: lambda: rng.sample(POOL, 1), ROTATION_CHANGES + ADDRESSES_MAX),
        (lambda rng: cached(cycle(3, 1), 5), ROTATION_CHANGES + ADDRESSES_MAX),
        (lambda rng: cached(cycle(3, 1), 90), ROTATION_CHANGES + ADDRESSES_MAX),
        (lambda rng: cached(lambda: rng.sample(POOL[:8], 4), 30), ROTATION_CHANGES + ADDRESSES_MAX),
    ],
)
@in_virtual_time
async def test_rotating_answers_cause_no_endless_updates(zone, record, changes_max):
    zone["db.example"] = record(Random(1))
    async with a_host(Service("db", 5432, address="db.example", interval_s=30)) as host:
        announced = await host.after(1800)
        assert set(announced.values()) == {""} and len(announced) <= ADDRESSES_MAX
        assert 0 < len(host.changes[1:]) <= changes_max and host.updated_at < 900


@in_virtual_time
async def test_a_rotating_name_follows_a_failover_once_its_addresses_fail(zone):
    zone["db.example"] = cached(cycle(40, 1), 5)
    async with a_host(DB) as host:
        assert len(await host.after(120)) == ADDRESSES_MAX
        host.dead, zone["db.example"] = set(POOL), [A]
        assert await host.after(2 * LOOKUP_INTERVAL_S) == {A: ""}


def test_a_rotating_name_replaces_addresses_that_fail_slowly_and_those_that_pass_more_slowly():
    for failing, pause_s in (POOL, REPLACE_PAUSE_S), ((), HOLD_PAUSES * PAUSE_MIN_S):
        name = NameAddresses(())
        dropped_at = []
        for now in range(0, 1000, 5):
            before = set(name.addresses)
            name.record([POOL[now // 5 % len(POOL)] if failing else f"10.2.0.{now // 5}"], failing, now)
            dropped_at += [now] if before - set(name.addresses) else []
        last_free, first_held = dropped_at[ROTATION_CHANGES - 2 : ROTATION_CHANGES]
        if failing:
            assert dropped_at[ROTATION_CHANGES] == first_held + pause_s
        else:
            assert first_held == last_free + pause_s


@pytest.mark.parametrize(("gap_s", "pause_s"), [(5, PAUSE_MIN_S), (30, ROTATION_CHANGES * 30), (300, PAUSE_MAX_S)])
def test_a_rotation_ends_after_a_pause_that_depends_on_its_rate(gap_s, pause_s):
    name = NameAddresses(())
    for now in range(0, 21 * gap_s, gap_s):
        name.record([B if now % (2 * gap_s) else A], (), now)
    name.record([A], (), now + pause_s - 1)
    assert set(name.addresses) == {A, B}
    name.record([A], (), now + pause_s)
    name.record([C], (), now + pause_s + 1)
    assert name.addresses == [C]


def test_names_take_turns_in_full_tags_and_further_addresses_displace_no_listed_service():
    config = Config(services=(DB, Service("cache", 6379, address="cache.example")))
    addresses = {"db.example": IPV6[:4], "cache.example": IPV6[4:]}

    def names(tag_bytes, listed_bytes=0):
        listed = {"tags:listed": "x" * listed_bytes} if listed_bytes else {}
        return [one.name for one in with_addresses(config, addresses, {"a": "x" * tag_bytes}, listed).services]

    assert names(1) == ["db"] * 4 + ["cache"] * 2
    assert names(290) == ["db", "db", "cache", "cache"]
    assert names(290, 400) == names(380) == ["db", "cache"]


@in_virtual_time
async def test_an_address_without_room_is_a_trouble_until_there_is_room(zone):
    async with a_host(DB) as host:
        await host.engine.run_command(SetTags({"a": "x" * 470}, []))
        zone["db.example"] = IPV6
        assert await host.after() == {}
        assert host.reasons() == ["cannot announce db (db.example): this node's tags have no room for the address"]
        await host.engine.run_command(SetTags({}, ["a"]))
        assert (await host.after(), host.reasons()) == (dict.fromkeys(IPV6[:ADDRESSES_MAX], ""), [])


@in_virtual_time
async def test_the_name_is_in_the_tags_only_while_it_displaces_nothing(zone):
    async with a_host(DB, Service("web", 80)) as host:
        await host.engine.run_command(SetTags({"a": "x" * 450}, []))
        zone["db.example"] = [A]
        assert await host.after() == {A: "", "": ""} and "resolved:db" not in host.engine.tags
        await host.engine.run_command(SetTags({}, ["a"]))
        await host.after()
        assert host.engine.tags["resolved:db"] == "db.example/0"
        assert "resolved:db" not in recover_tags(Config(), "tags", host.engine.tags, True)[0]
        host.reload()
        assert host.engine.tags == {}
