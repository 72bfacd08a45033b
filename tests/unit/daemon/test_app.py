"""The whole daemon in this process, on loopback."""

from __future__ import annotations

import logging
import os
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgpack
import pytest
import trio
import trio.testing

from gossipd.client.trio import Client
from gossipd.config.handlers import parse_handler_spec
from gossipd.config.schema import (
    Config,
    LeaveSection,
    NetworkSection,
    NodeSection,
    RpcSection,
)
from gossipd.daemon import app
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.lifecycle import EXIT_ENDED
from gossipd.daemon.listening import ListeningSockets
from gossipd.daemon.net.sockets import bind_gossip
from gossipd.daemon.rpc import listeners as rpcsocket
from gossipd.daemon.system.systemd import SocketStore
from gossipd.errors import GossipdError
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.rpc.fakes import NoLog
from tests.unit.daemon.rpc.test_server import Caller

FAST = {"serf.leave_propagate_delay_s": 0.01}


def a_config(tmp_path: Path, name: str = "ann", **sections: Any) -> Config:
    return Config(
        node=NodeSection(name=name),
        network=NetworkSection(bind="127.0.0.1:0", profile="local"),
        rpc=RpcSection(socket=str(tmp_path / f"{name}.sock")),
        core=FAST,
        **sections,
    )


class Outcome(Frontend):
    """Records the started daemon and its exit status."""

    code = -1

    def on_started(self, daemon):
        self.daemon = daemon
        super().on_started(daemon)


@asynccontextmanager
async def running(config: Config) -> AsyncIterator[Outcome]:
    outcome = Outcome(lambda: config)

    async def run() -> None:
        outcome.code = await app.run(config, NoLog(), outcome)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        while not os.path.exists(config.rpc.socket):
            await trio.sleep(0.001)
        yield outcome


@in_real_time
async def test_handlers_receive_coalesced_events_when_the_daemon_stops(tmp_path):
    out = tmp_path / "out"
    handler = parse_handler_spec(f"user=cat >>{out}; echo >>{out}")
    config = replace(
        a_config(tmp_path, handlers=tuple(handler)), core={"serf.user_period_s": 60.0, "serf.user_quiescent_s": 60.0}
    )
    async with running(config):
        async with Client(config.rpc.socket) as client:
            for payload in (b"first", b"held"):
                await client.send_event("deploy", payload)
        os.kill(os.getpid(), signal.SIGTERM)
    assert out.read_text().split() == ["first", "held"]


@in_real_time
async def test_a_leave_that_takes_too_long_is_cut_off(tmp_path, caplog):
    config = a_config(tmp_path, leave=LeaveSection(timeout_s=0.01))
    config = replace(config, core={"serf.leave_propagate_delay_s": 60.0})
    async with running(config) as outcome:
        os.kill(os.getpid(), signal.SIGINT)
    assert outcome.code == EXIT_ENDED and "leaving took longer" in caplog.text


@in_real_time
async def test_a_join_is_refused_while_handlers_delay_the_shutdown_and_the_shutdown_is_unaffected(tmp_path):
    go, done = tmp_path / "go", tmp_path / "done"
    script = f"until test -e {go}; do sleep 0.02; done; touch {done}"
    async with running(a_config(tmp_path, handlers=tuple(parse_handler_spec(f"user={script}")))) as outcome:
        caller = await Caller(await trio.open_unix_socket(str(tmp_path / "ann.sock"))).hello()
        await caller.ask("event", {"Name": "deploy", "Payload": b"", "Coalesce": False})
        os.kill(os.getpid(), signal.SIGINT)
        await until(lambda: outcome.daemon.engine.life.may_stop.is_set())  # Only handlers and clients remain.
        answer = await caller.ask("join", {"Existing": ["127.0.0.1:1"], "Replay": False})
        go.touch()
    assert answer["Error"] == "Serf can't Join after Leave or Shutdown"
    assert outcome.code == EXIT_ENDED and done.exists()


