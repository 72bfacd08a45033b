"""Messages on a terminal and in a pipe."""

from __future__ import annotations

import sys

import pytest

from gossipd.ctl.text.names import SEPARATE_MESSAGES_MAX, names_by_reason
from gossipd.ctl.text.output import fit_prose, warn, warn_verbatim
from gossipd.errors import how_to_get_access
from gossipd.text import display_width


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


def test_a_result_wraps_on_a_terminal_and_a_warning_does_not_in_a_pipe(terminal, capsys):
    text = "word " * 20 + "end"
    terminal(40, ["stdout"])
    warn(text)
    assert capsys.readouterr().err == f"gossipctl: {text}\n"
    assert widest(fit_prose(text + "\n")) <= 40


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("interrupted; the drain stays in effect. To end it, run: gossipctl undrain web", "gossipctl undrain web"),
        ("'a,b' is treated as one name; for several, write: --node a --node b", "--node a --node b"),
        ("it has Windows line endings (CRLF); remove these with: tr -d '\\r'", "tr -d '\\r'"),
        ("all would otherwise run the script at once; for one at a time, add --batch 1", "--batch 1"),
        ("it needs a signature; use gossipctl exec, or gossipctl query --sign", "gossipctl query --sign"),
        (how_to_get_access("read", "gossipctl"), "usermod -aG gossipctl USER"),
        (how_to_get_access("read", ""), "gossipctl reload"),
    ],
)
def test_a_command_in_a_message_stays_on_one_line_at_any_width(terminal, capsys, text, command):
    for columns in range(36, 90):
        terminal(columns)
        warn(text)
        err = capsys.readouterr().err
        assert command in err and widest(err) <= columns


def test_a_command_with_the_text_of_the_user_is_never_changed(terminal, capsys):
    command = "gossipctl exec -- $'a;  then b. Run: c; d'"
    terminal(30)
    warn_verbatim("stopped. To resume:", command)
    assert capsys.readouterr().err == f"gossipctl: stopped. To resume:\n    {command}\n"


def test_the_reference_to_the_help_is_not_broken(terminal, ctl):
    words = ("query", "x", "--batch", "0")
    assert ctl(*words)[2].endswith(" like 25% (see: gossipctl query --help)\n")
    terminal()
    code, _, err = ctl(*words)
    assert code == 2 and widest(err) <= 80 and err.endswith("25%\ngossipctl: see: gossipctl query --help\n")


def test_many_members_with_one_reason_share_a_message_only_on_a_terminal(terminal):
    reasons = {f"web{number}": "has failed" for number in range(SEPARATE_MESSAGES_MAX + 1)}
    assert names_by_reason(reasons) == [(name, 1, "has failed") for name in reasons]
    terminal()
    assert names_by_reason(reasons) == [("web0, web1, web2, web3", 4, "has failed")]
