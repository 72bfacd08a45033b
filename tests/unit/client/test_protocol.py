"""The requests and replies of both clients, without a connection."""

from __future__ import annotations

import pytest

from gossipd.client.calls import Calls
from gossipd.client.msgpack import pack
from gossipd.client.session import Session
from gossipd.re2.machine import Regex
from gossipd.re2.parser import RegexError


class Echo(Calls):
    """A client whose calls return the body of their request."""

    def _ask(self, command, body, read):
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
