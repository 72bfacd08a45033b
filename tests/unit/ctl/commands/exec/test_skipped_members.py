"""The exit status and the advice of signed commands that skip a selected member."""

from __future__ import annotations

import json
import shlex

import pytest

from gossipd.client import commands
from gossipd.client.blocking import Member
from gossipd.client.operations.targets import Targets
from tests.support.ssh_keys import make_home
from tests.support.virtual_cluster import install_cluster

SKIPPED = (
    "gossipctl: skipped: web2 is not alive. Remove a member that is gone for good with `gossipctl forget`. "
    "Otherwise, when it is back, run: "
)


@pytest.fixture
def cluster(monkeypatch, tmp_path, keys):
    """Return a cluster in which web2 has failed, and change to a directory with the file motd."""
    make_home(tmp_path, monkeypatch, keys)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "motd").write_text("hello\n")
    (tmp_path / "motd").chmod(0o644)
    cluster = install_cluster(monkeypatch)
    cluster.set_status("web2", "failed", lag_s=0)
    cluster.sleep(0)
    return cluster


@pytest.mark.parametrize(
    "line",
    [
        "exec -- true",
        "exec --tag role=web --exclude web3 -- 'echo a b'",
        "exec -o text -- true",
        "exec -o json -- true",
        "exec -o jsonl -- true",
        "exec --output-dir out -- true",
        "exec --input motd -- cat",
        "copy --backup motd /etc/motd",
        "copy --dry-run --diff motd /etc/motd",
        "query --sign deploy v2",
    ],
)
def test_a_failed_member_fails_the_command_and_the_advice_completes_it(ctl, cluster, line):
    code, _, err = ctl(*shlex.split(line))
    assert code == 4 and err.startswith(SKIPPED), err
    cluster.set_status("web2", "alive", lag_s=0)
    cluster.sleep(0)
    assert ctl(*shlex.split(err.removeprefix(SKIPPED))[1:])[0] == 0
    first, second = cluster.sent
    assert (second.nodes, second.name, second.payload) == (["web2"], first.name, first.payload)


@pytest.mark.parametrize(
    ("status", "stop", "missed"),
    [
        ("failed", None, ["web2"]),
        ("left", "reboot", ["web2"]),
        ("leaving", "reboot", ["web2"]),
        ("left", "daemon", ["web2"]),
        ("left", "poweroff", []),
        ("left", None, []),
        ("leaving", None, []),
    ],
)
def test_only_a_member_that_has_left_on_purpose_is_not_missed(ctl, cluster, status, stop, missed):
    cluster.machines["web2"].listed_status = status
    cluster.machines["web2"].listed_stop = stop
    code, out, _ = ctl("exec", "--json", "--", "true")
    assert (code, json.loads(out)["not_alive"], json.loads(out)["missed"]) == (4 if missed else 0, ["web2"], missed)
    code, out, _ = ctl("exec", "--json", "--dry-run", "--", "true")
    assert (code, json.loads(out)["missed"]) == (0, missed)


@pytest.mark.parametrize("kind", [{"is_signed": True}, {"is_rolling": True}])
def test_a_member_is_missed_however_long_ago_its_reboot_began(kind):
    members = [Member({"Name": stop, "Status": "left", "Since": 0.0, "Stop": stop}) for stop in ("reboot", "poweroff")]
    assert Targets(members, [], {}).required(**kind) == ["reboot"]


@pytest.mark.parametrize(
    "line", ["exec --exclude web2 -- true", "exec --node web1 -- true", "exec --tag 'role=^$' -- true", "query load"]
)
def test_a_failed_member_does_not_matter_if_it_is_not_selected_or_the_query_is_plain(ctl, cluster, line):
    assert ctl(*shlex.split(line))[::2] == (0, "")


def test_the_advice_asks_for_a_script_that_it_cannot_repeat(ctl, cluster):
    err = ctl("exec", "--", "true\ntrue")[2]
    assert err.splitlines() == [
        "gossipctl: note: give the command below the same script on its standard input",
        f"{SKIPPED}gossipctl exec --node=web2 -- -",
    ]


def test_a_command_may_still_be_running_on_a_failed_member(ctl, cluster):
    assert ctl("cancel", "0" * 16)[::2] == (4, "gossipctl: not cancelled: the command may still be running on web2\n")


def test_a_python_program_gets_the_failed_member_as_not_ok(cluster, monkeypatch):
    monkeypatch.setattr(commands, "Client", lambda address, auth_key: cluster.connect())
    results = commands.run_command("true")
    assert {name: result.state for name, result in results.items() if not result.ok} == {"web2": "not_alive"}
