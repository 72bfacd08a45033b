"""Crashed instances, and the end of those and of missing services, with a real node in virtual time."""

from __future__ import annotations

import json

import pytest
import trio

from gossipd.config.service_lists import PATH_BYTES_MAX, read_instance
from gossipd.config.services import Service
from gossipd.core.commands import SetTags
from gossipd.daemon.services import retirements
from gossipd.daemon.services.missing import FILES_LENGTH_MAX, MissingServices
from gossipd.daemon.services.retirements import RETIRED_S
from tests.support.virtual import call_without_thread, in_virtual_time
from tests.unit.daemon.services.test_missing import GONE, restart
from tests.unit.daemon.services.test_sources import WEB, a_host, no_threads  # noqa: F401

CRASHED = WEB | {"held": "crashed", "origin": "container web-1"}
RETIRED = {"retired:web": "yes"}


@pytest.fixture(autouse=True)
def no_thread_for_files(monkeypatch):
    monkeypatch.setattr(retirements, "in_thread", call_without_thread)


@pytest.fixture
def files(tmp_path):
    (tmp_path / "units").mkdir()
    paths = [tmp_path / "units" / name for name in "ab"]
    for path in paths:
        path.touch()
    return paths


@pytest.mark.parametrize(
    ("keys", "commands"), [({}, []), ({"run_by": "web@a\\x2db.service"}, ["journalctl -eu 'web@a\\x2db.service'"])]
)
@in_virtual_time
async def test_a_crashed_instance_gets_no_traffic_and_has_advice(tmp_path, keys, commands):
    async with a_host(tmp_path) as host:
        unit = {"run-by:web": keys["run_by"]} if keys else {}
        assert (await host.list(CRASHED | keys), host.used()) == ({"web": GONE, **unit}, [])
        explanation = host.supervisor.explanations()["web"]
        assert [part.text for part in explanation.advice if part.is_command] == [
            *commands,
            "gossipctl reset-failed web",
        ]


