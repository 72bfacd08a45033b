"""Threads that share a blocking client."""

from __future__ import annotations

import asyncio
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from gossipd.client import ConnectionLost, TimedOut, Unreachable
from tests.support.processes import WAIT_S, Lab, wait_until


@pytest.fixture(scope="module")
def alpha():
    with Lab() as lab:
        agent = lab.gossipd("alpha")
        lab.start(agent)
        yield agent


@pytest.fixture
def pool():
    with ThreadPoolExecutor(40) as executor:
        yield executor


@pytest.fixture
def client(alpha, pool):
    """Return a client that is closed before `pool` waits for its threads."""
    with alpha.client() as opened:
        yield opened


@pytest.fixture
def silent_seed(alpha):
    """Return a listener that keeps a join waiting, and its address."""
    with socket.create_server((alpha.host, 0)) as listener:
        listener.settimeout(WAIT_S)
        yield listener, f"{alpha.host}:{listener.getsockname()[1]}"


def wait_for_waiters(client, count):
    wait_until(lambda: len(client._waiters) == count, f"{count} threads wait")


def payloads(events, count):
    return [event.payload for event in islice(events, count)]


def test_each_thread_gets_its_own_replies(client, pool):
    def ask(number):
        if number % 2:
            return [member.name for member in client.members(name=f"alpha|{number}" if number % 3 else "other")]
        return {answer.node for answer in client.query("load", nodes=["alpha"])}

    expected = [(["alpha"] if number % 3 else []) if number % 2 else {"alpha"} for number in range(120)]
    assert list(pool.map(ask, range(120))) == expected


def test_streams_in_several_threads_lose_no_event_while_others_make_calls(client, pool):
    sent = [b"%d" % number for number in range(60)]
    readers = [pool.submit(payloads, client.events(kind), len(sent)) for kind in ("user", "user:count")]
    wait_for_waiters(client, 2)
    senders = [pool.submit(client.send_event, "count", payload) for payload in sent[:30]]
    for payload in sent[30:]:
        client.send_event("count", payload)
    assert [sender.result(WAIT_S) for sender in senders] == [None] * 30
    first, second = (reader.result(WAIT_S) for reader in readers)
    assert first == second and sorted(first, key=int) == sent


def test_a_thread_responds_to_a_query_that_another_has_received(client, pool):
    asked = pool.submit(next, client.events("query:load"))
    answers = pool.submit(lambda: [answer.payload for answer in client.query("load", ack=False, timeout_s=WAIT_S)])
    pool.submit(client.respond, asked.result(WAIT_S), b"0.5").result(WAIT_S)
    assert answers.result(WAIT_S) == [b"0.5"]


def test_a_long_call_delays_no_other_thread_and_ends_when_the_client_is_closed(client, pool, silent_seed):
    listener, address = silent_seed
    joining = pool.submit(client.join, [address])
    with listener.accept()[0]:
        assert client.members() and pool.submit(client.members).result(WAIT_S)
        assert pool.submit(lambda: list(client.query("load"))).result(WAIT_S)
        assert not joining.done()
        client.close()
        assert isinstance(joining.exception(WAIT_S), ConnectionLost)


@pytest.mark.parametrize("is_creator", [True, False])
def test_a_timeout_leaves_the_calls_and_streams_of_other_threads_intact(client, pool, silent_seed, is_creator):
    listener, address = silent_seed
    reader = pool.submit(payloads, client.events("user:later"), 1)
    wait_for_waiters(client, 1)
    client.timeout_s = 0.05
    with pytest.raises(TimedOut):
        client.join([address]) if is_creator else pool.submit(client.join, [address]).result(WAIT_S)
    client.timeout_s = WAIT_S
    listener.accept()[0].close()  # The join fails, and the daemon sends its late reply.
    client.send_event("later", b"1")
    assert reader.result(WAIT_S) == [b"1"]
    assert [member.name for member in client.members()] == ["alpha"]


def test_closing_the_client_ends_every_wait_and_refuses_later_calls(client, pool):
    readers = [pool.submit(list, stream) for stream in (client.events("user:a"), client.events("user:b"))]
    wait_for_waiters(client, 2)
    for _ in range(2):
        client.close()
    for call in (*readers, pool.submit(client.members)):
        with pytest.raises(ConnectionLost, match=r"closed, by close\(\)"):
            call.result(WAIT_S)


@pytest.mark.parametrize("closed", [0, 1], ids=["the thread that reads", "the thread behind it"])
def test_closing_a_stream_ends_only_its_own_iteration(client, pool, closed):
    streams = [client.events("user:marker"), client.events("user:marker")]
    readers = []
    for stream in streams:
        readers.append(pool.submit(payloads, stream, 1))
        wait_for_waiters(client, len(readers))
    for _ in range(2):
        streams[closed].close()
    assert readers[closed].result(WAIT_S) == []
    client.send_event("marker", b"1")
    assert readers[1 - closed].result(WAIT_S) == [b"1"]


