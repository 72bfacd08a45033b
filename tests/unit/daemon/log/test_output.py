"""Log formats, and the handlers for stderr, the journal and RPC clients."""

from __future__ import annotations

import json
import logging
import os
import re
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossipd.daemon.log import output as logs
from gossipd.daemon.log.member_events import SUMMARY_FIELDS_MAX, journal_fields
from gossipd.daemon.log.output import (
    LINE_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    RING_LINES,
    JournalHandler,
    LogRing,
    StderrHandler,
    journal_lines,
    json_line,
    serf_line,
    stderr_is_journal,
    text_line,
)
from gossipd.daemon.log.service_changes import FIELD_BYTES_MAX


def a_record(level: int = logging.INFO, text: str = "member failed name=%s", *args: object) -> logging.LogRecord:
    return logging.LogRecord("gossipd.gossiper", level, "f.py", 1, text, args or ("bea",) * text.count("%s"), None)


@pytest.fixture(autouse=True)
def colors_are_wanted(monkeypatch):
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")


class Pipe:
    """A pipe whose reader may be slow."""

    def __init__(self) -> None:
        self.reader, self.writer = os.pipe()
        os.set_blocking(self.reader, False)

    def read(self) -> str:
        try:
            return os.read(self.reader, 1 << 20).decode()
        except BlockingIOError:
            return ""


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    made = Pipe()
    yield made
    os.close(made.reader)
    os.close(made.writer)


def handler_on(pipe: Pipe) -> StderrHandler:
    return StderrHandler(pipe.writer, journal_lines)


def test_lines_for_people_have_time_level_and_subsystem_and_warnings_a_colour_on_a_terminal(monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True, raising=False)
    time, level, text = text_line(a_record()).split(maxsplit=2)
    assert len(time) == len("12:34:56.789") and level == "info" and text == "gossiper: member failed name=bea"
    assert text_line(a_record(logging.WARNING)).startswith("\x1b[33m")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: False, raising=False)
    line = text_line(a_record(logging.WARNING))
    assert "\x1b" not in line and line[4] == "-"


@pytest.mark.parametrize(
    "level, prefix", [(logging.DEBUG, "<7>"), (logging.INFO, "<6>"), (logging.WARNING, "<4>"), (logging.ERROR, "<3>")]
)
def test_lines_for_the_journal_begin_with_their_priority(level, prefix):
    assert journal_lines(a_record(level)) == prefix + "gossiper: member failed name=bea"


FORGED = "x\n2026-12-17T08:00:00.000 error   cluster: forged\r\x1b[2K\x85\u2028"


def a_traceback() -> logging.LogRecord:
    record = a_record(logging.ERROR, "name=%s", FORGED)
    try:
        raise ValueError(FORGED)
    except ValueError:
        record.exc_info = sys.exc_info()
    return record


@pytest.mark.parametrize(("format_record", "start"), [(text_line, ""), (journal_lines, "<3>"), (serf_line, "")])
def test_text_from_peers_cannot_forge_a_log_line(format_record, start):
    assert "\n" not in format_record(a_record(logging.INFO, "name=%s", FORGED))
    first, *rest = format_record(a_traceback()).splitlines()
    assert r"x\n2026-12-17T08:00:00.000 error   cluster: forged\r\x1b[2K\x85\u2028" in first
    assert any("forged" in line for line in rest)
    assert all(line.startswith(start + "    ") and line.isprintable() for line in rest)


def test_json_lines_are_objects():
    line = json_line(a_record(logging.WARNING, 'quote " and\nnewline'))
    assert "\n" not in line
    assert json.loads(line) | {"time": 0} == {
        "time": 0,
        "level": "warning",
        "logger": "gossipd.gossiper",
        "text": 'quote " and\\nnewline',
    }
    assert "ValueError: x" in json.loads(json_line(a_traceback()))["text"]


def test_a_reader_that_does_not_read_costs_lines_but_never_stops_the_daemon(pipe, monkeypatch):
    monkeypatch.setattr(logs, "WRITE_TIMEOUT_MS", 1)
    handler = handler_on(pipe)
    for _ in range(1000):
        handler.emit(a_record(logging.INFO, "x" * 1000))
    assert 900 < handler.dropped < 1000
    dropped = handler.dropped
    while pipe.read():
        pass
    handler.emit(a_record(logging.INFO, "after"))
    assert pipe.read() == f"({dropped} lines dropped: the log was not read)\n<6>gossiper: after\n"
    assert handler.dropped == 0


def test_a_reader_that_is_gone_does_no_harm(pipe):
    os.close(pipe.reader)
    handler_on(pipe).emit(a_record())
    pipe.reader = os.open(os.devnull, os.O_RDONLY)


