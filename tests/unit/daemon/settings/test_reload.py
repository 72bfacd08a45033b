"""Reloads of a complete daemon that runs in this process on loopback. Each test checks the effect of a setting."""

from __future__ import annotations

import errno
import logging
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from gossipd.client.trio import Client, ClientError, ConnectionLost
from gossipd.config.schema import NEEDS_RESTART, SETTINGS
from gossipd.config.source import ConfigSource
from gossipd.core.effects import NameLost
from gossipd.daemon import app
from gossipd.daemon.frontend import Frontend
from gossipd.daemon.rpc import server
from gossipd.daemon.rpc.backend import Backend
from gossipd.daemon.rpc_permissions import PeerCredentials
from gossipd.daemon.settings.warnings import read_settings
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.rpc.fakes import NoLog

ANN = 1001
KEY = "AAECAwQFBgcICQoLDA0ODw=="


class Daemon(Frontend):
    """A daemon that reads its settings from one file."""

    def __init__(self, directory: Path, name: str = "ann") -> None:
        self.file, self.socket = directory / f"{name}.toml", directory / f"{name}.sock"
        self._base = (
            f'node.name = "{name}"\nnetwork.bind = "127.0.0.1:0"\nnetwork.profile = "local"\n'
            f'rpc.socket = "{self.socket}"\nserf.leave_propagate_delay = "10ms"\n'
        )
        super().__init__(partial(read_settings, [str(self.file)], ConfigSource({})))
        self.running: Backend
        self.code = -1

    def write(self, text: str) -> None:
        self.file.write_text(self._base + text)

    def on_started(self, daemon: Backend) -> None:
        self.running = daemon
        super().on_started(daemon)

    def client(self) -> Client:
        return Client(str(self.socket))

    async def reload(self, text: str) -> Any:
        self.write(text)
        async with self.client() as client:
            return await client.reload()

    async def run(self) -> None:
        assert self.read is not None
        self.code = await app.run(self.read(), NoLog(), frontend=self)


@asynccontextmanager
async def running(directory: Path, text: str = "", name: str = "ann") -> AsyncIterator[Daemon]:
    daemon = Daemon(directory, name)
    daemon.write(text)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(daemon.run)
        await until(daemon.socket.exists)
        yield daemon
        nursery.cancel_scope.cancel()


def changed(limit: int) -> dict[str, str]:
    """Return settings with valid values that differ from the defaults."""
    found = {}
    for section in ("swim", "serf", "snapshot", "leave"):
        for key, about in SETTINGS[section].items():
            if isinstance(about.default, bool):
                found[f"{section}.{key}"] = str(not about.default).lower()
            elif isinstance(about.default, int) and about.default > 1:
                found[f"{section}.{key}"] = str(about.default + 1)
            elif isinstance(about.default, float) and about.default > 1:
                found[f"{section}.{key}"] = str(about.default + 1)
    assert len(found) >= limit
    return dict(list(found.items())[:limit])


@in_real_time
async def test_one_error_among_40_changes_is_reported_and_nothing_changes(tmp_path):
    lines = [f"{name} = {value}" for name, value in changed(38).items()]
    lines += ['node.tags = { role = "web" }', 'handler = [{ run = "true" }]']
    async with running(tmp_path) as daemon, daemon.client() as client:
        before = await client.stats()
        with pytest.raises(ClientError) as refused:
            await daemon.reload("\n".join([*lines[:20], "swim.gossip_nodse = 4", *lines[20:]]))
        assert str(refused.value) == (
            f"{daemon.file}:26: swim.gossip_nodse: unknown setting; did you mean gossip_nodes?"
        )
        now = await client.stats()
        assert (now["tags"], now["event_handlers"]) == (before["tags"], before["event_handlers"]) == ({}, {})
        assert len(await client.settings()) == 5
        found = await daemon.reload("\n".join(lines))
        assert sorted([*found.applied, *found.needs_restart]) == sorted(line.partition(" =")[0] for line in lines)
        assert (await client.stats())["tags"] == {"role": "web"}
        assert (await daemon.reload("\n".join(lines))).applied == []


@in_real_time
async def test_settings_that_need_a_restart_are_listed_until_they_are_reverted(tmp_path):
    async with running(tmp_path) as daemon, daemon.client() as client:
        found = await daemon.reload('network.cluster = "shop"\nlog.level = "debug"\nrpc.auth_key = "deep"\n')
        assert (found.applied, found.needs_restart) == (["rpc.auth_key", "log.level"], ["network.cluster"])
        rows = {one.name: (one.value, one.source, one.needs_restart) for one in await client.settings()}
        assert [name for name, row in rows.items() if row[2]] == ["network.cluster"]
        assert rows["network.cluster"] == ('"shop"', f"{daemon.file}:6", True)
        assert rows["rpc.auth_key"] == ("(secret)", f"{daemon.file}:8", False)
        assert "cluster" not in (await client.stats())["serf"]
        found = await daemon.reload('log.level = "info"\n')
        assert (found.applied, found.needs_restart) == (["rpc.auth_key", "log.level"], [])


