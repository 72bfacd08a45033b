"""gossipd refuses requests with the same error texts as Serf's agent. Each test sends the same bytes to both.

Each case uses its own connection and is followed by a request that never fails, whose reply marks the end. Three errors
cannot be provoked and are not covered: `timed out broadcasting node removal` and `timeout waiting for update
broadcast`, because Serf's agent raises a short `broadcast_timeout`, and the hard limit of 9216 bytes, which no
configurable limit exceeds.
"""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterator
from threading import Thread
from typing import Any

import pytest

from gossipd.core.swim.table import ALIVE
from gossipd.core.wire.messages import PushPullEntry
from gossipd.core.wire.stream import encode_push_pull
from tests.support.processes import Agent, Lab, free_host, wait_until
from tests.support.rpc import Connection, ask

pytestmark = pytest.mark.slow

END = 9999
ANSWER_S = 60.0
AUTH_KEY = "sesame"
KEY = "AAECAwQFBgcICQoLDA0ODw=="
OTHER = "AAECAwQFBgcICQoLDA0OEA=="

QUERY_NS = 3_000_000_000


def talk(connection: Connection, messages: list[object]) -> list[Any]:
    """Send the messages and return all replies. The last item is "closed" if the agent closes the connection."""
    connection.send(messages + ask("get-coordinate", {"Node": ""}, END))
    answers: list[Any] = []
    while (value := connection.read()) != {"Error": "", "Seq": END}:
        if value is None:
            return [*answers, "closed"]
        answers.append(value)
    connection.read()
    return answers


def replies_to(agent: Agent, messages: list[object], greet: bool = True) -> Any:
    """Return the replies on a new connection, without the agent's name and the name server that Go's resolver adds."""
    with Connection(agent, greet) as connection:
        text = json.dumps(talk(connection, messages), default=bytes.hex, sort_keys=True)
    return json.loads(re.sub(r"(lookup \S+) on [0-9.:\[\]a-f]+: ", r"\1: ", text).replace(f'"{agent.name}"', '"NAME"'))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab() as lab:
        yield lab


def accepts_handshake(agent: Agent) -> bool:
    assert agent.running, agent.log_tail()
    try:
        with Connection(agent):
            return True
    except OSError:
        return False


class Pair:
    """A gossipd and a Serf agent with the same settings, each a cluster of its own."""

    def __init__(
        self,
        lab: Lab,
        name: str,
        key: str = "",
        ours: dict[str, Any] | None = None,
        theirs: dict[str, Any] | None = None,
    ) -> None:
        """Start both agents. `ours` holds sections of gossipd's configuration, and `theirs` Serf's JSON settings."""
        path = lab.directory / f"{name}.json"
        path.write_text(json.dumps(theirs or {}))
        self.ours = lab.gossipd(f"{name}-ours", key=key, settings=ours or {})
        self.theirs = lab.serf(f"{name}-theirs", key=key, options=[f"-config-file={path}"])
        for agent in self.both:
            agent.launch()
        for agent in self.both:
            wait_until(lambda agent=agent: accepts_handshake(agent), f"{agent} answers", ANSWER_S)

    @property
    def both(self) -> tuple[Agent, Agent]:
        return self.ours, self.theirs


@pytest.fixture(scope="module")
def pair(lab: Lab) -> Pair:
    return Pair(lab, "plain")


def expect_alike(pair: Pair, messages: list[object], error: str | None, greet: bool = True) -> None:
    """Check that both agents reply alike. `error` is the first reply's error, or None for a closed connection."""
    theirs = replies_to(pair.theirs, messages, greet)
    assert replies_to(pair.ours, messages, greet) == theirs
    assert theirs[0] == ("closed" if error is None else {"Error": error, "Seq": 5})


