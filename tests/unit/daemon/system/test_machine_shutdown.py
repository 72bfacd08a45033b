"""What the daemon reports about a shutdown that lies ahead."""

from __future__ import annotations

import os

import pytest

from gossipd.daemon.services.sources import SLOW_POLL_S
from gossipd.daemon.system import machine_shutdown
from gossipd.daemon.system.machine_shutdown import QUEUED_PATH, pending_shutdown
from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown, ShutdownState
from tests.support.paths import ROOT


@pytest.fixture
def schedule(tmp_path, monkeypatch):
    monkeypatch.setattr(machine_shutdown, "SCHEDULE_PATH", str(tmp_path / "scheduled"))
    monkeypatch.setattr(machine_shutdown, "QUEUED_PATH", str(tmp_path / "queued"))
    return tmp_path / "scheduled"


@pytest.mark.parametrize("mode", ["reboot", "poweroff", "halt", "kexec"])
def test_a_shutdown_is_scheduled_until_it_is_cancelled(schedule, mode):
    assert pending_shutdown() == NO_SHUTDOWN
    schedule.write_text(f"USEC=1799145660123456\nWARN_WALL=1\nMODE={mode}\nUID=0\nWALL_MESSAGE=MODE=dry-run\n")
    os.utime(schedule, ns=(5, 5))
    assert pending_shutdown() == Shutdown(ShutdownState.SCHEDULED, 1799145660, 5)
    schedule.unlink()
    assert pending_shutdown() == NO_SHUTDOWN


def test_a_schedule_that_is_marked_as_a_warning_is_no_shutdown(schedule):
    schedule.write_text("USEC=1799145660123456\nMODE=dry-reboot\n")
    assert pending_shutdown() == NO_SHUTDOWN


@pytest.mark.parametrize("create", [lambda path: path.write_text("USEC=soon\n"), lambda path: path.mkdir()])
def test_a_schedule_that_cannot_be_read_is_a_shutdown_at_an_unknown_time(schedule, create):
    create(schedule)
    assert pending_shutdown()[:2] == (ShutdownState.SCHEDULED, 0)


def test_the_marker_of_the_unit_means_that_the_shutdown_has_begun(schedule):
    schedule.write_text("USEC=1799145660123456\nMODE=reboot\n")
    schedule.with_name("queued").touch()
    assert pending_shutdown() == Shutdown(ShutdownState.QUEUED)


def test_a_shutdown_leaves_clients_five_seconds_after_the_daemon_has_noticed_it():
    assert (
        f"\nEnvironment=DRAIN_SECONDS={SLOW_POLL_S + 5:g}\n" in (ROOT / "systemd/gossipd-shutdown.service").read_text()
    )


def test_the_daemons_unit_starts_the_one_that_writes_the_marker():
    assert f"touch {QUEUED_PATH};" in (ROOT / "systemd/gossipd-shutdown.service").read_text()
    assert "\nWants=gossipd-shutdown.service\n" in (ROOT / "systemd/gossipd.service").read_text()
