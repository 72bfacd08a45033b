"""`gossipctl running` lists the jobs of the selected members."""

from __future__ import annotations

import json
import time

import pytest

from gossipd.client.calls import ClientError
from gossipd.model.commands.command_list import RunningCommand, encode_list
from tests.support.jsondocs import schema_problems
from tests.support.screens import assert_screen
from tests.support.ssh_keys import make_home
from tests.support.virtual_cluster import EPOCH, ClusterClient, install_cluster


@pytest.fixture
def cluster(monkeypatch, tmp_path, keys):
    """Return a cluster whose members send their lists, in which only web1 has a command."""

    def send_lists(client, reached):
        for node in reached:
            commands = [RunningCommand("5f0c9a7be2d41c68", "ann", int(EPOCH), "sleep 600")] if node == "web1" else []
            yield {"Type": "response", "From": node, "Payload": encode_list(commands)}
        yield {"Type": "done", "Silent": []}

    make_home(tmp_path, monkeypatch, keys)
    monkeypatch.setattr(ClusterClient, "_run_scripts", send_lists)
    monkeypatch.setattr("gossipd.ctl.commands.running.localtime", time.gmtime)
    return install_cluster(monkeypatch)


@pytest.mark.parametrize("state", ["running", "failed"])
def test_a_selected_member_that_runs_a_job_is_not_idle(ctl, cluster, state):
    cluster.run_job("backup", "web2", for_s=99, State=state)
    cluster.run_job("report", "lb", for_s=99)
    cluster.set_job("ended", State="failed", StartedOn="web3")
    status, out, _ = ctl("running", "--tag=role=web", "--json")
    document = json.loads(out)
    assert [(job["node"], job["name"]) for job in document["jobs"]] == [("web2", "backup")]
    assert (status, document["idle"], document["unknown"], schema_problems(document, "RUNNING")) == (
        0,
        ["web3"],
        [],
        [],
    )


def test_the_screen_with_commands_and_jobs(ctl, cluster):
    cluster.run_job("backup", "web2", for_s=99)
    cluster.run_job("report", "web1", for_s=99, Started=EPOCH - 600)
    cluster.set_job("clean", State="unknown", StartedOn="web3")
    cluster.set_status("web3", "failed", lag_s=0)
    cluster.sleep(0)
    assert_screen("exec/running-jobs", ctl("running")[1])


def test_no_member_is_idle_if_the_jobs_cannot_be_listed(ctl, cluster, monkeypatch):
    def fail(client):
        raise ClientError("no")

    monkeypatch.setattr(ClusterClient, "jobs", fail)
    result = ctl("running", "--node=web[1-2]", "--json")
    document = json.loads(result[1])
    assert (result[0], document["idle"], len(document["commands"])) == (4, [], 1)
