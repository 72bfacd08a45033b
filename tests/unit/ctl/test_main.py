"""What the entry point of gossipctl does with broken standard streams and with Ctrl-C."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import redirect_stderr, redirect_stdout

import pytest

from gossipd.ctl import main as entry_point
from gossipd.ctl.text.output import warn
from gossipd.ctl.text.stdout import is_output_lost, raise_on_lost_output

FULL = "gossipctl: cannot write to standard output: No space left on device\n"


@pytest.fixture
def run_as_command(monkeypatch):
    """Return a function that runs gossipctl with another function in place of the command, and returns the status."""

    def run(command):
        monkeypatch.setattr("gossipd.ctl.commands.status.command.run", lambda arguments: command())
        return entry_point.main(["status"])

    on_interrupt = signal.getsignal(signal.SIGINT)
    yield run
    signal.signal(signal.SIGINT, on_interrupt)


def full_disk():
    return open("/dev/full", "w")


def closed_pipe():
    read_end, write_end = os.pipe()
    os.close(read_end)
    return open(write_end, "w")


@pytest.mark.parametrize(
    ("broken", "returned", "code", "said"),
    [(full_disk, 0, 1, FULL), (full_disk, 4, 4, FULL), (closed_pipe, 0, 0, ""), (closed_pipe, 4, 4, "")],
)
def test_output_that_is_lost_at_the_end_is_an_error_unless_the_reader_has_gone(
    run_as_command, capsys, broken, returned, code, said
):
    def command():
        raise_on_lost_output()
        print("stays in the buffer")
        return returned

    with broken() as stream, redirect_stdout(stream):
        assert (run_as_command(command), sys.stdout) == (code, stream)
    assert capsys.readouterr().err == said


@pytest.mark.parametrize(("is_endless", "code", "lost"), [(False, 4, [False, True]), (True, 0, [False])])
def test_a_closed_pipe_stops_only_a_command_that_would_run_forever(run_as_command, is_endless, code, lost):
    seen = []

    def command():
        if is_endless:
            raise_on_lost_output()
        for _ in range(2):
            seen.append(is_output_lost())
            print("line", flush=True)
        return 4

    with closed_pipe() as stream, redirect_stdout(stream):
        assert (run_as_command(command), seen) == (code, lost)


def test_writing_to_a_closed_standard_output_is_an_error(run_as_command, capsys):
    with redirect_stdout(None):
        assert run_as_command(lambda: print("result") or 0) == 1
        sys.stdout.close()
    assert capsys.readouterr().err == "gossipctl: cannot write to standard output: Bad file descriptor\n"


def test_messages_to_a_closed_standard_error_are_dropped(run_as_command, capsys):
    with redirect_stderr(None):
        assert run_as_command(lambda: warn("careful") or 0) == 0
        sys.stderr.close()
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("length", [1, 200_000], ids=["buffered", "longer than the buffer"])
def test_a_message_that_cannot_be_written_does_not_end_the_command(run_as_command, length):
    with open("/dev/full", "w") as stream, redirect_stderr(stream):
        assert run_as_command(lambda: warn("x" * length) or 4) == 4


@pytest.mark.parametrize(
    ("at_start", "handler"), [(signal.SIG_DFL, signal.default_int_handler), (signal.SIG_IGN, signal.SIG_IGN)]
)
def test_ctrl_c_interrupts_the_command_unless_the_caller_ignores_it(run_as_command, at_start, handler):
    signal.signal(signal.SIGINT, at_start)
    assert (run_as_command(lambda: 0), signal.getsignal(signal.SIGINT)) == (0, handler)


@pytest.mark.parametrize(("main", "code"), [(lambda: 4, 4), (lambda: signal.default_int_handler(2, None), 130)])
def test_the_process_exits_with_the_status_of_the_command_or_of_a_late_interrupt(monkeypatch, main, code):
    monkeypatch.setattr(entry_point, "main", main)
    monkeypatch.setattr(os, "_exit", sys.exit)
    with pytest.raises(SystemExit, match=f"^{code}$"):
        entry_point.run()


def test_the_arguments_are_those_of_the_process_by_default(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["gossipctl", "keygen", "--bytes=16"])
    assert (entry_point.main(), len(capsys.readouterr().out)) == (0, 25)