# --- who may ask ---


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        (ask("members"), "Handshake required"),
        (ask("event", {"Name": "x"}), "Handshake required"),
        (ask("nosuch"), "Handshake required"),
        *[
            (
                ask("handshake", body) + ask("handshake", {"Version": 1}, 6) + ask("stop", {"Stop": 1}, 7),
                "Unsupported IPC version",
            )
            for body in ({"Version": 0}, {"Version": 2}, {"Version": -1}, {})
        ],
    ],
    ids=str,
)
def test_before_the_handshake(pair, messages, error):
    expect_alike(pair, messages, error, greet=False)


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        (ask("handshake", {"Version": 1}), "Handshake already performed"),
        (ask("handshake", {"Version": 2}), "Unsupported IPC version"),
        (ask("auth", {"AuthKey": "x"}), "Invalid authentication token"),
        (ask("auth", {"AuthKey": ""}), ""),
        (ask("nosuch", {}), "Unsupported command"),
        (ask("Members", {}), "Unsupported command"),
    ],
    ids=str,
)
def test_greetings_and_unknown_commands(pair, messages, error):
    expect_alike(pair, messages, error)


def test_authentication(lab):
    pair = Pair(lab, "auth", ours={"rpc": {"auth_key": AUTH_KEY}}, theirs={"rpc_auth": AUTH_KEY})
    good, required = ask("auth", {"AuthKey": AUTH_KEY}), {"Error": "Authentication required", "Seq": 5}
    wrong, stop = ask("auth", {"AuthKey": "x"}), ask("stop", {"Stop": 1}, 7)
    for messages in (good + stop, good + ask("auth", {"AuthKey": "x"}, 6) + stop, wrong + good + stop):
        assert replies_to(pair.ours, messages) == replies_to(pair.theirs, messages)
    for agent in pair.both:
        assert replies_to(agent, wrong + good)[0] == {"Error": "Invalid authentication token", "Seq": 5}
        for command, body in (("members", None), ("stats", None), ("nosuch", None), ("event", {}), ("join", {})):
            # Serf reads the body of a refused request as a header, and refuses again (rpc.md, T3).
            assert replies_to(agent, ask(command, body) + good)[0] == required


# --- streams, the log, members ---


@pytest.mark.parametrize(
    ("kinds", "error"),
    [
        *[
            (kinds, "Invalid event filter")
            for kinds in (
                "bogus",
                "member-joined",
                "user,bogus",
                " user",
                "member-join, user",
                ",",
                "member-join:x",
                " ",
                "USER",
            )
        ],
        *[(kinds, "") for kinds in ("", "*", "user:", "query:a,user:b", "member-reap")],
    ],
    ids=repr,
)
def test_event_filters(pair, kinds, error):
    expect_alike(pair, ask("stream", {"Type": kinds}), error)


@pytest.mark.parametrize(
    ("level", "error"),
    [
        ("loud", "Unknown log level: LOUD"),
        ("", "Unknown log level: "),
        ("Warning", "Unknown log level: WARNING"),
        ("INFO ", "Unknown log level: INFO "),
        ("é", "Unknown log level: É"),
    ],
)
def test_log_levels(pair, level, error):
    expect_alike(pair, ask("monitor", {"LogLevel": level}), error)


def test_a_duplicate_stream_or_monitor_is_refused(pair):
    stream = ask("stream", {"Type": "user:nobody-sends-this"})
    assert replies_to(pair.ours, stream * 2) == replies_to(pair.theirs, stream * 2)
    assert replies_to(pair.ours, stream * 2)[1] == {"Error": "Stream with given sequence exists", "Seq": 5}
    monitor = ask("monitor", {"LogLevel": "ERR"}) + ask("monitor", {"LogLevel": "ERR"}, 6)
    for agent in pair.both:
        assert {"Error": "Monitor already exists", "Seq": 6} in replies_to(agent, monitor)


@pytest.mark.parametrize("body", [{"Name": "("}, {"Status": "a**"}, {"Tags": {"a": "["}}, {"Name": "(?=x)"}], ids=str)
def test_a_bad_expression_closes_the_connection_without_a_reply(pair, body):
    expect_alike(pair, ask("members-filtered", body), None)


