"""The output of jobs, with real processes."""

from __future__ import annotations

import logging
from math import inf

import pytest
import trio

from gossipd.config.handlers import Handler
from gossipd.core.jobs.failed_runs import digest_of
from gossipd.daemon.handlers.launch.local_launcher import LocalLauncher
from gossipd.model.commands.live_output import JOB_OUTPUT_BYTES_MAX, Piece, PieceRequest

START = 7
REQUEST = PieceRequest(digest_of("backup"), START, 2 * JOB_OUTPUT_BYTES_MAX, is_job=True)


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    return str(tmp_path / "state/job")


async def run(launcher, script):
    handler = Handler((("user", "backup"),), script, once="backup", unique=True)
    return await (await launcher.start(handler, {}, b"", b"job.backup-1 x %d" % START))(inf, lambda: None)


def read_after_restart(path, request=REQUEST):
    return trio.run(LocalLauncher(side_path=path).read_output, request)


def test_every_line_is_logged_with_its_job(path, caplog, monkeypatch):
    monkeypatch.setattr(logging.getLogger("gossipd"), "propagate", True)
    with caplog.at_level(logging.INFO, "gossipd.handlers"):
        trio.run(run, LocalLauncher(), r"seq 300; printf 'a\377' >&2")
    assert caplog.messages == [f"backup | {line}" for line in (*range(1, 301), r"a\xff")]
    assert all(record.fields == [("GOSSIPD_JOB", "backup")] for record in caplog.records)


def test_the_end_of_the_output_outlasts_the_process_for_its_own_run_only(path):
    trio.run(run, LocalLauncher(side_path=path), f"head -c {JOB_OUTPUT_BYTES_MAX} /dev/zero; echo end")
    assert read_after_restart(path) == Piece(4, bytes(JOB_OUTPUT_BYTES_MAX - 4) + b"end\n")
    assert read_after_restart(path, REQUEST._replace(offset=START + 1)) is None
    assert read_after_restart(path, REQUEST._replace(run_id=digest_of("report"))) is None


def test_a_run_in_progress_can_be_read_and_is_kept_if_it_is_killed(path):
    async def kill_after_output():
        launcher = LocalLauncher(side_path=path)
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(run, launcher, "echo begun; sleep 60")
                while await launcher.read_output(REQUEST) != Piece(0, b"begun\n"):
                    await trio.sleep(0.01)
                nursery.cancel_scope.cancel()

    trio.run(kill_after_output)
    assert read_after_restart(path).data.startswith(b"begun\n")


@pytest.mark.parametrize("side_path", ["", "/dev/null/job"])
def test_without_a_usable_disk_the_output_stays_in_memory(path, side_path):
    launcher = LocalLauncher(side_path=side_path)
    assert trio.run(run, launcher, "echo done").succeeded
    assert trio.run(launcher.read_output, REQUEST) == Piece(0, b"done\n")


def test_a_background_process_survives_its_own_output(path, tmp_path):
    script = "mkfifo go done; (read line <go; echo late && echo alive >done) &"
    assert trio.run(run, LocalLauncher(), script).succeeded
    (tmp_path / "go").write_text("\n")
    assert (tmp_path / "done").read_text() == "alive\n"
