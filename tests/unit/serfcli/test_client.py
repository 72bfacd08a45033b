"""The client commands of `serf`: how they find an agent, what they ask it, and what they print."""

from __future__ import annotations

import base64
import json
import shlex
import socket
import threading
from contextlib import suppress

import msgpack
import pytest

from gossipd.serfcli import client
from gossipd.serfcli.client import (
    DEPRECATED_ROLE,
    EXTRA_ACKS_HINT,
    MISSING_ACKS_HINT,
    MONITOR_ENDED,
    TROUBLESHOOTING_TIPS,
    connect,
)
from gossipd.serfcli.flags import Flags
from gossipd.serfcli.main import main
from gossipd.serfcli.spec import command_usage

DONE = {"Type": "done"}
HANG_UP = object()
WITHOUT_BODY = ("leave", "stats", "list-keys")


class ScriptedAgent:
    """Speaks Serf's RPC protocol on a unix socket, and answers each request with the next of `replies`.

    A reply is a list of an optional error text, and then the body or the records of a stream. HANG_UP in it closes the
    connection. The handshake and the key are always accepted.
    """

    def __init__(self, path):
        self.replies, self.greetings, self.requests = [], [], []
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(path)
        self._listener.listen()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def stop(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(5)

    def _serve(self):
        with suppress(OSError):
            while True:
                with self._listener.accept()[0] as connection, connection.makefile("rb", buffering=0) as stream:
                    self._talk(connection, msgpack.Unpacker(stream))

    def _talk(self, connection, objects):
        for request in objects:
            command = request["Command"]
            is_greeting = command in ("handshake", "auth")
            body = None if command in WITHOUT_BODY else next(objects)
            (self.greetings if is_greeting else self.requests).append((command, body))
            reply = [] if is_greeting else self.replies.pop(0)
            error = reply[0] if reply and isinstance(reply[0], str) else ""
            header = msgpack.packb({"Seq": request["Seq"], "Error": error})
            separator = header if command in ("query", "stream", "monitor") else b""
            bodies = [separator + msgpack.packb(part) for part in reply if isinstance(part, dict)]
            connection.sendall(header + b"".join(bodies))
            if HANG_UP in reply:
                return


@pytest.fixture
def agent(tmp_path_factory, monkeypatch):
    path = str(tmp_path_factory.mktemp("agent") / "rpc")
    monkeypatch.setenv("SERF_RPC_ADDR", path)
    monkeypatch.delenv("SERF_RPC_AUTH", raising=False)
    scripted = ScriptedAgent(path)
    yield scripted
    scripted.stop()


@pytest.fixture
def serf(agent, capsys):
    """Return a function that runs a command line against an agent with these replies. It returns status and stdout."""

    def run(line, *replies):
        agent.replies += replies
        status = main(shlex.split(line))
        out, err = capsys.readouterr()
        assert (err, agent.replies) == ("", [])
        return status, out

    return run


def lines(*texts):
    return "".join(f"{text}\n" for text in texts)


def member(name, status="alive", **tags):
    versions = {"DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4}
    return {"Name": name, "Addr": bytes([192, 0, 2, 1]), "Port": 7000, "Status": status, "Tags": tags, **versions}


def ack(node):
    return {"Type": "ack", "From": node}


def response(node, payload):
    return {"Type": "response", "From": node, "Payload": payload}


def coordinate(position_s):
    return {"Ok": True, "Coord": {"Vec": [position_s], "Height": 0.0, "Adjustment": 0.0, "Error": 1.0}}


def key_result(**fields):
    return {"NumNodes": 3, "NumResp": 2, "NumErr": 0, **fields}


@pytest.mark.parametrize(
    "given, environment, where",
    [
        ({}, {}, "127.0.0.1:7373"),
        ({}, {"SERF_RPC_ADDR": ""}, "127.0.0.1:7373"),
        ({}, {"SERF_RPC_ADDR": "127.0.0.1:2"}, "127.0.0.1:2"),
        ({"rpc-addr": "127.0.0.1:1"}, {"SERF_RPC_ADDR": "127.0.0.1:2"}, "127.0.0.1:1"),
        ({"rpc-addr": ":3"}, {}, "127.0.0.1:3"),
    ],
)
def test_the_flag_beats_the_variable_and_an_empty_variable_is_none(given, environment, where, monkeypatch):
    monkeypatch.delenv("SERF_RPC_ADDR", raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    tried = []
    monkeypatch.setattr("gossipd.serfcli.client.SerfClient", lambda address, auth_key: tried.append(address))
    connect(Flags(given, []))
    assert tried == [where]


@pytest.mark.parametrize("flag, variable, key", [("", "", ""), ("", "b", "b"), ("-rpc-auth=a", "b", "a")])
def test_the_client_greets_like_serfs_with_the_key_of_the_flag_or_the_variable(
    serf, agent, monkeypatch, flag, variable, key
):
    monkeypatch.setenv("SERF_RPC_AUTH", variable)
    serf(f"leave {flag}", [])
    assert agent.greetings == [("handshake", {"Version": 1}), *([("auth", {"AuthKey": key})] if key else [])]


def test_the_client_greets_at_once_and_then_waits_for_days(agent):
    with connect(Flags({}, [])) as connected:
        assert agent.greetings and connected.timeout_s > 86400


def test_a_missing_agent_is_an_error_of_the_connection(serf, tmp_path):
    status, out = serf(f"leave -rpc-addr={tmp_path}/no")
    assert status == 1 and out.startswith(f"Error connecting to Serf agent: {tmp_path}/no: ")


@pytest.mark.parametrize(
    "line, command, body, reply, out",
    [
        ("leave", "leave", None, [], "Graceful leave complete\n"),
        ("force-leave a", "force-leave", {"Node": "a", "Prune": False}, [], ""),
        ("force-leave -prune a", "force-leave", {"Node": "a", "Prune": True}, [], ""),
        *(
            (
                f"join {flag} a b:1",
                "join",
                {"Existing": ["a", "b:1"], "Replay": bool(flag)},
                [{"Num": 1}],
                "Successfully joined cluster by contacting 1 nodes.\n",
            )
            for flag in ("", "-replay")
        ),
        ("tags -set a=1", "tags", {"Tags": {"a": "1"}, "DeleteTags": []}, [], "Successfully updated agent tags\n"),
        ("tags -delete b", "tags", {"Tags": {}, "DeleteTags": ["b"]}, [], "Successfully updated agent tags\n"),
        (
            "event deploy",
            "event",
            {"Name": "deploy", "Payload": None, "Coalesce": True},
            [],
            "Event 'deploy' dispatched! Coalescing enabled: true\n",
        ),
        (
            "event -coalesce=false deploy v\udcff",
            "event",
            {"Name": "deploy", "Payload": b"v\xff", "Coalesce": False},
            [],
            "Event 'deploy' dispatched! Coalescing enabled: false\n",
        ),
        ("members", "members-filtered", {"Tags": {}, "Status": "", "Name": ""}, [{}], "\n"),
        (
            "members -status=a|b -name=n -tag role=x -tag zone=z -role=web",
            "members-filtered",
            {"Tags": {"role": "web", "zone": "z"}, "Status": "a|b", "Name": "n"},
            [{}],
            f"{DEPRECATED_ROLE}\n\n",
        ),
    ],
    ids=ascii,
)
def test_a_command_sends_its_flags_and_confirms_success(serf, agent, line, command, body, reply, out):
    assert serf(line, reply) == (0, out)
    assert agent.requests == [(command, body)]


@pytest.mark.parametrize(
    "line, text",
    [
        ("join", "At least one address to join must be specified."),
        ("force-leave", "A node name must be specified to force leave."),
        ("force-leave a b", "A node name must be specified to force leave."),
        ("rtt", "One or two node names must be specified"),
        ("rtt a b c", "One or two node names must be specified"),
        ("event", "An event name must be specified."),
        ("query", "A query name must be specified."),
        ("event a b c", "Too many command line arguments. Only a name and payload must be specified."),
        ("tags", ""),
        ("keys", ""),
        ("keys -list=false -use=", ""),
    ],
)
def test_wrong_arguments_are_explained_above_the_usage(serf, line, text):
    assert serf(line) == (1, (text and f"{text}\n\n") + lines(command_usage(line.split()[0])))


@pytest.mark.parametrize(
    "line, replies, text",
    [
        ("query -relay-factor=-1 q", [], "Relay factor must be between 0 and 255"),
        ("query -relay-factor=256 q", [], "Relay factor must be between 0 and 255"),
        ("query -format=xml q", [], 'Encoding error: Invalid output format "xml"'),
        ("keys -list -use=k", [], "Only one of -install, -use, -remove, or -list allowed"),
        ("rtt a b", [[coordinate(0.0)], [{"Ok": False}]], 'Could not find a coordinate for node "b"'),
        ("event e", [["no"]], "Error sending event: no"),
        ("force-leave a", [["no"]], "Error force leaving: no"),
        ("info", [["no", {}]], "Error querying agent: no"),
        ("join a", [["1 error:\n\t* no", {}]], "Error joining the cluster: 1 error:\n\t* no"),
        ("leave", [["no"]], "Error leaving: no"),
        ("members", [["no", {}]], "Error retrieving members: no"),
        ("monitor", [[], ["no"]], "Error starting monitor: no"),
        ("query q", [["no"]], "Error sending query: no"),
        ("reachability", [["no", {}]], "Error sending query: no"),
        ("rtt a b", [["no", {}]], "Error getting coordinates: no"),
        ("tags -delete a", [["no"]], "Error setting tags: no"),
    ],
)
def test_a_failure_is_printed_in_serfs_words(serf, line, replies, text):
    assert serf(line, *replies) == (1, lines(text))


def test_info_is_sorted_and_has_only_serfs_sections(serf):
    stats = [{"serf": {"z": "1", "a": "2"}, "handler_failures": {"x": "1"}, "agent": {"name": "n"}}]
    assert serf("info", stats) == (0, "agent:\n\tname = n\nserf:\n\ta = 2\n\tz = 1\n")
    sections = {"agent": {"name": "n"}, "serf": {"a": "2", "z": "1"}}
    assert serf("info -format=json", stats) == (0, lines(json.dumps(sections, indent=2)))


def test_rtt_is_measured_between_two_members_or_from_one_to_the_agent(serf, agent):
    ends = [coordinate(0.25)], [coordinate(0.375)]
    assert serf("rtt a b", *ends) == (0, "Estimated a <-> b rtt: 125.000 ms\n")
    assert serf("rtt a", [{"agent": {"name": "own"}}], *ends) == (0, "Estimated a <-> own rtt: 125.000 ms\n")
    assert [body["Node"] for _, body in agent.requests if body] == ["a", "b", "a", "own"]


def test_members_are_listed_with_sorted_tags(serf):
    reply = [{"Members": [member("a", "left", z="1", b="2")]}]
    row = "a  192.0.2.1:7000  left  b=2,z=1"
    assert serf("members", reply) == (0, lines(row))
    assert serf("members -detailed", reply) == (0, f"{row}  Protocol Version: 4  Available Protocol Range: [2, 5]\n")
    listed = {
        "name": "a",
        "addr": "192.0.2.1:7000",
        "port": 7000,
        "tags": {"b": "2", "z": "1"},
        "status": "left",
        "protocol": {"max": 5, "min": 2, "version": 4},
    }
    assert serf("members -format=json", reply) == (0, lines(json.dumps({"members": [listed]}, indent=2)))
    assert serf("members -format=json", [{}]) == (0, '{\n  "members": null\n}\n')


def test_a_query_sends_its_flags_and_counts_acks_only_if_it_asks_for_them(serf, agent):
    assert serf("query q", [DONE]) == (0, lines("Query 'q' dispatched", "Total Acks: 0", "Total Responses: 0"))
    flags = "-node=a -node=b -tag role=w|x -no-ack -relay-factor=255 -timeout=2s"
    assert serf(f"query {flags} q p", [DONE]) == (0, lines("Query 'q' dispatched", "Total Responses: 0"))
    keys = ("FilterNodes", "FilterTags", "RequestAck", "RelayFactor", "Timeout", "Name", "Payload")
    assert [[body[key] for key in keys] for _, body in agent.requests] == [
        [[], {}, True, 0, 0, "q", None],
        [["a", "b"], {"role": "w|x"}, False, 255, 2 * 10**9, "q", b"p"],
    ]


@pytest.mark.parametrize("end", [DONE, HANG_UP], ids=["deadline", "agent gone"])
def test_a_query_prints_the_answers_that_arrive_before_its_end(serf, end):
    reply = [ack("d"), response("c", b"one\n\n"), response("b", None), response("a", "text"), end]
    assert serf("query q", reply) == (
        0,
        lines(
            "Query 'q' dispatched",
            "Ack from 'd'",
            "Response from 'c': one\n",
            "Response from 'b': ",
            "Response from 'a': text",
            "Total Acks: 1",
            "Total Responses: 3",
        ),
    )
    answers = {"Acks": ["d"], "Responses": {"a": "text", "b": "", "c": "one\n\n"}}
    assert serf("query -format=json q", reply) == (0, lines(json.dumps(answers, indent=2)))
    assert json.loads(serf("query -format=json q", [end])[1]) == {"Acks": None, "Responses": {}}


@pytest.mark.parametrize(
    "senders, status, report",
    [
        ("ba", 0, ["Successfully contacted all live nodes"]),
        ("a", 1, ["Received less acks than live nodes! Missing acks from:", "\tb", MISSING_ACKS_HINT]),
        ("abe", 1, ["Received more acks than live nodes! Acks from non-live nodes:", "\te", EXTRA_ACKS_HINT]),
    ],
)
def test_reachability_expects_acks_from_exactly_the_members_that_are_alive(serf, agent, senders, status, report):
    members = [member("a"), member("b"), member("c", "leaving"), member("d", "left"), member("e", "failed")]
    start = "Total members: 5, live members: 2", "Starting reachability test..."
    tips = [TROUBLESHOOTING_TIPS] if status else []
    assert serf("reachability", [{"Members": members}], [*map(ack, senders), DONE]) == (
        status,
        lines(*start, *report, *tips),
    )
    assert agent.requests[-1][1]["Name"] == "_serf_ping"


def test_verbose_reachability_prints_each_ack_and_the_times(serf, monkeypatch):
    monkeypatch.setattr(client, "monotonic", iter([10.0, 10.25, 13.0]).__next__)
    _, out = serf("reachability -verbose", [{"Members": [member("a")]}], [ack("a"), HANG_UP])
    assert out.splitlines()[2:4] == ["\tAck from 'a'", "Query time: 3.00 sec, time to last response: 0.25 sec"]


@pytest.mark.parametrize(
    "action, start, success, failure",
    [
        ("install", "Installing key", "Successfully installed key!", "Error installing key"),
        ("use", "Changing primary key", "Successfully changed primary key!", "Error changing primary key"),
        ("remove", "Removing key", "Successfully removed key!", "Error removing key"),
    ],
)
def test_a_key_change_reports_success_or_the_members_that_failed(serf, agent, action, start, success, failure):
    line, start = f"keys -{action}=k", f"==> {start} on all members..."
    assert serf(line, [key_result()]) == (0, lines(start, f"==> {success}"))
    assert agent.requests == [(f"{action}-key", {"Key": "k"})]
    assert serf(line, ["no", {}]) == serf(line, ["no", key_result()]) == (1, lines(start, "", f"{failure}: no"))
    assert serf(line, ["no", key_result(Messages={"bb": "full", "a": "bad"})]) == (
        1,
        lines(start, "failed:  a   bad", "failed:  bb  full", "", f"{failure}: no"),
    )


def test_keys_are_listed_with_the_share_of_members_that_have_them(serf):
    start = "==> Asking all members for installed keys..."
    assert serf("keys -list", [key_result(Keys={"bb": 2, "a": 1})]) == (
        0,
        lines(start, "==> Keys gathered, listing cluster keys...", "", "a   [1/3]", "bb  [2/3]"),
    )
    assert serf("keys -list", ["no", {}]) == (1, lines(start, "", "Failed to gather member keys: no"))


def test_keygen_prints_a_new_key_of_32_bytes(serf):
    status, out = serf("keygen")
    assert (status, len(base64.b64decode(out)), out.count("\n")) == (0, 32, 1) and serf("keygen")[1] != out


@pytest.mark.parametrize("flag, level", [("", "INFO"), ("-log-level=debug", "DEBUG")])
def test_monitor_prints_events_and_log_lines_until_the_agent_is_gone(serf, agent, flag, level):
    events, log = [{"Event": "user", "Payload": b"a\xff"}], [{"Log": "one\n"}, {"Log": None}, HANG_UP]
    assert serf(f"monitor {flag}", events, log) == (
        1,
        lines("Event Info:", '\tEvent: "user"', '\tPayload: "a\\\\xff"', "one", "", MONITOR_ENDED),
    )
    assert agent.requests == [("stream", {"Type": "*"}), ("monitor", {"LogLevel": level})]


@pytest.mark.parametrize(
    "line, replies, status, out",
    [
        ("query q", [[ack("slow")]], 1, "Query 'q' dispatched\n"),
        ("monitor", [[], [{"Log": "slow"}]], 0, ""),
        ("reachability -verbose", [[{}], [ack("slow")]], 1, "Starting reachability test...\nTest interrupted\n"),
        ("members", [[{"Members": [member("slow")]}]], 130, ""),
    ],
)
def test_ctrl_c_ends_a_command_with_serfs_status(serf, monkeypatch, line, replies, status, out):
    def print_until_interrupted(text):
        if "slow" in text:
            raise KeyboardInterrupt
        print(text)

    monkeypatch.setattr(client, "print_out", print_until_interrupted)
    found_status, found = serf(line, *replies)
    assert (found_status, found.removeprefix("Total members: 0, live members: 0\n")) == (status, out)