@pytest.mark.parametrize(
    ("command", "body"),
    [
        ("event", {"Name": 5}),
        ("event", "x"),
        ("query", {"Timeout": 1.0}),
        ("query", {"RelayFactor": 300}),
        ("join", {"Existing": "x"}),
        ("tags", {"Tags": [1]}),
        ("stream", {"Type": 5}),
        ("respond", {"ID": -1}),
        ("handshake", {"Version": 1.0}),
        ("members-filtered", {"Tags": "x"}),
        ("install-key", {"Key": 1}),
    ],
    ids=str,
)
def test_a_malformed_body_closes_the_connection_without_a_reply(pair, command, body):
    expect_alike(pair, ask(command, body), None)


# --- sizes ---

EVENT = "user event exceeds configured limit of {} bytes before encoding"
ENCODED_EVENT = "encoded user event exceeds configured limit of {} bytes after encoding"
QUERY = "query exceeds limit of 1024 bytes"
TAGS = "Encoded length of tags exceeds limit of 512 bytes"
RESPONSE = "failed to respond to key query: response exceeds limit of 1024 bytes"


@pytest.mark.parametrize(
    ("name", "payload", "error"),
    [
        (1, 480, ""),
        (1, 481, ""),
        (1, 482, ENCODED_EVENT),
        (6, 506, ENCODED_EVENT),
        (6, 507, EVENT),
        (6, 601, EVENT),
        (0, 0, ""),
        (0, 513, EVENT),
        (513, 0, EVENT),
        (1, 9216, EVENT),
        (9000, 9000, EVENT),
    ],
)
def test_events_too_large(pair, name, payload, error):
    event = {"Name": "n" * name, "Payload": b"p" * payload, "Coalesce": True}
    expect_alike(pair, ask("event", event), error.format(512))


def test_the_largest_event_limit_and_features_that_protocol_3_lacks(lab):
    limit = {"user_event_size_limit": 9216}
    pair = Pair(lab, "old", ours={"serf": limit, "node": {"protocol": 3}}, theirs=limit | {"protocol": 3})
    for payload, error in ((9180, ""), (9200, ENCODED_EVENT), (9216, EVENT), (20000, EVENT)):
        expect_alike(pair, ask("event", {"Name": "n", "Payload": b"p" * payload}), error.format(9216))
    for command, body in (("query", {"Name": "q"}), ("install-key", {"Key": KEY}), ("list-keys", None)):
        expect_alike(pair, ask(command, body), "Feature not supported")


@pytest.mark.parametrize(("value", "error"), [(500, ""), (504, ""), (505, ""), (506, TAGS), (507, TAGS), (600, TAGS)])
def test_tags_too_large(pair, value, error):
    expect_alike(pair, ask("tags", {"Tags": {"t": "x" * value}}) + ask("tags", {"DeleteTags": ["t"]}, 6), error)


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"Payload": b"x" * 1024}, QUERY),
        ({"Payload": b"x" * 5000}, QUERY),
        ({"FilterNodes": ["n" * 100] * 20}, QUERY),
        ({"FilterTags": {"a": "x" * 2000}}, QUERY),
        ({"Name": "_serf_x"}, "Queries cannot contain the '_serf_' prefix"),
        ({"Name": "_serf_"}, "Queries cannot contain the '_serf_' prefix"),
        ({"Name": "_serf_ping", "Payload": b"x"}, "Queries cannot contain the '_serf_' prefix"),
    ],
    ids=lambda one: str(one)[:40],
)
def test_invalid_queries(pair, body, error):
    expect_alike(pair, ask("query", {"Name": "q", "Timeout": 1} | body), error)


