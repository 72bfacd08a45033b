"""Stdout of `serf agent`: output and log, and the log in syslog."""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from gossipd.serfcli.agent import syslog
from gossipd.serfcli.agent.console import Console
from gossipd.serfcli.agent.syslog import Syslog
from gossipd.serfcli.output import Failed

STAMP = re.compile(r"\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ")
agent = logging.getLogger("gossipd.agent")


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    logger = logging.getLogger("gossipd")
    before = logger.handlers[:], logger.level, logger.propagate
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    logger.handlers[:] = []
    yield logger
    logger.handlers[:], level, logger.propagate = before
    logger.setLevel(level)


@pytest.fixture
def console(logger: logging.Logger) -> Iterator[tuple[Console, Callable[[], list[str]]]]:
    read_end, write_end = os.pipe()
    os.set_blocking(read_end, False)
    made = Console(write_end)
    logger.addHandler(made)

    def written() -> list[str]:
        try:
            return STAMP.sub("", os.read(read_end, 65536).decode()).split("\n")[:-1]
        except BlockingIOError:
            return []

    yield made, written
    os.close(read_end)
    os.close(write_end)


def test_the_log_waits_until_it_may_be_seen_and_output_does_not(console):
    made, written = console
    agent.info("one")
    made.say("Starting")
    assert written() == ["==> Starting"]
    made.show_log()
    agent.info("two")
    assert written() == ["    [INFO] agent: one", "    [INFO] agent: two"]


# syslog


@pytest.fixture
def devlog(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    path = str(tmp_path / "log")
    monkeypatch.setattr(syslog, "SOCKETS", (str(tmp_path / "not-there"), path))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(path)
        listener.setblocking(False)
        yield listener


@pytest.mark.parametrize(
    "facility, level, priority",
    [
        ("LOCAL0", logging.INFO, 133),
        ("LOCAL0", logging.ERROR, 131),
        ("LOCAL7", logging.WARNING, 188),
        ("daemon", logging.INFO, 29),
        ("KERN", logging.DEBUG, 6),
    ],
)
def test_syslog_gets_datagrams_without_time_and_level(logger, devlog, facility, level, priority):
    logger.addHandler(Syslog(facility))
    agent.log(level, "Received event: member-join")
    line = devlog.recv(1000).decode()
    assert re.fullmatch(
        rf"<{priority}>\w{{3}} [ \d]\d \d\d:\d\d:\d\d serf\[{os.getpid()}\]: "
        r"agent: Received event: member-join\n",
        line,
    )


def test_syslog_that_goes_away_is_no_harm(logger, devlog):
    logger.addHandler(Syslog("LOCAL0"))
    devlog.close()
    agent.info("nobody hears")


def test_a_facility_that_is_none_and_a_syslog_that_is_not_there(monkeypatch, tmp_path):
    with pytest.raises(Failed, match="invalid syslog facility: BOGUS"):
        Syslog("BOGUS")
    monkeypatch.setattr(syslog, "SOCKETS", (str(tmp_path / "no"),))
    with pytest.raises(Failed, match="Unix syslog delivery error"):
        Syslog("LOCAL0")
