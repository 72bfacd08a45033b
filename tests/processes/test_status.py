"""`gossipctl status --wait` and `gossipctl reachability NAME` with real daemons on loopback."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.jsondocs import schema_problems
from tests.support.processes import wait_until

pytestmark = pytest.mark.slow

TESTS = ["ping", "loss", "delay", "size", "tcp", "listed", "incoming udp", "incoming tcp"]


def test_a_playbook_waits_for_daemons_that_have_yet_to_start_and_later_sees_one_leave(lab):
    ana, bea = lab.gossipd("ana"), lab.gossipd("bea")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(bea.ctl, "status", "--wait", "25s", "--members", "2")
        ana.start()
        bea.start([ana.gossip])
        assert waiting.result() == (0, "2 members, all is well\n", "")

    bea.ctl("leave")
    wait_until(lambda: ana.statuses()["bea"] == "left", "bea has left")
    code, out, _ = ana.ctl("status", "--wait", "25s")
    assert code == 0 and out.startswith("1 member, all is well\n\nbea left ")


def test_all_tests_of_a_healthy_member_pass_and_a_crashed_one_fails_the_first(lab):
    ana, bea = lab.gossipd("ana"), lab.gossipd("bea")
    lab.start_cluster(ana, bea)
    code, out, _ = ana.ctl("reachability", "bea", "--json")
    path = json.loads(out)
    assert (code, schema_problems(path, "PATH")) == (0, []), out
    assert [(test["test"], test["result"]) for test in path["tests"]] == [(name, "passed") for name in TESTS]

    bea.kill()
    wait_until(lambda: ana.statuses()["bea"] == "failed", "the crash is detected")
    code, out, _ = ana.ctl("reachability", "bea", "--json")
    path = json.loads(out)
    assert (code, path["tests"][0]["result"]) == (4, "failed")
    assert [trouble["cause"] for trouble in path["troubles"] if trouble["members"]] == ["crash"], out


def test_a_new_machine_reports_an_old_outage_which_does_not_fail_its_playbook(lab):
    ana, db, new = lab.gossipd("ana"), lab.gossipd("db", tags={"service:db": "5432"}), lab.gossipd("new")
    lab.start_cluster(ana, db)
    db.kill()
    wait_until(lambda: ana.statuses()["db"] == "failed", "the crash is detected")
    new.start([ana.gossip])
    code, out, err = new.ctl("status", "--wait", "25s", "--members", "2")
    assert code == 0 and "all is well" not in out and "not waiting for" in err
    assert new.ctl("status", "--nagios", "--wait", "0.1s", "--members", "2")[0] == 2
    assert [one.ctl("status", "--nagios")[0] for one in (ana, new)] == [2, 2]
    assert new.ctl("status", "--wait", "0.1s")[0] == new.ctl("status", "--members", "2")[0] == 4
    assert ana.ctl("status", "--wait", "0.1s", "--members", "2")[0] == 4
    for agent, is_used in (ana, True), (new, False):
        with agent.client() as client:
            assert [instance.used for instance in client.services()] == [is_used]
    assert new.ctl("forget", "db")[0] == 0
    assert ana.statuses() == new.statuses() == {"ana": "alive", "new": "alive"}
