"""A real journald for one test. It has its own /run, /var/log and network, so the machine's journal is not touched."""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.support.processes import ROOT, WAIT_S, Gossipd, Lab, wait_until
from tests.support.require import need_netns, need_program

WHAT = "the web page with a real journal"
_START = """
mount -t tmpfs -o mode=755 none /run
mount -t tmpfs -o mode=755 none /var/log
mkdir -p /run/systemd/journald.conf.d /run/log/journal /run/etc
printf '%s\\n' '[Journal]' Storage=volatile ReadKMsg=no Audit= ForwardToWall=no >/run/systemd/journald.conf.d/test.conf
echo 0123456789abcdef0123456789abcdef >/run/etc/machine-id
mount -t overlay -o lowerdir=/run/etc:/etc none /etc
touch /run/is-private
exec "$0"
"""
# systemd sets this variable for a service, but the systemd-cat of version 252 does not.
_AS_SERVICE = 'JOURNAL_STREAM=$(stat -L -c %d:%i /proc/self/fd/2) exec "$@"'


class Journal:
    """A journald that ends with the lab. With `environment`, journalctl reads its entries."""

    def __init__(self, lab: Lab) -> None:
        need_netns(WHAT)
        unshare = need_program("unshare", WHAT), "--mount", "--net"
        process = lab.spawn("journald", [*unshare, "sh", "-ec", _START, need_program("systemd-journald", WHAT)])
        run = Path(f"/proc/{process.pid}/root/run")
        wait_until(
            lambda: (run / "is-private").exists() and any(run.glob("log/journal/*/system.journal")),
            (lab.directory / "journald.log").read_text,
        )
        self._enter = [need_program("nsenter", WHAT), f"--target={process.pid}", "--mount", f"--wd={ROOT}"]
        wrapper = lab.directory / "bin/journalctl"
        wrapper.parent.mkdir()
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.join([*self._enter, need_program("journalctl", WHAT)])} "$@"\n')
        wrapper.chmod(0o755)
        self.environment = {"PATH": f"{wrapper.parent}:{os.environ['PATH']}"}

    def count(self, kind: str) -> int:
        """Return the number of entries with this value of GOSSIPD_EVENT."""
        argv = [*self._enter, "journalctl", "--quiet", "--output=json", f"GOSSIPD_EVENT={kind}"]
        return subprocess.run(argv, capture_output=True, timeout=WAIT_S).stdout.count(b"\n")

    def connect(self, daemon: Gossipd) -> None:
        """Make a daemon that has not started yet log to this journal, as it would under systemd."""
        plain = daemon.argv

        def argv(join: Iterable[str]) -> list[str]:
            return [*self._enter, need_program("systemd-cat", WHAT), "sh", "-c", _AS_SERVICE, "sh", *plain(join)]

        daemon.argv = argv  # type: ignore[method-assign]
