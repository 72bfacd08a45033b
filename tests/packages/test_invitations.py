"""Three machines with the package installed become an encrypted cluster by three typed lines, and stay one."""

from __future__ import annotations

from tests.packages.conftest import INSTALL, wait_until_whole
from tests.support.booted import Booted

ONE_KEY = "gossipctl keys list | grep -E '^[0-9a-f]{16}  3/3 +3/3'"
WITHIN_S = 10.0


def test_three_lines_make_a_cluster_that_outlives_a_power_cut_and_a_reboot_of_all(packages):
    with Booted(["web1", "web2", "web3"], packages) as network:
        web1, web2, web3 = machines = [*network.machines.values()]
        for machine in machines:
            machine.run(INSTALL)

        line = web1.run("gossipctl invite --uses 2 2>/dev/null").strip()
        assert "joined: 2 members, encrypted" in web2.run(line)
        assert "joined: 3 members, encrypted" in web3.run(line)
        for machine in machines:  # at once: the writes of none of them may still wait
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
