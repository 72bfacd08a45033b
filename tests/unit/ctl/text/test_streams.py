"""Payloads on standard input, write errors on standard output, and the progress message on standard error."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from gossipd.ctl.cli.arguments import UsageError, parse
from gossipd.ctl.cli.payload import read_payload
from gossipd.ctl.text import progress
from gossipd.ctl.text.stdout import OutputLost, TolerantStdout, raise_on_lost_output
from tests.unit.ctl.stdin import stdin

CLEAR = "\r\x1b[K"


def test_standard_input_may_hold_exactly_one_mebibyte(monkeypatch):
    stdin(monkeypatch, bytes(2**20))
    assert len(read_payload(parse(["event", "big", "-"]))) == 2**20
    stdin(monkeypatch, bytes(2**20 + 1))
    with pytest.raises(UsageError, match="more than 1048576 bytes"):
        read_payload(parse(["event", "big", "-"]))


@pytest.mark.parametrize(("name", "limit"), [("query", 3), ("exec", 3), ("event", 5)])
def test_the_limit_for_a_payload_depends_on_the_command_and_counts_bytes(monkeypatch, name, limit):
    monkeypatch.setattr("gossipd.ctl.cli.payload.BODY_BYTES_MAX", 3)
    monkeypatch.setattr("gossipd.ctl.cli.payload.STDIN_BYTES_MAX", 5)
    longest = "\u00e9".rjust(limit - 1, "-")
    arguments = parse([name, "--", longest, longest + "x"])
    assert (read_payload(arguments, 0), read_payload(arguments, 2)) == (longest.encode(), None)
    with pytest.raises(UsageError, match=f"more than {limit} bytes in the arguments"):
        read_payload(arguments)


def test_standard_input_that_cannot_be_read_is_a_usage_error(ctl, monkeypatch):
    with open(os.open(os.devnull, os.O_WRONLY)) as unreadable:
        monkeypatch.setattr(sys, "stdin", unreadable)
        code, _, err = ctl("event", "deploy", "-")
    assert code == 2 and "cannot read standard input: Bad file descriptor" in err


@pytest.mark.parametrize("text", ["short", "x" * 1_000_000], ids=["flush", "write"])
def test_after_a_failed_write_the_error_is_kept_and_later_output_is_discarded(text):
    with open("/dev/full", "w") as full:
        stdout = TolerantStdout(full)
        stdout.writelines([text])
        stdout.flush()
        first = stdout.error
        stdout.write(text)
        stdout.flush()
    assert first.errno == errno.ENOSPC and stdout.error is first


@pytest.mark.parametrize("ask", [raise_on_lost_output, progress.exit_when_reader_closes])
def test_a_failed_write_ends_a_command_that_asked_for_it(alarm, ask):
    with open("/dev/full", "w") as full, pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdout", TolerantStdout(full))
        ask()
        with pytest.raises(OutputLost):
            print("line", flush=True)


class FakeAlarm:
    """Stands in for the signal module. The alarm goes off only when the test calls `ring`."""

    SIGALRM, SIG_DFL, ITIMER_REAL = signal.SIGALRM, signal.SIG_DFL, signal.ITIMER_REAL

    def __init__(self):
        self.handler, self.timer = self.SIG_DFL, (0.0, 0.0)

    def signal(self, number, handler):
        self.handler = handler

    def setitimer(self, which, first_s, interval_s=0.0):
        self.timer = first_s, interval_s

    def ring(self):
        assert self.timer[0], "no alarm is set"
        self.timer = self.timer[1], self.timer[1]
        self.handler(self.SIGALRM, None)


@pytest.fixture
def alarm(monkeypatch):
    monkeypatch.setattr(progress, "signal", fake := FakeAlarm())
    return fake


def test_progress_counts_seconds_makes_room_for_output_and_cleans_up(alarm, monkeypatch, capfd):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(progress, "sys", SimpleNamespace(stderr=SimpleNamespace(isatty=lambda: True)))
    monkeypatch.setattr(progress, "monotonic", iter([100.0, 100.4, 103.0]).__next__)
    with progress.Progress(iter(["one", "two"]).__next__) as shown:
        alarm.ring()
        shown.hide()
        shown.hide()
        assert capfd.readouterr() == ("", f"{CLEAR}one, 0 s {CLEAR}")
        alarm.ring()
    assert capfd.readouterr() == ("", f"{CLEAR}two, 3 s {CLEAR}")
    assert (alarm.handler, alarm.timer) == (signal.SIG_DFL, (0.0, 0.0))


def test_the_reader_of_a_pipe_is_watched_until_it_closes_its_end(alarm, monkeypatch):
    exits = []
    read_end, write_end = os.pipe()
    with open(write_end, "w") as pipe:
        monkeypatch.setattr(progress, "sys", SimpleNamespace(stdout=pipe))
        monkeypatch.setattr(progress, "os", SimpleNamespace(_exit=exits.append))
        progress.exit_when_reader_closes()
        alarm.ring()
        assert exits == []
        os.close(read_end)
        alarm.ring()
    assert exits == [0]


def test_the_timer_is_stopped_before_the_interpreter_shuts_down():
    script = (
        "import atexit, signal; from gossipd.ctl.text.progress import exit_when_reader_closes; "
        "atexit.register(lambda: print(signal.getitimer(signal.ITIMER_REAL))); exit_when_reader_closes()"
    )
    assert subprocess.check_output([sys.executable, "-c", script], text=True, timeout=60) == "(0.0, 0.0)\n"
