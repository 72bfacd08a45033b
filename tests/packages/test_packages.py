"""Installing, upgrading, removing and purging the packages, in each state that the service can be in."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.packages.conftest import API_WITH_LABELS, INSTALL
from tests.support.booted import BASE, OLDEST, Machine
from tests.support.processes import WAIT_S
from tests.support.require import ROOT
from tests.support.slow import sized

STATES = {
    # what the admin did after the installation: (is-enabled, is-active) from then on
    "true": ("disabled", "inactive"),
    "systemctl start gossipd": ("disabled", "active"),
    "systemctl enable --now gossipd": ("enabled", "active"),
    "systemctl enable gossipd": ("enabled", "inactive"),
    "systemctl mask gossipd": ("masked", "inactive"),
}
# The files that belong in the packages, as patterns for their paths.
SHIPPED = (
    r"etc/gossipd/gossipd\.toml",
    r"etc/needrestart/conf\.d/gossipd\.conf",
    r"(usr/)?lib/systemd/system/gossipd[\w@-]*\.(service|socket|target)",
    r"(usr/)?lib/systemd/system/wg-quick@\.service\.d/gossipd\.conf",
    r"usr/(bin|libexec)/gossip[\w-]+",
    r"usr/lib/systemd/system-generators/gossipd-drain-generator",
    r"usr/lib/(sysusers|tmpfiles)\.d/gossipd\.conf",
    r"usr/share/gossipd/examples/compose-rollout",
    r"usr/lib/python3/dist-packages/gossipd/(\w+/)*(\w+\.(py|html|css|js)|completion\.(bash|fish|zsh))",
    r"usr/lib/python3/dist-packages/gossipd/py\.typed",
    r"usr/share/(bash-completion|fish|zsh|lintian)/[\w.-]+/_?gossip\w+(\.fish)?",
    r"usr/share/doc/(python3-)?gossipd/([\w-]+\.md|changelog\.gz|copyright)",
    r"usr/share/(doc/)?(python3-)?gossipd/examples/(render/)?[\w-]+\.(toml|j2|cfg|py)",
    r"usr/share/doc/gossipd/(reference/[\w.-]+\.md|\w+\.(svg|png))",
    r"usr/share/man/man\d/gossip[\w.-]+\.\d\.gz",
)


def state(machine: Machine) -> tuple[str, ...]:
    return tuple(machine.output("systemctl is-enabled gossipd; systemctl is-active gossipd").split()[-2:])


def files(machine: Machine) -> set[str]:
    """Return the paths of gossipd's files, except those in /root and in dpkg's and systemd's own records."""
    found = machine.run("find / -xdev \\( -path /root -o -path /proc \\) -prune -o -name '*gossip*' -print")
    return {path for path in found.split() if not re.search("^/(root|var/(log|cache|tmp))|cgroup", path)}


@pytest.mark.parametrize(
    ("done", "system"),
    [
        *((done, BASE) for done in sized(["true", "systemctl enable --now gossipd"], STATES)),
        ("systemctl enable --now gossipd", OLDEST),
    ],
)
def test_the_service_keeps_the_admins_state_until_the_package_is_removed(boot, newer, done, system):
    (machine,) = boot("a", layers=[system])
    assert machine.output("id _gossipd").startswith("id: ")
    machine.run(INSTALL)
    assert state(machine) == ("disabled", "inactive")
    machine.run(done)
    machine.write("/etc/gossipd/own.toml", API_WITH_LABELS)
    assert state(machine) == STATES[done]
    before = machine.run("systemctl show -P MainPID gossipd")

    for package in newer:
        machine.copy(package, "/root")
    output = machine.run("apt-get install -y /root/*+1_all.deb")
    assert state(machine) == STATES[done], output
    if STATES[done][1] == "active":
        machine.wait("gossipctl members", 5)
        assert machine.run("systemctl show -P MainPID gossipd") != before
        assert "2 settings files read: no errors" in output
        assert machine.wait("stat -c %a /var/lib/gossipd/snapshot.labels", WAIT_S).strip() == "600"

    machine.run("apt-get remove -y gossipd python3-gossipd")
    assert machine.output("pgrep -f bin/gossipd") == ""
    assert "Failed" not in machine.run("journalctl -u gossipd")
    assert {"/etc/gossipd", "/etc/gossipd/gossipd.toml"} <= files(machine)

    output = machine.run("apt-get install -y /root/*+1_all.deb")
    if STATES[done] == ("disabled", "active"):
        assert state(machine) == ("disabled", "inactive") and "gossipd.service is a disabled" in output
    else:
        assert state(machine) == STATES[done], output

    machine.run("apt-get purge -y gossipd python3-gossipd")
    masked = {"/etc/systemd/system/gossipd.service"} if "mask" in done else set()
    assert files(machine) == {"/etc/gossipd", *masked}
    assert machine.run("ls /etc/gossipd").split() == ["own.toml"]


def test_an_upgrade_that_refuses_the_settings_leaves_the_old_daemon_running(boot, installed, newer):
    (machine,) = boot("a", layers=installed)
    machine.run("systemctl start gossipd")
    machine.write("/etc/gossipd/own.toml", "[node]\nnmae = 'x'\n")
    before = machine.run("systemctl show -P MainPID gossipd")
    for package in newer:
        machine.copy(package, "/root")
    output = machine.run("apt-get install -y /root/*+1_all.deb")
    assert "own.toml:2: node.nmae: unknown setting" in output and "systemctl restart gossipd" in output
    assert machine.run("systemctl show -P MainPID gossipd") == before
    machine.run("gossipctl members")


