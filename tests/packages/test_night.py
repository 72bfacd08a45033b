"""A night on three machines, with the job of docs/jobs.md, and what the history and a laptop can do on the next day."""

from __future__ import annotations

import json
from fnmatch import fnmatch

import pytest

from tests.packages.conftest import TOLERATES_SLOW_RESTARTS
from tests.packages.guides import follow
from tests.support.pages import block_of, section_of
from tests.support.processes import wait_until

SOON_S = 60.0
ALERTS = '[[handler]]\non = ["trouble"]\nonce = "mail"\nrun = "true"\nafter = "2s"\nupdates = true\n'
DB = '[[service]]\nname = "db"\nport = 5432\nrun = "test ! -e /run/broken"\n'
MAIL = '[[handler]]\non = ["trouble"]\nrun = "echo $GOSSIPD_REASON >>/run/mail/subjects"\nuser = "root"\nafter = "2s"\n'
JOB = '[[handler]]\non = ["user:{0}"]\nonce = "{0}"\nunique = true\nrun = "/usr/local/bin/backup"\nuser = "root"\n'
JOBS = "".join(map(JOB.format, ("backup", "report", "archive")))
BACKUP = "#!/bin/sh\ncat >>/root/runs\nwhile [ -e /run/slow ]; do sleep 0.2; done\ntest ! -e /run/full\n"


