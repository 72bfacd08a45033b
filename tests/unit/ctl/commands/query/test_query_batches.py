"""`gossipctl query --batch`, and how queries treat matching members that are not alive."""

from __future__ import annotations

import json

import pytest

from gossipd.client.operations import targets
from gossipd.core.commands import QueryAnswer, QueryOutcome, ScriptResult, StartQuery
from tests.unit.daemon.rpc.fakes import a_member

WEB = {"role": "web"}


@pytest.fixture
def deploy(ctl, daemon, monkeypatch):
    """Return a function that queries the web servers: alpha succeeds, and delta has had `status` for `for_s`."""
    daemon.backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("alpha", result=ScriptResult(0, 0.1))]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], [], []), ""

    def run(status, for_s, *options, into=daemon.backend.member_list):
        delta = a_member("delta", 14, status, tags=WEB)
        into += [delta, a_member("other", 15, status, tags={"role": "db"})]
        monkeypatch.setattr(targets, "time", lambda: daemon.backend.wall(max(delta.since, delta.changed)) + for_s)
        code, out, err = ctl("query", "--json", "--tag", "role=web", *options, "deploy")
        return code, json.loads(out)["not_alive"], "--node=delta" in err

    return run


@pytest.mark.parametrize("status", ["failed", "left", "leaving"])
def test_members_that_are_not_alive_are_listed_without_batches_too(deploy, status):
    assert deploy(status, 1) == (0, ["delta"], False)


@pytest.mark.parametrize(
    ("status", "for_s", "code"),
    [("left", 899, 4), ("left", 901, 0)],
)
def test_with_batches_a_member_that_left_recently_counts_as_failed(deploy, status, for_s, code):
    assert deploy(status, for_s, "--batch=1") == (code, ["delta"], code == 4)


def test_with_batches_a_member_known_only_from_the_snapshot_counts_as_failed(deploy, daemon):
    assert deploy("left", 1, "--batch=1", into=daemon.backend.not_found) == (4, ["delta"], True)


def test_a_batch_that_cannot_be_sent_fails_the_run(ctl, daemon, deploy):
    submit = daemon.backend.submit

    def only_once(*arguments):
        submit(*arguments)
        daemon.backend.refuse = "query exceeds limit of 1024 bytes"

    daemon.backend.submit = only_once
    code, _, err = ctl("query", "--batch=1", "deploy")
    assert code == 4 and "exceeds limit" in err and "--node=beta --node=gamma" in err


def succeed_everywhere(daemon):
    """Make each batch succeed on its members, and return the list in which the batches are recorded."""
    batches = []
    submit = daemon.backend.submit

    def succeed(command, *arguments):
        names = list(command.nodes)
        batches.append(names)
        daemon.backend.parts = [QueryAnswer(name, ack=True) for name in names]
        daemon.backend.parts += [QueryAnswer(name, result=ScriptResult(0, 0.1)) for name in names]
        daemon.backend.results[StartQuery] = QueryOutcome(names, [], []), ""
        return submit(command, *arguments)

    daemon.backend.submit = succeed
    return batches


@pytest.mark.parametrize(
    ("batch", "sizes"),
    [
        ("2", [2, 2, 1]),
        ("50%", [3, 2]),
        ("100%", [5]),
        ("65536", [5]),
    ],
)
def test_the_size_of_a_batch_is_a_number_or_a_percentage(ctl, daemon, batch, sizes):
    daemon.backend.member_list[:] = [a_member(name, host) for host, name in enumerate("edcba")]
    batches = succeed_everywhere(daemon)
    assert ctl("query", f"--batch={batch}", "deploy")[::2] == (0, "")
    assert [len(names) for names in batches] == sizes
    assert [name for names in batches for name in names] == list("abcde")


@pytest.mark.parametrize("batch", ["0", "0%", "101%", "65537", "1.5", "%", "\u0662"])
def test_an_invalid_batch_size_sends_nothing(ctl, daemon, batch):
    assert ctl("query", f"--batch={batch}", "deploy")[0] == 2
    assert daemon.backend.commands == []


ACK = QueryAnswer("alpha", ack=True)


@pytest.mark.parametrize(
    ("parts", "reason"),
    [
        ([ACK, QueryAnswer("alpha", result=ScriptResult(1, 0.1))], "alpha failed"),
        ([ACK], "alpha did not report a result"),
        ([], "alpha did not acknowledge"),
    ],
)
def test_a_run_stops_after_an_unsuccessful_batch_and_says_why(ctl, daemon, parts, reason):
    daemon.backend.parts = parts
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"] if parts else [], [], []), ""
    code, _, err = ctl("query", "--batch=1", "deploy", "v2")
    resume = "gossipctl query --batch 1 --node=alpha --node=beta --node=gamma -- deploy v2"
    assert (code, len(daemon.backend.commands)) == (4, 1)
    assert err.endswith(f"gossipctl: stopped: {reason}. To resume: {resume}\n")


def test_a_missing_handler_stops_a_run_only_with_require_handler(ctl, daemon):
    daemon.backend.member_list[:] = [a_member("alpha", 1)]
    daemon.backend.parts = [QueryAnswer("alpha", ack=True, declined=True)]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], [], []), ""
    assert ctl("query", "--batch=1", "deploy")[::2] == (3, "gossipctl: no member has a handler for this query\n")
    code, _, err = ctl("query", "--batch=1", "--require-handler", "deploy")
    assert code == 4 and "stopped: alpha has no handler. To resume: " in err
