"""An upgrade to a version that rejects the settings, and the two ways out of it that docs/install.md describes."""

from __future__ import annotations

import re

from tests.packages.conftest import TOLERATES_SLOW_RESTARTS, invocation, share_key, wait_until_whole
from tests.packages.test_service import MEMBER_EVENTS
from tests.support.booted import Booted
from tests.support.pages import block_of, section_of
from tests.support.processes import Watch

WITHIN_S = 60.0
SHOWS_TROUBLE = "gossipctl status | grep 'rejected the settings'"


def test_rejected_settings_are_a_trouble_until_a_rollback_or_a_restart(installed, newer):
    go_back = block_of("install.md", "Go back to the previous version", "")
    service = block_of("../README.md", "A short tour", "toml")
    enable = re.findall(r"^sudo (.*)", section_of("../README.md", "A short tour"), re.MULTILINE)
    with Booted(["web1", "web2"], layers=installed) as network:
        web1, web2 = network.machines.values()
        for machine in (web1, web2):
            machine.write("/etc/gossipd/cluster.toml", '[join]\nseeds = ["10.47.0.1"]\n')
            machine.write("/etc/gossipd/swim.toml", TOLERATES_SLOW_RESTARTS)
            share_key(machine)
            machine.run("systemctl enable --now gossipd")
        wait_until_whole(network)
        web1.write("/etc/gossipd/web.toml", service)
        web1.run(" && ".join(enable))
        web1.write("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
        web1.run("cd /root; mkdir previous; mv *gossipd_*.deb previous")
        for package in newer:
            web1.copy(package, "/root")
        web2.wait("gossipctl services | grep -w up", WITHIN_S)
        watch = Watch(web2, tuple(event for event in MEMBER_EVENTS if event != "member-update"))

        for way_out in (go_back, "systemctl restart gossipd"):
            before = invocation(web1, "gossipd")
            web1.write("/etc/gossipd/own.toml", "[node]\nnmae = 'x'\n")
            web1.run("apt-get install /root/*+1_all.deb")
            web2.wait(SHOWS_TROUBLE, WITHIN_S)
            web1.run(f"rm /etc/gossipd/own.toml && systemctl reload gossipd && {SHOWS_TROUBLE}")
            assert invocation(web1, "gossipd") == before

            web1.run(f"set -e; cd /root\n{way_out}")
            web2.wait("gossipctl status", WITHIN_S)
        assert watch.told() == []
