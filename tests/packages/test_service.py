"""The installed service on three machines: setting up, restarts, failures, shutdowns, rights."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from fnmatch import fnmatch

import pytest

from tests.packages.conftest import API_WITH_LABELS, follow_events, wait_until_whole
from tests.packages.test_cronsim import install_cronsim
from tests.support.api_client import connect, read
from tests.support.booted import Booted, Failed
from tests.support.pings import Pings
from tests.support.processes import WAIT_S, Watch

EXPOSURE_MAX = 1.3  # Of this, 0.1 is for netlink, through which the daemon identifies local TCP clients.
MEMBER_EVENTS = ("member-join", "member-leave", "member-failed", "member-update", "member-reap")
JOB = '[[job]]\nname = "{0}_dump"\nschedule = "@yearly"\nuser = "{0}"\nrun = "ls /{0}s | cat; echo {0} | tee dump"\n'


@contextmanager
def unnoticed(cluster: Booted, name: str, pings_lost_max: int = 0) -> Iterator[None]:
    """Check that the block causes no member event on the other machines, and that `name` acknowledges its pings."""
    others = [machine for machine in cluster.machines.values() if machine.name != name]
    watches = [Watch(machine, MEMBER_EVENTS) for machine in others]
    with Pings(cluster[name].host, others[0].host.inside) as pings:
        yield
        time.sleep(1.0)  # keeps pinging briefly, to catch late refusals
    wait_until_whole(cluster)
    assert [watch.told() for watch in watches] == [[], []]
    assert pings.lost <= pings_lost_max and not pings.refused, pings.summary()


def test_the_members_and_events_of_the_cluster_are_seen_on_each_machine(cluster):
    web1, web2, _ = cluster.machines.values()
    events = follow_events(web2, "--type user:deploy --count 1")
    web1.run("gossipctl event deploy v7")
    text, _ = events.communicate(timeout=10)
    assert "deploy" in text and "v7" in text
    web1.wait("systemctl status gossipd | grep '3 members'", 5)


def test_changed_settings_take_effect_on_reload_and_an_invalid_file_changes_nothing(cluster):
    web3, web1 = cluster.machines["web3"], cluster.machines["web1"]
    web3.write("/etc/gossipd/tags.toml", '[node]\ntags = { role = "db" }\n')
    web3.run("systemctl reload gossipd")
    web1.wait("gossipctl members | grep web3 | grep role=db", 10)
    web3.write("/etc/gossipd/tags.toml", '[node]\ntags = { role = "cache" }\nnam = "x"\n')
    with pytest.raises(Failed):
        web3.run("systemctl reload gossipd")
    assert "/etc/gossipd/tags.toml:3: node.nam" in web3.run("journalctl -u gossipd")
    assert "role=db" in web3.run("gossipctl members --name web3")
    web3.write("/etc/gossipd/tags.toml", '[rpc]\nsocket = "/run/gossipd/other.sock"\n')
    web3.run("systemctl restart gossipd && systemctl reload gossipd")  # it finds the socket
    web3.run("rm /etc/gossipd/tags.toml && systemctl restart gossipd")
    wait_until_whole(cluster)


@pytest.mark.alone
def test_a_restart_succeeds_and_is_not_noticed(cluster):
    with unnoticed(cluster, "web1"):
        cluster.machines["web1"].run("systemctl restart gossipd")
    assert "Failed with result" not in cluster.machines["web1"].run("journalctl -u gossipd")


@pytest.mark.alone
def test_a_restart_that_takes_three_more_seconds_is_not_noticed(cluster):
    web1 = cluster.machines["web1"]
    web1.write("/etc/systemd/system/gossipd.service.d/slow.conf", "[Service]\nExecStartPre=/bin/sleep 3\n")
    web1.run("systemctl daemon-reload")
    try:
        with unnoticed(cluster, "web1"):
            web1.run("systemctl restart gossipd")
    finally:
        web1.run("rm -r /etc/systemd/system/gossipd.service.d; systemctl daemon-reload")


@pytest.mark.alone
def test_an_upgrade_is_not_noticed_and_event_streams_resume(cluster, newer):
    web1 = cluster.machines["web1"]
    for package in newer:
        web1.copy(package, "/root")
    events = follow_events(web1, "--type user --count 1")
    with unnoticed(cluster, "web1"):
        web1.run("apt-get install -y /root/*+1_all.deb")
    cluster.machines["web2"].run("gossipctl event hello")
    assert "hello" in events.communicate(timeout=20)[0]


@pytest.mark.alone
def test_a_crash_is_not_noticed_if_the_daemon_is_soon_back(cluster):
    """The daemon acknowledges each ping before it reads the next, so it can die with at most one that it has read."""
    web1 = cluster.machines["web1"]
    with unnoticed(cluster, "web1", pings_lost_max=1):
        web1.run("systemctl kill -s KILL gossipd")
        web1.wait("gossipctl members", 10)


def test_a_daemon_that_hangs_is_restarted_and_the_journal_shows_where_it_hung(cluster):
    web1 = cluster.machines["web1"]
    web1.write("/etc/systemd/system/gossipd.service.d/impatient.conf", "[Service]\nWatchdogSec=2s\n")
    web1.run("systemctl daemon-reload; systemctl restart gossipd")
    before = web1.run("systemctl show -P MainPID gossipd")
    web1.run("pid=$(systemctl show -P MainPID gossipd); kill -STOP $pid; sleep 2.5; kill -CONT $pid || true")
    web1.wait(f"test $(systemctl show -P MainPID gossipd) != {before.strip()} && gossipctl members", 15)
    assert "most recent call first" in web1.run("journalctl -u gossipd")
    web1.run("rm -r /etc/systemd/system/gossipd.service.d; systemctl daemon-reload; systemctl restart gossipd")
    wait_until_whole(cluster)


def test_a_restart_answers_a_blocking_query_and_refuses_no_connection_to_the_api(cluster):
    web1 = cluster.machines["web1"]
    web1.write("/etc/gossipd/api.toml", API_WITH_LABELS)
    web1.run("systemctl restart gossipd")
    try:
        web1.wait("curl -f localhost:8500/v1/catalog/services | grep traefik.enable", 20)
        with web1.host.inside(), closing(connect()) as waiting:
            before = read("catalog/services")
            waiting.request("GET", f"/v1/catalog/services?index={before.index}")
            read("agent/self")  # The daemon accepts connections in order, so it now has the waiting one.
            with web1.start("systemctl restart gossipd") as restart:
                response = waiting.getresponse()
                assert (response.status, response.headers["Connection"]) == (200, "close")
                after = read(f"catalog/services?index={before.index}")
                assert restart.wait(WAIT_S) == 0
        assert after.index != before.index
        assert after.body == before.body == {"web": ["traefik.enable=true"]}
    finally:
        web1.run("rm /etc/gossipd/api.toml && systemctl restart gossipd")
    wait_until_whole(cluster)


def test_the_sandboxed_daemon_reads_migrated_settings_and_tells_the_users_of_tcp_clients_apart(cluster):
    web1 = cluster.machines["web1"]
    as_nobody = "setpriv --reuid=nobody --regid=nogroup --clear-groups"
    labels = API_WITH_LABELS.replace("traefik.enable=true", "traefik.http.middlewares.a.basicauth.users=ann:HASH")
    web1.write("/etc/gossipd/api.toml", labels)
    web1.write("/root/serf.json", '{"rpc_auth": "secret"}')
    try:
        web1.run("umask 022; gossipctl migrate /root/serf.json > /etc/gossipd/50-serf.toml; systemctl restart gossipd")
        assert web1.run("stat -c %a:%G /etc/gossipd/50-serf.toml").strip() == "640:_gossipd"
        web1.run("sed -i /^auth_key/d /etc/gossipd/50-serf.toml && systemctl reload gossipd")
        web1.wait("curl -f localhost:8500/v1/catalog/services | grep ann:HASH", 20)
        assert "needs rpc.read" in web1.run(f"{as_nobody} curl -sf localhost:8500/v1/catalog/services")
        invite = "gossipctl invite --rpc-addr 127.0.0.1:7373"
        assert "user nobody may not create invitations" in web1.run(f"{as_nobody} {invite} 2>&1 | cat || true")
    finally:
        web1.run("rm -f /etc/gossipd/api.toml /etc/gossipd/50-serf.toml && systemctl restart gossipd")
    wait_until_whole(cluster)


def test_a_job_starts_in_its_users_home_fails_with_a_step_before_a_pipe_and_keeps_its_output(cluster):
    web1, web2, _ = cluster.machines.values()
    homes = {"root": "/root", "ann": "/home/ann"}
    web1.run("useradd -m ann && mkdir /anns")  # Only root's `ls` fails.
    plain = '[[job]]\nname = "plain"\nschedule = "@yearly"\nrun = "#!/bin/bash\\n[[ -e keyring ]] || pwd"\n'
    web1.write("/etc/gossipd/jobs.toml", "".join(map(JOB.format, homes)) + plain)
    try:
        install_cronsim(web1)
        web1.run("systemctl reload gossipd")
        for user, state in (("root", "failed"), ("ann", "succeeded")):
            web2.wait(f"gossipctl jobs | grep '^{user}_dump  *not run'", WAIT_S)
            web2.run(f"gossipctl jobs run {user}_dump")
            web2.wait(f"gossipctl jobs | grep '^{user}_dump  *{state} '", WAIT_S)
            assert web1.run(f"cd {homes[user]} && stat -c %U dump") == f"{user}\n"

        web1.run("gossipctl jobs run plain")
        web1.wait("gossipctl jobs | grep '^plain  *succeeded '", WAIT_S)
        assert web1.run("gossipctl jobs output plain") == "/var/lib/gossipd/jobs\n"

        output = web2.run("gossipctl jobs output root_dump")
        assert fnmatch(output, "ls: */roots*\ngossipd: line 1 * status 2; to allow *\nroot\n"), output
        web1.run("systemctl restart gossipd-handlers")
        assert [web2.run(f"gossipctl jobs output {user}_dump") for user in homes] == [output, "ann\n"]

        logged = web1.wait("journalctl -o cat GOSSIPD_JOB=ann_dump | grep .", WAIT_S)
        assert logged == "handlers: ann_dump | ann\n"
    finally:
        web1.run("rm /etc/gossipd/jobs.toml && systemctl reload gossipd")


def test_the_sandbox_is_as_tight_as_promised(cluster):
    output = cluster.machines["web1"].run("systemd-analyze security --no-pager gossipd | tail -n 1")
    assert float(output.split(":")[1].split()[0]) <= EXPOSURE_MAX


def test_a_stop_is_a_leave_and_the_next_start_returns(cluster):
    web1, web2, _ = cluster.machines.values()
    web1.run("systemctl stop gossipd")
    web2.wait("gossipctl members | grep web1 | grep left", 5)
    assert web1.run("systemctl show -P ExecMainStatus -P Result gossipd").split() == ["success", "0"]
    web1.run("systemctl start gossipd")
    wait_until_whole(cluster)


def test_the_power_failure_of_one_machine_is_a_failure_until_it_is_back(cluster):
    web1, _, web3 = cluster.machines.values()
    web3.power_fails()
    web1.wait("gossipctl members | grep web3 | grep failed", 15)
    web3.boot()
    wait_until_whole(cluster)


def test_the_cluster_recovers_from_a_full_shutdown_even_if_the_network_comes_up_late(cluster):
    for machine in cluster.machines.values():
        machine.power_off()
    for machine in cluster.machines.values():
        machine.host.run("ip", "link", "set", "eth0", "down")
        machine.host.run("ip", "addr", "flush", "dev", "eth0")
        machine.boot()
    time.sleep(4)
    for machine in cluster.machines.values():
        machine.host.run("ip", "addr", "add", f"{machine.host.host}/24", "dev", "eth0")
        machine.host.run("ip", "link", "set", "eth0", "up")
    wait_until_whole(cluster, 10)


def test_only_permitted_users_may_use_gossipctl(cluster):
    """Root, the group gossipctl and the users named in the settings have access. Other users get advice."""
    web1 = cluster.machines["web1"]
    web1.run("useradd admin -G gossipctl && useradd reader && useradd visitor")
    web1.write("/etc/gossipd/rights.toml", '[rpc]\nread = ["reader"]\n')
    web1.run("systemctl reload gossipd")
    web1.run("gossipctl event one", user="admin")
    web1.run("gossipctl members", user="reader")
    assert "user reader may not send events" in web1.output("gossipctl event one", user="reader")
    assert 'add it to "read" under [rpc]' in web1.output("gossipctl members", user="visitor")
