"""The machines of docs/containers.md. All tests share them, because a boot takes minutes."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.packages.conftest import built_packages, installed_layers
from tests.support.booted import Machine
from tests.support.netns import Network
from tests.support.pages import block_of
from tests.support.require import need_catalog_program
from tests.vm.machine import VirtualMachine


def set_up(web1, lb):
    lb.write("/etc/gossipd/api.toml", "[api]\n")
    lb.write("/etc/traefik/traefik.yml", block_of("traefik.md", "Start Traefik", "yaml"))
    lb.copy(Path(need_catalog_program("traefik", "the guide to containers")), "/root")
    web1.run(lb.run("gossipctl invite").strip().splitlines()[-1])
    lb.run("chmod +x /root/traefik && systemd-run /root/traefik")
    web1.run("install -D /bin/busybox /root/image/bin/busybox")


@pytest.fixture(scope="session")
def machines():
    """Yield web1, which is a virtual machine with Docker, and lb, which runs Traefik."""
    packages = built_packages()
    layers = installed_layers(packages)
    with (
        Network(["web1", "lb"]) as network,
        closing(Machine("lb", network["lb"], packages, layers)) as lb,
        VirtualMachine("web1", network["web1"], network["lb"], packages) as web1,
    ):
        set_up(web1, lb)
        yield web1, lb
