"""Signed commands on booted machines: docs/commands.md, with a real ssh-agent, sshd and sudo.

`make restarts` counts the requests during the page's recipes, and reboots a server whose service does not return.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import shlex
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.packages.conftest import invocation
from tests.packages.fleet import AGENT, NAMES, USER, Fleet, commands_under, recipe
from tests.packages.test_services import no_request_fails
from tests.packages.website import WITHIN_S
from tests.support.booted import Booted, Machine
from tests.support.processes import wait_until

RECORDS = "/var/lib/gossipd-handlers/signatures"
COUNT_RUN = b"echo x >>/root/runs\n"
DONE = (0, b"")
REPLAYED = (127, b"refused: this signature has been used before")


@pytest.fixture(scope="module")
def whole_fleet(installed) -> Iterator[Fleet]:
    with Booted(NAMES, layers=installed) as network:
        yield Fleet(network)


@pytest.fixture
def fleet(whole_fleet: Fleet) -> Fleet:
    """Return the fleet once it has recovered from the previous test."""
    wait_until(lambda: not whole_fleet.out_of_use(), lambda: f"{whole_fleet.out_of_use()} are back", WITHIN_S)
    return whole_fleet


def sign(fleet: Fleet, script: bytes, node: str) -> bytes:
    """Return the user's signature for a script, valid for an hour."""
    now = int(time.time())
    statement = json.dumps(
        {
            "query": "exec",
            "input_sha256": hashlib.sha256(script).hexdigest(),
            "cluster": "",
            "nodes": [node],
            "tags": {},
            "signed": now,
            "expires": now + 3600,
            "nonce": secrets.token_hex(16),
        }
    )
    command = f"printf %s {shlex.quote(statement)} | ssh-keygen -q -Y sign -n gossipd-query -f ~/.ssh/id_ed25519"
    return f"{statement}\n{fleet.laptop.run(command, USER)}".encode()


def send(machine: Machine, script: bytes, signature: bytes) -> tuple[int | None, bytes]:
    """Send a signed script to a machine through its own daemon, and return its exit status and output."""
    with machine.client() as client:
        query = client.query("exec", script, nodes=[machine.name], results=True, signature=signature)
        (result,) = [answer for answer in query if not answer.ack and not answer.running]
    return result.status, (result.payload or b"").strip()


@contextmanager
def needrestart(*machines: Machine) -> Iterator[None]:
    """Make apt restart outdated services without asking, as it does on Ubuntu."""
    for machine in machines:
        machine.write("/etc/needrestart/conf.d/automatic.conf", "$nrconf{restart} = 'a';\n")
        machine.run("cp /root/99needrestart /etc/apt/apt.conf.d")
    try:
        yield
    finally:
        for machine in machines:
            machine.run("rm /etc/apt/apt.conf.d/99needrestart")


def build_package(machine: Machine, name: str, script: str) -> str:
    """Build a package that runs `script` before it is unpacked, and return the command that installs it."""
    control = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: root\nDescription: test\n"
    machine.write(f"/srv/{name}/DEBIAN/control", control)
    machine.write(f"/srv/{name}/DEBIAN/preinst", f"#!/bin/sh -e\n{script}\n", 0o755)
    machine.run(f"dpkg-deb -b /srv/{name}")
    return f"apt-get install -y /srv/{name}.deb"


def cancel_when(fleet: Fleet, script: str, condition: str) -> None:
    """Start a script on web1 without waiting for it, find it in the list once `condition` holds, and cancel it."""
    assert fleet.type(f"gossipctl exec --node web1 --timeout 1s -- {shlex.quote(script)}")[0] == 4
    fleet.site.web1.wait(condition, WITHIN_S)
    (command,) = json.loads(fleet.type("gossipctl running --json")[1])["commands"]
    status, output = fleet.type(f"gossipctl cancel --node {command['node']} {command['id']}")
    assert status == 0 and output.startswith("web1 (1)\n  cancelled\n\n"), output


def test_the_page_shows_the_real_output(fleet):
    for section in ("Choose the members", "Scripts and input", "Copy a file", "Read the output"):
        fleet.follow(section)
    assert fleet.type("cat packages/web2.out") == (0, fleet.site.web2.run("dpkg -l"))
    log = fleet.site.web2.run("journalctl -u gossipd-handlers --grep 'signature accepted'")
    assert "cat >notice" in log and "Maintenance" not in log and b64encode(b"Maintenance ").decode() not in log
    assert f"signer='{USER}@laptop'" in log and "dpkg -l" in log


