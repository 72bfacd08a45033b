"""Completion in real bash, zsh and fish on a terminal. It offers the right words and never executes a member's name."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossipd.config.flags import FLAGS
from gossipd.ctl.cli.spec import COMMANDS
from tests.support import shells
from tests.support.processes import ROOT
from tests.support.require import need_program
from tests.support.shells import ALL, Shell
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import FakeBackend, a_member

pytestmark = pytest.mark.slow

SCRIPTS = {"bash": ["gossipctl"], "zsh": ["_gossipctl"], "fish": ["gossipctl.fish", "gossipd.fish"]}
"""Under the names by which each shell finds them."""
TAB = "\t"
# Completion gives up after 1.5 s. Without that limit it would wait for gossipctl's usual timeout of 10 s.
TAB_WAIT_MAX_S = 8.0
ODD = [
    "a b",
    "a;touch x",
    "a$(touch x)",
    "a`touch x`",
    "a&touch x",
    "a|touch x",
    "it's",
    'q"q',
    "x:y",
    "x:z",
    "e=f",
    "back\\slash",
    "*",
    "!ls",
    "#c",
    "{a,b}",
    "<x",
    "(touch x)",
    "ümlaut",
]
NOT_TO_BE_TYPED = ["~root", "bad\udcff", "new\nline", "tab\tx", "\x1b[31m", "-rf"]


@pytest.fixture(params=SCRIPTS)
def shell(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shell]:
    """Start a shell with gossipctl, gossipd and their completion scripts. No daemon listens on its default socket."""
    program = need_program(request.param, f"completion in {request.param}")
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in ("gossipctl", "gossipd"):
        (programs / name).write_text(f'#!/bin/sh\nexec {sys.executable} -I {ROOT}/packaging/bin/{name} "$@"\n')
        (programs / name).chmod(0o755)
    environment = {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "TERM": "dumb",
        "LANG": "C.UTF-8",
        "GOSSIPCTL_RPC": str(tmp_path / "rpc.sock"),
    }
    (tmp_path / "scripts").mkdir()
    scripts = [tmp_path / "scripts" / name for name in SCRIPTS[request.param]]
    for script in scripts:
        script.write_text(run_ctl("completion", request.param))
    with getattr(shells, request.param)(program, tmp_path, environment, scripts) as running:
        yield running


def offered(shell: Shell, line: str) -> set[str]:
    """Return the completions for a new word at the end of `line`."""
    return set(shell.words(line + ALL)[len(line.split()) :])


def test_commands_options_and_values_are_offered_by_position(shell):
    assert shell.words("gossipctl memb" + TAB) == ["gossipctl", "members"]
    assert offered(shell, "gossipctl ") == set(COMMANDS)
    assert offered(shell, "gossipctl keys ") == {"rotate", "replace", "list", "install", "use", "remove"}
    assert offered(shell, "gossipctl keys install ") == offered(shell, "gossipctl event members ") == set()
    assert shell.words("gossipctl --timeout 5 keys ins" + TAB)[3:] == ["keys", "install"]
    assert shell.words("gossipctl rtt --rpc-so" + TAB)[2:] == ["--rpc-socket"]
    assert shell.words("gossipctl members --no-a" + TAB)[2:] == ["--no-a"], "another command's"
    assert offered(shell, "gossipctl query --output ") == {"text", "json", "jsonl", "fold"}
    assert shell.words("gossipctl members --output=w" + TAB)[2:] == ["--output=wide"]
    assert shell.words("gossipctl events --type member-j" + TAB)[3:] == ["member-join"]


def test_gossipds_flags_and_their_values_are_offered(shell, tmp_path):
    (tmp_path / "set tings.toml").touch()
    words = set(shell.words("gossipd --" + ALL)[1:])
    assert words >= {*FLAGS, "--config", "--check", "--event-handler", "--version", "--help"}
    assert offered(shell, "gossipd --log-level ") == {"debug", "info", "warning", "error"}
    assert offered(shell, "gossipd --profile ") == {"lan", "wan", "local"}
    assert offered(shell, "gossipd --node ") == set()
    assert shell.words("gossipd --config set" + TAB)[2:] == ["set tings.toml"]
    assert shell.words("gossipd --config=set" + TAB)[1:] == ["--config=set tings.toml"]


def test_file_arguments_complete_to_files(shell, tmp_path):
    (tmp_path / "serf $(touch x).json").touch()
    assert shell.words("gossipctl migrate se" + TAB)[2:] == ["serf $(touch x).json"]
    assert shell.words("gossipctl --rpc-socket se" + TAB)[2:] == ["serf $(touch x).json"]
    assert not (tmp_path / "x").exists()


def test_members_come_from_the_daemon_that_the_line_names(shell, tmp_path):
    path = tmp_path / "other.sock"
    with running_fake_daemon(path, FakeBackend([a_member("web-1", 1), a_member("db-1", 2)])):
        for where in (f"--rpc-socket {path}", f"--rpc-socket='{path}'"):
            assert offered(shell, f"gossipctl {where} force-leave ") == {"web-1", "db-1"}
        assert shell.words(f"gossipctl query --rpc-socket {path} --node d{TAB}")[-2:] == ["--node", "db-1"]
        assert shell.words(f"gossipctl query --rpc-socket {path} --node=w{TAB}")[-1] == "--node=web-1"


def test_member_names_are_quoted_and_never_executed(shell, tmp_path):
    members = [a_member(name, number) for number, name in enumerate([*ODD, *NOT_TO_BE_TYPED])]
    with running_fake_daemon(tmp_path / "rpc.sock", FakeBackend(members)):
        assert offered(shell, "gossipctl rtt ") == set(ODD)
        for typed, name in (
            ("a\\ ", "a b"),
            ("'it", "it's"),
            ('"q', 'q"q'),
            ('"a\\$', "a$(touch x)"),
            ("'a;", "a;touch x"),
            ("x:y", "x:y"),
            ("e", "e=f"),
            ("b", "back\\slash"),
            ("ü", "ümlaut"),
        ):
            assert shell.words(f"gossipctl rtt {typed}{TAB}")[2:] == [name]
        assert shell.words(f"gossipctl query --node=x:z{TAB}")[2:] == ["--node=x:z"]
    assert not (tmp_path / "x").exists()


def test_the_typed_line_is_never_executed(shell, tmp_path):
    shell.words(f"gossipctl --rpc-socket '$(touch x)`touch x`' rtt {TAB}")
    shell.words(f"gossipctl '--rpc-socket=$(touch x);touch x' rtt 'a;touch x;{TAB}'")
    assert not (tmp_path / "x").exists()


def test_without_a_daemon_nothing_is_offered_or_said(shell):
    assert shell.words(f"gossipctl rtt {TAB}x") == ["gossipctl", "rtt", "x"]
    assert offered(shell, "gossipctl query --node ") == set()
    assert b"gossipctl: " not in shell.shown and b"Traceback" not in shell.shown


def test_completion_gives_up_on_a_hung_daemon(shell, tmp_path):
    with socket.socket(socket.AF_UNIX) as mute:
        mute.bind(str(tmp_path / "rpc.sock"))
        mute.listen()
        begun = time.monotonic()
        assert shell.words(f"gossipctl rtt {TAB}x") == ["gossipctl", "rtt", "x"]
        assert time.monotonic() - begun < TAB_WAIT_MAX_S
    assert b"larm" not in shell.shown, "nothing is said of the alarm that ended it"


def run_ctl(*words: str) -> str:
    argv = [sys.executable, "-I", str(ROOT / "packaging/bin/gossipctl"), *words]
    return subprocess.run(argv, capture_output=True, text=True, timeout=60, check=True).stdout
