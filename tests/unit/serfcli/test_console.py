"""Stdout of `serf agent`: output and log, and the log in syslog."""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossipd.serfcli.agent import syslog
from gossipd.serfcli.agent.syslog import SerfSyslogHandler
from gossipd.serfcli.output import CommandFailed

agent = logging.getLogger("gossipd.agent")


def test_log_lines_are_held_back_but_messages_are_not(console):
    handler, written = console
    agent.info("one")
    handler.print_message("Starting")
    assert written() == ["==> Starting"]
    handler.show_log()
    agent.info("two")
    assert written() == ["    [INFO] agent: one", "    [INFO] agent: two"]


def test_an_empty_line_has_no_prefix(console):
    handler, written = console
    handler.print_message("")
    handler.print_detail("")
    assert written() == ["", ""]


def test_only_a_limited_number_of_log_lines_is_held_back(console, monkeypatch):
    monkeypatch.setattr("gossipd.serfcli.agent.console.HELD_LINES_MAX", 2)
    handler, written = console
    for text in ("one", "two", "three"):
        agent.info(text)
    handler.show_log()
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
        ("FTP", logging.CRITICAL, 90),
    ],
)
def test_syslog_gets_datagrams_without_time_and_level(logger, devlog, facility, level, priority):
    logger.addHandler(SerfSyslogHandler(facility))
    agent.log(level, "Received event: member-join")
    line = devlog.recv(1000).decode()
    assert re.fullmatch(
        rf"<{priority}>\w{{3}} [ \d]\d \d\d:\d\d:\d\d serf\[{os.getpid()}\]: "
        r"agent: Received event: member-join\n",
        line,
    )


def test_logging_does_not_fail_when_syslog_stops(logger, devlog):
    logger.addHandler(SerfSyslogHandler("LOCAL0"))
    devlog.close()
    agent.info("this line is dropped")


def test_an_unknown_facility_or_a_missing_syslog_is_an_error(monkeypatch, tmp_path):
    with pytest.raises(CommandFailed, match="invalid syslog facility: BOGUS"):
        SerfSyslogHandler("BOGUS")
    with pytest.raises(CommandFailed, match="invalid syslog facility: local8"):
        SerfSyslogHandler("local8")
    monkeypatch.setattr(syslog, "SOCKETS", (str(tmp_path / "no"),))
    with pytest.raises(CommandFailed, match="Unix syslog delivery error"):
        SerfSyslogHandler("LOCAL0")


def test_logging_resumes_after_syslog_restarts(logger, devlog, capfd):
    logger.addHandler(SerfSyslogHandler("LOCAL0"))
    path = devlog.getsockname()
    devlog.close()
    os.unlink(path)
    agent.info("dropped")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as restarted:
        restarted.bind(path)
        restarted.setblocking(False)
        agent.info("delivered")
        assert restarted.recv(1000).endswith(b"agent: delivered\n")
    assert capfd.readouterr().err == ""


def test_a_full_syslog_queue_drops_lines_instead_of_blocking(logger, devlog, capfd):
    handler = SerfSyslogHandler("LOCAL0")
    logger.addHandler(handler)
    sent = int(Path("/proc/sys/net/unix/max_dgram_qlen").read_text()) + 10
    for _ in range(sent):
        assert not handler.socket.getblocking()  # This must also hold after the handler has reconnected.
        agent.info("line")
    with pytest.raises(BlockingIOError):
        for _ in range(sent):
            devlog.recv(1000)
    assert capfd.readouterr().err == ""


def test_syslog_gets_control_characters_and_invalid_utf8_escaped(logger, devlog):
    logger.handlers[:] = [SerfSyslogHandler("LOG_LOCAL0")]  # pytest-xdist cannot transfer a captured surrogate.
    agent.info("%s", "é\udcff\n")
    assert devlog.recv(1000).endswith("agent: é\\udcff\\n\n".encode())