def test_closing_a_query_ends_the_wait_for_its_responses(client, pool):
    unanswered = client.events("query:slow")
    query = client.query("slow", ack=False, timeout_s=10 * WAIT_S)
    next(unanswered)
    reader = pool.submit(list, query)
    wait_for_waiters(client, 1)
    query.close()
    assert reader.result(WAIT_S) == [] and not query.over


def test_closing_a_stream_unsubscribes_and_is_harmless_after_the_client_is_closed(client):
    client.logs().close()
    lines = client.logs()  # A connection can have only one.
    client.close()
    lines.close()
    assert list(lines) == []


def interrupt(client, events):
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("handle", "error"),
    [
        (lambda client, events: client.close(), ConnectionLost),
        (lambda client, events: events.close(), StopIteration),
        (interrupt, KeyboardInterrupt),
    ],
)
def test_a_signal_handler_ends_the_wait_of_the_main_thread(client, pool, handle, error):
    events = client.events("user:never")
    handled = []

    def handle_once(*_):
        if not handled:
            handled.append(True)
            handle(client, events)

    def send_signal():
        wait_for_waiters(client, 1)
        # Python runs no handler for a signal that arrives just before a system call blocks, until the next one.
        wait_until(
            lambda: signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1) or handled, "it is handled"
        )

    previous = signal.signal(signal.SIGUSR1, handle_once)
    sender = pool.submit(send_signal)
    try:
        with pytest.raises(error):
            next(events)
    finally:
        sender.result(WAIT_S)
        signal.signal(signal.SIGUSR1, previous)
    if error is not ConnectionLost:
        assert client.members() and pool.submit(lambda: list(client.query("load"))).result(WAIT_S)


def test_a_thread_raises_timed_out_while_another_reads_for_it(client, pool, alpha):
    pool.submit(list, client.events("user:never"))
    wait_for_waiters(client, 1)
    client.timeout_s = 0.05
    alpha.pause()
    try:
        with pytest.raises(TimedOut):
            client.query("load")
    finally:
        alpha.resume()
    client.timeout_s = WAIT_S
    assert client.members()


def test_asyncio_run_returns_although_a_cancelled_task_has_left_its_thread_waiting(client):
    async def main():
        with client:
            task = asyncio.create_task(asyncio.to_thread(next, client.events("user:never")))
            await asyncio.to_thread(wait_for_waiters, client, 1)
            task.cancel()
            return await asyncio.to_thread(client.members)

    assert asyncio.run(main()) and not client._waiters


@pytest.mark.slow
def test_after_a_restart_the_calls_of_other_threads_work_but_streams_need_a_new_client(pool):
    with Lab() as lab:
        beta = lab.gossipd("beta")
        lab.start(beta)
        with beta.client() as client:
            reader = pool.submit(list, client.events("user"))
            with beta.quick_restart():
                beta.kill()
                assert isinstance(reader.exception(WAIT_S), ConnectionLost)
                assert isinstance(pool.submit(client.members).exception(WAIT_S), Unreachable)
            assert pool.submit(client.members).result(WAIT_S)
            assert isinstance(pool.submit(client.events).exception(WAIT_S), ConnectionLost)


def test_a_forked_child_that_closes_the_client_leaves_the_connection_of_its_parent_open(alpha):
    program = """
import os, sys
from gossipd.client import Client
with Client(sys.argv[1]) as client:
    client.members()
    if not os.fork():
        client.close()
        os._exit(0)
    os.wait()
    print(client.members()[0].name)
"""
    argv = [sys.executable, "-c", program, str(alpha.socket)]
    assert subprocess.run(argv, capture_output=True, text=True, timeout=WAIT_S).stdout == "alpha\n"


def test_a_stream_that_is_closed_in_the_middle_of_a_request_is_stopped_after_it(client, monkeypatch):
    logs = client.logs()
    use_socket = client._use_socket

    class Interrupted:
        """A socket on which a signal handler interrupts `sendall`."""

        def sendall(self, data):
            monkeypatch.undo()
            use_socket(lambda connection: connection.sendall(data[:5]), WAIT_S)
            logs.close()
            use_socket(lambda connection: connection.sendall(data[5:]), WAIT_S)

    monkeypatch.setattr(client, "_use_socket", lambda operation, timeout_s: operation(Interrupted()))
    assert client.members()[0].name == "alpha"
    client.logs().close()  # A connection can have only one of these.


def test_a_subscription_that_times_out_is_stopped(alpha, client, pool):
    client.greet()
    client.timeout_s = 0.05
    alpha.pause()
    try:
        assert isinstance(pool.submit(client.logs).exception(WAIT_S), TimedOut)
    finally:
        alpha.resume()
    client.timeout_s = WAIT_S
    client.logs().close()
