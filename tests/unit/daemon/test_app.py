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
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest
import trio
import trio.testing

from gossipd.client.trio import Client, ClientError
from gossipd.config.daemon_settings import (
    DiscoverySection,
    LeaveSection,
    NetworkSection,
    NodeSection,
    RpcSection,
    SnapshotSection,
)
from gossipd.config.handlers import parse_handler_spec
from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.config.source import ConfigSource
from gossipd.core.effects import NameLost
from gossipd.core.serf.snapshot.file_format import serialize
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import decode_tags
from gossipd.daemon import app
from gossipd.daemon.address.advertise import Advertised
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.lifecycle import EXIT_ENDED, Lifecycle
from gossipd.daemon.listening import ListeningSockets
from gossipd.daemon.net.sockets import bind_gossip
from gossipd.daemon.rpc import listeners as rpcsocket
from gossipd.daemon.state.store import StateStore
from gossipd.daemon.system.systemd import SocketStore
from gossipd.errors import GossipdError
from gossipd.model.health.history import FORGOTTEN
from tests.support.virtual import in_real_time, in_virtual_time, until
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


@pytest.mark.parametrize(("mdns_name", "kept"), [("shop", {".jobs", ".sources"}), ("lab", {".sources"})])
@in_real_time
async def test_a_move_to_another_mdns_cluster_discards_what_the_node_knew_of_the_former_one(
    tmp_path, monkeypatch, mdns_name, kept
):
    async def serve(*arguments):
        pass

    monkeypatch.setattr(app, "serve", serve)
    (tmp_path / "s").write_bytes(serialize(RestoredState(node="ann", mdns_names=("shop",)), 0.0, has_left=False))
    for suffix in (".jobs", ".sources"):
        (tmp_path / f"s{suffix}").touch()
    config = a_config(tmp_path, snapshot=SnapshotSection(path=str(tmp_path / "s")))
    config = replace(config, discovery=DiscoverySection(cluster=mdns_name))
    await app.run(config, NoLog(), Outcome(lambda: config))
    assert {path.suffix for path in tmp_path.glob("s.*")} == kept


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
        port = next(member.port for member in await first.members() if member.name == "bea")
        await second.leave()
        await first.forget("bea")
        await first.leave()
    assert outcome.code == EXIT_ENDED
    assert "member-join name=bea" in caplog.text and "member-leave name=bea" in caplog.text
    assert f"member-reap name=bea address=127.0.0.1:{port} why={FORGOTTEN!r}" in caplog.text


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
    udp, tcp = bind_gossip(("127.0.0.1", 0))  # the port must be free for both protocols
    address = udp.address
    udp.close()
    tcp.close()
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


@pytest.mark.parametrize(
    ("leave_s", "notice", "waited_s"),
    [(None, ("stopping", 0.0), 0), (2, ("leaving the cluster", 5), 2), (9, ("leaving the cluster", 5), 5)],
)
@in_virtual_time
async def test_the_shutdown_waits_for_a_leave_as_long_as_it_has_told_systemd(caplog, leave_s, notice, waited_s):
    life, notices = Lifecycle(), []

    async def leave() -> None:
        await trio.sleep(leave_s or 0)
        life.may_stop.set()

    if leave_s is None:
        life.stop()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave)
        await app.wait_for_leave(life, SimpleNamespace(stopping=lambda *words: notices.append(words)), 5)
        assert (notices, trio.current_time(), life.may_stop.is_set()) == ([notice], waited_s, True)
    assert ("leaving took longer" in caplog.text) == (leave_s == 9)


def configured(**sections: Any) -> Config:
    return load([], ConfigSource({"node": {"name": "ann"}, **sections}))


