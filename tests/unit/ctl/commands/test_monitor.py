"""gossipctl monitor."""

from __future__ import annotations

import pytest

from tests.support.screens import assert_screen
from tests.unit.ctl.daemon import running_fake_daemon
from tests.unit.daemon.rpc.fakes import NoLog


class Log(NoLog):
    def __init__(self):
        self.levels = []

    def recent(self, level):
        self.levels.append(level)
        return ["2026/11/23 05:01:48 [ERR] agent: something failed", "two\nlines \x1b[2J"]


@pytest.fixture
def log(ctl, tmp_path, monkeypatch):
    """Make gossipctl connect to a daemon that sends its recent log and then disconnects."""
    fake = Log()
    with running_fake_daemon(tmp_path / "log.sock", log=fake) as daemon:
        monkeypatch.setenv("GOSSIPCTL_RPC", daemon.path)
        yield fake


@pytest.mark.parametrize(
    ("options", "level"), [([], 20), (["--level=debug"], 10), (["--level=warning"], 30), (["--level=error"], 40)]
)
def test_the_level_is_passed_to_the_daemon(ctl, log, options, level):
    assert (ctl("monitor", *options)[0], log.levels) == (6, [level])


def test_screen_of_the_log_until_the_daemon_disconnects(transcript, log):
    assert_screen("monitor/disconnect", transcript("monitor"))


def test_an_interrupt_is_the_normal_end(ctl, monkeypatch):
    def logs(client, level):
        yield "one line"
        raise KeyboardInterrupt

    monkeypatch.setattr("gossipd.client.blocking.Client.logs", logs)
    assert ctl("monitor") == (0, "one line\n", "")
