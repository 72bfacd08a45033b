"""Composed payloads, run by real shells through the example handler and through handlers that users have copied."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
from ast import literal_eval
from hashlib import sha256

import pytest

from gossipd.base.text import to_bytes
from gossipd.model.commands.command_text import CommandText
from gossipd.model.commands.exec_payload import (
    INPUT_BYTES_MAX,
    LOGGED_COMMAND_BYTES_MAX,
    cancel_payload,
    compose_payload,
)
from gossipd.model.commands.live_output import Piece, PieceRequest
from tests.support.paths import ROOT
from tests.support.processes import WAIT_S

EXAMPLE = tomllib.loads((ROOT / "packaging/examples/exec.toml").read_text())["handler"][0]["run"]
every_handler = pytest.mark.parametrize("handler", [EXAMPLE, 'eval "$(cat)"', "sh -eu"], ids=["example", "eval", "sh"])


@pytest.fixture
def run(tmp_path):
    """Return a function that returns a script's exit status and output. `programs` limits what is installed."""

    def run(handler, script, data=None, programs=(), home=tmp_path):
        for program in programs:
            (tmp_path / program).symlink_to(shutil.which(program))
        done = subprocess.run(
            ["/bin/sh", "-c", handler],
            input=compose_payload(script, data),
            env={"HOME": home, "PATH": tmp_path if programs else os.environ["PATH"]},
            capture_output=True,
            timeout=WAIT_S,
        )
        return done.returncode, done.stdout

    return run


@every_handler
@pytest.mark.parametrize(
    ("script", "result"),
    [
        (b"#!/bin/sh -e\necho a\nfalse\necho b", (1, b"a\n")),
        (b"#!/usr/bin/env bash -eo pipefail\nfalse | true\necho b", (1, b"")),
        (b"#!/bin/sh\ncat\necho $# '\xff\x81\x01{}%s'\nexit 7", (7, b"0 \xff\x81\x01{}%s\n")),
        (f"#!{sys.executable} -OS\nprint(__debug__)".encode(), (0, b"False\n")),
        (b"#!/missing\necho a", (127, b"")),
        (b"echo a &>/dev/null; false &>/dev/null", (1, b"")),
    ],
)
def test_a_script_runs_as_it_is_written(run, handler, script, result):
    assert run(handler, script) == result


@every_handler
@pytest.mark.parametrize("first_line", [b"", b"#!/bin/sh\n", b": &>/dev/null\n"])
def test_the_input_arrives_whole_and_leaves_no_file(run, handler, first_line):
    data = bytes(range(256)) * (INPUT_BYTES_MAX // 256)
    status, output = run(handler, first_line + b"readlink /proc/self/fd/0; exec cat # a comment", data)
    path, _, received = output.partition(b"\n")
    assert status == 0 and received == data and not os.path.exists(os.path.dirname(path))


@pytest.mark.parametrize("first_line", [b"", b"#!/bin/sh\n"])
def test_the_example_runs_a_script_that_no_argument_could_hold_in_the_home_directory(run, tmp_path, first_line):
    assert run(EXAMPLE, first_line + b"#" * 200_000 + b"\npwd") == (0, f"{tmp_path}\n".encode())


def test_the_example_prefers_bash_and_runs_nothing_without_a_home_directory(run):
    assert run(EXAMPLE, b"echo {a,b}") == (0, b"a b\n")
    assert run(EXAMPLE, b"echo $0", programs=["cat"]) == (0, b"/bin/sh\n")
    status, output = run(EXAMPLE, b"pwd", home="/missing")
    assert status != 0 and output == b""


@pytest.mark.parametrize(("script", "data"), [(b"echo started", b"data"), (b"echo started; : &>/dev/null", None)])
def test_a_script_does_not_start_without_the_programs_that_it_needs(run, script, data):
    status, output = run("dash", script, data, programs=["dash", "mktemp", "rm", "rmdir", "chmod"])
    assert status == 127 and b"started" not in output


def test_the_200_characters_that_members_log_have_the_script_and_none_of_the_input():
    first, second = (compose_payload(b"wc", data)[:200] for data in (b"a", b"z"))
    assert first == second and b" wc\n" in first


@pytest.mark.parametrize("first_line", [b"#!/bin/sh\n", b"#!/usr/bin/env bash\n", b": &>/dev/null\n"])
@pytest.mark.parametrize(("handler", "output"), [("sh", b"1\n2\n"), ("sh -e", b""), ("sh -u", b"1\n"), ("sh -eu", b"")])
def test_a_strict_handler_stays_strict(run, first_line, handler, output):
    assert run(handler, first_line + b"false; echo 1; echo 2$missing")[1] == output


def test_a_file_that_a_script_writes_next_to_itself_is_kept(run):
    status, output = run("sh -e", b'#!/bin/sh\ncd "$(dirname "$0")"; touch result; pwd')
    assert (status, os.listdir(output.strip())) == (0, [b"result"])
    shutil.rmtree(output.strip())


@pytest.mark.parametrize("script", ["cat", "echo 'it' \"'\"\nid", "#!/bin/sh -e\nid", "id &>x", "\udcff é"])
@pytest.mark.parametrize("data", [None, b"", b"s", b"secret" * 99 + b"ab"], ids=["none", "empty", "short", "long"])
def test_the_log_has_the_script_as_typed_and_only_the_size_of_its_input(script, data):
    size = "" if data is None else f"input_bytes={len(data)} "
    assert CommandText(compose_payload(to_bytes(script), data)).logged() == f"{size}command={script!r}"


@pytest.mark.parametrize("place", [b"'a b'", b"exit 127\n", b"\nEND_OF_INPUT\n", b'<"$2/input"\n'])
def test_a_command_that_is_added_to_a_wrapper_shows_in_the_log(place):
    assert ";reboot" in CommandText(compose_payload(b"a b", b"data").replace(place, place + b";reboot\n", 1)).logged()


@pytest.mark.parametrize("unit", [b"x", b"\xff", b"\1", "語".encode()])
def test_a_long_command_is_cut_with_a_mark_however_it_is_quoted(unit):
    shown, mark = CommandText(unit * 5000).logged().removeprefix("command=").split(" ", 1)
    assert LOGGED_COMMAND_BYTES_MAX - 20 < len(to_bytes(shown)) <= LOGGED_COMMAND_BYTES_MAX
    assert mark == f"(cut: {len(unit) * 5000 - len(to_bytes(literal_eval(shown)))} more bytes)"


def test_the_bytes_that_other_versions_must_recognize_do_not_change():
    payloads = [compose_payload(script, b"x") for script in (b"id", b"#!/bin/sh", b"id &>x")]
    assert sha256(b"".join([*payloads, cancel_payload("ab" * 8)])).hexdigest()[:16] == "38d4e17eee91a570"
    assert PieceRequest("ab" * 8, 1, 2).encode() == b"\0\0\0\2running command\0" + b"\xab" * 8 + bytes(7) + b"\1"
    assert Piece(1, b"x").encode() == bytes(7) + b"\1x"
