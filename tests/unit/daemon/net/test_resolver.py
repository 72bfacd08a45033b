"""Resolving the names of a join, with a fake name service."""

from __future__ import annotations

import socket
from types import SimpleNamespace

import pytest
import trio

from gossipd.daemon.net.resolver import LookupFailure, resolve, resolve_all
from tests.support.virtual import in_virtual_time

ERRORS = {
    "unknown": socket.gaierror(socket.EAI_NONAME, "Name not known"),
    "empty": socket.gaierror(socket.EAI_NODATA, "No address"),
    "busy": socket.gaierror(socket.EAI_AGAIN, "Try again"),
    "threadless": RuntimeError("no thread"),
    "mute": OSError(),
    "bug": KeyError(),
}


@pytest.fixture(autouse=True)
def name_service(monkeypatch):
    async def getaddrinfo(host, port, type):
        await trio.sleep(60 if host == "slow" else 1)
        if host in ERRORS:
            raise ERRORS[host]
        return [(socket.AF_INET, type, 0, "", (ip, port)) for ip in ("10.0.0.2", "10.0.0.1", "10.0.0.2")]

    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)


@pytest.mark.parametrize(("text", "port"), [("db", 7946), ("ann/db:80", 80)])
@in_virtual_time
async def test_a_name_gives_each_of_its_addresses_once_and_in_order(text, port):
    assert await resolve(text, 7946) == [("10.0.0.2", port), ("10.0.0.1", port)]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("/db", "empty node name provided"),
        ("unknown:80", "lookup unknown: no such host"),
        ("empty", "lookup empty: no such host"),
        ("010.0.0.1", "lookup 010.0.0.1: no such host"),
        ("busy", "lookup busy: Try again"),
        ("mute", "lookup mute: no such host"),
        ("threadless", "lookup threadless: no thread"),
    ],
)
@in_virtual_time
async def test_a_failure_is_worded_like_serfs(text, reason):
    assert (await resolve(text, 7946)).serf_text == f"Failed to resolve {text}: {reason}"


@in_virtual_time
async def test_neither_a_slow_lookup_nor_a_bug_affects_the_other_names():
    reported = []
    slow, bug, db = await resolve_all(["slow", "bug", "db"], 7946, SimpleNamespace(report=reported.append))
    assert (slow.description, bug.description, len(db)) == ("the name service does not respond", "internal error", 2)
    assert slow.serf_text == "Failed to resolve slow: lookup slow: i/o timeout"
    assert (reported, trio.current_time()) == ([ERRORS["bug"]], 10)


def test_a_long_reason_is_cut_short():
    assert LookupFailure("db", "x" * 300).description == "x" * 200


@in_virtual_time
async def test_only_the_first_32_addresses_of_a_name_are_used(monkeypatch):
    addresses = [(f"10.0.0.{number}", 80) for number in range(33)]

    async def getaddrinfo(host, port, type):
        return [(socket.AF_INET, type, 0, "", address) for address in addresses]

    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)
    assert await resolve("db", 80) == addresses[:32]


@in_virtual_time
async def test_an_invalid_port_is_rejected_before_any_lookup():
    failure = await resolve("ann/db:http", 7946)
    assert (failure.text, failure.host, failure.timed_out, trio.current_time()) == ("ann/db:http", "", False, 0)
    assert "port" in failure.description
