"""Members that fetch a blob wait for their turn, instead of being closed to make room for each other."""

from __future__ import annotations

from itertools import cycle

import pytest
import trio
import trio.testing

from gossipd.core.serf.blobs.blobs import FETCH
from gossipd.core.serf.blobs.references import BLOB_BYTES_MAX, reference_to
from gossipd.core.wire.stream import encode_user
from gossipd.daemon.gossip import fetch_queue
from gossipd.daemon.gossip.fetch_queue import FETCHES_MAX, REPLY_BYTES_MIN, SERVED_BYTES_MAX, FetchQueue
from gossipd.daemon.gossip.stream_admission import STREAMS_MAX
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.gossip.test_transport import PING, TIMEOUT_S, Host, a_host, read_to_end

SERVED_MAX = SERVED_BYTES_MAX // BLOB_BYTES_MAX


def slow_readers(monkeypatch, seconds, hosts=("10.0.0.1", "10.0.0.2", "10.0.0.3")):
    """Make each reply to a fetch take so long to write. The fetches come from these hosts in turn."""
    answer = FetchQueue.answer
    sources = ((host, 7946) for host in cycle(hosts))

    class Slow:
        def __init__(self, stream):
            self._stream = stream

        async def send_all(self, data):
            await trio.sleep(seconds)
            await self._stream.send_all(data)

    monkeypatch.setattr(
        FetchQueue, "answer", lambda self, request, stream, source: answer(self, request, Slow(stream), next(sources))
    )


async def start_fetches(host: Host, count: int, size: int = BLOB_BYTES_MAX):
    request = encode_user(FETCH + reference_to(bytes(size)))
    streams = []
    for _ in range(count):
        streams.append(await host.dial())
        await streams[-1].send_all(request)
    await trio.testing.wait_all_tasks_blocked()
    return streams


@in_virtual_time
async def test_more_fetches_than_streams_are_all_served_in_turns_and_hold_up_no_ping(monkeypatch):
    slow_readers(monkeypatch, 1.0)
    async with a_host() as host:
        host.node.stream_reply = b"reply"
        streams = await start_fetches(host, 3 * STREAMS_MAX)
        assert len(host.node.streams) == SERVED_MAX  # The other replies have not been built yet.
        began = trio.current_time()
        assert await host.ask(PING) == b"reply" and trio.current_time() == began
        assert {await read_to_end(stream) for stream in streams} == {b"reply"}
        assert trio.current_time() - began > TIMEOUT_S
        assert host.engine.counters == {}


@in_virtual_time
async def test_more_short_replies_than_long_ones_are_written_at_once(monkeypatch):
    slow_readers(monkeypatch, 1.0)
    async with a_host() as host:
        await start_fetches(host, 300, size=500)
        assert len(host.node.streams) == SERVED_BYTES_MAX // REPLY_BYTES_MIN


@in_virtual_time
async def test_a_member_that_does_not_read_loses_its_turn_and_the_queue_is_limited(monkeypatch):
    slow_readers(monkeypatch, 1000.0)
    monkeypatch.setattr(fetch_queue, "FETCHES_MAX", SERVED_MAX + 3)
    async with a_host() as host:
        await start_fetches(host, SERVED_MAX + 5)
        assert host.engine.counters == {"too many streams": 2}
        await trio.sleep(TIMEOUT_S + 0.1)
        assert host.engine.counters["stream too slow"] == SERVED_MAX
        assert len(host.node.streams) == SERVED_MAX + 3


@pytest.mark.slow
@in_virtual_time
async def test_one_host_that_does_not_read_keeps_no_other_from_its_turn(monkeypatch):
    flood = FETCHES_MAX
    slow_readers(monkeypatch, TIMEOUT_S - 1, hosts=["10.0.0.1"] * flood + ["10.0.0.2"])
    async with a_host() as host:
        host.node.stream_reply = b"reply"
        *_, other = await start_fetches(host, flood + 1)
        began = trio.current_time()
        assert await read_to_end(other) == b"reply"
        assert trio.current_time() - began < TIMEOUT_S
        assert host.engine.counters == {"too many streams": flood // 2}


@in_virtual_time
async def test_one_host_gets_half_of_the_places_and_turns_and_has_them_again_afterwards(monkeypatch):
    slow_readers(monkeypatch, 1.0, hosts=["10.0.0.1"])
    monkeypatch.setattr(fetch_queue, "FETCHES_MAX", 6)
    monkeypatch.setattr(fetch_queue, "SERVED_BYTES_MAX", 4 * REPLY_BYTES_MIN)
    async with a_host() as host:
        for rounds in range(2):
            await start_fetches(host, 4, size=500)
            assert (len(host.node.streams), host.engine.counters) == (3 * rounds + 2, {"too many streams": rounds + 1})
            await trio.sleep(3.0)


@in_virtual_time
async def test_a_fetch_that_ends_frees_only_its_own_place_and_bytes(monkeypatch):
    slow_readers(monkeypatch, 1.0, hosts=["10.0.0.1"])
    monkeypatch.setattr(fetch_queue, "FETCHES_MAX", 6)
    monkeypatch.setattr(fetch_queue, "SERVED_BYTES_MAX", 4 * REPLY_BYTES_MIN)
    async with a_host() as host:
        for size in (500, 500, 2 * REPLY_BYTES_MIN):
            await start_fetches(host, 1, size)
            await trio.sleep(0.4)
        await start_fetches(host, 2, size=500)  # The first fetch has ended, and the second has not.
        assert (len(host.node.streams), host.engine.counters) == (2, {"too many streams": 1})
        await trio.sleep(0.4)
        assert len(host.node.streams) == 3
