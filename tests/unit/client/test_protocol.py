"""The requests and replies of both clients, without a connection."""

from __future__ import annotations

import pytest

from gossipd.client.calls import Calls, ClientError, greetings
from gossipd.client.msgpack import pack
from gossipd.client.records import Outcome
from gossipd.client.session import Records, Session
from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError


class Echo(Calls):
    """A client whose calls return the body of their request."""

    def _ask(self, command, body, read):
        return body

    def _start_query(self, body, timeout_s):
        return body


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
    body = Echo().members(status=expression, name=expression, tags={"role": expression})
    for sent in (body["Status"], body["Name"], body["Tags"]["role"]):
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
