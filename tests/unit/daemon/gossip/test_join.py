"""Joins: name resolution, error reporting and limits."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
import trio.testing

from gossipd.core.commands import Join
from gossipd.core.effects import Reply
from gossipd.core.failures import ExchangeFailure, JoinFailure, serf_error_list
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip import join
from gossipd.daemon.gossip.join import (
    JOINS_MAX,
    Joiner,
)
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.net.resolver import ADDRESSES_OF_NAME_MAX, LOOKUP_TIMEOUT_S
from gossipd.errors import CommandError
from tests.support.commands import outcome_of
from tests.support.fakenode import FakeNode, refusing
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_virtual_time

PORT = 7950


class Names(trio.abc.HostnameResolver):
    """A fake resolver, which trio uses in place of the system's."""

    def __init__(self, **names: list[str]) -> None:
        self.names = {name.replace("_", "-"): hosts for name, hosts in names.items()}
        self.asked: list[str] = []

    async def getaddrinfo(self, host: Any, port: Any, *args: Any, **kwargs: Any) -> Any:
        name = host.decode() if isinstance(host, bytes) else host
        self.asked.append(name)
        if name == "slow":
            await trio.sleep_forever()
        if name == "busy":
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if name not in self.names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [_entry(address, port) for address in self.names[name]]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> Any:
        raise NotImplementedError


def _entry(host: str, port: int) -> Any:
    if ":" in host:
        return socket.AF_INET6, socket.SOCK_STREAM, 6, "", (host, port, 0, 0)
    return socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port)


class Joins:
    """A Joiner with a fake node that records the join commands."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.node = FakeNode()
        self.commands: list[Join] = []
        self.contacted = 1
        self.error = ""
        self.failures: list[JoinFailure] = []
        self.node.on_command = self._join
        self.engine = Engine(  # type: ignore[arg-type]
            self.node, MemoryNetwork().port(("127.0.0.1", PORT)), Lifecycle(), trio.current_time, lambda: 0.0
        )
        self.joiner = Joiner(self.engine, PORT, accepts_own_address=True)
        self._nursery = nursery
        self.outcomes: list[tuple[object, str]] = []

    def _join(self, command: Any, id: int) -> list[Any]:
        self.commands.append(command)
        return [Reply(id, self.contacted, "" if self.contacted else self.error, self.failures)]

    def join(self, *texts: str, replay: bool = False, own_client: bool = False) -> None:
        async def run() -> None:
            self.outcomes.append(await outcome_of(self.joiner.join(list(texts), replay, own_client)))

        self._nursery.start_soon(run)


@asynccontextmanager
async def a_joiner(**names: list[str]) -> AsyncIterator[Joins]:
    trio.socket.set_custom_hostname_resolver(Names(**names))
    async with trio.open_nursery() as nursery:
        yield Joins(nursery)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_addresses_and_resolved_names_are_joined_in_the_given_order():
    """Serf also accepts an address with a node's name in front of it."""
    async with a_joiner(seeds=["192.0.2.1", "2001:db8::1", "192.0.2.1"], other=["192.0.2.9"]) as joins:
        joins.contacted = 5
        joins.join(
            "192.0.2.2:8000", "seeds", "[2001:db8::2]:9", "2001:db8::3", "bea/192.0.2.4:8000", "other", replay=True
        )
    (command,) = joins.commands
    assert command.addresses == [
        ("192.0.2.2", 8000),
        ("192.0.2.1", PORT),
        ("2001:db8::1", PORT),
        ("2001:db8::2", 9),
        ("2001:db8::3", PORT),
        ("192.0.2.4", 8000),
        ("192.0.2.9", PORT),
    ]
    assert command.replay and joins.outcomes == [(5, "")]


@pytest.mark.parametrize(
    ("texts", "responding", "contacted", "why"),
    [
        (["me"], 1, 0, "me is the address of this node itself"),
        (["me", "nosuch"], 1, 0, "no such host"),
        (["me", "bea"], 0, 0, "refused"),
        (["both"], 0, 0, "refused"),
        (["me", "bea"], 1, 2, ""),
        (["me", "bea", "127.0.0.1", "nosuch"], 1, 3, ""),
        (["both"], 1, 1, ""),
    ],
)
@in_virtual_time
async def test_a_join_by_gossipctl_must_reach_another_node(texts, responding, contacted, why):
    async with a_joiner(me=["127.0.0.1"], bea=["192.0.2.1"], both=["127.0.0.1", "192.0.2.1"]) as joins:
        joins.joiner._accepts_own_address, joins.contacted, joins.error = False, responding, "refused"
        joins.join(*texts, own_client=True)
    ((result, error),) = joins.outcomes
    assert result == contacted and (why in error if why else not error)
    assert all(command.addresses == [("192.0.2.1", PORT)] for command in joins.commands)


@pytest.mark.parametrize("as_serf_agent", [False, True])
@in_virtual_time
async def test_a_node_may_join_itself_for_serf_clients_or_when_run_as_serf_agent(as_serf_agent):
    async with a_joiner() as joins:
        joins.joiner._accepts_own_address = as_serf_agent
        joins.join("127.0.0.1", own_client=as_serf_agent)
    assert joins.outcomes == [(1, "")]


@in_virtual_time
async def test_unknown_names_do_not_block_the_others_and_are_logged_in_one_line(caplog):
    async with a_joiner(bea=["192.0.2.1"]) as joins:
        joins.join("nosuch", "bea", "no\nsuch")
    assert joins.commands[0].addresses == [("192.0.2.1", PORT)] and joins.outcomes == [(1, "")]
    (line,) = caplog.messages
    assert line.startswith("joined, but some addresses failed count=2 error='Failed to resolve nosuch: ")
    assert "\n" not in line


