"""The messages that follow an outage of the mail relay, in clusters of whole daemons in virtual time."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
import trio

from gossipd.model.members.stops import StopKind
from tests.support.check_cluster import NOTICED_S, check_cluster
from tests.support.job_cluster import MAIL
from tests.support.jsondocs import schema_problems
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

LATE = "Trouble (late): n2: check disks is critical: full"
BROKEN = "handler 1 (trouble) has failed to send an alert via mail"


def proof(number):
    return f"Test: alerts can be sent again from n{number}"


def set_status(cluster, status, *numbers):
    for number in numbers or cluster.live:
        cluster.scripts_of[number]["mail"] = Script(0.1, status)


def follow_script(cluster, number, status_for):
    """Let the exit status on a member depend on the ALERT object."""
    launcher = cluster.live[number].launcher
    start = launcher.start

    async def start_with_status(handler, variables, stdin, *rest, **more):
        if handler.script == "mail":
            set_status(cluster, status_for(json.loads(stdin)), number)
        return await start(handler, variables, stdin, *rest, **more)

    launcher.start = start_with_status


async def fail_alert(cluster, *numbers, once="mail", duration_s=80):
    """Fill a disk while these members, by default all, cannot send. Return some time after the first attempt."""
    for number in cluster.live:
        cluster.reload(number, replace(MAIL, once=once, after_s=30.0))
    set_status(cluster, 75, *numbers)
    cluster.print(2, "disks", "CRITICAL - full")
    for _ in range(int(NOTICED_S)):
        if cluster.runs("mail"):
            break
        await trio.sleep(1)
    await trio.sleep(duration_s)


@pytest.mark.parametrize("restarts", [False, True])
@in_virtual_time
async def test_each_member_that_has_failed_proves_its_path_with_one_message(tmp_path, restarts):
    async with check_cluster(tmp_path, size=5) as cluster:
        await fail_alert(cluster, duration_s=45)
        for number in range(1, 6):
            if restarts:
                await cluster.stop(number, StopKind.DAEMON)
                cluster.boot(number)
            await trio.sleep(8)
        set_status(cluster, 0)
        await trio.sleep(300)
        alert, *tests = cluster.delivered()
        assert alert["summary"] == f"{LATE} (and 2 more)"
        others = [number for number in range(1, 6) if f"n{number}" != alert["node"]]
        assert sorted(test["summary"] for test in tests) == [*map(proof, others)]
        for test in tests:
            assert (test["state"], test["test"]) == ("over", True)
            assert test["id"] != alert["id"]
            assert not list(schema_problems(test, "ALERT"))
        assert cluster.live[1].dispatcher.alerters.paths() == [("mail", ["n1", "n2", "n3", "n4", "n5"], [])]
        cluster.print(2, "disks")
        assert await cluster.news() == [
            "All clear: alerts can be sent again from n1, n2, n3 and 2 more; check disks passes on n2"
        ]
        await cluster.live[1].dispatcher.alerters.test()
        assert await cluster.news(1) == ["Test: an alert from n1", "Test: an all-clear from n1"]


@in_virtual_time
async def test_only_the_first_test_is_a_full_one_if_the_sender_of_the_alert_has_never_failed(tmp_path):
    async with check_cluster(tmp_path, size=4) as cluster:
        await fail_alert(cluster, 1, 2, 3)
        set_status(cluster, 0)
        tests = [summary for summary in await cluster.news(200) if summary.startswith("Test")]
        assert sorted(tests) == [proof(1), proof(2), proof(3), "Test: an alert from n1"]


@in_virtual_time
async def test_members_that_each_send_the_alert_need_no_test(tmp_path):
    async with check_cluster(tmp_path, size=2) as cluster:
        await fail_alert(cluster, once="")
        set_status(cluster, 0)
        await trio.sleep(400)
        assert sorted((mail["node"], mail["test"]) for mail in cluster.delivered()) == [("n1", False), ("n2", False)]
        assert cluster.reasons(1) == ["n2: check disks is critical: full"]


@in_virtual_time
async def test_a_member_with_a_fault_of_its_own_stays_reported_after_the_outage(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        await fail_alert(cluster)
        set_status(cluster, 0, 1, 2)
        assert await cluster.news(300) == [f"{LATE} (and 2 more)", proof(1)]
        assert f"n3: {BROKEN}" in cluster.reasons(1)
        assert cluster.live[1].dispatcher.alerters.paths() == [("mail", ["n1", "n2"], ["n3"])]
        set_status(cluster, 0)
        assert await cluster.news(200) == ["Test: an alert from n3", proof(3)]


@in_virtual_time
async def test_a_receiver_that_rejects_an_unknown_id_gets_a_full_test_next(tmp_path):
    begun = set()

    def status_for(alert):
        if alert["state"] == "begun":
            begun.add(alert["id"])
        return int(alert["id"] not in begun)

    async with check_cluster(tmp_path, size=2) as cluster:
        await fail_alert(cluster)
        for number in cluster.live:
            follow_script(cluster, number, status_for)
        assert await cluster.news(500) == [f"{LATE} (and 2 more)", "Test: an alert from n1", proof(1)]
        assert cluster.reasons(2) == ["n2: check disks is critical: full"]


@in_virtual_time
async def test_a_script_that_skips_all_clears_does_not_hide_the_fault_of_one_member(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        follow_script(cluster, 1, lambda alert: 0 if alert["state"] == "over" else 75)
        await fail_alert(cluster, 1, duration_s=500)
        assert f"n1: {BROKEN}" in cluster.reasons(2)