@in_real_time
async def test_a_leaving_daemon_accepts_no_new_clients(tmp_path, caplog):
    config = replace(a_config(tmp_path), core={"serf.leave_propagate_delay_s": 60.0})
    with caplog.at_level(logging.INFO, "gossipd"):
        async with running(config) as outcome:
            os.kill(os.getpid(), signal.SIGINT)
            while "leaving the cluster" not in caplog.text:
                await trio.sleep(0.001)
            await trio.testing.wait_all_tasks_blocked()
            late = await trio.open_unix_socket(config.rpc.socket)
            await late.send_all(msgpack.packb({"Command": "members", "Seq": 1}))
            await trio.testing.wait_all_tasks_blocked()
            os.kill(os.getpid(), signal.SIGTERM)
            with pytest.raises(trio.BrokenResourceError):  # reset, because it was never accepted
                await late.receive_some(100)
    assert outcome.code == EXIT_ENDED


@in_real_time
async def test_two_daemons_join_by_rpc_and_log_what_they_see(tmp_path, caplog):
    caplog.set_level(logging.INFO, "gossipd")
    ann, bea = a_config(tmp_path), a_config(tmp_path, "bea")
    async with running(ann) as outcome, running(bea), Client(ann.rpc.socket) as first, Client(bea.rpc.socket) as second:
        (member,) = await first.members()
        assert await second.join([f"127.0.0.1:{member.port}"]) == 1
        for client in (first, second):
            assert {member.name for member in await client.members()} == {"ann", "bea"}
        await second.leave()
        await first.leave()
    assert outcome.code == EXIT_ENDED
    assert "member-join name=bea" in caplog.text and "member-leave name=bea" in caplog.text


@in_real_time
async def test_systemd_is_notified_of_readiness_when_the_sockets_work(tmp_path, monkeypatch):
    manager = trio.socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    await manager.bind(str(tmp_path / "notify"))
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    config = a_config(tmp_path)
    async with running(config):
        while (message := (await manager.recv(1000)).decode()).startswith("FDSTORE"):
            pass
        assert message.startswith("READY=1\n")
        assert (await manager.recv(1000)).decode() == "STATUS=alone, no encryption key"
        os.kill(os.getpid(), signal.SIGTERM)
    assert (await manager.recv(1000)).decode().startswith("STOPPING=1\n")
    manager.close()


@in_real_time
async def test_a_start_that_fails_halfway_leaves_nothing_bound(tmp_path):
    (tmp_path / "file").write_text("")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", 0))
        address = free.getsockname()
    config = replace(
        a_config(tmp_path),
        network=NetworkSection(bind=f"127.0.0.1:{address[1]}"),
        rpc=RpcSection(socket=str(tmp_path / "file" / "s")),
    )
    with pytest.raises(GossipdError, match="cannot create the directory") as held:
        ListeningSockets(config, SocketStore(), rpc_needs_key=True)
    for one in bind_gossip(address):
        one.close()
    assert held.value.__traceback__ is not None  # the traceback keeps garbage collection from closing the sockets


@in_real_time
async def test_a_users_second_daemon_can_run_with_tcp_rpc_only(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(rpcsocket, "SYSTEM_SOCKET", "/nonexistent/rpc.sock")
    alone = replace(a_config(tmp_path), rpc=RpcSection())
    first = ListeningSockets(alone, SocketStore(), rpc_needs_key=True)
    with pytest.raises(GossipdError, match="another daemon is listening"):
        ListeningSockets(alone, SocketStore(), rpc_needs_key=True)
    second = ListeningSockets(replace(alone, rpc=RpcSection(tcp="127.0.0.1:0")), SocketStore(), rpc_needs_key=True)
    assert "clients must use TCP" in caplog.text and len(second.rpc) == 1
    with pytest.raises(GossipdError, match="another daemon is listening"):
        ListeningSockets(
            replace(alone, rpc=RpcSection(tcp="127.0.0.1:0", socket=first.rpc[0].path)),
            SocketStore(),
            rpc_needs_key=True,
        )
    first.close()
    second.close()
