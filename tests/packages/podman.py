"""Sets up Podman on a booted machine. It gets no control groups, so that it stays within the limits of the test run."""

from __future__ import annotations

from tests.support.booted import Machine, Shell

SETTINGS = """[containers]
cgroups = "disabled"
keyring = false
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
"""
STORAGE = '[storage]\ndriver = "vfs"\ngraphroot = "/var/lib/containers/storage"\nrunroot = "/run/containers/storage"\n'
SERVER = """trap 'exit 0' TERM
busybox sleep 1
busybox httpd -f -p 8080 -h / &
wait
"""
FRAGILE_SERVER = """trap 'exit 1' TERM
trap : HUP
busybox httpd -p 8080 -h /
until test -e /crash; do busybox sleep 0.2; done
exit 3
"""
"""A server that fails when it is stopped, as many do, and crashes once the file /crash exists."""


def set_up(machine: Machine) -> None:
    machine.write("/etc/containers/containers.conf", SETTINGS)
    machine.write("/etc/containers/storage.conf", STORAGE)
    machine.run("install -D /bin/busybox /root/image/bin/busybox")


def build(machine: Shell, page: str, script: str = SERVER, engine: str = "podman", options: str = "") -> None:
    """Replace the image `shop` with one that serves `page`. `options` are for the engine's command `import`."""
    machine.write("/root/image/index.html", page)
    machine.write("/root/image/start", script)
    command = """--change 'CMD ["/bin/busybox", "sh", "/start"]'"""
    machine.run(f"tar -C /root/image -c . | {engine} import {command} {options} - shop")
