"""The cache of nodes that have announced themselves."""

from __future__ import annotations

from gossipd.core.mdns.peers import PEERS_MAX, Peers

BEA = ("192.0.2.2", 7946)


def test_a_peer_records_each_interface_on_which_it_was_announced():
    peers = Peers()
    for interface, now in (("eth0", 1.0), ("eth1", 2.0), ("eth0", 3.0)):
        peers.add("bea", BEA, 120, BEA[0], interface, now)
    assert [peer.interfaces for peer in peers.current(3.0)] == [{"eth0": 3.0, "eth1": 2.0}]


def test_a_full_cache_evicts_the_oldest_announcement():
    peers = Peers()
    crowd = [(f"10.0.{number >> 8}.{number & 255}", 7946) for number in range(PEERS_MAX)]
    for address in (*crowd, crowd[0], BEA):
        peers.add("x", address, 120, address[0], "eth0", 0.0)
    assert {peer.address for peer in peers.current(0.0)} == {*crowd, BEA} - {crowd[1]}


def test_the_time_to_live_is_capped():
    peers = Peers()
    peers.add("bea", BEA, 2**31, BEA[0], "eth0", 0.0)
    assert peers.current(4499.0) and not peers.current(4501.0)
