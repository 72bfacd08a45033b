"""The backup and the restore of docs/machines.md."""

from __future__ import annotations

import json
from contextlib import closing

from tests.packages.conftest import wait_until_whole
from tests.packages.guides import follow
from tests.support.booted import Booted, Machine

SOON_S = 30.0
HANDLERS = """\
[[handler]]
on = ["user:notice"]
run = "cat >>/root/runs"
user = "root"
"""


def follow_block(machines, number):
    follow("machines.md", machines, False, "Back up and restore", lambda text: f"```{text.split('```')[number]}```\n")


def runs_up_to_a_new_event(sender, machine):
    sender.run("gossipctl event notice new")
    return machine.wait("grep -q new /root/runs && cat /root/runs && rm /root/runs", SOON_S).split()


def test_a_restored_machine_has_its_settings_its_tags_and_the_current_key_and_repeats_no_event(installed):
    with Booted(["web1", "web2", "web3"], layers=installed) as network:
        web1, web2, old = network.machines.values()
        old.run("install -m 640 -g _gossipd /dev/null /etc/gossipd/own.toml")
        old.run(f"echo '{HANDLERS}' >/etc/gossipd/own.toml")
        accept = web1.run("gossipctl invite --uses 2").strip().splitlines()[-1]
        web2.run(accept)
        old.run(f"{accept} && gossipctl tags set rack=7")
        wait_until_whole(network)
        follow_block(network.machines, 1)
        old.run("systemctl stop gossipd; tar -cf /root/disk.tar -C / var/lib/gossipd; systemctl start gossipd")
        old.run("gossipctl status --wait 30s --members 3")
        assert runs_up_to_a_new_event(web1, old) == ["new"]
        web1.run("gossipctl event notice old; gossipctl keys rotate")
        old.power_fails()
        web1.wait("gossipctl members --status failed", SOON_S)

        with closing(Machine("web3", network["web3"], [], installed)) as new:
            new.run("usermod -u 777 _gossipd; groupmod -g 777 _gossipd")  # IDs differ between installations.
            for archive in ("gossipd.tgz", "disk.tar"):
                new.copy(old.root / "root" / archive, "/root")
            network.machines["web3"] = new
            follow_block(network.machines, 3)
            new.run("gossipctl status --wait 30s --members 3")
            assert runs_up_to_a_new_event(web1, new) == ["new"]

            # A whole disk brings back the old snapshot and the old key.
            new.run("systemctl stop gossipd; rm -r /var/lib/gossipd; tar -xf /root/disk.tar -C /")
            new.run("rm /var/lib/gossipd/snapshot*; systemctl start gossipd")
            new.run(web1.run("gossipctl invite").strip().splitlines()[-1])
            new.run("gossipctl status --wait 30s --members 3")
            assert runs_up_to_a_new_event(web1, new) == ["new"]
            (member,) = json.loads(web1.run("gossipctl members --name web3 --json"))["members"]
            assert member["tags"] == {"rack": "7"}


def test_the_steps_for_a_total_loss_give_an_encrypted_cluster(installed):
    with Booted(["web1", "web2", "web3"], layers=installed) as network:
        for machine in network.machines.values():
            machine.write("/etc/gossipd/own.toml", 'join.seeds = ["10.47.0.1", "10.47.0.2"]\n')
            machine.run("tar -czf /root/gossipd.tgz -C / etc/gossipd && rm /etc/gossipd/own.toml")
        follow("machines.md", network.machines, False, "Restore a whole cluster")
        wait_until_whole(network)