def test_the_snapshot_is_in_the_state_directory_unless_the_settings_name_a_path(tmp_path, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    assert app.snapshot_path(configured()) == str(tmp_path / app.FILE_NAME)
    assert app.snapshot_path(configured(snapshot={"path": "/srv/members"})) == "/srv/members"


ANY = ("0.0.0.0", 7950)
BEST, FORMER = Advertised(("10.0.0.1", 7950), "best"), Advertised(("10.0.0.2", 7950), "former")
SNAPSHOT = RestoredState({"ann": "10.0.0.2:7950", "bea": "10.0.0.3:7946"})


@pytest.mark.parametrize(
    ("restored", "best", "resumed", "chosen"),
    [
        (None, BEST, FORMER, ("", BEST)),
        (RestoredState({"bea": "10.0.0.3:7946"}), BEST, FORMER, ("", BEST)),
        (SNAPSHOT, BEST, FORMER, ("10.0.0.2", FORMER)),
        (SNAPSHOT, None, FORMER, ("10.0.0.2", FORMER)),
        (SNAPSHOT, BEST, None, ("10.0.0.2", BEST)),
        (SNAPSHOT, Advertised(("10.0.0.2", 7951), "another port"), FORMER, ("10.0.0.2", FORMER)),
        (SNAPSHOT, FORMER, replace(FORMER, origin="resumed"), ("10.0.0.2", FORMER)),
    ],
)
def test_the_address_in_the_snapshot_is_preferred_while_it_leads_to_the_members(
    monkeypatch, restored, best, resumed, chosen
):
    routes = {("10.0.0.2", ("10.0.0.3", 7946)): resumed}
    monkeypatch.setattr(app, "advertised_address", lambda config, bound: best)
    monkeypatch.setattr(app, "resumed_address", lambda config, bound, host, members: routes[host, *members])
    assert app.choose_address(configured(), ANY, restored) == chosen


def a_node(config: Config, bound=ANY, advertised=BEST, restored=None):
    return app.make_node(config, bound, advertised, restored, StateStore(config, False), app.Sources(config, "", 0.0))


@pytest.mark.parametrize(
    ("advertised", "restored", "host"),
    [
        (BEST, SNAPSHOT, "10.0.0.1"),
        (None, SNAPSHOT, "10.0.0.2"),
        (None, RestoredState(), "127.0.0.1"),
        (None, None, "127.0.0.1"),
    ],
)
def test_a_node_without_an_address_starts_with_that_of_its_snapshot_or_a_placeholder(advertised, restored, host):
    node = a_node(configured(), ANY, advertised, restored)
    node.start(0.0)
    assert node.address == (host, 7950)


@pytest.mark.parametrize(
    ("bound", "network", "size"), [(ANY, {}, 16), (("10.0.0.1", 7951), {}, 4), (ANY, {"advertise": "10.0.0.1"}, 4)]
)
def test_only_a_detected_address_is_sent_in_its_long_form(bound, network, size):
    swim = a_node(configured(network=network), bound).config.swim
    assert (len(swim.addr), swim.port, swim.bind_port) == (size, 7950, bound[1])


@pytest.mark.parametrize(
    ("invited", "network", "cluster"), [(True, {}, "shop"), (False, {}, ""), (True, {"cluster": "lab"}, "lab")]
)
def test_the_cluster_name_from_an_invitation_survives_a_restart_unless_one_is_configured(invited, network, cluster):
    restored = RestoredState(cluster="shop", invited=invited)
    assert a_node(configured(network=network), restored=restored).config.swim.cluster == cluster


def test_a_node_on_a_wildcard_listens_at_its_port_on_every_local_address(monkeypatch):
    checks = []
    monkeypatch.setattr(app.Node, "set_listening_check", lambda node, check: checks.append(check))
    monkeypatch.setattr(app, "is_local_ip", "10.0.0.7".__eq__)
    for bound in (BEST.address, ANY):
        a_node(configured(), bound, Advertised(("10.0.0.1", 7951), "forwarded"))
    (listens_at,) = checks
    assert [*map(listens_at, [("10.0.0.7", 7950), ("10.0.0.7", 7951), ("10.0.0.8", 7950)])] == [True, False, False]


@in_real_time
async def test_a_daemon_shares_and_logs_its_troubles_and_leaves_a_snapshot(tmp_path, monkeypatch, caplog):
    shared = []
    monkeypatch.setattr(app.Node, "share_troubles", lambda node, troubles: shared.append(troubles))
    monkeypatch.setattr("gossipd.daemon.health.health.POLL_INTERVAL_S", 0.002)
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    config = a_config(tmp_path)
    async with running(config) as outcome:
        await until(lambda: hasattr(outcome, "daemon"))
        os.unlink(config.rpc.socket)
        assert [trouble.cause for trouble in shared[0]()] == ["subsystem"]
        await until(lambda: "was removed or replaced" in caplog.text)
        outcome.daemon.engine.life.stop(3)
    assert outcome.code == 3 and "alive: ann 127.0.0.1:" in (tmp_path / app.FILE_NAME).read_text()


@in_real_time
async def test_a_daemon_feeds_the_watchdog_and_does_not_count_itself_as_joined(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "600000000")
    monkeypatch.delenv("WATCHDOG_PID", raising=False)
    config = a_config(tmp_path)
    with trio.socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        await manager.bind(str(tmp_path / "notify"))
        async with running(config) as outcome, Client(config.rpc.socket) as client:
            while await manager.recv(1000) != b"WATCHDOG=1":
                pass
            with pytest.raises(ClientError, match="this node itself"):
                await client.join([f"127.0.0.1:{outcome.daemon.engine.node.address[1]}"])
            outcome.daemon.engine.stop()


def test_a_node_starts_with_its_tags_and_those_of_its_services():
    config = replace(configured(node={"name": "ann", "tags": {"role": "db"}}), services=(Service("web", 80),))
    node = a_node(config)
    node.start(0.0)
    assert decode_tags(node.member("ann").meta) == {"role": "db", **config.managed_tags()}


@in_real_time
async def test_a_daemon_starts_without_an_address_and_with_its_policy_for_name_conflicts(tmp_path, monkeypatch):
    async def serve(config, frontend, engine, address, resources, root):
        assert not engine.has_address.is_set()
        engine.run_in_core(lambda now, out: out.append(NameLost("another node has it")))

    monkeypatch.setattr(app, "advertised_address", lambda config, bound: None)
    monkeypatch.setattr(app, "serve", serve)
    for policy, status in (("stay", 0), ("exit", 3)):
        config = replace(a_config(tmp_path), node=NodeSection(name="ann", on_name_conflict=policy))
        assert await app.run(config, NoLog(), Frontend(Config)) == status
