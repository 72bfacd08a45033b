"""To a script and its background jobs, $PPID stands for the process that has started the script."""

from __future__ import annotations

import os
import shlex
import signal
from pathlib import Path

import pytest
import trio

from gossipd.daemon.handlers.launch import subreaper
from tests.support.processes import WAIT_S
from tests.support.require import need
from tests.support.virtual import in_real_time, until
from tests.unit.daemon.handlers.launch.test_process import run
from tests.unit.daemon.handlers.support import alive, until_exists


@pytest.fixture
def go(tmp_path):
    yield tmp_path / "go"
    (tmp_path / "go").touch()


async def leave_job(go, action=":", shell="exec sh -c"):
    """Run a script whose job waits for the file `go`. Return $PPID and the job's process ID."""
    script = f"({until_exists(go)}; {action}) >/dev/null 2>&1 & echo $PPID $!"
    return [*map(int, (await run(f"{shell} {shlex.quote(script)}")).output.split())]


@pytest.mark.parametrize("shell", ["eval", "exec bash -c"])
@pytest.mark.parametrize(
    ("action", "number"),
    [
        ("kill -HUP $PPID", signal.SIGHUP),
        ('sh -c "kill -HUP $PPID"; true', signal.SIGHUP),
        ("kill -0 $PPID && kill -TERM $PPID", signal.SIGTERM),
        ('exec setsid sh -c "kill -WINCH $PPID"', signal.SIGWINCH),
    ],
)
@in_real_time
async def test_a_job_signals_this_process_after_its_script_has_ended(go, shell, action, number):
    with trio.open_signal_receiver(number) as signals, trio.fail_after(WAIT_S):
        await leave_job(go, action, shell)
        go.touch()
        assert await anext(signals) == number


@in_real_time
async def test_a_stop_signal_from_outside_is_not_passed_on(go):
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGWINCH) as signals, trio.fail_after(WAIT_S):
        parent, _ = await leave_job(go, "kill -WINCH $PPID")
        await trio.run_process(["sh", "-c", f"kill -TERM {parent}"])
        go.touch()
        assert await anext(signals) == signal.SIGWINCH


@in_real_time
async def test_only_the_latest_subreapers_stay_and_they_end_with_their_jobs(go, monkeypatch):
    monkeypatch.setattr(subreaper, "LINGERING_MAX", 1)
    descriptors = os.listdir("/proc/self/fd")
    first, job = await leave_job(go)
    second, _ = await leave_job(go)
    await until(lambda: not os.path.exists(f"/proc/{first}"))
    await until(lambda: b"reaping.py" in Path(f"/proc/{second}/cmdline").read_bytes())
    assert alive(job)
    go.touch()
    await until(lambda: not os.path.exists(f"/proc/{second}"))
    assert os.listdir("/proc/self/fd") == descriptors


@in_real_time
async def test_dash_gets_the_id_of_this_process():
    need(Path("/bin/sh").resolve().name == "dash", "$PPID in inline scripts: /bin/sh is not dash")
    assert int((await run("# comment\necho $PPID")).output) == os.getpid()
