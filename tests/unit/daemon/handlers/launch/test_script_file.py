"""Scripts that begin with #!, and the directory of a job, as each kind of table starts them."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
import trio

from gossipd.config.handlers import Handler, parse_handler_spec
from gossipd.config.loader import handlers_in
from gossipd.daemon.handlers.launch import script_file
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.daemon.handlers.launch.plug_in import ERRORS_MARK, NAME_VARIABLE
from tests.support.require import need

TABLES = {
    "handler": '[[handler]]\non = ["user"]',
    "migrated": '[[handler]]\non = ["user"]\nqueue = "serf"',
    "job": '[[job]]\nname = "a"\nschedule = "@daily"',
    "check": '[[check]]\nname = "a"',
    "service": '[[service]]\nname = "a"\nport = 1',
}
NEEDS_BASH = "#!/bin/bash\nif [[ 100 -gt 90 ]]; then echo full; exit 2; fi"


def run(handler, variables=None, stdin=b"", timeout_s=30):
    async def main():
        finish = await LocalLauncher().start(handler, variables or {}, stdin)
        return await finish(timeout_s, lambda: None)

    result = trio.run(main)
    return result.status, result.output.partition(ERRORS_MARK)[0].decode()


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setattr(script_file, "MEMORY_DIRECTORY", str(tmp_path))
    return tmp_path


@pytest.mark.parametrize("kind", TABLES)
def test_the_interpreter_counts_in_every_table(tmp_path, kind):
    (tmp_path / "a.toml").write_text(f"{TABLES[kind]}\nrun = '''\n{NEEDS_BASH}'''\n")
    [handler] = handlers_in(str(tmp_path / "a.toml"))
    assert run(handler, {NAME_VARIABLE: b"a"} if kind == "check" else {}) == (2, "full\n")


def test_in_serfs_syntax_the_line_is_a_comment():
    [handler] = parse_handler_spec("user=#!/bin/false\necho on")
    assert run(handler) == (0, "on\n")


@pytest.mark.parametrize("unique", [False, True])
@pytest.mark.parametrize(
    ("script", "status", "output"),
    [
        ("#!/bin/sh\nfalse; false | cat; cat", 0, "due\n"),
        ("#!/bin/bash -eu\necho {a,b}; false; echo wrong", 1, "a b\n"),
        ("\n  #!/usr/bin/env python3\n  import os\n  print('%s\\\\', os.listdir(__file__[:-3]))", 0, "%s\\ ['run']\n"),
        ("#!/bin/sh\nkill -KILL $$", -signal.SIGKILL, ""),
        ("#!/bin/bash\ncat /proc/$PPID/comm", 0, "script-reaper\n"),
        ("#!/bin/sh\npgrep -f a-word-of-this-script", 1, ""),
    ],
)
def test_a_script_runs_as_it_is_and_leaves_no_file(memory, script, status, output, unique):
    assert run(Handler((), script, once="a", unique=unique), stdin=b"due\n") == (status, output)
    assert os.listdir(memory) == []


def test_a_missing_interpreter_is_named(memory):
    status, output = run(Handler((), "#!/no/such/interpreter\ntrue"))
    assert (status, os.listdir(memory)) == (127, []) and "/no/such/interpreter" in output


def test_a_script_that_times_out_leaves_no_file(memory):
    assert run(Handler((), "#!/bin/sh\nexec sleep 30"), timeout_s=0.01) == (-signal.SIGTERM, "")
    assert os.listdir(memory) == []


def test_only_its_user_can_read_a_script_and_only_root_can_add_a_file_beside_it():
    need(os.getuid() == 0, "a script of another user: needs root")
    script = '#!/bin/sh\nstat -c "%U %a" "$0" "${0%/*}"'
    assert run(Handler((), script, user="nobody")) == (0, "nobody 700\nroot 755\n")


@pytest.mark.parametrize("first_line", ["", "#!/bin/sh\n"])
@pytest.mark.parametrize(("user", "directory", "files"), [("_gossipd", "jobs", ""), ("ann", "", "keyring\n")])
def test_a_job_starts_at_home_unless_the_daemons_keyring_is_there(tmp_path, first_line, user, directory, files):
    (tmp_path / "keyring").touch()
    job = Handler((), f"{first_line}pwd; ls", once="a", unique=True)
    variables = {b"USER": user.encode(), b"HOME": bytes(tmp_path)}
    assert run(job, variables) == (0, f"{Path(tmp_path, directory)}\n{files}")


def test_a_job_does_not_start_beside_the_keyring_if_its_directory_cannot_be_created(tmp_path):
    (tmp_path / "jobs").touch()
    job = Handler((), "echo wrong", once="a", unique=True)
    status, output = run(job, {b"USER": b"_gossipd", b"HOME": bytes(tmp_path)})
    assert status == 1 and "mkdir" in output and "wrong" not in output
