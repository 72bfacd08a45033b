"""Runs the recipes of docs/automation.md and machines.md on machines that boot systemd: `make automation`.

The machines have Debian's Ansible and cloud-init, in a layer that is cached in build/automation. cloud-init reads its
user data from the disk and looks nowhere else. The machine `admin` runs Ansible and serves the packages.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from tests.packages.conftest import built_packages, invocation, newer_packages
from tests.support.booted import BASE, Machine, mount_overlay
from tests.support.netns import Network
from tests.support.pages import block_of, commands_in, section_of
from tests.support.paths import ROOT

PAGE = "automation.md"
TOOLS = ROOT / "build/automation"
WEBS = ["web1", "web2", "web3"]
SPARES = ["spare1", "spare2", "spare3"]  # These hosts have an address, but no machine at first.
SERVER = "files.example.org"
KEY_PLACEHOLDER = "PUT-THE-KEY-HERE"
IGNORE_FAILED = "--nagios --warn-failed 10"
RUN_S = 300.0  # for a playbook or for cloud-init, which may both wait for the cluster in vain
WITHIN_S = 60.0
# Holds two locks of apt, as apt-daily does. It releases them one after the other, once the packages have arrived.
APT_DAILY = """\
import fcntl, glob, time
locks = [open(path, "w") for path in ("/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock")]
for lock in locks:
    fcntl.lockf(lock, fcntl.LOCK_EX)
for _ in range(300):
    if not glob.glob("/var/cache/gossipd-packages/python3-*") + glob.glob("/tmp/*/python3-gossipd.deb"):
        time.sleep(1)
for lock in locks:
    time.sleep(15)
    lock.close()
