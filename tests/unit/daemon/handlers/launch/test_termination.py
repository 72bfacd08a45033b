"""A cancel or a time limit ends all processes of a script, but lets a package transaction finish."""

from __future__ import annotations

import os
import signal
from contextlib import asynccontextmanager

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.daemon.handlers.launch import cancel as cancel_module
from gossipd.daemon.handlers.launch import termination
from gossipd.daemon.handlers.launch.process import ScriptProcess
from gossipd.daemon.handlers.launch.running_commands import RunningCommands
from gossipd.model.commands.command_list import RunningCommand
from tests.support.processes import WAIT_S
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.launch.test_process import ENVIRONMENT, run, run_until_timeout, with_movable_clock
from tests.unit.daemon.handlers.support import alive, until_exists

HANDLER = Handler((), "sh", signers="/keys")
ESCAPES = [
    "timeout 50 sh job",
    "setsid -w sh job",
    "(setsid env -i /bin/sh job <&- >&- 2>&- &); sleep 50",
    "bash -c 'set -m; nohup sh job & disown'; sleep 50",
]


class Job:
    """The script `job`, which records its process ID and runs until the file `go` exists."""

    def __init__(self, directory):
        self.directory = directory
        (directory / "job").write_text(
            f"echo $$ >new; mv new pid; {until_exists(directory / 'go')}; seq 50000 && : >done"
        )

    def has_started(self):
        return (self.directory / "pid").exists()

    @property
    def pid(self):
        return int((self.directory / "pid").read_text())


