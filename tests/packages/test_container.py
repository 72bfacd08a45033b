"""The Dockerfile in docs/other-systems.md, step by step in a chroot: a container without systemd."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.booted import ENVIRONMENT, RUN_S, mount_overlay
from tests.support.netns import Network
from tests.support.processes import die_with_parent, wait_until
from tests.support.require import ROOT

START_S, STOP_S = 20.0, 20.0
DOCKERFILE = re.compile(r"^```\n(FROM .*?)^```$", re.MULTILINE | re.DOTALL)
HANDLER = """[[handler]]
on = ["user"]
run = "(sleep 0.1; touch /tmp/ended) >/dev/null 2>&1 &"
"""


class Container:
    """A root file system, and the Dockerfile's settings for the container's first process."""

    def __init__(self, root: Path, network: Network) -> None:
        self.root, self._host = root, network["box"]
        self._user, self._variables = "root", dict(ENVIRONMENT)
        self.stop, self.command = signal.SIGTERM, ""

    def follow(self, instruction: str, rest: str) -> None:
        match instruction:
            case "FROM":
                assert rest == "debian:12"
            case "COPY":
                *sources, target = rest.split()
                files = [file for source in sources for file in ROOT.glob(source)]
                subprocess.run(["install", "-Dt", f"{self.root}{target}", *files], check=True)
            case "RUN":  # the base system has the dependencies, and there is no network to get package lists
                local = rest.replace("apt-get update && ", "")
                with self.start(local) as process:
                    try:
                        assert process.wait(RUN_S) == 0
                    finally:
                        process.kill()
            case "USER":
                self._user = rest
            case "ENV":
                self._variables |= [rest.split("=")]
            case "STOPSIGNAL":
                self.stop = signal.Signals[rest]
            case "CMD":
                self.command = shlex.join(json.loads(rest))
            case _:
                raise AssertionError(f"what does {instruction} do?")

    def start(self, command: str) -> subprocess.Popen[bytes]:
        """Start a shell command as process 1 of a new PID namespace, which ends with this process."""
        # A change of user would otherwise clear the signal on which --kill-child relies.
        become = 'setpriv --reuid "$2" --regid "$2" --init-groups --pdeathsig keep'
        script = f'mount -t proc proc "$1/proc" && exec chroot "$1" {become} sh -c "$3"'
        with self._host.inside():
            return subprocess.Popen(
                [
                    "unshare",
                    "--mount",
                    "--pid",
                    "--fork",
                    "--kill-child",
                    "sh",
                    "-c",
                    script,
                    "sh",
                    self.root,
                    self._user,
                    f"exec {command}" if self._user != "root" else command,
                ],
                env=self._variables,
                preexec_fn=die_with_parent,
            )

    def run(self, first: int, command: str) -> str:
        """Run a command as root, like `docker exec`, and return its stdout. `first` is the outside PID of process 1."""
        argv = ["nsenter", "-t", str(first), "--mount", "--pid", "--net", "chroot", self.root, "sh", "-c", command]
        return subprocess.run(argv, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True, timeout=RUN_S).stdout


@pytest.fixture
def container(packages: list[Path], tmp_path: Path) -> Iterator[Container]:
    mount_overlay(tmp_path)
    try:
        with Network(["box"]) as network:
            yield Container(tmp_path / "root", network)
    finally:
        subprocess.run(["umount", tmp_path / "root"], check=True)


def test_the_container_of_the_install_page_runs_leaves_no_zombies_and_stops(container):
    (dockerfile,) = DOCKERFILE.findall((ROOT / "docs/other-systems.md").read_text())
    for line in dockerfile.splitlines():
        container.follow(*line.split(" ", 1))
    (container.root / "etc/gossipd/handler.toml").write_text(HANDLER)
    with container.start(container.command) as process:
        try:
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            first = int(wait_until(children.read_text, "there is a process 1", START_S))
            wait_until(lambda: "10.47.0.1" in container.run(first, "gossipctl members"), "the daemon responds", START_S)
            container.run(first, "gossipctl event x")
            wait_until((container.root / "tmp/ended").exists, "a process in the background has ended", START_S)
            states = "cat /proc/[0-9]*/stat | cut -d' ' -f3"
            wait_until(lambda: "Z" not in container.run(first, states).split(), "it was reaped", START_S)
            os.kill(first, container.stop)
            assert process.wait(STOP_S) == 0, "it has left the cluster"
        finally:
            process.kill()