def test_a_command_is_followed_and_cancelled_as_on_the_page_even_after_a_restart_of_the_daemon(fleet):
    (_, start, started), (_, running, listed), (_, cancel, cancelled) = commands_under("Watch and cancel")
    status, output = fleet.type(start)
    ids = cancel.split()[-1], re.findall(r"\b[0-9a-f]{16}\b", output)[0]
    assert (status, sorted(output.splitlines())) == (4, sorted(started.replace(*ids).splitlines()))
    fleet.site.web1.run("systemctl restart gossipd; gossipctl status --wait 1m --members 4")
    wait_until(lambda: not fleet.out_of_use(), "web1 is back", WITHIN_S)
    status, output = fleet.type(running)
    moment = re.compile(r"\w+ \d\d \d\d:\d\d")
    assert (status, moment.sub("", output)) == (0, moment.sub("", listed.replace(*ids)))
    assert fleet.type(cancel.replace(*ids)) == (0, cancelled)
    assert "sleep 600" not in fleet.site.web1.output("systemctl status -n0 gossipd-handlers")
    logged = f"command='echo started; sleep 600' id={ids[1]} .* label='{USER}'"
    assert re.search(logged, fleet.site.lb.run("journalctl -u gossipd --grep 'signed name='"))


def test_a_cancel_leaves_no_process_however_it_was_started(fleet):
    jobs = [
        "su -c 'sleep 987'",
        "su - -c 'setsid nohup sleep 987 >/dev/null 2>&1 &'",
        "timeout 999 sleep 987",
        "sudo -b -u nobody sleep 987",
        "systemd-run --scope sleep 987",
        "unshare --pid --fork sh -c 'sleep 987; true'",
    ]
    cancel_when(fleet, " & ".join([*jobs, "wait"]), f"test $(pgrep -cfx '(/usr/bin/)?sleep 987') = {len(jobs)}")
    assert fleet.site.web1.output("pgrep -af 'sleep 98[7]'") == ""


@pytest.mark.parametrize(("name", "form"), [("plain", "{}"), ("wrapped", "timeout 99 su -c '{}' 2>&1 | tee log")])
def test_a_cancel_during_an_installation_leaves_nothing_to_repair(fleet, name, form):
    web1 = fleet.site.web1
    wait_for_cancel = "for i in $(seq 600); do pgrep -fx 'sleep 986' || break; sleep 0.1; done"
    install = build_package(web1, name, f"touch /run/{name}; {wait_for_cancel}; sleep 1; echo output")
    cancel_when(fleet, f"sleep 986 & {form.format(install)}; touch /run/next", f"test -e /run/{name}")
    assert web1.run("test ! -e /run/next && apt-get check -qq && dpkg --audit") == ""
    assert "Status: install ok installed" in web1.run(f"dpkg -s {name}")


def test_an_upgrade_of_a_library_outlasts_needrestart_and_then_renews_the_busy_handler_service(fleet):
    web1 = fleet.site.web1
    library = web1.run("ls /usr/lib/python3/dist-packages/msgpack/*.so").strip()
    install = build_package(web1, "library", f"cp -p {library} {library}.new; mv {library}.new {library}")
    show_service = "systemctl show -P InvocationID gossipd-handlers"
    with needrestart(web1):
        status, output = fleet.type(f"gossipctl exec --node web1 -- '{install} && {show_service} >before'")
    assert status == 0 and "gossipd-handlers" in output.partition("deferred")[2] and "\\x0d" not in output, output
    is_new = f"gossipctl exec --node web1 -- '! {show_service} | cmp - before'"
    wait_until(lambda: fleet.type(is_new)[0] == 0, "the service has been replaced", WITHIN_S)


def test_a_copy_keeps_the_owner_and_follows_a_users_link_only_to_that_users_file(fleet):
    lb = fleet.site.lb
    lb.run("echo old >/root/kept")
    lb.run("cd; echo new >new; install -m 640 /dev/null own; ln -s own good; ln -s /root/kept bad", USER)
    lb.run("ln -s /root ~/dir", USER)
    names = ("good", "bad", "dir", "dir/kept")
    assert [fleet.type(f"gossipctl copy --node lb new ~/{name}")[0] for name in names] == [0, 4, 4, 4]
    assert lb.run(f"cd ~{USER}; cat own /root/kept; stat -c '%U:%G %a' own") == f"new\nold\n{USER}:{USER} 640\n"


