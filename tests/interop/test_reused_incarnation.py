"""A member that a peer lists with other tags under the same incarnation is made to refute them."""

from __future__ import annotations

import socket
from dataclasses import replace

import pytest

from gossipd.core.serf.tags import encode_map
from gossipd.core.wire.stream import StreamDecoder, encode_push_pull
from tests.support.processes import GOSSIP_PORT, WAIT_S, wait_until, wait_until_gossip_ends
from tests.unit.core.wire.samples import envelope, read_stream


def push_pull(agent, *entries):
    """Send `entries` to an agent as a peer's list, and return the entries of its reply by name."""
    decoder = StreamDecoder(envelope(), dialled=True)
    with socket.create_connection((agent.host, GOSSIP_PORT), WAIT_S) as connection:
        connection.sendall(encode_push_pull(False, entries, b""))
        while decoder.message is None:
            data = connection.recv(65536)
            assert data, "the reply is incomplete"
            read_stream(decoder, data)
    return {entry.name: entry for entry in decoder.message.entries}


@pytest.mark.slow
def test_a_serf_agent_refutes_the_outdated_record_once_and_keeps_its_tags(lab):
    g1, s1 = lab.gossipd("g1"), lab.serf("s1", tags={"role": "new"})
    lab.start_cluster(g1, s1)
    wait_until_gossip_ends(g1, s1)
    current = push_pull(s1)["s1"]
    push_pull(g1, replace(current, meta=encode_map({"role": "old"})))
    wait_until(lambda: push_pull(g1)["s1"].incarnation > current.incarnation, "s1 has refuted")
    wait_until_gossip_ends(g1, s1)
    for agent in (g1, s1):
        assert push_pull(agent)["s1"] == replace(current, incarnation=current.incarnation + 1)
        assert agent.members()["s1"].tags == {"role": "new"}
