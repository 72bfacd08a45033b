"""A virtual machine with its own kernel, which Docker needs. It requires root and `tests/support/prepare vm`.

Its only link is a tap device in a namespace of the test's `Network`. QEMU emulates the processor, because nested KVM
is often absent or fails. A process takes about twenty times as long to start, so tests should start few.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path
from shlex import quote
from typing import Self
from uuid import uuid4

from tests.support.booted import CACHE, ENVIRONMENT, Command, Failed, Shell, mount_overlay
from tests.support.netns import Namespace
from tests.support.processes import wait_until

SYSTEM = CACHE / "trixie-vm"
BOOT_S = 600.0
ENDS_WITH_TEST = "setpriv", "--pdeathsig", "KILL"
KERNEL_OPTIONS = (
    *("root=/dev/vda", "rw", "console=ttyS0", "net.ifnames=0", "fsck.mode=skip"),
    # The others only save time.
    *("quiet", "mitigations=off", "cryptomgr.notests", "no_timer_check", "tsc=reliable", "systemd.ssh_auto=no"),
    *("systemd.condition_needs_update=0", "systemd.mask=serial-getty@ttyS0.service"),
)
SSH_OPTIONS = (
    *("BatchMode=yes", "IdentitiesOnly=yes", "LogLevel=ERROR", "StrictHostKeyChecking=no", "ConnectTimeout=20"),
    *("UserKnownHostsFile=/dev/null", "KexAlgorithms=curve25519-sha256", "ServerAliveInterval=10"),
)


class VirtualMachine(Shell):
    """Takes over the address of `host`, and runs while it is used as a context manager. SSH connects from `client`."""

    slowness = 8

    def __init__(self, name: str, host: Namespace, client: Namespace, packages: Iterable[Path]) -> None:
        self.name, self.host = name, host
        self._client = client
        self._packages = list(packages)
        self._directory = Path(tempfile.mkdtemp(prefix=f"vm-{name}-", dir="/var/tmp"))
        self._qemu: subprocess.Popen[bytes] | None = None
        self._session: subprocess.Popen[bytes] | None = None  # All commands share its connection, which saves a login.

    def __enter__(self) -> Self:
        try:
            self._create_disk()
            self.host.run("ip", "address", "flush", "dev", "eth0")
            self.host.run("ip", "tuntap", "add", "tap", "mode", "tap")
            self.host.run("ip", "link", "add", "cable", "up", "type", "bridge")
            for device in ("eth0", "tap"):
                self.host.run("ip", "link", "set", device, "master", "cable", "up")
            self.boot()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        self.power_fails()
        shutil.rmtree(self._directory)

    def _create_disk(self) -> None:
        directory = self._directory
        root = directory / "root"
        _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key")
        files = {
            "etc/hostname": f"{self.name}\n",
            "etc/hosts": f"127.0.0.1 localhost {self.name}\n",
            "etc/machine-id": f"{uuid4().hex}\n",
            "etc/resolv.conf": "",
            "etc/systemd/network/eth0.network": f"[Match]\nName=eth0\n[Network]\nAddress={self.host.host}/24\n",
            "root/.ssh/authorized_keys": (directory / "key.pub").read_text(),
        }
        mount_overlay(directory, [SYSTEM])
        try:
            for path, text in files.items():
                (root / path).parent.mkdir(exist_ok=True)
                (root / path).write_text(text)
            for package in self._packages:
                shutil.copy(package, root / "root")
            script = "dpkg -i /root/*gossipd_*.deb && systemctl enable systemd-networkd containerd docker.socket docker"
            isolated = "unshare", "--net", "--pid", "--fork", f"--mount-proc={root}/proc"
            _run(*isolated, "chroot", root, "sh", "-c", script)
            _run("mke2fs", "-q", "-t", "ext4", "-d", root, directory / "disk", "4G")
        finally:
            _run("umount", root)

    # Power

    def boot(self) -> None:
        """Switch the machine on, and wait until all units have started."""
        [kernel], [initrd] = SYSTEM.glob("boot/vmlinuz-*"), SYSTEM.glob("boot/initrd.img-*")
        with self.host.inside(), (self._directory / "console").open("ab") as console:
            self._qemu = subprocess.Popen(
                [
                    *(*ENDS_WITH_TEST, "qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot"),
                    *("-accel", "tcg,tb-size=512", "-m", "2048", "-serial", "stdio"),
                    *("-kernel", kernel, "-initrd", initrd, "-append", " ".join(KERNEL_OPTIONS)),
                    *("-drive", f"file={self._directory}/disk,format=raw,if=virtio,cache=unsafe"),
                    *("-netdev", "tap,id=lan,ifname=tap,script=no,downscript=no"),
                    *("-device", "virtio-net-pci,netdev=lan,romfile=", "-device", "virtio-rng-pci"),
                ],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )
        wait_until(self._log_in, self._console, BOOT_S)
        self.run("systemctl is-system-running --wait || systemctl --failed", within_s=BOOT_S)

    def reboot(self) -> None:
        """Type `reboot`, and wait until the machine has shut down. `boot` completes the reboot."""
        assert self._qemu is not None
        self.finish("reboot")
        self._qemu.wait(BOOT_S)
        self.power_fails()

    def power_fails(self) -> None:
        for process in filter(None, (self._session, self._qemu)):
            process.kill()
            process.wait(BOOT_S)
        (self._directory / "ssh").unlink(missing_ok=True)

    def _log_in(self) -> bool:
        assert self._qemu is not None
        if self._qemu.poll() is not None:
            raise Failed(self._console())
        if self._session is None or self._session.poll() is not None:
            with self._client.inside():
                self._session = subprocess.Popen(self._ssh("-MN"), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        return (self._directory / "ssh").exists()

    def _console(self) -> str:
        return f"{self.name} boots\n" + (self._directory / "console").read_text(errors="replace")

    # Commands and files

    def _ssh(self, *options: str) -> list[str]:
        files = "-F", "/dev/null", "-i", f"{self._directory}/key", "-S", f"{self._directory}/ssh"
        return [
            *ENDS_WITH_TEST,
            "ssh",
            *files,
            *(f"-o{one}" for one in SSH_OPTIONS),
            *options,
            f"root@{self.host.host}",
        ]

    def start(self, command: str, user: str = "") -> Command:
        with self._client.inside():
            return Command(
                [*self._ssh(), f"runuser -u {user} -- bash -c {quote(command)}" if user else command],
                text=True,
                errors="replace",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def write(self, path: str, text: str) -> None:
        self.run(f"printf %s {quote(text)} | install -D -m 644 /dev/stdin {quote(path)}")


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{command[0]}: {done.stdout}{done.stderr}")
