"""Reloads one after the other, and files that do not respond."""

from __future__ import annotations

import threading

import pytest
import trio

from gossipd.config.loader import load
from gossipd.config.schema import Config
from gossipd.config.source import ConfigSource
from gossipd.daemon.check import read_settings
from gossipd.daemon.settings import READ_TIMEOUT_S, WAITING_MAX, ConfigReloader
from gossipd.errors import ConfigError
from tests.support.virtual import at_once, in_real_time, in_virtual_time, until


class Files:
    """Settings that are read when `there` is set."""

    def __init__(self) -> None:
        self.there, self.reads = threading.Event(), 0
        self.settings = ConfigReloader(Config(), read=self.read)
        self.settings.started.set()

    def read(self) -> Config:
        self.reads += 1
        self.there.wait(20)
        return Config()


@in_virtual_time
async def test_files_that_hang_fail_the_reload():
    files, begun = Files(), trio.current_time()
    with pytest.raises(ConfigError, match="no response within 10 s"):
        await files.settings.reload()
    assert trio.current_time() - begun == READ_TIMEOUT_S
    files.there.set()


@in_virtual_time
async def test_a_disk_that_hangs_fails_the_reload_and_the_next_one_is_tried(monkeypatch):
    monkeypatch.setattr("gossipd.daemon.settings.in_thread", at_once)
    files = Files()
    files.there.set()
    files.settings.change_first = lambda config: trio.sleep_forever()
    for _ in range(2):
        with pytest.raises(ConfigError, match="cannot be written: no response within 10 s"):
            await files.settings.reload()


@in_real_time
async def test_while_files_hang_no_second_thread_waits_for_them():
    files = Files()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(files.settings.reload)
        await until(lambda: files.reads)
        nursery.cancel_scope.cancel()
    with pytest.raises(ConfigError, match="an earlier reload still waits for them"):
        await files.settings.reload()
    files.there.set()
    await until(lambda: not files.settings._reading.locked())
    await files.settings.reload()
    assert files.reads == 2


@in_real_time
async def test_reloads_follow_each_other_and_only_so_many_wait():
    files, errors = Files(), []
    async with trio.open_nursery() as nursery:
        for _ in range(WAITING_MAX + 3):
            nursery.start_soon(files.settings.serve, lambda result, error: errors.append(error))
        await until(lambda: len(errors) == 2 and files.reads)
        assert errors == [f"more than {WAITING_MAX} reloads are waiting"] * 2 and files.reads == 1
        files.there.set()
    assert errors[2:] == [""] * (WAITING_MAX + 1) and files.reads == WAITING_MAX + 1


@in_real_time
async def test_a_defect_while_reading_ends_only_that_reload():
    settings, defects, outcomes = ConfigReloader(Config(), read=lambda: Config().value("no", "such")), [], []
    settings.guard.report = defects.append
    settings.started.set()
    await settings.serve(lambda result, error: outcomes.append(error))
    assert outcomes == ["internal error"] and len(defects) == 1


def test_settings_are_compared_by_what_counts(tmp_path):
    def config(text: str) -> Config:
        (tmp_path / "x.toml").write_text(text)
        return load([str(tmp_path / "x.toml")])

    wan = config('network.profile = "wan"')
    assert config("").differing(config('swim.probe_interval = "1s"\nnode.tags = {}')) == []
    assert config("").differing(wan) == [("network", "profile")]
    assert wan.differing(config('network.profile = "wan"\nswim.probe_interval = "5000ms"')) == []
    assert wan.differing(config('network.profile = "wan"\nswim.gossip_nodes = 3')) == [("swim", "gossip_nodes")]


@in_virtual_time
async def test_a_reload_tells_warnings_and_tags_that_a_client_has_changed(tmp_path, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.settings.in_thread", at_once)
    path = tmp_path / "x.toml"
    path.write_text('node.tags = {role = "web", dc = "eu"}\n[[handler]]\non = ["user:x"]\nrun = "/nowhere/x.sh"\n')
    settings = ConfigReloader(Config(), read=lambda: read_settings([str(path)], ConfigSource({})))
    settings.started.set()
    settings.tags = lambda: {"role": "db", "more": "1"}
    changes = await settings.reload()
    assert changes.warnings == [
        "handler /nowhere/x.sh: No such file or directory",
        f"{path}:1: node.tags: a client has set role=db, no dc",
    ]
    changed = {row["Name"]: row["Changed"] for row in settings.report()}
    assert changed["node.tags"] == "a client has set role=db, no dc"