@in_real_time
async def test_a_cluster_name_from_an_invitation_survives_a_reload(tmp_path):
    async with running(tmp_path) as daemon, daemon.client() as client:
        daemon.running.engine.node.config.swim.cluster = "shop"
        assert (await daemon.reload('swim.probe_interval = "2s"')).applied == ["swim.probe_interval"]
        assert (await client.stats())["serf"]["cluster"] == "shop"


@in_real_time
async def test_a_new_handler_runs_on_the_next_event_and_a_removed_one_does_not(tmp_path):
    out = tmp_path / "out"
    handler = f'handler = [{{ on = ["user"], run = "echo old >>{out}" }}]'
    async with running(tmp_path, handler) as daemon:
        assert (await daemon.reload(handler.replace("old", "new"))).applied == ["handler"]
        async with daemon.client() as client:
            await client.send_event("x")
        await until(out.exists)
        await until(out.read_text)
        assert out.read_text() == "new\n"


@in_real_time
async def test_a_timeout_that_equals_the_default_is_applied_because_it_allows_long_runs(tmp_path):
    async with running(tmp_path, 'handler = [{ run = "true" }]') as daemon:
        assert (await daemon.reload('handler = [{ run = "true", timeout = "12h" }]')).applied == ["handler"]


@in_real_time
async def test_seeds_are_joined_as_soon_as_they_are_in_the_settings(tmp_path):
    async with running(tmp_path) as ann, running(tmp_path, name="bea") as bea, ann.client() as client:
        port = (await client.members())[0].port
        assert (await bea.reload(f'join.seeds = ["127.0.0.1:{port}"]')).applied == ["join.seeds"]
        while len(await client.members()) < 2:
            await trio.sleep(0.01)
        async with bea.client() as asking:
            assert list((await asking.stats())["seeds"]) == [f"127.0.0.1:{port}"]
            await bea.reload("")
            assert "seeds" not in await asking.stats()


@in_real_time
async def test_discovery_starts_and_stops_with_its_setting(tmp_path):
    async with running(tmp_path) as daemon, daemon.client() as client:
        for cluster in ("one", "two", ""):
            await daemon.reload(f'discovery.cluster = "{cluster}"')
            while (found := await client.discovered()).cluster != cluster or bool(found.links) != bool(cluster):
                await trio.sleep(0.01)


@in_real_time
async def test_a_new_limit_applies_to_the_next_request(tmp_path):
    async with running(tmp_path) as daemon, daemon.client() as client:
        with pytest.raises(ClientError, match="exceeds"):
            await client.send_event("x", bytes(600))
        assert (await daemon.reload("serf.user_event_size_limit = 700")).applied == ["serf.user_event_size_limit"]
        await client.send_event("x", bytes(600))


@in_real_time
async def test_signals_follow_the_reloaded_settings_and_sighup_reloads(tmp_path, caplog):
    with caplog.at_level(logging.INFO, "gossipd"):
        async with running(tmp_path) as daemon:
            daemon.write("leave.on_terminate = true\nlog.format = 'json'")
            os.kill(os.getpid(), signal.SIGHUP)
            await until(
                lambda: "settings reloaded, applied: leave.on_terminate; needs a restart: log.format" in caplog.text
            )
            daemon.write("leave.on_terminat = false")
            os.kill(os.getpid(), signal.SIGHUP)
            await until(lambda: f"settings not reloaded: {daemon.file}:6: " in caplog.text)
            os.kill(os.getpid(), signal.SIGTERM)
            await until(lambda: daemon.code == 0)
    assert "SIGTERM: leaving the cluster" in caplog.text


@in_real_time
async def test_a_lost_name_conflict_follows_the_reloaded_settings(tmp_path):
    async with running(tmp_path, 'node.on_name_conflict = "stay"') as daemon:
        for setting, ends in (("stay", False), ("exit", True)):
            await daemon.reload(f'node.on_name_conflict = "{setting}"')
            daemon.running.engine.run_in_core(lambda now, out: out.append(NameLost("another one has it")))
            assert daemon.running.engine.life.end_requested.is_set() is ends


