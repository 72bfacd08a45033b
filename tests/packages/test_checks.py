"""The checks of docs/monitoring.md on three machines, and the mail that each failure causes."""

from __future__ import annotations

import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from email import message_from_string
from pathlib import Path
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from gossipd.config.loader import load
from tests.packages import podman
from tests.packages.conftest import TOLERATES_SLOW_RESTARTS, installed_layers
from tests.packages.test_cronsim import install_cronsim
from tests.support.booted import BASE, OLDEST, RUN_S
from tests.support.pages import commands_in, section_of
from tests.support.paths import ROOT
from tests.support.processes import wait_until
from tests.support.slow import IS_SOAK, sized

SOON_S = 60.0
DEFAULTS_S = 8 * 60.0  # the recipe's interval, the confirming run and the handler's `after`
HOUR_S = 3600.0
SECRET = "hunter2"
SENDMAIL = """\
#!/bin/sh
test -e /run/no-relay && { echo no relay >&2; exit 75; }
cat >/srv/mail/.$$ && mv /srv/mail/.$$ /srv/mail/$(date +%s%N)
"""
PLUG_IN = "/usr/lib/nagios/plugins/check_procs"
CHECK_PROCS = """\
#!/bin/sh
pgrep -x "$4" >/dev/null && exit 0
echo "PROCS CRITICAL: 0 processes with command name '$4' | procs=0;;1:;0;"; exit 2
"""
"""Stands in for the plug-in on a system without monitoring-plugins-basic."""
LEAKY = f"""\
[[check]]
name = "db"
interval = "1s"
run = '''
pgrep -x cron && exit 0
echo 'CRITICAL - cannot log in with {SECRET}' >&2; echo 'pg://app:{SECRET}@db refuses'; exit 2
'''
"""
SITE = (
    "server { listen 443 ssl; ssl_certificate /etc/ssl/shop.pem; ssl_certificate_key /etc/ssl/shop.pem; return 200; }"
)
SHOP = '[[service]]\nname = "shop"\nport = 443\nhttp = "https://shop.example/"\ntls_verify = "/etc/ssl/trusted.pem"\n'
HARMLESS = """\
set -e
mkdir -p /mnt/archive /mnt/again /run/user/1000
for path in /mnt/archive /run/user/1000; do mount -t tmpfs -o size=4k none $path; echo >$path/file; done
mount -o remount,ro /mnt/archive
mount --bind /var/log /mnt/again
! systemd-run --quiet --wait false
"""
"""Full file systems and a failed unit that are no trouble."""
UNHEALTHY_CONTAINER = (
    """podman run -d --network none --health-cmd '["/bin/busybox","false"]' --health-interval 5s shop"""
)
IGNORE_HOSTS_DISK = """sed -i "s,^ignore='/proc,ignore='/|/proc," /etc/gossipd/machine-checks.toml"""
CHECK_EVERY_SECOND = r"""sed -i '/^interval/d; /^\[\[check/a interval = "1s"' /etc/gossipd/*checks.toml"""
DEPLOY = "gossipctl exec --node web1,web2 --batch 1 --wait 30s -- touch /root/deployed"
ALL_THAT_IS_KNOWN = """\
gossipctl status -o json; gossipctl checks --node web2 -o json; gossipctl events --since today
journalctl -o export; cat /var/lib/gossipd/*
"""
RENEW = "mv /etc/ssl/new.pem /etc/ssl/shop.pem; systemctl reload nginx"
RESTARTING_UNITS = """\
set -e
start() { systemd-run -q -u "$1" -p Restart=always -p RestartSec=0.2 -p StartLimitIntervalSec=0 "${@:3}" sh -c "$2"; }
start worker 'sleep 0.1'
start limited 'exec sleep 99' -p RuntimeMaxSec=0.1
start once 'mkdir /root/once || exec sleep 99; exit 1'
start stopped 'test -e /root/hold && touch /root/held && exec sleep 99; exit 1'
start repaired 'test -e /root/repaired && exec sleep 99; sleep 0.2; exit 1' -p Restart=on-failure
"""

