"""The transport passes incoming datagrams and streams to the core, within its limits on time and memory."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from errno import EBADF, ECONNABORTED, EINVAL, EMFILE, ENFILE, ENOBUFS, ENOMEM
from itertools import pairwise

import pytest
import trio
import trio.testing

from gossipd.core.addresses import Address
from gossipd.core.serf.blobs.blobs import FETCH
from gossipd.core.serf.blobs.references import reference_to
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ping
from gossipd.core.wire.packet import wrap_compressed
from gossipd.core.wire.stream import encode_push_pull
from gossipd.daemon.engine import Engine
from gossipd.daemon.gossip import stream_admission as guests
from gossipd.daemon.gossip.stream_admission import STREAMS_MAX, STREAMS_PER_SOURCE_MAX
from gossipd.daemon.gossip.transport import (
    ACCEPT_PAUSE_S,
    CLIENTS_FIRST_S,
    member_hosts,
    run_transport,
)
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.lifecycle import Lifecycle
from tests.support.fakenode import FakeNode
from tests.support.memory import MemoryNetwork, MemoryPort
from tests.support.swim import encode_stream_user
from tests.support.virtual import in_virtual_time

ANN = ("127.0.0.1", 7946)
TIMEOUT_S = 10.0  # the default of swim.tcp_timeout
PING = encode(Ping(1, "ann"))


class Host:
    """A running transport, and the means to connect to it."""

    def __init__(self) -> None:
        self.network = MemoryNetwork()
        self.port = self.network.port(ANN)
        self.node = FakeNode()
        self.tries: list[float] = []  # when accept was called
        self.engine = Engine(self.node, self.port, Lifecycle(), trio.current_time, lambda: 0.0)  # type: ignore[arg-type]

    async def dial(self) -> trio.abc.Stream:
        return await self.network.connect(ANN)

    async def ask(self, *chunks: bytes) -> bytes:
        """Send these bytes, and return read_to_end that arrives until the transport closes the stream."""
        stream = await self.dial()
        for chunk in chunks:
            await stream.send_all(chunk)
            await trio.testing.wait_all_tasks_blocked()
        return await read_to_end(stream)


class Listener:
    """A listener whose first calls to `accept` fail."""

    def __init__(self, port: MemoryPort, errors: list[int]) -> None:
        self.tries: list[float] = []
        self._port, self._errors = port, errors

    async def accept(self) -> tuple[trio.abc.Stream, Address]:
        await trio.lowlevel.checkpoint()
        self.tries.append(trio.current_time())
        if self._errors:
            raise OSError(self._errors.pop(0), "")
        return await self._port.accept()


async def read_to_end(stream: trio.abc.Stream) -> bytes:
    answer = b""
    while data := await stream.receive_some(1000):
        answer += bytes(data)
    return answer


@asynccontextmanager
async def a_host(*errors: int) -> AsyncIterator[Host]:
    """Run a transport whose first calls to `accept` raise `errors`."""
    host = Host()
    listener = Listener(host.port, list(errors))
    host.tries = listener.tries
    async with trio.open_nursery() as nursery:
        scope = await nursery.start(run_transport, host.engine, listener, LocalLauncher().read_output)
        yield host
        scope.cancel()


@in_virtual_time
async def test_datagrams_reach_the_core_after_a_short_delay_for_waiting_clients():
    async with a_host() as host:
        seen: list[bytes] = []
        host.node.on_datagram = lambda data: seen.append(data) or []
        other = host.network.port(("127.0.0.2", 7946))
        for number in range(150):
            other.send(b"%d" % number, ANN)
        await trio.testing.wait_all_tasks_blocked()
        assert seen == []
        await trio.sleep(CLIENTS_FIRST_S)
        await trio.testing.wait_all_tasks_blocked()
        assert seen == [b"%d" % number for number in range(150)]


@in_virtual_time
async def test_a_request_by_stream_is_answered_and_the_stream_closed():
    async with a_host() as host:
        host.node.stream_reply = b"pong"
        assert await host.ask(PING) == b"pong"
        assert host.node.streams == [Ping(1, "ann")]


@in_virtual_time
async def test_finished_streams_free_their_slots():
    async with a_host() as host:
        host.node.stream_reply = b"pong"
        for _ in range(2 * STREAMS_MAX):
            assert await host.ask(PING) == b"pong"
        assert host.engine.counters == {}


@in_virtual_time
async def test_a_request_may_come_byte_by_byte():
    async with a_host() as host:
        host.node.stream_reply = b"pong"
        assert await host.ask(*(bytes([byte]) for byte in PING)) == b"pong"


@in_virtual_time
async def test_a_silent_stream_is_closed_after_the_timeout_and_counted():
    async with a_host() as host:
        before = trio.current_time()
        assert await host.ask() == b""
        assert trio.current_time() - before == TIMEOUT_S
        assert host.engine.counters == {"stream too slow": 1}


@in_virtual_time
async def test_a_trickle_of_bytes_does_not_extend_the_timeout():
    async with a_host() as host:
        stream = await host.dial()
        before = trio.current_time()
        try:
            for byte in PING:
                await stream.send_all(bytes([byte]))
                await trio.sleep(3.0)
        except trio.BrokenResourceError:
            pass
        assert trio.current_time() - before <= TIMEOUT_S + 3.0 and host.node.streams == []


@in_virtual_time
async def test_a_stream_that_ends_before_its_first_byte_is_not_an_error():
    async with a_host() as host:
        stream = await host.dial()
        await stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert host.node.failures == [] and host.engine.counters == {}


@in_virtual_time
async def test_a_stream_that_cannot_be_unwrapped_gets_an_error_reply():
    async with a_host() as host:
        assert await host.ask(b"\x0a\x00\x00\x00\x40") == b"err"  # encrypted, and we have no key
        assert [failure.reason for failure in host.node.failures] == ["no key"]


@in_virtual_time
async def test_an_invalid_message_ends_the_stream_without_a_reply():
    async with a_host() as host:
        assert await host.ask(b"\x03garbage") == b""
        assert len(host.node.failures) == 1


@in_virtual_time
async def test_a_stream_cut_off_in_the_middle_is_counted_by_the_core():
    async with a_host() as host:
        stream = await host.dial()
        await stream.send_all(PING[:-3])
        await stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert len(host.node.failures) == 1 and host.node.streams == []


@in_virtual_time
async def test_running_out_of_memory_ends_only_the_affected_stream():
    async with a_host() as host:
        refuse = host.node.receive_stream

        def too_much(*arguments: object) -> tuple[bytes, list[object]]:
            host.node.receive_stream = refuse
            raise MemoryError

        host.node.receive_stream = too_much
        host.node.stream_reply = b"ack"
        assert [await host.ask(PING), await host.ask(PING)] == [b"", b"ack"]
        assert host.engine.counters == {"out of memory": 1}


@in_virtual_time
async def test_a_thousand_silent_streams_do_not_keep_others_out():
    async with a_host() as host:
        silent = [await host.dial() for _ in range(1000)]
        await trio.testing.wait_all_tasks_blocked()
        host.node.stream_reply = b"pong"
        with trio.fail_after(1.0):
            assert await host.ask(PING) == b"pong"
        assert host.engine.counters["stream displaced"] >= 1000 - STREAMS_PER_SOURCE_MAX
        assert len(silent) == 1000


@in_virtual_time
async def test_streams_that_expand_too_much_end_and_others_are_answered():
    bomb = wrap_compressed(encode_stream_user(bytes(900_000)))
    assert len(bomb) < 5000
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(guests, "STREAM_BYTES_MAX", 1_500_000)
        async with a_host() as host:
            host.node.stream_reply = b"pong"
            async with trio.open_nursery() as nursery:
                for _ in range(4):
                    nursery.start_soon(host.ask, bomb)
            assert 1 <= len(host.node.streams) < 4
            assert host.engine.counters == {"stream displaced": 4 - len(host.node.streams)}
            assert await host.ask(PING) == b"pong"


@in_virtual_time
async def test_the_hosts_of_members_are_collected_when_the_list_has_changed():
    async with a_host() as host:
        hosts = member_hosts(host.engine)
        assert hosts() == {"127.0.0.1"}
        host.node.members = lambda: []  # type: ignore[method-assign]
        assert hosts() == {"127.0.0.1"}
        host.node.members_version += 1
        assert hosts() == set()


@in_virtual_time
async def test_accepting_pauses_when_file_descriptors_run_out():
    async with a_host(EMFILE, EMFILE) as host:
        host.node.stream_reply = b"pong"
        assert await host.ask(PING) == b"pong"
        pauses = [later - earlier for earlier, later in pairwise(host.tries[:3])]
        assert pauses == [pytest.approx(ACCEPT_PAUSE_S)] * 2
        assert host.engine.counters == {"accept failed": 2}


@in_virtual_time
async def test_a_connection_that_broke_before_it_was_accepted_causes_no_pause():
    async with a_host(ECONNABORTED) as host:
        host.node.stream_reply = b"pong"
        assert await host.ask(PING) == b"pong"
        assert host.tries[0] == host.tries[1]


@pytest.mark.parametrize("number", [ENFILE, ENOBUFS, ENOMEM, EINVAL, EBADF])
@in_virtual_time
async def test_a_listener_that_keeps_failing_is_a_fault(number):
    async with a_host(*[number] * 30) as host:
        await trio.sleep(25 * ACCEPT_PAUSE_S)
        assert len(host.engine.faults.troubles()) == 1


@in_virtual_time
async def test_nothing_is_received_until_the_machine_has_an_address():
    host, datagrams = Host(), []
    host.engine.has_address = trio.Event()
    host.node.on_datagram = lambda data: datagrams.append(data) or []
    async with trio.open_nursery() as nursery:
        scope = await nursery.start(run_transport, host.engine, host.port, LocalLauncher().read_output)
        host.port.send(b"x", ANN)
        await (await host.dial()).send_all(PING)
        await trio.sleep(1)
        assert datagrams == host.node.streams == []
        host.engine.has_address.set()
        await trio.sleep(1)
        assert (datagrams, host.node.streams) == ([b"x"], [Ping(1, "ann")])
        scope.cancel()


@in_virtual_time
async def test_a_stream_for_which_there_is_no_room_is_closed_at_once(monkeypatch):
    monkeypatch.setattr(guests, "STREAMS_MAX", 0)
    async with a_host() as host:
        assert await host.ask() == b"" and trio.current_time() == 0
        assert host.engine.counters == {"too many streams": 1}


@pytest.mark.parametrize(
    ("own", "cluster", "named_only", "is_contact"),
    [("shop", "shop", True, True), ("shop", "lab", False, False), ("", "lab", True, False)],
)
@in_virtual_time
async def test_a_push_pull_is_a_contact_unless_its_cluster_is_refused(own, cluster, named_only, is_contact):
    async with a_host() as host:
        contacts, host.node.config.swim.cluster = [], own
        with host.engine.watching_contacts(contacts.append):
            await host.ask(encode_push_pull(False, [], b"", cluster, named_only))
    assert [(contact.dialled, contact.entries) for contact in contacts] == [(False, [])] * is_contact
    assert len(host.node.streams) == 1


@pytest.mark.parametrize(
    "request_bytes", [PING, encode_stream_user(FETCH + reference_to(bytes(500)))], ids=["ping", "fetch"]
)
@in_virtual_time
async def test_a_peer_that_is_gone_before_the_reply_is_no_error(request_bytes):
    async def reset():
        raise trio.BrokenResourceError

    async with a_host() as host:
        host.node.stream_reply = b"pong"
        _, theirs = trio.testing.memory_stream_pair()
        theirs.receive_stream.put_data(request_bytes)
        theirs.send_stream.send_all_hook = reset
        host.port.dialled.append(theirs)
        host.port.stream_bell.set()
        await trio.sleep(1)
        assert (len(host.node.streams), host.engine.counters) == (1, {})
