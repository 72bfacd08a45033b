"""Concurrent reloads, and reloads whose file access hangs or fails."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.loader import load
from gossipd.config.schema import NEEDS_RESTART, Config
from gossipd.config.services import Service
from gossipd.config.source import ConfigSource
from gossipd.core.effects import Reply
from gossipd.core.guard import Guard
from gossipd.daemon.settings import reload
from gossipd.daemon.settings.reload import (
    FILE_TIMEOUT_S,
    INVALID_FILES,
    NOT_APPLIED,
    RECHECK_S,
    WAITING_MAX,
    Changes,
    Reloader,
)
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.settings.warnings import read_settings
from gossipd.daemon.state.store import StateStore
from gossipd.daemon.tasks import open_tasks
from gossipd.errors import ConfigError
from tests.support.commands import outcome_of
from tests.support.subsystems import a_backend
from tests.support.virtual import call_without_thread, in_real_time, in_virtual_time, until
from tests.unit.daemon.test_engine import an_engine


def a_reloader(read, tasks=None, engine=None, tags=dict, confirm=trio.lowlevel.checkpoint):
    """Return a reloader and its settings. The node is a fake, and there are no handlers or state files."""
    engine = engine or an_engine()
    backend = a_backend(engine)
    settings = Settings(Config(), tags)
    reloader = Reloader(
        run_checks=list,
        update_checks=list,
        settings=settings,
        read=read,
        restart_only=NEEDS_RESTART,
        engine=engine,
        store=StateStore(Config(), False),
        seeds=backend.seeds,
        discovery=backend.discovery,
        dispatcher=SimpleNamespace(
            run_members_handlers=list, confirm_handlers=lambda has_checks: confirm(), replace=list
        ),
        set_permissions=lambda permissions, config: None,
        tasks=tasks,
    )
    return reloader, settings


def replying(**reply):
    """Return an engine whose node answers every command with these fields."""
    engine = an_engine()
    engine.node.on_command = lambda command, id: [Reply(id, **reply)]
    return engine


def tagged():
    return load([], ConfigSource({"node": {"tags": {"role": "web"}}}))


class Files:
    """Settings files whose reading blocks until `there` is set."""

    def __init__(self, tasks=None) -> None:
        self.there, self.reads = threading.Event(), 0
        self.reloader, _ = a_reloader(self.read, tasks)

    def read(self) -> Config:
        self.reads += 1
        self.there.wait(20)
        return Config()


@in_virtual_time
async def test_files_that_hang_fail_the_reload():
    files, begun = Files(), trio.current_time()
    with pytest.raises(ConfigError, match="timed out after 10 s"):
        await files.reloader.reload()
    assert trio.current_time() - begun == FILE_TIMEOUT_S
    files.there.set()


@in_virtual_time
async def test_a_disk_that_hangs_fails_the_reload_and_the_next_one_is_tried(monkeypatch):
    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    reloader, _ = a_reloader(tagged)  # The fake node never replies.
    for _ in range(2):
        with pytest.raises(ConfigError, match="cannot write the tags or the key: timed out after 10 s"):
            await reloader.reload()


@in_virtual_time
async def test_tags_that_are_stored_but_not_broadcast_fail_the_reload_only_if_the_node_is_ending(monkeypatch):
    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    reloader, settings = a_reloader(tagged, engine=replying(error="timeout", applied=True))
    assert (await reloader.reload()).applied == ["node.tags"]
    ending = replying(error="timeout", applied=True)
    ending.life.end_requested.set()
    for engine in (ending, replying(error="disk full")):
        reloader, settings = a_reloader(tagged, engine=engine)
        with pytest.raises(ConfigError, match="timeout|disk full"):
            await reloader.reload()
        assert not settings.config.serf_config().tags


@in_real_time
async def test_while_files_hang_no_second_thread_waits_for_them():
    files = Files()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(files.reloader.reload)
        await until(lambda: files.reads)
        nursery.cancel_scope.cancel()
    with pytest.raises(ConfigError, match="an earlier reload is still waiting for them"):
        await files.reloader.reload()
    files.there.set()
    await until(lambda: not files.reloader._reading.locked())
    await files.reloader.reload()
    assert files.reads == 2


@in_real_time
async def test_reloads_run_one_at_a_time_and_their_queue_is_limited():
    errors = []

    async def reload_once():
        errors.append((await outcome_of(files.reloader.reload_and_log()))[1])

    async with open_tasks(Guard()) as tasks:
        files = Files(tasks)
        for _ in range(WAITING_MAX + 3):
            tasks.start(reload_once)
        await until(lambda: len(errors) == 2 and files.reads)
        assert errors == [f"more than {WAITING_MAX} reloads are waiting"] * 2 and files.reads == 1
        files.there.set()
    assert errors[2:] == [""] * (WAITING_MAX + 1) and files.reads == WAITING_MAX + 1


@in_real_time
async def test_a_bug_while_reading_ends_only_that_reload():
    engine = an_engine()
    async with open_tasks(engine.guard) as tasks:
        reloader, _ = a_reloader(lambda: Config().value("no", "such"), tasks, engine)
        reloader.start_reload()
    assert engine.counters == {"internal error": 1}


def test_settings_are_compared_by_their_effective_values(tmp_path):
    def config(text: str) -> Config:
        (tmp_path / "x.toml").write_text(text)
        return load([str(tmp_path / "x.toml")])

    wan = config('network.profile = "wan"')
    assert config("").changed_settings(config('swim.probe_interval = "1s"\nnode.tags = {}')) == []
    assert config("").changed_settings(wan) == [("network", "profile")]
    assert wan.changed_settings(config('network.profile = "wan"\nswim.probe_interval = "5000ms"')) == []
    assert wan.changed_settings(config('network.profile = "wan"\nswim.gossip_nodes = 3')) == [("swim", "gossip_nodes")]


@in_virtual_time
async def test_a_reload_reports_warnings_and_tags_that_a_client_has_changed(tmp_path, monkeypatch):
    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    path = tmp_path / "x.toml"
    path.write_text('node.tags = {role = "web", dc = "eu"}\n[[handler]]\non = ["user:x"]\nrun = "/nowhere/x.sh"\n')
    reloader, settings = a_reloader(
        lambda: read_settings([str(path)], ConfigSource({})),
        engine=replying(),
        tags=lambda: {"role": "db", "more": "1"},
    )
    changes = await reloader.reload()
    assert changes.warnings == [
        "handler /nowhere/x.sh: No such file or directory",
        f"{path}:1: node.tags: a client has set role=db, no dc",
    ]
    changed = {row["Name"]: row["Changed"] for row in settings.report()}
    assert changed["node.tags"] == "a client has set role=db, no dc"


@pytest.mark.parametrize(
    ("applied", "needs_restart", "text"),
    [
        ([], [], "nothing changed"),
        (["a", "b"], [], "applied: a, b"),
        (["a"], ["b", "c"], "applied: a; needs a restart: b, c"),
    ],
)
def test_the_summary_of_a_reload_names_only_the_groups_that_have_changes(applied, needs_restart, text):
    assert str(Changes(applied, needs_restart)) == text


@in_virtual_time
async def test_handlers_that_the_service_does_not_confirm_are_a_warning_and_the_reload_succeeds(monkeypatch, caplog):
    async def confirm():
        raise ConfigError("no reply")

    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    replies = []
    async with open_tasks(Guard()) as tasks:
        replies.append(await outcome_of(a_reloader(Config, tasks, confirm=confirm)[0].reload_and_log()))
    assert replies == [(Changes([], [], ["no reply"]), "")]
    assert [record.message for record in caplog.records if record.levelname != "INFO"] == ["no reply"]


@in_virtual_time
async def test_each_invalid_setting_has_a_log_line_of_its_own(monkeypatch, caplog):
    def read():
        raise ConfigError("first\nsecond")

    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    async with open_tasks(Guard()) as tasks:
        a_reloader(read, tasks)[0].start_reload()
    assert caplog.messages == ["settings not reloaded: first", "settings not reloaded: second"]


@pytest.mark.parametrize("is_restored", [False, True])
@in_virtual_time
async def test_a_failed_reload_is_a_fault_until_one_succeeds_or_the_files_are_restored(monkeypatch, is_restored):
    monkeypatch.setattr("gossipd.daemon.settings.reload.in_thread", call_without_thread)
    monkeypatch.setattr("gossipd.daemon.state.store.in_thread", call_without_thread)
    engine, files, reads = replying(), None, []

    def read() -> Config:
        reads.append(files)
        if files is None:
            raise ConfigError("a.toml: secret is not a key")
        return files

    reloader, settings = a_reloader(read, engine=engine)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reloader.watch_failed_reloads)
        with pytest.raises(ConfigError):
            await reloader.reload()
        await trio.sleep(RECHECK_S + 1)
        (trouble,) = engine.faults.troubles()
        assert (trouble.cause, trouble.reason) == ("settings", INVALID_FILES.reason) and "secret" not in trouble.advice
        files = Config() if is_restored else tagged()
        await trio.sleep(RECHECK_S)
        if not is_restored:
            assert [trouble.reason for trouble in engine.faults.troubles()] == [NOT_APPLIED.reason]
            assert not settings.config.changed_settings(Config())
            await reloader.reload()
        count = len(reads)
        await trio.sleep(100)
        assert engine.faults.troubles() == [] and len(reads) == count
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("latest", "applied", "updated"),
    [
        (Config(), [], []),
        (load([], ConfigSource({"join": {"replay": True}})), ["join.replay"], ["seeds"]),
        (load([], ConfigSource({"discovery": {"cluster": "a"}})), ["discovery.cluster"], ["discovery"]),
        (load([], ConfigSource({"log": {"level": "debug"}})), ["log.level"], ["debug"]),
        (load([], ConfigSource({"rpc": {"read": ["7"]}})), ["rpc.read"], ["permissions"]),
    ],
)
@in_virtual_time
async def test_a_reload_disturbs_only_the_subsystems_whose_settings_have_changed(monkeypatch, latest, applied, updated):
    async def confirm_handlers(has_checks):
        updates.append("confirmed")

    async def record_reload(config):
        updates.append("recorded")

    updates = []
    monkeypatch.setattr(reload, "in_thread", call_without_thread)
    monkeypatch.setattr(reload, "change_level", updates.append)
    reloader = Reloader(
        settings=Settings(Config(), dict),
        read=iter([Config(), latest]).__next__,
        restart_only=NEEDS_RESTART,
        engine=an_engine(),
        store=SimpleNamespace(record_reload=record_reload),
        seeds=SimpleNamespace(replace=lambda join: updates.append("seeds")),
        discovery=SimpleNamespace(restart=lambda: updates.append("discovery")),
        dispatcher=SimpleNamespace(
            run_members_handlers=lambda: updates.append("members"), confirm_handlers=confirm_handlers
        ),
        run_checks=list,
        update_checks=lambda: updates.append("checks") or [],
        set_permissions=lambda permissions, config: updates.append("permissions"),
        tasks=None,
    )
    always = ["checks", "members", "confirmed", "recorded"]
    await reloader.reload()
    assert (await reloader.reload()).applied == applied
    assert updates == ["permissions", *always, *updated, *always]


@in_virtual_time
async def test_a_new_service_is_listed_as_applied(monkeypatch):
    monkeypatch.setattr(reload, "in_thread", call_without_thread)
    engine, latest = an_engine(), Config(services=(Service("web", 80, labels=("a",)),))
    engine.node.host.local_node = SimpleNamespace(tags={}, managed_tags={})
    assert (await a_reloader(lambda: latest, engine=engine)[0].reload()).applied == ["service"]


@in_virtual_time
async def test_an_error_of_the_system_fails_the_reload_with_its_own_text(monkeypatch):
    async def no_thread(work):
        raise OSError("no thread")

    monkeypatch.setattr(reload, "in_thread", no_thread)
    replies = []
    async with open_tasks(Guard()) as tasks:
        reloader, _ = a_reloader(Config, tasks)
        replies.append(await outcome_of(reloader.reload_and_log()))
    with trio.move_on_after(2 * RECHECK_S):
        await reloader.watch_failed_reloads()
    assert replies == [(None, "no thread")]