@in_real_time
async def test_users_who_lose_a_right_are_disconnected_and_others_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "peer_credentials", lambda sock: PeerCredentials(1, ANN, frozenset()))
    async with running(tmp_path, f'rpc.event = ["{ANN}"]') as daemon, daemon.client() as client:
        await client.send_event("x")
        reloader = daemon.running.reloader
        daemon.write(f'rpc.event = ["{ANN}", "1002"]')
        assert (await reloader.reload()).applied == ["rpc.event"]
        await client.send_event("x")
        daemon.write(f'rpc.read = ["{ANN}"]')
        assert (await reloader.reload()).applied == ["rpc.read", "rpc.event"]
        with pytest.raises(ConnectionLost):
            await client.members()
        async with daemon.client() as again:
            assert len(await again.members()) == 1
            with pytest.raises(ClientError, match="Permission denied"):
                await again.send_event("x")
        daemon.write("")
        await reloader.reload()
        assert daemon.socket.stat().st_mode & 0o777 == 0o600


@in_real_time
async def test_tags_and_keys_follow_the_settings_and_changes_by_clients_are_kept(tmp_path, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    old, new = KEY, "EBESExQVFhcYGRobHB0eHw=="
    async with running(tmp_path, 'node.tags = { a = "1", b = "1", c = "1" }') as daemon, daemon.client() as client:
        await client.change_tags({"b": "client", "d": "client"})
        stats = await client.stats()
        assert (stats["serf"]["encrypted"], stats["gossipd"]["keeps_tags"]) == ("false", "true")
        await daemon.reload(f'node.tags = {{ a = "2", b = "1" }}\nencryption.key = "{old}"')
        await until(lambda: daemon.running.engine.node.keyring)
        assert (await client.members())[0].tags == {"a": "2", "b": "client", "d": "client"}
        await daemon.reload(f'node.tags = {{ a = "2", b = "1" }}\nencryption.key = "{new}"')
        assert (await client.list_keys()).keys == {new: 1}
        await client.install_key(old)
        await client.use_key(old)
        assert (await daemon.reload(f'node.tags = {{ a = "2", b = "1" }}\nencryption.key = "{new}"')).applied == []
        assert (await client.list_keys()).primaries == {old: 1}
        with pytest.raises(ClientError, match=r"ann.toml:6: node.tags: .* exceeds limit of 512 bytes"):
            await daemon.reload(f'node.tags = {{ a = "{"x" * 500}", b = "1" }}')
    async with running(tmp_path, f'node.tags = {{ a = "2", b = "1" }}\nencryption.key = "{new}"') as daemon:
        async with daemon.client() as client:
            assert (await client.members())[0].tags == {"a": "2", "b": "client", "d": "client"}
            assert (await client.list_keys()).primaries == {old: 1}


OLD_KEY = f'encryption.key = "{KEY}"\n'
NEW_KEY = 'encryption.key = "EBESExQVFhcYGRobHB0eHw=="\n'
PERMISSIVE = "encryption.verify_incoming = false\nencryption.verify_outgoing = false\n"


@pytest.mark.parametrize(
    ("has_peer", "texts", "advice"),
    [
        (True, [OLD_KEY, NEW_KEY], "give it to all of them"),
        (True, ["", NEW_KEY], "set verify_incoming and verify_outgoing to false"),
        (True, ["", NEW_KEY + PERMISSIVE], None),
        (True, [OLD_KEY, NEW_KEY, OLD_KEY], None),
        (True, [OLD_KEY, ""], None),
        (False, [OLD_KEY, NEW_KEY], None),
    ],
)
@in_real_time
async def test_a_reload_warns_if_its_key_cuts_the_node_off(tmp_path, has_peer, texts, advice):
    async with running(tmp_path, texts[0]) as daemon, running(tmp_path, texts[0], "bob") as peer:
        async with daemon.client() as client, peer.client() as other:
            if has_peer:
                await client.join([f"127.0.0.1:{(await other.members())[0].port}"])
            assert len(await client.members()) == 1 + has_peer
        for text in texts[1:]:
            daemon.write(text)
            changes = await daemon.running.reloader.reload()
        assert [advice in text for text in changes.warnings if "cut off" in text] == ([True] if advice else [])


@in_real_time
async def test_settings_that_cannot_be_stored_are_not_applied_until_the_next_reload(tmp_path, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path))
    text = f'encryption.key = "{KEY}"\nnode.tags = {{ a = "1" }}\nserf.user_event_size_limit = 700'
    async with running(tmp_path) as daemon, daemon.client() as client:
        with monkeypatch.context() as full:
            full.setattr("gossipd.daemon.state.store.replace_file", no_space)
            with pytest.raises(ClientError, match=r"ann.toml:7: node.tags: .*(?i:no space left on device)"):
                await daemon.reload(text)
            with pytest.raises(ClientError, match=r"ann.toml:6: encryption.key: .*(?i:no space left on device)"):
                await daemon.reload(text.partition("\n")[0])
        assert (await client.members())[0].tags == {} and (await client.stats())["serf"]["encrypted"] == "false"
        assert (await daemon.reload(text)).applied == ["node.tags", "encryption.key", "serf.user_event_size_limit"]
        assert (await client.members())[0].tags == {"a": "1"} and (await client.stats())["serf"]["encrypted"] == "true"