def test_programs_can_import_the_client_and_the_launchers_ignore_other_copies(boot, installed):
    (machine,) = boot("a", layers=installed)
    machine.run("systemctl start gossipd")
    machine.run("python3 -c 'from gossipd.client import Client; Client(\"/run/gossipd/rpc.sock\").members()'")
    machine.run("cd /usr/local/lib/python3*/dist-packages && mkdir gossipd && echo 1/0 >gossipd/__init__.py")
    machine.run("gossipctl members && gossipd --version && systemctl restart gossipd")


def test_the_packages_own_test_passes(boot, installed):
    """Run the package's autopkgtest script, which also works without autopkgtest."""
    (machine,) = boot("a", layers=installed)
    machine.copy(ROOT / "packaging/debian/tests/smoke", "/root")
    machine.run("sh /root/smoke")


def test_debians_serf_joins_the_cluster_and_can_be_replaced_by_gossipd_serf(boot, packages):
    web1, old = boot("web1", "old")
    web1.write("/root/serf.json", "{}")
    web1.run(f"{INSTALL} && gossipctl migrate /root/serf.json >/etc/gossipd/50-serf.toml && systemctl start gossipd")
    old.write(
        "/etc/serf/serf.json",
        '{"retry_join": ["10.47.0.1"], "tags": {"role": "db"}, "snapshot_path": "/var/lib/serf.snapshot"}',
    )
    (serf,) = (BASE / "root").glob("serf_*.deb")
    old.run(f"dpkg -i /root/{serf.name}")
    web1.wait("gossipctl members | grep 'old.*alive.*role=db'", 40)
    assert "serf agent" in old.run("systemctl status serf")

    settings = old.run("cat /etc/serf/serf.json")
    old.copy(next((ROOT / "dist").glob("gossipd-serf_*.deb")), "/root")
    old.run("apt-get install -y /root/*gossipd*.deb")
    web1.wait("gossipctl members | grep 'old.*alive.*role=db'", 40)
    assert "gossipd" in old.run("serf version")
    assert old.run("cat /etc/serf/serf.json") == settings
    assert "web1" in old.run("serf members")
    old.run("systemctl restart serf")
    web1.wait("gossipctl members | grep 'old.*alive.*role=db'", 20)
    log = old.run("journalctl -u serf")
    assert "Stopped serf.service - Serf agent (gossipd)." in log
    assert "Cannot store" not in log and "Failed with result" not in log

    old.run("apt-get purge -y serf")  # purges the files that its removal left
    assert old.run("systemctl is-enabled serf") == "enabled\n"
    old.power_off()
    web1.wait("gossipctl members | grep 'old.*left'", 20)
    old.boot()
    web1.wait("gossipctl members | grep 'old.*alive.*role=db'", 40)

    old.run("apt-get remove -y gossipd-serf")
    old.run("apt-get install -y /root/gossipd-serf_*.deb")
    old.wait("serf members | grep web1", 20)
    old.run(f"apt-get remove -y gossipd-serf && dpkg -i /root/{serf.name} && apt-get purge -y gossipd-serf")
    assert old.run("systemctl is-enabled serf; systemctl is-active serf") == "enabled\nactive\n"


def test_gossipd_serf_starts_without_settings_and_returns_after_a_leave(boot):
    (machine,) = boot("a")
    machine.copy(next((ROOT / "dist").glob("gossipd-serf_*.deb")), "/root")
    machine.run("apt-get install -y /root/*gossipd*.deb")
    assert machine.output("systemctl is-enabled serf; systemctl is-active serf") == "disabled\ninactive\n"
    machine.run("systemctl enable --now serf && serf members")
    before = machine.run("systemctl show -P MainPID serf")
    machine.run("serf leave")
    machine.wait("serf members", 20)
    assert machine.run("systemctl show -P MainPID serf") != before
    machine.run("apt-get purge -y gossipd-serf")
    assert machine.output("find /etc/systemd -name 'serf*'") == ""


def test_the_packages_ship_nothing_by_accident(packages):
    listing = "".join(subprocess.check_output(["dpkg-deb", "--contents", package], text=True) for package in packages)
    paths = re.findall(r"^[^d].*? \./(.+?)(?: -> .*)?$", listing, re.MULTILINE)
    assert "usr/bin/gossipd" in paths
    assert [path for path in paths if not re.fullmatch("|".join(SHIPPED), path)] == []


@pytest.mark.soak
def test_lintian_finds_no_error(packages):
    done = subprocess.run(["lintian", "--info", *ROOT.glob("dist/*.deb")], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.soak
def test_the_build_is_reproducible(packages: list[Path], tmp_path):
    """The second build runs in another directory, at another time, and with another locale and time zone."""
    tree = tmp_path / "other"
    subprocess.run(["cp", "-r", ROOT / "build/deb/gossipd", tree], check=True)
    subprocess.run(
        ["dpkg-buildpackage", "--no-sign", "--build=binary", "--ignore-builtin-builddeps"],
        cwd=tree,
        check=True,
        capture_output=True,
        env={
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
            "DEB_BUILD_OPTIONS": "nocheck",
            "LANG": "C.UTF-8",
            "TZ": "Asia/Tokyo",
        },
    )
    for package in packages:
        assert (tmp_path / package.name).read_bytes() == package.read_bytes()
