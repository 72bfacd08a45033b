"""Polling for the output of a running command."""

from __future__ import annotations

from collections import defaultdict
from contextlib import nullcontext
from types import SimpleNamespace

from gossipd.client.blocking import ConnectionLost
from gossipd.client.operations import follow
from gossipd.client.operations.query_sender import Request
from gossipd.model.commands.live_output import CANNOT_FOLLOW, Piece, decode_piece_request
from tests.support.processes import wait_until


def test_polls_keep_their_limits_and_outlast_failures_of_members_and_of_the_daemon(monkeypatch):
    monkeypatch.setattr(follow, "INTERVAL_S", 0.001)
    names = ["own", "flaky", *map(str, range(100))]
    errors = {"old": [CANNOT_FOLLOW], "flaky": ["refused", "refused"]}
    restarts = [ConnectionLost("gone")]
    calls, warnings, received = [], [], defaultdict(bytearray)

    def outputs(answers):
        wanted = {answer.node: decode_piece_request(bytes.fromhex(answer.reference)) for answer in answers}
        calls.append(wanted)
        if "own" in wanted and restarts:
            raise restarts.pop()
        return [
            (None, errors[name].pop()) if errors.get(name) else (Piece(at, b"abc"[at : at + 1]).encode(), "")
            for name, (_, at, *_) in wanted.items()
        ]

    client = SimpleNamespace(outputs=outputs, stats=lambda: {"agent": {"name": "own"}})
    query = SimpleNamespace(running=["old", *names])
    sender = SimpleNamespace(client=client, connect=lambda: nullcontext(client), query=query, request=Request("exec"))
    watcher = SimpleNamespace(
        wants_outputs=lambda: True,
        add_piece=lambda name, piece: received[name].extend(piece.data),
        cannot_follow=lambda nodes, reason: warnings.extend(nodes),
    )
    follower = follow.Follower(sender, watcher)
    follower.start()
    try:
        wait_until(lambda: received == dict.fromkeys(names, b"abc"), "all outputs have arrived")
    finally:
        follower.stop()
    assert sorted(warnings) == ["flaky", "old"]
    assert max(map(len, calls)) == follow.CALL_MEMBERS_MAX
    assert max(sum(request.size for request in call.values()) for call in calls) == follow.CALL_BYTES_MAX
    assert {len(call) for call in calls if "own" in call} == {1}


def test_the_interval_grows_only_in_a_large_cluster():
    assert [follow.interval_s(members) for members in (0, 500, 1000)] == [1, 1, 2]
