"""An ordinary user follows the README's installation on machines that have only systemd and sudo."""

from __future__ import annotations

import shutil

from tests.packages.fleet import COMMAND
from tests.packages.guides import SECRET, lines
from tests.support.booted import MINIMAL, Booted
from tests.support.pages import BLOCK, section_of
from tests.support.paths import ROOT

USER = "ann"
CLONE = "srv/gossipd"
INSTALL_S = 600.0
"""This only ends a hang. Installing Python alone takes over 30 s of CPU time, which other machines compete for."""


def test_the_commands_build_and_install_the_packages_and_form_a_cluster(packages):
    install, join = (BLOCK.findall(section_of("../README.md", title))[0] for title in ("Install", "Create a cluster"))
    with Booted(["web1", "web2"], layers=[MINIMAL]) as network:
        web1, web2 = network.machines.values()
        for machine in (web1, web2):
            assert machine.output("command -v make python3 gcc") == ""
            machine.run(f"useradd --create-home {USER}; echo 127.0.1.1 {machine.name} >>/etc/hosts")
            machine.write(f"/etc/sudoers.d/{USER}", f"{USER} ALL=(ALL:ALL) NOPASSWD: ALL\n", 0o440)
            machine.write("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
        shutil.copytree(ROOT, web1.root / CLONE, ignore=shutil.ignore_patterns(".*", "build", "dist", "__pycache__"))
        web1.run(f"chown -R {USER} /{CLONE}")

        web1.run(f"set -e; cd /{CLONE}\n{install}", USER, INSTALL_S)
        web1.run("! dpkg --status build-essential")
        shutil.copytree(web1.root / CLONE / "dist", web2.root / CLONE / "dist")
        web2.run(f"cd /{CLONE}; {install.splitlines()[-1]}", USER, INSTALL_S)

        (_, invite, invited), (_, accept, accepted), *_ = COMMAND.findall(join.replace("10.0.0.5", web1.host.host))
        output = web1.run(invite, USER)
        (secret,) = SECRET.findall(output)
        assert lines(output) == lines(SECRET.sub(secret, invited))
        assert web2.run(SECRET.sub(secret, accept), USER) == accepted
        assert web1.run("sudo gossipctl status --wait 1m --members 2", USER).endswith("2 members, all is well\n")
