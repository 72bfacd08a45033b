"""Services that were listed before a boot, with a real node in virtual time."""

from __future__ import annotations

import json
import os
import time

import pytest
import trio

from gossipd.config.daemon_settings import SourcesSection
from gossipd.config.schema import Config
from gossipd.config.services import Service
from gossipd.core.commands import SetTags
from gossipd.core.serf.snapshot.restored_state import RestoredState
from gossipd.core.serf.tags import encode_tags
from gossipd.daemon.services import sources
from gossipd.daemon.services.missing import MISSING_MAX, MissingServices
from gossipd.daemon.services.sources import SAVE_WAIT_S
from gossipd.daemon.services.supervisor import initial_managed_tags
from gossipd.daemon.system.machine_shutdown import SHUTDOWN_AGE_MAX_S, shutdown_began_at
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.services.test_sources import WEB, a_host, no_threads  # noqa: F401

API = {"name": "api", "port": 81}
GONE = "80:down:exited"


def restart(directory, *, boot):
    """Empty the list, and date the snapshot. The directory is not empty, so only that date shows a boot."""
    (directory / "a.json").write_text('{"services": []}')
    (directory / "snapshot").touch()
    if boot:
        os.utime(directory / "snapshot", (1, 1))


@in_virtual_time
async def test_a_service_is_missing_from_a_boot_until_it_is_listed_or_dismissed(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(WEB, API, {"name": "removed", "port": 82})
        await host.list(WEB, API)
    for boot in True, False, True:
        restart(tmp_path, boot=boot)
        async with a_host(tmp_path) as host:
            assert (await host.announced(), host.used()) == ({"web": GONE, "api": "81:down:exited"}, [])
            assert host.supervisor.explanations()["web"].advice[-1].text == "gossipctl reset-failed web"
            assert (host.checks, host.reasons()) == ([], [])
    async with a_host(tmp_path) as host:
        assert await host.list(API | {"port": 80}) == {"web": GONE, "api": "80"}
        assert [await host.supervisor.dismiss(name) for name in ("api", "we", "web", "")] == [[], [], ["web"], []]
    restart(tmp_path, boot=False)
    async with a_host(tmp_path) as host:
        assert await host.announced() == {}


@in_virtual_time
async def test_an_empty_directory_counts_as_a_boot(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(WEB)
    restart(tmp_path, boot=False)
    empty = Config(sources=SourcesSection(str(tmp_path / "empty")))
    (tmp_path / "empty").mkdir()
    assert sources.Sources(empty, str(tmp_path / "snapshot"), 0.0).added_to(empty, {}, {}).services[0].is_missing


@in_virtual_time
async def test_a_service_that_has_moved_into_the_settings_or_the_tags_is_not_missing(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(WEB, API)
    restart(tmp_path, boot=True)
    async with a_host(tmp_path, Service("web", 80)) as host:
        await host.supervisor.dismiss("api")
        await host.engine.run_command(SetTags({"service:api": "1"}, []))
        assert (await host.announced(), host.reasons()) == ({"web": "80", "api": "1"}, [])


@in_virtual_time
async def test_only_the_removals_during_a_shutdown_are_missing_even_after_a_soft_reboot(tmp_path, monkeypatch):
    wall = time.time
    later, kept = {"name": "later", "port": 80}, {"name": "kept", "port": 80}
    async with a_host(tmp_path) as host:
        await host.list(WEB, API, later, kept)
        await host.list(WEB, later, kept)
        began_at = time.monotonic()
        monkeypatch.setattr(time, "time", lambda: 0.0)  # A file's time is coarser than this test.
        await host.list(later, kept)
        [listener] = host.engine.life.shutdown_listeners
        listener(began_at)
        assert host.engine.tags["service:web"] == GONE
        await host.list(kept)
    monkeypatch.setattr(time, "time", wall)
    restart(tmp_path, boot=False)
    async with a_host(tmp_path) as host:
        assert await host.announced() == {"web": GONE, "later": GONE, "kept": GONE}


@in_virtual_time
async def test_a_removal_before_the_shutdown_counts_although_it_is_read_later(tmp_path, monkeypatch):
    async with a_host(tmp_path) as host:
        await host.list(WEB)
        host.file.write_text('{"services": []}')
        host.engine.life.shutdown_listeners[0](time.monotonic() + 0.2)
        for clock in time.time, time.monotonic:
            monkeypatch.setattr(time, clock.__name__, lambda clock=clock: clock() + 0.4)
        assert (await host.announced(), host.sources.missing.record()["missing"]) == ({}, {})


def test_a_missing_service_does_not_start_with_its_state_from_the_snapshot(tmp_path):
    (tmp_path / "snapshot").touch()
    config = Config(services=(Service("web", 80, held="exited", is_missing=True), Service("api", 81)))
    restored = RestoredState(tags={"me": encode_tags({"service:web": "80", "service:api": "81"}, 4)})
    tags = initial_managed_tags(config, "me", restored, str(tmp_path / "snapshot"))
    assert tags == {"service:web": GONE, "service:api": "81"}


@pytest.mark.parametrize(
    ("age_s", "expected_s"), [(5, 5), (SHUTDOWN_AGE_MAX_S, SHUTDOWN_AGE_MAX_S), (SHUTDOWN_AGE_MAX_S + 1, 0), (1000, 0)]
)
def test_a_shutdown_began_when_systemd_stopped_its_timers(tmp_path, monkeypatch, age_s, expected_s):
    monkeypatch.setenv("GOSSIPD_JOBS", str(tmp_path / "jobs"))
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)
    assert shutdown_began_at() == 1000
    (tmp_path / "jobs").write_text(f"1 a.service stop running\nActiveExitTimestampMonotonic={1000 - age_s:.0f}000000\n")
    assert shutdown_began_at() == 1000 - expected_s


@in_virtual_time
async def test_missing_services_give_up_their_room_and_are_still_reported(tmp_path):
    old, new = ([{"name": f"{word * 9}{number}", "port": 80} for number in range(10)] for word in ("old", "new"))
    async with a_host(tmp_path) as host:
        await host.list(*old)
    restart(tmp_path, boot=True)
    async with a_host(tmp_path) as host:
        assert set(await host.list(*new)) >= {one["name"] for one in new}
        [reason] = host.reasons()
        assert reason.startswith("not listed since the boot: old")
        assert (len(await host.supervisor.dismiss("")), host.reasons()) == (10, [])


@pytest.mark.parametrize("missing", [[], {"Web!": 80}, {"web": 0}, {"web": None}, {"\ud800": 80}])
@in_virtual_time
async def test_a_damaged_record_is_ignored(tmp_path, missing):
    (tmp_path / "snapshot.sources").write_text(json.dumps({"names": [], "kept": {}, "missing": missing}))
    async with a_host(tmp_path) as host:
        assert await host.list(API | {"port": 80}) == {"api": "80"}


@in_virtual_time
async def test_a_dismissal_waits_only_briefly_for_a_hanging_disk(tmp_path, monkeypatch):
    (tmp_path / "snapshot.sources").write_text(json.dumps({"names": [], "kept": {}, "missing": {"web": 80}}))
    monkeypatch.setattr(sources, "in_thread", lambda *arguments: trio.sleep_forever())
    async with a_host(tmp_path) as host:
        assert (await host.supervisor.dismiss("web"), trio.current_time()) == (["web"], pytest.approx(SAVE_WAIT_S))


def test_only_the_most_recent_services_are_remembered():
    missing = MissingServices()
    missing.restore({"missing": {f"s{number}": 80 for number in range(MISSING_MAX)}, "expected": {"new": 80}}, True)
    assert missing.dismiss("") == [*(f"s{number}" for number in range(1, MISSING_MAX)), "new"]
