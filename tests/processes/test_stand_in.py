"""What the stand-in clusters of the benchmarks reply on a stream, and what a real daemon makes of them."""

from __future__ import annotations

import os
import socket
from base64 import b64encode
from collections.abc import Callable
from functools import partial

import pytest

from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Ack, Message, Ping, PushPull
from gossipd.core.wire.packet import Envelope
from gossipd.core.wire.secure import Keyring
from gossipd.core.wire.stream import StreamDecoder, encode_push_pull, encode_user, seal_stream
from tests.bench import jobs
from tests.bench.script_stand_in import Behavior, ScriptStandIn
from tests.bench.stand_in import StandIn
from tests.support.crowd import address
from tests.support.processes import WAIT_S, Lab

KEY = bytes(32)
EACH_KIND = pytest.mark.parametrize(
    "kind", [StandIn, partial(ScriptStandIn, behavior=Behavior())], ids=["plain", "scripts"]
)


def reply_to(request: bytes, cluster: StandIn) -> Message | None:
    envelope = Envelope(Keyring([KEY]), b"", False, os.urandom)
    decoder = StreamDecoder(envelope, dialled=True)
    with socket.create_connection(address(cluster.entries[1]), WAIT_S) as connection, connection.makefile("rb") as file:
        connection.sendall(seal_stream(envelope, request, dialled=True))
        decoder.feed(file.read())
    while decoder.advance():
        pass
    return decoder.message


@EACH_KIND
def test_a_ping_gets_its_ack_and_only_a_push_pull_gets_the_member_list(kind: Callable[[int, bytes], StandIn]) -> None:
    cluster = kind(3, KEY)
    with cluster.running():
        assert reply_to(encode(Ping(7, cluster.entries[1].name)), cluster) == Ack(7)
        assert reply_to(encode_user(b"other"), cluster) is None
        reply = reply_to(encode_push_pull(False, [], b""), cluster)
    assert isinstance(reply, PushPull) and reply.entries == cluster.entries


@pytest.mark.slow
@EACH_KIND
def test_the_paths_to_the_members_pass_the_tests_of_status(kind: Callable[[int, bytes], StandIn]) -> None:
    cluster = kind(20, KEY)
    with cluster.running(), Lab() as lab:
        daemon = lab.gossipd("real", key=b64encode(KEY).decode())
        daemon.start([cluster.seed])
        status, output, _ = daemon.ctl("status", "--wait", "30s", "--members", "21")
    assert status == 0, output


@pytest.mark.soak
def test_the_benchmark_of_jobs_and_checks_fills_every_cell(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SETTLE_S", "NEWS_S", "IDLE_S"):
        monkeypatch.setattr(jobs, name, 0.1)
    cells = jobs.measure(jobs.Case("all fail", 20, jobs=2, own_checks=1, jobs_fail=True, failing_checks=1), runs=1)
    assert all(cells.values()), cells
