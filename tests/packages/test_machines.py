"""The test machines themselves: whatever a test does with them, they can neither hang nor harm their host."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from gossipd.base.pidfd import pidfd_open
from tests.support import booted
from tests.support.booted import Booted, Failed, Machine
from tests.support.netns import Namespace, Network
from tests.support.processes import die_with_parent, wait_until
from tests.support.require import ROOT

pytestmark = pytest.mark.usefixtures("packages")  # The fixture checks that machines can boot here.

WITHIN_S = 30.0
LIMIT_S = 1.0
CAP_SYS_MODULE, CAP_SYS_ADMIN, CAP_SYS_TIME = 16, 21, 25
# The machine cannot shut down by itself: a unit refuses to stop, and a command has stopped its whole process group.
TEST_TO_KILL = """
import sys
from tests.support.booted import Booted

machine = Booted(["killed"]).machines["killed"]
machine.run("systemd-run -p TimeoutStopSec=infinity -p KillSignal=CONT sleep 600")
command = machine.start("echo started; kill -STOP 0")
command.stdout.readline()
print(machine._leader, flush=True)
sys.stdin.read()  # Nothing arrives before the kill.
"""


@pytest.fixture(scope="module")
def machine(packages) -> Iterator[Machine]:
    with Booted(["box"]) as network:
        yield network.machines["box"]


def has_ended(pidfd: int) -> bool:
    return bool(select.select([pidfd], [], [], 0)[0])


def run_to_its_end(machine, command):
    machine.run(command)


def leave_the_block(machine, command):
    with machine.start(command):
        pass


def wait_in_the_block(machine, command):
    with machine.start(command) as process:
        process.communicate(timeout=LIMIT_S)


@pytest.mark.parametrize("wait", [run_to_its_end, leave_the_block, wait_in_the_block])
def test_a_command_that_takes_too_long_is_killed_with_its_children(machine, monkeypatch, wait):
    with monkeypatch.context() as patch, pytest.raises(subprocess.TimeoutExpired):
        patch.setattr(booted, "RUN_S", LIMIT_S)
        wait(machine, "sleep 45 & sleep 45; touch /root/finished")
    machine.wait("! pgrep -x sleep", WITHIN_S)
    assert not (machine.root / "root/finished").exists()


def test_a_signal_to_the_main_pid_of_a_stopped_unit_reaches_only_the_command(machine, monkeypatch):
    send = "kill -{} $(systemctl show -P MainPID nginx)"
    received = []
    before = signal.signal(signal.SIGURG, lambda number, _: received.append(number))
    try:
        assert machine.run(f"trap 'echo received' URG; {send.format('URG')}") == "received\n"
    finally:
        signal.signal(signal.SIGURG, before)
    assert received == []  # Otherwise the next command would freeze the tests.
    monkeypatch.setattr(booted, "RUN_S", LIMIT_S)
    with pytest.raises(subprocess.TimeoutExpired):
        machine.run(send.format("STOP"))


@pytest.mark.parametrize("process", ["1", "self"])
def test_a_machine_can_neither_set_the_clock_nor_load_modules(machine, process):
    mask = int(machine.run(f"grep CapBnd /proc/{process}/status").split()[1], 16)
    assert [mask >> bit & 1 for bit in (CAP_SYS_TIME, CAP_SYS_MODULE, CAP_SYS_ADMIN)] == [0, 0, 1]


def test_the_old_pid_of_a_machine_that_is_off_is_not_used(boot):
    (machine,) = boot("off")
    machine.power_fails()
    for action in (machine.power_off, machine.power_fails, machine.client, lambda: machine.output("true")):
        with pytest.raises(Failed, match="off is powered off"):
            action()
    machine.boot()
    assert machine.run("hostname") == "off\n"


def test_a_machine_that_does_not_finish_booting_is_removed():
    seen = []

    class Stuck(Machine):
        def boot(self):
            super().boot()
            seen.extend([self.root, pidfd_open(self._leader)])
            raise Failed("stuck")

    with Network(["stuck"]) as network, pytest.raises(Failed, match="stuck"):
        Stuck("stuck", network["stuck"], [])
    root, init = seen
    assert has_ended(init) and not root.parent.exists()
    os.close(init)


def test_a_machine_ends_with_a_test_that_is_killed():
    # The files of the killed test go to a file system that ends with its mount namespace.
    private = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs tmpfs /var/tmp && exec "$@"', "sh"]
    argv = [*private, sys.executable, "-c", TEST_TO_KILL]
    with subprocess.Popen(
        argv,
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
        preexec_fn=die_with_parent,
    ) as test:
        try:
            pid = int(test.stdout.readline())
            init = pidfd_open(pid)
        finally:
            test.kill()
    try:
        wait_until(lambda: has_ended(init), "the machine has ended", WITHIN_S)
    finally:
        if not has_ended(init):
            os.kill(pid, signal.SIGKILL)
        os.close(init)
        booted.remove_groups(booted.control_groups(test.pid, "killed"))


def test_a_closed_namespace_runs_no_command(tmp_path):
    namespace = Namespace()
    with open(os.devnull):  # This takes the lowest free descriptor, so that the namespace's is reused next.
        namespace.close()
        with pytest.raises(OSError, match="Bad file descriptor"):
            namespace.run("touch", str(tmp_path / "ran"))
    assert not (tmp_path / "ran").exists()