def test_a_large_file_arrives_whole_and_is_logged_as_one_command(fleet):
    made = "head -c 4000000 /dev/urandom >large && gossipctl copy --node 'lb,web1' large /root/ >/dev/null"
    status, digest = fleet.type(f"{made} && sha256sum <large")[:2]
    assert status == 0
    for name in "lb", "web1":
        machine = fleet.site.machines[name]
        assert machine.run("sha256sum </root/large").split() == digest.split()
        assert "copy, piece" not in machine.run("journalctl -u gossipd-handlers")


def test_a_checked_copy_keeps_sudo_working_and_its_backup_grants_nothing(fleet):
    def copy(rule: str) -> int:
        options = "--node web1 --backup --check 'visudo -cf {}'"
        return fleet.type(f"echo '{rule}' >rule; gossipctl copy {options} rule /etc/sudoers.d/")[0]

    assert [*map(copy, ("nobody ALL=/bin/old", "nobody ALL=/bin/new", "nobody ALL /bin/typo"))] == [0, 0, 4]
    assert re.findall(r"/bin/(\w+)", fleet.site.web1.run("sudo -lU nobody; cat /etc/sudoers.d/.*~")) == ["new", "old"]


def test_a_refusal_lists_the_forwarded_agents_keys_and_a_certificate_works_until_it_is_revoked(fleet):
    keygen = "ssh-keygen -qt ed25519 -N ''"
    fleet.laptop.run(f"cd; {keygen} -f ca; {keygen} -C work -f work; ssh-keygen -qs ca -I me -n admins work.pub", USER)
    fleet.laptop.run(f"SSH_AUTH_SOCK={AGENT} ssh-add -q ~/work", USER)
    authority = shlex.quote(fleet.laptop.run("cat ~/ca.pub", USER))
    status, output = fleet.type("gossipctl exec --node web2 --key work -- true")
    keys = {name: key for key, name in re.findall(r"^  --key (\S+)  # (.*)", output, re.MULTILINE)}
    assert (status, list(keys)) == (4, [f"{USER}@laptop", "work (used)", "me"])
    fleet.site.web2.run(f"echo admins cert-authority {authority} >>/etc/gossipd/signers")
    commands = [f"gossipctl exec --node web2 --key {key} -- true" for key in keys.values()]
    assert [fleet.type(command)[0] for command in commands] == [0, 0, 0]
    fleet.site.web2.run(f"echo {authority} >/etc/gossipd/signers.revoked")
    assert [fleet.type(command)[0] for command in commands] == [0, 4, 4]


def test_plain_sudo_hides_the_agent_and_the_error_says_what_to_do(fleet):
    status, output = fleet.type("sudo gossipctl exec -- true")
    assert status == 1 and "sudo --preserve-env=SSH_AUTH_SOCK" in output


def test_root_on_a_member_cannot_run_a_command_without_a_listed_key(fleet):
    web1 = fleet.site.web1
    web1.run("ssh-keygen -q -t ed25519 -N '' -f /root/other")
    for command in ("query exec 'touch /root/ran'", "exec --key /root/other -- touch /root/ran"):
        output = web1.output(f"gossipctl {command}; echo status $?")
        assert "refused: " in output and output.endswith("status 4\n"), output
    for machine in fleet.site.machines.values():
        machine.run("test ! -e /root/ran")


def test_long_outputs_arrive_whole(fleet):
    command = "seq -f $SERF_SELF_NAME-%g 60000"  # about 650 KB, which differ between the members
    status, output = fleet.type(f"gossipctl exec --output-dir long -- '{command}'")
    assert status == 0 and "incomplete" not in output, output
    for name in fleet.site.machines:
        fleet.site.lb.run(f"SERF_SELF_NAME={name}; {command} | cmp - ~/long/{name}.out", USER)


def test_the_deploy_delivers_a_large_payload_and_loses_no_request(fleet):
    with no_request_fails(fleet.site):
        fleet.follow("Deploy")
    expected = fleet.site.lb.run("sha256sum <~/site/picture", USER)
    for server in fleet.site.servers:
        assert server.run("sha256sum </var/www/html/picture; stat -c %U /var/www/html") == expected + "root\n"


