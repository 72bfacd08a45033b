"""What is remembered of those that announce themselves."""

from __future__ import annotations

from gossipd.core.mdns.peers import PEERS_MAX, Peers

BEA = ("192.0.2.2", 7946)


def test_it_remembers_where_each_was_heard():
    peers = Peers()
    for interface, now in (("eth0", 1.0), ("eth1", 2.0), ("eth0", 3.0)):
        peers.found("bea", BEA, 120, BEA[0], interface, now)
    assert [peer.interfaces for peer in peers.listed(3.0)] == [{"eth0": 3.0, "eth1": 2.0}]


def test_of_too_many_those_are_forgotten_that_were_heard_longest_ago():
    peers = Peers()
    crowd = [(f"10.0.{number >> 8}.{number & 255}", 7946) for number in range(PEERS_MAX)]
    for address in (*crowd, crowd[0], BEA):
        peers.found("x", address, 120, address[0], "eth0", 0.0)
    assert {peer.address for peer in peers.listed(0.0)} == {*crowd, BEA} - {crowd[1]}


def test_a_time_to_live_is_believed_up_to_a_limit():
    peers = Peers()
    peers.found("bea", BEA, 2**31, BEA[0], "eth0", 0.0)
    assert peers.listed(4499.0) and not peers.listed(4501.0)
