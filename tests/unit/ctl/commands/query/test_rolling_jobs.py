"""A rolling run with --wait does not send a batch while one of its members runs a job, or is about to."""

from __future__ import annotations

import json
import shlex
import time
from types import SimpleNamespace

import pytest

from gossipd.client.calls import ClientError, Unsupported
from gossipd.client.operations.query_progress import AwaitedJob, Obstacle, Unready
from gossipd.client.operations.rolling import _RollingRun
from gossipd.ctl.commands.query.step_messages import StepMessages
from gossipd.model.members.shutdowns import Shutdown, ShutdownState
from tests.support.jsondocs import schema_problems
from tests.support.screens import assert_screen
from tests.support.virtual_cluster import EPOCH, ClusterClient, install_cluster

UNHINDERED = [0, 6, 12]  # when the batches are sent if only the settling time separates them


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr("gossipd.ctl.commands.query.step_messages.localtime", time.gmtime)
    return install_cluster(monkeypatch)


@pytest.fixture
def roll(ctl, cluster):
    """Return a function that deploys to the web servers, one at a time, with further options."""
    return lambda *options: ctl("query", "--tag=role=web", "--batch=1", *options, "deploy")


def sent_at(cluster):
    return [int(query.at) for query in cluster.sent]


def schedule(cluster, due_in_s, members):
    cluster.set_job("backup", NextRun=EPOCH + due_in_s)
    for name in members:
        cluster.set_tag(name, "once:backup", "yes", lag_s=0)
    cluster.sleep(0)


@pytest.mark.parametrize("state", ["running", "failed", "overdue"])
def test_a_batch_waits_for_its_job_and_follows_it_without_a_settling_time(roll, cluster, state):
    cluster.run_job("backup", "web2", for_s=100, State=state)
    status, _, err = roll("--wait=5m")
    assert (status, sent_at(cluster), err.count("\n"), err.count("web2: its job backup")) == (0, [0, 100, 106], 1, 1)


def test_the_members_are_not_pinged_while_a_job_runs_but_are_afterwards(roll, cluster):
    cluster.run_job("backup", "web1", for_s=1000)
    cluster.set_status("web3", "failed", after_s=999, lag_s=9999)
    cluster.after(998, lambda: pings.append(len(cluster.pings)))
    pings = []
    status, out, _ = roll("--wait=20m", "--json")
    assert (status, cluster.sent, pings, json.loads(out)["not_back"][0]["node"]) == (4, [], [1], "web3")


@pytest.mark.parametrize(("member", "after_s"), [("lb", 0), ("web1", 1)])
def test_a_job_outside_the_run_or_after_its_batch_holds_nothing_up(roll, cluster, member, after_s):
    cluster.run_job("backup", member, for_s=100, after_s=after_s)
    assert (roll("--wait=1m")[::2], sent_at(cluster)) == ((0, ""), UNHINDERED)


@pytest.mark.parametrize("state", ["failed", "no result", "overdue", "missed", "no member"])
def test_the_trouble_of_a_job_is_not_the_fault_of_its_member(roll, cluster, state):
    cluster.set_job("backup", State=state, StartedOn="web2", FailedOn="web2")
    assert (roll("--wait=1m")[::2], sent_at(cluster)) == ((0, ""), UNHINDERED)


def test_a_run_that_is_lost_with_its_member_holds_the_batch_only_until_that_is_back(roll, cluster):
    cluster.run_job("backup", "web1", for_s=9999)
    cluster.set_status("web1", "failed", after_s=10, lag_s=0)
    cluster.set_job("backup", after_s=10, State="unknown", RunningOn="")
    cluster.set_status("web1", "alive", after_s=40, lag_s=0)
    cluster.set_job("backup", after_s=40, State="no result")
    assert (roll("--wait=1m")[0], sent_at(cluster)) == (0, [46, 52, 58])


def test_a_batch_waits_until_all_its_members_are_free_at_once(roll, cluster):
    cluster.run_job("backup", "web1", for_s=20)
    cluster.run_job("report", "web2", for_s=20, after_s=15)
    status, _, err = roll("--wait=1m", "--batch=2")
    assert (status, sent_at(cluster), err.count("backup has"), err.count("report has")) == (0, [35, 41], 1, 1)


def test_a_job_that_starts_after_the_wait_is_still_seen(roll, cluster, monkeypatch):
    def adopt_slowly(run, client, batch):
        run._synced_client = client
        cluster.run_job("backup", "web2", for_s=30)

    monkeypatch.setattr(_RollingRun, "_adopt_restarted_daemon", adopt_slowly)
    cluster.restart_daemon(after_s=1, down_s=0.1)
    assert roll("--wait=1m")[0] == 0 and sent_at(cluster)[1] == 36


@pytest.mark.parametrize(("due_in_s", "first"), [(16, 0), (14, 24), (-8, 2), (-11, 0), (-86400, 0)])
def test_a_due_time_without_a_start_holds_a_batch_briefly_and_never_stops_the_run(roll, cluster, due_in_s, first):
    schedule(cluster, due_in_s, ["web1", "web2"])
    assert (roll("--wait=0")[0], sent_at(cluster)[0]) == (0, first)


