"""docs/settings.md on booted machines, and what `gossipctl apply` does with the users of the packaged service."""

from __future__ import annotations

import json

from tests.packages.conftest import TOLERATES_SLOW_RESTARTS
from tests.packages.guides import follow

SOON_S = 60.0
STATE = "cd /etc/gossipd; find . -mindepth 1 -printf '%p %i %m %T@\\n' | sort"
READER = '[[check]]\nname = "db"\nuser = "nobody"\nfall = 1\nrun = "grep -q sesame /etc/gossipd/db.cnf"\n'


def test_a_shop_is_set_up_changed_checked_and_extended_as_the_guide_says(boot, installed):
    def type_section(heading):
        def edit(text):
            return text.replace("lb# ", "lb# cd shop; ").replace("ssh-ed25519 AAAA...", key.strip())

        follow("settings.md", machines, ipv6=False, heading=heading, edit=edit)

    machines = {one.name: one for one in boot("lb", "db1", "web1", "web2", "web3", layers=installed)}
    lb, db1, web1, web2, web3 = machines.values()
    key = lb.run("mkdir ~/shop; ssh-keygen -qN '' -C ann -t ed25519 -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
    for machine in machines.values():
        machine.write("/etc/gossipd/gossipd.toml", TOLERATES_SLOW_RESTARTS)
        machine.write("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/var/tmp/mail\n", 0o755)
    for machine in (lb, db1, web1, web2):
        machine.write("/etc/gossipd/signers", key)
        machine.run("cp /usr/share/gossipd/examples/exec.toml /etc/gossipd/")
    accept = lb.run("gossipctl invite --uses 4").strip().splitlines()[-1]
    for machine in (db1, web1, web2):
        machine.run(accept)
    for machine in (web1, web2, web3):
        machine.run("systemctl start nginx")
    lb.run("gossipctl status --wait 60s --members 4")

    type_section("Set it up")
    lb.wait("gossipctl services | grep -c '^web .* up' | grep -x 2 && gossipctl jobs | grep ^backup", SOON_S)
    web1.wait("gossipctl checks | grep disks", SOON_S)
    lb.run("gossipctl alert test")
    type_section("Change a setting")
    type_section("Check for drift")
    web3.run(accept)
    type_section("Add a machine")
    lb.wait("gossipctl services | grep -c '^web .*:80 .* up' | grep -x 3", SOON_S)
    assert json.loads(lb.run("gossipctl apply --dry-run --json ~/shop/common"))["differs"] == []

    before = [machine.run(STATE) for machine in machines.values()]
    lb.run("cd ~/shop; cp common/machine-checks.toml common/again.toml; echo new >common/notes")
    status, output = lb.finish("gossipctl apply ~/shop/common")
    assert status == 4 and "(5) failed" in output and "another check has this name" in output
    assert [machine.run(STATE) for machine in machines.values()] == before

    lb.write("/root/shop/db/api.toml", '[api]\nbind = ""\ntoken = "sesame"\n')
    lb.write("/root/shop/db/check.toml", READER)
    lb.write("/root/shop/db/db.cnf", "password=sesame\n")
    lb.run("gossipctl apply --allow-private --node db1 ~/shop/db")
    modes = db1.run("cd /etc/gossipd; stat -c '%a %U:%G' api.toml db.cnf check.toml")
    assert modes.splitlines() == ["640 root:_gossipd", "640 root:nogroup", "644 root:root"]
    db1.wait("gossipctl checks | grep '^db  *ok'", SOON_S)
