"""Messages on a terminal and in a pipe."""

from __future__ import annotations

import sys

import pytest

from gossipd.base.text import display_width
from gossipd.ctl.main import report_error
from gossipd.ctl.text.names import names_by_reason
from gossipd.ctl.text.output import CommandFailed, fit_prose, warn, warn_verbatim
from tests.support.screens import assert_screen


@pytest.fixture
def terminal(capsys, monkeypatch):
    """Return a function that makes streams count as terminals. Progress messages and colors stay off."""

    def attach(columns=80, streams=("stdout", "stderr")):
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setenv("LINES", "24")
        monkeypatch.setenv("TERM", "dumb")
        for name in streams:
            monkeypatch.setattr(getattr(sys, name), "isatty", lambda: True, raising=False)

    return attach


def widest(text):
    return max(map(display_width, text.splitlines()))


def test_each_stream_decides_for_itself_whether_to_wrap(terminal, capsys):
    text = "word " * 20 + "end"
    terminal(40, ["stderr"])
    warn(text)
    err = capsys.readouterr().err
    assert widest(err) <= 40 and err.split() == f"gossipctl: {text}".split()
    assert fit_prose(text + "\n") == text + "\n"
    assert names_by_reason(dict.fromkeys("abcd", "left")) == [("a, b, c, d", 4, "left")]
    report_error([], 2, "word " * 4, see="gossipctl --help")
    assert capsys.readouterr().err.endswith("\ngossipctl: see: gossipctl --help\n")


def test_a_result_wraps_on_a_terminal_and_a_warning_does_not_in_a_pipe(terminal, capsys):
    text = "word " * 20 + "end"
    terminal(40, ["stdout"])
    warn(text)
    assert capsys.readouterr().err == f"gossipctl: {text}\n"
    assert widest(fit_prose(text + "\n")) <= 40
    assert fit_prose("one\ntwo\n") == "one\ntwo\n"


def test_a_command_follows_its_text_in_a_pipe_and_only_the_text_loses_spaces(capsys):
    warn("to\n end  it,\x1b run:", "a  'b\x1b'")
    assert capsys.readouterr().err == "gossipctl: to end it,\\x1b run: a  'b\\x1b'\n"


@pytest.mark.parametrize(
    ("options", "out", "err"),
    [
        ([], "", "gossipctl: it failed; run:\n    gossipctl info\n"),
        (["--json"], "", '{"error": "it failed; run: gossipctl info", "exit_status": 4}\n'),
        (["--nagios"], "UNKNOWN: it failed; run: gossipctl info\n", ""),
    ],
)
def test_the_command_of_a_failure_is_part_of_every_format(terminal, ctl, monkeypatch, options, out, err):
    def fail(arguments):
        raise CommandFailed(4, "it failed; run:", "gossipctl info")

    monkeypatch.setattr("gossipd.ctl.commands.status.command.run", fail)
    terminal(36)
    assert ctl("status", *options)[1:] == (out, err)


@pytest.mark.parametrize(
    ("name", "line"), [("unknown-command", "kick web1"), ("unreachable", "info --rpc-socket /nowhere/rpc.sock")]
)
def test_screen_of_an_error_with_a_command(terminal, ctl, name, line):
    terminal(50)
    assert_screen(f"errors/{name}", ctl(*line.split())[2])


def test_a_command_with_the_text_of_the_user_is_never_changed(terminal, capsys):
    command = "gossipctl exec -- $'a;  then b. Run: c; d'"
    terminal(34)
    warn_verbatim("stopped. To resume:", command)
    assert capsys.readouterr().err == f"gossipctl: stopped. To resume:\n    {command}\n"


def test_the_reference_to_the_help_is_not_broken(terminal, ctl):
    words = ("query", "x", "--batch", "0")
    assert ctl(*words)[2].endswith(" like 25% (see: gossipctl query --help)\n")
    terminal()
    code, _, err = ctl(*words)
    assert code == 2 and widest(err) <= 80 and err.endswith("25%\ngossipctl: see: gossipctl query --help\n")


def test_many_members_with_one_reason_share_a_message_only_on_a_terminal(terminal):
    reasons = {f"web{number}": "has failed" for number in range(4)}
    assert names_by_reason(reasons) == [(name, 1, "has failed") for name in reasons]
    terminal()
    assert names_by_reason(reasons) == [("web0, web1, web2, web3", 4, "has failed")]
    assert names_by_reason(reasons | {"web1": "left"}) == [("web0, web2, web3", 3, "has failed"), ("web1", 1, "left")]
    assert names_by_reason(dict.fromkeys("ab\x1b", "left")) == [(name, 1, "left") for name in ("a", "b", "\\x1b")]
