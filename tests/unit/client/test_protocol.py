"""The requests and replies of both clients, without a connection."""

from __future__ import annotations

import sys
from operator import methodcaller as call

import pytest

from gossipd.client.calls import Calls, ClientError
from gossipd.client.msgpack import pack
from gossipd.client.records import Answer, Event, Outcome
from gossipd.client.session import Records, Session, greetings
from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError


class Echo(Calls):
    """A client whose calls return the body of their request."""

    def _ask(self, command, body, read):
        return body

    def _start_query(self, body, timeout_s):
        return body


class Commands(Calls):
    """A client whose calls return their command and the body of their request."""

    def _ask(self, command, body, read):
        return command, body

    _subscribe = _ask


class Answered(Calls):
    """A client whose calls all get the same reply, or the same single record."""

    def __init__(self, **reply):
        self._reply = reply

    def _ask(self, command, body, read):
        return read(self._reply)

    _subscribe = _ask


@pytest.mark.parametrize(
    ("make", "command", "body"),
    [
        (call("join", ["a"], replay=True), "join", {"Existing": ["a"], "Replay": True}),
        (call("leave"), "leave", None),
        (call("force_leave", "a"), "force-leave", {"Node": "a", "Prune": False}),
        (call("force_leave", "a", prune=True), "force-leave", {"Node": "a", "Prune": True}),
        (call("change_tags"), "tags", {"Tags": {}, "DeleteTags": []}),
        (call("services", "web"), "members-filtered", {"Tags": {}, "Status": "", "Name": ""}),
        (call("reload"), "reload", None),
        (call("settings"), "settings", None),
        (call("check"), "check", {"Names": []}),
        (call("check", "web1"), "check", {"Names": ["web1"]}),
        (call("check", ("a", "b")), "check", {"Names": ["a", "b"]}),
        (call("discovered"), "discovered", {"Ask": False}),
        (call("discovered", ask=True), "discovered", {"Ask": True}),
        (call("send_event", "e"), "event", {"Name": "e", "Payload": None, "Coalesce": False}),
        (call("respond", Event({"ID": 1, "Query": 9})), "respond", {"ID": 1, "Payload": None}),
        (call("answer_query", 9, b"x"), "respond", {"ID": 0, "Payload": b"x", "Query": 9}),
        (call("invite"), "invite", {"Uses": 1, "Ttl": 600, "Address": ""}),
        (call("invite", uses=2, ttl_s=3, address="a"), "invite", {"Uses": 2, "Ttl": 3, "Address": "a"}),
        (call("revoke"), "revoke", {"Id": 0}),
        (call("revoke", 7), "revoke", {"Id": 7}),
        (call("accept", "line"), "accept", {"Line": "line"}),
        (call("events"), "stream", {"Type": "*", "Watch": False}),
        (call("events", "user", "query", watch=True), "stream", {"Type": "user,query", "Watch": True}),
        (call("logs"), "monitor", {"LogLevel": "info"}),
        (
            call("outputs", [Answer({"From": "b", "Reference": "r"}), Answer({"From": "a", "Reference": "s"})]),
            "outputs",
            {"Nodes": ["b", "a"], "References": ["r", "s"]},
        ),
        (call("announce_rolling_run", "deploy"), "rolling", {"Name": "deploy", "Label": ""}),
        (call("announce_rolling_run", "deploy", "alice"), "rolling", {"Name": "deploy", "Label": "alice"}),
    ],
)
def test_each_call_sends_its_command_with_its_arguments_or_their_defaults(make, command, body):
    assert make(Commands()) == (command, body)


def test_members_are_sorted_by_name_and_nil_is_empty():
    members = [{"Name": "b", "Port": 1}, {"Name": "a", "Port": 2}]
    assert [member.name for member in Answered(Members=members).members()] == ["a", "b"]
    assert (Answered(Members=None).members(), Answered(Log=None).logs()) == ([], "")


