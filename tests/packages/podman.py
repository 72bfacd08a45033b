"""Sets up Podman on a booted machine. It gets no control groups, so that it stays within the limits of the test run."""

from __future__ import annotations

from tests.support.booted import Machine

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


def set_up(machine: Machine) -> None:
    machine.write("/etc/containers/containers.conf", SETTINGS)
    machine.write("/etc/containers/storage.conf", STORAGE)
    machine.run("install -D /bin/busybox /root/image/bin/busybox")


def build(machine: Machine, page: str, script: str = SERVER) -> None:
    """Replace the image `shop` with one that serves `page`."""
    machine.write("/root/image/index.html", page)
    machine.write("/root/image/start", script)
    machine.run("""tar -C /root/image -c . | podman import --change 'CMD ["/bin/busybox", "sh", "/start"]' - shop""")
