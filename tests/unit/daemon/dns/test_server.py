"""The name server's sockets and limits, in virtual time."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from gossipd.config.daemon_settings import DnsSection
from gossipd.core.dns.responder import NETWORK_BYTES_MAX, QUERY_BYTES_MAX, respond
from gossipd.daemon.dns import server
from gossipd.daemon.dns.current_zones import HOLD_S, CurrentZones
from gossipd.daemon.dns.server import (
    ADDRESS_GRACE_S,
    BACKLOG_S,
    CLOSE_GRACE_S,
    CONNECTIONS_MAX,
    IDLE_S,
    TURN_S,
    run_dns,
)
from gossipd.model.health.troubles import TroubleCause
from tests.support.memory import MemoryNetwork
from tests.support.name_server import framed, parse, providers, query, summary
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.dns.fakes import Cluster

ANSWER = ("NOERROR", "10.0.0.1")
COST_S = 0.002


class Bench:
    """A running name server and its clients."""

    def __init__(self, cluster, host):
        self.cluster = cluster
        self.network = MemoryNetwork()
        self.port = self.network.port((host, 8600))
        self.port.last_age_s = lambda: 60.0
        self.client = self.network.port(("192.0.2.9", 40000))

    async def ask(self, data):
        self.client.send(data, self.port.address)
        await self.client.wait()
        return self.client.waiting.popleft()[0]

    async def connect(self):
        stream = await self.network.connect(self.port.address)
        await trio.testing.wait_all_tasks_blocked()
        return stream


@asynccontextmanager
async def running(cluster=None, host="127.0.0.1"):
    bench = Bench(cluster or Cluster(*providers(1)), host)
    cluster = bench.cluster
    with trio.fail_after(1000):
        async with trio.open_nursery() as nursery:
            arguments = cluster, CurrentZones(cluster, cluster.catalog, cluster, DnsSection()), bench.port, bench.port
            bench.server = await nursery.start(run_dns, *arguments)
            yield bench
            nursery.cancel_scope.cancel()


async def read_response(stream):
    length = int.from_bytes(await stream.receive_some(2), "big")
    return parse(bytes(await stream.receive_some(length)))


async def ask(stream):
    await stream.send_all(framed(query()))
    return summary(await read_response(stream))


@pytest.mark.parametrize(("host", "is_small"), [("127.0.0.1", False), ("::1", False), ("192.0.2.1", True)])
@in_virtual_time
async def test_large_datagrams_are_sent_only_on_loopback(host, is_small):
    async with running(Cluster(*providers(200)), host) as bench:
        assert (len(await bench.ask(query(use_edns=0, payload=8192))) <= NETWORK_BYTES_MAX) == is_small


@in_virtual_time
async def test_both_transports_wait_for_the_rejoin():
    for over_tcp in (False, True):
        started_at = trio.current_time()
        async with running(Cluster(not_ready="another member is found")) as bench:
            result = await ask(await bench.connect()) if over_tcp else summary(parse(await bench.ask(query())))
            assert result == ("SERVFAIL",)
            assert trio.current_time() - started_at == pytest.approx(HOLD_S, abs=0.02)


@in_virtual_time
async def test_a_client_that_has_gone_and_a_failed_send_do_no_harm():
    async with running() as bench:
        bench.network.port(("192.0.2.8", 1)).send(query(), bench.port.address)
        bench.network.crash(("192.0.2.8", 1))
        await trio.sleep(1)
        assert not bench.port.has_errors
        bench.port.send_error = "send buffer full"
        bench.client.send(query(), bench.port.address)
        await trio.sleep(1)
        bench.port.send_error = ""
        assert summary(parse(await bench.ask(query()))) == ANSWER
        assert bench.cluster.counters == {"dns response not sent": 1}


@pytest.fixture
def answered(monkeypatch):
    """Make each response take COST_S of virtual time, and return the list of the queries that got one."""
    queries = []

    def respond_slowly(data, *arguments):
        trio.lowlevel.current_clock().jump(COST_S)
        queries.append(data)
        return respond(data, *arguments)

    monkeypatch.setattr(server, "respond", respond_slowly)
    return queries


@in_virtual_time
async def test_the_backlog_of_a_flood_is_dropped_and_the_next_query_is_answered(answered):
    async with running() as bench:
        bench.port.waiting.extend([(query(), bench.client.address)] * 5000)
        bench.port.packet_bell.set()
        await trio.testing.wait_all_tasks_blocked()
        assert trio.current_time() == pytest.approx(BACKLOG_S, abs=2 * TURN_S)
        assert bench.cluster.counters == {"dns query dropped": 5000 - len(answered)}
        bench.client.waiting.clear()
        assert summary(parse(await bench.ask(query()))) == ANSWER


@in_virtual_time
async def test_a_server_that_is_always_busy_but_keeps_up_drops_nothing(answered):
    async with running() as bench:
        bench.port.last_age_s = lambda: BACKLOG_S / 2
        bench.port.waiting.extend([(query(), bench.client.address)] * 1500)
        bench.port.packet_bell.set()
        await trio.testing.wait_all_tasks_blocked()
        assert trio.current_time() > BACKLOG_S and len(answered) == 1500


@in_virtual_time
async def test_other_tasks_run_between_short_turns_of_a_flood_on_both_transports(answered):
    async with running() as bench:
        for _ in range(20):
            _, theirs = trio.testing.memory_stream_pair()
            theirs.receive_stream.put_data(framed(query()) * 5)
            bench.port.dialled.append(theirs)
        for _ in range(100):
            bench.client.send(query(), bench.port.address)
        bench.port.stream_bell.set()
        longest = 0
        while len(answered) < 200:
            before = len(answered)
            await trio.lowlevel.checkpoint()
            longest = max(longest, len(answered) - before)
        # The order of tasks is random, so two rounds may pass between two steps of this task.
        assert longest * COST_S <= 2 * (TURN_S + 2 * COST_S)


@in_virtual_time
async def test_queries_may_be_pipelined_and_split_anywhere():
    async with running() as bench:
        stream = await bench.connect()
        queries = [query() for _ in range(3)]
        await stream.send_all(framed(queries[0]) + framed(queries[1])[:1])
        for byte in (framed(queries[1]) + framed(queries[2]))[1:]:
            await trio.sleep(0.01)
            await stream.send_all(bytes([byte]))
        await stream.send_eof()
        assert [(await read_response(stream)).id for _ in queries] == [parse(one).id for one in queries]
        assert not await stream.receive_some()


@pytest.mark.parametrize("data", [framed(b""), framed(b"abc"), (QUERY_BYTES_MAX + 1).to_bytes(2, "big"), b"GET / HTTP"])
@in_virtual_time
async def test_a_connection_that_carries_no_query_is_closed_at_once(data):
    async with running() as bench:
        stream = await bench.connect()
        await stream.send_all(data)
        assert not await stream.receive_some()
        assert trio.current_time() == 0


@in_virtual_time
async def test_only_a_whole_query_keeps_a_connection_open():
    async with running() as bench:
        stream = await bench.connect()
        await trio.sleep(IDLE_S - 1)
        assert await ask(stream) == ANSWER
        await trio.sleep(IDLE_S - 1)
        await stream.send_all(framed(query())[:5])
        assert not await stream.receive_some()
        assert trio.current_time() == 2 * IDLE_S - 1


@in_virtual_time
async def test_a_client_that_does_not_read_is_disconnected():
    async with running() as bench:
        ours, theirs = trio.testing.lockstep_stream_pair()
        bench.port.dialled.append(theirs)
        bench.port.stream_bell.set()
        with suppress(trio.BrokenResourceError):
            await ours.send_all(framed(query()) * 1000)
        assert trio.current_time() == IDLE_S


@in_virtual_time
async def test_a_new_connection_replaces_the_one_that_has_been_idle_longest():
    async with running() as bench:
        streams = []
        for _ in range(CONNECTIONS_MAX):
            streams.append(await bench.connect())
            await trio.sleep(0.01)
        assert await ask(streams[0]) == ANSWER
        assert await ask(await bench.connect()) == ANSWER
        assert not await streams.pop(1).receive_some()
        assert [await ask(stream) for stream in streams] == [ANSWER] * (CONNECTIONS_MAX - 1)
        assert bench.cluster.counters == {"dns connection displaced": 1}
        assert trio.current_time() < IDLE_S, "it did not merely time out"


@in_virtual_time
async def test_a_stop_answers_the_open_connections_and_leaves_new_queries_for_the_next_process():
    async with running() as bench:
        stream = await bench.connect()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bench.server.close)
            await trio.sleep(CLOSE_GRACE_S / 2)
            bench.client.send(query(), bench.port.address)
            await bench.connect()
            assert await ask(stream) == ANSWER
        assert not await stream.receive_some()
        assert trio.current_time() == CLOSE_GRACE_S
        assert len(bench.port.waiting) == len(bench.port.dialled) == 1


@in_virtual_time
async def test_a_stop_waits_only_for_open_connections_and_ends_those_that_idle():
    async with running() as bench:
        await (await bench.connect()).aclose()
        await trio.testing.wait_all_tasks_blocked()
        await bench.server.close()
        assert trio.current_time() == 0
    async with running() as bench:
        stream = await bench.connect()
        await bench.server.close()
        assert trio.current_time() == CLOSE_GRACE_S
        assert not await stream.receive_some()
        assert trio.current_time() == CLOSE_GRACE_S


@in_virtual_time
async def test_a_datagram_that_is_no_query_gets_no_response():
    async with running() as bench:
        bench.client.send(b"abc", bench.port.address)
        await trio.sleep(1)
        assert not bench.client.waiting and not bench.cluster.counters


@in_virtual_time
async def test_the_loss_of_the_address_is_a_fault_until_it_is_back(monkeypatch):
    missing = {"192.0.2.1"}
    monkeypatch.setattr(server, "is_address_missing", missing.__contains__)
    async with running(host="192.0.2.1") as bench:
        assert bench.cluster.faults.troubles() == []
        await trio.sleep(ADDRESS_GRACE_S)
        assert [trouble.cause for trouble in bench.cluster.faults.troubles()] == [TroubleCause.SUBSYSTEM]
        missing.clear()
        assert bench.cluster.faults.troubles() == []


@in_virtual_time
async def test_a_query_of_the_largest_size_is_read_to_its_end(answered):
    async with running() as bench:
        stream = await bench.connect()
        largest = query().ljust(QUERY_BYTES_MAX, b"\0")
        await stream.send_all(framed(largest))
        await trio.sleep(1)
        assert answered == [largest]


@in_virtual_time
async def test_a_tcp_client_that_is_gone_before_the_response_is_no_error():
    async def reset():
        raise trio.BrokenResourceError

    async with running() as bench:
        errors = []
        bench.cluster.guard.report = errors.append
        _, theirs = trio.testing.memory_stream_pair()
        theirs.receive_stream.put_data(framed(query()))
        theirs.send_stream.send_all_hook = reset
        bench.port.dialled.append(theirs)
        bench.port.stream_bell.set()
        await trio.sleep(1)
        assert errors == []