@pytest.mark.parametrize(("names", "listed"), [((), "api db web"), (("web", "none", "db", "web"), "db web")])
def test_the_named_services_are_listed_once_and_in_order(names, listed):
    tags = {"service:web": "80", "service:db": "5432", "service:api": "9000"}
    client = Answered(Members=[{"Name": "a", "Status": "alive", "Tags": tags}])
    assert [instance.name for instance in client.services(*names)] == listed.split()


@pytest.mark.parametrize("error", ["Authentication required", "Unsupported command", "Permission denied: no"])
def test_the_reply_to_a_rejected_request_has_no_body(error):
    session = Session("test")
    _, rejected = session.request("members", None, has_body=True, records=None)
    _, accepted = session.request("stats", None, has_body=True, records=None)
    session.feed(pack({"Seq": 1, "Error": error}) + pack({"Seq": 2, "Error": ""}) + pack({"a": "b"}))
    assert (rejected.done, rejected.error, rejected.body) == (True, error, {})
    assert (accepted.done, accepted.body) == (True, {"a": "b"})


@pytest.mark.parametrize("expression", ["a|b", "(a)|b", r"b|\Qa"])
def test_every_filter_of_members_must_match_the_whole_value(expression):
    body = Echo().members(status=expression, name=expression, tags={"role": expression, "zone": expression})
    for sent in (body["Status"], body["Name"], body["Tags"]["role"], body["Tags"]["zone"]):
        assert [value for value in ("a", "b", "ax", "xa", "bx", "xb") if Regex(sent).search(value)] == ["a", "b"]


@pytest.mark.parametrize("expression", ["a)|(b", "(a", "a)"])
def test_an_invalid_filter_stays_invalid(expression):
    with pytest.raises(RegexError):
        Regex(Echo().members(name=expression)["Name"])


def test_filters_are_sent_as_they_are_if_they_need_not_match_whole_values():
    filters = {"tags": {"role": "a|b"}, "whole_values": False}
    assert Echo().members(status="c", name="d", **filters) == {"Tags": {"role": "a|b"}, "Status": "c", "Name": "d"}
    assert Echo().query("load", **filters)["FilterTags"] == {"role": "a|b"}


def test_the_keys_that_serf_does_not_know_are_sent_only_on_request():
    members = {"Tags": {}, "Status": "", "Name": ""}
    assert (Echo().members(), Echo().members(unlisted=True)) == (members, members | {"Unlisted": True})
    assert Echo().members(missing=True) == members | {"Missing": True}
    join = {"Existing": ["seed"], "Replay": False}
    assert (Echo().join(["seed"]), Echo().join(["seed"], confirm=True)) == (join, join | {"Confirm": True})
    assert greetings(own_view=False, auth_key="") == [("handshake", {"Version": 1})]
    assert greetings(own_view=True, auth_key="sesame") == [
        ("handshake", {"Version": 1, "View": "gossipd"}),
        ("auth", {"AuthKey": "sesame"}),
    ]


def test_a_query_has_a_label_and_a_signature_only_if_it_asks_for_results_and_is_signed():
    plain = {
        "FilterNodes": None,
        "FilterTags": None,
        "RequestAck": True,
        "RelayFactor": 0,
        "Timeout": 0,
        "Name": "load",
        "Payload": None,
    }
    assert Echo().query("load", label="alice") == plain
    signed = Echo().query("load", results=True, label="alice", signature=b"signed")
    assert signed == plain | {"Results": True, "Label": "alice", "Signature": b"signed"}


def test_a_query_that_the_daemon_would_drop_without_a_reason_is_refused():
    payload = bytes(999_999)
    assert Echo().query("load", payload, results=True, signature=b"s", nodes=["a"] * 30_000)
    assert Echo().query("load", payload + b"12")  # without results, the daemon names its own limit
    with pytest.raises(ClientError, match="1000000 bytes: 1000001 bytes"):
        Echo().query("load", payload, results=True, signature=b"si")
    with pytest.raises(ClientError, match="at most 30000 members"):
        Echo().query("load", nodes=["a"] * 30_001)