NO_BACKUP = "web2: check backup is critical: no backup for 26 hours"
NO_CRON = "web2: check cron is critical: PROCS: 0 processes with command name 'cron'"
FULL_DISK = r"web1: check disks warns: /root/my\\040data is 91% full"
FAILED_UNIT = "web2: check units is critical: {}.service has failed"
OLD_CERTIFICATE = "web3: the certificate of shop needs renewal: it expires on "


class Fleet:
    """web1, web2 and web3 with both recipes. Root on web3 may run commands on all.

    A quick fleet checks every second. It also sends no updates, which are 30 s apart: each alert has its own incident.
    """

    def __init__(self, machines, is_quick):
        self.machines = machines
        self._is_quick = is_quick
        self._within_s = SOON_S if is_quick else DEFAULTS_S
        self._read = []
        key = machines[2].run("ssh-keygen -qN '' -t ed25519 -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
        for machine in machines:
            machine.write("/usr/sbin/sendmail", SENDMAIL, 0o755)
            machine.write("/etc/gossipd/signers", key)
            machine.write("/etc/gossipd/test.toml", TOLERATES_SLOW_RESTARTS)
        self.on_each("install -dm777 /srv/mail; cp /usr/share/gossipd/examples/{exec,alert-mail}.toml /etc/gossipd/")
        if is_quick:
            self.on_each("sed -i 's/30s/1s/; /^updates/d' /etc/gossipd/alert-mail.toml")
        line = machines[0].run("gossipctl invite --uses 2").strip().splitlines()[-1]
        for machine in machines[1:]:
            machine.run(line)
        self.follow("Full disks and failed units", machines)

    def on_each(self, command):
        return at_once(lambda machine: machine.run(command), self.machines)

    def follow(self, heading, machines, edit=str):
        """Type the commands of a section of the guide, none of which prints anything."""

        def type_on(machine):
            assert not machine.run("\n".join(["set -e", *commands]))
            if "[[job]]" in text:
                install_cronsim(machine)
            machine.run(reload)

        text = edit(section_of("monitoring.md", heading))
        *commands, reload = (command for _, command, _ in commands_in(text))
        commands += [IGNORE_HOSTS_DISK, CHECK_EVERY_SECOND] if self._is_quick else [IGNORE_HOSTS_DISK]
        at_once(type_on, machines)

    def mails(self):
        """Return all mails but those of `alert test`."""
        files = (file for machine in self.machines for file in machine.root.glob("srv/mail/[0-9]*"))
        mails = (Mail(file, file.read_text()) for file in files)
        return [mail for mail in mails if not mail.subject.startswith("Test")]

    def unread(self):
        return [mail for mail in self.mails() if mail not in self._read]

    def expect(self, kind, *causes):
        """Wait until new mails of this kind have named all causes. No mail may be superfluous."""

        def naming(cause, mails):
            return [mail for mail in mails if re.search(cause, mail.news)]

        def has_arrived():
            return all(naming(cause, self.unread()) for cause in causes)

        status = self.machines[2].output
        wait_until(has_arrived, lambda: f"{causes}, not {self.unread()}\n{status('gossipctl status')}", self._within_s)
        mails = self.unread()
        self._read += mails
        assert all(len(naming(cause, mails)) == 1 for cause in causes), mails
        assert all(mail.subject.startswith(f"{kind}: ") and naming("|".join(causes), [mail]) for mail in mails), mails

    def reboot(self):
        self.on_each("systemctl --no-block reboot")
        for machine in self.machines:
            wait_until(machine.awaits_boot, f"{machine.name} shuts down", SOON_S)
        for machine in self.machines:
            machine.boot()
        self.machines[2].run("gossipctl status --wait 60s --members 3")


class Mail(NamedTuple):
    file: Path
    text: str

    @property
    def subject(self):
        return message_from_string(self.text)["Subject"]

    @property
    def news(self):
        """The text without its header, and without the list of other troubles at its end."""
        return re.split(r"(?m)^(?:Also open|Still open):$", self.text.partition("\n\n")[2])[0]


def at_once(action, machines):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, machines))


