"""Services from the files of a directory, with a real node in virtual time."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import pytest
import trio

from gossipd.config.daemon_settings import SourcesSection
from gossipd.config.schema import Config
from gossipd.config.service_lists import INSTANCES_MAX, PROBLEMS_MAX, TEXT_LENGTH_MAX, read_list
from gossipd.config.services import Service
from gossipd.core.commands import SetTags
from gossipd.core.serf.tags import hidden_services
from gossipd.daemon.services import sources, supervisor
from gossipd.daemon.services.admission import SKIPS_MAX, TRIED_MAX, admit
from gossipd.daemon.services.catalog import CurrentCatalog, services_of
from gossipd.daemon.services.source_files import FILES_MAX, scan
from gossipd.daemon.services.sources import NAMES_MAX, SCAN_TIME_MAX_S, SLOW_POLL_S, Sources
from gossipd.daemon.services.troubles import ServiceTroubles
from gossipd.daemon.settings.settings import Settings
from gossipd.daemon.state.tags_recovery import recover_tags
from gossipd.daemon.system import machine_shutdown
from gossipd.daemon.tasks import open_tasks
from gossipd.model.services.catalog import Catalog
from tests.support.subsystems import FakeReadiness
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.services.test_checker import DB, Machine

WEB = {"name": "web", "port": 80}


@pytest.fixture(autouse=True)
def no_threads(monkeypatch):
    monkeypatch.setattr(supervisor, "import_in_thread", lambda name: trio.lowlevel.checkpoint())
    monkeypatch.setattr(sources, "in_thread", call_without_thread)


class Host(Machine):
    def __init__(self, directory, services):
        super().__init__(services)
        self.file = directory / "a.json"
        self.settings = Settings(Config(services=services, sources=SourcesSection(str(directory))), dict)
        self.sources = Sources(self.settings.config, str(directory / "snapshot"), trio.current_time())

    async def write(self, text):
        self.file.with_suffix(".new").write_text(text)
        self.file.with_suffix(".new").rename(self.file)
        return await self.announced()

    async def list(self, *services, **keys):
        return await self.write(json.dumps({"services": services, **keys}))

    async def announced(self):
        await trio.sleep(SLOW_POLL_S + 0.1)
        return {key.removeprefix("service:"): value for key, value in self.engine.tags.items()}

    def reasons(self):
        return [trouble.reason for trouble in self.engine.faults.troubles()]

    def used(self):
        return [one.port for one in Catalog(self.engine.node.members(), services_of).instances("web") if one.used]


@asynccontextmanager
async def supervised(host):
    """Run the supervisor of a machine that has `settings` and `sources`."""
    engine = host.engine
    engine.start()
    async with open_tasks(engine.guard) as tasks:
        tasks.start_loop(engine.run_timers, engine.node.serf)
        host.supervisor = supervisor.CheckSupervisor(engine, host.settings, host.sources, host.connect, None, tasks)
        host.supervisor.start()
        yield host
        tasks.cancel_scope.cancel()
    assert "internal error" not in engine.counters


def a_host(directory, *services):
    return supervised(Host(directory, services))


@in_virtual_time
async def test_services_follow_their_file_and_are_never_the_nodes_own_tags(tmp_path):
    async with a_host(tmp_path, DB) as host:
        assert await host.list(WEB | {"tags": ["v1"], "http": None}) == {"db": "5432", "web": "80", "tags:web": "v1"}
        assert await host.list(WEB, WEB | {"port": 81}, WEB | {"held": "exited"}) == {"db": "5432", "web": "80:::80,81"}
        assert host.engine.node.serf.local_node.tags == {}
        host.file.unlink()
        assert (await host.announced(), host.reasons()) == ({"db": "5432"}, [])


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("{", "a.json:1"),
        pytest.param(" " * (1 << 20) + "{}", "larger than 1 MiB", id="large"),
        pytest.param("[" * 100_000, "not valid JSON", id="deep"),
        ([WEB], 'an object with the key "services"'),
        ({"service": []}, "did you mean services?"),
        ({"services": [WEB] * (INSTANCES_MAX + 1)}, "at most 256"),
        ({"services": [WEB, {"name": "db"}]}, 'service 2: missing key "port"'),
        ({"services": [WEB | {"http": "x?secret"}]}, "http: expected"),
        ({"services": [WEB | {"labels": ["\ud800"]}]}, "Unicode"),
        *(
            ({"services": [WEB | {key: "/secret"}]}, "only in the settings")
            for key in ("run", "user", "unit", "tls_verify")
        ),
    ],
)
@in_virtual_time
async def test_an_invalid_file_keeps_its_last_list_even_over_a_restart(tmp_path, content, cause):
    async with a_host(tmp_path) as host:
        await host.list(WEB)
        assert await host.write(content if isinstance(content, str) else json.dumps(content)) == {"web": "80"}
        [reason] = host.reasons()
        assert cause in reason and "secret" not in reason
    async with a_host(tmp_path) as host:
        assert (await host.announced(), host.reasons()) == ({"web": "80"}, [reason])
        assert (await host.list(), host.reasons()) == ({}, [])


@in_virtual_time
async def test_a_held_instance_is_not_checked_and_one_that_has_exited_is_never_used(tmp_path):
    exited = WEB | {"held": "exited"}
    async with a_host(tmp_path) as host:
        await host.list(WEB)
        assert (await host.list(WEB | {"held": "unhealthy"}), host.used()) == ({"web": "80:down:health"}, [80])
        host.checks.clear()
        assert (await host.list(exited), host.used()) == ({"web": "80:down:exited"}, [])
        await host.engine.run_command(SetTags({"drain": "yes"}, []))
        await host.announced()
        await host.engine.run_command(SetTags({}, ["drain"]))
        await host.list(exited, WEB | {"port": 81, "held": "starting"})
        assert (host.used(), host.checks) == ([81], [])
        assert await host.list(WEB) == {"web": "80"}


@in_virtual_time
async def test_the_settings_and_the_tags_keep_their_names(tmp_path):
    async with a_host(tmp_path, DB) as host:
        await host.engine.run_command(SetTags({"service:web": "1"}, []))
        assert await host.list(WEB, {"name": "db", "port": 1}) == {"db": "5432", "web": "1"}
        assert host.supervisor.update() == host.reasons() and "web@80, db@1" in host.reasons()[0]
        await host.engine.run_command(SetTags({}, ["service:web"]))
        assert await host.announced() == {"db": "5432", "web": "80"}


@in_virtual_time
async def test_problems_a_silent_writer_and_a_hanging_disk_are_troubles(tmp_path, monkeypatch):
    async with a_host(tmp_path) as host:
        await host.list(WEB, problems=["no\nport"], stale_after="5s")
        assert host.reasons() == ["no\\x0aport"]
        await trio.sleep(5)
        assert "has not been refreshed" in host.reasons()[1]
        assert (await host.list(WEB), host.reasons()) == ({"web": "80"}, [])
        monkeypatch.setattr(sources, "in_thread", lambda *arguments: trio.sleep_forever())
        await trio.sleep(SCAN_TIME_MAX_S)
        assert (await host.announced(), host.reasons()) == ({"web": "80"}, [f"reading {tmp_path} does not finish"])


@in_virtual_time
async def test_a_damaged_tags_file_is_restored_without_listed_services_even_after_a_boot(tmp_path):
    async with a_host(tmp_path) as host:
        host.sources.names = [f"old{number}" for number in range(NAMES_MAX)]
        await host.list(WEB | {"tags": ["v1"]})
    host.file.unlink()
    names = Host(tmp_path, ()).sources.names
    own = {"service:manual": "1", "drain:web": "yes"}
    tags, fault = recover_tags(Config(), "tags", {**host.engine.tags, **own}, True, listed=names)
    assert (tags, len(names)) == (own, NAMES_MAX) and "stay drained" in fault.reason
    assert recover_tags(Config(), "tags", None, True, listed=names)[0] == {"drain": "yes"}


@in_virtual_time
async def test_a_reload_announces_its_services_and_labels_beside_the_listed_ones(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(WEB)
        pinned = []
        host.engine.node.serf.blobs.pin = pinned.append
        host.settings.config = Config(services=(Service("db", 5432, labels=("a",)),))
        assert host.supervisor.update() == []
        assert [*await host.announced()] == ["blob:services", "db", "web"]
        assert pinned == [host.settings.config.labels_blob()]


@in_virtual_time
async def test_a_service_whose_labels_grow_displaces_no_other(tmp_path):
    web = WEB | {"labels": ["x" * 9000]}
    async with a_host(tmp_path) as host:
        await host.list(WEB | {"name": "api"}, web)
        assert [*await host.list(web | {"name": "api"}, web)] == ["blob:services", "web"]
        assert "cannot announce api@80" in host.reasons()[0]


@in_virtual_time
async def test_a_crash_loop_is_recognized_although_each_start_has_another_port(tmp_path):
    async with a_host(tmp_path) as host:
        troubles = ServiceTroubles(host.engine, CurrentCatalog(host.engine), FakeReadiness(), dict).troubles
        for port in range(1, 7):
            await host.list(WEB | {"port": port, "held": "exited"})
            await host.list(WEB | {"port": port + 1})
        assert [trouble.cause for trouble in troubles()] == ["recurring"]


def test_a_newcomer_without_room_displaces_nothing():
    old = [Service(f"service{number}", 80) for number in range(20)]
    new = [Service(f"{'a' * 28}{number}", 80) for number in range(TRIED_MAX)]
    config, _, rest = admit(Config(services=(DB,)), {}, new + old, {one.key for one in old})
    assert set(config.services) == {DB, *old, *new} - set(rest) and set(rest) < set(new)
    assert "db" not in hidden_services({}, config.managed_tags())


def test_the_instances_of_one_new_service_leave_room_for_another():
    many = [Service("api", 30000 + number) for number in range(INSTANCES_MAX - 1)]
    admitted = admit(Config(), {}, [*many, DB], ()).config.services
    assert admitted == (*many[: len(admitted) - 1], DB) and len(admitted) > 10


@pytest.mark.parametrize("count", [SKIPS_MAX - 1, SKIPS_MAX])
def test_a_few_services_that_are_too_large_do_not_keep_out_later_ones(count):
    large = [Service(f"s{number}", 80, labels=("x" * 9000,)) for number in range(1 + count)]
    assert admit(Config(), {}, [*large, DB], ()).without_room == large[1:] + ([DB] if count == SKIPS_MAX else [])


def test_only_so_many_files_and_problems_are_read(tmp_path):
    for name in (".hidden", *range(1, FILES_MAX + 1)):
        (tmp_path / f"{name}.json").write_text('{"services": []}')
    files, error = scan(str(tmp_path), {}, 0.0)
    assert (len(files), error) == (FILES_MAX, "")
    (tmp_path / "0.json").touch()
    same, error = scan(str(tmp_path), files, 1.0)
    assert same == files and "/0.json: is not read" in error
    problems = read_list({"services": [], "problems": ["x" * 1000] * 30}).problems
    assert problems == (*["x" * TEXT_LENGTH_MAX] * PROBLEMS_MAX, "only 20 of 30 problems are shown")


@in_virtual_time
async def test_a_shutdown_holds_the_instances_of_this_machine_until_it_is_cancelled(tmp_path, monkeypatch):
    marker = tmp_path / "shutdown"
    monkeypatch.setattr(machine_shutdown, "QUEUED_PATH", str(marker))
    outside, local = Service("outside", 1, address="192.0.2.1"), Service("local", 2, address="127.0.0.2")
    async with a_host(tmp_path, outside, local, Service("unit", 3, unit="absent")) as host:
        container = {"name": "box", "port": 4, "address": "192.0.2.2", "origin": "container box"}
        before = await host.list(WEB, container, {"name": "ended", "port": 5, "held": "exited"})
        marker.touch()
        assert await host.announced() == before | {
            "web": "80:down:shutdown",
            "local": "0:down:shutdown:2@127.0.0.2/shutdown",
            "box": "0:down:shutdown:4@192.0.2.2/shutdown",
        }
        assert host.used() == [80], "the last instance serves until it stops"
        status = ServiceTroubles(
            host.engine, CurrentCatalog(host.engine), FakeReadiness(), host.supervisor.explanations
        )
        assert {one.services[0] for one in status.troubles() if one.is_planned} == {"web", "local", "box"}
        marker.unlink()
        assert await host.announced() == before
