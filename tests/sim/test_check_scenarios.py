"""Random histories of failing units, with crashes, reboots and splits, on whole daemons in virtual time.

For further seeds, set GOSSIPD_TEST_CHECKS to their number.
"""

from __future__ import annotations

import json
import os
import re
from random import Random

import pytest
import trio

from gossipd.core.alerting import endings
from gossipd.core.verdicts import gossip as verdict_gossip
from gossipd.core.verdicts.table import VerdictTable
from gossipd.model.health.episodes import MEMORY_S, QUIET_PAUSES
from gossipd.model.members.stops import StopKind
from tests.support.check_cluster import check_cluster
from tests.support.slow import sized
from tests.support.virtual import in_virtual_time

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("GOSSIPD_TEST_CHECKS", sized(2, 60)))
ROUNDS = 5
CALM_S = 240.0
UNIT = re.compile(r"(n\d)-\d\.service")


async def disturb(cluster, rng):
    """Cause one fault, and end it, and return its description."""
    number = rng.randint(1, 3)
    kind = rng.choice(["none", "crash", "reboot", "split", "power"])
    away_s = rng.choice([1, 25, 150])
    if kind == "split":
        cluster.split(number)
    elif kind == "reboot":
        await cluster.stop(number, StopKind.REBOOT)
    elif kind != "none":
        await cluster.kill(*(list(cluster.live) if kind == "power" else [number]))
    await trio.sleep(away_s)
    cluster.split()
    for absent in [one for one in cluster.handlers if one not in cluster.live]:
        cluster.boot(absent)
        await trio.sleep(rng.choice([0, 3]))
    return f"{kind} of n{number} for {away_s} s"


def units_in(groups):
    return {one[0] for group in groups if group["cause"] == "check" for one in UNIT.finditer(json.dumps(group))}


@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
@in_virtual_time
async def test_members_and_alerts_report_each_unit_exactly_while_it_is_failed(seed, tmp_path):
    rng = Random(seed)
    skews = {number: rng.choice([0, 20, -7200]) for number in range(1, 4)}
    async with check_cluster(tmp_path, updates=rng.random() < 0.5, skews=skews, seed=seed) as cluster:
        failed, alerted, cleared, story = set(), set(), set(), [skews]

        def set_failed(units):
            for number in cluster.handlers:
                lines = (f"CRITICAL - {unit} has failed\n" for unit in sorted(units) if unit.startswith(f"n{number}"))
                cluster.print(number, "units", "".join(lines))

        def read_mails():
            for mail in cluster.delivered():
                story.append(mail["summary"])
                assert failed.isdisjoint(units_in(mail["resolved"])), story
                alerted.update(units_in(mail["groups"]))
                cleared.update(units_in(mail["resolved"]))

        for round in range(ROUNDS):
            failed = {unit for unit in sorted(failed) if rng.random() < 0.6} | {f"n{rng.randint(1, 3)}-{round}.service"}
            set_failed(failed)
            await trio.sleep(rng.uniform(0, 150))
            story.append((sorted(failed), await disturb(cluster, rng)))
            await trio.sleep(CALM_S)
            read_mails()
            shown = [f"{unit[:2]}: check units is critical: {unit} has failed" for unit in sorted(failed)]
            assert all(cluster.reasons(number) == shown for number in cluster.live), story
            assert failed <= alerted, story
        failed = set()
        set_failed(failed)
        await trio.sleep(CALM_S)
        read_mails()
        if cleared != alerted:  # A member that has failed several times delays the all-clear.
            await trio.sleep(QUIET_PAUSES * MEMORY_S)
            read_mails()
        assert cleared == alerted, story


@in_virtual_time
async def test_a_sender_that_has_lost_a_verdict_ends_its_alert_only_if_it_is_not_repeated(tmp_path, monkeypatch):
    """Without push/pulls, as among Serf's agents, a member that restarts knows the failure only from its ledger."""
    monkeypatch.setattr(VerdictTable, "rows", lambda self, is_member, now: [])
    for module in verdict_gossip, endings:
        monkeypatch.setattr(module, "REPEAT_S", 100.0)
    async with check_cluster(tmp_path, size=2) as cluster:
        cluster.reload(2)
        cluster.print(2, "units", "CRITICAL - a.service")
        assert len(await cluster.news()) == 1
        await cluster.stop(1, StopKind.REBOOT)
        cluster.boot(1)
        assert await cluster.news(300) == []
        for number in 1, 2:
            await cluster.stop(number, StopKind.REBOOT)
        cluster.erase(2)
        cluster.print(2, "units")
        cluster.boot(1, 2)
        assert await cluster.news(190) == []
        assert await cluster.news(60) == ['All clear: n2 no longer reports "check units is critical: a.service"']
