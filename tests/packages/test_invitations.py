"""Three commands turn three freshly installed machines into an encrypted cluster that survives reboots."""

from __future__ import annotations

from tests.packages.conftest import INSTALL, wait_until_whole
from tests.support.booted import Booted

ONE_KEY = "gossipctl keys list | grep -E '^[0-9a-f]{16}  3/3 +3/3'"
WITHIN_S = 10.0


def test_three_commands_make_a_cluster_that_survives_a_power_cut_and_a_full_reboot(packages):
    with Booted(["web1", "web2", "web3"], packages) as network:
        web1, web2, web3 = machines = [*network.machines.values()]
        for machine in machines:
            machine.run(INSTALL)

        line = web1.run("gossipctl invite --uses 2 2>/dev/null").strip()
        assert "joined: 2 members, encrypted" in web2.run(line)
        assert "joined: 3 members, encrypted" in web3.run(line)
        for machine in machines:  # immediately, so that any delayed write would be lost
            machine.power_fails()
        for machine in machines:
            machine.boot()
        wait_until_whole(network)
        web2.wait(ONE_KEY, WITHIN_S)

        for machine in machines:
            machine.power_off()
        for machine in reversed(machines):
            machine.boot()
        wait_until_whole(network)
        web3.wait(ONE_KEY, WITHIN_S)
