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
    assert [trouble["cause"] for trouble in path["troubles"] if trouble["members"]] == ["crash"]
