"""User events across restarts of real daemons: behind a slow handler, with a full disk, and with a late clock."""

import signal
import sys
import time

import pytest

from tests.support.processes import wait_until

pytestmark = pytest.mark.slow

# This interpreter has a full disk while the file `full` exists, and its clock lags by the size of `late` in ms.
# Its start looks like a boot if the file `boot` exists.
PYTHON = """#!{python}
import errno, os, runpy, sys, time
sys.path.insert(0, os.getcwd())
fsync, now = os.fsync, time.time
def sync(fd):
    if os.path.exists("{directory}/full"):
        raise OSError(errno.ENOSPC, "No space left on device")
    fsync(fd)
os.fsync = sync
time.time = lambda: now() - os.path.getsize("{directory}/late") / 1000
import gossipd.base.boot as boot
if os.path.exists("{directory}/boot"):
    boot.booted_at = time.time
del sys.argv[1:3]
runpy.run_module("gossipd", run_name="__main__")
"""


class Pair:
    def __init__(self, lab, directory):
        self.ran, python = directory / "ran", directory / "python"
        self.ran.touch()
        (directory / "late").touch()
        python.write_text(PYTHON.format(python=sys.executable, directory=directory))
        python.chmod(0o755)
        script = f"echo $SERF_USER_EVENT$(cat) >>{self.ran}; test $SERF_USER_EVENT != slow || sleep 20"
        settings = {"snapshot": {"path": str(directory / "snapshot")}}
        self.sender = lab.gossipd("ana")
        self.node = lab.gossipd(
            "bea", python=str(python), settings=settings, options=[f"--event-handler=user={script}"]
        )
        lab.start_cluster(self.sender, self.node)
        self.send("first")

    def send(self, name):
        """Send an event, wait for its run, and return those of all events after the first."""
        self.sender.ctl("event", name)
        wait_until(lambda: name in self.ran.read_text().split(), f"{name} has run")
        return self.ran.read_text().split()[1:]

    def stop(self):
        self.node.signal(signal.SIGTERM)
        self.node.wait_for_exit()

    def start(self):
        self.node.start()
        wait_until(lambda: self.node.statuses().get("ana") == "alive", "the node has rejoined")


def test_an_event_behind_a_slow_handler_runs_after_a_restart(lab, tmp_path):
    pair = Pair(lab, tmp_path)
    pair.send("slow")
    pair.node.ctl("event", "deploy", "2.1")
    pair.stop()
    pair.start()
    assert pair.send("last") == ["slow", "deploy2.1", "last"]
    assert "had started before the restart" in pair.node.log_text()


def test_an_edit_and_a_kill_lose_no_waiting_event_and_the_interrupted_run_is_a_trouble_until_it_is_reset(lab, tmp_path):
    pair = Pair(lab, tmp_path)
    pair.send("slow")
    pair.node.ctl("event", "deploy", "2.1")
    wait_until(lambda: "# run: waiting" in (tmp_path / "snapshot").read_text(), "the snapshot has the event")
    pair.node.kill()
    pair.node.options = [option.replace("echo ", "echo new-") for option in pair.node.options]
    pair.start()
    wait_until(lambda: "new-deploy2.1" in pair.ran.read_text(), "the edited script has run")
    pair.stop()
    pair.start()
    wait_until(lambda: "event slow has no result" in " ".join(pair.sender.ctl("status")[1].split()), "ana knows")
    assert "gossipctl reset-failed slow" in pair.node.ctl("status")[1]
    assert pair.node.ctl("reset-failed", "slow") == (0, "reset: slow\n", "")
    assert pair.node.ctl("reset-failed", "slow")[0] == 3
    wait_until(lambda: pair.sender.ctl("status")[0] == 0, "all is well")


def test_an_event_runs_once_with_a_full_disk_and_after_its_repair(lab, tmp_path):
    pair = Pair(lab, tmp_path)
    (tmp_path / "full").touch()
    pair.send("reboot")
    pair.stop()
    pair.start()
    pair.send("clean")
    pair.stop()
    (tmp_path / "full").unlink()
    pair.start()
    assert pair.send("last") == ["reboot", "clean", "last"]


def test_a_missed_event_runs_when_the_clock_is_corrected(lab, tmp_path):
    pair = Pair(lab, tmp_path)
    pair.stop()
    pair.sender.ctl("event", "missed")
    wait_until(lambda: pair.sender.stats()["serf"]["event_queue"] == "0", "the gossip has ended")
    created_at = float((tmp_path / "snapshot").read_text().partition("# events: ")[2].split()[0])
    (tmp_path / "boot").touch()
    (tmp_path / "late").write_bytes(bytes(int(1000 * (time.time() - created_at))))
    pair.start()
    assert pair.send("new") == ["new"]
    (tmp_path / "late").write_bytes(b"")
    pair.send("next")
    assert pair.send("last").count("missed") == 1


def test_a_node_that_was_created_with_a_late_clock_runs_no_older_event_after_the_correction(lab, tmp_path):
    other = lab.gossipd("cal")
    other.start()
    other.ctl("event", "old")
    sent_at = time.monotonic()
    wait_until(lambda: time.monotonic() > sent_at + 3, "the event is no longer on its way")
    (tmp_path / "late").write_bytes(bytes(60_000))
    pair = Pair(lab, tmp_path)
    pair.stop()
    pair.start()
    (tmp_path / "late").write_bytes(b"")
    pair.send("next")
    assert other.ctl("join", pair.node.host) == (0, "joined\n", "")
    assert pair.send("last") == ["next", "last"]
