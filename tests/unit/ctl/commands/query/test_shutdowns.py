"""`--wait` and the members that have a shutdown ahead."""

from __future__ import annotations

import json
import re

import pytest

from gossipd.client.operations.readiness import PING_INTERVAL_S, SETTLE_S
from gossipd.client.operations.targets import REBOOT_S
from gossipd.model.members.shutdowns import NO_SHUTDOWN, Shutdown, ShutdownState
from tests.support.virtual_cluster import EPOCH, install_cluster

QUEUED = Shutdown(ShutdownState.QUEUED)
TONIGHT_S = 12 * 3600


@pytest.fixture
def cluster(monkeypatch):
    return install_cluster(monkeypatch)


@pytest.fixture
def roll(ctl, cluster):
    def run(*options, nodes="web1,web2"):
        code, out, err = ctl("query", f"--node={nodes}", "--batch=1", "--wait=10m", *options, "deploy")
        return code, out, re.sub(r"\w+ \d\d \d\d:\d\d:\d\d", "TIME", err)

    return run


def report(cluster, name, shutdown, after_s=0.0):
    cluster.after(after_s, lambda: setattr(cluster.machines[name], "shutdown", shutdown))
    cluster.sleep(0)


def scheduled(cluster, in_s, version=1):
    return Shutdown(ShutdownState.SCHEDULED, int(EPOCH + cluster.now + in_s), version)


def reboot(cluster, name, after_s, down_s=30):
    cluster.set_status(name, "left", after_s)
    report(cluster, name, NO_SHUTDOWN, after_s + 1)
    cluster.set_status(name, "alive", after_s + down_s)


def test_the_next_batch_waits_until_a_scheduled_reboot_is_over(roll, cluster):
    def shutdown_in_a_minute(name):
        report(cluster, name, scheduled(cluster, 60))
        reboot(cluster, name, 60)

    cluster.script = shutdown_in_a_minute
    code, _, err = roll()
    assert code == 0 and 90 + SETTLE_S <= cluster.sent[1].at < 100 and cluster.now > 2 * (90 + SETTLE_S)
    assert err.splitlines()[:2] == [
        "gossipctl: waiting up to 10m for web1: its shutdown is scheduled for TIME",
        "gossipctl: waiting up to 10m for web1: it has left the cluster",
    ]
    assert err.count("web1: its shutdown") == 1
    assert len(cluster.pings) < 2 * (60 / PING_INTERVAL_S + 10)


@pytest.mark.parametrize("after_s", [0, 1, SETTLE_S - 0.1])
def test_a_shutdown_is_seen_even_if_it_is_queued_after_the_script_has_ended(roll, cluster, after_s):
    cluster.script = lambda name: report(cluster, name, QUEUED, after_s)
    code, out, err = roll("--json")
    assert (code, cluster.batches()) == (4, [["web1"]])
    assert json.loads(out)["not_back"] == [{"node": "web1", "services": [], "jobs": [], "why": "it is shutting down"}]
    assert "stopped: web1 is not back after 10m: it is shutting down. To resume: " in err


def test_the_run_goes_on_when_the_shutdown_is_cancelled(roll, cluster):
    cluster.script = lambda name: [
        report(cluster, name, scheduled(cluster, 60)),
        report(cluster, name, NO_SHUTDOWN, 20),
    ]
    assert roll()[0] == 0 and 20 + SETTLE_S <= cluster.sent[1].at < 30


@pytest.mark.parametrize(("in_s", "batches"), [(REBOOT_S, []), (REBOOT_S + 60, [["web1"], ["web2"]])])
def test_an_earlier_schedule_holds_up_the_run_only_if_it_is_near(roll, cluster, in_s, batches):
    report(cluster, "web2", scheduled(cluster, in_s))
    code, _, err = roll()
    assert (code, cluster.batches()) == (0 if batches else 4, batches)
    assert err == "" if batches else "web2 is not ready after 10m: its shutdown is scheduled for TIME" in err


def test_a_schedule_without_a_time_holds_up_the_run(roll, cluster):
    report(cluster, "web2", Shutdown(ShutdownState.SCHEDULED))
    code, _, err = roll()
    assert (code, cluster.sent) == (4, []) and "its shutdown is scheduled. To resume" in err


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_distant_shutdown_counts_if_the_script_has_scheduled_it(roll, cluster, is_repeated):
    tonight = scheduled(cluster, TONIGHT_S)
    report(cluster, "web1", tonight if is_repeated else NO_SHUTDOWN)
    cluster.script = lambda name: report(cluster, name, tonight._replace(version=2))
    assert (roll()[0], cluster.batches()) == (4, [["web1"]])


def test_the_shutdown_of_a_member_outside_the_run_does_not_matter(roll, cluster):
    report(cluster, "web3", QUEUED)
    assert roll()[::2] == (0, "")


def test_the_run_ends_before_the_own_node_shuts_down_if_that_comes_last(roll, cluster):
    cluster.script = lambda name: name == "lb" and report(cluster, name, scheduled(cluster, 60))
    code, _, err = roll(nodes="lb,web1")
    assert code == 0 and cluster.now < cluster.sent[-1].at + 10
    assert err.splitlines()[1:] == [
        "gossipctl: note: not waiting for lb, through which this command runs: its shutdown is scheduled for TIME. "
        "When it is back, run: gossipctl status"
    ]


def test_the_shutdown_of_the_own_node_holds_up_the_batches_after_it(roll, cluster):
    cluster.script = lambda name: report(cluster, name, scheduled(cluster, 60))
    assert (roll("--keep-order", nodes="lb,web1")[0], cluster.batches()) == (4, [["lb"]])


def test_members_that_report_no_shutdowns_are_named_once_before_the_first_batch(roll, cluster, capsys):
    for name in ("web1", "web2"):
        report(cluster, name, None)
    said = []
    cluster.script = lambda name: said.append(capsys.readouterr().err)
    assert roll()[::2] == (0, "")
    assert said[0].startswith("gossipctl: note: web1, web2 run Serf, where --wait cannot see")
    assert said[1] == ""
