"""The blocking client, where the tests of gossipctl do not cover it."""

from __future__ import annotations

import errno
import socket
import threading
from math import inf
from types import SimpleNamespace

import pytest

from gossipd.client import blocking
from gossipd.client.blocking import Client, ClientError, ConnectionLost, JoinFailed, Member, TimedOut, Unreachable
from gossipd.client.msgpack import pack
from gossipd.client.records import Outcome
from gossipd.client.session import WAITING_MAX, Records
from gossipd.core.commands import ChangeKeys, KeyOutcome, QueryAnswer, QueryOutcome, Respond, StartQuery
from gossipd.core.events import MemberEvent, QueryEvent, UserEvent
from gossipd.core.serf.coordinates import Coordinate
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend, a_member


def test_members_are_typed(daemon):
    with Client(daemon.path) as client:
        alpha = client.members()[0]
    assert (alpha.address, alpha.tags, alpha.protocol, alpha.state) == (
        "192.0.2.11:7946",
        {"role": "web", "dc": "east"},
        (2, 5, 5),
        "",
    )
    assert repr(alpha) == "Member('alpha', '192.0.2.11:7946', 'alive')"


def test_a_failed_join_lists_reasons_and_the_connection_still_works(daemon):
    daemon.backend.join_outcome = (0, "2 errors occurred:\n\t* a\n\t* b\n\n")
    with Client(daemon.path) as client:
        with pytest.raises(JoinFailed) as caught:
            client.join(["a", "b"])
        assert caught.value.reasons == ["a", "b"]
        assert client.stats()


def test_events_are_iterated_until_the_connection_ends(daemon):
    daemon.events = [MemberEvent("member-join", [a_member("x", 1), a_member("y", 2)])]
    with Client(daemon.path) as client:
        events = client.events("member-join")
        event = next(events)
        assert (event.kind, [member.name for member in event.members]) == ("member-join", ["x", "y"])
        with pytest.raises(ConnectionLost):
            next(events)


def test_a_wrong_filter_is_an_error_at_once(daemon):
    with Client(daemon.path) as client, pytest.raises(ClientError, match="Invalid event filter"):
        client.events("bogus")


@pytest.mark.parametrize(
    ("raw", "host"),
    [
        (b"\x7f\x00\x00\x01", "127.0.0.1"),
        (bytes(10) + b"\xff\xff\x7f\x00\x00\x01", "127.0.0.1"),
        (bytes(15) + b"\x01", "::1"),
        (b"\x20\x01" + bytes(8) + b"\xff\xff\x7f\x00\x00\x01", "2001::ffff:7f00:1"),
        (b"19", "?3139"),
        (None, "?"),
        ("\x7f\x00\x00\x01", "127.0.0.1"),
    ],
)
def test_addresses_are_read_in_every_form_that_agents_send(raw, host):
    assert Member({"Addr": raw}).host == host


# --- daemons that misbehave ---

GREETED = pack({"Error": "", "Seq": 1}) + pack({"Error": "", "Seq": 2})