"""
HOLD_LOCKS = f"systemd-run --no-block python3 -c {shlex.quote(APT_DAILY)}"


class CloudMachine(Machine):
    """A machine that counts as booted while cloud-init is still running, so that several can start together."""

    BOOTED_STATES = ("starting", *Machine.BOOTED_STATES)


def install_tools() -> Path:
    """Return a layer with Ansible and cloud-init. The first call downloads them."""
    if not (TOOLS / "ready").exists():
        shutil.rmtree(TOOLS, ignore_errors=True)
        TOOLS.mkdir(parents=True)
        mount_overlay(TOOLS)
        script = """
            printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
            apt-get update -qq
            DEBIAN_FRONTEND=noninteractive apt-get install -qqy --no-install-recommends ansible-core cloud-init
            rm /usr/sbin/policy-rc.d
            : >/etc/apt/sources.list  # The machines reach no mirror.
            cd /etc/cloud/cloud.cfg.d
            echo 'datasource_list: [NoCloud]' >99_test.cfg
            echo 'network: {config: disabled}' >>99_test.cfg
            echo 'locale: false' >>99_test.cfg  # The base tree has no locales.
            touch /etc/cloud/cloud-init.disabled
        """
        try:
            subprocess.run(["chroot", TOOLS / "root", "sh", "-ec", script], check=True, stdout=subprocess.DEVNULL)
        finally:
            subprocess.run(["umount", TOOLS / "root"], check=True)
        (TOOLS / "ready").touch()
    return TOOLS / "upper"


def finish(machine: Machine, command: str) -> tuple[int, str]:
    """Run a command that may take long or fail, and return its exit status and output."""
    return machine.finish(command, within_s=RUN_S)


def passed(claim: str) -> None:
    print(f"ok  {claim}", flush=True)


class Site(ExitStack):
    """The machines, and the administrator who follows the page."""

    def __init__(self, packages: list[Path], directory: Path) -> None:
        super().__init__()
        self.packages = packages
        self.directory = directory
        self.machines: dict[str, Machine] = {}
        self._tools = install_tools()

    def set_up(self) -> None:
        """Boot the machine `admin`, with the playbook, an SSH key, and a web server for the packages."""
        self.network = self.enter_context(Network([*WEBS, *SPARES, "admin"]))
        self.callback(lambda: self.destroy(*self.machines))
        admin = self.admin = self.machines["admin"] = Machine("admin", self.network["admin"], [], [self._tools, BASE])
        admin.run("mkdir /root/dist; ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519")
        for package in self.packages:
            admin.copy(package, "/root/dist")
            admin.run(f"cp /root/dist/{package.name} /var/www/html/{package.name.partition('_')[0]}.deb")
        admin.write("/root/.vault", uuid4().hex)
        admin.write("/root/.ssh/config", "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n")
        admin.write("/root/gossipd.yml", block_of(PAGE, "Ansible", "yaml"))
        admin.write(
            "/etc/nginx/conf.d/tls.conf",
            "server { listen 443 ssl; ssl_certificate /root/tls.crt; ssl_certificate_key /root/tls.key;"
            " root /var/www/html; }",
        )
        admin.run(
            f"cd; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={SERVER} -keyout tls.key -out tls.crt;"
            "systemctl start nginx"
        )
        generate_key, self._playbook_command = block_of(PAGE, "Ansible", "sh").splitlines()
        admin.run(f"cd; {generate_key}")
        self.key = admin.run("cd; ansible-vault view --vault-password-file .vault gossipd.key").strip()

    def boot_for_ansible(self, name: str, host: str = "") -> Machine:
        """Boot a fresh machine at the address of `host`, with sshd and a user who may use sudo."""
        machine = self.machines[name] = Machine(name, self.network[host or name], [], [self._tools, BASE])
        machine.run("useradd --create-home deploy; systemctl start ssh")
        machine.write("/home/deploy/.ssh/authorized_keys", self.admin.run("cat /root/.ssh/id_ed25519.pub"))
        machine.write("/etc/sudoers.d/deploy", "deploy ALL=(ALL) NOPASSWD: ALL\n", 0o440)
        machine.write("/etc/hosts", f"127.0.0.1 localhost {name}\n")
        return machine

    def play(self, names: Iterable[str], options: str = "") -> tuple[int, dict[str, int], str]:
        """Run the playbook. Return its exit status, the number of changes on each host, and its output."""
        hosts = "".join(f"{name} ansible_host={self.machines[name].host.host} ansible_user=deploy\n" for name in names)
        self.admin.write("/root/inventory", f"[cluster]\n{hosts}")
        status, output = finish(self.admin, f"cd; {self._playbook_command} {options}")
        changes = re.findall(r"^(\S+) +: ok=\d+ +changed=(\d+)", output, re.MULTILINE)
        return status, {name: int(count) for name, count in changes}, output

    def user_data(self) -> str:
        return block_of(PAGE, "cloud-init", "yaml").replace(KEY_PLACEHOLDER, self.key)

    def user_data_with_invitation(self) -> str:
        invitation = self.machines["web1"].run("gossipctl invite --uses 20 --ttl 1h").splitlines()[-1]
        keyless = re.sub(r"write_files:.*(?=runcmd:)", "", self.user_data(), flags=re.DOTALL)
        return keyless.replace("systemctl enable --now gossipd", invitation)

    def launch(self, name: str, host: str, user_data: str, image: Iterable[Path] = ()) -> Machine:
        """Start a machine at the address of `host`. It learns its name only from cloud-init."""
        layer = self.directory / uuid4().hex
        files = {
            "var/lib/cloud/seed/nocloud/user-data": user_data,
            "var/lib/cloud/seed/nocloud/meta-data": f"instance-id: {layer.name}\nlocal-hostname: {name}\n",
            "etc/hosts": f"127.0.0.1 localhost {name}\n{self.admin.host.host} {SERVER}\n",
            "etc/ssl/certs/ca-certificates.crt": self.admin.run("cat /root/tls.crt"),
        }
        for path, text in files.items():
            (layer / path).parent.mkdir(parents=True, exist_ok=True)
            (layer / path).write_text(text)
        (layer / "var/lib/cloud/seed/nocloud/user-data").chmod(0o600)
        (layer / "etc/cloud").mkdir()
        os.mknod(layer / "etc/cloud/cloud-init.disabled", stat.S_IFCHR)  # This device hides the file of a lower layer.
        machine = CloudMachine(f"unnamed-{host}", self.network[host], [], [layer, *image, self._tools, BASE])
        self.machines[name] = machine
        return machine

    def destroy(self, *names: str) -> None:
        """Cut the power of these machines, and delete their disks."""
        for name in names:
            self.machines.pop(name).close()

    def lose(self, name: str) -> None:
        """Destroy a machine, and wait until web1 has noticed."""
        self.destroy(name)
        self.machines["web1"].wait(f"gossipctl members --failed {name}", WITHIN_S)

    def require_members(self, *names: str) -> None:
        """Check that all is well, and that each of these machines lists exactly these members, with one key."""
        for name in names:
            machine = self.machines[name]
            machine.run(f"gossipctl status --wait 1m --members {len(names)}")
            assert machine.run("gossipctl members -o name").split() == sorted(names)
            assert json.loads(machine.run("cat /var/lib/gossipd/keyring")) == [self.key]

    def files_with_key(self, machine: Machine, user: str = "") -> set[str]:
        """Return the files with the key that `user` can read on the machine, with "journal" for the journal."""
        script = f"grep -rlsF -D skip -e {self.key} /etc /home /root /run /tmp /var; "
        script += f"journalctl -qa 2>/dev/null | grep -qF -e {self.key} && echo journal"
        return set(machine.output(script, user).split())


def cloud_init_succeeds(machine: Machine) -> bool:
    status, _ = finish(machine, "cloud-init status --wait")
    return status == 0


def cloud_init_log(machine: Machine) -> str:
    return machine.run("sed -n '/modules:final/,/Cloud-init .* finished/p' /var/log/cloud-init-output.log | tail")


def require_cloud_init(*machines: Machine) -> None:
    for machine in machines:
        assert cloud_init_succeeds(machine), cloud_init_log(machine)


def check_ansible(site: Site) -> None:
    web1, _, web3 = webs = [site.boot_for_ansible(name) for name in WEBS]

    def invocations() -> list[str]:
        return [invocation(web, "gossipd") for web in webs]

    web3.run(HOLD_LOCKS)
    status, _, output = site.play(WEBS, "-vvv --diff")
    assert status == 0 and "Could not get lock" in output, output
    site.require_members(*WEBS)
    passed("Ansible creates an encrypted cluster on three machines at once, and waits for the locks of apt")

    assert site.key not in output
    assert not (found := site.files_with_key(site.admin)), found
    found = {path for path in site.files_with_key(web1) if not path.startswith("/run/credentials/")}
    assert found == {"/etc/credstore/gossipd.key", "/var/lib/gossipd/keyring"}, found
    assert not (found := site.files_with_key(web1, "deploy")), found
    passed("the key is in no log and no temporary file, even with -vvv --diff")

    before = invocations()
    status, changes, output = site.play(WEBS)
    assert (status, changes, invocations()) == (0, dict.fromkeys(WEBS, 0), before), output
    passed("a second run changes nothing")

    status, changes, output = site.play(WEBS, """-e batch=1 -e '{"seeds": 7}'""")
    assert status and (changes, invocations()) == ({"web1": 1}, before), output
    passed("an invalid setting stops the run at the first machine, whose daemon keeps running")

    site.admin.run("rm /root/dist/*")
    (site.directory / "newer").mkdir()
    for package in newer_packages(site.packages, site.directory / "newer"):
        site.admin.copy(package, "/root/dist")
    status, _, output = site.play(WEBS, """-e batch=1 -e '{"seeds": ["10.47.0.1", "10.47.0.3"]}'""")
    assert status == 0 and set(invocations()).isdisjoint(before), output
    assert "10.47.0.3" in web3.run("cat /etc/gossipd/cluster.toml") and "+1" in web3.run("dpkg-query -W gossipd")
    assert not re.search("member-(failed|leave)", web1.run("gossipctl events --since 1h"))
    passed("new packages and a changed setting are applied in turn, and no member notices")

    site.key = web1.run("gossipctl keygen | tee /root/new.key").strip()
    web1.run("gossipctl keys rotate - </root/new.key")
    site.admin.run(f"cd; echo {site.key} | ansible-vault encrypt --vault-password-file .vault --output gossipd.key")
    status, _, output = site.play(WEBS, "-e batch=1")
    assert status == 0, output
    site.require_members(*WEBS)
    passed("a key that was rotated first can be put into the vault")

    web3.write("/etc/gossipd/web.toml", '[[service]]\nname = "web"\nport = 80\n')
    web3.run("systemctl reload gossipd")
    web1.wait("! gossipctl status", WITHIN_S)
    site.boot_for_ansible("alone", "spare1")
    status, _, output = site.play(["web1", "alone"], """--limit alone -e '{"seeds": ["10.47.0.4"]}'""")
    assert status and "1 member, 1 more needed" in output, output
    site.destroy("alone")
    passed("a machine that is its own only seed fails")
    web1.run("gossipctl tags set service:web=80")
    web3.run("gossipctl drain")
    site.require_members(*WEBS)
    passed("an instance that is down fails the wait until it is drained and another is up")
    site.destroy(*WEBS)


def check_cloud_init(site: Site) -> None:
    locked = f"{site.user_data()}bootcmd: {json.dumps([HOLD_LOCKS])}\n"
    web1, _, _ = webs = [site.launch(name, name, locked if name == "web1" else site.user_data()) for name in WEBS]
    require_cloud_init(*webs)
    web1.run("grep 'Could not get lock' /var/log/cloud-init-output.log")
    site.require_members(*WEBS)
    passed("cloud-init creates an encrypted cluster on three machines at once, under the names that it sets")
    assert not (found := [path for path in site.files_with_key(web1) if "log" in path or path == "journal"]), found
    assert not (readable := site.files_with_key(web1, "nobody")), readable
    passed("the key is in no log, and only root and the service can read it")

    require_cloud_init(site.launch("web4", "spare1", site.user_data_with_invitation()))
    site.require_members(*WEBS, "web4")
    passed("an invitation works in place of the key")

    site.lose("web4")
    tolerant = site.user_data().replace("--members 2", f"--members 2 {IGNORE_FAILED}")
    alone = site.launch("alone", "spare3", re.sub(r"seeds = .*", 'seeds = ["10.47.0.6"]', tolerant))
    require_cloud_init(site.launch("late", "spare2", site.user_data()))
    passed("a new machine does not report an earlier failure")
    assert finish(web1, "gossipctl status --wait 5s --members 2")[0]
    web1.run(f"gossipctl status --wait 5s --members 2 {IGNORE_FAILED}")
    assert not cloud_init_succeeds(alone) and "1 more needed" in cloud_init_log(alone), cloud_init_log(alone)
    passed(f"with {IGNORE_FAILED}, a failed member is tolerated, but being alone is not")
    site.destroy("alone")
    site.lose("late")
    web1.run("gossipctl forget web4 && gossipctl forget late")
    site.require_members(*WEBS)

    keyless = site.launch("keyless", "spare1", block_of(PAGE, "cloud-init", "yaml"))
    assert not cloud_init_succeeds(keyless) and keyless.output("systemctl is-active gossipd").strip() == "failed"
    site.destroy("keyless")
    passed("without a valid key, cloud-init fails and gossipd does not run")


def check_retirement_and_image(site: Site) -> Path:
    """Retire web3, and return an image of it."""
    web3 = site.machines["web3"]
    web3.run("gossipctl tags set old=yes")
    for name, command, output in commands_in(section_of("machines.md", "Retire a machine")):
        assert site.machines[name].run(command) == output
    web3.power_off()
    web3.boot()
    require_cloud_init(web3)
    assert web3.output("systemctl is-active gossipd") == "inactive\n"
    site.require_members("web1", "web2")
    passed("a retired machine is gone, and stays away after a reboot")

    web3.write("/etc/gossipd/own.toml", '[node]\nname = "web3"\n')
    assert web3.run(block_of("machines.md", "Make a machine image", "sh")) == '/etc/gossipd/own.toml:name = "web3"\n'
    web3.run("rm /etc/gossipd/own.toml")
    web3.run("cloud-init clean --logs; rm -r /var/lib/cloud/seed")  # The seed stands in for the cloud.
    assert web3.run("findmnt -no FSTYPE /run") == "tmpfs\n"  # cloud-init's copies of the user data there are not saved.
    assert not (saved := [path for path in site.files_with_key(web3) if not path.startswith("/run/")]), saved
    web3.power_off()
    image = site.directory / "image"
    web3.save_layer(image)
    search = subprocess.run(["grep", "-rlF", "-D", "skip", "-e", site.key, image], capture_output=True, check=False)
    assert search.returncode == 1, search
    site.destroy("web3")
    require_cloud_init(
        site.launch("web3", "spare1", site.user_data(), [image]), site.launch("web4", "web3", site.user_data(), [image])
    )
    site.require_members(*WEBS, "web4")
    assert "old=yes" not in site.machines["web1"].run("gossipctl members")
    passed("an image has no key, and its clones take over the retired name and the retired address")
    return image


def check_replacement(site: Site, image: Path) -> None:
    web1 = site.machines["web1"]
    site.lose("web4")
    require_cloud_init(site.launch("web4", "web3", site.user_data(), [image]))
    site.require_members(*WEBS, "web4")
    passed("a machine with the name and address of a failed one takes its place")

    site.lose("web4")
    require_cloud_init(site.launch("web4", "spare2", site.user_data(), [image]))
    site.require_members(*WEBS, "web4")
    passed("with only the name of a failed one, it joins when the name is free")

    site.lose("web4")
    require_cloud_init(site.launch("web4", "spare3", site.user_data_with_invitation()))
    site.require_members(*WEBS, "web4")
    passed("with an invitation, it needs no forget")

    site.lose("web4")
    renamed = site.launch("web5", "spare3", site.user_data(), [image])
    web1.wait("gossipctl members --status alive web5", RUN_S)
    assert "web4" in web1.output("gossipctl status")
    web1.run("gossipctl forget web4")
    require_cloud_init(renamed)
    site.require_members(*WEBS, "web5")
    passed("with a new name, it joins, and the old name is reported until it is forgotten")


def main() -> int:
    try:
        packages = built_packages()
    except pytest.skip.Exception as error:
        print(error, file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, Site(packages, Path(directory)) as site:
        site.set_up()
        check_ansible(site)
        check_cloud_init(site)
        check_replacement(site, check_retirement_and_image(site))
    return 0


if __name__ == "__main__":
    sys.exit(main())