def test_invalid_responses(pair):
    sizes = (b"x" * 2000, b"x" * 1024, b"fine", b"again", b"x" * 2000)
    errors = [RESPONSE, RESPONSE, "", "failed to respond to key query: response already sent", RESPONSE]
    unknown = {"Error": "No pending queries matching ID", "Seq": 5}
    for agent in pair.both:
        with Connection(agent) as asking, Connection(agent) as answering:
            talk(answering, ask("stream", {"Type": "query:load"}, 1))
            asking.send(ask("query", {"Name": "load", "Timeout": QUERY_NS}))
            _, event = answering.read(), answering.read()
            for payload, error in zip(sizes, errors, strict=True):
                (answer,) = talk(answering, ask("respond", {"ID": event["ID"], "Payload": payload}))
                assert answer == {"Error": error, "Seq": 5}
            for number in (0, 77):
                assert talk(answering, ask("respond", {"ID": number, "Payload": b""})) == [unknown]
            while (answer := asking.read()).get("Type") != "done":
                pass
            # Serf forgets the query on a separate timer, slightly after it has reported "done".
            late = ask("respond", {"ID": event["ID"], "Payload": b""})
            wait_until(lambda late=late: talk(answering, late) == [unknown], f"{agent} forgets the query", 5.0)


# --- joins and leaves ---


def test_joins_with_mismatched_encryption(lab, pair):
    keyed, other = Pair(lab, "one-key", key=KEY), Pair(lab, "another-key", key=OTHER)
    for asked, target, why in (
        (pair, keyed, "Remote state is encrypted and encryption is not configured"),
        (keyed, pair, "Encryption is configured but remote state is not encrypted"),
        (keyed, other, "No installed keys could decrypt the message"),
    ):
        for agent in target.both:
            request = ask("join", {"Existing": [agent.host], "Replay": False})
            theirs = replies_to(asked.theirs, request)
            assert replies_to(asked.ours, request) == theirs and why in theirs[0]["Error"]


def test_joins_whose_peer_closes_the_connection(lab, pair):
    with socket.socket() as peer:
        peer.bind((free_host(), 0))
        peer.listen()
        host, port = peer.getsockname()
        request = ask("join", {"Existing": [f"{host}:{port}"], "Replay": False})

        def end(resets: bool) -> None:
            for _ in pair.both:
                stream, _ = peer.accept()
                stream.recv(1 if resets else 65536)  # what was not read makes it a reset
                stream.close()

        for resets, why in ((False, "EOF"), (True, "read: connection reset by peer")):
            thread = Thread(target=end, args=(resets,))
            thread.start()
            errors = [re.sub(r"read tcp \S+ ", "", replies_to(agent, request)[0]["Error"]) for agent in pair.both]
            thread.join()
            assert errors[0] == errors[1] and why in errors[0]


@pytest.mark.parametrize(
    "addresses",
    [
        [],
        ["127.0.0.1:1"],
        ["127.0.0.1:1", "127.0.0.2:1", "127.0.0.1:1"],
        ["a:b:c:1"],
        ["a b"],
        ["a..b"],
        ["name/127.0.0.1:1"],
        ["/127.0.0.1:1"],
        ["a/b/127.0.0.1:1"],
        ["255.255.255.255:1"],
        ["x" * 300 + ":1"],
    ],
    ids=lambda one: str(one)[:60],
)
def test_joins_that_reach_no_node(pair, addresses):
    ours, theirs = (replies_to(agent, ask("join", {"Existing": addresses})) for agent in pair.both)
    assert ours == theirs
    assert ours[1] == {"Num": 0}


@pytest.mark.parametrize(
    "address",
    [
        "",
        ":1",
        ":",
        "127.0.0.1:99999",
        "127.0.0.1:x",
        "127.0.0.1:",
        "127.0.0.1:-1",
        "[::1",
        "[::1]x:1",
        "[::1]:",
        "name/",
        "[]",
    ],
)
def test_a_malformed_address_is_named_in_the_error(pair, address):
    ours, theirs = (replies_to(agent, ask("join", {"Existing": [address]})) for agent in pair.both)
    beginning = f"1 error occurred:\n\t* Failed to resolve {address}: "
    assert ours[0]["Error"].startswith(beginning) and theirs[0]["Error"].startswith(beginning)
    assert ours[1] == theirs[1] == {"Num": 0}