@in_virtual_time
async def test_a_dismissal_outlasts_a_restart_and_is_announced_for_a_while(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(CRASHED)
        assert [await host.supervisor.dismiss(name) for name in ("we", "web", "")] == [[], ["web"], []]
        assert host.engine.tags == RETIRED
        await trio.sleep(RETIRED_S - 2)
        assert [await host.announced(), await host.announced(), await host.announced()][::2] == [RETIRED, {}]
    (tmp_path / "snapshot").touch()
    async with a_host(tmp_path) as host:
        assert await host.announced() == {}


@in_virtual_time
async def test_a_dismissal_hides_no_further_crash(tmp_path):
    sibling = WEB | {"port": 81, "origin": "container web-2"}
    async with a_host(tmp_path) as host:
        await host.list(CRASHED, sibling)
        await host.supervisor.dismiss("web")
        assert [*await host.announced()] == ["web"]
        assert await host.list(CRASHED, sibling | {"held": "crashed"}) == {"web": "81:down:exited"}
        await host.supervisor.dismiss("web")
        assert (await host.list(WEB), await host.list(CRASHED)) == ({"web": "80"}, {"web": GONE})


@pytest.mark.parametrize(("crash_id", "expected"), [("first", {}), ("second", {"web": GONE})])
@in_virtual_time
async def test_a_dismissal_hides_no_crash_that_happens_while_the_daemon_is_down(tmp_path, crash_id, expected):
    async with a_host(tmp_path) as host:
        await host.list(CRASHED | {"crash_id": "first"})
        await host.supervisor.dismiss("web")
    host.file.write_text(json.dumps({"services": [CRASHED | {"crash_id": crash_id}]}))
    (tmp_path / "snapshot").touch()
    async with a_host(tmp_path) as host:
        assert await host.announced() == expected


@in_virtual_time
async def test_a_dismissed_crash_is_not_missing_after_a_boot(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(CRASHED, CRASHED | {"name": "api"})
        await host.supervisor.dismiss("web")
    restart(tmp_path, boot=True)
    async with a_host(tmp_path) as host:
        assert await host.announced() == {"api": GONE}


@in_virtual_time
async def test_the_deletion_of_its_file_retires_an_instance_only_once_it_has_crashed(tmp_path, files):
    async with a_host(tmp_path) as host:
        await host.list(WEB | {"defined_in": str(files[0])})
        files[0].unlink()
        assert await host.announced() == await host.announced() == {"web": "80"}
        await host.list(CRASHED | {"defined_in": str(files[0])})
        assert await host.announced() == RETIRED
        files[0].touch()
        assert await host.announced() == {"web": GONE}


@pytest.mark.parametrize(("extra", "expected"), [(0, 1), (1, 0)])
def test_the_paths_of_a_service_are_remembered_up_to_a_limit(extra, expected):
    missing = MissingServices()
    missing.expect([Service("web", port, defined_in="/" * (FILES_LENGTH_MAX + extra)) for port in (80, 81)])
    assert len(missing.record()["files"]) == expected


@pytest.mark.parametrize(
    ("second", "deletes", "expected"),
    [("b", "ab", RETIRED), ("b", "a", {"web": GONE}), (None, "ab", {"web": GONE}), ("b", "ab.", {"web": GONE})],
)
@in_virtual_time
async def test_a_service_is_not_missing_if_all_its_files_were_deleted(tmp_path, files, second, deletes, expected):
    async with a_host(tmp_path) as host:
        await host.list(WEB | {"port": 81, "defined_in": str(files[0])}, WEB | {"defined_in": second and str(files[1])})
    for name in deletes:  # Without its directory, a file may only be on a disk that is not mounted.
        (tmp_path / "units").rmdir() if name == "." else (tmp_path / "units" / name).unlink()
    restart(tmp_path, boot=True)
    async with a_host(tmp_path) as host:
        assert await host.announced() == expected


@in_virtual_time
async def test_a_lookup_that_hangs_delays_nothing_else(tmp_path, monkeypatch):
    monkeypatch.setattr(retirements, "in_thread", lambda *arguments: trio.sleep_forever())
    hanging = CRASHED | {"defined_in": "/hangs/web"}
    async with a_host(tmp_path) as host:
        await host.list(hanging)
        assert await host.list(hanging, WEB | {"name": "api"}) == {"web": GONE, "api": "80"}
        await host.supervisor.dismiss("web")
        await trio.sleep(RETIRED_S)
        assert await host.announced() == {"api": "80"}


@in_virtual_time
async def test_a_retirement_gives_its_room_to_a_service(tmp_path):
    async with a_host(tmp_path) as host:
        await host.engine.run_command(SetTags({"note": "x" * 479}, []))
        await host.list(CRASHED)
        await host.supervisor.dismiss("web")
        assert set(await host.announced()) == {"note", "retired:web"}
        assert (set(await host.list(CRASHED, WEB | {"name": "api"})), host.reasons()) == ({"note", "api"}, [])


@pytest.mark.parametrize(
    "keys", [{"defined_in": "web"}, {"defined_in": "/" * (PATH_BYTES_MAX + 1)}, {"run_by": "-f"}, {"run_by": "web"}]
)
def test_a_path_or_a_unit_that_cannot_be_one_is_refused(keys):
    read_instance(WEB | {"defined_in": "/" * PATH_BYTES_MAX, "run_by": "web.service"})
    with pytest.raises(ValueError, match=f"{[*keys][0]}: expected"):
        read_instance(WEB | keys)


@in_virtual_time
async def test_the_unit_of_a_crashed_instance_stays_announced_until_it_is_up_or_gone(tmp_path):
    unit = {"run_by": "web.service"}
    async with a_host(tmp_path) as host:
        assert "run-by:web" not in await host.list(WEB | unit | {"held": "starting"})
        assert (await host.list(CRASHED | unit))["run-by:web"] == "web.service"
        assert "run-by:web" in await host.list(WEB | unit | {"held": "starting"})
        await host.list(WEB | unit)
        await trio.sleep(60)
        assert "run-by:web" not in await host.announced()