def test_the_upgrade_of_gossipd_includes_the_users_machine_and_loses_no_request(fleet, newer):
    web1 = fleet.site.web1
    signature = sign(fleet, b"true\n", web1.name)
    assert send(web1, b"true\n", signature) == DONE
    with needrestart(*fleet.site.machines.values()), no_request_fails(fleet.site):
        fleet.upgrade(newer)
    assert send(web1, b"true\n", signature) == REPLAYED
    assert fleet.type("gossipctl exec -- true")[0] == 0


def test_the_rolling_reboot_loses_no_request(fleet):
    with no_request_fails(fleet.site):
        fleet.reboot()


def test_wait_stops_the_run_if_a_service_does_not_come_back(fleet):
    before = [invocation(server, "nginx") for server in fleet.site.servers[1:]]
    try:
        fleet.follow("Change one machine at a time")
    finally:
        fleet.site.web1.run("systemctl start nginx")
    assert [invocation(server, "nginx") for server in fleet.site.servers[1:]] == before
    fleet.site.lb.wait("journalctl -t gossipctl --grep 'To resume: gossipctl exec .* stop nginx'", WITHIN_S)


def test_piped_data_is_refused_behind_sudo_and_ssh_but_a_loop_works(fleet):
    command = "gossipctl exec --node web1 -- cat"
    sudo = f"sudo --preserve-env=SSH_AUTH_SOCK {command}"
    assert [fleet.type(f"echo data | {line}")[0] for line in (command, sudo)] == [2, 2]
    assert fleet.type(f"seq 2 | while read n; do {sudo} || exit; done")[0] == 0
    storing = "gossipctl exec --node web1 -- tee data"  # A pipe from sshd may be merely inherited.
    assert fleet.laptop.run(f"echo data | ssh lb {storing} 2>/dev/null || echo $?", USER) == "2\n"


def test_a_background_job_outlives_the_handler_service(fleet):
    job = "for i in {1..600}; do [ -e go ] && break; sleep 0.1; done; seq 100000 && touch lived"
    assert fleet.type(f"gossipctl exec --node web1 -- '({job}) &'")[0] == 0
    fleet.site.web1.run("systemctl stop gossipd-handlers.service; touch /root/go")
    fleet.site.web1.wait("test -e /root/lived", WITHIN_S)


@pytest.mark.soak
def test_the_rolling_reboot_waits_for_a_machine_without_services_and_ends_with_the_users_own(fleet):
    lb, web1 = fleet.site.lb, fleet.site.web1
    web1.run("mv /etc/gossipd/web.toml /root; systemctl reload gossipd; systemctl disable gossipd-drain@nginx")
    try:
        _, output = fleet.type(recipe("Reboot").replace("--service web", "--node lb,web1"))
        wait_until(lb.awaits_boot, output, WITHIN_S)
        lb.boot()
        assert fleet.reboots == [("web1", {"web1"})] and "lb comes last" in output, output
        assert "ok             2  lb,web1" in output, output
        # web1 has seen lb leave since its own boot.
        web1.run("journalctl --boot -u gossipd --grep 'member-leave name=lb '")
    finally:
        web1.run("mv /root/web.toml /etc/gossipd; systemctl enable --now gossipd-drain@nginx; systemctl reload gossipd")


def test_a_signature_runs_once_despite_crashes_a_power_failure_and_a_reinstallation(fleet):
    """This test comes last, because it purges the package."""
    web3 = fleet.site.servers[-1]
    signature = sign(fleet, COUNT_RUN, web3.name)
    assert send(web3, COUNT_RUN, signature) == DONE

    def check_that_it_is_refused() -> None:
        web3.wait("gossipctl members", WITHIN_S)
        assert send(web3, COUNT_RUN, signature) == REPLAYED
        assert web3.run("cat /root/runs") == "x\n"
        assert send(web3, b"true\n", sign(fleet, b"true\n", web3.name)) == DONE

    check_that_it_is_refused()
    web3.run("systemctl kill --signal=KILL gossipd gossipd-handlers")
    check_that_it_is_refused()
    web3.power_fails()
    web3.boot()
    check_that_it_is_refused()
    web3.run("apt-get remove -y gossipd && dpkg -i /root/gossipd_*.deb /root/python3-gossipd_*.deb")
    check_that_it_is_refused()

    web3.run(f"test -d {RECORDS} && apt-get purge -y gossipd && test ! -e /var/lib/gossipd-handlers")