def test_joining_a_memberlist_of_another_program_fails(pair):
    """Alertmanager's, for one: like all programs that leave out memberlist's delegate versions, it sends 0 for them."""

    def answer() -> None:
        for _ in pair.both:
            connection, _ = listener.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(encode_push_pull(False, [entry], b""))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(ANSWER_S)
        port = listener.getsockname()[1]
        entry = PushPullEntry("other", bytes([127, 0, 0, 1]), port, b"", 1, ALIVE, bytes([1, 5, 2, 0, 0, 0]))
        Thread(target=answer, daemon=True).start()
        expect_alike(
            pair,
            ask("join", {"Existing": [f"127.0.0.1:{port}"]}),
            "1 error occurred:\n\t* Failed to join 127.0.0.1: Node 'other' delegate protocol version (0) is "
            "incompatible: [2, 0]\n\n",
        )


def test_a_leaving_agent_refuses_joins_and_a_second_leave(lab):
    pair, other = Pair(lab, "leaving"), lab.gossipd("other")
    other.start()
    for agent in pair.both:
        assert agent.join(other.gossip) == 1
        wait_until(lambda agent=agent: agent.name in other.statuses(), f"{agent} has joined")
        with Connection(agent) as first, Connection(agent) as second, Connection(agent) as third:
            first.send(ask("leave"))
            wait_until(lambda agent=agent: other.statuses()[agent.name] != "alive", f"{agent} has begun to leave")
            assert talk(second, ask("join", {"Existing": [other.gossip]})) == [
                {"Error": "Serf can't Join after Leave or Shutdown", "Seq": 5},
                {"Num": 0},
            ]
            third.send(ask("leave"))
            assert third.read() == {"Error": "Leave already in progress", "Seq": 5}


# --- keys ---

NOT_BASE64 = (
    "zzz!",
    "!",
    "a",
    "ab",
    "abc",
    "ab=",
    "ab==x",
    "abc=d",
    "=",
    "====",
    "A===",
    "é",
    KEY[:-1],
    KEY + " ",
    "AA E=",
    "AA\nA",
    "ab=\n",
    "ab=\nx",
)
NO_KEYS = ("", "YWJj", "ab==", "\n", "A\r\nA=\n=", "YWJj" * 10)
CHANGES = ("install-key", "use-key", "remove-key")


@pytest.fixture(scope="module", params=["", KEY], ids=["not encrypted", "encrypted"])
def keyed(request, lab) -> Pair:
    return Pair(lab, "keyed" if request.param else "keyless", key=request.param)


@pytest.mark.parametrize("command", CHANGES)
def test_keys(keyed, command):
    for key in (*NOT_BASE64, *NO_KEYS, KEY, f"\n{KEY}\r\n", OTHER, "AAAA" * 600):
        ours, theirs = (replies_to(agent, ask(command, {"Key": key})) for agent in keyed.both)
        if key in NOT_BASE64:  # with odd padding we may name another byte
            for replies in (ours, theirs):
                replies[0]["Error"] = re.sub(r"^(illegal base64 data at input byte )\d+$", r"\1N", replies[0]["Error"])
            assert ours[0]["Error"] == "illegal base64 data at input byte N", key
        assert ours == theirs, key


def test_listing_keys(keyed):
    ours, theirs = (replies_to(agent, ask("list-keys")) for agent in keyed.both)
    assert ours == theirs


# --- and for our own clients ---


def test_our_own_clients_are_told_the_size_too(pair):
    own = ask("handshake", {"Version": 1, "View": "gossipd"}, 0)
    for messages, error in (
        (ask("event", {"Name": "n", "Payload": b"x" * 512}), EVENT.format(512) + ": 513 bytes"),
        (ask("event", {"Name": "n", "Payload": b"x" * 482}), ENCODED_EVENT.format(512) + ": 513 bytes"),
        (ask("tags", {"Tags": {"t": "x" * 506}}), TAGS + ": they need 513"),
        (ask("install-key", {"Key": "YWJj"}), "key size must be 16, 24 or 32 bytes: 3 bytes"),
    ):
        with Connection(pair.ours, greet=False) as connection:
            connection.send(own + messages)
            connection.read()
            assert connection.read()["Error"] == error