def test_a_query_is_resumed_by_its_identity_for_the_members_that_it_waits_for():
    query = Outcome()
    query.take({"Type": "ack", "From": "a", "LTime": 7, "ID": 9})
    query.take({"Type": "ack", "From": "b", "Declined": True})
    assert Echo().resume_query(query, 1.5) == {
        "FilterNodes": ["a"],
        "RequestAck": True,
        "Timeout": 1_500_000_000,
        "Name": "",
        "Results": True,
        "LTime": 7,
        "ID": 9,
    }


def test_an_error_for_an_unknown_request_is_ignored():
    session = Session("test")
    _, reply = session.request("leave", None, has_body=False, records=None)
    session.feed(pack({"Seq": 0, "Error": "Unsupported command"}) + pack({"Seq": 1}))
    assert (reply.done, reply.error) == (True, "")


def test_a_body_that_is_not_a_map_is_an_error():
    session = Session("test")
    session.request("stats", None, has_body=True, records=None)
    with pytest.raises(ClientError, match="unexpected reply"):
        session.feed(pack({"Seq": 1, "Error": ""}) + pack([1]))


def test_a_rejected_stream_accepts_no_records():
    session = Session("test")
    session.request("stream", {}, has_body=False, records=Records())
    session.feed(pack({"Seq": 1, "Error": "Invalid event filter"}))
    with pytest.raises(ClientError, match="unexpected reply"):
        session.feed(pack({"Seq": 1, "Error": ""}))


def test_an_ignored_stream_drops_its_queued_records_and_all_later_ones():
    records = Records()
    records.take({"Name": "before"})
    records.ignore()
    records.take({"Name": "after"})
    assert list(records.waiting) == []


@pytest.mark.parametrize("parse", [lambda: int("x"), lambda: len(1), lambda: {}["Num"], lambda: "".get, lambda: [][0]])
def test_a_reply_of_any_wrong_shape_is_a_client_error(parse):
    with pytest.raises(ClientError, match="^test: unexpected reply"):
        Session("test").read(parse)


def test_only_the_last_record_of_a_query_ends_its_stream():
    session, records, header = Session("test"), Records(), pack({"Seq": 1})
    session.request("query", {}, has_body=False, records=records)
    sent = [{"Type": kind} for kind in ("ack", "response", "running", "result", "done")]
    session.feed(header + b"".join(header + pack(record) for record in sent))
    assert (records.seq, list(records.waiting)) == (1, sent)
    with pytest.raises(ClientError, match="unexpected reply"):
        session.feed(header)


def test_replies_and_records_reach_their_own_requests_in_any_order():
    session, streams = Session("test"), [Records() for _ in range(4)]
    replies = [session.request("query", {}, has_body=False, records=records)[1] for records in streams]
    session.feed(pack({"Seq": 3}) + pack({"Seq": 1}) + pack({"Seq": 4}) + pack({"Seq": 2, "Error": "busy"}))
    for seq, kind in ((3, "done"), (1, "ack"), (4, "response")):
        session.feed(pack({"Seq": seq}) + pack({"Type": kind}))
    assert [reply.error for reply in replies] == ["", "busy", "", ""]
    assert [[record["Type"] for record in records.waiting] for records in streams] == [
        ["ack"],
        [],
        ["done"],
        ["response"],
    ]


def test_an_empty_body_is_sent():
    data, _ = Session("test").request("stream", {}, has_body=False, records=None)
    assert data == pack({"Command": "stream", "Seq": 1}) + pack({})


@pytest.mark.parametrize("has_package", [False, True])
def test_long_replies_are_read_with_or_without_the_msgpack_package(monkeypatch, has_package):
    if not has_package:
        monkeypatch.setitem(sys.modules, "msgpack", None)
    session, body = Session("test"), {"Name": "\udcff" * 20_000, "Members": [None] * 9000, 1: b"\xff"}
    _, reply = session.request("stats", None, has_body=True, records=None)
    data = pack({"Seq": 1}) + pack(body)
    session.feed(data[:100])
    session.feed(data[100:])
    assert reply.body == body
