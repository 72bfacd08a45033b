"""Random nights of a job, with crashes, splits, dismissals and clocks that are hours apart.

The daemon's part of a job decides about claims, so these run whole daemons in virtual time instead of the simulator.
For further seeds, set GOSSIPD_TEST_NIGHTS to their number.
"""

from __future__ import annotations

import json
import os
from random import Random

import pytest
import trio

from gossipd.core.jobs.states import LOST_S
from gossipd.model.health.episodes import MEMORY_S, QUIET_PAUSES
from gossipd.model.health.jobs import TROUBLED
from gossipd.model.members.stops import StopKind
from tests.support.job_cluster import job_cluster, scheduled
from tests.support.slow import sized
from tests.support.virtual import in_virtual_time

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("GOSSIPD_TEST_NIGHTS", sized(12, 200)))
NIGHTS = 4
RUN_S = 12.0
CALM_S = 100.0  # The members have found each other again, and have sent their messages.


async def disturb(cluster, rng):
    """Cause one fault, and end it, and return its description."""
    number = rng.choice([1, 1, 1, 2, 3, 4])
    kind = rng.choice(["none", "crash", "reboot", "reinstall", "forget", "split", "power"])
    away_s = rng.choice([1, 25, LOST_S + 40])
    process = cluster.live[number]
    if kind == "split":
        cluster.split(number, rng.randint(1, 4))
    elif kind == "reboot":
        await cluster.stop(number, StopKind.REBOOT)
    elif kind != "none":
        await cluster.kill(*(list(cluster.live) if kind == "power" else [number]))
    await trio.sleep(away_s)
    if kind == "forget":
        await cluster.forget(number)
    if kind == "reinstall":
        cluster.erase(number)
    cluster.split()
    for absent in [one for one in cluster.handlers if one not in cluster.live]:
        cluster.boot(absent)
        await trio.sleep(rng.choice([0, 3]))
    return f"{kind} of {process.engine.node.name} for {away_s} s"


@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
@in_virtual_time
async def test_members_and_alerts_report_a_job_exactly_while_it_lacks_a_success(seed, tmp_path):
    rng = Random(seed)
    skews = {number: rng.choice([0, 20, -7200, 7200]) for number in range(1, 5)}
    async with job_cluster(tmp_path, candidates=3, updates=rng.random() < 0.5, skews=skews, seed=seed) as cluster:
        story = [skews]
        owed = []  # These payloads have had neither a success nor a dismissal.
        for _ in range(NIGHTS):
            status = rng.choice([0, 0, 1])
            payload = await cluster.night(status, run_s=RUN_S, wait_s=rng.uniform(4, 1.5 * RUN_S))
            story.append((status, await disturb(cluster, rng)))
            await trio.sleep(CALM_S)
            (run,) = [run for run in cluster.runs("backup") if run.stdin.strip() == payload]
            if run.end is None or status:
                owed.append(payload)
            is_well = not owed
            assert cluster.states() == {"succeeded"} if is_well else cluster.states() <= {*TROUBLED}, story
            assert await is_cleared(cluster) if is_well else has_open_alert(cluster), (story, cluster.subjects())
            if not is_well and rng.random() < 0.4:
                story.append("dismissed")
                owed.clear()
                assert await cluster.dismiss(rng.randint(1, 4)) == ["backup"]
                await trio.sleep(CALM_S)
                assert cluster.states() == {"dismissed"} and await is_cleared(cluster), (story, cluster.subjects())
                assert "was dismissed without a success" in cluster.mails()[-1]["text"], story
            elif not is_well and rng.random() < 0.5:
                story.append("repeated")
                while owed:
                    assert cluster.states() <= {*TROUBLED}, story
                    await cluster.repeat(owed.pop(0))
                await trio.sleep(CALM_S)
                assert cluster.states() == {"succeeded"} and await is_cleared(cluster), (story, cluster.subjects())
        assert_all_clears_are_true(cluster, story)


def assert_all_clears_are_true(cluster, story):
    """A message may report a success only if the last run before it that has ended was one."""
    for mail in cluster.runs("mail"):
        if "the job backup has succeeded" in json.loads(mail.stdin)["summary"]:
            ended = [run for run in cluster.runs("backup") if run.end is not None and run.end < mail.start]
            assert ended and ended[-1].status == 0, (story, cluster.subjects())


async def is_cleared(cluster):
    """The nights are so short that a second failure is a relapse, whose all-clear waits for up to this long."""
    if has_open_alert(cluster):
        await trio.sleep(QUIET_PAUSES * MEMORY_S)
    return not has_open_alert(cluster)


def has_open_alert(cluster):
    """Return True if a reader of all messages takes the job to be in trouble."""
    open_ids = set()
    for mail in (json.loads(run.stdin) for run in cluster.runs("mail")):
        if mail["state"] == "over" or any(group["cause"] == "job" for group in mail["resolved"]):
            open_ids.discard(mail["id"])
        elif any(group["cause"] == "job" for group in mail["groups"]):
            open_ids.add(mail["id"])
    return bool(open_ids)


@in_virtual_time
async def test_a_job_is_known_as_soon_as_a_reload_has_added_it(tmp_path):
    async with job_cluster(tmp_path, size=2) as cluster:
        cluster.reload(1, *cluster.handlers[1], scheduled(name="report"))
        assert cluster.record(1, "report")["Schedule"] == "*/5 * * * *"