@pytest.mark.parametrize(("length_s", "wait", "first"), [(3, "5s", 13), (55, "1m", 65)])
def test_a_job_that_runs_every_minute_does_not_block_the_run(roll, cluster, length_s, wait, first):
    schedule(cluster, 10, ["web1"])
    for due_s in range(10, 600, 60):
        cluster.run_job("backup", "web1", for_s=length_s, after_s=due_s, NextRun=EPOCH + due_s + 60)
    assert (roll(f"--wait={wait}")[0], sent_at(cluster)[0]) == (0, first)


@pytest.mark.parametrize(
    ("members", "drained", "held"),
    [
        (["web2", "web3"], [], ["web2"]),
        (["lb", "web2"], [], []),
        (["lb", "web2"], ["lb"], ["web2"]),
        (["web2", "web3"], ["web2"], ["web3"]),
        (["web2", "web3"], ["web2", "web3"], ["web2"]),
    ],
)
def test_only_the_member_that_would_run_a_due_job_waits_for_it(roll, cluster, members, drained, held):
    for name in drained:
        cluster.set_tag(name, "drain", "yes", lag_s=0)
    schedule(cluster, 5, members)
    err = roll("--wait=1m", "--batch=3", "--force")[2]
    assert [name for name in cluster.machines if f"{name}: its job backup is due" in err] == held


def test_the_successor_of_a_member_with_a_shutdown_ahead_waits_for_a_due_job(roll, cluster):
    cluster.machines["web1"].shutdown = Shutdown(ShutdownState.SCHEDULED, int(EPOCH) + 9999, 1)
    schedule(cluster, 16, ["web1", "web2"])
    assert (roll("--wait=1m")[0], sent_at(cluster)[:2]) == (0, [0, 26])


def test_the_screen_of_a_run_that_a_job_has_stopped_offers_a_way_through(ctl, roll, cluster):
    cluster.run_job("backup", "web2", for_s=9999)
    status, out, err = roll("--wait=10s", "--output=fold", "--ignore-job=report")
    assert_screen("query/rolling-job", f"{out}--- standard error\n{err}--- exit status {status}\n")
    command = err.partition("run: gossipctl ")[2].splitlines()[0]
    assert (ctl(*shlex.split(command))[::2], cluster.batches()) == ((0, ""), [["web1"], ["web2"], ["web3"]])


@pytest.mark.parametrize("option", ["--force", "--ignore-job=report"])
def test_json_names_the_job_that_other_options_do_not_ignore(roll, cluster, option):
    cluster.run_job("backup", "web1", for_s=9999)
    status, out, _ = roll("--wait=10s", "--json", option)
    document = json.loads(out)
    assert [(one["node"], one["jobs"], one["services"]) for one in document["not_back"]] == [("web1", ["backup"], [])]
    assert (status, cluster.sent, schema_problems(document, "QUERY")) == (4, [], [])


@pytest.mark.parametrize("options", [["--ignore-job=backup"], ["--wait=1m", "--ignore-job=a b"]])
def test_ignore_job_needs_a_wait_and_a_name(roll, cluster, options):
    assert (roll(*options)[0], cluster.sent) == (2, [])


def test_a_run_that_a_job_has_started_waits_only_for_other_jobs(roll, cluster, monkeypatch):
    monkeypatch.setenv("GOSSIPD_JOB", "upgrade")
    cluster.run_job("upgrade", "web1", for_s=9999)
    cluster.run_job("backup", "web1", for_s=20)
    status, _, err = roll("--wait=1m")
    assert (status, sent_at(cluster), "upgrade" in err) == (0, [20, 26, 32], False)


def test_a_run_without_a_wait_ignores_jobs(roll, cluster):
    cluster.run_job("backup", "web1", for_s=9999)
    assert roll("--pause=0")[::2] == (0, "")


def test_on_a_terminal_a_job_is_named_once_and_in_the_progress(capsys):
    messages = StepMessages(SimpleNamespace(names=["web1"], progress=SimpleNamespace(is_enabled=True)))
    unready = [Unready("web1", Obstacle.JOB, jobs=(AwaitedJob("backup", EPOCH, is_running=True),))]
    wait = messages.during_wait(None, 60)
    for _ in range(2):
        messages.on_poll(unready)
        messages.on_delay(unready, 60)
    assert capsys.readouterr().err.count("its job backup") == 1 and "web1: its job backup" in wait._describe()


def test_serfs_agent_is_not_asked_for_jobs(roll, cluster, monkeypatch):
    def refuse(client):
        refused.append(client.close())
        raise Unsupported("Unsupported command")

    refused = []
    monkeypatch.setattr(ClusterClient, "jobs", refuse)
    monkeypatch.setattr(ClusterClient, "stats", lambda client: client.greet() or {"agent": {"name": "lb"}})
    assert (roll("--wait=0")[::2], len(cluster.sent), len(refused)) == ((0, ""), 3, 0)


def test_no_batch_is_sent_while_the_jobs_cannot_be_listed(roll, cluster, monkeypatch):
    def fail(client):
        raise ClientError("internal error")

    monkeypatch.setattr(ClusterClient, "jobs", fail)
    status, _, err = roll("--wait=10s")
    assert (status, cluster.sent) == (4, []) and "its state is unknown (internal error)" in err
