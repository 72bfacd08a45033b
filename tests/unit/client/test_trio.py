"""The Python client for trio: the same calls and results, for any number of tasks at once."""

from __future__ import annotations

import inspect
import socket
import threading
from contextlib import contextmanager, suppress

import pytest
import trio
import trio.testing

import gossipd.client.blocking
from gossipd.client.calls import Calls
from gossipd.client.msgpack import NOTHING, Reader, pack
from gossipd.client.records import Query as BlockingQuery
from gossipd.client.trio import Client, ClientError, ConnectionLost, Query, Stream, TimedOut, Unreachable
from gossipd.core.commands import QueryAnswer, QueryOutcome, Respond, SendEvent, StartQuery
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.coordinates import Coordinate
from tests.unit.ctl.daemon import keep_tags, running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend, NoLog, a_member

OK = {"Error": "", "Seq": 1}


def run(test):  # type: ignore[no-untyped-def]
    """Run `test` under trio with a real-time limit, because it uses real sockets."""

    async def in_time(*args):  # type: ignore[no-untyped-def]
        with trio.fail_after(20):
            return await test(*args)

    return lambda *args: trio.run(in_time, *args, strict_exception_groups=True)


@contextmanager
def a_fake_server(path, *answers):
    """Serve one connection, replying to each request with the next of `answers`."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve() -> None:
            connection, _ = listener.accept()
            reader = Reader()
            with connection, suppress(ConnectionError):  # the client has gone
                while data := connection.recv(65536):
                    reader.feed(data)
                    while (value := reader.next()) is not NOTHING:
                        if "Seq" in value and value["Seq"] <= len(answers):
                            connection.sendall(answers[value["Seq"] - 1])

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield str(path)
        thread.join(5)


def signature(function):
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


def test_it_has_the_same_calls_with_the_same_arguments():
    blocking = {
        name: value
        for name, value in inspect.getmembers(gossipd.client.blocking.Client, callable)
        if not name.startswith("_") and name != "greet"
    }
    assert set(blocking) == {name for name, value in vars(Client).items() if not name.startswith("_")}
    for name, function in blocking.items():
        assert signature(getattr(Client, name)) == signature(function), name
    assert signature(Client.__init__) == signature(gossipd.client.blocking.Client.__init__)
    assert {name for name in dir(BlockingQuery) if not name.startswith("_")} - {"close"} == {
        name for name in dir(Query) if not name.startswith("_")
    }


def test_one_connection_serves_call_after_call(daemon):
    async def main():
        async with Client(daemon.path) as client:
            assert [member.name for member in await client.members(tags={"role": "web"})] == ["alpha"]
            assert (await client.stats())["agent"] == {"name": "alpha"}
            assert await client.join(["seed"]) == 1
            await client.change_tags({"a": "b"})
            await client.force_leave("beta", prune=True)
            assert (await client.forget("beta")).confirmed == []
            await client.send_event("deploy", b"\xff", coalesce=False)
            await client.answer_query(900, b"fine")
            assert (await client.discovered()).cluster == ""
            assert (await client.invite(uses=20)).uses == 20 and (await client.invitations())[0].used == 1
            assert await client.revoke() == 1 and (await client.accept("10.0.0.5/x")).members == 3
            assert await client.coordinate("nosuch") is None
            await client.leave()
        assert [command for command in daemon.backend.commands if isinstance(command, (SendEvent, Respond))] == [
            SendEvent("deploy", b"\xff", False),
            Respond(900, b"fine"),
        ]

    run(main)()


def test_each_call_is_the_one_of_the_same_name():
    names = [name for name in vars(Calls) if not name.startswith("_")]
    assert [getattr(Client, name).__name__ for name in names] == names


def test_services_are_drained_and_undrained_and_a_refusal_is_a_client_error(daemon):
    tags = keep_tags(daemon.backend, {"service:web": "80"})

    async def main():
        async with Client(daemon.path) as client:
            assert (await client.drain("web"), tags.get("drain:web")) == (["web"], "yes")
            await client.drain()
            assert (await client.undrain(), tags.get("drain"), tags.get("drain:web")) == ([], None, "yes")
            assert (await client.undrain("web"), tags.get("drain:web")) == (["web"], None)
            with pytest.raises(ClientError, match="^this node has no service named 'db'$"):
                await client.drain("db")

    run(main)()


def test_a_query_yields_each_answer_once_and_stays_ended(daemon):
    daemon.backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("alpha", ack=True), QueryAnswer("beta", b"1")]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], ["beta"], ["gamma"]), ""

    async def main():
        async with Client(daemon.path) as client:
            query = await client.query("load")
            assert [[answer.node async for answer in query] for _ in range(2)] == [["alpha", "beta"], []]
            assert (query.over, query.silent) == (True, ["gamma"])

    run(main)()


@pytest.mark.parametrize("own_view", [False, True])
def test_the_fields_of_gossipd_are_sent_only_with_its_own_view(daemon, own_view):
    async def main():
        async with Client(daemon.path, own_view=own_view) as client:
            return await client.members()

    assert (run(main)()[0].incarnation is not None) == own_view


def test_events_are_iterated_until_the_connection_ends(daemon):
    daemon.events = [
        MemberEvent("member-join", [a_member("x", 1), a_member("y", 2)]),
        UserEvent("u", b"1", 3, True),
        QueryEvent(900, "load", None, 3, "beta", 9.0),
    ]

    async def main():
        seen = []
        async with Client(daemon.path) as client:
            with pytest.raises(ConnectionLost, match="the daemon closed the connection"):
                async for event in await client.events():
                    seen.append((event.kind, event.name, [member.name for member in event.members]))
            with pytest.raises(ConnectionLost):
                await client.stats()
        assert seen == [("member-join", "", ["x", "y"]), ("user", "u", []), ("query", "load", [])]

    run(main)()


class Log(NoLog):
    def recent(self, level):
        return [f"level {level}", "two\nlines"]


def test_lines_of_the_log(tmp_path):
    async def main(path):
        async with Client(path) as client:
            lines = await client.logs("warn")
            assert isinstance(lines, Stream)
            assert [await lines.__anext__(), await lines.__anext__()] == ["level 30", "two\nlines"]

    with running_fake_daemon(tmp_path / "log.sock", log=Log()) as daemon:
        run(main)(daemon.path)


def test_calls_work_between_events_and_a_closed_stream_stops(daemon):
    daemon.events, daemon.hangs_up = [UserEvent("e", None, n, False) for n in range(3)], False

    async def main():
        async with Client(daemon.path) as client:
            first, second = await client.events("user"), await client.events("user:e")
            assert (await first.__anext__()).name == "e" and (await second.__anext__()).name == "e"
            assert (await client.stats())["agent"]
            await second.aclose()
            assert not second._records.waiting
            for _ in range(3):
                assert await client.members() and (await first.__anext__()).name == "e"
            assert not second._records.waiting

    run(main)()


def test_a_query_that_never_ends_times_out_and_leaves_the_connection_usable(tmp_path):
    clock = trio.testing.MockClock()

    async def main(daemon):
        async with Client(daemon.path, timeout_s=0.05) as client:
            query = await client.query("load", timeout_s=0.05)
            clock.autojump_threshold = 0  # time passes only while no reply is due
            with pytest.raises(TimedOut):
                async for _ in query:
                    pass
            clock.autojump_threshold = float("inf")
            assert await client.stats() and not query._records.wanted

    with running_fake_daemon(tmp_path / "s", FakeBackend(slow=True)) as daemon:
        trio.run(main, daemon, clock=clock)


def test_slow_commands_and_queries_get_more_time_than_other_calls(tmp_path):
    clock = trio.testing.MockClock()

    async def patience_s(call):
        started = trio.current_time()
        with pytest.raises(TimedOut):
            await call
        return trio.current_time() - started

    async def main(path):
        async with Client(path) as client:
            query = await client.query("load", timeout_s=2)
            clock.autojump_threshold = 0  # the server sends nothing more
            return [await patience_s(call) for call in (anext(query), client.stats(), client.forget("a"))]

    with a_fake_server(tmp_path / "s", pack(OK), pack(OK | {"Seq": 2})) as path:
        assert trio.run(main, path, clock=clock) == [2 + 15, 15, 75]


def test_a_call_that_is_cancelled_while_it_is_sent_closes_the_connection(tmp_path):
    async def main(listener):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await trio.testing.wait_all_tasks_blocked()
            with listener.accept()[0] as connection:
                connection.sendall(pack(OK))  # and it never reads
                await ended.wait()

    async def ask():
        async with Client(path) as client:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.send_event, "large", bytes(4 << 20))
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()
            with pytest.raises(ConnectionLost, match="this connection was closed"):
                await client.stats()
        ended.set()

    path, ended = str(tmp_path / "s"), trio.Event()
    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        run(main)(listener)


def test_closing_a_stream_waits_for_the_daemon_to_stop_it(tmp_path):
    async def main(path):
        async with Client(path) as client:
            events = await client.events()
            with pytest.raises(ClientError, match="^no$"):
                await events.aclose()

    with a_fake_server(tmp_path / "s", pack(OK), pack(OK | {"Seq": 2}), pack({"Error": "no", "Seq": 3})) as path:
        run(main)(path)


def test_no_records_are_queued_for_a_call_cancelled_before_its_reply(tmp_path):
    async def main(path):
        async with Client(path) as client:
            with trio.move_on_after(0.05) as scope:
                await client.events()
            assert scope.cancelled_caught
            client.timeout_s = 10
            assert (await client.stats())["agent"]["name"] == "alpha"
            assert not any(records.waiting for records in client._session._streams.values())

    event = pack(OK | {"Seq": 2}) + pack({"Event": "user", "Name": "e"})
    stats = pack(OK | {"Seq": 3}) + pack({"agent": {"name": "alpha"}})
    with a_fake_server(tmp_path / "s", pack(OK), b"", pack(OK | {"Seq": 2}) + 3 * event + stats) as path:
        run(main)(path)


def test_a_socket_whose_queue_is_full_is_waited_for(tmp_path):
    async def main(path, listener):
        with pytest.raises(TimedOut):
            async with Client(path, timeout_s=0.1):
                raise AssertionError("entered")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer, listener)
            async with Client(path) as client:
                assert (await client.stats())["agent"]["name"] == "alpha"

    async def answer(listener):
        await trio.sleep(0.1)
        listener.accept()[0].close()
        connection, _ = await trio.to_thread.run_sync(listener.accept)
        with connection:
            await trio.to_thread.run_sync(connection.recv, 65536)
            connection.sendall(pack(OK))
            await trio.to_thread.run_sync(connection.recv, 65536)
            connection.sendall(pack(OK | {"Seq": 2}) + pack({"agent": {"name": "alpha"}}))

    path = str(tmp_path / "full.sock")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as first:
        listener.bind(path)
        listener.listen(0)
        first.connect(path)
        run(main)(path, listener)


def test_many_tasks_share_a_connection_and_each_gets_its_own_answer(daemon):
    daemon.backend.coordinates = {f"n{n}": Coordinate((0.0,) * 8, 1.5, 0.0, float(n)) for n in range(100)}

    async def main():
        async def ask(n):
            for _ in range(3):
                found = await client.coordinate(f"n{n}")
                assert found is not None and found.height == n
            done.append(n)

        done: list[int] = []
        async with Client(daemon.path) as client, trio.open_nursery() as nursery:
            for n in range(100):
                nursery.start_soon(ask, n)
        assert sorted(done) == list(range(100))

    run(main)()


def test_the_reading_task_can_be_cancelled_and_its_late_reply_is_dropped(tmp_path):
    async def main(path):
        async with Client(path, timeout_s=0.2) as client:
            with trio.move_on_after(0.05) as scope:  # reads, and gets nothing
                await client.stats()
            assert scope.cancelled_caught
            with pytest.raises(TimedOut):
                await client.stats()
            client.timeout_s = 10
            async with trio.open_nursery() as nursery:
                cancelled = trio.CancelScope()

                async def reads():
                    with cancelled:
                        await client.coordinate("a")

                nursery.start_soon(reads)
                await trio.testing.wait_all_tasks_blocked()
                nursery.start_soon(expect_agent, client, "third")
                await trio.testing.wait_all_tasks_blocked()
                cancelled.cancel()
            with pytest.raises(ClientError, match="^no$"):
                await client.force_leave("x")

    async def expect_agent(client, name):
        assert (await client.stats())["agent"]["name"] == name

    def stats(seq, name):
        return pack({"Error": "", "Seq": seq}) + pack({"agent": {"name": name}})

    late = stats(2, "first") + stats(3, "second") + pack({"Error": "", "Seq": 4}) + pack({"Ok": False})
    with a_fake_server(
        tmp_path / "s", pack(OK), b"", b"", b"", late + stats(5, "third"), pack({"Error": "no", "Seq": 6})
    ) as path:
        run(main)(path)


def test_a_rejected_session_raises_on_entering(tmp_path):
    async def main(path):
        with pytest.raises(ClientError, match="^Invalid authentication token$"):
            async with Client(path, auth_key="wrong"):
                raise AssertionError("entered")
        async with Client(path, auth_key="sesame") as client:
            assert await client.members()
        async with Client(path) as client:
            with pytest.raises(ClientError, match="^Authentication required$"):
                await client.members()
            with pytest.raises(ClientError, match="^Authentication required$"):
                await client.list_keys()

    with running_fake_daemon(tmp_path / "s", auth_key="sesame") as daemon:
        run(main)(daemon.path)


def test_a_client_whose_session_was_rejected_is_closed(tmp_path):
    async def main(path):
        client = Client(path)
        with pytest.raises(ClientError, match="^no$"):
            async with client:
                raise AssertionError("entered")
        with pytest.raises(ConnectionLost, match="this connection was closed"):
            await client.stats()

    with a_fake_server(tmp_path / "s", pack(OK | {"Error": "no"}), pack(OK | {"Seq": 2}) + pack({})) as path:
        run(main)(path)


def test_a_client_that_was_never_entered_makes_no_calls_and_can_be_closed(tmp_path):
    async def main():
        client = Client(str(tmp_path / "s"))
        with pytest.raises(ConnectionLost, match="not connected"):
            await client.stats()
        client.close()

    run(main)()


def test_an_exception_in_the_block_is_not_wrapped(daemon):
    async def main():
        with pytest.raises(KeyError):  # no group around it
            async with Client(daemon.path):
                raise KeyError

    run(main)()


@pytest.mark.parametrize("address", ["/nowhere/rpc.sock", "127.0.0.1:1", "nonsense", "127.0.0.1:x"])
def test_an_address_without_a_daemon_raises_unreachable(address):
    async def main():
        with pytest.raises(Unreachable, match=address.split(":")[0]):
            async with Client(address):
                raise AssertionError("entered")

    run(main)()


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (b"HTTP/1.1 400 Bad Request", ClientError),
        (pack([1]), ConnectionLost),
        (pack({"Error": "", "Seq": 77}), ConnectionLost),
        (pack({"Error": "", "Seq": [1]}), ConnectionLost),
    ],
)
def test_a_server_that_is_not_a_daemon_raises_an_error(tmp_path, answer, error):
    async def main(path):
        with pytest.raises(error, match="not gossipd or Serf"):
            async with Client(path):
                raise AssertionError("entered")

    with a_fake_server(tmp_path / "s", answer) as path:
        run(main)(path)


def test_a_silent_daemon_raises_timed_out(tmp_path):
    async def main(path):
        with pytest.raises(TimedOut, match=r"within 0\.05 s"):
            async with Client(path, timeout_s=0.05):
                raise AssertionError("entered")

    with a_fake_server(tmp_path / "s", b"") as path:
        run(main)(path)


def test_a_daemon_that_hangs_up_without_reading_raises_connection_lost(tmp_path):
    async def enter():
        with pytest.raises(ConnectionLost, match="the daemon closed the connection"):
            async with Client(path):
                raise AssertionError("entered")

    async def main(listener):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(enter)
            await trio.testing.wait_all_tasks_blocked()
            listener.accept()[0].close()

    path = str(tmp_path / "s")
    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        run(main)(listener)


def test_closing_wakes_the_waiting_tasks(tmp_path):
    async def main(path):
        async with Client(path) as client, trio.open_nursery() as nursery:

            async def wait():
                with pytest.raises(ConnectionLost, match="this connection was closed"):
                    await client.stats()

            nursery.start_soon(wait)
            nursery.start_soon(wait)
            await trio.testing.wait_all_tasks_blocked()
            client.close()

    with a_fake_server(tmp_path / "s", pack(OK), b"") as path:
        run(main)(path)
