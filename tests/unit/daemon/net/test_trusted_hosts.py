"""Whom a node trusts while it does not require encryption. Real nodes run on an in-memory network in virtual time."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from gossipd.config.daemon_settings import JoinSection
from gossipd.core.addresses import Address, pack_ip
from gossipd.core.commands import ForceLeave
from gossipd.core.events import MEMBER_JOIN, MemberEvent
from gossipd.core.swim.table import Member
from gossipd.core.wire.codec import decode, encode
from gossipd.core.wire.messages import ENCRYPT, Ack, Ping
from gossipd.core.wire.packet import Envelope, compound
from gossipd.core.wire.reasons import UNTRUSTED
from gossipd.daemon.gossip.transport import DISCARDED_BYTES_MAX
from gossipd.daemon.log.notices import STRANGER_INTERVAL_S
from gossipd.daemon.net import trusted_hosts
from gossipd.daemon.net.aliases import ALIASES_MAX, PINGED_MAX
from gossipd.daemon.net.trusted_hosts import (
    CACHED_MAX,
    EXPECTED_MAX,
    EXPECTED_S,
    OPENED_BURST,
    REVIEW_S,
    Networks,
)
from gossipd.errors import CommandError
from tests.support.memory import MemoryNetwork, MemoryPort
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import Daemon, seconds_until

KEY = bytes(range(16))
ALL = ("0.0.0.0/0",)
STRANGER = ("198.51.100.9", 7946)


class Port(MemoryPort):
    """A port that reports the real source of each connection. `address` is the source of what it sends."""

    async def accept(self) -> tuple[trio.abc.Stream, Address]:
        stream, _ = await super().accept()
        return stream, stream.source


class Internet(MemoryNetwork):
    def port(self, address: Address) -> MemoryPort:
        self.ports[address] = Port(self, address)
        return self.ports[address]

    async def connect(self, to: Address, source: Address | None = None) -> trio.abc.Stream:
        stream = await super().connect(to, source)
        self.ports[to].dialled[-1].source = self.ports[source].address if source in self.ports else source
        return stream


class Host(Daemon):
    """The node nNUMBER at 203.0.113.NUMBER."""

    subnet = "203.0.113"

    def trusts(self, host: str) -> bool:
        return self.engine.trusted.includes(host, trio.current_time())

    def trust(self, *networks: str) -> None:
        self.engine.run_in_core(partial(self.engine.node.configure, {"swim.trusted": networks}))

    def send_from(self, host: str) -> None:
        self.port.address = (host, 7946)

    async def join(self, other: Host) -> int:
        return await self.joiner.join([other.address[0]], False)

    async def ask(self, request: bytes) -> bytes:
        """Send a request as a stranger, and return the reply."""
        async with await self.network.connect(self.address, STRANGER) as stream:
            await stream.send_all(request)
            return await stream.receive_some()


@asynccontextmanager
async def hosts() -> AsyncIterator[Callable[..., Awaitable[Host]]]:
    """Yield a function that starts a node. No node may have had an internal error at the end."""
    network = Internet()
    started = []

    async def start(number: int, *seeds: str, **changes: Any) -> Host:
        started.append(Host(network, number, seeds, **changes))
        nursery.start_soon(started[-1].run)
        await trio.sleep(0.1)
        return started[-1]

    async with trio.open_nursery() as nursery:
        yield start
        nursery.cancel_scope.cancel()
    assert not any("internal error" in host.engine.counters for host in started)


async def until_together(*nodes: Host) -> None:
    alive = {node.engine.node.name: "alive" for node in nodes}
    await seconds_until(lambda: all(node.sees() == alive for node in nodes), limit=10)


async def a_pair(start: Callable[..., Awaitable[Host]]) -> tuple[Host, Host]:
    """Return two members that trust no public network."""
    first, second = await start(1, trusted=ALL), await start(2)
    await second.join(first)
    await until_together(first, second)
    first.trust()
    await trio.sleep(EXPECTED_S)
    return first, second


@pytest.mark.parametrize(
    ("inside", "outside"),
    [
        ("10.255.255.255", "11.0.0.0"),
        ("172.31.0.1", "172.32.0.1"),
        ("192.168.0.1", "192.169.0.1"),
        ("100.127.0.1", "100.128.0.1"),
        ("127.0.1.1", "128.0.0.1"),
        ("169.254.0.1", "169.255.0.1"),
        ("::1", "::2"),
        ("fd00::1", "::a00:1"),
        ("fe80::1%2", "fec0::1%2"),
        ("203.0.113.200", "203.0.114.0"),
        ("198.51.100.7", "198.51.100.8"),
        ("2001:db8:1:ffff::1", "2001:db8:2::1"),
    ],
)
def test_the_setting_adds_to_the_private_networks(inside: str, outside: str) -> None:
    networks = Networks(("203.0.113.5/24", "198.51.100.7", "2001:db8:1::/48"))
    assert [networks.has(host) for host in (inside, outside) * 2] == [True, False] * 2


def test_the_cache_of_private_hosts_is_bounded() -> None:
    networks = Networks(())
    assert all(networks.has(f"fd00::{number:x}") for number in range(CACHED_MAX + 1))
    assert len(networks._cached) <= CACHED_MAX


@pytest.mark.parametrize("settings", [{}, {"keys": (KEY,), "verify_incoming": False, "verify_outgoing": False}])
@in_virtual_time
async def test_a_stranger_gets_neither_an_ack_nor_the_members_until_it_is_trusted(settings: dict[str, Any]) -> None:
    async with hosts() as start:
        node, stranger = await start(1, **settings), await start(2)
        ping = encode(Ping(7, "n1"))
        node.engine.receive(ping, stranger.address)
        with pytest.raises(CommandError, match=r"add 203\.0\.113\.2 to network\.trusted"):
            await stranger.join(node)
        assert (node.sees(), stranger.sees(), node.port.sent) == ({"n1": "alive"}, {"n2": "alive"}, [])
        node.trust("203.0.113.2")
        node.engine.receive(ping, stranger.address)
        assert [to for _, to in node.port.sent] == [stranger.address]
        node.trust()
        assert not node.trusts("203.0.113.2")


@pytest.mark.parametrize("verify_incoming", [True, False])
@in_virtual_time
async def test_a_host_with_the_key_is_no_stranger(verify_incoming: bool) -> None:
    async with hosts() as start:
        node = await start(1, keys=(KEY,), verify_incoming=verify_incoming, label="shop")
        newcomer = await start(2, keys=(KEY,), label="shop")
        await newcomer.join(node)
        await until_together(node, newcomer)
        assert UNTRUSTED not in node.engine.counters


@in_virtual_time
async def test_a_newcomer_that_one_member_admits_is_a_member_of_all() -> None:
    async with hosts() as start:
        first, second = await a_pair(start)
        first.trust("203.0.113.3")
        third = await start(3, "203.0.113.1")
        await until_together(first, second, third)


@in_virtual_time
async def test_a_seed_is_trusted_until_it_is_removed() -> None:
    async with hosts() as start:
        node = await start(1, "203.0.113.2")
        await trio.sleep(2 * EXPECTED_S)
        assert (node.trusts("203.0.113.2"), node.trusts("203.0.113.3")) == (True, False)
        node.backend.seeds.replace(JoinSection())
        assert not node.trusts("203.0.113.2")


@in_virtual_time
async def test_a_host_that_a_client_joins_is_trusted_for_a_while() -> None:
    async with hosts() as start:
        node = await start(1)
        node.start_join("203.0.113.2")
        await trio.sleep(EXPECTED_S - 1)
        assert node.trusts("203.0.113.2")
        await trio.sleep(2)
        assert not node.trusts("203.0.113.2")


@in_virtual_time
async def test_the_oldest_expected_host_makes_room_and_a_subnet_has_64_bits() -> None:
    async with hosts() as start:
        node = await start(1)
        for number in range(EXPECTED_MAX + 1):
            node.engine.trusted.expect(f"2001:db8:0:{number:x}::1", trio.current_time(), with_subnet=True)
        assert (node.trusts("2001:db8::1"), node.trusts("2001:db8:0:1:ffff::9")) == (False, True)


@in_virtual_time
async def test_a_failed_member_may_return_without_a_state() -> None:
    async with hosts() as start:
        first, second = await a_pair(start)
        second.kill()
        await seconds_until(lambda: first.sees()["n2"] == "failed")
        second = await start(2, seed=0.5)
        assert await second.join(first) == 1


@in_virtual_time
async def test_a_forgotten_member_is_a_stranger_at_all_its_addresses() -> None:
    async with hosts() as start:
        first, second = await a_pair(start)
        second.send_from("192.0.2.2")
        await trio.sleep(5)
        second.kill()
        await seconds_until(lambda: first.sees()["n2"] == "failed")
        assert (first.trusts("203.0.113.2"), first.trusts("192.0.2.2")) == (True, True)
        await first.engine.run_command(ForceLeave("n2", prune=True))
        await seconds_until(lambda: "n2" not in first.sees())
        await trio.sleep(2 * REVIEW_S)
        assert (first.trusts("203.0.113.2"), first.trusts("192.0.2.2")) == (False, False)


@in_virtual_time
async def test_seeds_that_send_from_other_addresses_meet() -> None:
    async with hosts() as start:
        first = await start(1, "203.0.113.2")
        first.send_from("192.0.2.1")
        second = await start(2)
        second.send_from("192.0.2.2")
        second.backend.seeds.replace(JoinSection(seeds=("203.0.113.1",)))
        await until_together(first, second)


@in_virtual_time
async def test_members_that_change_their_source_addresses_stay_alive_and_keep_a_few_aliases() -> None:
    async with hosts() as start:
        first, second = await a_pair(start)
        aliases = [f"192.0.2.{number}" for number in range(ALIASES_MAX + 1)]
        for number, alias in enumerate(aliases):
            first.send_from(f"198.51.100.{number}")
            second.send_from(alias)
            await trio.sleep(10)
        assert [first.trusts(alias) for alias in aliases] == [False] + [True] * ALIASES_MAX
        assert all(event.startswith(MEMBER_JOIN) for event in first.events + second.events)


@in_virtual_time
async def test_a_stranger_gains_nothing_by_a_members_name() -> None:
    async with hosts() as start:
        first, _ = await a_pair(start)
        for name in ("n1", "n2", "n3"):
            first.engine.receive(encode(Ping(7, "n1", pack_ip(STRANGER[0]), 7946, name)), STRANGER)
        await trio.sleep(5)
        assert not first.trusts(STRANGER[0])
        assert STRANGER not in [to for _, to in first.port.sent]


@in_virtual_time
async def test_new_members_are_pinged_a_few_at_a_time_and_a_packet_makes_one_guess() -> None:
    async with hosts() as start:
        node = await start(1)
        joined = [
            Member(f"m{number}", bytes([192, 0, 2, number]), 7946, b"", bytes(6), 0.0)
            for number in range(PINGED_MAX + 1)
        ]
        node.engine.trusted.on_event(MemberEvent(MEMBER_JOIN, joined))
        assert len(node.port.sent) == PINGED_MAX
        [ping], _ = Envelope(None, b"", False, bytes).open(node.port.sent[0][0])
        ack = encode(Ack(decode(ping).seq))
        node.engine.receive(compound([encode(Ack(1)), ack]), STRANGER)
        assert len(node.port.sent) == PINGED_MAX
        node.engine.receive(ack, STRANGER)
        assert node.port.sent[-1][1] == joined[-1].address


@pytest.mark.slow
@in_virtual_time
async def test_a_scan_causes_no_trouble_and_one_log_line_in_ten_minutes(caplog: pytest.LogCaptureFixture) -> None:
    async with hosts() as start:
        node = await start(1)
        caplog.clear()
        caplog.set_level(logging.INFO)
        for number in range(21):
            for data in (b"GET / HTTP/1.0\r\n\r\n", bytes([ENCRYPT, 0, 0, 0, 1, 0])):
                node.engine.receive(data, (f"192.0.2.{number}", 1))
                assert UNTRUSTED.encode() in await node.ask(data)
            silent = await node.network.connect(node.address, STRANGER)
            await trio.sleep(STRANGER_INTERVAL_S / 20 + 1)
            assert await silent.receive_some() == b""
            assert node.engine.node.troubles({}, trio.current_time()) == []
        assert [record.levelname for record in caplog.records] == ["INFO", "INFO"]
        assert list(node.engine.counters) == [UNTRUSTED]


@in_virtual_time
async def test_a_stranger_that_keeps_sending_is_disconnected() -> None:
    async with hosts() as start:
        node = await start(1)
        stream = await node.network.connect(node.address, STRANGER)
        await stream.send_all(bytes(2 * DISCARDED_BYTES_MAX))
        with trio.fail_after(1):
            assert UNTRUSTED.encode() in await stream.receive_some()
            assert await stream.receive_some() == b""


@pytest.mark.parametrize(("cost_s", "opened"), [(0.0, OPENED_BURST), (0.125, 4)])
@in_virtual_time
async def test_a_flood_is_opened_only_within_a_budget(
    monkeypatch: pytest.MonkeyPatch, cost_s: float, opened: int
) -> None:
    async with hosts() as start:
        node = await start(1)
        readings = count()
        monkeypatch.setattr(trusted_hosts, "time", SimpleNamespace(thread_time=lambda: next(readings) * cost_s))
        for number in range(2000):
            node.engine.receive(encode(Ack(number)), (f"2001:db8::{number:x}", 1))
        assert next(readings) == 2 * opened
