"""Real daemons without a key, which only their mDNS names keep apart."""

from __future__ import annotations

import pytest

from tests.support.bridge import Bridge
from tests.support.processes import wait_until, wait_until_all_alive, wait_until_all_see

pytestmark = pytest.mark.slow


def test_a_reused_address_merges_no_clusters_and_serf_still_joins(lab):
    net = Bridge(lab, "abcd")
    t1, t2 = net.gossipd("t1", "a", cluster="test"), net.gossipd("t2", "b", cluster="test")
    p1, serf = net.gossipd("p1", "c"), net.serf("s", "d")
    lab.start(t1, t2, p1, serf)
    wait_until_all_alive(t1, t2)
    t2.kill()
    p2 = net.gossipd("p2", "b")
    p2.start()
    wait_until_all_alive(p1, p2, serf)
    p2.wait_for_log("node p2 has the mDNS name app, not test")
    wait_until_all_see([t1], {"t1": "alive", "t2": "failed"})
    code, _, error = t1.ctl("join", p2.gossip)
    assert code == 1 and "give both nodes the same network.cluster" in error
    assert p2.statuses() == {"p1": "alive", "p2": "alive", "s": "alive"}
    assert t1.statuses() == {"t1": "alive", "t2": "failed"}


def test_a_reload_with_another_name_moves_only_that_node(lab):
    net = Bridge(lab, "abc")
    t1, x = net.gossipd("t1", "a", cluster="test"), net.gossipd("x", "b", cluster="test")
    p1 = net.gossipd("p1", "c")
    lab.start(t1, x, p1)
    wait_until_all_alive(t1, x)
    x.config.write_text('[discovery]\ncluster = "app"\n')
    assert x.ctl("reload")[0] == 0
    wait_until_all_alive(p1, x)
    wait_until(lambda: t1.statuses() == {"t1": "alive", "x": "failed"}, "the old cluster misses it")
    assert p1.statuses() == {"p1": "alive", "x": "alive"}