WRONG = {
    "nosuch": "lookup nosuch: no such host",
    "": "address '' has no host",
    ":1": "address ':1' has no host",
    "127.032.040.002": "lookup 127.032.040.002: no such host",
    "10.1": "lookup 10.1: no such host",
    "a..b": "lookup a..b: no such host",
    "a:b:c": "lookup a:b:c: no such host",
    "a/b/x": "lookup b/x: no such host",
    "/192.0.2.1": "empty node name provided",
    "[::1": "address '[::1': expected [host]:port",
    "192.0.2.1:x": "address '192.0.2.1:x': port must be a number from 0 to 65535",
    "busy": "lookup busy: Temporary failure in name resolution",
}


@in_virtual_time
async def test_a_join_of_unknown_names_only_fails_with_a_line_for_each():
    async with a_joiner() as joins:
        joins.join(*WRONG)
    ((result, error),) = joins.outcomes
    assert result == 0 and joins.commands == []
    assert error == serf_error_list([f"Failed to resolve {text}: {why}" for text, why in WRONG.items()])


@in_virtual_time
async def test_a_failed_join_reports_unknown_names_in_their_original_positions():
    async with a_joiner(two=["192.0.2.2", "192.0.2.3"], bea=["192.0.2.1"]) as joins:
        joins.contacted = 0
        joins.failures = [JoinFailure(("h", PORT), ExchangeFailure.other(text)) for text in ("1st", "2nd", "3rd")]
        joins.error = serf_error_list([failure.serf_text for failure in joins.failures])
        joins.join("two", "nosuch", "bea", "[::1")
    ((result, error),) = joins.outcomes
    assert result == 0 and error == serf_error_list(
        [
            "Failed to join h: 1st",
            "Failed to join h: 2nd",
            "Failed to resolve nosuch: lookup nosuch: no such host",
            "Failed to join h: 3rd",
            "Failed to resolve [::1: address '[::1': expected [host]:port",
        ]
    )


@in_virtual_time
async def test_a_slow_resolver_delays_a_join_for_a_limited_time():
    async with a_joiner(bea=["192.0.2.1"]) as joins:
        start = trio.current_time()
        joins.join("slow", "bea")
        await trio.sleep(LOOKUP_TIMEOUT_S + 0.1)
        assert joins.outcomes == [(1, "")] and trio.current_time() - start < LOOKUP_TIMEOUT_S + 1
        joins.join("slow")
        await trio.sleep(LOOKUP_TIMEOUT_S + 0.1)
        assert joins.outcomes[1] == (0, serf_error_list(["Failed to resolve slow: lookup slow: i/o timeout"]))


@in_virtual_time
async def test_a_name_resolves_to_a_limited_number_of_addresses():
    async with a_joiner(many=[f"192.0.2.{i}" for i in range(200)]) as joins:
        joins.join("many")
    assert len(joins.commands[0].addresses) == ADDRESSES_OF_NAME_MAX


@in_virtual_time
async def test_concurrent_joins_are_limited():
    async with a_joiner() as joins:
        for _ in range(JOINS_MAX - 1):
            joins.join("slow")
        joins.join("192.0.2.1")
        await trio.sleep(1)
        joins.join("slow")  # The join that has ended has made room for only one.
        await trio.sleep(0.01)
        with pytest.raises(CommandError, match="too many joins"):
            await joins.joiner.join(["slow"], False)
        await trio.sleep(LOOKUP_TIMEOUT_S + 0.1)
        assert await joins.joiner.join(["192.0.2.1"], False) == 1


@in_virtual_time
async def test_a_join_that_the_core_refuses_returns_the_cores_error():
    async with a_joiner() as joins:
        joins.node.on_command = refusing("cannot join while leaving")
        joins.join("192.0.2.1")
    assert joins.outcomes == [(0, "cannot join while leaving")]


@in_virtual_time
async def test_the_cores_refusal_is_listed_beside_the_unknown_names():
    async with a_joiner() as joins:
        joins.node.on_command = refusing("leaving")
        joins.join("192.0.2.1", "nosuch")
    assert joins.outcomes == [(0, serf_error_list(["leaving", f"Failed to resolve nosuch: {WRONG['nosuch']}"]))]


@pytest.mark.parametrize(
    ("bound", "own"),
    [("::", ["192.0.2.1", "fe80::1%eth0", "::"]), ("192.0.2.9", ["::"]), ("127.0.0.1", [])],
)
@in_virtual_time
async def test_the_addresses_of_the_interfaces_are_this_nodes_only_if_it_listens_on_all(monkeypatch, bound, own):
    def no_descriptor():
        raise OSError("Too many open files")

    monkeypatch.setattr(join, "ipv4_addresses", lambda: [("eth0", "192.0.2.1")])
    monkeypatch.setattr(join, "ipv6_addresses", lambda: [("eth0", "fe80::1")])
    async with a_joiner() as joins:
        joins.engine.port = MemoryNetwork().port((bound, PORT))
        hosts = ["192.0.2.1", "192.0.2.2", "fe80::1%eth0", "::"]
        assert [host for host in hosts if join.is_own_endpoint(joins.engine, (host, PORT))] == own
        assert not any(join.is_own_endpoint(joins.engine, (host, PORT + 1)) for host in (bound, *hosts))
        monkeypatch.setattr(join, "ipv4_addresses", no_descriptor)
        assert not join.is_own_endpoint(joins.engine, ("192.0.2.1", PORT))
