"""gossipctl query: members that match and are not alive."""

from __future__ import annotations

import json

import pytest

from gossipd.core.commands import QueryAnswer, QueryOutcome, ScriptResult, StartQuery
from gossipd.ctl.commands.query import summary as fates
from tests.unit.daemon.rpc.fakes import a_member

WEB = {"role": "web"}


@pytest.fixture
def deploy(ctl, daemon, monkeypatch):
    """Of the web servers, alpha succeeds, and delta has had this status for so long."""
    daemon.backend.parts = [QueryAnswer("alpha", ack=True), QueryAnswer("alpha", result=ScriptResult(0, 0.1))]
    daemon.backend.results[StartQuery] = QueryOutcome(["alpha"], [], []), ""

    def run(status, for_s, *options, into=daemon.backend.member_list):
        delta = a_member("delta", 14, status, tags=WEB)
        into += [delta, a_member("other", 15, status, tags={"role": "db"})]
        monkeypatch.setattr(fates, "time", lambda: daemon.backend.wall(max(delta.since, delta.changed)) + for_s)
        code, out, err = ctl("query", "--json", "--tag", "role=web", *options, "deploy")
        return code, json.loads(out)["not_alive"], "--node=delta" in err

    return run


@pytest.mark.parametrize("status", ["failed", "left", "leaving"])
def test_they_are_named_without_batches_too(deploy, status):
    assert deploy(status, 1) == (0, ["delta"], False)


@pytest.mark.parametrize(
    ("status", "for_s", "code"),
    [("left", 1, 4), ("left", 899, 4), ("left", 901, 0), ("leaving", 1, 4), ("failed", 9999, 4)],
)
def test_with_batches_one_that_left_lately_counts_like_a_failed_one(deploy, status, for_s, code):
    assert deploy(status, for_s, "--batch=1") == (code, ["delta"], code == 4)


def test_so_does_one_that_the_daemon_knew_before_its_restart(deploy, daemon):
    assert deploy("left", 1, "--batch=1", into=daemon.backend.not_found) == (4, ["delta"], True)


def test_a_batch_that_cannot_be_sent_is_no_success(ctl, daemon, deploy):
    submit = daemon.backend.submit

    def only_once(*arguments):
        submit(*arguments)
        daemon.backend.refuse = "query exceeds limit of 1024 bytes"

    daemon.backend.submit = only_once
    code, _, err = ctl("query", "--batch=1", "deploy")
    assert code == 4 and "exceeds limit" in err and "--node=beta --node=gamma" in err
