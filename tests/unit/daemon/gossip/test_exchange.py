"""Outgoing stream exchanges: their replies, their failures and their limits."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from errno import EHOSTUNREACH
from itertools import groupby

import pytest
import trio
import trio.testing

from gossipd.core.addresses import Address
from gossipd.core.effects import OpenExchange
from gossipd.core.failures import ExchangeFailure, FailureKind
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ack, Err
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.reasons import CLOSED, RESET
from gossipd.core.wire.secure import Keyring
from gossipd.core.wire.stream import StreamDecoder, encode_push_pull, seal_stream
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip.exchange import Dialer, os_error_text, read_message
from gossipd.daemon.gossip.protocol_loops import SYNCS_MAX, TCP_PINGS_MAX, run_gossiper, run_prober
from gossipd.daemon.lifecycle import Lifecycle
from gossipd.daemon.tasks import Tasks
from tests.support.crowd import crowd
from tests.support.fakenode import FakeNode
from tests.support.memory import MemoryNetwork
from tests.support.virtual import in_virtual_time

ANN, BEA = ("127.0.0.1", 7946), ("127.0.0.2", 7946)
LIMIT = 3


class Caller:
    def __init__(self, nursery: trio.Nursery) -> None:
        self.network = MemoryNetwork()
        self.node = FakeNode()
        self.bea = self.network.port(BEA)
        port = self.network.port(ANN)
        self.engine = Engine(self.node, port, Lifecycle(), trio.current_time, lambda: 0.0)  # type: ignore[arg-type]
        self.dialer = Dialer(self.engine, self.network.connect, Tasks(nursery, self.engine.guard), LIMIT)

    def dial(self, id: int = 1, to: Address = BEA, wait_s: float = 5.0) -> bool:
        return self.dialer.dial(OpenExchange(id, to, b"hello", trio.current_time() + wait_s, "ping"))

    async def answer(self, reply: bytes) -> bytes:
        """Accept the next connection, read its request, reply, and close it."""
        stream, _ = await self.bea.accept()
        request = bytes(await stream.receive_some(100))
        await stream.send_all(reply)
        await stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        return request


@asynccontextmanager
async def a_caller() -> AsyncIterator[Caller]:
    async with trio.open_nursery() as nursery:
        yield Caller(nursery)
        nursery.cancel_scope.cancel()


@in_virtual_time
async def test_an_exchange_writes_its_request_and_reports_the_reply():
    async with a_caller() as caller:
        assert caller.dial(7)
        assert await caller.answer(encode(Ack(5))) == b"hello"
        assert caller.node.exchanges == [(7, Ack(5), "")]


@in_virtual_time
async def test_a_refused_connection_is_reported_as_refused():
    async with a_caller() as caller:
        caller.network.crash(BEA)
        caller.dial()
        await trio.testing.wait_all_tasks_blocked()
        assert caller.node.exchanges == [(1, None, "refused")]


@in_virtual_time
async def test_a_peer_that_accepts_and_stays_silent_is_reported_as_not_responding():
    async with a_caller() as caller:
        start = trio.current_time()
        caller.dial(wait_s=2.0)
        await trio.sleep(1.9)
        assert caller.node.exchanges == []
        await trio.sleep(0.2)
        assert caller.node.exchanges == [(1, None, "no response")] and trio.current_time() - start < 3


@in_virtual_time
async def test_a_peer_that_closes_without_a_reply_is_reported_as_closed():
    async with a_caller() as caller:
        caller.dial()
        await caller.answer(b"")
        assert caller.node.exchanges == [(1, None, "closed")]


@in_virtual_time
async def test_an_invalid_reply_is_reported_with_a_description():
    async with a_caller() as caller:
        caller.dial()
        await caller.answer(b"\x63nonsense")
        ((id, message, failure),) = caller.node.exchanges
        assert (id, message) == (1, None) and failure not in ("", "closed", "timeout", "refused")


@in_virtual_time
async def test_running_out_of_memory_for_a_reply_is_reported_with_a_description(monkeypatch):
    def too_much(*arguments: object) -> None:
        raise MemoryError

    monkeypatch.setattr("gossipd.core.wire.stream.StreamDecoder.feed", too_much)
    async with a_caller() as caller:
        caller.dial()
        await caller.answer(encode(Ack(5)))
        assert caller.node.exchanges == [(1, None, "out of memory")]


@in_virtual_time
async def test_other_network_errors_are_reported_with_a_description():
    async with a_caller() as caller:

        async def unreachable(to: Address) -> trio.abc.Stream:
            raise OSError(EHOSTUNREACH, "whatever trio says")

        caller.dialer._connect = unreachable
        caller.dial()
        await trio.testing.wait_all_tasks_blocked()
        assert caller.node.exchanges == [(1, None, "connect: no route to host")]


@in_virtual_time
async def test_concurrent_exchanges_are_limited_and_finished_ones_free_their_slots():
    async with a_caller() as caller:
        assert [caller.dial(id, wait_s=1.0 + id) for id in range(LIMIT + 1)] == [True] * LIMIT + [False]
        await trio.sleep(1.5)
        assert len(caller.node.exchanges) == 1
        assert [caller.dial(id) for id in (8, 9)] == [True, False]


@pytest.mark.parametrize("purpose, limit", [("ping", TCP_PINGS_MAX), ("sync", SYNCS_MAX)])
def test_each_purpose_has_its_own_limit(purpose, limit):
    @in_virtual_time
    async def check() -> None:
        async with a_caller() as caller, trio.open_nursery() as nursery:
            for subsystem in (run_prober, run_gossiper):
                await nursery.start(subsystem, caller.engine, caller.network.connect)
            exchanges = [OpenExchange(id, BEA, b"hello", trio.current_time() + 5, purpose) for id in range(limit + 1)]
            caller.node.on_datagram = lambda data: exchanges
            caller.engine.receive(b"x", BEA)
            assert caller.node.exchanges == [(limit, None, "too many connections")]
            nursery.cancel_scope.cancel()

    check()


@in_virtual_time
async def test_long_messages_are_decoded_one_after_another_and_short_ones_do_not_wait():
    envelope = Envelope(Keyring([bytes(16)]), b"", False, bytes)
    decoding = trio.Lock()
    slices: list[str] = []

    async def read(name: str, members: int) -> None:
        sender, receiver = trio.testing.memory_stream_one_way_pair()
        await sender.send_all(seal_stream(envelope, encode_push_pull(False, crowd(members), b""), dialled=False))

        def note_slice(received_bytes: int, held_bytes: int) -> None:
            if not received_bytes:
                slices.append(name)
                if len(slices) == 1:
                    nursery.start_soon(read, "short", 1)

        await read_message(receiver, StreamDecoder(envelope, dialled=True), note_slice, decoding)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read, "first", 4000)
        nursery.start_soon(read, "second", 4000)
    turns = [name for name, _ in groupby(slices)]
    assert len(turns) == 4 and turns[1] == "short" and turns[0] == turns[2]


@pytest.mark.parametrize(
    ("purpose", "reply", "warnings"),
    [
        ("sync", encode(Err("no")), 1),
        ("sync", b"", 1),
        ("sync", b"\x63nonsense", 0),
        ("sync", encode(Ack(5)), 0),
        ("ping", b"", 0),
    ],
)
@in_virtual_time
async def test_a_push_pull_that_the_peer_rejects_is_a_warning_once(caplog, purpose, reply, warnings):
    async with a_caller() as caller:
        for id in range(2):
            caller.dialer.dial(OpenExchange(id, BEA, b"hello", 5.0, purpose))
            await caller.answer(reply)
    assert sum(record.levelname == "WARNING" for record in caplog.records) == warnings
    assert caller.engine.counters == {}


@in_virtual_time
async def test_a_timeout_says_whether_the_peer_had_accepted_the_connection():
    async with a_caller() as caller:
        kinds = {}
        caller.engine.exchange_done = lambda id, message, failure: kinds.update({id: failure.kind})
        caller.network.refuses = False
        caller.dial(1)
        caller.dial(2, ("127.0.0.9", 7946))
        await trio.sleep(6)
    assert kinds == {1: FailureKind.READ_TIMEOUT, 2: FailureKind.CONNECT_TIMEOUT}


@pytest.mark.parametrize(("cluster", "expected"), [("shop", [(BEA, True)]), ("lab", [])])
@in_virtual_time
async def test_only_a_reply_from_the_same_cluster_is_a_contact(cluster, expected):
    async with a_caller() as caller:
        contacts, caller.node.config.swim.cluster = [], "shop"
        with caller.engine.watching_contacts(contacts.append):
            caller.dial()
            await caller.answer(encode_push_pull(False, [], b"", cluster))
    assert [(contact.peer, contact.dialled) for contact in contacts] == expected


def test_an_error_without_a_number_keeps_its_own_text():
    assert os_error_text(OSError("all attempts failed")) == "all attempts failed"


@pytest.mark.parametrize(("cause", "reason"), [(ConnectionResetError(), RESET), (BrokenPipeError(), CLOSED)])
@in_virtual_time
async def test_a_connection_that_is_gone_is_reported_as_reset_or_closed(cause, reason):
    async def fail():
        raise trio.BrokenResourceError from cause

    async def connect(to):
        stream, _ = trio.testing.memory_stream_pair()
        stream.send_stream.send_all_hook = fail
        return stream

    async with a_caller() as caller:
        caller.dialer._connect = connect
        caller.dial()
        await trio.testing.wait_all_tasks_blocked()
        assert caller.node.exchanges == [(1, None, str(ExchangeFailure(FailureKind.BAD_REPLY, reason=reason)))]


@in_virtual_time
async def test_peers_on_one_host_are_each_warned_about(caplog):
    async with a_caller() as caller:
        for id, peer in enumerate([BEA, (BEA[0], 7947)]):
            caller.bea = caller.network.port(peer)
            caller.dialer.dial(OpenExchange(id, peer, b"hello", 5.0, "sync"))
            await caller.answer(encode(Err("no")))
    warnings = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert [line.split()[3] for line in warnings] == ["to=127.0.0.2:7946", "to=127.0.0.2:7947"]


@in_virtual_time
async def test_progress_counts_each_received_byte_once():
    envelope = Envelope(Keyring([bytes(16)]), b"", False, bytes)
    data = seal_stream(envelope, encode(Ack(5)), dialled=False)
    sender, receiver = trio.testing.memory_stream_one_way_pair()
    pieces, counts = [data[:3], data[3:10], data[10:]], []
    receiver.receive_some_hook = lambda: sender.send_all(pieces.pop(0))
    message = await read_message(receiver, StreamDecoder(envelope, dialled=True), lambda new, held: counts.append(new))
    assert (message, [count for count in counts if count]) == (Ack(5), [3, 7, len(data) - 10])
