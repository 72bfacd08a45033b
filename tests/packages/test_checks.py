"""The checks of docs/monitoring.md on three machines, and the mail that each failure causes."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from email import message_from_string
from fnmatch import fnmatch
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.packages import podman
from tests.packages.conftest import TOLERATES_SLOW_RESTARTS, installed_layers
from tests.packages.test_cronsim import install_cronsim
from tests.support.booted import BASE, OLDEST, RUN_S
from tests.support.pages import commands_in, section_of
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
echo 'CRITICAL - cannot log in with {SECRET}' >&2; echo 'tried {SECRET}'; exit 2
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
        files = ((machine.name, file) for machine in self.machines for file in machine.root.glob("srv/mail/[0-9]*"))
        mails = (Mail(sender, file.name, file.read_text()) for sender, file in files)
        return [mail for mail in mails if not mail.subject.startswith("Test")]

    def unread(self):
        return [mail for mail in self.mails() if mail not in self._read]

    def expect(self, *subjects):
        """Wait for one new mail with each of these subjects, in any order, and return the last. No other may arrive."""
        wait_until(
            lambda: len(self.unread()) >= len(subjects),
            lambda: f"{subjects}, not {self.unread()}\n{self.machines[2].output('gossipctl status')}",
            self._within_s,
        )
        mails = self.unread()
        self._read += mails
        assert len(mails) == len(subjects), mails
        assert all(any(fnmatch(mail.subject, subject) for mail in mails) for subject in subjects), mails
        return mails[-1]

    def reboot(self):
        self.on_each("systemctl --no-block reboot")
        for machine in self.machines:
            wait_until(machine.awaits_boot, f"{machine.name} shuts down", SOON_S)
        for machine in self.machines:
            machine.boot()
        self.machines[2].run("gossipctl status --wait 60s --members 3")


class Mail(NamedTuple):
    sender: str
    file: str
    text: str

    @property
    def subject(self):
        return message_from_string(self.text)["Subject"]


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


def fill_disk(fleet):
    web1 = fleet.machines[0]
    web1.run("mkdir '/root/my data'; mount -t tmpfs -o size=400k none '/root/my data'")
    web1.run("head -c 364k /dev/zero >'/root/my data/file'")
    fleet.expect(r"Trouble: web1: check disks warns: /root/my\040data is 91% full")
    web1.run("head -c 16k /dev/zero >>'/root/my data/file'")  # This is no news.


def fail_two_units(fleet):
    for name in ("first", "second"):
        fleet.machines[1].run(f"! systemd-run --unit {name} --wait false")
        fleet.expect(f"Trouble: web2: check units is critical: {name}.service has failed")


def fail_the_guides_checks(fleet):
    """The stamp file is missing, cron is not running, and a further check prints a password."""
    web1, web2, web3 = fleet.machines
    if not (web2.root / PLUG_IN[1:]).exists():
        web2.write(PLUG_IN, CHECK_PROCS, 0o755)
    web2.write("/etc/gossipd/db.toml", LEAKY)
    fleet.follow("Checks of your own", [web2])
    text = fleet.expect("Trouble: web2: *").text
    assert "check backup is critical: no backup for 26 hours" in text and "check db is critical" in text, text
    assert "check cron is critical: 0 processes with command name 'cron'" in text, text
    assert SECRET in web2.output("gossipctl checks")
    for shown in at_once(lambda machine: machine.output(ALL_THAT_IS_KNOWN), [web1, web3]):
        assert "no backup" in shown and SECRET not in shown


def serve_old_certificate(fleet):
    """Return the command that renews it."""
    web1, _, web3 = fleet.machines
    old, new = certificate(days_left=10), certificate(days_left=89)
    web1.write("/etc/ssl/trusted.pem", old[0] + new[0])
    web1.write("/etc/ssl/shop.pem", "".join(old))
    web1.write("/etc/ssl/new.pem", "".join(new))
    web1.write("/etc/nginx/conf.d/shop.conf", SITE)
    web1.write("/etc/gossipd/shop.toml", SHOP)
    web1.run("systemctl restart nginx; systemctl reload gossipd")
    fleet.expect("Trouble: web1: the certificate of shop needs renewal: it expires on *")
    web3.run("gossipctl services shop | grep ' up'")
    return "mv /etc/ssl/new.pem /etc/ssl/shop.pem; systemctl reload nginx"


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
    """The steps overlap, because a daemon sends no all-clear in the 20 s after its start."""
    fleet = Fleet(boot("web1", "web2", "web3", layers=installed_layers(packages, system)), is_quick=True)
    web1, web2, web3 = fleet.machines
    add_harmless_failures(web3)
    fill_disk(fleet)
    with web3.start(DEPLOY) as deploy:
        fail_two_units(fleet)
        output, _ = deploy.communicate(timeout=RUN_S)
    assert deploy.returncode == 0 and (web2.root / "root/deployed").exists(), output
    web3.wait("gossipctl status | grep '95% full'", SOON_S)
    web1.run("rm '/root/my data/file'")
    web2.run("systemctl reset-failed")
    fleet.expect("All clear: *disks*", "All clear: *units*", "All clear: *units*")

    fail_the_guides_checks(fleet)
    web2.run("touch -d '27 hours ago' /var/backups/done")
    fleet.reboot()

    renewal = serve_old_certificate(fleet)
    web1.run("touch /run/no-relay; ! gossipctl alert test")
    assert fleet.expect("Trouble: web1: * has failed to send an alert").sender != "web1"
    has_curl = (web1.root / "usr/bin/curl").exists()
    if has_curl:
        add_heartbeat(fleet)
        assert beats_until(web3, "succeeded")
    web1.run(f"rm /run/no-relay; gossipctl alert test; {renewal}")
    fleet.expect("All clear: *certificate of shop*", "All clear: *alert*")

    web3.wait("gossipctl status | grep 'no backup'", SOON_S)
    web2.run("cp /bin/sleep /root/cron; systemd-run /root/cron infinity; touch -d '25 hours ago' /var/backups/done")
    fleet.expect("All clear: *")

    if has_curl:
        fleet.on_each("touch /run/no-relay; ! gossipctl alert test")
        web1.wait("! gossipctl alert ready", SOON_S)
        assert not beats_until(web3, "failed")
        assert "KEY" not in "".join(fleet.on_each("journalctl -u gossipd -u gossipd-handlers"))
    assert not fleet.unread() and SECRET not in str(fleet.mails())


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

    fill_disk(fleet)
    web1.run("rm '/root/my data/file'")
    fleet.expect("All clear: *disks*")
    fail_two_units(fleet)
    web2.run("systemctl reset-failed")
    fleet.expect("All clear: *units*")
    web1.run(serve_old_certificate(fleet))
    fleet.expect("All clear: *certificate of shop*")