def no_space(path: str, data: bytes, mode: int, keep_mode: bool = True) -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@in_real_time
async def test_removing_the_tags_file_setting_needs_a_restart_and_keeps_the_tags(tmp_path):
    (tmp_path / "tags.json").write_text('{"role": "db"}')
    async with running(tmp_path, f'node.tags_file = "{tmp_path}/tags.json"') as daemon, daemon.client() as client:
        found = await daemon.reload("")
        assert (found.applied, found.needs_restart) == ([], ["node.tags_file", "node.tags"])
        assert (await client.members())[0].tags == {"role": "db"}


@in_real_time
async def test_a_client_that_loses_rights_by_its_own_reload_gets_the_reply_before_it_is_disconnected(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(server, "peer_credentials", lambda sock: PeerCredentials(1, ANN, frozenset()))
    async with running(tmp_path, f'rpc.admin = ["{ANN}"]') as daemon, daemon.client() as client:
        daemon.socket.unlink()  # new clients cannot connect, but the rights still change
        daemon.write(f'rpc.read = ["{ANN}"]')
        assert (await client.reload()).applied == ["rpc.read", "rpc.admin"]
        with pytest.raises(ConnectionLost):
            await client.members()


@in_real_time
async def test_no_event_is_lost_while_settings_change(tmp_path):
    events, reloads = 200, 20
    async with running(tmp_path) as daemon, daemon.client() as sender, daemon.client() as watcher:
        stream = await watcher.events("user")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reload_often, daemon, reloads)
            for number in range(events):
                await sender.send_event("x", b"%d" % number, coalesce=False)
        received = [(await anext(stream)).payload for _ in range(events)]
    assert received == [b"%d" % number for number in range(events)]


async def reload_often(daemon: Daemon, times: int) -> None:
    for number in range(times):
        found = await daemon.reload(
            f'swim.probe_interval = "{1 + number % 2}s"\nrpc.read = ["{number}"]\n'
            f'join.seeds = ["127.0.0.1:{number + 1}"]\n'
            f'handler = [{{ on = ["member-update"], run = "true #{number}" }}]\nnode.tags = {{ number = "{number}" }}'
        )
        assert {"rpc.read", "join.seeds", "handler", "node.tags"} <= {*found.applied} and not found.needs_restart


def test_needs_restart_lists_only_existing_settings():
    assert {(section, key) for section, settings in SETTINGS.items() for key in settings} > NEEDS_RESTART


ONCE = 'handler = [{ on = ["user:x"], run = "true", once = "backup" }]'


@in_real_time
async def test_a_managed_tag_comes_and_goes_with_its_handler_and_replaces_that_of_a_client(tmp_path):
    async with running(tmp_path) as daemon, daemon.client() as client:
        await client.change_tags({"once:backup": "stale", "role": "db", "once:other": "kept"})
        assert (await daemon.reload(ONCE)).applied == ["handler"]
        assert daemon.running.engine.tags == {
            "role": "db",
            "once:other": "kept",
            **daemon.running.settings.config.managed_tags(),
        }
        await daemon.reload("")
        assert daemon.running.engine.tags == {"role": "db", "once:other": "kept"}


@in_real_time
async def test_a_managed_tag_needs_room_beside_the_tags_that_the_reload_leaves(tmp_path):
    large = "x" * 490
    async with running(tmp_path, f'node.tags = {{ a = "{large}" }}') as daemon, daemon.client() as client:
        assert (await daemon.reload(ONCE)).applied == ["node.tags", "handler"]
        await daemon.reload("")
        await client.change_tags({"b": large})
        with pytest.raises(ClientError, match="remove a service, or a tag"):
            await daemon.reload(f'{ONCE}\nnode.tags = {{ c = "1" }}')
        assert daemon.running.engine.tags == {"b": large}


@in_real_time
async def test_a_reload_reports_jobs_apart_from_handlers_and_follows_the_zone(tmp_path, monkeypatch):
    job = 'job = [{ name = "report", schedule = "@yearly", run = "true" }]'
    monkeypatch.setenv("TZ", "UTC")
    async with running(tmp_path) as daemon:
        assert (await daemon.reload(f"{ONCE}\n{job}")).applied == ["handler", "job"]
        assert (await daemon.reload(job)).applied == ["handler"]
        assert (await daemon.reload(job.replace("@yearly", "0 0  1 1 *"))).applied == []
        monkeypatch.setenv("TZ", "Asia/Tokyo")
        assert (await daemon.reload(job)).applied == ["job"]
