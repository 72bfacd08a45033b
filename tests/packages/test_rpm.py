"""The rpm packages, built with Fedora's macros, and in `make soak` also without. They run on Debian machines."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import gossipd
from tests.packages.conftest import TOLERATES_SLOW_RESTARTS, invocation, share_key, wait_until_whole
from tests.packages.test_service import MEMBER_EVENTS
from tests.support.booted import BASE, Booted, Machine
from tests.support.processes import Watch
from tests.support.require import ROOT, need, need_netns, need_program
from tests.support.slow import sized

WHAT = "rpm packages on machines that boot"
NEWER = re.sub(r"\d$", lambda digit: str((int(digit[0]) + 1) % 10), gossipd.__version__)
"""A version string of the same length as the current one."""

# what systemd's macros are documented to do: presets at the first installation; an upgrade marks the units, which
# systemd's own package restarts at the end of the transaction
MACROS = """
%fedora 42
%_unitdir /usr/lib/systemd/system
%_sysusersdir /usr/lib/sysusers.d
%python3_sitelib /usr/lib/python3.11/site-packages
%systemd_post() if [ $1 -eq 1 ]; then systemctl --no-reload preset %{*}; fi
%systemd_preun() if [ $1 -eq 0 ]; then systemctl --no-reload disable --now %{*}; fi
%systemd_postun_with_restart() if [ $1 -ge 1 ]; then systemctl set-property %{*} Markers=+needs-restart; fi
"""
SYSTEMD = """
Name: systemd-of-fedora
Version: 1
Release: 1
Summary: What systemd's package does at the end of a transaction
License: none
BuildArch: noarch
%description
%install
install -d %{buildroot}/usr/lib/systemd/system-preset
echo 'disable *' >%{buildroot}/usr/lib/systemd/system-preset/00-fedora.preset
%files
/usr/lib/systemd/system-preset/00-fedora.preset
%transfiletriggerin -- /usr/lib/systemd/system
systemctl daemon-reload
systemctl reload-or-restart --marked
%transfiletriggerpostun -- /usr/lib/systemd/system
systemctl daemon-reload
"""
# Searching for binaries to strip and compressing well would take much of a build's time.
QUICK_BUILD = [
    *(f"--define=__brp_{step} %{{nil}}" for step in ("strip", "strip_static_archive", "strip_comment_note")),
    "--define=_binary_payload w1.gzdio",
]


def rpmbuild(directory: Path, *arguments: str | Path) -> list[Path]:
    """Run rpmbuild, and return the packages that it built."""
    done = subprocess.run(
        ["rpmbuild", "--nodeps", "--nocheck", f"--define=_topdir {directory}", *QUICK_BUILD, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert done.returncode == 0, done.stdout
    return sorted((directory / "RPMS").rglob("*.rpm"))


def build(directory: Path, version: str, *options: str) -> list[Path]:
    """Build the packages from this source tree, with the given version and unchanged modification times."""
    tree = directory / f"gossipd-{version}"
    shutil.copytree(ROOT, tree, ignore=shutil.ignore_patterns(".*", "build", "dist", "__pycache__"))
    for name in ("gossipd/__init__.py", "packaging/rpm/gossipd.spec"):
        original = (ROOT / name).read_text()
        (tree / name).write_text(original.replace(gossipd.__version__, version))
        shutil.copystat(ROOT / name, tree / name)
    archive = directory / f"{tree.name}.tar.gz"
    subprocess.run(["tar", "-I", "gzip -1", "-cf", archive, "-C", directory, tree.name], check=True)
    return rpmbuild(directory, *options, "-tb", archive)


@pytest.fixture(scope="module", params=sized(["with macros"], ["with macros", "without macros"]))
def packages(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[Path]]:
    """Build the packages, and return their files by version."""
    need_netns(WHAT)
    need_program("systemd-nspawn", WHAT)
    need_program("rpmbuild", WHAT)
    need((BASE / "usr/bin/rpm").exists(), f"{WHAT}: no rpm in {BASE}, see tests/support/prepare")
    directory = tmp_path_factory.mktemp("rpm")
    macros, spec = directory / "macros", directory / "systemd.spec"
    macros.write_text(MACROS)
    spec.write_text(SYSTEMD)
    fedora = request.param == "with macros"
    options = [f"--load={macros}"] if fedora else []
    made = {version: build(directory / version, version, *options) for version in (gossipd.__version__, NEWER)}
    if fedora:
        made["systemd"] = rpmbuild(directory, "-bb", spec)
    return made


@pytest.fixture
def cluster(packages: dict[str, list[Path]]) -> Iterator[Booted]:
    """Yield the running machines web1 and web2, with the newer packages in /root."""
    with Booted(["web1", "web2"], [file for files in packages.values() for file in files]) as network:
        for machine in network.machines.values():
            if "systemd" in packages:
                rpm(machine, "--install", "systemd-of-fedora*")
            rpm(machine, "--install", f"*gossipd*-{gossipd.__version__}-*")
            assert machine.output("systemctl is-enabled gossipd gossipd-resolved serf").split() == ["disabled"] * 3
            assert machine.output("systemctl is-active gossipd serf").split() == ["inactive", "inactive"]
            machine.write("/etc/gossipd/cluster.toml", '[join]\nseeds = ["10.47.0.1", "10.47.0.2"]\n')
            machine.write("/etc/gossipd/swim.toml", TOLERATES_SLOW_RESTARTS)
            share_key(machine)
            machine.run("systemctl enable --now gossipd")
        wait_until_whole(network)
        yield network


def rpm(machine: Machine, action: str, files: str) -> str:
    return machine.run(f"cd /root && rpm --nodeps {action} {files}")


def main_pid(machine: Machine) -> str:
    return machine.run("systemctl show -P MainPID gossipd")


def test_an_upgrade_causes_no_event_and_removing_the_package_stops_the_service(cluster):
    web1, web2 = cluster.machines.values()
    before = main_pid(web1)
    assert gossipd.__version__ in web1.run("gossipctl --version")
    web1.run("systemctl enable --now nginx gossipd-drain@nginx")
    web1.run("systemctl enable gossipd-resolved")
    nginx, drain = (invocation(web1, unit) for unit in ("nginx", "gossipd-drain@nginx"))
    watch = Watch(web2, MEMBER_EVENTS)
    rpm(web1, "--upgrade", f"*gossipd*-{NEWER}-*")
    assert main_pid(web1) != before
    wait_until_whole(cluster)
    assert watch.told() == []
    assert "Failed with result" not in web1.run("journalctl -u gossipd")
    assert NEWER in web1.run("gossipctl --version") and NEWER in web1.run("gossipctl info")
    assert web1.run("systemctl is-enabled gossipd gossipd-resolved").split() == ["enabled", "enabled"]
    assert invocation(web1, "gossipd-drain@nginx") == drain

    rpm(web1, "--erase", "gossipd gossipd-serf python3-gossipd")
    assert invocation(web1, "nginx") == nginx
    web2.wait("gossipctl members --status left | grep web1", 5)
    assert web1.output("pgrep -f bin/gossipd") == ""
    left = web1.run("find /etc /usr /run /var -xdev -name '*gossip*' -not -path '/run/systemd/*'").split()
    assert sorted(left) == ["/etc/credstore/gossipd.key", "/etc/gossipd", "/var/lib/gossipd"]

    web2.run(
        "cp /usr/lib/systemd/system/gossipd-resolved.service /etc/systemd/system && systemctl enable gossipd-resolved"
    )
    rpm(web2, "--erase", "gossipd gossipd-serf python3-gossipd")
    web2.run("systemctl is-enabled gossipd-resolved")


def test_gossipctl_finds_msgpack_in_another_directory_than_its_own(cluster):
    web1 = cluster.machines["web1"]
    web1.write("/etc/gossipd/long.toml", '[[handler]]\non = ["query:long"]\nrun = "seq 10000"\n')
    web1.run("systemctl reload gossipd")
    assert "msgpack" not in web1.run("ls $(dirname $(rpm -ql python3-gossipd | grep -m1 '/gossipd$'))")
    output = web1.run("python3 -IS -X importtime /usr/bin/gossipctl query long --node web1 2>&1").split()
    assert "10000" in output and "msgpack._cmsgpack" in output


def test_an_upgrade_that_refuses_the_settings_leaves_the_old_daemon_running(cluster):
    web1 = cluster.machines["web1"]
    before = main_pid(web1)
    web1.write("/etc/gossipd/own.toml", "[node]\nnmae = 'x'\n")
    output = rpm(web1, "--upgrade", f"*gossipd*-{NEWER}-*")
    assert "own.toml:2: node.nmae: unknown setting" in output and "systemctl restart gossipd" in output
    assert main_pid(web1) == before
    web1.run("rm /etc/gossipd/own.toml && systemctl reload gossipd && gossipctl status | grep 'rejected the settings'")
    rpm(web1, "--upgrade --oldpackage", f"*gossipd*-{gossipd.__version__}-*")
    web1.run("gossipctl status --wait 30s")
