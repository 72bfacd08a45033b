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
    crowd = [(f"10.0.{number >> 8}.{number & 255}", 7946) for number in range(2048)]
    for address in (*crowd, crowd[0], BEA):
        peers.add("x", address, 120, address[0], "eth0", 0.0)
    assert {peer.address for peer in peers.current(0.0)} == {*crowd, BEA} - {crowd[1]}


def test_only_the_latest_goodbyes_are_remembered():
    peers = Peers()
    for number in (*range(PEERS_MAX), 0, PEERS_MAX):
        peers.withdraw(f"n{number}", 0.0)
    assert [number for number in range(PEERS_MAX + 1) if not peers.has_just_withdrawn(f"n{number}", 0.0)] == [1]


def test_the_time_to_live_is_capped():
    peers = Peers()
    peers.add("bea", BEA, 2**31, BEA[0], "eth0", 0.0)
    assert peers.current(4499.0) and not peers.current(4500.0)


def test_peers_are_listed_by_name_and_address_and_a_withdrawal_removes_all_addresses_of_one_node():
    peers = Peers()
    for name, port in (("cal", 1), ("bea", 3), ("bea", 2)):
        peers.add(name, (BEA[0], port), 120, "192.0.2.9", "eth0", 5.0)
    assert [(peer.name, peer.address[1]) for peer in peers.current(6.0)] == [("bea", 2), ("bea", 3), ("cal", 1)]
    peers.forget("bea")
    (cal,) = peers.current(124.9)
    assert (cal.name, cal.source, cal.last_seen_at, cal.expires) == ("cal", "192.0.2.9", 5.0, 125.0)
    assert peers.addresses(125.0) == []
