"""Progress messages while gossipctl waits, and errors in text and JSON form."""

from __future__ import annotations

import json
import os
import pty
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from gossipd.core.commands import QueryAnswer
from gossipd.core.events import UserEvent
from gossipd.ctl.commands.events import command as events
from gossipd.ctl.main import main
from gossipd.ctl.text import progress
from gossipd.ctl.text.progress import Progress
from tests.support.jsondocs import schema_problems
from tests.support.paths import ROOT
from tests.unit.ctl.daemon import FakeDaemon, running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend

LAUNCHER = ROOT / "packaging/bin/gossipctl"
SIZE = os.terminal_size((20, 24))
CLEAR = "\r\x1b[K"


@pytest.fixture
def slow_daemon(tmp_path: Path) -> Iterator[FakeDaemon]:
    """A daemon that accepts commands and never finishes them."""
    with running_fake_daemon(tmp_path / "slow.sock", FakeBackend(slow=True)) as daemon:
        yield daemon


@pytest.fixture
def line(capsys, monkeypatch):
    """Return a terminal line of 20 columns with a fake alarm. `attach` makes it standard error."""
    line = SimpleNamespace(written=[], timers=[], handler=signal.SIG_DFL)

    def set_handler(number, handler):
        previous, line.handler = line.handler, handler
        return previous

    line.ring = lambda: line.handler(signal.SIGALRM, None)
    fake = {"signal": set_handler, "setitimer": lambda which, *times: line.timers.append(times)}
    monkeypatch.setattr(progress, "signal", SimpleNamespace(**vars(signal) | fake))
    monkeypatch.setattr(progress, "_write_unbuffered", line.written.append)
    monkeypatch.setattr(progress, "monotonic", iter(range(0, 100, 2)).__next__)
    monkeypatch.setattr(progress, "os", SimpleNamespace(**vars(os) | {"get_terminal_size": lambda fd: SIZE}))
    monkeypatch.setenv("TERM", "xterm")
    line.attach = lambda: monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    return line


@pytest.mark.parametrize(
    ("text", "shown"), [("x" * 13, "x" * 13), ("x" * 14, "x" * 10 + "..."), ("東" * 7, "東" * 5 + "...")]
)
def test_a_message_is_drawn_at_each_alarm_within_the_line_and_erased_at_the_end(line, text, shown):
    line.attach()
    with Progress(lambda: text):
        line.ring()
    assert line.written == [f"{CLEAR}{shown}, 2 s ", CLEAR]
    assert (line.timers, line.handler) == ([(0.4, 0.25), (0.0,)], signal.SIG_DFL)


@pytest.mark.parametrize(("columns", "shown"), [(0, "x" * 70 + "..., 2 s "), (10, "..., 2 s "), (6, "..., ")])
def test_a_message_never_wraps_on_a_terminal_that_is_tiny_or_has_no_size(line, monkeypatch, columns, shown):
    monkeypatch.setattr(progress.os, "get_terminal_size", lambda fd: os.terminal_size((columns, 0)))
    line.attach()
    with Progress(lambda: "x" * 100):
        line.ring()
    assert line.written == [CLEAR + shown, CLEAR]


@pytest.mark.parametrize(("is_terminal", "term"), [(False, "xterm"), (True, "dumb")])
def test_no_alarm_is_set_unless_the_line_can_be_erased(line, monkeypatch, is_terminal, term):
    if is_terminal:
        line.attach()
    monkeypatch.setenv("TERM", term)
    with Progress(lambda: "x"):
        pass
    assert line.timers == line.written == []


def test_an_inner_progress_takes_the_line_until_it_ends(line):
    line.attach()
    with Progress(lambda: "outer"):
        line.ring()
        with Progress(None):
            line.ring()
            with Progress(lambda: "inner"):
                line.ring()
            line.ring()
        assert (0.0,) not in line.timers
        line.ring()
    assert [text.partition(",")[0] for text in line.written] == [
        text for name in ("outer", "inner", "outer") for text in (CLEAR + name, CLEAR)
    ]


def test_output_erases_the_message_and_is_not_interrupted_by_it(line, capsys):
    line.attach()
    with Progress(lambda: "x") as shown:
        line.ring()
        shown.print(line.ring() or piece for piece in ("a", "b\n"))
        assert (line.written[1:], capsys.readouterr().out) == ([CLEAR], "ab\n")


def on_a_terminal(daemon: FakeDaemon, *words: str, **environment: str) -> tuple[int, str]:
    """Run gossipctl with a terminal as its stderr, and return its exit status and the terminal's output."""
    ours, theirs = pty.openpty()
    argv = [sys.executable, "-I", str(LAUNCHER), "--rpc-socket", daemon.path, *words]
    process = subprocess.Popen(
        argv, stdout=subprocess.DEVNULL, stderr=theirs, env={**os.environ, "TERM": "xterm", **environment}
    )
    os.close(theirs)
    said = b""
    try:
        while data := os.read(ours, 4096):
            said += data
    except OSError:
        pass  # the terminal's other side is closed
    os.close(ours)
    return process.wait(10), said.decode().replace("\r\n", "\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["leave"], "leaving the cluster"),
        (["keys", "list"], "waiting for all members"),
        (["join", "a"], "joining"),
        (["tags", "set", "a=b"], "updating the cluster"),
    ],
)
def test_a_terminal_shows_progress_and_erases_it_afterwards(slow_daemon, words, message):
    code, said = on_a_terminal(slow_daemon, "--timeout", "0.9", *words)
    assert code == 5
    assert f"{CLEAR}{message}, 0 s " in said
    last = said.rpartition(CLEAR)[2]
    assert " ".join(last.split()) == f"gossipctl: no reply from {slow_daemon.path} within 0.9 s"


