"""gossipd-drain@.service follows its unit, and never disturbs it. These tests read its files, as the daemon does."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.packages.conftest import installed_layers, invocation
from tests.support.booted import Booted, Machine

WITHIN_S = 15.0
DRAIN_S = 1  # shorter than the default, to save time
EXPOSURE_MAX = 3.0

# The unit records the time of each stop that finds it running.
APP = """[Service]
ExecStart=/bin/sleep 1000
ExecReload=/bin/true
ExecStop=/bin/sh -c 'test -z "$MAINPID" || date +%%s.%%N >/root/stopped'
{}
[Install]
WantedBy=multi-user.target
"""
# Without a console, the real shell would exit, and the boot would continue.
IDLE_SHELL = "[Service]\nExecStart=\nExecStart=/bin/sleep 1000\nStandardInput=null\n"
UNITS = {
    "app.service": APP.format(""),
    "app@.service": APP.format(""),
    "real.service": APP.format("") + "Alias=other-name.service\n",
    r"a\x2db:c.d.service": APP.format(""),
    "always.service": APP.format("Restart=always\nRestartSec=0"),
    "broken.service": APP.format("ExecStartPre=/bin/test -e /run/repaired\nRestart=on-failure\nRestartSec=0.5"),
    "kept.service": "[Unit]\nIgnoreOnIsolate=yes\n[Service]\nExecStart=/bin/sleep 1000\n",
    "own.target": "[Unit]\nRequires=basic.target\nAllowIsolate=yes\n",
    "rescue.service.d/shell.conf": IDLE_SHELL,
    "emergency.service.d/shell.conf": IDLE_SHELL,
    "gossipd-drain@.service.d/short.conf": f"[Service]\nEnvironment=DRAIN_SECONDS={DRAIN_S}\n",
}
# Each of these units ends soon after its start unless the file exists, and then waits for its restart.
REPAIRED = "test -e /run/repaired-%N"
ENDINGS = {
    "before-start": f"ExecStartPre={REPAIRED}\nExecStart=sleep 1000",
    "after-start": f"ExecStart=sleep 1000\nExecStartPost={REPAIRED}",
    "at-once": f"ExecStart=sh -c '{REPAIRED} && exec sleep 1000'",
    "slowly": f"ExecStart=sh -c 'sleep 0.5; {REPAIRED} && exec sleep 1000'\nExecStopPost=sleep 1",
}
GENERATOR_MASK = "/etc/systemd/system-generators/gossipd-drain-generator"
AWAIT_JOBS = f"timeout {WITHIN_S} sh -c 'while systemctl list-jobs --no-legend | grep -q .; do sleep 0.1; done'"
# This loop records the time at which it first sees the file "planned" without the file "active".
WATCH = """rm -f /root/planned /root/stopped; for try in $(seq 1500); do
test "$(ls '/run/gossipd-units/{}' 2>&1)" = planned && exec date +%s.%N >/root/planned; sleep 0.01; done"""


@pytest.fixture(scope="module")
def machine(packages, system) -> Iterator[Machine]:
    with Booted(["web1"], layers=installed_layers(packages, system)) as network:
        machine = network.machines["web1"]
        for name, text in UNITS.items():
            machine.write(f"/etc/systemd/system/{name}", text)
        machine.run("systemctl daemon-reload && systemctl enable --now gossipd app real")
        machine.run("systemctl enable --now gossipd-drain@app")
        yield machine


def files(machine: Machine, unit: str) -> list[str]:
    return machine.output(f"ls '/run/gossipd-units/{unit}' 2>/dev/null").split()


def wait_until_active(machine: Machine, unit: str) -> None:
    machine.wait(f"systemctl is-active 'gossipd-drain@{unit}'", WITHIN_S)
    assert files(machine, unit) == ["active"]


def assert_drains_first(machine: Machine, unit: str, command: str) -> None:
    """Check that `command` announces a planned stop, and stops the unit only afterwards."""
    machine.run("rm -f /root/planned /root/stopped; date +%s.%N >/root/begun")
    with machine.start(WATCH.format(unit)):
        machine.run(command)
    begun, planned, stopped = map(float, machine.run("cd /root; cat begun planned stopped").split())
    assert planned < stopped and stopped - begun >= DRAIN_S


@pytest.mark.parametrize("unit", ["app", "app@1", "other-name", r"a\x2db:c.d"])
def test_a_stop_or_restart_waits_for_the_drain_and_a_reload_changes_nothing(machine, unit):
    machine.run(f"systemctl start '{unit}' && systemctl enable --now 'gossipd-drain@{unit}'")
    assert files(machine, unit) == ["active"]
    before = invocation(machine, f"gossipd-drain@{unit}")
    machine.run(f"systemctl reload '{unit}' && systemctl daemon-reload")
    assert invocation(machine, f"gossipd-drain@{unit}") == before

    typed = "real" if unit == "other-name" else unit
    assert_drains_first(machine, unit, f"systemctl restart '{typed}'")
    wait_until_active(machine, unit)
    assert_drains_first(machine, unit, f"systemctl stop '{typed}'")
    machine.run(f"test ! -e '/run/gossipd-units/{unit}'")
    machine.run(f"systemctl start '{typed}'")
    wait_until_active(machine, unit)


def test_restarts_in_quick_succession_leave_no_failed_unit(machine):
    machine.run("for try in 1 2 3; do systemctl restart app; done")
    wait_until_active(machine, "app")
    assert "Failed" not in machine.run("journalctl -u gossipd-drain@app")


@pytest.mark.parametrize("unit", ["app", "always"])
def test_a_crash_is_no_planned_stop_and_does_not_delay_the_restart(machine, unit):
    machine.write(
        f"/etc/systemd/system/gossipd-drain@{unit}.service.d/zz.conf", "[Service]\nEnvironment=DRAIN_SECONDS=1000\n"
    )
    machine.run(f"systemctl daemon-reload; systemctl reset-failed; systemctl enable --now {unit} gossipd-drain@{unit}")
    before = invocation(machine, f"gossipd-drain@{unit}").strip()
    machine.run(f"kill -9 $(systemctl show -P MainPID {unit})")
    if unit == "app":
        machine.wait("test $(systemctl is-active gossipd-drain@app) = inactive", WITHIN_S)
        assert files(machine, unit) == []
        machine.run("systemctl start app")
    machine.wait(f"test $(systemctl show -P InvocationID gossipd-drain@{unit}) != {before}", WITHIN_S)
    wait_until_active(machine, unit)
    machine.run(f"rm -r /etc/systemd/system/gossipd-drain@{unit}.service.d; systemctl daemon-reload")


def test_a_wait_that_times_out_leaves_no_file(machine):
    machine.write(
        "/etc/systemd/system/gossipd-drain@app@4.service.d/zz.conf",
        "[Service]\nEnvironment=DRAIN_SECONDS=1000\nTimeoutStopSec=2\n",
    )
    machine.run("systemctl daemon-reload; systemctl start gossipd-drain@app@4; systemctl stop app@4")
    assert machine.run("systemctl show -P Result gossipd-drain@app@4; systemctl reset-failed") == "timeout\n"
    assert files(machine, "app@4") == []


def test_a_unit_that_fails_to_start_is_active_only_when_it_has_succeeded(machine):
    machine.run("systemctl enable gossipd-drain@broken; ! systemctl start broken")
    assert files(machine, "broken") == []
    machine.run("touch /run/repaired")
    wait_until_active(machine, "broken")


def assert_waits_for_its_restart(machine: Machine, unit: str) -> None:
    """Check that the unit has been started once, and that no job is left to start it again or to hold up others."""
    machine.wait(f"test $(systemctl show -P SubState {unit}) = auto-restart", WITHIN_S)
    machine.run(AWAIT_JOBS)
    assert machine.run(f"systemctl show -P SubState {unit}; wc -l </run/starts-{unit}").split() == ["auto-restart", "1"]
    assert files(machine, unit) == []


def write_restarting_unit(machine: Machine, unit: str, commands: str) -> None:
    machine.write(
        f"/etc/systemd/system/{unit}.service",
        f"[Service]\nRestart=always\nRestartSec=1h\nExecStartPre=sh -c 'echo >>/run/starts-%N'\n{commands}\n",
    )


@pytest.mark.parametrize("unit", ENDINGS)
def test_a_unit_that_fails_waits_for_its_restart_as_it_would_alone(machine, unit):
    write_restarting_unit(machine, unit, ENDINGS[unit])
    machine.run(f"systemctl enable --now --no-block gossipd-drain@{unit}")
    assert_waits_for_its_restart(machine, unit)
    machine.run(f"touch /run/repaired-{unit}; systemctl restart {unit}")
    wait_until_active(machine, unit)
    machine.run(f"systemctl disable gossipd-drain@{unit}; systemctl stop --no-block {unit}")


def test_an_upgrade_corrects_a_drain_that_is_already_enabled(machine):
    write_restarting_unit(machine, "earlier", ENDINGS["before-start"])
    machine.run(f"mkdir -p $(dirname {GENERATOR_MASK}); ln -s /dev/null {GENERATOR_MASK}")  # as in version 0.2
    machine.run("touch /run/repaired-earlier; systemctl enable --now gossipd-drain@earlier")
    machine.run(f"rm {GENERATOR_MASK}; /var/lib/dpkg/info/gossipd.postinst configure 0.2")
    machine.run("rm /run/*-earlier; ! systemctl restart earlier")
    assert_waits_for_its_restart(machine, "earlier")
    machine.run("systemctl disable gossipd-drain@earlier; systemctl stop earlier")


def test_a_unit_that_wants_its_drain_itself_is_told_a_cure_that_works(machine):
    write_restarting_unit(machine, "direct", ENDINGS["before-start"] + "\n[Unit]\nWants=gossipd-drain@direct.service")
    machine.write("/etc/gossipd/direct.toml", '[[service]]\nname = "direct"\nport = 1\nunit = "direct"\n')
    path, enable = "/etc/systemd/system/direct.service", "systemctl enable --now gossipd-drain@direct"
    for command in "gossipd --check", "gossipctl reload":
        assert f"Wants= in {path}, where it can defeat RestartSec=, and run: {enable}" in machine.run(command)
    machine.wait(f"gossipctl status | grep {path}", WITHIN_S)
    machine.run(f"sed -i /^Wants=/d {path}; {enable} --no-block")
    assert_waits_for_its_restart(machine, "direct")
    assert path not in machine.run("gossipd --check")
    machine.run("systemctl disable gossipd-drain@direct; systemctl stop direct")
    machine.run("rm /etc/gossipd/direct.toml; gossipctl reload")


def test_a_drain_starts_with_its_unit_only_while_it_is_enabled_and_its_link_is_not_masked(machine):
    def after(command: str) -> list[str]:
        machine.run(f"systemctl stop app@3; {command} && systemctl start app@3 && {AWAIT_JOBS}")
        return files(machine, "app@3")

    link = "/etc/systemd/system/app@3.service.wants/gossipd-drain@app@3.service"
    assert after("systemctl enable gossipd-drain@app@3") == ["active"]
    assert machine.output("systemctl is-enabled gossipd-drain@app@3") == "enabled\n"
    assert after("systemctl disable gossipd-drain@app@3") == []
    assert machine.output("systemctl is-enabled gossipd-drain@app@3") == "disabled\n"
    assert after("systemctl enable --runtime gossipd-drain@app@3") == ["active"]
    machine.run(f"mkdir -p $(dirname {link}); ln -s /dev/null {link}; systemctl daemon-reload")
    assert "gossipd" not in machine.run("systemctl show -P Wants app@3")
    machine.run(f"rm {link}; systemctl disable --runtime gossipd-drain@app@3")


def test_the_unit_is_not_affected_if_only_its_drain_or_gossipd_stops(machine):
    app, drain = invocation(machine, "app"), invocation(machine, "gossipd-drain@app")
    machine.run("systemctl restart gossipd; systemctl stop gossipd; systemctl start gossipd")
    assert invocation(machine, "gossipd-drain@app") == drain
    machine.run("systemctl restart gossipd-drain@app")
    assert invocation(machine, "app") == app


def test_a_stop_waits_without_dbus_too(machine):
    machine.run("systemctl stop dbus.socket dbus.service")
    assert_drains_first(machine, "app", "systemctl restart app")
    machine.run("systemctl start dbus.socket dbus.service")
    wait_until_active(machine, "app")


def test_the_sandbox_has_no_capabilities_and_one_writable_directory(machine):
    probe = "grep ^CapEff /proc/self/status; for d in /etc /run /run/gossipd-units /var/lib; do touch $$d/x; done"
    machine.write(
        "/etc/systemd/system/gossipd-drain@probe.service.d/probe.conf",
        f"[Service]\nExecStartPost=-/bin/sh -c '({probe}) >output 2>&1'\n",
    )
    machine.write("/etc/systemd/system/probe.service", UNITS["app.service"])
    output = machine.run("systemctl start gossipd-drain@probe; cat /run/gossipd-units/probe/output")
    assert "CapEff:\t0000000000000000" in output and output.count("Read-only file system") == 4
    summary = machine.run("systemd-analyze security --no-pager gossipd-drain@probe | tail -n 1")
    assert float(summary.split(":")[1].split()[0]) <= EXPOSURE_MAX
    machine.run("systemctl stop probe; rm -r /etc/systemd/system/gossipd-drain@probe.service.d")


@pytest.mark.parametrize("target", ["own", "rescue", "emergency"])
def test_an_isolate_drains_the_unit_and_reaches_its_target(machine, target):
    assert_drains_first(machine, "app", f"systemctl isolate {target}.target && {AWAIT_JOBS}")
    assert machine.output(f"systemctl is-active {target}.target gossipd").split() == ["active", "inactive"]
    if target != "own":
        machine.run("! systemctl is-active gossipd-resume")
    machine.run("systemctl isolate multi-user.target")
    wait_until_active(machine, "app")


def test_an_isolate_does_not_drain_a_unit_that_it_leaves_running(machine):
    machine.run("systemctl start gossipd-drain@kept; systemctl isolate multi-user.target")
    machine.run(AWAIT_JOBS)
    assert files(machine, "kept") == ["active"]


def test_a_shutdown_waits_for_the_drain_while_gossipd_runs_and_the_next_boot_resumes(machine):
    machine.power_off()
    machine.boot()
    wait_until_active(machine, "app")
    log = machine.run("journalctl -o cat -b -1 _PID=1")
    drained = log.rindex("Stopped gossipd-drain@app.service")
    assert drained < log.rindex("Stopping app.service") and drained < log.rindex("Stopping gossipd.service")


def test_an_upgrade_of_nginx_leaves_the_drain_active(machine):
    machine.run("systemctl enable --now nginx gossipd-drain@nginx")
    before = machine.run("cat /run/nginx.pid")
    machine.run("dpkg -i /root/nginx_*.deb")
    assert machine.run("cat /run/nginx.pid") != before
    wait_until_active(machine, "nginx")


def test_upgrading_removing_and_reinstalling_gossipd_do_not_disturb_the_unit(machine, newer):
    machine.run("systemctl enable --now gossipd-drain@app gossipd-drain@app@2; systemctl stop app@2")
    app, drain = invocation(machine, "app"), invocation(machine, "gossipd-drain@app")
    for package in newer:
        machine.copy(package, "/root")
    machine.run("apt-get install -y /root/*+1_all.deb")
    assert invocation(machine, "gossipd-drain@app") == drain

    machine.run("apt-get remove -y gossipd")
    assert invocation(machine, "app") == app and files(machine, "app") == []
    machine.run("systemctl restart app && systemctl stop app && systemctl start app")
    app = invocation(machine, "app")

    machine.run("apt-get install -y /root/*+1_all.deb")
    assert files(machine, "app") == ["active"]
    assert machine.output("systemctl is-active app@2") == "inactive\n"

    machine.run("apt-get purge -y gossipd")
    assert invocation(machine, "app") == app
    assert machine.run("find /etc/systemd -type l -name 'gossipd*'") == ""
    machine.run("systemctl restart app && systemctl is-system-running")
