"""`network.cluster` with real daemons, and with a Serf agent, which has no cluster names."""

from __future__ import annotations

import pytest

from tests.support.processes import Gossipd, Lab, wait_until, wait_until_all_alive, wait_until_all_see

pytestmark = pytest.mark.slow


def in_cluster(lab: Lab, cluster: str, name: str, host: str = "") -> Gossipd:
    settings = {"network": {"cluster": cluster}, "snapshot": {"path": str(lab.directory / f"{name}.snapshot")}}
    return lab.gossipd(name, host, settings=settings)


def test_a_serf_agent_can_join_two_named_clusters_without_merging_them(lab):
    a, b, s = in_cluster(lab, "shop", "a"), in_cluster(lab, "bakery", "b"), lab.serf("s")
    lab.start(a, b, s)
    s.join(a.gossip)
    wait_until_all_alive(a, s)
    s.join(b.gossip)
    wait_until(lambda: s.statuses() == {"a": "alive", "b": "alive", "s": "alive"}, "Serf knows both")
    wait_until(lambda: "another cluster" in a.log_text() + b.log_text(), "they notice each other")
    wait_until(lambda: "s" in b.statuses(), "b has verified Serf with a ping")
    assert a.statuses() == {"a": "alive", "s": "alive"} and b.statuses() == {"b": "alive", "s": "alive"}
    assert s.complaints() == []


def test_a_node_moves_to_another_cluster_by_its_settings_alone(lab):
    a, b, x = in_cluster(lab, "shop", "a"), in_cluster(lab, "bakery", "b"), in_cluster(lab, "shop", "x")
    lab.start_cluster(a, x)
    b.start()
    code, _, error = x.ctl("join", b.gossip)
    assert code and "another cluster: node b is in cluster bakery, not in shop" in error
    snapshot = lab.directory / "x.snapshot"
    wait_until(lambda: snapshot.exists() and "alive: a " in snapshot.read_text(), "the snapshot is written")
    x.kill()
    x = in_cluster(lab, "bakery", "x", x.host)
    x.start([b.gossip])
    wait_until_all_see([a], {"a": "alive", "x": "failed"})
    wait_until_all_alive(b, x)
    assert "this node is now in cluster bakery" in x.log_text()