@pytest.fixture
def job(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield Job(tmp_path)
    (tmp_path / "go").touch()


@pytest.fixture
def short_waits(monkeypatch):
    monkeypatch.setattr(cancel_module, "CANCEL_GRACE_S", 0.05)
    monkeypatch.setattr(cancel_module, "TRANSACTION_WAIT_S", 0.01)
    monkeypatch.setattr(termination, "TRANSACTION_POLL_S", 0.01)


@asynccontextmanager
async def command(script, is_ready):
    """Run a command, and yield a function that cancels it and returns the status and output of the cancel."""
    commands = RunningCommands()

    async def cancel():
        result = await commands.cancel("1", [HANDLER], b"ann")
        return result.status, result.output.decode()

    async with trio.open_nursery() as nursery:
        listed = RunningCommand("1", "ann", 0, script)
        finish = commands.start(listed, HANDLER, lambda: ScriptProcess(script, ENVIRONMENT, b""))
        nursery.start_soon(finish, WAIT_S, lambda: None)
        await until(is_ready)
        yield cancel


@pytest.mark.parametrize("script", ESCAPES)
@in_real_time
async def test_a_cancel_ends_a_process_however_it_was_started(job, script):
    async with command(script, job.has_started) as cancel:
        assert await cancel() == (0, "cancelled\n") and not alive(job.pid)


@pytest.mark.parametrize("script", ESCAPES)
@with_movable_clock
async def test_a_time_limit_ends_a_process_however_it_was_started(job, script):
    assert (await run_until_timeout(script, job.has_started)).timed_out and not alive(job.pid)


@in_real_time
async def test_a_second_cancel_waits_for_what_the_script_has_started_while_it_died(job, tmp_path):
    script = "trap '(setsid sh job &); exit' TERM; (: >ready; exec sleep 50) & wait"
    async with command(script, (tmp_path / "ready").exists) as cancel, trio.open_nursery() as nursery:
        nursery.start_soon(cancel)
        await until(job.has_started)
        (tmp_path / "go").touch()
        assert await cancel() == (0, "cancelled\n") and not alive(job.pid)


@in_real_time
async def test_a_detached_process_that_ignores_sigterm_is_killed(job, short_waits):
    async with command("(trap '' TERM; setsid sh job &); sleep 50", job.has_started) as cancel:
        assert await cancel() == (0, "cancelled\n") and not alive(job.pid)


@in_real_time
async def test_a_stopped_process_can_clean_up(job, tmp_path):
    async with command("trap ': >clean; exit' TERM; . ./job", job.has_started) as cancel:
        os.kill(job.pid, signal.SIGSTOP)
        assert await cancel() == (0, "cancelled\n") and (tmp_path / "clean").exists()


@in_real_time
async def test_the_job_of_another_script_survives_a_cancel(job):
    async with command("exec sleep 50", lambda: True) as cancel:
        assert (await run("setsid sh job >/dev/null 2>&1 &")).succeeded
        await until(job.has_started)
        assert await cancel() == (0, "cancelled\n") and alive(job.pid)


@pytest.mark.parametrize(
    "manager", ["sh apt", "timeout 50 sh apt", "sh apt | cat | cat", "log=$(sh apt)", "sh rpm", "./dpkg lock"]
)
@in_real_time
async def test_a_package_transaction_finishes_but_the_script_does_not_go_on(job, short_waits, tmp_path, manager):
    for name, lock in {"apt": "lock-frontend", "rpm": ".rpm.lock", "dpkg": "lock"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\nexec 3>{lock}; flock 3; (exec sh job 3>&-)\n")
    (tmp_path / "dpkg").chmod(0o755)
    async with command(f"echo $$ >shell; {manager}; : >next", job.has_started) as cancel:
        status, output = await cancel()
        assert status == 1 and output.startswith("not cancelled yet")
        await until(lambda: not alive(int((tmp_path / "shell").read_text())))
        (tmp_path / "go").touch()
    assert (tmp_path / "done").exists() and not (tmp_path / "next").exists()


@pytest.mark.parametrize("locking", ["exec 3>lock-frontend 4>lock; flock 3; flock 4", "exec 3>.rpm.lock"])
@in_real_time
async def test_a_download_or_a_query_is_no_transaction(job, short_waits, locking):
    async with command(f"{locking}; exec sh job", job.has_started) as cancel:
        assert await cancel() == (0, "cancelled\n") and not (job.directory / "done").exists()


@pytest.mark.parametrize("cause", ["second cancel", "limit"])
@in_real_time
async def test_a_transaction_that_hangs_is_killed_with_advice(job, short_waits, monkeypatch, cause):
    async with command("exec 3>lock-frontend; flock 3; exec sh job", job.has_started) as cancel:
        if cause == "limit":
            monkeypatch.setattr(termination, "TRANSACTION_GRACE_S", 0.0)
            monkeypatch.setattr(cancel_module, "TRANSACTION_WAIT_S", WAIT_S)
        else:
            assert (await cancel())[0] == 1
        assert await cancel() == (0, f"cancelled\n{termination.REPAIR_ADVICE}\n") and not alive(job.pid)


@in_real_time
async def test_only_the_first_survivors_are_named(job, short_waits, monkeypatch):
    monkeypatch.setattr(termination, "NAMED_SURVIVORS_MAX", 1)
    monkeypatch.setattr(termination, "KILL_GRACE_S", 0.0)
    monkeypatch.setattr(os, "killpg", lambda group, number: None)
    async with command("sh job; true", job.has_started) as cancel:
        status, output = await cancel()
    assert status == 1 and len(output.partition("pid")[2].split()) == 1


@in_real_time
async def test_a_signal_for_the_scripts_parent_reaches_this_process():
    with trio.open_signal_receiver(signal.SIGUSR1) as signals, trio.fail_after(WAIT_S):
        assert (await run("exec sh -c 'kill -USR1 $PPID'")).succeeded
        assert await anext(signals) == signal.SIGUSR1


@in_real_time
async def test_a_script_does_not_outlive_a_killed_subreaper(job):
    script = f"{until_exists(job.directory / 'go')}; exec sh -c 'kill -KILL $PPID; exec sleep 500'"
    child = ScriptProcess(script, ENVIRONMENT, b"")
    (job.directory / "go").touch()
    assert (await child.finish(WAIT_S, lambda: None)).status == -signal.SIGKILL
    await until(lambda: not alive(child.pid))