def a_server(tmp_path, *answers):
    """Start a server for one connection. It sends an answer after each chunk that it receives, then waits for EOF."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(tmp_path / "bad"))
    listener.listen()

    def serve():
        with listener, listener.accept()[0] as connection:
            for answer in answers:
                connection.recv(65536)
                if answer is None:
                    return
                connection.sendall(answer)
            connection.recv(65536)

    threading.Thread(target=serve, daemon=True).start()
    return str(tmp_path / "bad")


@pytest.mark.parametrize(
    "answer",
    [
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"\xc1",
        b"\x91" * 9000,
        b"\x82\xa5Error\xa0\xa3Seq\x63",
        pack({"Error": "", "Seq": [1]}),
        *(
            GREETED + pack(body)
            for body in (
                {"Members": 1},
                {"Members": [1]},
                {"Members": [{"Addr": 1}]},
                {"Members": [{"Name": 1}, {"Name": "a"}]},
            )
        ),
    ],
)
def test_garbage_is_a_client_error(tmp_path, answer):
    with Client(a_server(tmp_path, answer)) as client, pytest.raises(ClientError, match="not"):
        client.members()


@pytest.mark.parametrize("record", [{"Members": 1}, {"Members": [1]}, {"Members": [{"Addr": 1}]}])
def test_garbage_among_events_is_a_client_error(tmp_path, record):
    events = pack({"Error": "", "Seq": 2}) + pack(record)
    with Client(a_server(tmp_path, GREETED + events)) as client, pytest.raises(ClientError, match="not gossipd"):
        next(client.events())


def test_a_daemon_that_hangs_up_raises_connection_lost(tmp_path):
    with Client(a_server(tmp_path, None)) as client, pytest.raises(ConnectionLost):
        client.members()


def test_a_daemon_that_does_not_reply_raises_timed_out(tmp_path):
    with Client(a_server(tmp_path, b"\x82\xa5Error\xa0"), timeout_s=0.05) as client, pytest.raises(TimedOut):
        client.members()


class StallingSocket:
    """A socket in virtual time. Its operations take the given times, and all later ones block."""

    def __init__(self, durations_s, replies):
        self.now = 0.0
        self._durations_s = iter(durations_s)
        self._replies = replies
        self._timeout_s = inf

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s

    def recv(self, argument):
        duration_s = next(self._durations_s, inf)
        if self.now > 2 * blocking.WAIT_MAX_S:  # the client keeps waiting, so let the system give up
            self.now = inf
            raise TimeoutError(errno.ETIMEDOUT, "timed out")
        self.now += min(duration_s, self._timeout_s)
        if duration_s >= self._timeout_s:
            raise TimeoutError
        return self._replies

    connect = sendall = recv

    def fileno(self):
        return 0

    def close(self, *how):
        pass

    shutdown = close


def stall(monkeypatch, durations_s):
    """Make clients use a `StallingSocket` and its clock."""
    stalling = StallingSocket(durations_s, GREETED)
    functions = {"socket": lambda *kind, fileno=None: stalling, "dup": lambda fileno: fileno}
    monkeypatch.setattr(blocking, "socket", SimpleNamespace(**vars(socket) | functions))
    monkeypatch.setattr(blocking, "monotonic", lambda: stalling.now)
    return stalling


@pytest.mark.parametrize(
    ("call", "durations_s", "gives_up_at"),
    [
        # The durations are those of connecting, sending, and receiving the reply up to its body or its first record.
        (Client.stats, [], 15),
        (Client.greet, [5], 5 + 15),
        (Client.stats, [5], 5 + 15),
        (Client.stats, [5, 1, 2], 5 + 15),
        (lambda client: client.forget("a"), [5], 5 + 75),
        (lambda client: client.forget_many(["a"]), [5], 5 + 75),
        (lambda client: client.outputs([]), [5], 5 + 45),
        (lambda client: next(client.query("load", timeout_s=2)), [5, 1, 2], 8 + 2 + 15),
        (lambda client: next(client.query("load")), [5, 1, 2], 8 + 60 + 15),
        (lambda client: next(client.query("load", results=True)), [5, 1, 2], 8 + 86400 + 15),
        (lambda client: next(client.resume_query(Outcome(), 2)), [5, 1, 2], 8 + 2 + 15),
        (lambda client: next(client.resume_query(Outcome())), [5, 1, 2], 8 + 86400 + 15),
        (lambda client: next(client.events()), [5, 1, 2], inf),
    ],
)
def test_each_call_has_its_own_time_limit(tmp_path, monkeypatch, call, durations_s, gives_up_at):
    stalling = stall(monkeypatch, durations_s)
    with pytest.raises(TimedOut):
        call(Client(str(tmp_path / "s")))
    assert stalling.now == gives_up_at


def test_a_timeout_names_the_limit_of_its_call(tmp_path, monkeypatch):
    stall(monkeypatch, [0, 0])
    with pytest.raises(TimedOut, match="within 75 s"):
        Client(str(tmp_path / "s")).forget("a")


def failing_with(number):
    def fail(*arguments):
        raise OSError(number, "it broke")

    return fail


@pytest.mark.parametrize("number", [errno.EPIPE, errno.ECONNRESET])
def test_a_reply_is_read_although_the_daemon_has_closed_the_connection_during_the_request(
    tmp_path, monkeypatch, number
):
    stall(monkeypatch, [0, 0]).sendall = failing_with(number)
    assert Client(str(tmp_path / "s")).leave() is None


@pytest.mark.parametrize(
    ("operation", "number", "text"),
    [
        ("sendall", errno.EIO, "it broke"),
        ("recv", errno.EIO, "it broke"),
        ("recv", errno.ECONNRESET, "the daemon closed the connection"),
    ],
)
def test_an_error_of_the_socket_is_a_lost_connection(tmp_path, monkeypatch, operation, number, text):
    setattr(stall(monkeypatch, [0, 0, 0]), operation, failing_with(number))
    with pytest.raises(ConnectionLost, match=f"/s: {text}$"):
        Client(str(tmp_path / "s")).leave()


def test_each_address_of_a_host_is_tried_until_one_accepts(monkeypatch):
    with socket.socket() as refusing, socket.create_server(("127.0.0.1", 0)) as server:
        refusing.bind(("127.0.0.1", 0))
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", one.getsockname()) for one in (refusing, server)]
        hosts = {(b"xn--bcher-kva.example", 7373): found}
        monkeypatch.setattr(blocking.socket, "getaddrinfo", lambda host, port, *_: hosts.get((host, port), []))
        Client("b\u00fccher.example:7373").close()
        server.settimeout(20.0)
        server.accept()[0].close()


def test_a_name_cannot_be_resolved_without_a_thread(monkeypatch):
    def refuse(*arguments):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(blocking, "start_new_thread", refuse)
    with pytest.raises(Unreachable, match="can't start new thread"):
        Client("localhost:7373")


def test_slow_name_resolution_raises_timed_out(monkeypatch):
    stuck = threading.Event()

    def slow(*question):
        stuck.wait(30.0)
        raise socket.gaierror(socket.EAI_AGAIN, "too late")

    monkeypatch.setattr(blocking.socket, "getaddrinfo", slow)
    with pytest.raises(TimedOut, match=r"no reply from db1\.example:7373 within 0\.05 s"):
        Client("db1.example:7373", timeout_s=0.05)
    stuck.set()
    with pytest.raises(Unreachable, match="db1.example:7373: too late"):
        Client("db1.example:7373", timeout_s=5.0)


def test_a_daemon_is_found_by_the_name_of_its_host():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        Client(f"localhost:{server.getsockname()[1]}", timeout_s=5.0) as client,
    ):
        assert client.address.startswith("localhost:")


def test_a_huge_timeout_does_not_overflow(tmp_path):
    with Client(a_server(tmp_path, b""), timeout_s=2**32 / 1000 + 0.05) as client:  # 50 ms if it wraps at 32 bits
        threading.Timer(0.2, client._socket.shutdown, [socket.SHUT_RDWR]).start()
        with pytest.raises(ConnectionLost):
            client.members()


def test_a_late_reply_is_not_mistaken_for_that_of_the_next_call(tmp_path):
    late = pack({"Error": "", "Seq": 2})
    with Client(a_server(tmp_path, pack({"Error": "", "Seq": 1}), late), timeout_s=0.05) as client:
        client.greet()
        with pytest.raises(TimedOut):
            client.stats()
        for _ in range(2):
            with pytest.raises(ConnectionLost, match="timed out"):
                client.members()


@pytest.mark.parametrize(
    "address",
    [
        "localhost",
        "localhost:http",
        ":7373x",
        "127.0.0.1:\u00b2",
        "127.0.0.1:0",
        "127.0.0.1:65536",
        "127.0.0.1:" + "9" * 5000,
        "\udcff:1",
        "\u00e9..:1",
        "\u00e9" * 100 + ":1",
        "::1",
        "fe80::1:7373",
        "/\ud800",
        "/" + "x" * 300,
    ],
)
def test_an_invalid_address_raises_unreachable(address):
    with pytest.raises(Unreachable):
        Client(address)


def test_a_socket_whose_queue_is_full_is_waited_for(tmp_path):
    path = str(tmp_path / "full.sock")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as first:
        listener.bind(path)
        listener.listen(0)
        first.connect(path)
        with pytest.raises(TimedOut):
            Client(path, timeout_s=0.1)
        threading.Timer(0.1, listener.accept).start()
        Client(path, timeout_s=10.0).close()


def test_a_socket_in_another_users_directory_is_not_trusted(monkeypatch):
    monkeypatch.setattr("gossipd.client.blocking.default_socket", lambda: "/tmp/gossipd-0/rpc.sock")
    monkeypatch.setattr("gossipd.client.calls.is_private", lambda directory: False)
    monkeypatch.setattr("gossipd.client.calls.is_in_shared_dir", lambda path: True)
    with pytest.raises(Unreachable, match="other users can write"):
        Client()


# --- records that come after a reply ---

DEPLOY = UserEvent("deploy", b"v1", 7, True)
LOAD = QueryEvent(900, "load", b"p", 3, "beta", 1e9)


def test_calls_may_be_made_while_events_are_followed(daemon):
    daemon.events, daemon.hangs_up = [DEPLOY, LOAD], False
    with Client(daemon.path) as client:
        events = client.events("user", "query")
        assert client.stats()["agent"] == {"name": "alpha"}  # the events came before this answer
        assert next(events).name == "deploy"
        query = next(events)
        assert (query.id, query.query, query.source, query.payload) == (1, 900, "beta", b"p")
        client.respond(query, b"0.5")
        client.answer_query(query.query)
    assert daemon.backend.commands == [Respond(900, b"0.5"), Respond(900, None)]


def test_several_streams_can_be_open_at_once(daemon):
    daemon.events, daemon.hangs_up = [DEPLOY, LOAD], False
    daemon.backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("beta", b"1")]
    with Client(daemon.path) as client:
        users, queries, asked = client.events("user"), client.events("query"), client.query("load")
        assert [next(queries).name, next(users).name] == ["load", "deploy"]
        assert [(answer.node, answer.ack, answer.payload) for answer in asked] == [
            ("alpha", True, None),
            ("beta", False, b"1"),
        ]
        assert client.stats()


def test_an_abandoned_stream_does_not_disturb_other_calls(daemon):
    daemon.events, daemon.hangs_up = [DEPLOY], False
    with Client(daemon.path) as client:
        client.events("user")  # never looked at
        for _ in range(3):
            assert client.stats()
        events = client.events("user")
        next(events)
        events.close()
        assert client.stats()


def test_a_query_lists_the_members_by_outcome(daemon):
    daemon.backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("beta", b"1")]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], ["beta"], ["gamma"]), ""
    with Client(daemon.path) as client:
        query = client.query("load", b"x", nodes=["alpha"], tags={"role": "w"}, relay_factor=2, timeout_s=1.5)
        assert query.silent is None
        assert repr(list(query)) == "[Answer('alpha', ack), Answer('beta', b'1')]"
        assert (query.acked, query.answered, query.silent) == (["alpha"], ["beta"], ["gamma"])
        daemon.backend.refuse = "query exceeds limit"
        with pytest.raises(ClientError, match="query exceeds limit"):
            client.query("load")
    assert daemon.backend.commands == [StartQuery("load", b"x", ["alpha"], {"role": "^(?:w)$"}, True, 2, 1.5, True)]


def test_finished_queries_leave_no_state_in_the_session(daemon):
    daemon.backend.parts = [QueryAnswer("alpha", ack=True)]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], [], []), ""
    with Client(daemon.path) as client:
        assert [[answer.node for answer in client.query("load")] for _ in range(2)] == [["alpha"], ["alpha"]]
        client.query("load")  # its answers are never read
        assert client.stats() and not client._session._streams


def test_a_stream_whose_queue_overflows_yields_the_queued_records_and_then_raises():
    records = Records()
    for number in range(WAITING_MAX + 5):
        records.take({"number": number})
    assert [records.pop()["number"] for _ in range(WAITING_MAX)] == list(range(WAITING_MAX))
    for _ in range(2):
        records.take({"number": -1})
        with pytest.raises(ClientError, match="more than 65536 items of this iteration were unread"):
            records.pop()


def test_a_query_that_never_ends_times_out(tmp_path):
    with (
        running_fake_daemon(tmp_path / "s", FakeBackend(slow=True)) as daemon,
        Client(daemon.path, timeout_s=0.05) as client,
    ):
        with pytest.raises(TimedOut):
            list(client.query("load", timeout_s=0.05))


def test_keys_and_coordinates_are_typed(daemon):
    daemon.backend.coordinates = {"beta": Coordinate((0.0,) * 8, 1.5, 0.0, 0.25)}
    outcome = KeyOutcome(2, 2, 1, {"beta": "no"}, {"k": 2}, {"k": 1}, ["alpha"])
    daemon.backend.results[ChangeKeys] = outcome, "1/2 failed"
    with Client(daemon.path) as client:
        result = client.list_keys()
        assert (
            result.error,
            result.nodes,
            result.responses,
            result.errors,
            result.messages,
            result.keys,
            result.primaries,
            result.done,
            result.silent,
        ) == ("1/2 failed", 2, 2, 1, {"beta": "no"}, {"k": 2}, {"k": 1}, ["alpha"], [])
        with pytest.raises(ClientError, match="illegal base64"):
            client.use_key("!")
        beta = client.coordinate("beta")
        assert beta is not None and beta.rtt_s(beta) == 0.5
        assert client.coordinate("nosuch") is None
