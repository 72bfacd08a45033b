"""Two nodes of one name, in clusters of both kinds and alone."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

import pytest

from gossipd.core.swim.config import VERSIONS
from gossipd.core.wire.codec import encode
from gossipd.core.wire.messages import Alive
from gossipd.daemon.lifecycle import EXIT_NAME_LOST
from tests.support.processes import GOSSIP_PORT, Lab, wait_until_all_alive

pytestmark = pytest.mark.slow

VOTE_S = 40.0  # A vote takes 3.2 s.
# How long gossipd is watched after the other agent has exited. By then gossipd's own vote has ended.
OBSERVE_S = 3.0
SERF_LOST = 0  # how a Serf agent that lost its name exits


@pytest.fixture
def other_lab() -> Iterator[Lab]:
    """Two agents of one name need two directories."""
    with Lab() as lab:
        yield lab


@pytest.mark.parametrize(
    ("old", "new"), [("gossipd", "gossipd"), ("serf", "gossipd"), ("gossipd", "serf")], ids=lambda kind: kind
)
def test_a_newcomer_with_a_members_name_exits_and_logs_why(lab, other_lab, old, new):
    resident, newcomer = lab.agent(old, "x"), other_lab.agent(new, "x")
    cluster = [resident, lab.gossipd("g"), lab.serf("s1"), lab.serf("s2")]
    lab.start_cluster(*cluster)
    newcomer.start([cluster[1].gossip])
    code = newcomer.wait_for_exit(VOTE_S)
    assert code == (EXIT_NAME_LOST if new == "gossipd" else SERF_LOST)
    if new == "gossipd":
        assert "name conflict: lost the name 'x' to " in newcomer.log_text()
    wait_until_all_alive(*cluster)
    assert all(agent.members()["x"].address == resident.gossip for agent in cluster)


@pytest.mark.parametrize("kind", ["serf", "gossipd"])
def test_when_clusters_merge_the_winner_makes_its_namesake_hold_a_vote(lab, other_lab, kind):
    winner, loser, bridge = lab.gossipd("x"), other_lab.agent(kind, "x"), other_lab.serf("s3")
    cluster = [winner, lab.serf("s1"), lab.serf("s2")]
    lab.start_cluster(*cluster)
    other_lab.start_cluster(loser, bridge)
    bridge.join(cluster[1].gossip)
    wait_until_all_alive(*cluster, bridge)
    # Either namesake would notice the other only by chance, in a push/pull. This packet makes the winner notice first.
    alive = encode(Alive(1, "x", socket.inet_aton(loser.host), GOSSIP_PORT, b"", VERSIONS))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.sendto(alive, (winner.host, GOSSIP_PORT))
    assert loser.wait_for_exit(3 * VOTE_S) == (EXIT_NAME_LOST if kind == "gossipd" else SERF_LOST)
    assert winner.running and "name_conflict" not in winner.stats()["gossipd"]


@pytest.mark.parametrize("gossipd_joins", [True, False], ids=["gossipd joins", "serf joins"])
def test_without_voters_the_serf_agent_exits_and_gossipd_keeps_the_name(lab, other_lab, gossipd_joins):
    ours, theirs = lab.gossipd("x"), other_lab.serf("x")
    ours.start()
    theirs.start()
    (ours if gossipd_joins else theirs).join((theirs if gossipd_joins else ours).gossip)
    assert theirs.wait_for_exit(3 * VOTE_S) == SERF_LOST
    time.sleep(OBSERVE_S)
    assert ours.running and ours.statuses() == {"x": "alive"}
