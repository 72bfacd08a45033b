"""Three commands turn three freshly installed machines into an encrypted cluster that survives reboots."""

from __future__ import annotations

from tests.packages.conftest import INSTALL, wait_until_whole
from tests.support.booted import Booted

ONE_KEY = "gossipctl keys list | grep -E '^[0-9a-f]{16}  3/3 +3/3'"
WITHIN_S = 10.0
KEYLESS = "GOSSIPCTL_RPC=/root/keyless.sock gossipctl"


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


def test_an_overwritten_file_and_a_lost_keyring_are_reported_with_commands_that_repair_them(installed):
    with Booted(["web1", "web2"], layers=installed) as network:
        web1, web2 = network.machines.values()
        web2.write("/etc/gossipd/names.j2", "{% for m in members %}\n{{ m.name }}\n{% endfor %}\n")
        web2.write("/etc/private", "own\n", 0o600)
        script = "for f in /etc/public /etc/private; do gossipctl render --block /etc/gossipd/names.j2 $f; done"
        web2.write("/etc/gossipd/names.toml", f'[[handler]]\non = ["members"]\nuser = "root"\nrun = "{script}"\n')
        line = web1.run("gossipctl invite --uses 2 2>/dev/null").strip()
        web2.run(line)
        is_right = "grep web1 /etc/public && grep web1 /etc/private && gossipctl status"
        web2.wait(is_right, 30)
        # Each attempt makes a new edit. One during the handler's first run counts as the script's own work, and a
        # further run undoes it.
        overwrite = 'sed -Ei "s/^(web1|edit.*)/edit$(date +%N)/" /etc/public /etc/private'
        web2.wait(f"{overwrite}; gossipctl status | grep '/etc/private.*/etc/public'", 60)
        assert "gossipctl reload" in web2.output("gossipctl status")
        web2.run("grep edit /etc/public && gossipctl reload")
        web2.wait(is_right, 30)

        web2.run("systemctl stop gossipd; rm /var/lib/gossipd/keyring; ! systemctl start gossipd")
        web2.wait("gossipctl status 2>&1 | grep 'keyring is missing.*journalctl'", WITHIN_S)
        web2.run(web2.wait("journalctl -o cat -u gossipd | grep keygen", WITHIN_S))
        assert "joined: 2 members, encrypted" in web2.run(line)
        web2.run("install -Dm600 /var/lib/gossipd/keyring /etc/credstore/gossipd.key")
        assert "/etc/credstore/gossipd.key" in web2.run("apt-get purge -y gossipd 2>&1")


def test_services_that_are_started_early_admit_nobody_until_an_invitation_joins_and_enables_them(installed):
    with Booted(["web1", "web2"], layers=installed) as network:
        web1, web2 = machines = [*network.machines.values()]
        for machine in machines:
            machine.run("systemctl start gossipd && ! systemctl is-enabled gossipd")
        assert web1.run("gossipctl status --wait 30s") == "1 member, all is well\n"

        web2.write("/root/keyless.toml", 'rpc.socket = "/root/keyless.sock"\n')
        web2.run("systemd-run --unit keyless gossipd --config /root/keyless.toml --node keyless --bind 10.47.0.2:7000")
        web2.wait(f"{KEYLESS} members", 30)
        assert "the cluster is encrypted" in web2.run(f"! {KEYLESS} join 10.47.0.1:7946")
        assert "keyless" not in web1.run("gossipctl members")
        web2.run("systemctl stop keyless")

        web2.write("/etc/gossipd/cluster.toml", 'join.seeds = ["10.47.0.1"]\n')
        web2.run("systemctl reload gossipd")
        advice = web2.wait("gossipctl status | grep -A9 'key does not match that of 10.47.0.1'", 30)
        assert "gossipctl invite" in advice
        invited = web1.run("gossipctl invite")
        accepted = web2.run(invited.strip().splitlines()[-1])
        assert "enabled gossipd at boot" in invited and "enabled gossipd at boot" in accepted, invited + accepted
        assert web2.run("cat /var/lib/gossipd/keyring") == web1.run("cat /var/lib/gossipd/keyring")
        for machine in machines:
            machine.power_fails()
        for machine in machines:
            machine.boot()
        wait_until_whole(network)