def certificate(days_left):
    """Return a self-signed certificate of 90 days, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"{days_left} days")])
    end = datetime.now(UTC) + timedelta(days=days_left)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, end - timedelta(days=90), end)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("shop.example")]), critical=False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return builder.sign(key, hashes.SHA256()).public_bytes(pem).decode(), private.decode()


def add_harmless_failures(machine):
    machine.run(HARMLESS)
    if (machine.root / "usr/bin/podman").exists():
        podman.set_up(machine)
        podman.build(machine, "shop")
        machine.run(UNHEALTHY_CONTAINER)


def fill_disk(machine):
    machine.run("mkdir '/root/my data'; mount -t tmpfs -o size=400k none '/root/my data'")
    machine.run("head -c 364k /dev/zero >'/root/my data/file'")


def fail_unit(machine, name):
    machine.run(f"! systemd-run --unit {name} --wait false")


def serve_old_certificate(machine):
    old, new = certificate(days_left=10), certificate(days_left=89)
    machine.write("/etc/ssl/trusted.pem", old[0] + new[0])
    machine.write("/etc/ssl/shop.pem", "".join(old))
    machine.write("/etc/ssl/new.pem", "".join(new))
    machine.write("/etc/nginx/conf.d/shop.conf", SITE)
    machine.write("/etc/gossipd/shop.toml", SHOP)
    machine.run("systemctl restart nginx; systemctl reload gossipd")


def add_heartbeat(fleet):
    def local(text):
        text = text.replace("https://watch.example.org/ping/", "http://10.47.0.3:8080/?")
        return text.replace("*/5 * * * *", sized("@yearly", "* * * * *"))

    web3 = fleet.machines[2]
    web3.run("systemd-run -p StandardError=file:/root/requests python3 -m http.server --bind 10.47.0.3 8080")
    fleet.follow("If alerts cannot be sent", fleet.machines, local)


def beats_until(machine, state):
    """Let the heartbeat run until it has this state, and return how many requests have arrived meanwhile."""
    before = machine.output("cat /root/requests").count("GET /?KEY")
    if not IS_SOAK:
        machine.run("gossipctl jobs run heartbeat")
    machine.wait(f"gossipctl jobs | grep '^heartbeat  *{state} '", 2 * SOON_S)
    return machine.output("cat /root/requests").count("GET /?KEY") - before


@pytest.mark.parametrize("system", sized([BASE], [BASE, OLDEST]), ids=lambda system: system.name)
def test_each_failure_has_one_alert_and_one_all_clear_through_a_deploy_and_a_reboot(boot, packages, system):
    """The failures overlap, because each mail takes several seconds, and no all-clear is sent for 20 s after a boot."""
    fleet = Fleet(boot("web1", "web2", "web3", layers=installed_layers(packages, system)), is_quick=True)
    web1, web2, web3 = fleet.machines
    if not (web2.root / PLUG_IN[1:]).exists():
        web2.write(PLUG_IN, CHECK_PROCS, 0o755)
    web2.write("/etc/gossipd/db.toml", LEAKY)
    fleet.follow("Checks of your own", [web2])
    fleet.expect("Trouble", NO_BACKUP, NO_CRON, "web2: check db is critical: pg://db refuses")
    assert SECRET in web2.output("gossipctl checks")
    for shown in at_once(lambda machine: machine.output(ALL_THAT_IS_KNOWN), [web1, web3]):
        assert "no backup" in shown and SECRET not in shown

    web2.run("touch -d '27 hours ago' /var/backups/done")
    fleet.reboot()

    add_harmless_failures(web3)
    fill_disk(web1)
    fail_unit(web2, "first")
    serve_old_certificate(web3)
    fleet.expect("Trouble", FULL_DISK, FAILED_UNIT.format("first"), OLD_CERTIFICATE)
    web3.run("gossipctl services shop | grep ' up'")

    has_curl = (web1.root / "usr/bin/curl").exists()
    with web3.start(DEPLOY) as deploy:
        web1.run("head -c 16k /dev/zero >>'/root/my data/file'")  # This is no news.
        fail_unit(web2, "second")
        web1.run("touch /run/no-relay; ! gossipctl alert test")
        if has_curl:
            add_heartbeat(fleet)
            assert beats_until(web3, "succeeded")
        fleet.expect("Trouble", FAILED_UNIT.format("second"), "web1: .* has failed to send an alert")
        output, _ = deploy.communicate(timeout=RUN_S)
    assert deploy.returncode == 0 and (web2.root / "root/deployed").exists(), output

    web3.run("gossipctl status | grep 'no backup'")
    web1.run("rm /run/no-relay '/root/my data/file'; gossipctl alert test")
    web2.run("cp /bin/sleep /root/cron; systemd-run /root/cron infinity")
    web2.run("touch -d '25 hours ago' /var/backups/done; systemctl reset-failed")
    web3.run(RENEW)
    alerts = len(fleet.mails())
    wait_until(lambda: len(fleet.unread()) >= alerts, lambda: web3.output("gossipctl status"), SOON_S)
    (silence,) = re.findall("gossipctl silence add --check .*", section_of("monitoring.md", "Silences"))
    assert "check disks" in web3.run(f"{silence} >/dev/null && gossipctl silence")

    if has_curl:
        fleet.on_each("touch /run/no-relay; ! gossipctl alert test")
        web1.wait("! gossipctl alert ready", SOON_S)
        assert not beats_until(web3, "failed")
        assert "KEY" not in "".join(fleet.on_each("journalctl -u gossipd -u gossipd-handlers"))
    endings = fleet.unread()
    assert len(endings) == alerts, fleet.mails()
    for mail in endings:  # An incident may end a moment before a newer one of its member, and is then not all clear.
        assert mail.subject.startswith("All clear: ") or "What remains of this trouble" in mail.text, endings
    (newest,) = (mail for mail in endings if "alerts can be sent again" in mail.news)
    assert newest.subject.startswith("All clear: "), endings
    assert SECRET not in str(fleet.mails())


def test_a_crash_loop_is_reported_until_it_ends_and_other_restarts_are_not(boot, system):
    """The recipe's periods are shortened from minutes to seconds."""
    (machine,) = boot("web1", layers=[system])
    (check,) = (c for c in load([str(ROOT / "packaging/examples/machine-checks.toml")]).checks if c.name == "units")
    machine.write("/root/units", check.run.replace("lasting_s=300 stable_s=600", "lasting_s=2 stable_s=4"))
    machine.run("systemctl reset-failed; sh /root/units")
    machine.run(RESTARTING_UNITS)
    repaired, stopped = (f"CRITICAL - {name}.service keeps crashing\n" for name in ("repaired", "stopped"))
    machine.wait("test $(sh /root/units | wc -l) -ge 2", SOON_S)
    for _ in range(10):
        assert machine.finish("sh /root/units") == (2, repaired + stopped)
    machine.run("touch /root/hold")  # A stop that coincides with a crash would leave the unit failed.
    machine.wait("test -e /root/held", SOON_S)
    assert machine.finish("systemctl stop stopped; sh /root/units") == (2, repaired)
    machine.run("touch /root/repaired")
    machine.wait("sh /root/units", SOON_S)


