"""Simulates a machine with freshly installed Debian packages, using the files that tests/support/prepare unpacked.

The machine has its own mounts and processes, so recipes run with their real paths. Its /etc holds only the default
configuration of those packages. It needs root.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.support.netns import Namespace
from tests.support.processes import GOSSIPCTL, ROOT, spawn, wait_until
from tests.support.require import need, need_program

UNPACKED = ROOT / ".venv/recipes"
WHAT = "a recipe in packaging/render"
SOON_S = 60.0
RUN_S = 120.0
USERS = {"root": 0, "haproxy": 901, "www-data": 902, "dnsmasq": 903, "munin": 904, "sshd": 905, "nobody": 65534}
PATH = f"/run/bin:/usr/sbin:/usr/bin:/sbin:/bin:{UNPACKED}/ansible/bin"

# The boot script. Its second paragraph does what the packages' maintainer scripts would do.
BOOT = f"""set -e
mount -t tmpfs -o mode=755 none /run
mkdir -p /run/bin /run/home /run/new/etc /run/new/lib /run/new/work
for name in alternatives fonts ld.so.cache localtime os-release protocols services ssl; do
    if test -e /etc/$name; then cp -a /etc/$name /run/new/etc; fi
done
cp -a {UNPACKED}/etc/. /run/new/etc
cp -a {UNPACKED}/var/lib/. /run/new/lib
mount --bind /run/new/etc /etc
mount -t overlay -o lowerdir={UNPACKED}/usr:/usr none /usr
mount -t overlay -o lowerdir=/var/lib,upperdir=/run/new/lib,workdir=/run/new/work none /var/lib
mount -t tmpfs -o mode=755 none /var/log
mkdir /etc/gossipd
printf '%s: files\\n' passwd group hosts >/etc/nsswitch.conf
echo 'multi on' >/etc/host.conf
printf '%s:*:%s:%s::/run/home:/bin/sh\\n' {" ".join(f"{name} {uid} {uid}" for name, uid in USERS.items())} >/etc/passwd
printf '%s:x:%s:\\n' {" ".join(f"{name} {uid}" for name, uid in USERS.items())} >/etc/group

install -d -o haproxy -g haproxy -m 2775 /run/haproxy
install -d -o munin -g munin /run/munin /var/log/munin /var/lib/munin
mkdir /var/log/nginx /run/sshd
ln -s ../sites-available/default /etc/nginx/sites-enabled

touch /run/booted
sleep 900 & wait
"""

# A stand-in for systemctl that logs each call. A reload only sends a signal, as in nginx.org's unit.
SYSTEMCTL = """test "$1" != list-jobs || exit 0
echo "$*" >>/run/systemctl.log
test ! -e /run/systemctl.fails || exit 1
pid=$(cat "/run/$2.pid" 2>/dev/null)
case "$1 $2" in
    "start haproxy") haproxy -W -D -f /etc/haproxy/haproxy.cfg -p /run/haproxy.pid ;;
    "start nginx") nginx ;;
    "start dnsmasq") dnsmasq -x /run/dnsmasq.pid -u dnsmasq -7 /etc/dnsmasq.d,.dpkg-dist --local-service ;;
    "try-reload-or-restart haproxy") test -z "$pid" || kill -USR2 "$pid" ;;
    "try-reload-or-restart nginx") test -z "$pid" || kill -HUP "$pid" ;;
    "try-restart dnsmasq")
        test -n "$pid" || exit 0
        kill "$pid" && timeout 60 tail -s 0.02 --pid "$pid" -f /dev/null && systemctl start dnsmasq ;;
    *) exit 1 ;;
esac >>/run/services.log 2>&1"""


class Fresh:
    """A fresh machine in the network namespace `host`. Its gossipctl connects to the Unix socket `rpc`."""

    def __init__(self, host: Namespace, rpc: Path) -> None:
        need((UNPACKED / "usr/sbin/sshd").exists(), f"{WHAT}: no programs in {UNPACKED}, see tests/support/prepare")
        unshare, self._nsenter = need_program("unshare", WHAT), need_program("nsenter", WHAT)
        self.host = host
        self._environment = {"PATH": PATH, "HOME": "/run/home", "LC_ALL": "C.UTF-8", "GOSSIPCTL_RPC": str(rpc)}
        with tempfile.NamedTemporaryFile("r") as log:
            self._process = spawn(
                [unshare, "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-c", BOOT],
                Path(log.name),
                host.inside,
            )
            wait_until(lambda: self._process.poll() is not None or self.file("/run/booted").exists(), log.read, SOON_S)
            assert self._process.poll() is None, log.read()
        self._init_pid = int(Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text())
        for name, script in {
            "systemctl": SYSTEMCTL,
            "gossipctl": f'cd {ROOT} && exec {shlex.join(GOSSIPCTL)} "$@"',
        }.items():
            self.file(f"/run/bin/{name}").write_text(f"#!/bin/sh\n{script}\n")
            self.file(f"/run/bin/{name}").chmod(0o755)

    def file(self, path: str) -> Path:
        """Return the path under which the test can reach a file of the machine."""
        return Path(f"/proc/{self._process.pid}/root{path}")

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command on the machine, and return its result even if it fails."""
        return subprocess.run(
            [self._nsenter, "-t", str(self._init_pid), "-m", "-p", "-n", "sh", "-c", command],
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RUN_S,
        )

    def run(self, command: str) -> str:
        """Run a shell command on the machine and return its stdout. Raises AssertionError if it fails."""
        done = self.attempt(command)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}{self.log()}"
        return done.stdout

    def log(self) -> str:
        """Return the output of the machine's services."""
        file = self.file("/run/services.log")
        return file.read_text() if file.exists() else ""

    def close(self) -> None:
        """Kill the machine's init process. The kernel then ends all its other processes, which frees their ports."""
        os.kill(self._init_pid, signal.SIGKILL)
        self._process.wait(SOON_S)
