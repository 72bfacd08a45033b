"""A list gets the errors and warnings of [[service]] tables as troubles, and stays in effect."""

from __future__ import annotations

import json

import pytest
import tomli_w
import trio

from gossipd.config.service_lists import PROBLEMS_MAX
from gossipd.daemon.services.list_findings import REDEPLOY_S
from gossipd.daemon.settings.warnings import read_settings
from gossipd.errors import ConfigError
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.services.test_sources import WEB, a_host, no_threads  # noqa: F401

pytestmark = pytest.mark.slow

NEXT = WEB | {"port": 81}
OLD, NEW = WEB | {"tags": ["v1"]}, NEXT | {"tags": ["v2"]}


def said_of_tables(directory, services):
    path = directory / "settings.toml"
    path.write_text(tomli_w.dumps({"service": services}))
    try:
        return [*read_settings([str(path)], ()).notices]
    except ConfigError as error:
        return [str(error)]


async def reasons_after(host, seconds):
    host.reasons()
    await trio.sleep(seconds)
    return host.reasons()


@pytest.mark.parametrize(
    ("services", "words"),
    [
        ([OLD, NEW], "share their tags; use the same tags, or another name"),
        ([OLD, NEXT], "share their tags"),
        ([WEB, WEB | {"http": "/"}], "a further instance needs another port or address"),
        ([WEB | {"labels": ["a"]}, NEXT | {"labels": ["b"]}], "share their labels, so the last value applies"),
        ([WEB | {"meta": {"a": "1"}}, NEXT | {"meta": {"a": "2"}}], "share their meta"),
        ([WEB | {"http": ""}], "is empty, so the check is only a TCP connection"),
        ([NEXT | {"http": "http://shop.example/?secret"}], "goes to port 80 and not to 81"),
        ([WEB | {"interval": 5000}], "5000 means 5000 seconds"),
        ([WEB | {"labels": ["secret\b"]}], "is a backspace"),
        (
            [WEB | {"http": "http://198.51.100.1/?secret"}],
            "http names 198.51.100.1, which is not an address",
        ),
        ([WEB | {"http": "http://198.51.100.1/", "address": "198.51.100.2"}], "but the check connects to 198.51.100.2"),
        ([WEB | {"tags": ["a", "b"]}, NEXT | {"tags": ["b", "a", "a"]}], ""),
        ([WEB | {"labels": ["a"]}, NEXT], ""),
        ([OLD, NEW | {"name": "api"}], ""),
        ([NEXT | {"http": "http://shop.example:80/", "interval": 300}], ""),
    ],
)
@in_virtual_time
async def test_a_list_has_a_trouble_if_the_same_tables_have_an_error_or_a_warning(tmp_path, services, words):
    async with a_host(tmp_path) as host:
        assert "web" in await host.list(*services)
        reasons = await reasons_after(host, REDEPLOY_S)
        for said in reasons, said_of_tables(tmp_path, services):
            assert [words in text for text in said] == ([True] if words else [])
        assert "secret" not in str(reasons)
        await host.list(WEB)
        assert host.reasons() == []


@pytest.mark.parametrize(
    ("services", "is_trouble"),
    [
        ([OLD, NEW | {"held": "starting"}], False),
        ([OLD | {"held": "exited"}, NEW], False),
        ([OLD | {"held": "exited"}, NEW | {"held": "exited"}], False),
        ([OLD, OLD | {"held": "exited"}], False),
        ([OLD, NEW | {"held": "exited"}], True),
        ([OLD | {"held": "unhealthy"}, NEW], True),
    ],
)
@in_virtual_time
async def test_an_instance_without_traffic_counts_only_if_it_has_left_its_tags_behind(tmp_path, services, is_trouble):
    async with a_host(tmp_path) as host:
        await host.list(*services)
        assert len(await reasons_after(host, 10 * REDEPLOY_S)) == is_trouble


@in_virtual_time
async def test_a_redeploy_with_new_tags_is_quiet_and_two_files_are_compared(tmp_path):
    async with a_host(tmp_path) as host:
        for _ in range(3):
            await host.list(OLD, NEW)
            assert await reasons_after(host, REDEPLOY_S - 1) == []
            await host.list(NEW)
            assert host.reasons() == []
        (tmp_path / "b.json").write_text(json.dumps({"services": [OLD | {"origin": "vm old"}]}))
        await host.announced()
        [reason] = await reasons_after(host, REDEPLOY_S)
        assert reason.startswith(f"vm old in {tmp_path}/b.json: tags: differs")


@in_virtual_time
async def test_only_so_many_findings_are_shown(tmp_path):
    async with a_host(tmp_path) as host:
        await host.list(*(WEB | {"port": port, "http": ""} for port in range(1, PROBLEMS_MAX + 2)))
        assert len(host.reasons()) == PROBLEMS_MAX