@pytest.mark.soak
@pytest.mark.timeout(3 * HOUR_S)
def test_with_the_defaults_a_reboot_and_an_hour_of_work_send_nothing_and_failures_do(boot, packages, system):
    fleet = Fleet(boot("web1", "web2", "web3", layers=installed_layers(packages, system)), is_quick=False)
    web1, web2, web3 = fleet.machines
    fleet.reboot()
    add_harmless_failures(web3)
    web1.run("mkdir /data; mount -t tmpfs -o size=400k none /data")
    end = time.monotonic() + HOUR_S
    while time.monotonic() < end:
        web1.run("! cat /dev/zero >/data/peak; sleep 20; rm /data/peak")
        web3.run("gossipctl exec --batch 1 --wait 1m -- 'systemctl restart nginx; systemctl reload gossipd'")
        fleet.on_each("systemctl daemon-reload; systemctl start systemd-tmpfiles-clean")
        web1.run("systemctl restart gossipd")
        time.sleep(2 * SOON_S)
    assert not fleet.unread()

    fill_disk(web1)
    fleet.expect("Trouble", FULL_DISK)
    web1.run("rm '/root/my data/file'")
    fleet.expect("All clear", "disks")
    for name in ("first", "second"):
        fail_unit(web2, name)
        fleet.expect("Trouble", FAILED_UNIT.format(name))
    web2.run("systemctl reset-failed")
    fleet.expect("All clear", "units")
    serve_old_certificate(web3)
    fleet.expect("Trouble", OLD_CERTIFICATE)
    web3.run(RENEW)
    fleet.expect("All clear", "certificate of shop")
