"""When the zones are rebuilt, when they are uncertain, and how long queries wait."""

from __future__ import annotations

from itertools import count

import pytest
import trio

from gossipd.config.daemon_settings import DnsSection
from gossipd.core.swim.table import Status
from gossipd.daemon.dns import current_zones
from gossipd.daemon.dns.current_zones import HOLD_POLL_S, HOLD_S, CurrentZones
from gossipd.daemon.services import catalog
from gossipd.daemon.services.catalog import REBUILD_SHARE
from tests.support.name_server import WEB, look_up, providers, summary
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.dns.fakes import Cluster

ONE, TWO, THREE = providers(3)
ALONE = "another member is found"


def current(cluster):
    return CurrentZones(cluster, cluster.catalog, cluster, DnsSection())


def answer(zones, name=WEB):
    return summary(look_up(zones.get(), name))


async def waited_s(zones, change=None, after_s=0.5):
    """Return how long a query waits if `change` is called after `after_s`."""

    async def change_later():
        await trio.sleep(after_s)
        change()

    started_at = trio.current_time()
    async with trio.open_nursery() as nursery:
        if change:
            nursery.start_soon(change_later)
        await zones.wait_until_settled()
        return pytest.approx(trio.current_time() - started_at, abs=2 * HOLD_POLL_S)


@in_virtual_time
async def test_the_zones_follow_the_member_list_and_are_kept_while_it_stays():
    cluster = Cluster(ONE)
    zones = current(cluster)
    assert await waited_s(zones) == 0
    assert zones.get() is zones.get()
    cluster.add(TWO)
    assert answer(zones) == ("NOERROR", "10.0.0.1", "10.0.0.2")


@in_virtual_time
async def test_queries_wait_for_the_rejoin():
    cluster = Cluster(not_ready=ALONE)
    assert await waited_s(current(cluster), lambda: setattr(cluster, "not_ready", "")) == 0.5


@in_virtual_time
async def test_queries_stop_waiting_for_a_rejoin_that_does_not_come():
    cluster = Cluster(not_ready=ALONE)
    zones = current(cluster)
    assert await waited_s(zones) == HOLD_S
    assert await waited_s(zones) == 0
    assert answer(zones) == ("SERVFAIL",)
    cluster.not_ready = ""
    assert answer(zones) == ("NXDOMAIN",)


@in_virtual_time
async def test_queries_wait_for_a_late_address_and_then_for_the_rejoin():
    cluster = Cluster(not_ready=ALONE)
    cluster.has_address = trio.Event()
    zones = current(cluster)
    for _ in range(2):
        await trio.sleep(60)
        assert await waited_s(zones) == HOLD_S
        assert answer(zones) == ("SERVFAIL",)
    assert await waited_s(zones, cluster.has_address.set) == 0.5 + HOLD_S
    assert await waited_s(zones) == 0


@in_virtual_time
async def test_a_query_right_after_a_late_address_waits_only_until_the_rejoin():
    cluster = Cluster(not_ready=ALONE)
    cluster.has_address = trio.Event()
    zones = current(cluster)
    await trio.sleep(60)
    cluster.has_address.set()
    assert await waited_s(zones, lambda: setattr(cluster, "not_ready", "")) == 0.5


@in_virtual_time
async def test_half_of_the_members_are_not_enough_after_all_have_restarted():
    cluster = Cluster(ONE)
    cluster.missing = [TWO, THREE]
    zones = current(cluster)
    assert await waited_s(zones) == HOLD_S
    assert answer(zones) == ("SERVFAIL",)
    cluster.missing = [THREE]
    cluster.add(TWO)
    assert answer(zones) == ("NOERROR", "10.0.0.1", "10.0.0.2")
    assert answer(zones, "web2.node.internal") == ("SERVFAIL",)


@in_virtual_time
async def test_a_member_that_peers_have_lost_too_is_awaited_only_briefly():
    cluster = Cluster(ONE)
    cluster.lost = [TWO, THREE]
    zones = current(cluster)
    assert await waited_s(zones) == HOLD_S
    assert answer(zones) == ("NOERROR", "10.0.0.1")


@in_virtual_time
async def test_queries_wait_for_each_merge_but_not_for_ever():
    cluster = Cluster()
    zones = current(cluster)
    await trio.sleep(60)
    cluster.is_adding_members = True
    assert await waited_s(zones, lambda: setattr(cluster, "is_adding_members", False)) == 0.5
    await trio.sleep(60)
    cluster.is_adding_members = True
    assert await waited_s(zones) == HOLD_S
    assert await waited_s(zones) == 0
    assert answer(zones) == ("SERVFAIL",)


@in_virtual_time
async def test_isolation_makes_the_zones_uncertain_without_a_change_of_the_list():
    cluster = Cluster()
    zones = current(cluster)
    assert answer(zones) == ("NXDOMAIN",)
    cluster.not_ready = "a member responds again"
    assert answer(zones) == ("SERVFAIL",)


@in_virtual_time
async def test_a_doubtful_failure_changes_no_answer_until_the_doubt_ends():
    members = providers(3)
    cluster = Cluster(*members)
    zones = current(cluster)
    members[2].status = Status.FAILED
    cluster.doubtful = [members[2]]
    cluster.not_ready = "a member responds again"
    cluster.add()
    assert answer(zones) == ("NOERROR", "10.0.0.1", "10.0.0.2", "10.0.0.3")
    assert members[2].status is Status.FAILED
    cluster.doubtful = []
    cluster.not_ready = ""
    assert answer(zones) == ("NOERROR", "10.0.0.1", "10.0.0.2")


@in_virtual_time
async def test_the_placeholder_of_a_node_without_an_address_is_not_served():
    cluster = Cluster(ONE)
    cluster.has_address = trio.Event()
    zones = current(cluster)
    assert answer(zones) == answer(zones, "web0.node.internal") == ("SERVFAIL",)
    cluster.has_address.set()
    assert answer(zones) == ("NOERROR", "10.0.0.1")


@in_virtual_time
async def test_a_catalog_from_before_the_rejoin_is_not_trusted_after_it(monkeypatch):
    monkeypatch.setattr(catalog, "thread_time", count(step=0.01).__next__)
    cluster = Cluster(not_ready=ALONE)
    zones = current(cluster)
    cluster.add(ONE)
    cluster.not_ready = ""
    assert answer(zones) == ("SERVFAIL",)
    await zones.wait_until_settled()
    assert answer(zones) == ("NOERROR", "10.0.0.1")


@in_virtual_time
async def test_rebuilding_and_indexing_take_a_bounded_share_of_the_time(monkeypatch):
    cost_s = 0.005
    readings = count()
    monkeypatch.setattr(current_zones, "thread_time", lambda: next(readings) * cost_s)
    cluster = Cluster(ONE)
    zones = current(cluster)
    for _ in range(500):
        cluster.add()
        answer(zones)
        await trio.sleep(0.002)
    spent_s = next(readings) / 2 * cost_s
    assert spent_s == pytest.approx(REBUILD_SHARE * trio.current_time(), abs=2.5 * cost_s)


@in_virtual_time
async def test_a_merge_that_took_too_long_does_not_shorten_the_wait_for_the_next_one():
    cluster = Cluster()
    zones = current(cluster)
    await trio.sleep(HOLD_S)
    for cluster.is_adding_members, wait_s in ((True, HOLD_S), (False, 0), (True, HOLD_S)):
        assert await waited_s(zones) == wait_s
