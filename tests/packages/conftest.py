"""Fixtures for booted machines with the packages that `make deb` has built in dist/."""

from __future__ import annotations

import fcntl
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.booted import BASE, OLDEST, Booted, Machine
from tests.support.pages import block_of
from tests.support.require import ROOT, need, need_netns, need_program

WHAT = "packages and service on machines that boot"
INSTALL = "apt-get install -y /root/gossipd_*.deb /root/python3-gossipd_*.deb"
SHARED_KEY = "c2hhcmVkIGJ5IHRoZSB0ZXN0IG1hY2hpbmVzIG9ubHk="
UNENCRYPTED = block_of("encryption.md", "An unencrypted cluster", "toml")
API_WITH_LABELS = '[api]\n[[service]]\nname = "web"\nport = 7946\nlabels = ["traefik.enable=true"]\n'
"""Settings that start the API. The service uses the daemon's own port, so that it needs no server."""
TOLERATES_SLOW_RESTARTS = "[swim]\nsuspicion_mult = 60\n"
"""Settings for tests that expect no member event from a restart, but do not run alone.

A start takes over a second of CPU time, so beside other tests it can miss the 6 s that members wait by default.
test_service.py tests that deadline. A stop instead of a restart still causes an event at once.
"""


def built_packages() -> list[Path]:
    """Return the package files of gossipd and python3-gossipd."""
    need_netns(WHAT)
    need_program("systemd-nspawn", WHAT)
    for system in (BASE, OLDEST):
        need((system / "ready").exists(), f"{WHAT}: no system in {system}, see tests/support/prepare")
    found = sorted((ROOT / "dist").glob("*gossipd_*.deb"))
    assert len(found) == 2, "make deb comes first"
    return found


def installed_layers(packages: list[Path], system: Path = BASE) -> list[Path]:
    """Return the disk of a machine on which the packages have been installed. All workers share it."""
    layer = ROOT / f"build/deb/installed-{system.name}"  # `make deb` removes it.
    with layer.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not layer.exists():
            unfinished = layer.with_suffix(".new")
            shutil.rmtree(unfinished, ignore_errors=True)
            with Booted(["image"], packages, layers=[system]) as network:
                machine = network.machines["image"]
                machine.run(INSTALL)
                machine.power_off()
                machine.save_layer(unfinished)
            shutil.rmtree(unfinished / "var/log/journal")
            unfinished.rename(layer)
    return [layer, system]


def newer_packages(packages: list[Path], directory: Path) -> list[Path]:
    """Write copies of the packages with a higher version into the empty `directory`, and return them."""
    tree = directory / "tree"
    for package in packages:
        subprocess.run(["dpkg-deb", "-R", package, tree], check=True)
        control = tree / "DEBIAN/control"
        version = package.name.split("_")[1]
        control.write_text(control.read_text().replace(version, version + "+1"))
        subprocess.run(["dpkg-deb", "-Znone", "-b", tree, directory], check=True, capture_output=True)
        shutil.rmtree(tree)
    return sorted(directory.glob("*.deb"))


@pytest.fixture(scope="session")
def packages() -> list[Path]:
    return built_packages()


@pytest.fixture(scope="session")
def installed(packages: list[Path]) -> list[Path]:
    return installed_layers(packages)


@pytest.fixture(scope="module", params=[BASE, OLDEST], ids=lambda system: system.name)
def system(request: pytest.FixtureRequest) -> Path:
    """Run a test on the oldest supported release of Debian too."""
    return request.param


@pytest.fixture(scope="session")
def newer(packages: list[Path], tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    return newer_packages(packages, tmp_path_factory.mktemp("newer"))


Boot = Callable[..., list[Machine]]


@pytest.fixture
def boot(packages: list[Path]) -> Iterator[Boot]:
    """Return a function that boots machines with the given names on one network, with the packages in /root."""
    with ExitStack() as stack:
        yield lambda *names, **options: list(stack.enter_context(Booted(names, packages, **options)).machines.values())


@pytest.fixture(scope="module")
def cluster(installed: list[Path]) -> Iterator[Booted]:
    """Yield web1, web2 and web3, set up as an administrator would. Tests must leave all three alive.

    Coalescing is off, so that a test does not see the delayed events of the previous one. The cluster is
    unencrypted, because tests send it pings of their own.
    """
    with Booted(["web1", "web2", "web3"], layers=installed) as network:
        for machine in network.machines.values():
            machine.write(
                "/etc/gossipd/cluster.toml",
                '[join]\nseeds = ["10.47.0.1", "10.47.0.2"]\n[serf]\ncoalesce_period = "0s"\n',
            )
            machine.write("/etc/gossipd/encryption.toml", UNENCRYPTED)
            machine.run("systemctl enable --now gossipd")
        wait_until_whole(network)
        yield network


def share_key(*machines: Machine) -> None:
    """Give machines the same key, which they need to join each other without an invitation."""
    for machine in machines:
        machine.write("/etc/credstore/gossipd.key", SHARED_KEY, 0o600)


def follow_events(machine: Machine, options: str) -> subprocess.Popen[str]:
    """Start `gossipctl events`, and wait until it has connected to the daemon."""
    following = machine.start(f"gossipctl events {options}")
    machine.wait("test $(grep -c /run/gossipd/rpc.sock /proc/net/unix) -gt 1", 10)  # one is the listening socket
    return following


def invocation(machine: Machine, unit: str) -> str:
    """Return the ID of the unit's current run, which changes at each start. Raises `Failed` unless it is active."""
    return machine.run(f"systemctl --quiet is-active '{unit}' && systemctl show -P InvocationID '{unit}'")


def wait_until_whole(network: Booted, within_s: float = 20.0) -> None:
    """Wait until all machines list all machines as alive."""
    count = len(network.machines)
    for machine in network.machines.values():
        machine.wait(f"test $(gossipctl members --status alive | grep -c 10.47) = {count}", within_s)