def test_a_line_is_never_longer_than_a_pipe_takes_at_once(pipe):
    handler_on(pipe).emit(a_record(logging.INFO, "x" * 10 * LINE_BYTES_MAX))
    line = pipe.read()
    assert len(line) == LINE_BYTES_MAX and line.endswith(" ...\n")


def test_invalid_unicode_is_written_escaped(pipe):
    handler_on(pipe).emit(a_record(logging.INFO, "name=%s", b"\xff".decode("utf-8", "surrogateescape")))
    assert pipe.read() == "<6>gossiper: name=\\udcff\n"


def test_the_journal_is_recognised_by_device_and_inode(monkeypatch, tmp_path):
    with open(tmp_path / "stderr", "w") as file:
        monkeypatch.setattr(sys, "stderr", file)
        info = os.fstat(file.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{info.st_dev}:{info.st_ino}")
        assert stderr_is_journal()
        monkeypatch.setenv("JOURNAL_STREAM", f"{info.st_dev}:{info.st_ino + 1}")
        assert not stderr_is_journal()
        monkeypatch.delenv("JOURNAL_STREAM")
        assert not stderr_is_journal()


@pytest.mark.parametrize("style, start", [("text", "2"), ("journal", "<4>"), ("json", "{"), ("auto", "2")])
def test_level_and_format_are_as_configured(style, start, monkeypatch, tmp_path):
    monkeypatch.delenv("JOURNAL_STREAM", raising=False)
    logger = logging.getLogger("gossipd")
    before = logger.handlers[:], logger.level, logger.propagate
    with open(tmp_path / "stderr", "w") as file:
        monkeypatch.setattr(sys, "stderr", file)
        try:
            ring = logs.set_up("warning", style)
            logging.getLogger("gossipd.x").info("not this")
            logging.getLogger("gossipd.x").warning("but this")
            assert [line.partition("] ")[2] for line in ring.recent(0)] == ["x: not this", "x: but this"]
        finally:
            logger.handlers[:], logger.level, logger.propagate = before
            logger.setLevel(before[1])
    text = (tmp_path / "stderr").read_text()
    assert text.startswith(start) and "but this" in text and "not this" not in text


# systemd's journal


class Journald:
    """Plays the part of journald: binds its socket and decodes the datagrams that arrive."""

    def __init__(self, path: Path) -> None:
        self.path = str(path)
        self.open()

    def open(self) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(self.path)
        self._socket.setblocking(False)

    def close(self) -> None:
        self._socket.close()
        os.unlink(self.path)

    def entries(self) -> list[list[tuple[str, str]]]:
        entries = []
        with suppress(BlockingIOError):
            while True:
                entries.append(list(self._fields(self._socket.recv(1 << 20))))
        return entries

    def _fields(self, data: bytes) -> Iterator[tuple[str, str]]:
        while data:
            line, _, data = data.partition(b"\n")
            name, equals, value = line.partition(b"=")
            if not equals:
                size = int.from_bytes(data[:8], "little")
                value, end, data = data[8 : 8 + size], data[8 + size : 9 + size], data[9 + size :]
                assert end == b"\n"
            yield name.decode(), value.decode()


@pytest.fixture
def journald(tmp_path: Path) -> Iterator[Journald]:
    made = Journald(tmp_path / "socket")
    yield made
    made.close()


def record_about(kind: str, *names: str) -> logging.LogRecord:
    record = a_record(logging.WARNING)
    record.__dict__.update(journal_fields(names, kind))
    return record


def test_the_journal_gets_members_and_events_as_fields(journald):
    handler = JournalHandler(journald.path, "gossipd")
    handler.emit(record_about("member-failed", "bea", "cal"))
    handler.emit(a_record())
    common = [("MESSAGE", "gossiper: member failed name=bea"), ("PRIORITY", "4"), ("SYSLOG_IDENTIFIER", "gossipd")]
    members = [("GOSSIPD_MEMBER", "bea"), ("GOSSIPD_MEMBER", "cal"), ("GOSSIPD_EVENT", "member-failed")]
    assert journald.entries() == [common + members, [common[0], ("PRIORITY", "6"), common[2]]]


def test_a_name_cannot_forge_a_field(journald):
    name = "x\nPRIORITY=0\nMESSAGE=forged\udcff"
    JournalHandler(journald.path, "gossipd").emit(record_about("member-join", name))
    [entry] = journald.entries()
    assert entry[3:] == [("GOSSIPD_MEMBER", name.replace("\udcff", "?")), ("GOSSIPD_EVENT", "member-join")]


def test_a_traceback_is_one_entry_of_the_journal(journald):
    JournalHandler(journald.path, "gossipd").emit(a_traceback())
    [[(_, message), *_]] = journald.entries()
    first, *rest = message.split("\n")
    assert first.startswith("gossiper: name=x\\n2026") and all(line.startswith("    ") for line in rest)


def test_the_largest_entry_fits_into_a_datagram(journald):
    record = record_about("member-failed", *["\n" + 511 * "x"] * SUMMARY_FIELDS_MAX)
    record.fields.append(("GOSSIPD_SERVICES", "x" * FIELD_BYTES_MAX))
    record.msg, record.args = "x" * 10 * MESSAGE_BYTES_MAX, ()
    handler = JournalHandler(journald.path, "gossipd")
    handler.emit(record)
    assert handler.dropped == 0 and len(journald.entries()[0]) == 5 + SUMMARY_FIELDS_MAX


def test_a_journald_that_hangs_costs_lines_and_one_short_wait(journald, monkeypatch):
    handler = JournalHandler(journald.path, "gossipd")
    real_poll = handler._poll
    waits_ms = []

    def poll(timeout_ms: int) -> list[tuple[int, int]]:
        events = real_poll.poll(timeout_ms)
        if timeout_ms and not events:
            waits_ms.append(timeout_ms)
        return events

    monkeypatch.setattr(handler, "_poll", SimpleNamespace(poll=poll))
    for _ in range(5000):
        handler.emit(a_record())
    assert waits_ms == [logs.WRITE_TIMEOUT_MS] and logs.WRITE_TIMEOUT_MS < 1000
    taken, dropped = len(journald.entries()), handler.dropped
    assert taken + dropped == 5000 and dropped > 1000
    handler.emit(a_record())
    assert [entry[0][1] for entry in journald.entries()] == [
        f"({dropped} lines dropped: the log was not read)",
        "gossiper: member failed name=bea",
    ]


def test_a_new_socket_of_journald_is_found_again(journald):
    handler = JournalHandler(journald.path, "gossipd")
    journald.close()
    handler.emit(a_record())
    assert handler.dropped == 1
    journald.open()
    handler.emit(a_record())
    assert len(journald.entries()) == 2 and handler.dropped == 0


@pytest.mark.parametrize(
    ("style", "is_journal", "has_socket", "native"),
    [
        ("auto", True, True, True),
        ("journal", True, True, True),
        ("json", True, True, True),
        ("text", True, True, True),
        ("journal", False, True, False),
        ("auto", False, True, False),
        ("auto", True, False, False),
    ],
)
def test_fields_need_a_journal_on_stderr_and_its_socket(monkeypatch, journald, style, is_journal, has_socket, native):
    monkeypatch.setattr(logs, "JOURNAL_SOCKET", journald.path if has_socket else "/nowhere/socket")
    monkeypatch.setattr(logs, "stderr_is_journal", lambda: is_journal)
    monkeypatch.setattr(logs, "install", lambda handler, level: handler)
    assert isinstance(logs.set_up("info", style), JournalHandler) is native


# what RPC clients see


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    made = logging.getLogger("gossipd.test")
    before = made.handlers[:], made.level
    made.propagate = False
    yield made
    made.handlers[:] = before[0]
    made.setLevel(before[1])
    made.propagate = True


def a_ring(logger: logging.Logger, level: int = logging.INFO) -> LogRing:
    ring = LogRing(logger, level)
    logger.handlers[:] = [ring]
    return ring


def test_the_last_lines_are_kept_in_serfs_form(logger):
    ring = a_ring(logger)
    for level in (logging.INFO, logging.WARNING, logging.ERROR, logging.CRITICAL):
        logger.log(level, "member failed name=%s", "bea")
    words = [
        re.fullmatch(r"\d{4}/\d\d/\d\d \d\d:\d\d:\d\d \[(\w+)\] test: member failed name=bea", line)[1]
        for line in ring.recent(0)
    ]
    assert words == ["INFO", "WARN", "ERR", "ERR"]
    assert len(ring.recent(logging.WARNING)) == 3
    for number in range(1000):
        logger.info("line %d", number)
    assert len(ring.recent(0)) == RING_LINES and ring.recent(0)[-1].endswith("line 999")
    logger.info("x" * 100_000)
    assert len(ring.recent(0)[-1]) == LINE_BYTES_MAX


def test_debug_lines_are_recorded_only_while_a_listener_wants_them(logger):
    ring = a_ring(logger)
    received: list[str] = []

    def listener(level: int, line: str) -> None:
        received.append(line)

    def other(level: int, line: str) -> None:
        received.append("other")

    logger.debug("before")
    ring.add_listener(listener, logging.DEBUG)
    ring.add_listener(other, logging.ERROR)
    logger.debug("during")
    ring.remove_listener(listener)
    logger.debug("after")
    logger.error("error")
    ring.remove_listener(other)
    logger.error("nobody")
    assert [line.partition(": ")[2] or line for line in received] == ["during", "other"]
    assert [line.partition(": ")[2] for line in ring.recent(0)] == ["during", "error", "nobody"]


def test_the_ring_keeps_debug_lines_if_the_daemon_logs_them(logger):
    ring = a_ring(logger, logging.DEBUG)
    logger.debug("detail")
    assert len(ring.recent(0)) == 1


def test_a_listener_at_level_0_receives_debug_lines(logger):
    ring = a_ring(logger)
    logger.parent = logging.Logger("parent", logging.WARNING)
    levels: list[int] = []
    try:
        ring.add_listener(lambda level, line: levels.append(level), 0)
        logger.debug("detail")
    finally:
        logger.parent = logging.getLogger("gossipd")
    assert levels == [logging.DEBUG]


def test_a_higher_log_level_applies_to_the_output_while_clients_still_get_info_lines(pipe):
    logger = logging.getLogger("gossipd")
    handlers, level, propagate = logger.handlers[:], logger.level, logger.propagate
    try:
        ring = logs.install(handler_on(pipe), logging.DEBUG)
        logs.change_level("error")
        logger.debug("detail")
        logger.info("news")
    finally:
        logger.handlers[:] = handlers
        logger.setLevel(level)
        logger.propagate = propagate
    assert pipe.read() == ""
    assert [line.rpartition(": ")[2] for line in ring.recent(0)] == ["news"]


def test_a_line_of_exactly_the_maximum_length_is_not_truncated(pipe):
    line = "x" * (LINE_BYTES_MAX - 1) + "\n"
    handler_on(pipe).write_line(line.encode())
    assert pipe.read() == line


@pytest.mark.parametrize(
    ("style", "format_record"), [("auto", logs.journal_message), ("json", json_line), ("text", text_line)]
)
def test_the_message_in_the_journal_has_the_configured_format(monkeypatch, journald, style, format_record):
    monkeypatch.setattr(logs, "JOURNAL_SOCKET", journald.path)
    monkeypatch.setattr(logs, "stderr_is_journal", lambda: True)
    monkeypatch.setattr(logs, "install", lambda handler, level: handler)
    record = a_record(logging.CRITICAL)
    logs.set_up("info", style, "serf").emit(record)
    assert journald.entries() == [
        [("MESSAGE", format_record(record)), ("PRIORITY", "2"), ("SYSLOG_IDENTIFIER", "serf")]
    ]


def test_each_format_gives_the_time_of_the_record(monkeypatch):
    monkeypatch.setattr(logs.time, "localtime", logs.time.gmtime)
    record = a_record(logging.ERROR, "text")
    record.created, record.msecs = 1_700_000_000.0071, 7.1
    assert json.loads(json_line(record))["time"] == 1_700_000_000.007
    assert serf_line(record) == "2023/11/14 22:13:20 [ERR] gossiper: text"
    monkeypatch.setattr(sys.stderr, "isatty", lambda: False, raising=False)
    assert text_line(record) == "2023-11-14T22:13:20.007 error   gossiper: text"
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True, raising=False)
    assert text_line(record) == "\x1b[31m22:13:20.007 error   gossiper: text\x1b[0m"


