"""A night on three machines, with the job of docs/jobs.md, and what the history and a laptop can do on the next day."""

from __future__ import annotations

import json
import re
import time
from datetime import datetime
from fnmatch import fnmatch

import pytest

from gossipd.model.health.jobs import GRACE_S
from tests.packages.conftest import TOLERATES_SLOW_RESTARTS
from tests.packages.guides import follow
from tests.packages.test_cronsim import install_cronsim
from tests.support.pages import block_of, commands_in, section_of
from tests.support.processes import wait_until
from tests.support.slow import IS_SOAK, sized

SOON_S = 60.0
NEXT_MINUTE_S = 60.0 + SOON_S
GUIDE_TIME = "30 4"
CONVERSION = "Convert a job with a timer"
ALERTS = '[[handler]]\non = ["trouble"]\nonce = "mail"\nrun = "true"\nafter = "2s"\nupdates = true\n'
DB = '[[service]]\nname = "db"\nport = 5432\nrun = "test ! -e /run/broken"\n'
MAIL = '[[handler]]\non = ["trouble"]\nrun = "echo $GOSSIPD_REASON >>/run/mail/subjects"\nuser = "root"\nafter = "2s"\n'
JOB = '[[handler]]\non = ["user:{0}"]\nonce = "{0}"\nunique = true\nrun = "/usr/local/bin/backup"\nuser = "root"\n'
JOBS = "".join(map(JOB.format, ("backup", "report", "archive")))
BACKUP = """\
#!/bin/sh
run="$GOSSIPD_JOB $(cat)"
echo "$run" >>/root/runs
while [ -e /run/slow ]; do sleep 0.2; done
test ! -e /run/full && echo "$run" >>/root/successes
"""
TIMER_SERVICE = """\
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'gossipctl event backup "$(date -u +%%FT%%R:00Z)"'
"""
"""Its payload lacks the milliseconds of a due time, so a timer that remains causes a second run for that minute."""
TIMER = "[Timer]\nOnCalendar={}\nAccuracySec=1s\n[Install]\nWantedBy=timers.target\n"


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


def follow_guide(machines, heading="", edit=str):
    follow("jobs.md", {machine.name: machine for machine in machines}, ipv6=False, heading=heading, edit=edit)


def with_test_script(text):
    return re.sub(r"(?m)^run = .*", 'run = "/usr/local/bin/backup"', text)


def prepare_for_jobs(machines):
    for machine in machines:
        machine.write("/usr/local/bin/backup", BACKUP, 0o755)
        machine.write("/etc/gossipd/backup.toml", '[[job]]\nname = "backup"\nschedule = "@yearly"\nrun = "true"\n')
        install_cronsim(machine)
        machine.run("rm /etc/gossipd/backup.toml")


def add_job_with_timer(machines, calendar):
    """Set the backup up as version 0.4 needed it."""
    for machine in machines:
        machine.write("/etc/gossipd/backup.toml", JOB.format("backup") + 'overdue = "30h"\n')
        machine.write("/etc/systemd/system/backup.service", TIMER_SERVICE)
        machine.write("/etc/systemd/system/backup.timer", TIMER.format(calendar))
        machine.run("systemctl reload gossipd")
    for machine in machines:
        machine.run("systemctl enable --now backup.timer")


def runs_of(machine, file="runs"):
    """Return the job and the payload of each run that BACKUP has noted."""
    return machine.run(f"cat /root/{file} 2>/dev/null; :").splitlines()


def follow_advice(machine, job):
    """Run a job again with the command that `gossipctl status` prints."""
    (command,) = re.findall(rf"gossipctl jobs run {job}\b", machine.run("! gossipctl status"))
    return machine.run(command)


def job_alerts(machine):
    return [line for line in machine.output("cat /run/mail/subjects").splitlines() if "job" in line]


def expect_alert(machine, pattern, within_s=SOON_S):
    wait_until(lambda: any(fnmatch(one, pattern) for one in job_alerts(machine)), lambda: job_alerts(machine), within_s)


def reboot_in_turn(machine, command, targets, busy=None):
    """Type a rolling reboot of `targets`. The run on `busy` ends only when gossipctl says that it waits for that."""

    def has_ended():
        for target in targets:
            if target.awaits_boot():
                target.boot()
                rebooted.append(target)
        if busy in held and f"for {busy.name}: its job backup has been running" in machine.output("cat /root/log"):
            held.remove(busy)
            busy.run("rm /run/slow")
        return process.poll() is not None

    rebooted = []
    held = [busy] if busy else []
    with machine.start(f"exec >/root/log 2>&1\n{command}") as process:
        wait_until(has_ended, lambda: machine.output("cat /root/log"), len(targets) * 2 * NEXT_MINUTE_S)
    assert (process.returncode, rebooted, held) == (0, targets, []), machine.output("cat /root/log")