@pytest.mark.slow
def test_a_query_shows_how_many_members_have_ended(slow_daemon):
    slow_daemon.backend.parts = [QueryAnswer("beta", b"0.5")]
    assert f"{CLEAR}1 of 3 ended, 0 s " in on_a_terminal(slow_daemon, "--timeout", "0.9", "query", "load")[1]


@pytest.mark.slow
def test_a_query_that_never_starts_shows_progress_too(tmp_path):
    path = str(tmp_path / "hung.sock")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()
        code, said = on_a_terminal(SimpleNamespace(path=path), "--timeout", "1", "query", "load")
    assert code == 5 and said.startswith(f"{CLEAR}sending query, 0 s ")
    assert said.rpartition(CLEAR)[2].startswith("gossipctl: ")


@pytest.mark.parametrize("words", [["query", "x"], ["reachability"], ["members"], ["keys", "list"], ["monitor"]])
def test_gossipctl_gives_up_on_a_hung_daemon_at_the_deadline(tmp_path, capsys, words):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "hung.sock"))
        listener.listen()
        begun = time.monotonic()
        assert main(["--timeout", "20ms", "--rpc-socket", str(tmp_path / "hung.sock"), *words]) == 5
    assert time.monotonic() - begun < 3.0 and capsys.readouterr().err.startswith("gossipctl: no reply from ")


@pytest.mark.slow
def test_completion_gives_up_on_a_hung_daemon(tmp_path):
    path = str(tmp_path / "hung.sock")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()
        words = ["__complete", "fish", "gossipctl", "--rpc-socket", path, "force-leave", ""]
        done = subprocess.run([sys.executable, "-I", str(LAUNCHER), *words], capture_output=True, timeout=8)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGALRM, b"", b"")


def test_a_quick_command_shows_no_progress(daemon):
    assert on_a_terminal(daemon, "tags", "set", "a=b") == (0, "")


@pytest.mark.slow
def test_pipes_and_terminals_that_cannot_erase_get_no_progress(slow_daemon):
    assert on_a_terminal(slow_daemon, "--timeout", "0.6", "leave", TERM="dumb")[1].startswith("gossipctl: no reply")
    done = subprocess.run(
        [sys.executable, "-I", str(LAUNCHER), "--rpc-socket", slow_daemon.path, "--timeout", "0.6", "leave"],
        capture_output=True,
        text=True,
        timeout=20,
    )
    assert done.returncode == 5 and "leaving" not in done.stderr


@pytest.mark.parametrize(
    ("words", "code", "error"),
    [
        (["members", "-o", "json", "--name", "("], 1, "expression '(': missing closing )"),
        (["info", "--output=json", "--xyz"], 2, "unknown option '--xyz'"),
        (["events", "--json", "--count", "x"], 2, "option --count: 'x' is not an integer from 1 to 1000000000"),
        (
            ["query", "-ojsonl", "load", "--relay-factor", "-1"],
            2,
            "option --relay-factor: '-1' is not an integer from 0 to 255",
        ),
        (["rtt", "-o", "json", "nobody"], 3, "no coordinate for 'nobody': unknown member, or not measured yet"),
        (["force-leave", "-o", "json", "nobody"], 3, "no member is named 'nobody'"),
        (["event", "-o=json", "x", "y", "z"], 2, "event: unexpected argument 'z'"),
        (["rtt", "--output", "json"], 2, "rtt needs NODE [NODE]"),
    ],
)
def test_errors_are_json_if_json_output_was_requested(ctl, words, code, error):
    got, out, said = ctl(*words)
    assert (got, out) == (code, "")
    assert json.loads(said) == {"error": error, "exit_status": code} and said.count("\n") == 1
    assert schema_problems(json.loads(said), "ERROR") == []


def test_connection_errors_are_json_too(ctl, daemon, monkeypatch):
    monkeypatch.setattr(events, "RECONNECT_TIMEOUT_S", 0.0)
    code, _, said = ctl("members", "-o", "jsonl", "--rpc-socket", "/nowhere/rpc.sock")
    assert code == 6 and json.loads(said)["error"] == "/nowhere/rpc.sock: No such file or directory"
    daemon.events = [UserEvent("deploy", None, 1, True)]
    code, out, said = ctl("events", "--json")
    assert code == 6 and json.loads(out)["name"] == "deploy"
    assert json.loads(said)["error"].endswith("the daemon closed the connection")
