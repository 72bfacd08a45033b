"""gossipctl reads the reason for a failed start, and past events, from a real journal."""

from __future__ import annotations

import json
import re

import pytest

from tests.support.booted import Booted

SOON_S = 15.0
DROP_IN = "/etc/systemd/system/gossipd.service.d/test.conf"


@pytest.fixture(scope="module")
def booted(installed):
    with Booted(["web1"], layers=installed) as network:
        network.machines["web1"].run("useradd -m ann")
        yield network.machines["web1"]


@pytest.fixture
def machine(booted):
    yield booted
    booted.run(f"rm -f /etc/gossipd/test.toml {DROP_IN}; systemctl daemon-reload; systemctl stop gossipd")


@pytest.mark.parametrize(
    ("path", "text", "reason"),
    [
        (
            "/etc/gossipd/test.toml",
            "[join]\nseedz = []\n[log]\nlevl = 1\n",
            "test.toml:2: join.seedz.*test.toml:4: log.levl",
        ),
        ("/etc/gossipd/test.toml", '[network]\nbind = "10.47.9.9"\n[log]\nformat = "json"\n', "10.47.9.9"),
        ("/etc/gossipd/test.toml", '[snapshot]\npath = "/var/lib"\n', "/var/lib: Is a directory"),
        (DROP_IN, "[Service]\nExecStart=\nExecStart=/usr/bin/gossipd --bogus\n", "unrecognized arguments: --bogus"),
    ],
)
def test_status_names_the_reason_of_a_failed_start_and_no_older_error(machine, path, text, reason):
    machine.run("systemctl start gossipd; echo old-error >/etc/gossipd/test.toml; ! systemctl reload gossipd")
    machine.run("rm /etc/gossipd/test.toml")
    machine.write(path, text)
    machine.run("systemctl daemon-reload; ! systemctl restart gossipd")
    status = "gossipctl status --nagios --timeout 1"
    assert "not reloaded" not in machine.wait(f"{status} | grep '^CRITICAL: gossipd has failed: .*{reason}'", SOON_S)
    machine.wait(f"{status} | grep -E 'may not read the system journal|Permission denied'", SOON_S, "ann")


@pytest.mark.parametrize("format", ["auto", "json", "text"])
def test_past_events_are_found_in_any_log_format_and_by_their_own_time(machine, format):
    machine.write("/etc/gossipd/test.toml", f'[node]\nname = "{format}"\n[log]\nformat = "{format}"\n')
    machine.run("systemctl start gossipd")
    line = machine.wait(f"""gossipctl events --since 1h --type member-join --json | grep '"{format}"'""", SOON_S)
    again = machine.run(f"gossipctl events --since {json.loads(line)['time']} --type member-join --json")
    assert again == line
    if format == "json":
        logged = machine.run("journalctl -o cat GOSSIPD_EVENT=member-join GOSSIPD_MEMBER=json")
        assert json.loads(logged)["text"].startswith("member-join name=json")


def test_a_bound_splits_the_history_and_keeps_the_result_of_a_command_that_spans_it(machine):
    key = machine.run("ssh-keygen -qN '' -C ann -t ed25519 -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
    machine.write("/etc/gossipd/signers", key)
    machine.run("cp /usr/share/gossipd/examples/exec.toml /etc/gossipd/test.toml; systemctl start gossipd")
    logged = "gossipctl events --since 1h --type silence"
    script = f"gossipctl silence add --all --for 1h --reason test; until {logged}; do sleep 0.1; done"
    machine.run(f"gossipctl exec --timeout {SOON_S} -- '{script}' && systemctl stop gossipd")
    machine.wait("gossipctl events --since 1h | tail -1 | grep stopped", SOON_S)
    entry = json.loads(machine.run("journalctl -o json -n 1 GOSSIPD_EVENT=silence"))
    bound = f"@{int(entry['__REALTIME_TIMESTAMP']) / 1e6:.6f}"
    before, after = (machine.run(f"gossipctl events {option} {bound}") for option in ("--until", "--since"))
    assert re.search(r"signed by ann \(succeeded( after \w+)?\): gossipctl", before) and "root silenced" not in before
    assert "root silenced" in after
    whole = machine.run("gossipctl events --since @0")
    assert whole.startswith(before) and machine.run("gossipctl events --until tomorrow") == whole
    assert machine.finish("gossipctl events --until 1960-01-01")[0] == 3


def test_a_user_who_may_not_read_the_journal_is_told_so(machine):
    machine.run("systemctl start gossipd")
    output = machine.output("gossipctl events --since 1h; echo $?", "ann")
    assert "may not read the system journal" in output and output.endswith("\n1\n")


def test_the_history_contains_only_the_events_of_the_selected_daemon(machine):
    machine.run(
        "systemctl start gossipd; systemd-run --uid=ann --unit=anns gossipd --node anns --bind 127.0.0.2:7000 "
        "--rpc-socket /home/ann/rpc.sock"
    )
    try:
        anns = "gossipctl events --since 1h --rpc-socket /home/ann/rpc.sock"
        assert "web1" not in machine.wait(f"{anns} | grep -q anns && {anns}", SOON_S)
        assert "anns" not in machine.run("gossipctl events --since 1h")
    finally:
        machine.run("systemctl stop anns")


def test_the_check_warns_of_a_file_that_the_sandbox_hides(machine):
    machine.write("/etc/gossipd/test.toml", '[join]\nseeds = ["file:/home/seeds"]\n')
    assert "/home/seeds: the service cannot use this path" in machine.run("echo web2 >/home/seeds; gossipd --check")


def test_invite_reports_why_the_service_does_not_start_and_stops_its_retries(machine):
    machine.write("/etc/gossipd/test.toml", '[network]\nbind = "10.47.9.9"\n')
    assert "gossipd has failed: cannot bind 10.47.9.9" in machine.run("! gossipctl invite")
    assert machine.output("systemctl is-active gossipd").strip() in ("inactive", "failed")