def test_each_due_time_has_one_run_through_a_killed_runner_and_a_rolling_reboot(webs):
    """`make soak` begins with a timer, tries both ways to reboot, and waits for the alert about the last member."""

    def every_minute(text):
        return with_test_script(text).replace(GUIDE_TIME, "* *")

    def due_times(file):
        lines = (line for machine in runners for line in runs_of(machine, file))
        return sorted(datetime.fromisoformat(line.removeprefix("backup ")).timestamp() for line in lines)

    web1, web2, web3 = webs
    runners = [web1, web2]
    prepare_for_jobs(runners)
    for machine in webs:  # A failure is detected at the usual speed.
        machine.write("/etc/gossipd/test.toml", MAIL if machine is web3 else "")
        machine.run("mkdir /run/mail; systemctl restart gossipd")
    web3.run("gossipctl status --wait 60s --members 3")
    if IS_SOAK:
        add_job_with_timer(runners, "minutely")
        wait_until(lambda: due_times("successes"), "the timers cause a run", NEXT_MINUTE_S)
    earlier = len(due_times("runs"))
    for machine in runners:
        machine.run("touch /run/slow")
    follow_guide(runners, "Set it up", every_minute)
    if IS_SOAK:
        web3.wait("gossipctl jobs | grep 'NEXT RUN'", SOON_S)
        follow_guide(runners, CONVERSION)

    wait_until(lambda: len(due_times("runs")) > earlier, "the schedule causes a run", NEXT_MINUTE_S)
    web3.wait("gossipctl running | grep '^backup  *web1 '", SOON_S)
    killed = due_times("runs")[-1]
    web1.power_fails()
    web3.wait("gossipctl running | grep '^backup  *web2 '", NEXT_MINUTE_S)
    web1.boot()
    web3.wait("gossipctl members --status alive | grep web1", SOON_S)

    reboots = section_of("deploys.md", "Reboot")
    ((_, script, _),) = commands_in(reboots.replace("lb$ ", "lb# "))
    reboot_in_turn(web3, script.replace("--service web", "--node web1,web2"), runners, busy=web2)
    for command in sized([], re.findall(r"`(gossipctl exec .*?)`", reboots)):
        reboot_in_turn(web3, command.replace("exec", "exec --node web1,web2"), runners)

    last = max(time.time() // 60 * 60, killed + 120)
    wait_until(lambda: last in due_times("successes"), lambda: web3.output("gossipctl jobs"), NEXT_MINUTE_S)
    started, succeeded = ([due for due in due_times(file) if due <= last] for file in ("runs", "successes"))
    assert started == [*range(int(started[0]), int(last) + 1, 60)]
    assert succeeded == [due for due in started if due != killed]
    assert all("has no result" in one for one in job_alerts(web3) if one.startswith("Trouble")), job_alerts(web3)

    if IS_SOAK:
        web3.run("gossipctl status --wait 60s --members 3")
        for machine in runners:
            machine.power_off()
        expect_alert(web3, "Trouble: *the job backup has no live member*", GRACE_S + NEXT_MINUTE_S)
        count = len(web2.root.joinpath("root/successes").read_text().splitlines())
        web2.boot()
        wait_until(lambda: len(runs_of(web2, "successes")) > count, "web2 makes up for the runs", SOON_S)
        # After the lost run, this trouble may count as a relapse, whose all-clear waits for five minutes.
        web3.wait("gossipctl jobs | grep '^backup  *succeeded .* on web2'", SOON_S)
        web1.boot()
        started = due_times("runs")
        assert len(set(started)) == len(started), started


def test_the_history_of_a_bystander_has_each_fact_of_a_night(webs):
    def far_from_now(text):
        return text.replace(GUIDE_TIME, f"30 {hour}")

    web1, web2, web3 = webs
    hour = (time.gmtime().tm_hour + 12) % 24
    prepare_for_jobs(webs)
    add_job_with_timer(webs, f"{hour}:30")
    follow_guide(webs, edit=far_from_now)
    web1.run("tar -tzf /root/srv.tar.gz")
    for machine in webs:
        machine.run("! systemctl list-units --all 'backup.*' | grep backup && ! find /etc/systemd | grep /backup")
    follow_guide(webs, "Set it up", lambda text: with_test_script(far_from_now(text)))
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
        machine.run("gossipctl event backup today")
    web1.wait("test -e /root/runs", SOON_S)
    web1.run("systemctl restart gossipd; rm /run/slow")
    web3.wait(f"{history} --type alert | grep 'Trouble: .*backup'", SOON_S)
    assert [*map(runs_of, webs)] == [["backup today"], [], []]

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

    assert "the job backup has started on web1" in follow_advice(web3, "backup")
    web3.wait(f"{history} | grep -c 'web1 ran backup, which failed' | grep -x 2", SOON_S)
    assert [*map(runs_of, webs)] == [["backup today"] * 2, [], []]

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
    def expect(pattern):
        expect_alert(web3, pattern)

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
    assert not job_alerts(web3)

    # One failed job does not hide the next.
    web1.run("touch /run/full; gossipctl event report")
    expect("Trouble: web1: the last run of the job report failed with status 1")
    web1.run("gossipctl event backup")
    expect("Trouble: web1: the last run of the job backup failed with status 1")
    assert web3.run("gossipctl reset-failed") == "reset: backup, report\n"
    expect("All clear: the job backup was dismissed without a success*")

    # The member dies during a run, and is forgotten.
    web1.run("touch /run/slow; gossipctl event archive 2026")
    web3.wait("gossipctl jobs | grep '^archive  *running'", SOON_S)
    web1.power_fails()
    web3.wait("gossipctl forget web1", SOON_S)
    expect("Trouble: web1: the last run of the job archive has no result*")
    follow_advice(web3, "archive")
    expect("All clear: the job archive has succeeded on web2*")
    assert runs_of(web2) == ["archive 2026"]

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