def test_listeners_get_the_lines_of_their_own_levels_and_the_most_verbose_one_decides_what_is_recorded(logger):
    ring, received = a_ring(logger), []
    for wanted in (logging.ERROR, logging.DEBUG, logging.WARNING):
        ring.add_listener(lambda level, line, wanted=wanted: received.append((wanted, level)), wanted)
    logger.debug("detail")
    logger.warning("news")
    assert received == [
        (logging.DEBUG, logging.DEBUG),
        (logging.DEBUG, logging.WARNING),
        (logging.WARNING, logging.WARNING),
    ]


@pytest.mark.parametrize("character", 'a"ü😀\n')
def test_long_lines_and_the_notice_of_dropped_ones_are_json_too(pipe, character):
    handler = StderrHandler(pipe.writer, json_line, logs.json_notice)
    handler.dropped = 2
    handler.emit(a_record(text=character * 5000))
    notice, line = pipe.read().splitlines()
    assert json.loads(notice)["text"].startswith("(2 lines dropped")
    assert json.loads(line)["text"].endswith(" ...") and LINE_BYTES_MAX - 13 < len(line) < LINE_BYTES_MAX


@pytest.mark.parametrize(("no_color", "term", "escapes"), [("", "xterm", 2), ("1", "xterm", 0), ("", "dumb", 0)])
@pytest.mark.parametrize("text", ["short", "ü" * 5000, "a" + "ü" * 5000], ids=["short", "even", "odd"])
def test_a_color_is_used_only_if_it_is_wanted_and_always_ends(pipe, monkeypatch, no_color, term, escapes, text):
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setenv("TERM", term)
    StderrHandler(pipe.writer, text_line).emit(a_record(logging.WARNING, text))
    assert pipe.read().count("\x1b") == escapes