@pytest.fixture
def webs(boot, installed):
    """Three members that accept the commands of ann, who is root on web3."""
    machines = boot("web1", "web2", "web3", layers=installed)
    key = machines[2].run("ssh-keygen -qN '' -C ann -t ed25519 -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
    for machine in machines:
        machine.write("/etc/gossipd/test.toml", TOLERATES_SLOW_RESTARTS + ALERTS)
        machine.write("/etc/gossipd/signers", key)
        machine.run("cp /usr/share/gossipd/examples/exec.toml /etc/gossipd/")
    machines[1].write("/etc/gossipd/db.toml", DB)
    line = machines[0].run("gossipctl invite --uses 2").strip().splitlines()[-1]
    for machine in machines[1:]:
        machine.run(line)
    machines[2].run("gossipctl status --wait 60s --members 3")
    return machines


def test_the_history_of_a_bystander_has_each_fact_of_a_night(webs):
    web1, web2, web3 = webs
    follow("jobs.md", {machine.name: machine for machine in webs}, ipv6=False)
    web1.run("tar -tzf /root/srv.tar.gz")
    for machine in webs:
        machine.write("/usr/local/bin/backup", BACKUP, 0o755)
    web3.run("gossipctl status --wait 60s")
    since = web3.run("date +@%s.%N").strip()
    history = f"gossipctl events --since {since}"

    web2.run("touch /run/broken")
    web3.wait(f"{history} --type alert | grep 'db is unavailable'", SOON_S)
    web3.run("systemctl restart gossipd")
    web2.run("rm /run/broken")
    web3.wait(f"{history} --type outage-over", SOON_S)
    web1.run("gossipctl silence add --service db --for 3s --reason 'new version'")
    web3.wait(f"{history} --type silence-over", SOON_S)
    web3.run("head -c 5000000 /dev/urandom >/root/app.tar; gossipctl copy /root/app.tar /srv/")
    assert len(web3.run(f"journalctl -o cat -u gossipd-handlers --since {since[:-3]} | grep -v event=trouble")) < 2000
    web3.run("! gossipctl exec -- 'tar xf /srv/app.tar'")
    web1.run("touch /run/slow /run/full")
    for machine in webs:
        machine.run("systemctl start backup")
    web1.wait("test -e /root/runs", SOON_S)
    web1.run("systemctl restart gossipd; rm /run/slow")
    web3.wait(f"{history} --type alert | grep 'Trouble: .*backup'", SOON_S)
    assert [len(machine.run("cat /root/runs 2>/dev/null; :").split()) for machine in webs] == [1, 0, 0]

    text = " ".join(web3.run(history).split())
    facts = (
        "outage web2: db is down",
        "alert web? sent via mail: Trouble: db is unavailable",
        "stopped gossipd has stopped on web3",
        "started gossipd * has started on web3",
        "outage-over db is available again on web2",
        "silence root silenced alerts about service db on all members for 3s: new version",
        "command on web3, signed by ann (file created): copy app.tar /srv/ (5000000 bytes)",
        "command on web3, signed by ann (failed with status 2): tar xf /srv/app.tar",
        "job web1 ran backup, which failed with status 1",
    )
    assert fnmatch(text, f"*{'*'.join(facts)}*") and "member-join" not in text and text.count("copy") == 1, text
    assert "command" not in {json.loads(line)["event"] for line in web3.run(f"{history} --json").splitlines()}
    page = web3.run("gossipctl web --write /root/page.html >/dev/null; cat /root/page.html")
    assert "db is available again" in page and "tar ..." in page and "tar xf" not in page

    # The first member misses a night, and catches up on its events.
    web1.power_off()
    for machine in (web2, web3):
        machine.run("gossipctl event backup tomorrow")
    web3.wait(f"{history} | grep 'web2 ran backup, which succeeded'", SOON_S)
    web1.boot()
    web1.wait("journalctl -b -u gossipd | grep 'once handler skipped'", SOON_S)
    web1.wait("gossipctl status | grep -c backup | grep -x 0", SOON_S)
    assert [machine.output("cat /root/runs").count("tomorrow") for machine in webs] == [0, 1, 0]


def test_a_job_cannot_be_lost_silently(webs):
    def subjects():
        return [line for line in web3.output("cat /run/mail/subjects").splitlines() if "job" in line]

    def expect(pattern):
        wait_until(lambda: any(fnmatch(line, pattern) for line in subjects()), subjects, SOON_S)

    web1, web2, web3 = webs
    for machine in webs:
        machine.write("/etc/gossipd/test.toml", MAIL if machine is web3 else JOBS)
        machine.write("/usr/local/bin/backup", BACKUP, 0o755)
        machine.run("mkdir /run/mail; systemctl restart gossipd")
    web3.wait("gossipctl jobs | grep -c 'not run.* 2$' | grep -x 3", SOON_S)

    # Ordinary work: gossipd restarts during a run, and its machine reboots after it.
    web1.run("touch /run/slow; gossipctl status --wait 60s; gossipctl event backup")
    web1.wait("test -e /root/runs", SOON_S)
    web1.run("systemctl restart gossipd; rm /run/slow")
    web3.wait("gossipctl jobs | grep '^backup  *succeeded .* on web1'", SOON_S)
    web1.run("systemctl --no-block reboot")
    wait_until(web1.awaits_boot, "web1 shuts down", SOON_S)
    web1.boot()
    web3.run("gossipctl status --wait 60s --members 3")
    assert not subjects()

    # One failed job does not hide the next.
    web1.run("touch /run/full; gossipctl event report")
    expect("Trouble: web1: the last run of the job report failed with status 1")
    web1.run("gossipctl event backup")
    expect("Trouble: web1: the last run of the job backup failed with status 1")
    assert web3.run("gossipctl reset-failed") == "reset: backup, report\n"
    expect("All clear: the job backup was dismissed without a success*")

    # The member dies during a run, and is forgotten.
    web1.run("touch /run/slow; gossipctl event archive")
    web3.wait("gossipctl jobs | grep '^archive  *running'", SOON_S)
    web1.power_fails()
    web3.wait("gossipctl forget web1", SOON_S)
    expect("Trouble: web1: the last run of the job archive has no result*")
    web3.run("! gossipctl status; gossipctl event archive")
    expect("All clear: the job archive has succeeded on web2*")

    # The event of a job is misspelled.
    web2.write("/etc/gossipd/typo.toml", JOB.format("typo").replace("user:typo", "user:tpyo") + 'overdue = "10s"\n')
    web2.run("gossipctl reload && gossipctl event typo")
    expect("Trouble: web2: the job typo has not succeeded for more than 10s")


def test_a_key_is_revoked_through_a_forwarded_socket_only_when_all_members_are_reached(webs):
    web1, web2, laptop = webs
    bob = laptop.run("ssh-keygen -qN '' -C bob -t rsa -f /root/bob; cat /root/bob.pub")
    laptop.run("gossipctl exec --input /root/bob.pub -- 'cat >>/etc/gossipd/signers'; gossipctl leave")
    web1.wait("gossipctl forget web3", SOON_S)
    web1.run(
        "useradd -m -p '*' -G gossipctl ann; install -Dm644 /etc/gossipd/signers ~ann/.ssh/authorized_keys; "
        "ssh-keygen -A; systemctl start ssh"
    )
    laptop.write("/root/.ssh/config", "Host lb\nHostName 10.47.0.1\nUser ann\nStrictHostKeyChecking accept-new\n")
    assert "ssh -N -L" in laptop.run("! gossipctl --rpc-addr 10.47.0.1 members")
    web2.run("gossipctl tags set role=web")
    web1.wait("gossipctl members --tag role=web", SOON_S)
    tunnel = block_of("commands.md", "Work from a laptop", "sh")
    laptop.run(f"exec >/root/tunnel.log 2>&1\n{tunnel}")
    prefix = f"cd /root; {tunnel.splitlines()[0]}\n"

    web2.power_off()
    write_list, revoke = section_of("commands.md", "Revoke a key").replace("```sh", "```").split("```")[1::2]
    status, output = laptop.finish(prefix + write_list + revoke)
    assert status == 4 and "not alive 1 web2" in " ".join(output.split()), output
    web2.boot()
    assert bob in web2.run("cat /etc/gossipd/signers")
    laptop.wait(prefix + revoke, SOON_S)
    assert [machine.run("cut -d' ' -f3 /etc/gossipd/signers") for machine in (web1, web2)] == ["ann\n"] * 2
