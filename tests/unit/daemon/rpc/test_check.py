"""The RPC command `check`."""

from __future__ import annotations

from gossipd.core.commands import CheckPaths, PathResult, PathTest
from gossipd.daemon.rpc.commands import CHECK_NAMES_MAX
from tests.unit.daemon.rpc.fakes import Client, FakeBackend

CHECK = {"Command": "check", "Seq": 1}


def test_the_reply_has_the_results_and_the_health_after_the_tests():
    client = Client(FakeBackend(slow=True))
    assert client.ask(CHECK, {"Names": ["gamma", "beta", "gamma"]}) == []
    assert client.backend.commands == [CheckPaths(("gamma", "beta"))]
    client.backend.troubles = [{"Cause": "tcp"}]
    tests = PathTest("tcp", False, "refused"), PathTest("udp", True, "ack")
    client.backend.finish([PathResult("beta", ("::1", 7946), tests, True, "::2")])
    header, body = client.read()
    assert (header["Error"], body["Troubles"]) == ("", [{"Cause": "tcp"}])
    assert body["Paths"] == [
        {
            "Address": "[::1]:7946",
            "ListsThisNode": True,
            "Name": "beta",
            "SeenFrom": "::2",
            "Tests": [
                {"Inconclusive": False, "Observed": "refused", "Passed": False, "Test": "tcp"},
                {"Inconclusive": False, "Observed": "ack", "Passed": True, "Test": "udp"},
            ],
        }
    ]


def test_without_names_the_node_chooses_the_members():
    client = Client()
    assert client.ask(CHECK, {})[1]["Paths"] == []
    assert client.backend.commands == [CheckPaths()]


def test_the_number_of_names_is_limited():
    client = Client()
    names = [f"web{number}" for number in range(CHECK_NAMES_MAX + 1)]
    error = f"at most {CHECK_NAMES_MAX} members can be checked at once"
    assert client.ask(CHECK, {"Names": names}) == [{"Error": error, "Seq": 1}, {}]
    assert client.ask(CHECK, {"Names": names[1:]})[0]["Error"] == ""
    assert client.backend.commands == [CheckPaths(tuple(names[1:]))]


def test_a_rejected_check_has_an_empty_body():
    client = Client()
    client.backend.refuse = "no member is named delta"
    assert client.ask(CHECK, {"Names": ["delta"]}) == [{"Error": "no member is named delta", "Seq": 1}, {}]
